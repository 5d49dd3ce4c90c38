//! The backup as one more old log: its records of an abandoned epoch, copied into a scratch log.
//!
//! Invariants: the backup is only read; the copy counts as no voter's disk, so it never makes an entry `not_acknowledged`; a lost
//! record keeps its place in the copy, and is named.

mod epochs;

use std::ops::RangeInclusive;

use tercet_backup::{BackupError, ClusterId, Point, Repository};
use tercet_datadir::rebirth::BlockingLog;
use tercet_datadir::salvage::OldLog;
use tercet_ledger::ledger::Ledger;
use tercet_storage::LogRecord;

pub use self::epochs::{BackedUp, backed_up};
use super::sources::{Gap, Origin, Source};
use crate::abandoned::BACKUP;
use crate::restore::borrower::Borrower;
use crate::restore::{Host, RestoreError, ScratchIndex, ScratchLog, TemporaryFiles};

const BATCH_BYTES: usize = 1 << 20;

/// What a backup holds of one epoch.
pub struct Copied {
    repository: Repository,
    point: Point,
    /// How many records could be read.
    pub records: u64,
    /// They must outlive the log.
    _files: TemporaryFiles,
}

impl Copied {
    /// Whose backup it is.
    pub fn cluster(&self) -> ClusterId {
        self.repository.cluster()
    }

    /// Opens the newest intact checkpoint of a group that was taken after a record in `range`. `damaged` is told of the others.
    pub fn checkpoint(
        &self,
        host: &dyn Host,
        group: u32,
        range: &RangeInclusive<u64>,
        damaged: &dyn Fn(RestoreError),
    ) -> Result<Option<(Ledger, ScratchIndex)>, RestoreError> {
        let names = self.repository.checkpoints_before(&self.point, group)?;
        for name in names.into_iter().rev().filter(|name| range.contains(&name.index)) {
            let borrower = Borrower::new(host, &self.repository)?;
            match borrower.open(name) {
                Err(error) if error.is_damage() => damaged(error),
                opened => return Ok(Some((opened?.1, borrower.scratch))),
            }
        }
        Ok(None)
    }
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> RestoreError {
    RestoreError::Copying(error.into())
}

fn append(log: &mut BlockingLog, group: u32, records: Vec<LogRecord>) -> Result<(), RestoreError> {
    if records.is_empty() {
        return Ok(());
    }
    log.write(|log, done| log.append_or_wait(group, records, done)).map_err(failed)
}

/// The last record that is lost together with the one at `index`.
fn end_of_damage(
    repository: &Repository,
    point: &Point,
    group: u32,
    index: u64,
) -> Result<u64, RestoreError> {
    let holes = repository.holes(point)?.into_iter().filter(|holes| holes.group == group);
    if let Some(hole) = holes.flat_map(|holes| holes.lost).find(|hole| hole.contains(&index)) {
        return Ok(*hole.end());
    }
    let Some(of) = point.groups.get(group as usize) else { return Ok(index) };
    let unit = repository.unit_at(point, group, index)?.or(of.unit).map(|unit| unit.last);
    let ends = unit.into_iter().chain(of.tails.iter().map(|tail| tail.last));
    let (mut lost, mut end) = (index, ends.filter(|last| *last >= index).min().unwrap_or(of.last.index));
    // The object's later blocks may be intact.
    while lost < end {
        let middle = lost + (end - lost).div_ceil(2);
        match repository.records(point, group, middle..=middle).next().transpose() {
            Err(BackupError::Damaged(_)) => lost = middle,
            read => end = read.map(|_| middle - 1)?,
        }
    }
    Ok(lost)
}

/// Copies all groups. Returns the number of records, and the gaps.
fn fill(
    log: &mut BlockingLog,
    repository: &Repository,
    point: &Point,
) -> Result<(u64, Vec<Gap>), RestoreError> {
    let (mut copied, mut gaps) = (0, Vec::new());
    for (group, end) in point.numbered() {
        let (mut batch, mut bytes, mut term, mut readable_from) = (Vec::new(), 0, 0, 0);
        let mut records = repository.records(point, group, 0..=end.last.index);
        for index in 0..=end.last.index {
            let read = if index < readable_from { Ok(None) } else { records.next().transpose() };
            let record = match read {
                Err(BackupError::Damaged(damage)) => {
                    readable_from = end_of_damage(repository, point, group, index)? + 1;
                    gaps.push(Gap { group, records: index..=readable_from - 1, cause: damage.to_string() });
                    records = repository.records(point, group, readable_from..=end.last.index);
                    None
                }
                read => read?,
            };
            copied += u64::from(record.is_some());
            let lost =
                LogRecord { index, term, leader: 0, tag: OldLog::TAG_LOST, payload: Default::default() };
            let record = record.unwrap_or(lost);
            (term, bytes) = (record.term, bytes + record.payload.len() + size_of::<LogRecord>());
            batch.push(record);
            if bytes >= BATCH_BYTES {
                append(log, group, std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
        append(log, group, batch)?;
    }
    Ok((copied, gaps))
}

/// Copies one epoch. It blocks.
pub fn copy(host: &dyn Host, epoch: BackedUp) -> Result<(Copied, Source), RestoreError> {
    let BackedUp { repository, point, found } = epoch;
    let ScratchLog { mut log, reopen, files } = host.scratch_log()?;
    let filled = fill(&mut log, &repository, &point);
    drop(log);
    let (records, gaps) = filled?;
    let log = reopen().map_err(failed)?.ok_or_else(|| failed("it is empty"))?;
    let log = OldLog { node_id: 0, name: BACKUP.into(), incarnation: 0, log };
    let source = Source { owner: found.owner, end: found.end, log, origin: Origin::Backup(gaps) };
    Ok((Copied { repository, point, records, _files: files }, source))
}
