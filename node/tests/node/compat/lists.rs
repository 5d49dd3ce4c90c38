//! Compares today's facts with the lists of the last release, and reads the facts of a command line.
//!
//! A list has lines of `subject: fact fact ...`, as `fixtures/record/surface.py` writes them. The tests of chaos and bench include
//! this file, too.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The facts about each subject.
pub(crate) type Facts = BTreeMap<String, Vec<String>>;

pub(crate) fn fixtures_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/tests/fixtures")
}

/// The folder of each release, oldest first.
pub(crate) fn releases() -> Vec<PathBuf> {
    let names = fs::read_to_string(fixtures_folder().join("releases.txt")).expect("the list of releases");
    assert!(!names.is_empty(), "no release is listed");
    names.lines().map(|name| fixtures_folder().join(name)).collect()
}

/// Reads a list of the last release.
pub(crate) fn released(list: &str) -> Facts {
    let path = releases().pop().expect("a release").join(list);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert!(!text.is_empty(), "{} is empty", path.display());
    parse(&text)
}

pub(crate) fn parse(list: &str) -> Facts {
    let read = |line: &str| {
        let (subject, facts) = line.split_once(':').expect("a subject");
        (subject.to_owned(), facts.split_whitespace().map(str::to_owned).collect())
    };
    list.lines().map(read).collect()
}

/// Fails if a subject or a fact in this list is not among today's, unless the changelog announces that.
pub(crate) fn assert_kept(list: &str, today: &Facts) {
    let changelog = Path::new(env!("CARGO_MANIFEST_DIR")).join("../CHANGELOG.md");
    let lost = unannounced(&released(list), today, &fs::read_to_string(changelog).expect("the changelog"));
    assert!(
        lost.is_empty(),
        "{list} is not kept, and CHANGELOG.md's top section does not say so:\n{}",
        lost.join("\n")
    );
}

/// The subjects that are gone or have lost a fact, and that the changelog's top section does not have in backticks. The name of a
/// command or a message that is gone covers its parts.
pub(crate) fn unannounced(released: &Facts, today: &Facts, changelog: &str) -> Vec<String> {
    let top = changelog.split("\n## ").nth(1).unwrap_or_default();
    let quoted: Vec<&str> = top.split('`').skip(1).step_by(2).map(name_of).collect();
    let is_named = |subject: &str| quoted.contains(&name_of(subject));
    let is_announced = |subject: &str| {
        let mut wholes = subject.match_indices([' ', '.']).map(|(end, _)| &subject[..end]);
        is_named(subject)
            || wholes
                .any(|whole| released.contains_key(whole) && !today.contains_key(whole) && is_named(whole))
    };
    let loss = |(subject, facts): (&String, &Vec<String>)| match today.get(subject) {
        None => Some(format!("`{}` is gone", name_of(subject))),
        Some(now) if facts.iter().all(|fact| now.contains(fact)) => None,
        Some(now) => {
            Some(format!("`{}` was \"{}\" and is \"{}\"", name_of(subject), facts.join(" "), now.join(" ")))
        }
    };
    released.iter().filter(|(subject, _)| !is_announced(subject)).filter_map(loss).collect()
}

/// How a changelog writes a subject: `find --no-follow-holds`, `tercet-bench nvme` or `Peer.InstallSnapshot`.
fn name_of(subject: &str) -> &str {
    let name = subject.split_once(" tercet.v1.").map(|(_, name)| name);
    name.or_else(|| subject.strip_prefix("tercet ")).unwrap_or(subject)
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
        // A flag whose value may be left out is shown as `--anyway[=<DOUBT>]`, and one that needs its `=` as `--anyway=<DOUBT>`.
        let flag = heading.split([' ', '[', '=']).take(2).find(|word| word.starts_with("--"));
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
