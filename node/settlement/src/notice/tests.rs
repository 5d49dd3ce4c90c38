//! Holds the manual and the sources of all commands to the table of notices.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::Notice;

/// The sources of the commands, and of the libraries that do their work.
const COMMANDS: &[&str] = &[
    "node/backup/src",
    "node/clearing/src",
    "node/cli/src",
    "node/drills/src",
    "node/export/src",
    "node/iso20022/src",
    "node/migrate/src",
    "node/recovery/src",
    "node/settlement/src",
    "node/src/ctl",
    "node/src/ctl.rs",
];

/// The file of `notify`, and the reports whose subject is warnings: those of the nodes, and those about a topology file.
const PRINTING: &[&str] =
    &["node/cli/src/common/output.rs", "node/cli/src/cluster/status.rs", "node/cli/src/cluster/topology.rs"];

/// The sources that write progress, or lines of a report, to standard error. All others can only notify or fail.
const REPORTING: &[&str] = &[
    "node/cli/src/cluster/console.rs",
    "node/cli/src/cluster/member.rs",
    "node/cli/src/common/approvals.rs",
    "node/cli/src/common/catch_up.rs",
    "node/cli/src/common/frozen.rs",
    "node/cli/src/journals/balance.rs",
    "node/cli/src/journals/reverse/part.rs",
    "node/cli/src/journals/safe.rs",
    "node/cli/src/recovery/drill",
    "node/cli/src/recovery/failback.rs",
    "node/cli/src/recovery/guide/run.rs",
    "node/cli/src/recovery/rejoin.rs",
    "node/cli/src/recovery/salvage",
    "node/cli/src/security/",
    "node/src/ctl",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Calls `each` with the path, the number and the text of every line that is neither a comment nor a test.
fn for_each_line(path: &str, each: &mut impl FnMut(&str, usize, &str)) {
    let whole = root().join(path);
    if whole.file_stem().is_some_and(|stem| stem == "tests") {
        return;
    }
    if whole.is_dir() {
        for entry in fs::read_dir(whole).expect(path) {
            for_each_line(&format!("{path}/{}", entry.expect(path).file_name().display()), each);
        }
    } else if whole.extension().is_some_and(|extension| extension == "rs") {
        let source = fs::read_to_string(whole).expect(path);
        let code = (1..).zip(source.lines()).take_while(|(_, line)| !line.ends_with("mod tests {"));
        code.filter(|(_, line)| !line.trim_start().starts_with("//"))
            .for_each(|(number, line)| each(path, number, line));
    }
}

/// Whether a line writes a warning by other means than `notify`.
fn warns(line: &str) -> bool {
    let line = line.to_lowercase();
    let has_label = line
        .split('"')
        .skip(1)
        .step_by(2)
        .any(|text| ["warning:", "caution:", "attention:"].iter().any(|label| text.contains(label)));
    has_label
        || [r#""warning":"#, "eprint", "stderr::warn", "stderr::say(", "warn!("]
            .iter()
            .any(|call| line.contains(call))
}

/// Whether a line calls `output::notice`, which writes any text.
fn reports(line: &str) -> bool {
    line.match_indices("notice(").any(|(at, _)| {
        !line[..at].ends_with(|letter: char| letter.is_alphanumeric() || "._".contains(letter))
    })
}

#[test]
fn the_manual_lists_every_notice_with_its_reason() {
    let page = fs::read_to_string(root().join("docs/reference/notices.md")).expect("the page");
    let table = page.lines().skip_while(|line| !line.starts_with("| notice |")).skip(2);
    let listed: Vec<&str> = table.take_while(|line| line.starts_with('|')).collect();
    let row = |notice: &Notice| format!("| `{}` | {} |", notice.name(), notice.why_harmless());
    let due: Vec<String> = Notice::ALL.iter().map(row).collect();
    assert!(listed == due, "the table of docs/reference/notices.md must be:\n{}", due.join("\n"));
    let names: BTreeSet<&str> = Notice::ALL.iter().map(|notice| notice.name()).collect();
    assert_eq!(names.len(), due.len(), "two notices have one name");
}

#[test]
fn every_notice_is_given() {
    let mut unused: BTreeSet<String> = Notice::ALL.iter().map(|notice| format!("{notice:?}")).collect();
    for path in COMMANDS {
        for_each_line(path, &mut |_, _, line| {
            for rest in line.split("Notice::").skip(1) {
                unused
                    .remove(rest.split(|letter: char| !letter.is_alphanumeric()).next().unwrap_or_default());
            }
        });
    }
    assert!(unused.is_empty(), "no command gives {unused:?}");
}

#[test]
fn no_command_warns_without_a_notice() {
    for line in [r#"eprintln!("odd")"#, r#"print("tercet: Warning: odd")"#, r#"json!({ "warning": why })"#] {
        assert!(warns(line), "{line}");
    }
    assert!(!warns(r#"let warning: String = format!("odd");"#));
    assert!(reports("output::notice(text)") && !reports("found.notice(kind)"));
    let mut found = Vec::new();
    for path in COMMANDS {
        for_each_line(path, &mut |path, number, line| {
            let is_astray = reports(line) && !REPORTING.iter().any(|start| path.starts_with(start));
            found.extend(
                ((warns(line) || is_astray) && !PRINTING.contains(&path))
                    .then(|| format!("{path}:{number}: {}", line.trim())),
            );
        });
    }
    assert!(
        found.is_empty(),
        "stop with a doubt, or call `notify` with a notice of the table:\n{}",
        found.join("\n")
    );
}
