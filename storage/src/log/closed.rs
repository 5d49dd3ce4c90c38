//! Reads the entries of a log that nobody has open: offline, and without changing anything.
//!
//! Invariant: the log holds what recovery would keep at the next start; an archive is read only up to the log's own purge point.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::archived::{log_error, purge_points};
use super::finding::Verdict;
use super::group::{GroupLog, Slot};
use super::options::LogOptions;
use super::payloads::PayloadCipher;
use super::reading::read_closed;
use super::recover::{self, RecoveryReport};
use crate::archive::{self, Archive, ArchiveError};
use crate::cipher::Key;
use crate::disk::{Disk, DiskError, open_read_only};
use crate::error::LogError;
use crate::folder::{DirFolder, Folder};
use crate::types::{GroupId, GroupState, LogPoint, LogRecord};

/// A log directory that is only read.
pub struct ClosedLog {
    disk: Box<dyn Disk>,
    groups: BTreeMap<GroupId, GroupLog>,
    report: RecoveryReport,
    is_encrypted: bool,
    cipher: Option<PayloadCipher>,
    archive: Option<Arc<Archive>>,
}

impl ClosedLog {
    /// Reads a log directory from its beginning to its end, and attaches the archive beside it. `None` = no store has been made there.
    pub fn read_dir(dir: &Path) -> Result<Option<ClosedLog>, LogError> {
        Self::read_dir_keyed(dir, None, Arc::new(DirFolder::new(dir.parent().unwrap_or(dir))))
    }

    /// Like [`ClosedLog::read_dir`], with a key as in [`ClosedLog::read_disk_keyed`]. `folder` is the data directory, for the archive.
    pub fn read_dir_keyed(
        dir: &Path,
        key: Option<&Key>,
        folder: Arc<dyn Folder>,
    ) -> Result<Option<ClosedLog>, LogError> {
        let Some(mut log) = Self::read_disk_keyed(open_read_only(dir)?, key)? else { return Ok(None) };
        let data_dir = dir.parent().unwrap_or(dir);
        if log.groups.values().any(|group| group.purged.is_some()) || data_dir.join(archive::DIR).exists() {
            let archive = Archive::read_only(folder);
            match archive.and_then(|archive| log.attach_own(archive)) {
                Ok(()) | Err(ArchiveError::Missing) => {}
                Err(error) => {
                    let (subject, message) = (data_dir.display().to_string(), error.to_string());
                    let operation = "read the archive of";
                    return Err(DiskError::Io { operation, subject, errno: None, message }.into());
                }
            }
        }
        Ok(Some(log))
    }

    /// Lets the log answer for purged entries from this archive, in place of any other.
    pub fn attach(&mut self, archive: Arc<Archive>) {
        self.archive = Some(archive);
    }

    /// Like [`ClosedLog::attach`], for an archive that no other log uses: purged entries that it lacks count as missing units in it.
    /// It is attached even if it is missing as a whole, or holds another history.
    pub fn attach_own(&mut self, archive: Arc<Archive>) -> Result<(), ArchiveError> {
        self.archive.insert(archive).cover(&purge_points(&self.groups))
    }

    /// The archive that is attached.
    pub fn archive(&self) -> Option<&Arc<Archive>> {
        self.archive.as_ref()
    }

    /// The archive, if an entry is to be read from it.
    fn archive_of(&self, group: GroupId, index: u64) -> Option<&Arc<Archive>> {
        self.archive().filter(|_| self.groups.get(&group).is_some_and(|log| log.has_purged(index)))
    }

    /// Reads the log on a disk that nobody writes to.
    pub fn read_disk(disk: Box<dyn Disk>) -> Result<Option<ClosedLog>, LogError> {
        Self::read_disk_keyed(disk, None)
    }

    /// Like [`ClosedLog::read_disk`]. A key must be the log's: see [`LogError::is_wrong_key`]. Without its key, an encrypted log shows
    /// everything but its payloads, and tampering is not found.
    pub fn read_disk_keyed(disk: Box<dyn Disk>, key: Option<&Key>) -> Result<Option<ClosedLog>, LogError> {
        let options = LogOptions::for_reading(&disk.segments()?);
        let found = recover::read(&*disk, &options, key, &mut |_, _, _| {})?;
        Ok(found.map(|(store, walked)| ClosedLog {
            report: walked.report(store),
            is_encrypted: walked.is_encrypted,
            cipher: key.map(|key| PayloadCipher::new(key, store)),
            groups: walked.groups,
            disk,
            archive: None,
        }))
    }

    /// Whether the log's entries are encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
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

    /// The tag of an entry, which is read only if it is archived. `None` = it is lost, or the log does not hold it.
    pub fn tag(&self, group: GroupId, index: u64) -> Option<u8> {
        if self.archive_of(group, index).is_some() {
            return self.read(group, index).ok()?.map(|record| record.tag);
        }
        self.groups.get(&group)?.slot(index).filter(Slot::is_on_disk).map(|slot| slot.tag)
    }

    /// The first and the last index of a group's entries, including archived ones. `None` = it has none.
    pub fn range(&self, group: GroupId) -> Option<(u64, u64)> {
        let (first, end) = self.groups.get(&group)?.range();
        let first = if self.archive_of(group, 0).is_some() { 0 } else { first };
        (first < end).then(|| (first, end - 1))
    }

    /// The point at an index. `None` = the log does not hold it, or its term is not certain.
    pub fn point(&self, group: GroupId, index: u64) -> Option<LogPoint> {
        self.groups.get(&group)?.point(index).or_else(|| self.archive_of(group, index)?.point(group, index))
    }

    /// Reads one entry. `None` = it is lost, or the log does not hold it.
    pub fn read(&self, group: GroupId, index: u64) -> Result<Option<LogRecord>, LogError> {
        if let Some(archive) = self.archive_of(group, index) {
            return match archive
                .read(group, index..index + 1, 0)
                .map_err(|error| log_error(group, index, error))
            {
                Err(LogError::Rot { .. }) => Ok(None),
                read => Ok(read?.pop()),
            };
        }
        self.groups
            .get(&group)
            .map_or(Ok(None), |log| read_closed(&*self.disk, self.cipher.as_ref(), group, log, index))
    }
}
