//! Makes a point from the units and tails of a store, when the stored one is damaged or lost.
//!
//! Invariants: it only reads; the point reaches the last record that any object's name shows, so a gap before it is met as damage; after
//! a takeover, a unit counts only if a tail of the epoch leads to it.

use tercet_storage::{GroupId, LogPoint};

use crate::error::{BackupError, Damage, Result, sift};
use crate::name::{EpochName, PointName, Unit, tail_name};
use crate::point::{GroupPoint, Point, Tail, check_of};
use crate::records::Follow;
use crate::repository::{Fetched, Repository};

/// Ranges that follow each other from `next` to the end of the last of `tails`. One that is not among those stands for a gap.
fn cover(tails: &[(u64, u64)], mut next: u64) -> Vec<(u64, u64)> {
    let mut chosen = Vec::new();
    loop {
        let ahead = || tails.iter().copied().filter(|(_, last)| *last >= next);
        let holding = ahead().filter(|(first, _)| *first <= next).max_by_key(|(_, last)| *last);
        let gap = || ahead().map(|(first, _)| (next, first - 1)).min();
        let Some(range) = holding.or_else(gap) else { return chosen };
        chosen.push(range);
        next = range.1 + 1;
    }
}

impl Repository {
    /// The epochs that have points or tails, in ascending order. A backup of only units has no takeover that is known.
    pub fn known_epochs(&self) -> Result<Vec<EpochName>> {
        let mut all = self.epochs()?;
        all.extend(self.epochs_without_point()?);
        all.sort_unstable();
        if all.is_empty() {
            all.extend(self.epochs_of("points")?.pop_last().or(Some(EpochName { number: 1, id: [0; 16] })));
        }
        Ok(all)
    }

    /// A point with all that the objects of an epoch hold. Its time, its cluster's name and each group's last term and tally are left
    /// empty: only a replay finds them.
    pub fn rebuild_point(&self, epoch: EpochName) -> Result<Point> {
        let mut numbers = self.groups_of("units")?;
        numbers.extend(self.groups_of(&format!("tails/{epoch}"))?);
        let groups = (0..=numbers.last().copied().unwrap_or(0)).map(|group| self.rebuild_group(epoch, group));
        Ok(Point {
            name: PointName { epoch, time_us: 0 },
            cluster_name: String::new(),
            is_confirmed: false,
            groups: groups.collect::<Result<_>>()?,
            previous_us: None,
            given_up_us: Vec::new(),
            agreed_us: None,
        })
    }

    fn fetch_tail(
        &self,
        epoch: EpochName,
        group: GroupId,
        (first, last): (u64, u64),
    ) -> Result<Option<Fetched>> {
        Ok(sift(self.fetch_at(&tail_name(epoch, group, first, last), (group, first, last)))?.ok())
    }

    fn rebuild_group(&self, epoch: EpochName, group: GroupId) -> Result<GroupPoint> {
        let ranges = Vec::from_iter(self.tail_ranges(epoch, group)?);
        let unit = self.newest_unit(epoch, group, &ranges)?;
        let mut tails = Vec::new();
        for (first, last) in cover(&ranges, unit.map_or(0, |unit| unit.last + 1)) {
            let head = self.fetch_tail(epoch, group, (first, last))?.map(|tail| tail.head);
            let (check, payload_bytes) = head.map_or((0, 0), |head| (check_of(head.id), head.payload_bytes));
            tails.push(Tail { first, last, check, payload_bytes, level: 0 });
        }
        let index = tails.last().map(|tail| tail.last).or(unit.map(|unit| unit.last));
        let index = index.ok_or_else(|| Damage::missing(self.path(format_args!("tails/{epoch}/{group}"))))?;
        Ok(GroupPoint { last: LogPoint { term: 0, index }, tally: 0, unit, tails, last_crc: 0, units_sum: 0 })
    }

    /// The units from a record on that the points of earlier epochs lead to.
    fn units_of_ended(&self, epoch: EpochName, group: GroupId, from: u64) -> Result<Vec<Unit>> {
        let mut units = Vec::new();
        for ended in self.epochs()?.into_iter().filter(|other| other.number < epoch.number) {
            let newest = self.newest_good_point(ended)?.0.and_then(|it| it.groups.get(group as usize)?.unit);
            let chain = sift(self.chain(group, newest, from, Follow::Ids))?;
            units.extend(chain.into_iter().flat_map(|chain| chain.units).chain(newest));
        }
        Ok(units)
    }

    pub(crate) fn newest_unit(
        &self,
        epoch: EpochName,
        group: GroupId,
        tails: &[(u64, u64)],
    ) -> Result<Option<Unit>> {
        let (units, epochs) = (Vec::from_iter(self.units(group)?.into_keys()), self.known_epochs()?);
        // An epoch that was given up leaves its units behind.
        let is_unforked = epochs == [epoch] && units.is_sorted_by(|one, next| one.last < next.first);
        if units.is_empty() || is_unforked && epoch.number <= 1 {
            return Ok(units.last().copied());
        }
        let unknown = || {
            let why = format!("no tail of group {group} tells which units are those of epoch {epoch}");
            BackupError::from(Damage { why, ..Damage::missing(self.path(format_args!("points/{epoch}"))) })
        };
        let intact = tails.iter().rev().find_map(|range| self.fetch_tail(epoch, group, *range).transpose());
        let Some(Fetched { head, plain, .. }) = intact.transpose()? else {
            return if is_unforked { Ok(units.last().copied()) } else { Err(unknown()) };
        };
        let mut newest = units.iter().copied().find(|unit| unit.id == head.start.previous);
        if epochs.last() != Some(&epoch) {
            return Ok(newest);
        }
        // No earlier epoch has the tail's last record, so a unit that holds it is of this one, and so are those that follow it.
        let last_of = |head: &tercet_storage::archive::Head, plain: &Vec<u8>, index: u64| {
            let block = head.read_block(plain, head.blocks.partition_point(|block| block.last < index));
            block.ok()?.into_iter().find(|record| record.index == index)
        };
        let own = last_of(&head, &plain, head.last);
        for unit in units.iter().filter(|unit| unit.last >= head.last) {
            let read = match sift(self.fetch_unit(group, unit))? {
                Err(_) if self.units_of_ended(epoch, group, head.last)?.contains(unit) => continue,
                read => read?,
            };
            let follows = |before: Unit| before.last >= head.last && before.id == read.head.start.previous;
            if newest.is_some_and(follows)
                || (own.is_some() && last_of(&read.head, &read.plain, head.last) == own)
            {
                newest = Some(*unit);
            }
        }
        Ok(newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tails_are_covered_to_their_end_and_a_gap_stays_a_gap() {
        assert_eq!(cover(&[(0, 3), (0, 9), (4, 5), (10, 12)], 0), [(0, 9), (10, 12)]);
        assert_eq!(cover(&[(0, 3), (8, 9)], 0), [(0, 3), (4, 7), (8, 9)]);
        assert_eq!(cover(&[(0, 3), (4, 9)], 6), [(4, 9)]);
        assert_eq!(cover(&[(0, 3)], 4), []);
    }
}
