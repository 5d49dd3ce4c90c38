//! Finds a payment that stands twice in one batch.
//!
//! The ledger lets the entries of one request share a UETR, as a payment and its fee do. But a batch is only a run of lines, so a repeated
//! payment in it would escape unique references that lack the payment rules.

use std::collections::HashMap;
use std::hash::Hash;

use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{self, Consistency};

use super::input::Batch;
use crate::common::exit::Failure;
use crate::common::output::warn;

/// The positions of the first two payments or holds that have different keys, the same UETR, and postings that `kind` makes equal.
fn first_pair<'e, K: Eq + Hash>(
    entries: &'e [v1::Entry],
    kind: impl Fn(&'e v1::Posting) -> Option<K>,
) -> Option<[usize; 2]> {
    let mut seen = HashMap::new();
    let mut payments =
        entries.iter().enumerate().filter(|(_, entry)| matches!(entry.kind(), Kind::Payment | Kind::Hold));
    payments.find_map(|(at, entry)| {
        let uetr = entry.references.as_ref().map(|ids| ids.uetr.as_str()).filter(|uetr| !uetr.is_empty())?;
        let postings = Vec::from_iter(entry.postings.iter().filter_map(&kind));
        let first = *seen.entry((uetr, postings)).or_insert(at);
        (entries[first].key != entry.key).then_some([first, at])
    })
}

/// In a journal with unique references, refuses a batch with two equal payments, and warns of two that only share their UETR and payer.
pub(super) async fn ensure_none(client: &Client, batch: &Batch, file: &str) -> Result<(), Failure> {
    // The lost history has booked both of two salvaged lines, under the same rule.
    let alike = first_pair(&batch.entries, |it| (it.side() == Side::Debit).then_some(&it.account))
        .filter(|_| batch.salvaged.iter().any(|line| line.as_ref().is_none_or(|line| line.seq.is_none())));
    let Some(alike) = alike else { return Ok(()) };
    let equal = first_pair(&batch.entries, |it| Some((&it.account, it.side, it.amount, &it.currency)));
    let [first, second] = equal.unwrap_or(alike).map(|at| batch.lines[at]);
    let shared = if equal.is_some() { "postings" } else { "payer" };
    let why = format!("{file}:{second}: line {first} has the same UETR and {shared}");
    match client.get_journal(&batch.journal, Consistency::Linearizable).await {
        Ok(journal) if journal.unique_references_from == 0 => {}
        Ok(_) if equal.is_none() => warn(&format!(
            "{why}. They are sent in one request, and so count as parts of one payment; with --batch 1 the journal compares every line"
        )),
        Ok(_) => {
            return Err(Failure::refused(Refusal::new(
                Reason::KeyConflict,
                "",
                format!("{why}, so this batch is not sent"),
            )));
        }
        // A writer need not be allowed to read the journal's rules.
        Err(_) if equal.is_some() => warn(&format!("{why}, and both are sent")),
        Err(_) => {}
    }
    Ok(())
}
