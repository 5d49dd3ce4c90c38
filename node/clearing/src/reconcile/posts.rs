//! A bank may book as one what the journal has as several entries: the POSTs of a hold, or the shares of a return of them. Pure.
//!
//! Invariant: only entries of one date are merged, so the sum of each date stays the same.

use std::collections::{HashMap, HashSet};

use tercet_ledger::payment::is_given;

use super::item::Item;

/// What the parts of one payment or one return have in common beside their payment's reference: the hold, or the return's id and message.
fn whole(item: &Item) -> Option<[&str; 3]> {
    let posting = item.posting()?;
    if let Some(hold) = posting.hold_key {
        return Some([posting.strongest_reference, hold, ""]);
    }
    let names = [posting.strongest_reference, posting.message_id, posting.instruction_id];
    (posting.is_return && names[1..].iter().any(|name| is_given(name))).then_some(names)
}

/// The names by which a file may call a payment.
fn names(item: &Item) -> [&str; 4] {
    let ids = item.texts().references;
    [ids.uetr, ids.transaction_id, ids.end_to_end_id, item.hold_key().unwrap_or_default()]
}

/// Merges such parts if the file has their reference with their sum on that date, and not with the amounts of all of them.
pub(super) fn merge(file: &[Item], journal: &mut Vec<Item>) {
    let mut payments = HashMap::<_, Vec<usize>>::new();
    for (at, item) in journal.iter().enumerate() {
        let Some(whole) = whole(item) else { continue };
        let payment = (whole, item.date, item.direction, item.currency.code, item.other_bank);
        payments.entry(payment).or_default().push(at);
    }
    let divided: Vec<Vec<usize>> = payments.into_values().filter(|parts| parts.len() > 1).collect();
    if divided.is_empty() {
        return;
    }
    let wanted: HashSet<&str> = divided.iter().flatten().flat_map(|at| names(&journal[*at])).collect();
    let mut stated = HashMap::<_, Vec<i128>>::new();
    for item in file {
        let texts = item.texts();
        let reference = texts.references.strongest().unwrap_or(texts.other_reference);
        if wanted.contains(reference) {
            stated
                .entry((reference, item.date, item.direction, item.currency.code))
                .or_default()
                .push(item.amount);
        }
    }
    let mut is_merged = vec![false; journal.len()];
    for parts in divided {
        let Some((&last, others)) = parts.split_last() else { continue };
        let (item, sum) = (&journal[last], parts.iter().map(|at| journal[*at].amount).sum::<i128>());
        let amounts = names(item).into_iter().filter(|name| !name.is_empty()).find_map(|name| {
            [item.date, None]
                .into_iter()
                .find_map(|date| stated.get(&(name, date, item.direction, item.currency.code)))
        });
        let has_parts = |amounts: &Vec<i128>| parts.iter().all(|at| amounts.contains(&journal[*at].amount));
        if amounts.is_some_and(|amounts| amounts.contains(&sum) && !has_parts(amounts)) {
            journal[last].amount = sum;
            others.iter().for_each(|at| is_merged[*at] = true);
        }
    }
    let mut is_merged = is_merged.into_iter();
    journal.retain(|_| is_merged.next() == Some(false));
}
