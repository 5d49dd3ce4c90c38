//! Decides whether one log continues another, by their contents.
//!
//! A unit's id is a hash over all records up to its end, and the records after the newest unit are compared byte by byte. An index and a
//! term prove nothing: clusters that were started or restored from the same state use the same ones.
//!
//! Invariant: it only reads.

use std::collections::BTreeSet;

use tercet_storage::{GroupId, LogPoint, LogRecord};

use crate::error::{BackupError, Result, sift};
use crate::live::Log;
use crate::name::{EpochName, Unit};
use crate::point::Point;
use crate::repository::Repository;

/// Maximum number of records in one read of a backup.
const BATCH_RECORDS: usize = 16_384;

/// Replicas of a record can differ in `leader`: a node that receives it in a later term does not know who led the record's term.
fn is_same_record(one: &LogRecord, other: &LogRecord) -> bool {
    (one.point(), one.tag, &one.payload) == (other.point(), other.tag, &other.payload)
}

/// A point of a backup, read like a cluster's log.
struct StoredLog<'a> {
    repository: &'a Repository,
    point: &'a Point,
}

fn unreadable(group: GroupId, index: u64) -> BackupError {
    BackupError::Source(format!("group {group}: record {index} cannot be read from the backup"))
}

impl Log for StoredLog<'_> {
    fn goal(&mut self, group: GroupId, at_least: u64) -> Result<(LogPoint, u64)> {
        let end = self.point.groups.get(group as usize).filter(|end| end.last.index >= at_least);
        end.map(|end| (end.last, end.tally)).ok_or_else(|| unreadable(group, at_least))
    }

    fn unit_at(&mut self, group: GroupId, index: u64) -> Result<Option<Unit>> {
        self.repository.unit_at(self.point, group, index)
    }

    fn read(&mut self, group: GroupId, first: u64, last: u64) -> Result<Vec<LogRecord>> {
        let mut records = Vec::new();
        self.repository.pick(
            self.point,
            group,
            &(first..=last).take(BATCH_RECORDS).collect(),
            &mut |record| {
                if record.index == first + records.len() as u64 {
                    records.push(record);
                }
            },
        )?;
        if records.is_empty() { Err(unreadable(group, first)) } else { Ok(records) }
    }
}

impl Repository {
    /// A record of a point's group at which `log` has another history. `None`: `log` continues the point. Records that either side has
    /// lost end the comparison, after the newest unit and the last record were found equal.
    pub fn difference(&self, point: &Point, group: GroupId, log: &mut dyn Log) -> Result<Option<u64>> {
        let Some(end) = point.groups.get(group as usize) else { return Ok(None) };
        if !end.is_part_of(log, group)? {
            return Ok(Some(end.last.index));
        }
        if let Some(unit) = end.unit
            && log.unit_at(group, unit.last)?.is_some_and(|other| other != unit)
        {
            return Ok(Some(unit.last));
        }
        let mut others = Vec::new().into_iter();
        for own in self.records(point, group, end.unit.map_or(0, |unit| unit.last + 1)..=end.last.index) {
            let Ok(own) = sift(own)? else { break };
            if others.as_slice().is_empty() {
                others = match log.read(group, own.index, end.last.index) {
                    // Only archived records can lie in a hole.
                    Err(BackupError::Source(_)) if log.unit_at(group, own.index)?.is_some() => break,
                    read => read?.into_iter(),
                };
            }
            if !others.next().is_some_and(|other| is_same_record(&own, &other)) {
                return Ok(Some(own.index));
            }
        }
        Ok(None)
    }

    /// Whether a point of another backup holds every record of this point.
    pub fn is_continued_by(&self, point: &Point, (other, later): (&Self, &Point)) -> Result<bool> {
        let mut log = StoredLog { repository: other, point: later };
        for (group, end) in point.numbered() {
            if log.goal(group, end.last.index).is_err() || self.difference(point, group, &mut log)?.is_some()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The indexes at which a group's units and tails end. It needs no key.
    pub fn object_ends(&self, epoch: EpochName, group: GroupId) -> Result<BTreeSet<u64>> {
        let tails = self.tail_ranges(epoch, group)?.into_iter().map(|(_, last)| last);
        Ok(self.units(group)?.into_keys().map(|unit| unit.last).chain(tails).collect())
    }
}
