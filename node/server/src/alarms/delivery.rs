//! Finds the oldest entry that waits for `tercet deliver`, from the NOTEs that node/clearing/FORMAT.md describes.
//!
//! Invariants: an entry counts as delivered once a plan that includes it is recorded as offered to the banks; a journal without a plan has
//! no delivery; nothing is fetched from an offload store, which could hold up the other alarms.

use std::sync::Arc;

use tercet_ledger::records::{OFFERED, delivery_key};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::settlement::Stage;

use super::readings::Delivery;
use crate::raft::group::Group;
use crate::requests::reader::Reader;

/// How far a journal's delivery is.
#[derive(Default)]
pub(super) struct Progress {
    /// The journal's head when the fields below were last brought up to date.
    head: u64,
    /// The numbers of the newest plan and of the newest offered one. 0: none.
    plans: u64,
    offered: u64,
    /// When the first plan was recorded. Older entries have waited only since then.
    began_us: i64,
    /// No entry through this seq waits.
    cleared: u64,
    /// The first entry that waits: when it was recorded, and its seq.
    waiting: Option<(i64, u64)>,
}

/// The entries of one journal.
pub(super) struct Entries<'a> {
    pub(super) group: &'a Arc<Group>,
    pub(super) journal: &'a str,
}

/// Where an entry lies.
struct Place {
    recorded_at_us: i64,
    /// The last entry of its proposal.
    last_seq: u64,
    is_offloaded: bool,
}

/// Whether delivery tells a bank of this entry.
fn concerns_banks(stored: &v1::StoredEntry) -> bool {
    let is_told = |entry: &v1::Entry| match &entry.body {
        Some(Body::Settlement(settlement)) => settlement.stage() != Stage::Prepared,
        _ => matches!(entry.kind(), Kind::Payment | Kind::Post | Kind::Reversal),
    };
    stored.refused.is_none() && stored.entry.as_ref().is_some_and(is_told)
}

/// The last entry that a plan delivers. None: the payload is not a plan.
fn end_of_plan(stored: &v1::StoredEntry) -> Option<u64> {
    let plan: serde_json::Value = serde_json::from_slice(&stored.entry.as_ref()?.payload).ok()?;
    plan.get("seq")?.as_u64().filter(|end| *end < stored.seq)
}

impl Entries<'_> {
    fn note(&self, plan: u64, end: &str) -> Result<Option<u64>, Refusal> {
        Ok(self.group.state().ledger().locate_key(self.journal, &delivery_key(plan, end))?)
    }

    fn place(&self, seq: u64) -> Result<Option<Place>, Refusal> {
        let mark = self.group.state().ledger().locate(self.journal, seq)?;
        Ok(mark.map(|mark| Place {
            recorded_at_us: mark.recorded_at_us,
            last_seq: mark.last_seq(),
            is_offloaded: self.group.is_offloaded(mark.log_index),
        }))
    }

    /// The number of the newest plan, which is at least `known`. The numbers have no gaps.
    fn newest_plan(&self, mut known: u64) -> Result<u64, Refusal> {
        let mut step = 1;
        while self.note(known + step, "")?.is_some() {
            (known, step) = (known + step, step * 2);
        }
        while step > 1 {
            step /= 2;
            known += self.note(known + step, "")?.map_or(0, |_| step);
        }
        Ok(known)
    }

    /// The last entry that a plan delivers. None: the plan cannot be read here.
    fn end_of(&self, plan: u64) -> Result<Option<u64>, Refusal> {
        let Some(seq) = self.note(plan, "")? else { return Ok(None) };
        if self.place(seq)?.is_none_or(|place| place.is_offloaded) {
            return Ok(None);
        }
        Ok(Reader::new(self.group, self.journal).chunk(seq, seq)?.first().and_then(end_of_plan))
    }
}

impl Progress {
    /// None: the journal has never been delivered.
    pub(super) fn delivery(&self) -> Option<Delivery> {
        let waiting = self.waiting.map(|(at_us, seq)| (at_us.max(self.began_us) / 1_000_000, seq));
        (self.plans > 0).then_some(Delivery { waiting })
    }

    /// Takes the entries through `head` into account. After an error, the next call goes on.
    pub(super) fn follow(
        &mut self,
        entries: &Entries<'_>,
        head: u64,
        goes_on: impl Fn() -> bool,
    ) -> Result<(), Refusal> {
        if head == self.head {
            return Ok(());
        }
        if self.plans == 0 {
            let first = entries.note(1, "")?.map(|seq| entries.place(seq)).transpose()?.flatten();
            let Some(first) = first else {
                self.head = head;
                return Ok(());
            };
            self.began_us = first.recorded_at_us;
        }
        self.plans = entries.newest_plan(self.plans)?;
        for plan in (self.offered + 1..=self.plans).rev().take_while(|_| goes_on()) {
            if let Some(seq) = entries.note(plan, OFFERED)? {
                self.cleared = entries.end_of(plan)?.unwrap_or(seq);
                (self.offered, self.waiting) = (plan, None);
                break;
            }
        }
        while self.waiting.is_none() && self.cleared < head && goes_on() {
            let next = self.cleared + 1;
            let Some(place) = entries.place(next)? else { break };
            // A delivery passes entries of every kind, so one that is old enough to be offloaded shows that none has run.
            let first = if place.is_offloaded {
                Some(next)
            } else {
                let chunk = Reader::new(entries.group, entries.journal).chunk(next, place.last_seq)?;
                chunk.iter().find(|stored| concerns_banks(stored)).map(|stored| stored.seq)
            };
            self.waiting = first.map(|seq| (place.recorded_at_us, seq));
            self.cleared = first.map_or(place.last_seq, |seq| seq - 1);
        }
        self.head = head;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(entry: v1::Entry) -> v1::StoredEntry {
        v1::StoredEntry { seq: 9, entry: Some(entry), ..Default::default() }
    }

    #[test]
    fn only_what_a_bank_is_told_can_wait_for_delivery() {
        let of_kind = |kind: Kind| stored(v1::Entry { kind: kind.into(), ..Default::default() });
        let settlement = |stage: Stage| {
            let body = v1::Settlement { stage: stage.into(), ..Default::default() };
            let body = Some(Body::Settlement(body.into()));
            stored(v1::Entry { kind: Kind::Settlement.into(), body, ..Default::default() })
        };
        for (entry, expected) in [
            (of_kind(Kind::Payment), true),
            (of_kind(Kind::Post), true),
            (of_kind(Kind::Reversal), true),
            (settlement(Stage::Final), true),
            (settlement(Stage::Retracted), true),
            (settlement(Stage::Prepared), false),
            (of_kind(Kind::Hold), false),
            (of_kind(Kind::Note), false),
            (of_kind(Kind::Cutoff), false),
            (v1::StoredEntry { refused: Some(v1::Refusal::default()), ..of_kind(Kind::Payment) }, false),
        ] {
            assert_eq!(concerns_banks(&entry), expected, "{entry:?}");
        }
    }

    #[test]
    fn a_plan_for_delivery_ends_before_its_own_note() {
        for (payload, end) in [
            (r#"{"seq":7}"#, Some(7)),
            (r#"{"seq":9}"#, None),
            (r#"{"seq":-1}"#, None),
            ("[]", None),
            ("", None),
        ] {
            let note = stored(v1::Entry { payload: payload.into(), ..Default::default() });
            assert_eq!(end_of_plan(&note), end, "{payload}");
        }
    }
}
