//! A bank may book as one what the journal has as several entries: the POSTs of a hold, or the shares of a return of them.
//!
//! Invariant: only entries of one date are merged, so the sum of each date stays the same.

use std::collections::{HashMap, HashSet};

use tercet_ledger::payment::is_given;

use super::details::Posting;
use super::item::Item;
use super::marks::Mark;
use crate::failure::Failure;
use crate::spool::Spool;

/// What the parts of one payment or one return have in common beside their payment's reference: the hold, or the return's id and message.
fn whole(posting: Posting<'_>) -> Option<[&str; 3]> {
    if let Some(hold) = posting.hold_key {
        return Some([posting.strongest_reference, hold, ""]);
    }
    let names = [posting.strongest_reference, posting.message_id, posting.instruction_id];
    (posting.is_return && names[1..].iter().any(|name| is_given(name))).then_some(names)
}

/// The names by which a file may call a payment.
fn names(Item { marks, .. }: &Item) -> impl Iterator<Item = Mark> + use<> {
    [marks.uetr, marks.transaction_id, marks.end_to_end_id, marks.other].into_iter().flatten()
}

/// Merges such parts if the file has their reference with their sum on that date, and not with the amounts of all of them. `spool` is
/// the journal's.
pub(super) fn merge(file: &[Item], journal: &mut Vec<Item>, spool: &Spool) -> Result<(), Failure> {
    let mut payments = Vec::new();
    for (at, item) in journal.iter().enumerate() {
        let line = item.line(spool)?;
        let Some(whole) = line.details.posting().and_then(whole) else { continue };
        payments
            .push((Mark::new((whole, item.date, item.direction, item.currency.code, item.other_bank)), at));
    }
    payments.sort_unstable();
    let divided = || payments.chunk_by(|one, next| one.0 == next.0).filter(|parts| parts.len() > 1);
    let wanted: HashSet<Mark> = divided().flatten().flat_map(|(_, at)| names(&journal[*at])).collect();
    let mut stated = HashMap::<_, Vec<i128>>::new();
    for item in file {
        let reference = item.marks.strongest_reference().or(item.marks.other);
        if let Some(reference) = reference.filter(|reference| wanted.contains(reference)) {
            stated
                .entry((reference, item.date, item.direction, item.currency.code))
                .or_default()
                .push(item.amount);
        }
    }
    let mut is_merged = vec![false; journal.len()];
    for parts in divided() {
        let parts = Vec::from_iter(parts.iter().map(|(_, at)| *at));
        let Some((&last, others)) = parts.split_last() else { continue };
        let (item, sum) = (&journal[last], parts.iter().map(|at| journal[*at].amount).sum::<i128>());
        let amounts = names(item).find_map(|name| {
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
    Ok(())
}
