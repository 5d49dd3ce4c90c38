//! Finds the objects that a point consists of, and reads a group's records from them.
//!
//! After a takeover two units may cover the same indexes, so a point's units are followed backwards by their ids.
//!
//! Invariants: records come in order and without a gap, or an error comes; one object is in memory at a time.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use tercet_storage::archive::UnitId;
use tercet_storage::{GroupId, LogRecord};

use crate::error::{BackupError, Damage, Result, sift};
use crate::name::Unit;
use crate::point::{Piece, Point, add_unit};
use crate::repository::{Fetched, Repository, lock};
use crate::store::side_by_side;

/// How a unit's predecessor is found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Follow {
    /// By the id in the unit's head.
    Ids,
    /// By that id only if not exactly one unit ends there. It mostly needs no request.
    Names,
}

/// A history's units, newest first, and those that cannot be used. It ends early if the last one's predecessor cannot be told.
pub(crate) struct Chain {
    pub(crate) units: Vec<Unit>,
    pub(crate) damage: Vec<(Piece, Damage)>,
    /// The sum of the units, as they are listed.
    pub(crate) sum: u64,
}

impl Repository {
    /// Follows the units from `newest` down to the one that holds the record `down_to`.
    pub(crate) fn chain(
        &self,
        group: GroupId,
        newest: Option<Unit>,
        down_to: u64,
        follow: Follow,
    ) -> Result<Chain> {
        let mut chain = Chain { units: Vec::new(), damage: Vec::new(), sum: 0 };
        let mut next = newest.filter(|unit| unit.last >= down_to);
        let mut by_last: BTreeMap<u64, Vec<Unit>> = BTreeMap::new();
        let listed = if next.is_some() { self.units(group)? } else { BTreeMap::new() };
        for unit in listed.keys() {
            by_last.entry(unit.last).or_default().push(*unit);
        }
        let ending_with = |last: u64| by_last.get(&last).map_or(&[][..], Vec::as_slice);
        while let Some(unit) = next {
            chain.units.push(unit);
            chain.sum = add_unit(chain.sum, &unit, listed.get(&unit).copied().unwrap_or(0));
            let last = (unit.first > down_to).then(|| unit.first - 1);
            let candidates = last.map_or(&[][..], ending_with);
            let previous = if !ending_with(unit.last).contains(&unit) {
                Err(Damage::missing(self.path(unit.name(group))))
            } else if last.is_some() && (follow == Follow::Ids || candidates.len() != 1) {
                sift(self.previous(group, &unit))?.map(Some)
            } else {
                Ok(None)
            };
            let previous = previous.map_err(|damage| chain.damage.push((Piece::Unit(group, unit), damage)));
            next = match (last.zip(previous.ok().flatten()), candidates) {
                (Some((last, id)), _) => {
                    candidates.iter().copied().find(|unit| unit.id == id).or_else(|| {
                        // Where a missing unit begins is not recorded. It is taken to fill the gap.
                        let first = by_last.range(..last).next_back().map_or(0, |(before, _)| before + 1);
                        Some(Unit { first, last, id })
                    })
                }
                (None, [only]) => Some(*only),
                (None, _) => None,
            };
        }
        Ok(chain)
    }

    pub(crate) fn missing_pieces(&self, point: &Point, follow: Follow) -> Result<Vec<(Piece, Damage)>> {
        let groups: Vec<_> = point.numbered().collect();
        let chains = side_by_side(&groups, |(group, of)| Ok(self.chain(*group, of.unit, 0, follow)?.damage))?;
        let tails = side_by_side(&point.tails().collect::<Vec<_>>(), |tail| {
            Ok((!self.exists(tail.name())?).then(|| (*tail, Damage::missing(self.path(tail.name())))))
        })?;
        Ok(chains.into_iter().flatten().chain(tails.into_iter().flatten()).collect())
    }

    /// The objects of a point that the store lacks. It reads no records.
    pub fn missing(&self, point: &Point) -> Result<Vec<Damage>> {
        Ok(self.missing_pieces(point, Follow::Names)?.into_iter().map(|(_, damage)| damage).collect())
    }

    /// The unit of a point that holds a record. Its object may be missing.
    pub fn unit_at(&self, point: &Point, group: GroupId, index: u64) -> Result<Option<Unit>> {
        let newest = point.groups.get(group as usize).and_then(|of| of.unit);
        Ok(self.chain(group, newest, index, Follow::Ids)?.units.pop().filter(|unit| unit.first <= index))
    }

    /// Reads records of a group. It is an error if the point does not hold them all.
    pub fn records(&self, point: &Point, group: GroupId, range: RangeInclusive<u64>) -> Records {
        Records {
            repository: self.clone(),
            point: point.clone(),
            group,
            wanted: range,
            pieces: VecDeque::new(),
            open: None,
            block: Vec::new().into_iter(),
            last_unit: None,
            damaged: None,
            has_failed: false,
        }
    }
}

/// The records of a group, in order. It blocks, and ends after an error.
pub struct Records {
    repository: Repository,
    point: Point,
    group: GroupId,
    wanted: RangeInclusive<u64>,
    /// The objects that are still to be read, once they are known.
    pieces: VecDeque<Piece>,
    open: Option<Fetched>,
    block: std::vec::IntoIter<LogRecord>,
    /// The id of the unit that was read last.
    last_unit: Option<UnitId>,
    /// The piece that holds the next record, if that is damaged and read around.
    damaged: Option<(Piece, Damage)>,
    has_failed: bool,
}

impl Records {
    fn plan(&mut self, next: u64) -> Result<()> {
        let (group, last) = (self.group, *self.wanted.end());
        let beyond =
            || BackupError::Input(format!("{} has no record {last} of group {group}", self.point.name));
        let of =
            self.point.groups.get(group as usize).filter(|of| of.last.index >= last).ok_or_else(beyond)?;
        let mut chain = self.repository.chain(group, of.unit, next, Follow::Ids)?;
        if chain.units.last().is_some_and(|oldest| oldest.first > next) {
            return Err(chain.damage.pop().map_or_else(beyond, |(_, damage)| damage.into()));
        }
        let units = chain.units.into_iter().rev().map(|unit| Piece::Unit(group, unit));
        let tails = self.point.tails().filter(|tail| tail.place().0 == group && tail.place().2 >= next);
        self.pieces = units.chain(tails).collect();
        Ok(())
    }

    /// Reads the object that holds the record `next`.
    fn fetch(&mut self, next: u64) -> Result<Fetched> {
        loop {
            if let Some((piece, damage)) = self.damaged.take().filter(|(piece, _)| piece.place().2 >= next) {
                let found = self.repository.rescue(self.point.name.epoch, &piece, next)?;
                self.damaged = Some((piece, damage.clone()));
                return found.ok_or_else(|| damage.into());
            }
            let Some(piece) = self.pieces.pop_front() else {
                self.plan(next)?;
                continue;
            };
            // A tail that stood in for a damaged piece may have reached beyond this one.
            if piece.place().2 < next {
                self.last_unit = None;
                continue;
            }
            let damage = match (sift(self.repository.fetch(&piece))?, piece) {
                (Ok(fetched), Piece::Tail(..)) => return Ok(fetched),
                (Ok(fetched), Piece::Unit(_, unit)) => {
                    if self.last_unit.replace(unit.id).is_none_or(|id| id == fetched.head.start.previous) {
                        return Ok(fetched);
                    }
                    Damage::corrupt(
                        self.repository.path(piece.name()),
                        "it does not follow the unit before it",
                    )
                }
                (Err(damage), _) => damage,
            };
            // Pruning may have taken a tail away. A newer point of the same epoch has the same records, in other objects.
            let is_tail = matches!(piece, Piece::Tail(..));
            let newer =
                if is_tail { self.repository.newest_good_point(self.point.name.epoch)?.0 } else { None };
            let reaches = |point: &Point| {
                point.groups.get(self.group as usize).is_some_and(|of| of.last.index >= *self.wanted.end())
            };
            if let Some(newer) = newer.filter(|newer| newer.name > self.point.name && reaches(newer)) {
                self.point = newer;
                self.pieces.clear();
            } else {
                lock(&self.repository.bypassed).insert(damage.clone());
                (self.damaged, self.last_unit) = (Some((piece, damage)), None);
            }
        }
    }

    fn read(&mut self, next: u64) -> Result<LogRecord> {
        if let Some(record) = self.block.next() {
            return Ok(record);
        }
        let is_intact = |Fetched { head, plain, .. }: &Fetched| {
            head.read_block(plain, head.blocks.partition_point(|block| block.last < next)).is_ok()
        };
        let open = self
            .open
            .take()
            .filter(|open| open.head.last >= next && (self.damaged.is_none() || is_intact(open)));
        let open = open.map_or_else(|| self.fetch(next), Ok)?;
        let Fetched { head, plain, .. } = &*self.open.insert(open);
        let unreadable =
            |why: String| BackupError::Store(format!("group {}, record {next}: {why}", head.start.group));
        let records = head.read_block(plain, head.blocks.partition_point(|block| block.last < next));
        self.block = records.map_err(|error| unreadable(error.to_string()))?.into_iter();
        self.block.find(|record| record.index == next).ok_or_else(|| unreadable("its block lacks it".into()))
    }
}

impl Iterator for Records {
    type Item = Result<LogRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.wanted.next().filter(|_| !self.has_failed)?;
        Some(self.read(next).inspect_err(|_| self.has_failed = true))
    }
}
