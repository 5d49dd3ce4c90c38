//! A comparison as JSON.

use serde_json::{Value, json};
use tercet_iso20022::write::decimal;
use tercet_proto::canonical::CurrencySpec;
use tercet_proto::v1;

use super::compare::{ComparedBalance, Comparison, Difference};
use super::item::{Item, Kind, Mismatch};

fn amount_json(amount: i128, currency: CurrencySpec) -> Value {
    json!({ "amount": decimal(amount, currency.digits.into()), "minor_units": amount.to_string() })
}

fn item_json(item: &Item, kind: Kind, place: &str) -> Value {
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

/// One JSON object.
#[must_use]
pub fn to_json(result: &Comparison<'_>, account: &str, period: &v1::Period) -> String {
    let of_item = |one: &Difference<'_>| {
        let mut fields = json!({
            "kind": one.kind,
            "side": one.file.or(one.journal).map(Item::side),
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
