//! Makes the receipts of an append.
//!
//! Invariants: the receipt for a known key is rebuilt from the log, so it is always the same; every entry has a receipt, and a brief one is
//! followed by a whole one whose chain hash covers it.

use std::sync::Arc;

use bytes::BytesMut;
use tercet_proto::canonical::{BusinessDate, Hash};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::text::quote;
use tercet_proto::v1;

use crate::ledger::EntryOutcome;
use crate::placement::Class;
use crate::raft::group::Group;
use crate::requests::reader::{Originals, Reader};
use crate::requests::route::REQUEST_TIMEOUT;

/// Makes the receipts of a request whose reply was held until it was placed as `class` demands.
pub(super) async fn receipts(
    group: &Arc<Group>,
    request: &Submission,
    (outcomes, class): (&[EntryOutcome], Class),
    attestation: &v1::Attestation,
) -> Result<Vec<v1::Receipt>, Refusal> {
    let is_replayed = |outcome: &EntryOutcome| matches!(outcome, EntryOutcome::Replayed { .. });
    let originals = if outcomes.iter().any(is_replayed) {
        // Boxed, so that other requests do not carry its size: repeated requests are rare.
        Box::pin(Reader::new(group, &request.journal).replayed(outcomes, class, REQUEST_TIMEOUT)).await?
    } else {
        Originals::default()
    };
    // Booked entries before this place get brief receipts.
    let is_new = |outcome: &EntryOutcome| matches!(outcome, EntryOutcome::New { .. });
    let whole_from = if request.brief_receipts { outcomes.iter().rposition(is_new).unwrap_or(0) } else { 0 };
    // One buffer for all hashes. Allocated separately, each would cost two allocations, one of them for the answer.
    let mut hashes = BytesMut::with_capacity((outcomes.len() - whole_from) * 3 * size_of::<Hash>());
    let mut part = |hash: &Hash| {
        hashes.extend_from_slice(hash);
        hashes.split().freeze()
    };
    let mut receipts = Vec::with_capacity(outcomes.len());
    for (at, (entry, outcome)) in request.heads().zip(outcomes).enumerate() {
        let receipt = match outcome {
            EntryOutcome::New { seq, result, booking, .. }
                if at < whole_from
                    && result.is_booked()
                    && is_own_date(entry.business_date, booking.date) =>
            {
                receipts.push(v1::Receipt { seq: *seq, ..Default::default() });
                continue;
            }
            EntryOutcome::New {
                seq,
                content_hash,
                entry_hash,
                chain_hash,
                recorded_at_us,
                booking,
                result,
            } => v1::Receipt {
                seq: *seq,
                content_hash: part(content_hash),
                session: booking.session,
                accounting_date: booking.date.map(|date| date.to_string()).unwrap_or_default(),
                entry_hash: part(entry_hash),
                chain_hash: part(chain_hash),
                recorded_at_us: *recorded_at_us,
                refused: result.to_proto(),
                replayed: false,
                ..Default::default()
            },
            EntryOutcome::Conflict { seq } => {
                let message = format!("{} belongs to a different entry, seq {seq}", quote(entry.key));
                let conflict = Refusal::new(Reason::KeyConflict, "key", message).with("key", entry.key);
                let refused = Some(conflict.with("seq", seq.to_string()).into_message());
                v1::Receipt { refused, ..Default::default() }
            }
            EntryOutcome::Doubt { seq } => {
                // Clients know by `duplicate_of` that the receipt is not final.
                let doubt = tercet_ledger::ledger::doubt_refusal(*seq, "some of its references")
                    .with("duplicate_of", "");
                let refused = Some(doubt.with("key", entry.key).with("seq", seq.to_string()).into_message());
                v1::Receipt { refused, ..Default::default() }
            }
            EntryOutcome::Replayed { seq } => replayed(&originals, *seq)?,
        };
        receipts.push(v1::Receipt {
            journal: request.journal.clone(),
            key: entry.key.to_owned(),
            attestation: Some(attestation.clone()),
            ..receipt
        });
    }
    Ok(receipts)
}

/// Whether an entry is booked on the date that it names. Otherwise its sender must hear the date.
fn is_own_date(named: BusinessDate, booked_on: Option<BusinessDate>) -> bool {
    booked_on.is_none_or(|booked_on| booked_on == named)
}

/// Makes the receipt of an entry that existed before the request.
fn replayed(originals: &Originals, seq: u64) -> Result<v1::Receipt, Refusal> {
    let original = originals.get(seq)?;
    Ok(v1::Receipt {
        seq,
        content_hash: original.content_hash.to_vec().into(),
        session: original.booking.session,
        accounting_date: original.booking.date.map(|date| date.to_string()).unwrap_or_default(),
        entry_hash: original.entry_hash.to_vec().into(),
        chain_hash: original.chain_hash.to_vec().into(),
        recorded_at_us: original.recorded_at_us,
        refused: original.result.to_proto(),
        replayed: true,
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_entry_that_is_booked_on_another_date_needs_to_hear_it() {
        let named = BusinessDate::parse("2026-01-05").expect("a date");
        assert!(is_own_date(named, None));
        assert!(is_own_date(named, BusinessDate::parse("2026-01-05")));
        assert!(!is_own_date(named, BusinessDate::parse("2026-01-06")));
    }
}
