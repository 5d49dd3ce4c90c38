//! What a production journal demands of an import: a known sender or `--any-sender`, and a waiver for each doubt about a table.
//!
//! Invariants: a waiver is for the very bytes that are booked; an override never reaches a file that merely lies in a folder, because
//! that may have arrived since the operator looked.

use tercet_iso20022::table::Warning;
use tercet_proto::canonical::sha256;
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::Order;
use super::files::InputFile;
use crate::context::Journals;
use crate::failure::Failure;
use crate::overrides::{Doubt, Finding, Waiver, waiver};
use crate::participants::Banks;
use crate::text::{counted, hex};

pub(super) fn check_order(order: &Order, journal: &v1::Journal, banks: &Banks) -> Result<(), Failure> {
    // Its true payments would be answered with a rejection, and then be booked by the next import.
    if let Some(sender) = order.sender.as_deref().filter(|sender| !banks.knows_sender(sender)) {
        return Err(Failure::input(format!(
            "--sender: {} is no bank, alias or delegate of the production journal {}; correct it, or declare it with `tercet account`",
            quote(sender),
            journal.name
        )));
    }
    if order.sender.is_none() && !order.any_sender {
        return Err(Failure::input(format!(
            "{} is a production journal: say whose files these are with --sender ID, or give --any-sender if they may debit any bank",
            journal.name
        )));
    }
    Ok(())
}

/// The doubts about a table. `incomplete` says why it may be cut short.
pub(super) fn doubts(bytes: &[u8], incomplete: Option<&str>, warnings: &[Warning]) -> Vec<Finding> {
    let finding = |doubt, message| Finding {
        doubt,
        subject: format!("the import of the file with SHA-256 {}", hex(&sha256(bytes))),
        message,
    };
    let mut found = Vec::from_iter(incomplete.map(|why| finding(Doubt::IncompleteFile, why.to_owned())));
    found.extend(warnings.iter().filter_map(doubt_in).map(|(doubt, why)| finding(doubt, why)));
    found
}

/// The doubt that a warning is in a production journal, because other payments may be booked than the sender has meant.
pub(super) fn doubt_in(warning: &Warning) -> Option<(Doubt, String)> {
    match warning {
        Warning::HiddenRows { count, first, .. } => {
            let rows = counted(*count as u64, "row", "rows");
            let why = format!("its sheet hides or filters out {rows} with payments, from line {first}");
            Some((Doubt::HiddenRows, why))
        }
        Warning::StaleFormulas => Some((Doubt::StaleFormulas, warning.to_string())),
        _ => None,
    }
}

pub(super) fn is_overridden(order: &Order, file: &InputFile, doubt: Doubt) -> bool {
    order.overrides.doubts.contains(&doubt) && order.paths.contains(&file.path)
}

/// Appends the waivers of a file, if each doubt is overridden or waived already. Otherwise it returns why the file is held back.
pub(super) async fn waive(
    client: &dyn Journals,
    journal: &v1::Journal,
    order: &Order,
    file: &InputFile,
    doubts: &[Finding],
) -> Result<Option<String>, Failure> {
    for finding in doubts {
        if !is_overridden(order, file, finding.doubt)
            && waiver(client, journal, finding).await? != Waiver::Booked
        {
            return Ok(Some(format!(
                "{}; to book all of it as it is, a clearing operator imports this file by its own path, with --anyway={} --reason TEXT",
                finding.message, finding.doubt
            )));
        }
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
        ] {
            let cut = doubts(b"T1,10", incomplete, &warnings);
            let whole = doubts(b"T1,100", incomplete, &warnings);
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
