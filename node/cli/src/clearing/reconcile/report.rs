//! A comparison for people.

use std::io::Write;

use tercet_clearing::reconcile::{
    ComparedBalance, Comparison, Difference, Kind, Line, Mismatch, Reason, Reconciled, Subject, money,
};
use tercet_proto::text::quote;
use tercet_proto::v1;

use crate::common::exit::Failure;
use crate::common::frozen::describe_period;
use crate::common::output::{Column, counted, printable, write_table};

const fn words(kind: Kind) -> &'static str {
    match kind {
        Kind::MissingInJournal => "missing in the journal",
        Kind::MissingInFile => "missing in the file",
        Kind::TwiceInFile => "twice in the file",
        Kind::TwiceInJournal => "twice in the journal",
        Kind::Amount => "amount",
        Kind::Date => "date",
        Kind::Reference => "reference",
        Kind::Counterparty => "counterparty",
        Kind::Reversal => "reversal",
        Kind::EntryTotal => "entry total",
        Kind::Summary => "summary",
        Kind::RunningBalance => "running balance",
        Kind::OpeningBalance => "opening balance",
        Kind::ClosingBalance => "closing balance",
    }
}

/// The references of a difference, by which its owner finds it. Without any, the key or the place.
fn named(difference: &Difference) -> String {
    let items = || [&difference.file, &difference.journal].into_iter().flatten().map(Line::texts);
    let ids = items()
        .map(|texts| texts.references)
        .flat_map(|ids| [ids.transaction_id, ids.end_to_end_id, ids.uetr]);
    let mut names: Vec<&str> = Vec::new();
    for name in ids.filter(|name| !name.is_empty()) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    if names.is_empty() {
        names.extend(items().rev().flat_map(|texts| [texts.key, texts.place]).find(|name| !name.is_empty()));
    }
    names.join(" ")
}

/// A table with one line for each difference, and an empty line. Nothing, if there is no difference.
pub(super) fn write_differences(out: &mut dyn Write, reconciled: &Reconciled<'_>) -> Result<(), Failure> {
    let result = &reconciled.comparison;
    if result.count() == 0 {
        return Ok(());
    }
    let of_item = |one: &Difference| {
        let shown = |item: Option<&Line>, place: &str| {
            item.map_or_else(String::new, |item| {
                let amount =
                    item.balance().filter(|_| one.kind == Kind::RunningBalance).unwrap_or(item.amount);
                let date = item.date.map(|date| format!(" on {date}")).unwrap_or_default();
                format!("{place} {}: {}{date}", item.at, money(amount, item.currency))
            })
        };
        let (mut file, mut journal) = (shown(one.file.as_ref(), "line"), shown(one.journal.as_ref(), "seq"));
        if let Some(values) = &one.values {
            file += &format!(", {} {}", values.name, values.file);
            journal += &format!(", {}", values.journal);
        }
        vec![words(one.kind).into(), one.side().into(), file, journal, named(one)]
    };
    let of_mismatch = |one: &&Mismatch| {
        let parts = if one.kind == Kind::EntryTotal { "its details give" } else { "the entries give" };
        let file = format!("line {}: {} is {}, {parts} {}", one.line, one.name, one.stated, one.found);
        vec![words(one.kind).into(), String::new(), file, String::new(), String::new()]
    };
    let of_balance = |one: &ComparedBalance| {
        let shown = |amount| format!("{} on {}", money(amount, one.stated.currency), one.stated.date);
        let in_file = format!("line {}: {}", one.stated.line, shown(one.stated.amount));
        vec![words(one.kind()).into(), String::new(), in_file, shown(one.journal), String::new()]
    };
    let rows = || {
        let balances = result.balances.iter().filter(|one| one.is_difference).map(of_balance);
        let others = result.mismatches.iter().map(of_mismatch).chain(balances);
        reconciled.differences().map(|one| Ok::<_, Failure>(of_item(&one?))).chain(others.map(Ok))
    };
    write_table(out, &["difference", "side", "file", "journal", "references"].map(Column::Text), rows)?;
    Ok(writeln!(out)?)
}

/// One line that names what was not compared, and one that sums up.
pub(super) fn summary(result: &Comparison<'_>, account: &str, period: &v1::Period) -> String {
    let mut subjects: Vec<&str> = result.unchecked.subjects().map(|subject| subject.what).collect();
    subjects.sort_unstable();
    subjects.dedup();
    let unchecked = if subjects.is_empty() {
        String::new()
    } else {
        format!("not compared: {}\n", printable(&subjects.join(", ")))
    };
    let equal = result.balances.iter().filter(|one| one.stated.amount == one.journal).count() as u64;
    let verdict = if result.is_vacuous() {
        "nothing was compared".to_owned()
    } else {
        format!(
            "{} and {} agree; {}",
            counted(result.matched, "entry", "entries"),
            counted(equal, "balance", "balances"),
            counted(result.count(), "difference", "differences"),
        )
    };
    format!("{unchecked}{}, {}: {verdict}", printable(account), describe_period(period))
}

const fn why_not_compared(reason: Reason) -> &'static str {
    match reason {
        Reason::NotBooked => "of the file, pending or only for information",
        Reason::OutsideOfFlags => "of the file, outside of --from, --to or --currency",
        Reason::NotClaimed => "of the journal, of a kind or currency that the file does not claim to list",
        Reason::OutsideOfPeriod => "outside of the period",
        Reason::OtherAccount => "it is about another account",
        Reason::OtherName => "the file calls the account otherwise, but has no other",
        Reason::OtherSheet => "only one sheet is read",
        Reason::MissingPages => "the file lacks pages of the statement",
        Reason::StaleFormulas => "the workbook holds results that may be old",
        Reason::UnknownBank => "the journal cannot tell which bank has this name",
        Reason::FurtherBank => "it is a further bank of the chain, which the journal does not keep",
        Reason::OwnValue => "it differs from the journal's, but a bank may have its own",
        Reason::NotInJournal => "the journal has none to compare it with",
        Reason::Unclear => "it does not fit the entries, and may mean something else",
        Reason::NotRead => "reconcile has no rule for it",
    }
}

/// What a warning says of a subject that was not compared.
pub(super) fn sentence(subject: &Subject<'_>) -> String {
    let why = why_not_compared(subject.reason);
    match subject.reason {
        Reason::NotBooked | Reason::OutsideOfFlags | Reason::NotClaimed => {
            format!("{} {why}", counted(subject.count, "entry", "entries"))
        }
        Reason::OutsideOfPeriod => format!("{} {why}", counted(subject.count, "balance", "balances")),
        _ => {
            let value = subject.value.map(|value| format!(" {}", quote(value))).unwrap_or_default();
            let line = subject.line.map(|line| format!(" in line {line}")).unwrap_or_default();
            let more =
                if subject.count > 1 { format!(" and {} more", subject.count - 1) } else { String::new() };
            format!("{}{value}{line}{more}: {why}", printable(subject.what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_names_what_was_not_compared() {
        let mut result = Comparison::default();
        assert!(!summary(&result, "A", &v1::Period::default()).contains("not compared"));
        result.unchecked.add(Reason::NotRead, "fee", 2_u32, "1");
        assert!(summary(&result, "A", &v1::Period::default()).starts_with("not compared: fee\n"));
    }
}
