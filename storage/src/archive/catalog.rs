//! What is known of one group's units without reading them: about 200 bytes a unit. Pure.
//!
//! Invariants: the units are contiguous from index 0; a unit without terms is a *gap*, which may stand for several lost units.

use std::ops::{Range, RangeInclusive};

use super::block::ROW_BYTES;
use super::head::Head;
use super::types::{Codec, Damage, Fault, Limits, TermSpan, Totals, UnitId, UnitInfo, term_at};
use crate::types::{GroupId, LogPoint, LogRecord};

/// A file up to this size takes one block of a disk, compressed or not.
const SMALLEST_FILE_BYTES: u64 = 4096;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Unit {
    pub(super) info: UnitInfo,
    pub(super) terms: Vec<TermSpan>,
    /// Changes whenever the archive replaces the file, and is never used again.
    pub(super) generation: u64,
    pub(super) fault: Option<Fault>,
    pub(super) lost: Vec<RangeInclusive<u64>>,
}

impl Unit {
    /// A unit of which nothing is known but its place.
    #[expect(clippy::single_range_in_vec_init, reason = "it is a list of ranges")]
    pub(super) fn gap(group: GroupId, first: u64, last: u64, id: Option<UnitId>) -> Self {
        let (is_compressed, is_offloaded) = (false, false);
        let info =
            UnitInfo { group, first, last, id, payload_bytes: 0, file_bytes: 0, is_compressed, is_offloaded };
        Self { info, terms: Vec::new(), generation: 0, fault: Some(Fault::Missing), lost: vec![first..=last] }
    }

    pub(super) fn of(head: &Head, file_bytes: u64) -> Self {
        let info = UnitInfo {
            group: head.start.group,
            first: head.start.first,
            last: head.last,
            id: Some(head.id),
            payload_bytes: head.payload_bytes,
            file_bytes,
            is_compressed: head.codec == Codec::Zstd,
            is_offloaded: false,
        };
        let mut unit = Self { info, terms: head.terms.clone(), generation: 0, fault: None, lost: Vec::new() };
        let holes = head.holes();
        if !holes.is_empty() {
            unit.mark(Fault::Hole, holes);
        }
        unit
    }

    /// An offloaded unit, whose head has a file of this length.
    pub(super) fn of_head_file(head: &Head, file_bytes: u64) -> Self {
        let mut unit = Self::of(head, file_bytes);
        unit.found_head(file_bytes);
        unit
    }

    pub(super) fn is_gap(&self) -> bool {
        self.terms.is_empty()
    }

    pub(super) fn whole(&self) -> RangeInclusive<u64> {
        self.info.first..=self.info.last
    }

    pub(super) fn point(&self, index: u64) -> Option<LogPoint> {
        term_at(&self.terms, index).map(|term| LogPoint { term, index })
    }

    /// Whether a record can be one of this unit. Records with the same index and term are the same.
    pub(super) fn may_hold(&self, record: &LogRecord) -> bool {
        self.is_gap() || self.point(record.index) == Some(record.point())
    }

    /// Notes that the unit has a file of this length, without reading it.
    pub(super) fn found(&mut self, file_bytes: u64) {
        (self.fault, self.lost) = (None, Vec::new());
        self.info.file_bytes = file_bytes;
        self.info.is_compressed = file_bytes < self.plain_bytes();
    }

    /// Like [`Unit::found`], for the head of an offloaded unit.
    pub(super) fn found_head(&mut self, file_bytes: u64) {
        self.found(file_bytes);
        (self.info.is_compressed, self.info.is_offloaded) = (true, true);
    }

    fn plain_bytes(&self) -> u64 {
        self.records().saturating_mul(ROW_BYTES as u64).saturating_add(self.info.payload_bytes)
    }

    fn records(&self) -> u64 {
        self.info.last - self.info.first + 1
    }

    pub(super) fn awaits_compression(&self, limits: &Limits) -> bool {
        let is_worth_it = self.plain_bytes() >= SMALLEST_FILE_BYTES.min(limits.block_bytes as u64);
        is_worth_it && !self.info.is_compressed && self.fault.is_none()
    }

    /// Adds to what is wrong with it. Returns whether that is news.
    pub(super) fn mark(&mut self, fault: Fault, mut lost: Vec<RangeInclusive<u64>>) -> bool {
        lost.extend(self.lost.iter().cloned());
        lost.sort_by_key(|range| *range.start());
        lost.dedup_by(|later, earlier| {
            let touches = *later.start() <= earlier.end() + 1;
            if touches {
                *earlier = *earlier.start()..=*earlier.end().max(later.end());
            }
            touches
        });
        let fault = self.fault.max(Some(fault));
        let is_news = fault != self.fault || lost != self.lost;
        (self.fault, self.lost) = (fault, lost);
        is_news
    }

    pub(super) fn damage(&self) -> Option<Damage> {
        let UnitInfo { group, first, last, is_offloaded, .. } = self.info;
        self.fault.map(|fault| Damage { group, first, last, fault, lost: self.lost.clone(), is_offloaded })
    }
}

/// The units of one group.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) units: Vec<Unit>,
    /// Record 0.
    pub(super) origin: Option<LogRecord>,
}

impl Catalog {
    pub(super) fn next_index(&self) -> u64 {
        self.units.last().map_or(0, |unit| unit.info.last + 1)
    }

    /// The position of the unit that holds an index, or the number of units.
    pub(super) fn position(&self, index: u64) -> usize {
        self.units.partition_point(|unit| unit.info.last < index)
    }

    pub(super) fn at(&self, index: u64) -> Option<&Unit> {
        self.units.get(self.position(index))
    }

    pub(super) fn at_mut(&mut self, index: u64) -> Option<&mut Unit> {
        let position = self.position(index);
        self.units.get_mut(position)
    }

    /// The id that a unit beginning at this index has as its previous one. `None` = unknown, or no unit can begin there.
    pub(super) fn id_before(&self, first: u64) -> Option<UnitId> {
        let Some(last) = first.checked_sub(1) else { return Some(UnitId::NONE) };
        self.at(last).filter(|unit| unit.info.last == last)?.info.id
    }

    /// Whether a unit with this head belongs here: after the last one, in place of its equal, or at the beginning of a gap.
    pub(super) fn fits(&self, head: &Head) -> bool {
        self.id_before(head.start.first) == Some(head.start.previous)
            && self.at(head.start.first).is_none_or(|unit| {
                if head.last == unit.info.last {
                    unit.info.id.is_none_or(|id| id == head.id)
                } else {
                    unit.is_gap() && head.last < unit.info.last
                }
            })
    }

    /// Enters a unit that [`Catalog::fits`].
    pub(super) fn put(&mut self, unit: Unit, origin: Option<&LogRecord>) {
        if self.origin.is_none() {
            self.origin = origin.cloned();
        }
        let position = self.position(unit.info.first);
        match self.units.get_mut(position) {
            Some(old) if old.info.last == unit.info.last => *old = unit,
            Some(gap) => {
                let rest = Unit::gap(gap.info.group, unit.info.last + 1, gap.info.last, gap.info.id);
                *gap = Unit { generation: gap.generation, ..rest };
                self.units.insert(position, unit);
            }
            None => self.units.push(unit),
        }
    }

    /// The payloads in a range. Of a unit that it covers in part, each record counts with the unit's average.
    pub(super) fn payload_bytes(&self, range: &Range<u64>) -> u64 {
        let units = self.units[self.position(range.start)..].iter();
        let share = |unit: &Unit| {
            let records = range.end.min(unit.info.last + 1).saturating_sub(range.start.max(unit.info.first));
            let bytes =
                u128::from(unit.info.payload_bytes) * u128::from(records) / u128::from(unit.records());
            u64::try_from(bytes).unwrap_or(u64::MAX)
        };
        units.take_while(|unit| unit.info.first < range.end).map(share).fold(0, u64::saturating_add)
    }

    pub(super) fn totals(&self, limits: &Limits) -> Totals {
        let mut totals =
            Totals { units: self.units.len() as u64, records: self.next_index(), ..Totals::default() };
        for unit in &self.units {
            totals.file_bytes += unit.info.file_bytes;
            totals.payload_bytes = totals.payload_bytes.saturating_add(unit.info.payload_bytes);
            totals.uncompressed_units += u64::from(unit.awaits_compression(limits));
            totals.damaged_units += u64::from(unit.fault > Some(Fault::Hole));
            totals.holes += u64::from(unit.fault == Some(Fault::Hole));
            if unit.info.is_offloaded {
                totals.offloaded_units += 1;
                totals.offloaded_payload_bytes =
                    totals.offloaded_payload_bytes.saturating_add(unit.info.payload_bytes);
            }
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::single_range_in_vec_init, reason = "it is a list of ranges")]
    fn damage_adds_up_and_is_news_once() {
        let mut unit = Unit::gap(0, 0, 99, None);
        unit.found(1);
        assert!(unit.mark(Fault::Block, vec![20..=29]));
        assert!(!unit.mark(Fault::Head, vec![22..=23]));
        assert!(unit.mark(Fault::Block, vec![50..=59, 10..=19]));
        assert_eq!((unit.fault, &unit.lost[..]), (Some(Fault::Block), &[10..=29, 50..=59][..]));
    }
}
