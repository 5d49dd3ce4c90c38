//! Finds the lost entries that no client has a receipt for, and that have left the cluster all the same. Pure.
//!
//! A settlement, a seal and a delivery take in whatever the journal holds, whether or not its sender was answered. So did
//! the look-ups and refusals of release 0.5.0.
//!
//! Invariant: such an entry is neither booked nor passed over without a person's decision.

use std::collections::HashMap;

use tercet_datadir::salvage::Evidence;
use tercet_ledger::records::is_delivery_key;
use tercet_proto::v1::entry::Kind;

use super::outcome::{Old, Verdict, is_rejection};
use super::repeat::is_step;
use crate::salvaged::Recorded;
use crate::salvaged::now::Now;

const WHY: &str = "the disks show no receipt for it, but a later settlement, seal or delivery of the lost history may have sent it out";

const SHOWN: &str = "the disks show no receipt for it, but a look-up or a refusal as a duplicate may have shown it, so its sender may take it for booked";

/// By journal: the seq of the last lost record of a settlement, a seal or a delivery.
#[derive(Debug, Default)]
pub(super) struct SentOut(HashMap<String, u64>);

fn booked_seq(old: &Old) -> Option<u64> {
    old.salvaged.seq.filter(|_| matches!(old.then, Recorded::Booked { .. }))
}

impl SentOut {
    /// Takes in any lost entry. The evidence of a record does not matter, because `--anyway` sends files without a receipt for it.
    pub(super) fn foresee(&mut self, old: &Old) {
        let is_record =
            is_step(&old.entry) || old.entry.kind() == Kind::Note && is_delivery_key(&old.entry.key);
        if let Some(seq) = booked_seq(old).filter(|_| is_record) {
            let last = self.0.entry(old.salvaged.journal.clone()).or_default();
            *last = seq.max(*last);
        }
    }

    /// Marks the verdict on an entry that would be passed over although it may have been sent out.
    pub(super) fn review(&self, old: &Old, mut verdict: Verdict) -> Verdict {
        let last = self.0.get(&old.salvaged.journal);
        let is_sent = (old.salvaged.evidence == Evidence::NotAcknowledged || old.is_unlikely)
            && (old.entry.kind() != Kind::Note || is_step(&old.entry))
            && booked_seq(old).zip(last).is_some_and(|(seq, last)| seq <= *last);
        let is_shown = old.salvaged.evidence == Evidence::NotAcknowledged
            && old.may_be_shown
            && booked_seq(old).is_some()
            && (old.entry.kind() != Kind::Note || is_rejection(&old.entry));
        verdict.was_sent_out = is_sent || is_shown;
        if verdict.was_sent_out && verdict.now != Now::Present && !is_step(&old.entry) {
            let how = if is_sent { WHY } else { SHOWN };
            verdict.why = Some(verdict.why.map_or(how.to_owned(), |why| format!("{how}; {why}")));
        }
        verdict
    }
}
