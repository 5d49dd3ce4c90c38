//! The doubts about a file, and their waivers.
//!
//! Invariants: a waiver is for the very bytes or transactions that are booked; an override never reaches a file that merely lies in a
//! folder, because that may have arrived since the operator looked.

use tercet_iso20022::table::Warning;
use tercet_proto::canonical::sha256;
use tercet_proto::v1;

use super::files::InputFile;
use crate::context::Journals;
use crate::failure::Failure;
use crate::import::Order;
use crate::overrides::{Doubt, Finding, Waiver, waiver};
use crate::text::{counted, hex};

/// The doubts about a table. `incomplete` says why it may be cut short.
pub(crate) fn of_table(bytes: &[u8], incomplete: Option<&str>, warnings: &[Warning]) -> Vec<Finding> {
    let finding = |doubt, message| Finding {
        doubt,
        subject: format!("the import of the file with SHA-256 {}", hex(&sha256(bytes))),
        message,
    };
    let mut found = Vec::from_iter(incomplete.map(|why| finding(Doubt::IncompleteFile, why.to_owned())));
    found.extend(warnings.iter().filter_map(|it| Some(finding(doubt_in(it)?, describe(it)))));
    found
}

/// The doubt that a warning is, because other payments may be booked than the sender has meant.
pub(crate) const fn doubt_in(warning: &Warning) -> Option<Doubt> {
    match warning {
        Warning::HiddenRows { .. } => Some(Doubt::HiddenRows),
        Warning::HiddenColumns(_) => Some(Doubt::HiddenColumns),
        Warning::OtherSheets(_) | Warning::UnreadableSheet(_) => Some(Doubt::UnreadSheet),
        Warning::StaleFormulas => Some(Doubt::StaleFormulas),
        Warning::NoLineEnd(_) | Warning::FormulaText { .. } => None,
    }
}

fn describe(warning: &Warning) -> String {
    let Warning::HiddenRows { count, first, .. } = warning else { return warning.to_string() };
    let rows = counted(*count as u64, "row", "rows");
    format!("its sheet hides or filters out {rows} with payments, from line {first}")
}

pub(crate) fn is_overridden(order: &Order, file: &InputFile, doubt: Doubt) -> bool {
    order.overrides.doubts.contains(&doubt) && order.paths.contains(&file.path)
}

/// Why a part with these doubts is held back. There is at least one.
pub(crate) fn obstacle(open: &[&Finding]) -> String {
    let mut names = Vec::from_iter(open.iter().map(|it| it.doubt.to_string()));
    names.dedup();
    format!(
        "{}; to book all of it as it is, a clearing operator imports this file by its own path, with --anyway={} --reason TEXT",
        Vec::from_iter(open.iter().map(|it| it.message.as_str())).join("; "),
        names.join(",")
    )
}

/// Appends the waivers of a part, if each doubt is overridden or waived already. Otherwise it returns why the part is held back.
pub(crate) async fn waive(
    client: &dyn Journals,
    journal: &v1::Journal,
    order: &Order,
    file: &InputFile,
    doubts: &[Finding],
) -> Result<Option<String>, Failure> {
    let mut open = Vec::new();
    for finding in doubts.iter().filter(|it| !is_overridden(order, file, it.doubt)) {
        if waiver(client, journal, finding).await? != Waiver::Booked {
            open.push(finding);
        }
    }
    if !open.is_empty() {
        return Ok(Some(obstacle(&open)));
    }
    order.overrides.record(client, journal, doubts).await.map_err(|error| {
        Failure::from(error)
            .while_doing(format!("the waiver for {}, which needs a clearing operator", file.shown()))
    })?;
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overrides::Overrides;

    #[test]
    fn a_doubt_is_about_the_bytes_of_an_unmarked_file_or_a_misleading_workbook() {
        let hidden = Warning::HiddenRows { count: 1, first: 2, sums: Default::default() };
        for (incomplete, warnings, expected) in [
            (None, vec![Warning::NoLineEnd(2)], vec![]),
            (Some("no marker"), vec![], vec![Doubt::IncompleteFile]),
            (None, vec![hidden], vec![Doubt::HiddenRows]),
            (None, vec![Warning::StaleFormulas], vec![Doubt::StaleFormulas]),
            (None, vec![Warning::HiddenColumns(vec!["amount"])], vec![Doubt::HiddenColumns]),
            (None, vec![Warning::OtherSheets(vec!["Late".into()])], vec![Doubt::UnreadSheet]),
        ] {
            let cut = of_table(b"T1,10", incomplete, &warnings);
            let whole = of_table(b"T1,100", incomplete, &warnings);
            assert_eq!(Vec::from_iter(cut.iter().map(|it| it.doubt)), expected);
            assert!(cut.iter().zip(&whole).all(|(cut, whole)| cut.subject != whole.subject));
        }
    }

    #[test]
    fn an_override_is_for_one_doubt_about_the_named_files() {
        let order = Order {
            paths: vec!["in".into(), "in/a.csv".into()],
            overrides: Overrides::vouching(&[Doubt::IncompleteFile], "the bank has confirmed it"),
            ..Order::default()
        };
        for (path, doubt, expected) in [
            ("in/a.csv", Doubt::IncompleteFile, true),
            ("in/a.csv", Doubt::HiddenRows, false),
            ("in/b.csv", Doubt::IncompleteFile, false),
        ] {
            let file = InputFile { path: path.into(), ..InputFile::default() };
            assert_eq!(is_overridden(&order, &file, doubt), expected, "{path} {doubt}");
        }
    }
}
