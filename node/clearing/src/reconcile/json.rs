//! A comparison as JSON.

use serde_json::{Value, json};
use tercet_iso20022::write::decimal;
use tercet_proto::canonical::CurrencySpec;

use super::compare::{ComparedBalance, Difference};
use super::item::{Kind, Line, Mismatch};
use super::reconciled::Reconciled;
use crate::failure::Failure;

fn amount_json(amount: i128, currency: CurrencySpec) -> Value {
    json!({ "amount": decimal(amount, currency.digits.into()), "minor_units": amount.to_string() })
}

fn item_json(item: &Line, kind: Kind, place: &str) -> Value {
    let mut fields = amount_json(item.amount, item.currency);
    fields[place] = item.at.into();
    fields["currency"] = item.currency.code_text().into();
    fields["date"] = item.date.map(|date| date.to_string()).into();
    let ids = item.texts().references;
    for (name, text) in
        [("uetr", ids.uetr), ("transaction_id", ids.transaction_id), ("end_to_end_id", ids.end_to_end_id)]
    {
        fields[name] = text.into();
    }
    if place == "seq" {
        fields["key"] = item.texts().key.into();
    }
    if kind == Kind::RunningBalance {
        fields["balance"] =
            item.balance().map(|balance| decimal(balance, item.currency.digits.into())).into();
    }
    fields
}

fn balance_json(one: &ComparedBalance) -> Value {
    let (currency, mut file) = (one.stated.currency, amount_json(one.stated.amount, one.stated.currency));
    file["line"] = one.stated.line.into();
    json!({
        "kind": one.kind(),
        "currency": currency.code_text(),
        "date": one.stated.date.to_string(),
        "file": file,
        "journal": amount_json(one.journal, currency),
    })
}

/// The text of one JSON object, in pieces.
pub fn to_json<'a>(
    reconciled: &'a Reconciled<'a>,
    account: &str,
) -> impl Iterator<Item = Result<String, Failure>> + use<'a> {
    let Reconciled { comparison: result, period, .. } = reconciled;
    let of_item = |one: Difference| {
        let mut fields = json!({
            "kind": one.kind,
            "side": one.side(),
            "file": one.file.as_ref().map(|item| item_json(item, one.kind, "line")),
            "journal": one.journal.as_ref().map(|item| item_json(item, one.kind, "seq")),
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
    let differences =
        reconciled.differences().map(move |one| one.map(of_item)).chain(mismatches.chain(balances).map(Ok));
    let differences = differences
        .enumerate()
        .map(|(at, one)| one.map(|one| format!("{}{one}", if at > 0 { "," } else { "" })));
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
    let (head, rest) = (r#"{"differences":["#.to_owned(), format!("],{}", &rest.to_string()[1..]));
    [Ok(head)].into_iter().chain(differences).chain([Ok(rest)])
}
