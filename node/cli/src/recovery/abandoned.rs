//! What `salvage` and `recovery` share: the wording of a report.

use tercet_proto::v1;
use tercet_recovery::abandoned::{Abandoned, SURVIVOR};

/// The value of `--reason`, within the nodes' limit.
pub(super) fn parse_reason(text: &str) -> Result<String, &'static str> {
    (!text.trim().is_empty() && text.len() <= 1_000)
        .then(|| text.to_owned())
        .ok_or("give a reason of 1 to 1,000 bytes")
}

/// The names of the copies and of the survivors that count only with `--final`.
fn unconfirmed(report: &v1::SalvageReport) -> (Option<String>, Option<String>) {
    let names = || report.unconfirmed.iter().map(String::as_str);
    let listed = |names: Vec<&str>| (!names.is_empty()).then(|| names.join(", "));
    (
        listed(names().filter(|name| !name.ends_with(SURVIVOR)).collect()),
        listed(names().filter_map(|name| name.strip_suffix(SURVIVOR)).collect()),
    )
}

/// Asks for all that `--final` would state.
pub(super) fn ask_to_confirm(report: &v1::SalvageReport) -> String {
    let (copies, survivors) = unconfirmed(report);
    let copies = copies.map(|names| {
        format!("the nodes of {names} have not run since these copies were made, and never will")
    });
    let survivors =
        survivors.map(|names| format!("{names} did not take over from an older copy of the data directory"));
    format!("Confirm that {}.", Vec::from_iter(copies.into_iter().chain(survivors)).join(", and that "))
}

/// What a salvage has left open, one sentence each.
pub(super) fn findings(report: &v1::SalvageReport) -> impl Iterator<Item = String> {
    let undecided = report.first_pending.iter().map(|pending| {
        let way = match (pending.command.as_str(), pending.flag.as_str()) {
            ("", "") => "--leave leaves it as it is".to_owned(),
            ("", flag) => format!("{flag} books it, --leave does not"),
            (command, _) => format!("run `{command}`"),
        };
        format!("DECIDE: {}: {} ({way})", pending.entry, pending.why)
    });
    let (copies, survivors) = unconfirmed(report);
    let copies =
        copies.map(|names| format!("the nodes of {names} may have run since these copies were made"));
    let survivors = survivors
        .map(|names| format!("{names} may have taken over from an older copy of the data directory"));
    let unconfirmed =
        copies.into_iter().chain(survivors).map(|doubt| format!("NOT FINAL: {doubt} (see --final)"));
    let incomplete = report
        .evidence
        .iter()
        .filter(|evidence| !evidence.incomplete.is_empty())
        .map(|evidence| describe_incomplete(&evidence.incomplete));
    undecided
        .chain(report.gaps.iter().map(|gap| format!("MAY BE MISSING: {gap}")))
        .chain(incomplete)
        .chain(unconfirmed)
}

pub(super) fn describe_incomplete(sources: &[String]) -> String {
    format!(
        "NOT FINAL: these copies are cut short, stale or damaged, so copy them again: {}",
        sources.join(", ")
    )
}

/// Who has made a statement.
pub(super) fn author(statement: &v1::salvage_report::Statement) -> &str {
    if statement.by.is_empty() { "an operator without a certificate" } else { &statement.by }
}

/// What the verdict on a history rests on without a proof, one sentence each.
pub(super) fn statements(history: &Abandoned) -> impl Iterator<Item = String> {
    history
        .statements()
        .into_iter()
        .map(|statement| format!("STATED by {}, not proven: {}", author(&statement), statement.what))
}

/// Follows a name that no certificate vouches for.
pub(super) const UNCERTIFIED: &str = " (no certificate)";

/// The operator's login name. Only a cluster without TLS records it.
pub(super) fn login_name() -> String {
    let name = ["SUDO_USER", "USER", "LOGNAME"]
        .into_iter()
        .filter_map(std::env::var_os)
        .find(|name| !name.is_empty());
    let name = name.map_or_else(
        || format!("user {}", rustix::process::getuid().as_raw()),
        |name| name.to_string_lossy().into_owned(),
    );
    format!("{name:.64}{UNCERTIFIED}")
}
