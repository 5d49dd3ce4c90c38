//! Reads the entries of a log that nobody has open: offline, and without changing anything.
//!
//! Invariant: the log holds what recovery would keep at the next start.

use std::collections::BTreeMap;
use std::path::Path;

use super::finding::Verdict;
use super::group::{GroupLog, Slot};
use super::options::LogOptions;
use super::reading::read_closed;
use super::recover::{self, RecoveryReport};
use crate::disk::{Disk, open_read_only};
use crate::error::LogError;
use crate::types::{GroupId, GroupState, LogPoint, LogRecord};

/// A log directory that is only read.
pub struct ClosedLog {
    disk: Box<dyn Disk>,
    groups: BTreeMap<GroupId, GroupLog>,
    report: RecoveryReport,
}

impl ClosedLog {
    /// Reads a log directory from its beginning to its end. `None` = no store has been made there.
    pub fn read_dir(dir: &Path) -> Result<Option<ClosedLog>, LogError> {
        Self::read_disk(open_read_only(dir)?)
    }

    /// Reads the log on a disk that nobody writes to.
    pub fn read_disk(disk: Box<dyn Disk>) -> Result<Option<ClosedLog>, LogError> {
        let options = LogOptions::for_reading(&disk.segments()?);
        let found = recover::read(&*disk, &options, &mut |_, _, _| {})?;
        Ok(found.map(|(store, walked)| ClosedLog {
            report: walked.report(store),
            groups: walked.groups,
            disk,
        }))
    }

    /// What recovery would report.
    pub fn report(&self) -> &RecoveryReport {
        &self.report
    }

    /// Whether a group may have held entries that the log does not show.
    pub fn may_lack_entries(&self, group: GroupId) -> bool {
        self.report.unsettled_batches > 0
            || self.report.quarantined.iter().any(|(lost, _)| *lost == group)
            || self.report.findings.iter().any(|finding| finding.verdict == Verdict::UnconfirmedTail)
    }

    /// The groups with at least one record in the log.
    pub fn groups(&self) -> Vec<GroupId> {
        self.groups.keys().copied().collect()
    }

    /// The state of a group.
    pub fn state(&self, group: GroupId) -> GroupState {
        self.groups.get(&group).map(GroupLog::state).unwrap_or_default()
    }

    /// The tag of an entry, without reading it. `None` = it is lost, or the log does not hold it.
    pub fn tag(&self, group: GroupId, index: u64) -> Option<u8> {
        self.groups.get(&group)?.slot(index).filter(Slot::is_on_disk).map(|slot| slot.tag)
    }

    /// The first and the last index of a group's entries. `None` = it has none.
    pub fn range(&self, group: GroupId) -> Option<(u64, u64)> {
        let (first, end) = self.groups.get(&group)?.range();
        (first < end).then(|| (first, end - 1))
    }

    /// The point at an index. `None` = the log does not hold it, or its term is not certain.
    pub fn point(&self, group: GroupId, index: u64) -> Option<LogPoint> {
        self.groups.get(&group)?.point(index)
    }

    /// Reads one entry. `None` = it is lost, or the log does not hold it.
    pub fn read(&self, group: GroupId, index: u64) -> Result<Option<LogRecord>, LogError> {
        self.groups.get(&group).map_or(Ok(None), |log| read_closed(&*self.disk, group, log, index))
    }
}
