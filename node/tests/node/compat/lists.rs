//! Compares today's facts with the lists of the releases, and reads the facts of a command line.
//!
//! A list has lines of `subject: fact fact ...`, as `fixtures/record/surface.py` writes them. The tests of chaos and bench include
//! this file, too.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The facts about each subject.
pub(crate) type Facts = BTreeMap<String, Vec<String>>;

/// The folder of each release.
pub(crate) fn releases() -> Vec<PathBuf> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/tests/fixtures");
    let names = fs::read_to_string(fixtures.join("releases.txt")).expect("the list of releases");
    assert!(!names.is_empty(), "no release is listed");
    names.lines().map(|name| fixtures.join(name)).collect()
}

/// Reads a recorded list.
pub(crate) fn read_list(path: &Path) -> Facts {
    let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert!(!text.is_empty(), "{} is empty", path.display());
    let read = |line: &str| {
        let (subject, facts) = line.split_once(':').expect("a subject");
        (subject.to_owned(), facts.split_whitespace().map(str::to_owned).collect())
    };
    text.lines().map(read).collect()
}

/// Fails if a subject or a fact in this list of any release is not among today's.
pub(crate) fn assert_kept(list: &str, today: &Facts) {
    for path in releases().iter().map(|release| release.join(list)) {
        let mut lost = Vec::new();
        for (subject, facts) in read_list(&path) {
            match today.get(&subject) {
                None => lost.push(format!("{subject} is gone")),
                Some(now) if facts.iter().all(|fact| now.contains(fact)) => {}
                Some(now) => {
                    lost.push(format!("{subject} was `{}` and is `{}`", facts.join(" "), now.join(" ")))
                }
            }
        }
        assert!(lost.is_empty(), "{} is not kept:\n{}", path.display(), lost.join("\n"));
    }
}

/// A program's subcommands, flags, arguments and documented exit codes.
pub(crate) fn command_line(program: &str) -> Facts {
    let name = Path::new(program).file_name().and_then(|name| name.to_str()).expect("a program's name");
    let mut today = Facts::new();
    read_help(program, name, &mut today);
    today
}

/// Adds what `-h` says of a command and of its subcommands.
fn read_help(program: &str, command: &str, facts: &mut Facts) {
    let output = Command::new(program).args(command.split(' ').skip(1)).arg("-h").env_clear().output();
    let output = output.expect("the program starts");
    assert!(output.status.success(), "{command} -h: {output:?}");
    let help = String::from_utf8(output.stdout).expect("text");
    let usage = help.lines().find(|line| line.starts_with("Usage:")).expect("a usage line");
    if !format!("{usage} ").starts_with(&format!("Usage: {command} ")) {
        // The last word was taken for an argument.
        return;
    }
    let codes = help.split_once("Exit codes:").map_or("", |(_, codes)| codes);
    let codes =
        codes.split([',', '\n']).filter_map(|part| part.split_whitespace().next()?.parse::<u8>().ok());
    facts.insert(command.into(), codes.map(|code| format!("exit={code}")).collect());

    let mut position = 0;
    for Item { section, heading, description } in items(&help) {
        // A flag whose value may be left out is shown as `--anyway[=<DOUBT>]`.
        let flag = heading.split([' ', '[']).take(2).find(|word| word.starts_with("--"));
        match (section, flag) {
            ("Examples:", _) => {}
            _ if is_subcommand(section, heading) => {
                read_help(program, &format!("{command} {heading}"), facts)
            }
            ("Arguments:", _) => {
                position += 1;
                let found = option_facts(heading, &description, heading.starts_with('['));
                facts.insert(format!("{command} #{position}"), found);
            }
            (_, Some(flag)) if heading.starts_with('-') => {
                let is_required = usage.split([' ', '<', '>', '|']).any(|word| word == flag);
                let found = option_facts(heading, &description, !is_required);
                facts.insert(format!("{command} {}", flag.trim_end_matches('.')), found);
            }
            _ => {}
        }
    }
}

/// Subcommands stand under any title but a few, and are single words.
fn is_subcommand(section: &str, heading: &str) -> bool {
    let title = section.to_lowercase();
    let is_other =
        ["arguments:", "options:", "examples:", "exit codes:"].iter().any(|end| title.ends_with(end));
    let is_word = heading.starts_with(|first: char| first.is_ascii_lowercase())
        && heading.chars().all(|one| matches!(one, 'a'..='z' | '0'..='9' | '-'));
    title.ends_with(':') && !is_other && is_word && heading != "help"
}

/// A subcommand, an argument or a flag in the help.
struct Item<'h> {
    section: &'h str,
    /// Like `-h, --help`, `--to <NAME>` or `[NODES]...`.
    heading: &'h str,
    description: String,
}

fn items(help: &str) -> Vec<Item<'_>> {
    let mut section = "";
    let mut items: Vec<Item<'_>> = Vec::new();
    for line in help.lines().filter(|line| !line.is_empty()) {
        let text = line.trim_start();
        match (line.len() - text.len(), items.last_mut()) {
            (0, _) => section = line,
            (7.., Some(item)) => item.description.push_str(line),
            _ => {
                let (heading, description) = text.split_once("  ").unwrap_or((text, ""));
                items.push(Item { section, heading, description: description.into() });
            }
        }
    }
    items
}

fn option_facts(heading: &str, description: &str, is_optional: bool) -> Vec<String> {
    let note = |name: &str| Some(description.split_once(&format!("[{name}: "))?.1.split_once(']')?.0);
    let mut facts = Vec::new();
    facts.extend(heading.split_once(", ").map(|(short, _)| short.to_owned()));
    facts.extend(heading.contains(" <").then(|| "value".into()));
    facts.extend(is_optional.then(|| "optional".into()));
    facts.extend(heading.ends_with("...").then(|| "many".into()));
    facts.extend(note("env").map(|variable| format!("env={}", variable.trim_end_matches('='))));
    facts.extend(note("default").map(|value| format!("default={value}")));
    let values = note("possible values").into_iter().flat_map(|values| values.split(", "));
    facts.extend(values.map(|value| format!("takes={value}")));
    facts
}
