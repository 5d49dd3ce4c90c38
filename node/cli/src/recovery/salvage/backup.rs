//! The backup as one more old log: its records of an abandoned epoch, copied into a scratch directory.
//!
//! Invariants: the backup is only read; the copy is encrypted with a key that is never stored; it counts as no voter's disk, so it never
//! makes an entry `not_acknowledged`; a lost record keeps its place in the copy, and is named.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use tercet_backup::{BackupError, ClusterId, Point, Repository};
use tercet_datadir::salvage::OldLog;
use tercet_ledger::ledger::Ledger;
use tercet_recovery::abandoned::BACKUP;
use tercet_recovery::salvage::{Gap, Origin, Source};
use tercet_storage::cipher::{self, Key};
use tercet_storage::disk::{DiskChoice, open_directory};
use tercet_storage::folder::DirFolder;
use tercet_storage::{ClosedLog, LogOptions, LogRecord, SegmentLog};

use crate::common::borrower::Borrower;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{counted, notice, printable};
use crate::common::scratch::{Scratch, ScratchDir};
use crate::recovery::ends::BackedUp;

const BATCH_BYTES: usize = 1 << 20;

/// Whether a source that was given among the directories is a backup's URL.
pub(super) fn is_backup(path: &Path) -> bool {
    let is_cluster =
        |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().parse::<ClusterId>().is_ok();
    path.to_string_lossy().contains("://")
        || (!path.join("log").exists() && path.read_dir().is_ok_and(|all| all.flatten().any(is_cluster)))
}

/// What a backup holds of one epoch.
pub(super) struct Copied {
    repository: Repository,
    point: Point,
    /// It must outlive the log.
    _dir: ScratchDir,
}

impl Copied {
    /// Opens the newest intact checkpoint of a group that was taken after a record in `range`.
    pub(super) fn checkpoint(
        &self,
        group: u32,
        range: &RangeInclusive<u64>,
        scratch: Option<&Path>,
    ) -> Result<Option<(Ledger, Scratch)>, Failure> {
        let names = self.repository.checkpoints_before(&self.point, group)?;
        for name in names.into_iter().rev().filter(|name| range.contains(&name.index)) {
            let borrower = Borrower::new(&self.repository, scratch)?;
            match borrower.open(name) {
                Err(failure) if failure.exit == Exit::Verification => notice(&printable(&failure.message)),
                opened => return Ok(Some((opened?.1, borrower.scratch))),
            }
        }
        Ok(None)
    }
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("the copy of the backup (see --scratch): {error}"))
}

fn append(log: &SegmentLog, group: u32, records: Vec<LogRecord>) -> Result<(), Failure> {
    if records.is_empty() {
        return Ok(());
    }
    let (done, finished) = mpsc::channel();
    log.append_or_wait(group, records, Box::new(move |result| drop(done.send(result)))).map_err(failed)?;
    finished.recv().map_err(failed)?.map_err(failed)
}

/// The last record that is lost together with the one at `index`.
fn end_of_damage(repository: &Repository, point: &Point, group: u32, index: u64) -> Result<u64, Failure> {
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
fn fill(log: &SegmentLog, repository: &Repository, point: &Point) -> Result<(u64, Vec<Gap>), Failure> {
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

/// Copies one epoch. `read` are the directories in which the scratch directory must not lie. It blocks.
pub(super) fn copy(
    BackedUp { repository, point, found }: BackedUp,
    (scratch, read): (Option<&Path>, &[PathBuf]),
) -> Result<(Copied, Source), Failure> {
    let (dir, key) = (ScratchDir::new(scratch, read)?, Key::generate().map_err(failed)?);
    let path = dir.path.join("log");
    let disk = open_directory(&path, DiskChoice::Portable).map_err(failed)?;
    let (log, _) =
        SegmentLog::open_keyed(disk, LogOptions::default(), Some(&key), &mut |_| Ok(())).map_err(failed)?;
    let filled = fill(&log, &repository, &point);
    log.close();
    drop(log);
    let (records, gaps) = filled?;
    let folder = cipher::folder(DirFolder::new(&dir.path), Some(&key));
    let log = ClosedLog::read_dir_keyed(&path, Some(&key), folder)
        .map_err(failed)?
        .ok_or_else(|| failed("it is empty"))?;
    notice(&format!(
        "the backup of cluster {}: {} of epoch {}; what was acknowledged after its last round is only on the old disks",
        repository.cluster(),
        counted(records, "record", "records"),
        found.end.epoch
    ));
    let log = OldLog { node_id: 0, name: BACKUP.into(), incarnation: 0, log };
    let source = Source { owner: found.owner, end: found.end, log, origin: Origin::Backup(gaps) };
    Ok((Copied { repository, point, _dir: dir }, source))
}
