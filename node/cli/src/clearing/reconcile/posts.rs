//! A bank may book as one payment what the journal has as several POSTs of one hold. Pure.
//!
//! Invariant: only POSTs of one date are merged, so the sum of each date stays the same.

use std::collections::HashMap;

use super::item::Item;

/// Merges the POSTs of a hold if the file has their reference just once on that date, with their sum.
pub(super) fn merge(file: &[Item], journal: &mut Vec<Item>) {
    let mut payments = HashMap::<_, Vec<usize>>::new();
    for (at, item) in journal.iter().enumerate() {
        let Some(hold) = item.hold_key() else { continue };
        let payment =
            (hold, item.date, item.direction, item.currency.code, &item.references, &item.other_bank);
        payments.entry(payment).or_default().push(at);
    }
    let divided: Vec<Vec<usize>> = payments.into_values().filter(|parts| parts.len() > 1).collect();
    if divided.is_empty() {
        return;
    }
    let mut stated = HashMap::<_, Vec<i128>>::new();
    for item in file {
        let reference = item.references.strongest().unwrap_or(&item.other_reference);
        stated
            .entry((reference, item.date, item.direction, item.currency.code))
            .or_default()
            .push(item.amount);
    }
    let mut is_merged = vec![false; journal.len()];
    for parts in divided {
        let Some((&last, others)) = parts.split_last() else { continue };
        let (item, sum) = (&journal[last], parts.iter().map(|at| journal[*at].amount).sum::<i128>());
        let ids = &item.references;
        let names =
            [&*ids.uetr, &ids.transaction_id, &ids.end_to_end_id, item.hold_key().unwrap_or_default()];
        let amounts = names.into_iter().filter(|name| !name.is_empty()).find_map(|name| {
            [item.date, None]
                .into_iter()
                .find_map(|date| stated.get(&(name, date, item.direction, item.currency.code)))
        });
        if amounts.is_some_and(|amounts| *amounts == [sum]) {
            journal[last].amount = sum;
            others.iter().for_each(|at| is_merged[*at] = true);
        }
    }
    let mut is_merged = is_merged.into_iter();
    journal.retain(|_| is_merged.next() == Some(false));
}
