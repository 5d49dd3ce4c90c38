//! Finds the lost entries that no client has a receipt for, and that have left the cluster all the same. Pure.
//!
//! A settlement, a seal and a delivery take in whatever the journal holds, whether or not its sender was answered. So did
//! the look-ups and refusals of release 0.5.0. In a journal of class `city`, reads by seq and balances show a payment that waits for the remote site.
//!
//! Invariant: such an entry is neither booked nor passed over without a person's decision.

use std::collections::HashMap;

use tercet_datadir::salvage::Evidence;
use tercet_ledger::records::is_delivery_key;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::entry::{Body, Kind};

use super::outcome::{Old, Verdict, is_rejection};
use super::repeat::is_step;
use crate::salvaged::Recorded;
use crate::salvaged::now::Now;

const WHY: &str = "the disks show no receipt for it, but a later settlement, seal or delivery of the lost history may have sent it out";

const SHOWN: &str = "the disks show no receipt for it, but a read, a balance or a refusal as a duplicate may have shown it, so its sender may take it for booked";

/// Both are by journal.
#[derive(Debug, Default)]
pub(super) struct SentOut {
    /// The seq of the last lost record of a settlement, a seal or a delivery.
    last_records: HashMap<String, u64>,
    /// The seq up to which the lost journal had class `city`.
    city_through: HashMap<String, u64>,
}

fn booked_seq(old: &Old) -> Option<u64> {
    old.salvaged.seq.filter(|_| matches!(old.then, Recorded::Booked { .. }))
}

impl SentOut {
    /// Takes the journals that had class `city` at the end of the lost history.
    pub(super) fn new(of_class_city: impl Iterator<Item = String>) -> Self {
        Self { city_through: of_class_city.map(|journal| (journal, u64::MAX)).collect(), ..Self::default() }
    }

    /// Takes in any lost entry. The evidence of a record does not matter, because `--anyway` sends files without a receipt for it.
    pub(super) fn foresee(&mut self, old: &Old) {
        let is_record =
            is_step(&old.entry) || old.entry.kind() == Kind::Note && is_delivery_key(&old.entry.key);
        if let Some(seq) = booked_seq(old).filter(|_| is_record) {
            let last = self.last_records.entry(old.salvaged.journal.clone()).or_default();
            *last = seq.max(*last);
        }
        if let (Some(seq), Some(Body::Amendment(amendment))) = (booked_seq(old), &old.entry.body)
            && amendment.default_class() == DurabilityClass::Geo
        {
            self.city_through.entry(old.salvaged.journal.clone()).or_insert(seq);
        }
    }

    /// Marks the verdict on an entry that would be passed over although it may have been sent out.
    pub(super) fn review(&self, old: &Old, mut verdict: Verdict) -> Verdict {
        let last = self.last_records.get(&old.salvaged.journal);
        let is_sent = (old.salvaged.evidence == Evidence::NotAcknowledged || old.is_unlikely)
            && (old.entry.kind() != Kind::Note || is_step(&old.entry))
            && booked_seq(old).zip(last).is_some_and(|(seq, last)| seq <= *last);
        let is_readable = old.salvaged.class == "geo"
            && !old.entry.postings.is_empty()
            && !is_step(&old.entry)
            && self
                .city_through
                .get(&old.salvaged.journal)
                .is_some_and(|last| old.salvaged.seq <= Some(*last));
        let is_shown = old.salvaged.evidence == Evidence::NotAcknowledged
            && (old.may_be_shown || is_readable)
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
