//! The headings of `tercet --help`, which are the folders of [`tercet_cli`], and the tip for a subcommand that is easily mistaken.

use std::fmt::Write as _;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Each heading with its subcommands.
const HEADINGS: [(&str, &[&str]); 8] = [
    ("Nodes", &["serve", "dev"]),
    (
        "Journals",
        &[
            "journal", "pay", "append", "read", "tail", "entry", "find", "balance", "account", "hold",
            "reverse", "export",
        ],
    ),
    (
        "Clearing",
        &[
            "import",
            "deliver",
            "calendar",
            "session",
            "day",
            "positions",
            "settle",
            "statement",
            "reconcile",
            "prove",
            "pack",
        ],
    ),
    (
        "Cluster",
        &[
            "init",
            "health",
            "status",
            "console",
            "topology",
            "member",
            "level",
            "policy",
            "transfer",
            "switchover",
            "evacuate",
            "verify",
        ],
    ),
    ("Recovery", &["recovery", "drill", "takeover", "certificate", "rejoin", "failback", "salvage", "epoch"]),
    ("Storage", &["backup", "restore", "archive", "inspect", "migrate"]),
    ("Security", &["access", "approval", "audit", "certs", "keys"]),
    ("Commands", &["context", "man", "completions"]),
];

/// Lets the help list the subcommands under their headings. clap has only one heading for all.
pub(super) fn with_headings(command: Command) -> Command {
    let styles = command.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let width = command.get_subcommands().map(|one| one.get_name().len()).max().unwrap_or(0);
    let row = |name: &str, about: &str| format!("  {literal}{name:width$}{literal:#}  {about}\n");
    let mut list = String::new();
    for (heading, names) in HEADINGS {
        let _ = write!(list, "\n{header}{heading}:{header:#}\n");
        for one in names.iter().filter_map(|name| command.find_subcommand(name)) {
            list += &row(one.get_name(), &one.get_about().map(ToString::to_string).unwrap_or_default());
        }
    }
    list += &row("help", "Prints this message, or the help of a subcommand");
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{list}\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    command.help_template(template)
}

/// Points to `pay` if `transfer` was given arguments that it does not take, such as accounts and an amount.
pub(super) fn with_tip(path: &[String], mut error: clap::Error) -> clap::Error {
    if path == ["transfer"] && error.kind() == ErrorKind::UnknownArgument {
        let tip = "`tercet transfer` moves leadership to a node. To move money, use `tercet pay FROM TO 12.50 CNY --key KEY`";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subcommand_is_under_one_heading() {
        let mut listed: Vec<&str> = HEADINGS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let command = crate::ctl::command();
        let mut known: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
        listed.sort_unstable();
        known.sort_unstable();
        assert_eq!(listed, known);
    }

    #[test]
    fn the_overview_names_no_commit() {
        let help = crate::ctl::command().render_long_help().to_string();
        assert!(help.contains("migrate") && !help.contains("commit"), "{help}");
    }
}
