//! Finds a UETR that a payer uses twice in one batch. A journal that is not converted takes two such entries for parts of one payment,
//! but a batch is only a run of lines.

use std::collections::HashMap;

use tercet_ledger::identity::Label;
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::input::Batch;
use crate::common::exit::Failure;
use crate::common::once;

/// Refuses such a batch, unless the keys have labels, or both entries are booked.
pub(super) async fn ensure_none(client: &Client, batch: &Batch, file: &str) -> Result<(), Failure> {
    let is_booked = async |at: usize| {
        matches!(once::booked(client, &batch.journal, &batch.entries[at].key).await, Ok(Some(_)))
    };
    let mut seen = HashMap::new();
    for (at, entry) in batch.entries.iter().enumerate() {
        let uetr = entry.references.as_ref().map_or("", |ids| &ids.uetr);
        let label = Label::of(&entry.key);
        if uetr.is_empty() || !matches!(entry.kind(), Kind::Payment | Kind::Hold) {
            continue;
        }
        let payers = entry.postings.iter().filter(|it| it.side() == Side::Debit).map(|it| &it.account);
        let first = *seen.entry((uetr, label.map(Label::prefix), Vec::from_iter(payers))).or_insert(at);
        if batch.entries[first].key != entry.key
            && label != Some(Label::Part)
            && !(is_booked(first).await && is_booked(at).await)
        {
            let [first, second] = [first, at].map(|at| batch.lines[at]);
            let why =
                format!("{file}:{second}: line {first} has this uetr and payer, too; this batch is not sent");
            return Err(Failure::refused(
                Refusal::new(Reason::KeyConflict, "", why).because(Cause::RepeatedInRequest),
            ));
        }
    }
    Ok(())
}
