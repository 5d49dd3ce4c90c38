//! The backup of the lost city as one more old log: its records of the ended epoch, copied into a scratch directory.
//!
//! Invariants: the backup is only read; the copy is encrypted with a key that is never stored; it counts as no voter's disk, so it never
//! makes an entry `not_acknowledged`; nothing behind a gap is copied, and a gap is named.

use std::path::{Path, PathBuf};
use std::sync::mpsc;

use tercet_backup::{BackupError, ClusterId, EpochName, Point, Repository, Settings, Store};
use tercet_replica::epoch::Record;
use tercet_replica::succession::salvage::OldLog;
use tercet_storage::cipher::{self, Key, WrappingKeys};
use tercet_storage::disk::{DiskChoice, open_directory};
use tercet_storage::folder::DirFolder;
use tercet_storage::{ClosedLog, LogOptions, LogRecord, SegmentLog};

use crate::common::exit::{Exit, Failure};
use crate::common::output::{counted, notice, printable};
use crate::common::scratch::ScratchDir;

const BATCH_BYTES: usize = 1 << 20;

/// Whether a source that was given among the directories is a backup's URL.
pub(super) fn is_backup(path: &Path) -> bool {
    let is_cluster =
        |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().parse::<ClusterId>().is_ok();
    path.to_string_lossy().contains("://")
        || (!path.join("log").exists() && path.read_dir().is_ok_and(|all| all.flatten().any(is_cluster)))
}

/// What a backup holds of the epoch that a takeover has ended.
pub(super) struct Copied {
    pub(super) log: OldLog,
    /// The groups that could not be read to their end, in words.
    pub(super) gaps: Vec<String>,
    /// It must outlive the log.
    pub(super) dir: ScratchDir,
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("the copy of the backup (see --scratch): {error}"))
}

/// The epoch's newest point, or one that is rebuilt if the objects reach further: the city may have fallen within a round.
fn last_point(repository: &Repository, epoch: EpochName) -> Result<Point, Failure> {
    if !repository.known_epochs()?.contains(&epoch) {
        return Err(Failure::input(format!(
            "the backup holds nothing of epoch {}, which the takeover has ended",
            epoch.number
        )));
    }
    let Some(mut point) = repository.newest_good_point(epoch)?.0 else {
        return Ok(repository.rebuild_point(epoch)?);
    };
    if repository.records_beyond(&point)? > 0 {
        for (own, rebuilt) in point.groups.iter_mut().zip(repository.rebuild_point(epoch)?.groups) {
            if rebuilt.last.index > own.last.index {
                *own = rebuilt;
            }
        }
    }
    Ok(point)
}

fn append(log: &SegmentLog, group: u32, records: Vec<LogRecord>) -> Result<(), Failure> {
    if records.is_empty() {
        return Ok(());
    }
    let (done, finished) = mpsc::channel();
    log.append_or_wait(group, records, Box::new(move |result| drop(done.send(result)))).map_err(failed)?;
    finished.recv().map_err(failed)?.map_err(failed)
}

/// Copies all groups, each up to its first gap. Returns the number of records, and the gaps.
fn fill(log: &SegmentLog, repository: &Repository, point: &Point) -> Result<(u64, Vec<String>), Failure> {
    let (mut copied, mut gaps) = (0, Vec::new());
    for (group, end) in point.numbered() {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (index, record) in (0u64..).zip(repository.records(point, group, 0..=end.last.index)) {
            let record = match record {
                Err(BackupError::Damaged(damage)) => {
                    gaps.push(format!(
                        "{damage}, so entries {index} to {} of group {group} are not read from the backup",
                        end.last.index
                    ));
                    break;
                }
                record => record?,
            };
            (copied, bytes) = (copied + 1, bytes + record.payload.len() + size_of::<LogRecord>());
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

/// Reads the stores at `urls` as one. `read` are the directories in which the scratch directory must not lie. It blocks.
///
/// # Errors
/// No key opens the backup, or it holds nothing of the record's cluster or of the ended epoch.
pub(super) fn copy(
    urls: &[String],
    keys: &WrappingKeys,
    record: &Record,
    (scratch, read): (Option<&Path>, &[PathBuf]),
) -> Result<Copied, Failure> {
    let stores: Vec<_> =
        urls.iter().map(|url| Store::open(url, &Settings::default())).collect::<Result<_, _>>()?;
    let repository = Repository::combine(&stores, ClusterId(record.cluster_id), keys)?;
    let point = last_point(&repository, EpochName { number: record.follows.number, id: record.follows.id })?;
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
    let from = stores.iter().map(Store::url).collect::<Vec<_>>().join(", ");
    notice(&printable(&format!(
        "{from}: the backup, {} of epoch {}; what the city acknowledged after its last round is only on the city's disks",
        counted(records, "record", "records"),
        record.follows.number
    )));
    Ok(Copied { log: OldLog { node_id: 0, name: "the backup".into(), incarnation: 0, log }, gaps, dir })
}

/// Fails if the backup had gaps, because the list may then lack entries.
pub(super) fn ensure_whole(gaps: &[String]) -> Result<(), Failure> {
    if gaps.is_empty() {
        return Ok(());
    }
    Err(Failure::new(Exit::InPart, format!("the list may lack entries: {}", gaps.join("; "))))
}
