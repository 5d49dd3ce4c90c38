//! A node tells no caller to type a flag or a command: the caller may be a program. A refusal names its
//! [`Cause`](tercet_proto::refusal::Cause), and `node/cli/src/common/advice.rs` has the command.
//!
//! The one exception is `how_to_go_on_without`, which a refusal for an absent site quotes: all payments have stopped then.

use std::fs;
use std::path::Path;

/// The sources of what a node answers.
const ANSWERING: &[&str] = &[
    "node/settlement/src/planning/books.rs",
    "node/settlement/src/planning/doubts.rs",
    "node/settlement/src/planning/exposure.rs",
    "node/settlement/src/planning/load.rs",
    "node/settlement/src/planning/outline.rs",
    "node/settlement/src/planning/risks.rs",
    "node/datadir/src",
    "node/ledger/src",
    "node/replica/src",
    "node/server/src",
    "node/service/src",
    "proto/src/canonical",
    "proto/src/reason.rs",
    "proto/src/topology/revise.rs",
    "proto/src/topology/validate.rs",
];

/// The beginnings of paths whose texts with commands only an operator sees: as the error of a start, in the log, or in the status.
const FOR_OPERATORS: &[&str] = &[
    "node/datadir/src/identity",
    "node/replica/src/raft/group/membership.rs",
    "node/replica/src/replica/build_days.rs",
    "node/replica/src/replica/compare.rs",
    "node/replica/src/replica/repair/supervise.rs",
    "node/replica/src/succession/fence.rs",
    "node/replica/src/topology_truth",
    "node/server/src/alarms",
    "node/server/src/backup_age.rs",
    "node/server/src/controller.rs",
    "node/server/src/controller/alone.rs",
    "node/server/src/controller/encryption_alarm.rs",
    "node/server/src/server",
    "node/server/src/status",
];

fn names_command(line: &str) -> bool {
    let is_flag = |(at, found): (usize, &str)| {
        line[at + found.len()..].starts_with(|next: char| next.is_ascii_lowercase())
    };
    line.contains("`tercet ")
        || [" --", "`--", "\"--"].iter().any(|start| line.match_indices(start).any(is_flag))
}

fn search(root: &Path, path: &str, found: &mut Vec<String>) {
    if FOR_OPERATORS.iter().any(|start| path.starts_with(start)) || path.contains("/tests") {
        return;
    }
    if root.join(path).is_dir() {
        for entry in fs::read_dir(root.join(path)).expect("a folder") {
            search(root, &format!("{path}/{}", entry.expect("an entry").file_name().display()), found);
        }
    } else if path.ends_with(".rs") {
        let source = fs::read_to_string(root.join(path)).expect(path);
        let code = (1..).zip(source.lines()).take_while(|(_, line)| *line != "mod tests {");
        let named = code.filter(|(_, line)| !line.trim_start().starts_with("//") && names_command(line));
        found.extend(named.map(|(number, line)| format!("{path}:{number}: {}", line.trim())));
    }
}

#[test]
fn no_refusal_names_a_flag_or_a_command() {
    assert!(names_command("give it up with --without c1") && names_command("see `tercet status`"));
    let (root, mut found) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), Vec::new());
    ANSWERING.iter().for_each(|path| search(&root, path, &mut found));
    assert!(found.is_empty(), "state the fact, and give the refusal a cause:\n{}", found.join("\n"));
}
