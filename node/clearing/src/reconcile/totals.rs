//! Compares the totals rows of a table with its other rows.

use std::collections::BTreeMap;

use tercet_iso20022::table::{Row, Table};
use tercet_iso20022::write::decimal;

use super::columns::*;
use super::item::Kind;
use super::item::{Item, Mismatch, Source};
use super::unchecked::Reason;

/// Enough for every currency.
pub(super) const DIGITS: u8 = 4;

/// Whether a row calls itself a total, or has nothing that tells a payment.
pub(super) fn is_total(row: &Row<'_>) -> bool {
    let telling = [DATE, FROM, TO, SIDE, ID, END_TO_END_ID, UETR, TYPE];
    row.is_named_total() || telling.iter().all(|column| row.text(*column).is_empty())
}

/// What a total may be the sum of: all rows, those above it, those since the last total, or those of one currency.
#[derive(Default)]
struct Sums<'a> {
    above: i128,
    at_last_total: i128,
    by_currency: BTreeMap<&'a str, i128>,
}

pub(super) fn compare(table: &Table, source: &mut Source) {
    let mut totals = table.rows_and_totals().filter(is_total).peekable();
    if totals.peek().is_none() {
        return;
    }
    for row in totals {
        let has_amount = [AMOUNT, DEBIT, CREDIT].iter().any(|column| is_filled(&row, *column));
        if is_filled(&row, BALANCE) || !has_amount && !row.is_named_total() {
            source.unchecked.add(Reason::NotRead, "row without a date", row.line(), row.text(BALANCE));
        }
    }
    // Beside a column of sides, a total may be the net amount, or that of one side.
    let scaled = |item: &Item| {
        item.net().saturating_mul(10_i128.pow(DIGITS.saturating_sub(item.currency.digits).into()))
    };
    let side = |keep: fn(i128, i128) -> i128| {
        source.items.iter().map(|item| keep(scaled(item), 0)).fold(0, i128::saturating_add)
    };
    let (debits, credits) = (side(i128::min), side(i128::max));
    for (column, name) in [(AMOUNT, "amount"), (DEBIT, "debit"), (CREDIT, "credit")] {
        let amount = |row: &Row<'_>| amount_in(row, column, DIGITS).ok().map(|amount| amount.unwrap_or(0));
        let all = table
            .rows()
            .filter(|row| !is_total(row))
            .try_fold(0_i128, |sum, row| sum.checked_add(amount(&row)?));
        let of_sides =
            [debits, credits, debits.saturating_add(credits)].map(|sum| (column == AMOUNT).then_some(sum));
        let mut sums = Sums::default();
        for row in table.rows_and_totals().filter(|row| is_filled(row, column)) {
            if !is_total(&row) {
                for sum in [&mut sums.above, sums.by_currency.entry(row.text(CURRENCY)).or_default()] {
                    *sum = sum.saturating_add(amount(&row).unwrap_or(0));
                }
                continue;
            }
            let since = sums.above.saturating_sub(std::mem::replace(&mut sums.at_last_total, sums.above));
            let of_currency = sums.by_currency.values().copied().take(MAX_CURRENCIES);
            let mut found = [sums.above, since]
                .into_iter()
                .chain(all)
                .chain(of_currency)
                .chain(of_sides.into_iter().flatten());
            // With a reference of its own, a row that sums up nothing is an entry that lacks its date.
            let is_entry = !row.is_named_total() && [REFERENCE, KEY].iter().any(|at| is_filled(&row, *at));
            match (amount(&row), all) {
                (Some(total), _) if found.any(|sum| sum.unsigned_abs() == total.unsigned_abs()) => {}
                (Some(_), Some(_)) if row.is_named_total() || is_entry => source.mismatches.push(Mismatch {
                    kind: Kind::Summary,
                    line: row.line(),
                    name: if is_entry { format!("{name} without a date") } else { format!("total {name}") },
                    stated: row.text(column).to_owned(),
                    found: decimal(sums.above, DIGITS.into())
                        .trim_end_matches('0')
                        .trim_end_matches('.')
                        .to_owned(),
                    items: 0..0,
                }),
                _ => source.unchecked.add_doubt(
                    Reason::Unclear,
                    &format!("{name} without a date"),
                    row.line(),
                    row.text(column),
                ),
            }
        }
    }
}

/// More than ISO 4217 has. The rows of other banks may have any text there.
const MAX_CURRENCIES: usize = 300;
