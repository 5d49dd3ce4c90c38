//! Decides whether the disks that were read hold every entry that can have been acknowledged.
//!
//! Every receipt rests on a majority of the voters. So nothing can be missing if the voters whose logs are unknown are no majority.
//!
//! Invariant: a log is known only if a takeover carried it on, or the end of the directory that its node used last is known.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use tercet_ledger::old_ends::End as _;
use tercet_proto::v1::{OldEnd, old_end};
use tercet_storage::LogPoint;

use super::evidence::Holders;
use super::old_log::describe;
use super::{History, SalvageError};
use crate::codec::TAG_PROPOSAL;
use crate::epoch::Record;
use crate::ledger::Ledger;
use crate::placement::{Class, Watermarks};

/// By voter: the index through which it can have held a log. A voter that is absent may have held everything.
pub type Held = BTreeMap<u64, u64>;

/// The voters that can have acknowledged entries without any of the `known` ones. While the voters change, each half needs a majority.
fn unread_majority(halves: &[BTreeSet<u64>], known: &BTreeSet<u64>) -> Option<BTreeSet<u64>> {
    let is_majority = |half: &BTreeSet<u64>| half.difference(known).count() * 2 > half.len();
    halves.iter().all(is_majority).then(|| halves.iter().flat_map(|half| half - known).collect())
}

impl History<'_> {
    /// The group's number.
    #[must_use]
    pub const fn group(&self) -> u32 {
        self.log.group
    }

    /// What the old cluster had recorded of earlier abandoned histories; only group 0 knows.
    pub fn abandoned(&self) -> impl Iterator<Item = &tercet_proto::v1::AbandonedHistory> {
        self.ledger.abandoned()
    }

    /// Whether checkpoints have the effects of all lost records.
    #[must_use]
    pub const fn is_exact(&self) -> bool {
        self.gap.is_none()
    }

    /// The lost records that the new history does not share.
    pub fn lost_behind_position(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        let behind = self.lost().map(|lost| (*lost.start()).max(self.position + 1)..=*lost.end());
        behind.filter(|lost| !lost.is_empty())
    }

    /// The old ledger at the end of the log.
    #[must_use]
    pub const fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The index of the last record that the new history shares.
    #[must_use]
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// The last record of the log.
    #[must_use]
    pub const fn last(&self) -> LogPoint {
        self.log.last
    }

    /// The last proposal up to an index. It has its leader's clock, so no other branch has the same one. None: it is lost, or there is none.
    pub fn last_proposal_through(&self, index: u64) -> Result<Option<old_end::Record>, SalvageError> {
        for index in (0..=index.min(self.log.last.index)).rev() {
            let Some(record) = self.log.read(index)? else { break };
            if record.tag == TAG_PROPOSAL {
                return Ok(Some(describe(LogPoint { term: record.term, index }, Some(record))));
            }
        }
        Ok(None)
    }

    fn was_used_last(&self, end: &OldEnd) -> bool {
        self.bound.get(&end.node_id) == Some(&end.incarnation)
    }

    /// How far the nodes can have held this log, if their own logs have these ends.
    #[must_use]
    pub fn held_by(&self, ends: &[&OldEnd]) -> Held {
        let group = self.log.group;
        let through = |end: &&OldEnd| {
            let last = end.point(group);
            match self
                .log
                .disks
                .iter()
                .find(|(disk, _)| disk.node_id == end.node_id && disk.last(group) == Some(last))
            {
                Some((disk, _)) if disk.may_lack_entries(group) => None,
                Some((_, same)) => Some((end.node_id, *same)),
                None => Some((end.node_id, last.index)),
            }
        };
        ends.iter().filter(|end| self.was_used_last(end)).filter_map(through).collect()
    }

    fn possible_with(&self, held: &Held) -> Watermarks {
        match self.gap {
            // A membership may be in the gap.
            Some(_) => Watermarks { city: u64::MAX, geo: u64::MAX },
            None => Holders { held: held.clone(), ..self.holders.clone() }.possible(),
        }
    }

    /// Whether a leader has acknowledged more than the voters can have held. Then some of them were put back to an earlier state.
    #[must_use]
    pub fn contradicts(&self, held: &Held) -> bool {
        let possible = self.possible_with(held);
        [Class::City, Class::Geo]
            .into_iter()
            .any(|class| self.placed.shown.of(class) > possible.of(class).max(self.position))
    }

    /// Decides what can have been acknowledged, by what the voters have `certainly` and `probably` held at most.
    pub fn judge_by(&mut self, certainly: &Held, probably: &Held) {
        self.possible = self.possible_with(certainly);
        self.likely = self.possible_with(probably);
    }

    /// The voters that may have acknowledged entries beyond these final `ends`, and without the `survivors`. Empty: nobody knows who the
    /// voters were. None: no entry can be missing. `began` is the takeover that began the disks' epoch.
    #[must_use]
    pub fn unread_voters(
        &self,
        began: Option<&Record>,
        ends: &[&OldEnd],
        survivors: &BTreeSet<u64>,
    ) -> Option<BTreeSet<u64>> {
        let group = self.log.group;
        let disks = || self.log.disks.iter().map(|(disk, _)| *disk);
        let ended = ends.iter().filter(|end| self.was_used_last(end)).map(|end| end.node_id);
        let known = ended.chain(survivors.iter().copied()).collect();
        // Voters decide nothing any more once their successors are committed, or a takeover has replaced them.
        let taken_over =
            began.and_then(|began| began.groups.get(group as usize)).map(|start| start.last.index + 1);
        let committed = disks().filter_map(|disk| disk.log.state(group).committed).map(|point| point.index);
        let committed = committed.chain(taken_over).fold(self.ledger.city_watermark(), u64::max);
        // Logs that end before their epoch began do not name its voters.
        let in_force = self.memberships.range(..=committed).next_back();
        let Some((from, _)) = in_force.filter(|(at, _)| Some(**at) >= taken_over) else {
            return Some(BTreeSet::new());
        };
        self.memberships.range(from..).find_map(|(_, halves)| unread_majority(halves, &known))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_may_be_missing_while_the_unread_voters_are_a_majority() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
        let five = [1, 2, 3, 4, 5];
        for (halves, known, expected) in [
            (vec![set(&five)], set(&[1, 2, 5]), None),
            (vec![set(&five)], set(&[1, 5]), Some(set(&[2, 3, 4]))),
            (vec![set(&[1, 2, 3, 4])], set(&[1, 2]), None),
            (vec![set(&[5])], set(&[1, 2, 3, 4]), Some(set(&[5]))),
            (vec![set(&[5]), set(&five)], set(&[5]), None),
            (vec![], set(&five), Some(set(&[]))),
        ] {
            assert_eq!(unread_majority(&halves, &known), expected, "{halves:?} {known:?}");
        }
    }
}
