//! The log with an archive attached: purged records are read from units, and the archiver learns what to move next.
//!
//! Invariants: a record is in a unit before it is purged, and whether it is purged is decided under the lock that finds its slot,
//! so a read that races with a purge sees no gap; a unit that cannot be read is an error or "unknown", and does not make the group
//! damaged.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::SegmentLog;
use super::group::GroupLog;
use super::reading::{self, Unpurged};
use crate::archive::{Archive, ArchiveError, Cuts, UnitJob};
use crate::disk::DiskError;
use crate::error::LogError;
use crate::types::{GroupId, LogPoint, LogRecord};

/// The payload that one call of [`SegmentLog::feed`] moves.
const FEED_BYTES: usize = 1 << 20;
/// How many slots are looked at before other threads get their turn.
const SLOTS_AT_ONCE: u64 = 4096;

/// How far [`SegmentLog::find_unit_end`] has looked in one group.
#[derive(Debug, Clone, Copy, Default)]
pub struct UnitScan {
    first: u64,
    next: u64,
    payload_bytes: u64,
    last: Option<u64>,
}

/// The purge point of each group that has one.
pub(super) fn purge_points(groups: &BTreeMap<GroupId, GroupLog>) -> BTreeMap<GroupId, LogPoint> {
    groups.iter().filter_map(|(group, log)| Some((*group, log.purged?))).collect()
}

/// The log's error for a record that the archive could not read.
pub(super) fn log_error(group: GroupId, index: u64, error: ArchiveError) -> LogError {
    match error {
        ArchiveError::Io { path, message, is_shortage: true, .. } => {
            LogError::Disk(DiskError::NoResources { operation: "read", subject: path, message })
        }
        ArchiveError::Away { why, .. } => {
            LogError::store_away(format!("the offloaded record {index} of group {group}"), why)
        }
        _ => LogError::Rot { group, index },
    }
}

impl SegmentLog {
    /// Lets the log answer for purged records from an archive. Call it once, before the log is used. It refuses an archive that is
    /// missing although the log is purged, or that holds another history.
    pub fn attach(&self, archive: Arc<Archive>) -> Result<(), ArchiveError> {
        let purged = purge_points(&self.0.shared.lock().groups);
        archive.cover(&purged)?;
        self.0.archive.set(archive).map_err(|_| ArchiveError::Invalid("the log has an archive".to_owned()))
    }

    /// The archive that is attached.
    pub fn archive(&self) -> Option<&Arc<Archive>> {
        self.0.archive.get()
    }

    /// Whether a record is purged, and so is read from the archive.
    pub fn is_archived(&self, group: GroupId, index: u64) -> bool {
        self.archive().is_some()
            && self.0.shared.lock().groups.get(&group).is_some_and(|log| log.has_purged(index))
    }

    /// The point at an index, for an entry, archived or not, or the purge point. `None` also if rot has taken the term.
    pub fn point(&self, group: GroupId, index: u64) -> Option<LogPoint> {
        let (point, is_purged) =
            self.0.shared.lock().groups.get(&group).map(|log| (log.point(index), log.has_purged(index)))?;
        point.or_else(|| self.archive().filter(|_| is_purged)?.point(group, index))
    }

    /// The total payload of the entries in a range, as far as the log holds them. For a part of a unit it is an estimate.
    pub fn payload_bytes(&self, group: GroupId, range: Range<u64>) -> u64 {
        let unpurged = self.state(group).purged.map_or(0, |purged| purged.index + 1);
        let archived = range.start..range.end.min(unpurged);
        let archived = self.archive().map_or(0, |archive| archive.payload_bytes(group, archived));
        archived + reading::payload_bytes(&self.0.shared, group, range.start.max(unpurged)..range.end)
    }

    /// Whether the log holds this entry and it is durable, or has purged it.
    pub fn is_durable(&self, group: GroupId, point: LogPoint) -> bool {
        let look = |log: &GroupLog| (log.is_durable(point), log.has_purged(point.index));
        let (is_durable, is_purged) = self.0.shared.lock().groups.get(&group).map(look).unwrap_or_default();
        is_durable
            && (!is_purged || self.archive().is_none() || self.point(group, point.index) == Some(point))
    }

    /// See [`SegmentLog::read`].
    pub(super) fn read_through(
        &self,
        archive: &Archive,
        group: GroupId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<LogRecord>, LogError> {
        let (mut found, mut next, mut left) = (Vec::new(), range.start, max_bytes);
        loop {
            // `end`: where the archived part ends, if this is one.
            let (more, end) = match reading::read_unpurged(&self.0.shared, group, next..range.end, left) {
                Ok(Unpurged::Records(records)) if found.is_empty() => return Ok(records),
                Ok(Unpurged::Records(records)) => (Ok(records), None),
                Ok(Unpurged::BeginsAt(first)) => {
                    let more = archive.read(group, next..first.min(range.end), left);
                    (more.map_err(|error| log_error(group, next, error)), Some(first))
                }
                Err(error) => (Err(error), None),
            };
            let more = match more {
                Err(LogError::Rot { .. }) if !found.is_empty() => return Ok(found),
                Err(error) if error.is_store_away() && !found.is_empty() => return Ok(found),
                more => more?,
            };
            for record in more {
                if record.index != next || (record.payload.len() > left && !found.is_empty()) {
                    return Ok(found);
                }
                (next, left) = (next + 1, left.saturating_sub(record.payload.len()));
                found.push(record);
            }
            if end != Some(next) || next >= range.end {
                return Ok(found);
            }
        }
    }

    /// Gives a job about a megabyte of its next records. Only committed records may go into a unit.
    pub fn feed(&self, job: &mut UnitJob) -> Result<(), ArchiveError> {
        let (group, Some(wanted)) = (job.group(), job.unwritten()) else { return Ok(()) };
        let first = *wanted.start();
        let records = self.read(group, first..wanted.end().saturating_add(1), FEED_BYTES)?;
        if records.first().is_none_or(|record| record.index != first) {
            return Err(ArchiveError::Unreadable { group, index: first });
        }
        if self.key().is_some() {
            return job.supply(&records);
        }
        // The read has checked the plain payloads against these.
        let crcs: Vec<u32> = self.0.shared.lock().groups.get(&group).map_or_else(Vec::new, |log| {
            let slots = records.iter().map_while(|record| log.slot(record.index));
            slots.map(|slot| slot.crc).collect()
        });
        job.supply_summed(&records, &crcs)
    }

    /// The last index of a group's next unit, if the records up to `upto`, which must be committed, complete it. With the same `scan`,
    /// no record is looked at twice. Only records that are small enough to be cuts are read.
    pub fn find_unit_end(
        &self,
        group: GroupId,
        scan: &mut UnitScan,
        upto: u64,
        cuts: Cuts,
    ) -> Result<Option<u64>, LogError> {
        let Some(archive) = self.archive() else { return Ok(None) };
        let (first, limits) = (archive.next_index(group), archive.limits());
        if scan.first != first {
            *scan = UnitScan { first, next: first, payload_bytes: 0, last: None };
        }
        while scan.last.is_none() && scan.next <= upto {
            let portion = scan.next..=upto.min(scan.next + SLOTS_AT_ONCE);
            let lengths: Vec<u32> = self.0.shared.lock().groups.get(&group).map_or_else(Vec::new, |log| {
                let slots =
                    portion.map_while(|index| log.slot(index).filter(|_| log.lost_entry(index).is_none()));
                slots.map(|slot| slot.length).collect()
            });
            if lengths.is_empty() {
                break;
            }
            for length in lengths {
                let is_cut = length as usize <= cuts.most_bytes
                    && self.read(group, scan.next..scan.next + 1, 0)?.first().is_some_and(cuts.is_cut);
                scan.payload_bytes += u64::from(length);
                if limits.ends_unit(scan.payload_bytes, is_cut) {
                    scan.last = Some(scan.next);
                    break;
                }
                scan.next += 1;
            }
        }
        Ok(scan.last.filter(|last| *last <= upto))
    }

    /// How many segments before the current one a group's records from this index on begin. `None` = the log does not hold the index.
    pub fn segment_age(&self, group: GroupId, index: u64) -> Option<u32> {
        let state = self.0.shared.lock();
        let (current, _) = state.segments.live.last_key_value()?;
        Some(current.saturating_sub(state.groups.get(&group)?.oldest_segment_from(index)?))
    }

    /// The group whose records keep the oldest segment from being removed, and that segment's age. `None` = no group has records.
    pub fn oldest_group(&self) -> Option<(GroupId, u32)> {
        let state = self.0.shared.lock();
        let (current, _) = state.segments.live.last_key_value()?;
        let oldest =
            |(group, log): (&GroupId, &GroupLog)| Some((log.oldest_segment_from(log.range().0)?, *group));
        let (segment, group) = state.groups.iter().filter_map(oldest).min()?;
        Some((group, current.saturating_sub(segment)))
    }

    /// The number of segments in use. The log has one more file, which it prepares in advance.
    pub fn segment_count(&self) -> usize {
        self.0.shared.lock().segments.live.len()
    }
}
