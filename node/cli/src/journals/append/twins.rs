//! Finds a payment that stands twice in one batch.
//!
//! The ledger lets the entries of one request share a UETR, as a payment and its fee do. But a batch is only a run of lines, so a repeated
//! payment in it would escape unique references that lack the payment rules.

use std::collections::HashMap;

use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::{self, Consistency};

use super::input::Batch;
use crate::common::exit::Failure;
use crate::common::output::warn;

/// The positions of the first two payments or holds that have different keys, and the same UETR and postings.
fn first_pair(entries: &[v1::Entry]) -> Option<[usize; 2]> {
    let mut seen = HashMap::new();
    let mut payments =
        entries.iter().enumerate().filter(|(_, entry)| matches!(entry.kind(), Kind::Payment | Kind::Hold));
    payments.find_map(|(at, entry)| {
        let uetr = entry.references.as_ref().map(|ids| ids.uetr.as_str()).filter(|uetr| !uetr.is_empty())?;
        let postings: Vec<_> =
            entry.postings.iter().map(|it| (&it.account, it.side, it.amount, &it.currency)).collect();
        let first = *seen.entry((uetr, postings)).or_insert(at);
        (entries[first].key != entry.key).then_some([first, at])
    })
}

/// Refuses such a batch in a journal with unique references.
pub(super) async fn ensure_none(client: &Client, batch: &Batch, file: &str) -> Result<(), Failure> {
    // The lost history has booked both of two salvaged lines, under the same rule.
    let pair = first_pair(&batch.entries)
        .filter(|_| batch.salvaged.iter().any(|line| line.as_ref().is_none_or(|line| line.seq.is_none())));
    let Some([first, second]) = pair.map(|pair| pair.map(|at| batch.lines[at])) else {
        return Ok(());
    };
    let why = format!("{file}:{second}: line {first} has the same UETR and postings");
    match client.get_journal(&batch.journal, Consistency::Linearizable).await {
        Ok(journal) if journal.unique_references_from == 0 => {}
        Ok(_) => {
            return Err(Failure::refused(Refusal::new(
                Reason::KeyConflict,
                "",
                format!("{why}, so this batch is not sent"),
            )));
        }
        // A writer need not be allowed to read the journal's rules.
        Err(_) => warn(&format!("{why}, and both are sent")),
    }
    Ok(())
}
