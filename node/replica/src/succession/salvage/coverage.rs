//! Decides whether the disks that were read hold every entry that can have been acknowledged.
//!
//! Every receipt rests on a majority of the voters. So nothing can be missing if the voters whose logs are unknown are no majority.
//!
//! Invariant: a log is known only if a takeover carried it on, or its end is intact in the directory that its node used last.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::{History, OldLog};
use crate::epoch::Record;

/// The voters that can have acknowledged entries without any of the `known` ones. While the voters change, each half needs a majority.
fn unread_majority(halves: &[BTreeSet<u64>], known: &BTreeSet<u64>) -> Option<BTreeSet<u64>> {
    let is_majority = |half: &BTreeSet<u64>| half.difference(known).count() * 2 > half.len();
    halves.iter().all(is_majority).then(|| halves.iter().flat_map(|half| half - known).collect())
}

#[doc(hidden)]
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

    /// The voters whose disks may hold further acknowledged entries. Empty: nobody knows who the voters were. None: no entry can be
    /// missing. `is_final` says whether a disk's node can never add to it. `began` is the takeover that began the disks' epoch.
    pub fn unread_voters(
        &self,
        record: &Record,
        began: Option<&Record>,
        is_final: &dyn Fn(&OldLog) -> bool,
    ) -> Option<BTreeSet<u64>> {
        let group = self.log.group;
        let disks = || self.log.disks.iter().map(|(disk, _)| *disk);
        let is_known = |disk: &&OldLog| {
            let is_intact = !disk.log.may_lack_entries(group) && !disk.has_unfinished_copy();
            is_intact && is_final(disk) && self.bound.get(&disk.node_id) == Some(&disk.incarnation)
        };
        let is_cut = record.losses.iter().any(|loss| loss.group == group);
        let survivors = record.survivors.iter().filter(|_| !is_cut).map(|survivor| survivor.node);
        let known = disks().filter(is_known).map(|disk| disk.node_id).chain(survivors).collect();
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
