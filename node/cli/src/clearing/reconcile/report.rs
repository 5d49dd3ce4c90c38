//! A comparison for people and as JSON.

use serde_json::{Value, json};
use tercet_iso20022::message::Direction;
use tercet_iso20022::write::decimal;
use tercet_proto::canonical::CurrencySpec;
use tercet_proto::v1;

use super::compare::{ComparedBalance, Comparison, Difference};
use super::item::Kind;
use super::item::{Edge, Item, Mismatch};
use crate::common::frozen::describe_period;
use crate::common::output::{Column, counted, printable, table};
use crate::money::format_amount;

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

const fn kind_of(balance: &ComparedBalance) -> Kind {
    match balance.stated.edge {
        Edge::Opening => Kind::OpeningBalance,
        Edge::Closing => Kind::ClosingBalance,
    }
}

const fn side(item: &Item) -> &'static str {
    match item.direction {
        Direction::Debit => "DEBIT",
        Direction::Credit => "CREDIT",
    }
}

pub(super) fn money(amount: i128, currency: CurrencySpec) -> String {
    format!("{} {}", format_amount(amount, currency.digits.into()), currency.code_text())
}

/// The references of a difference, by which its owner finds it. Without any, the key or the place.
fn named(difference: &Difference<'_>) -> String {
    let items = || [difference.file, difference.journal].into_iter().flatten();
    let ids = items()
        .map(|item| &item.references)
        .flat_map(|ids| [&ids.transaction_id, &ids.end_to_end_id, &ids.uetr]);
    let mut names: Vec<&str> = Vec::new();
    for name in ids.filter(|name| !name.is_empty()) {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    if names.is_empty() {
        names.extend(items().rev().flat_map(|item| [&*item.key, &item.place]).find(|name| !name.is_empty()));
    }
    names.join(" ")
}

/// One line for each difference, one that names what was not compared, and one that sums up.
pub(super) fn text(result: &Comparison<'_>, account: &str, period: &v1::Period) -> String {
    let of_item = |one: &Difference<'_>| {
        let shown = |item: Option<&Item>, place: &str| {
            item.map_or_else(String::new, |item| {
                let amount = item.balance.filter(|_| one.kind == Kind::RunningBalance).unwrap_or(item.amount);
                let date = item.date.map(|date| format!(" on {date}")).unwrap_or_default();
                format!("{place} {}: {}{date}", item.at, money(amount, item.currency))
            })
        };
        let side = one.file.or(one.journal).map_or("", side);
        let (mut file, mut journal) = (shown(one.file, "line"), shown(one.journal, "seq"));
        if let Some(values) = one.values {
            file += &format!(", {} {}", values.name, values.file);
            journal += &format!(", {}", values.journal);
        }
        vec![words(one.kind).into(), side.into(), file, journal, named(one)]
    };
    let of_mismatch = |one: &&Mismatch| {
        let parts = if one.kind == Kind::EntryTotal { "its details give" } else { "the entries give" };
        let file = format!("line {}: {} is {}, {parts} {}", one.line, one.name, one.stated, one.found);
        vec![words(one.kind).into(), String::new(), file, String::new(), String::new()]
    };
    let of_balance = |one: &ComparedBalance| {
        let shown = |amount| format!("{} on {}", money(amount, one.stated.currency), one.stated.date);
        let in_file = format!("line {}: {}", one.stated.line, shown(one.stated.amount));
        vec![words(kind_of(one)).into(), String::new(), in_file, shown(one.journal), String::new()]
    };
    let balances = result.balances.iter().filter(|one| one.is_difference).map(of_balance);
    let mismatches = result.mismatches.iter().map(of_mismatch);
    let rows: Vec<Vec<String>> =
        result.differences.iter().map(of_item).chain(mismatches).chain(balances).collect();
    let mut subjects: Vec<&str> = result.unchecked.subjects().map(|subject| subject.what).collect();
    subjects.sort_unstable();
    subjects.dedup();
    let unchecked = if subjects.is_empty() {
        String::new()
    } else {
        format!("not compared: {}\n", printable(&subjects.join(", ")))
    };
    let equal = result.balances.iter().filter(|one| one.stated.amount == one.journal).count() as u64;
    let summary = format!(
        "{unchecked}{}, {}: {} and {} agree; {}",
        printable(account),
        describe_period(period),
        counted(result.matched, "entry", "entries"),
        counted(equal, "balance", "balances"),
        counted(result.count(), "difference", "differences"),
    );
    if result.is_vacuous() {
        return format!(
            "{unchecked}{}, {}: nothing was compared",
            printable(account),
            describe_period(period)
        );
    } else if rows.is_empty() {
        return summary;
    }
    let columns = ["difference", "side", "file", "journal", "references"].map(Column::Text);
    format!("{}\n\n{summary}", table(&columns, &rows))
}

fn amount_json(amount: i128, currency: CurrencySpec) -> Value {
    json!({ "amount": decimal(amount, currency.digits.into()), "minor_units": amount.to_string() })
}

fn item_json(item: &Item, kind: Kind, place: &str) -> Value {
    let mut fields = amount_json(item.amount, item.currency);
    fields[place] = item.at.into();
    fields["currency"] = item.currency.code_text().into();
    fields["date"] = item.date.map(|date| date.to_string()).into();
    let ids = &item.references;
    for (name, text) in
        [("uetr", &ids.uetr), ("transaction_id", &ids.transaction_id), ("end_to_end_id", &ids.end_to_end_id)]
    {
        fields[name] = text.as_str().into();
    }
    if place == "seq" {
        fields["key"] = item.key.as_str().into();
    }
    if kind == Kind::RunningBalance {
        fields["balance"] = item.balance.map(|balance| decimal(balance, item.currency.digits.into())).into();
    }
    fields
}

fn balance_json(one: &ComparedBalance) -> Value {
    let (currency, mut file) = (one.stated.currency, amount_json(one.stated.amount, one.stated.currency));
    file["line"] = one.stated.line.into();
    json!({
        "kind": kind_of(one),
        "currency": currency.code_text(),
        "date": one.stated.date.to_string(),
        "file": file,
        "journal": amount_json(one.journal, currency),
    })
}

/// One JSON object.
pub(super) fn json(result: &Comparison<'_>, account: &str, period: &v1::Period) -> String {
    let of_item = |one: &Difference<'_>| {
        let mut fields = json!({
            "kind": one.kind,
            "side": one.file.or(one.journal).map(side),
            "file": one.file.map(|item| item_json(item, one.kind, "line")),
            "journal": one.journal.map(|item| item_json(item, one.kind, "seq")),
        });
        if let Some(values) = one.values {
            fields["field"] = values.name.into();
            fields["file"]["value"] = values.file.into();
            fields["journal"]["value"] = values.journal.into();
        }
        fields
    };
    let of_mismatch = |one: &&Mismatch| {
        let file = json!({ "line": one.line, "value": one.stated, "computed": one.found });
        json!({ "kind": one.kind, "side": null, "field": one.name, "file": file, "journal": null })
    };
    let mismatches = result.mismatches.iter().map(of_mismatch);
    let balances = result.balances.iter().filter(|one| one.is_difference).map(balance_json);
    let differences: Vec<String> = result
        .differences
        .iter()
        .map(of_item)
        .chain(mismatches)
        .chain(balances)
        .map(|one| one.to_string())
        .collect();
    let rest = json!({
        "account": account,
        "from_date": period.from_date,
        "to_date": period.to_date,
        "frozen": period.frozen,
        "as_of_seq": period.as_of_seq,
        "matched": result.matched,
        "nothing_compared": result.is_vacuous(),
        "not_compared": result.unchecked.subjects().collect::<Vec<_>>(),
        "left_out_of_file": result.left_out_of_file,
        "left_out_of_journal": result.left_out_of_journal,
        "balances": result.balances.iter().map(balance_json).collect::<Vec<_>>(),
    });
    // As values, many differences would take far more memory than as text.
    format!(r#"{{"differences":[{}],{}"#, differences.join(","), &rest.to_string()[1..])
}
