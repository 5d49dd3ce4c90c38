//! Old data directories, opened for reading only, and sorted by epoch.
//!
//! Invariants: a named directory that belongs to no abandoned history ends the command; one that cannot be read counts as a disk that
//! nobody has seen; no node can start from a directory while it is read.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tercet_datadir::ends::of_old_log;
use tercet_datadir::identity::format::{self, FormatError};
use tercet_datadir::identity::{IdentityError, Resting, key};
use tercet_datadir::incoming::READY;
use tercet_datadir::keys::{copy_index, open_stored};
use tercet_datadir::salvage::OldLog;
use tercet_ledger::old_ends::source_name;
use tercet_recovery::abandoned::{Abandoned, UNREADABLE, owner_of};
use tercet_recovery::salvage::{Directory, Origin, Resumed, Source};
use tercet_storage::archive::Archive;
use tercet_storage::cipher::{self, Key, WrappingKeys};
use tercet_storage::folder::DirFolder;
use tercet_storage::{ClosedLog, LogError};

use crate::common::exit::Failure;
use crate::common::output::{counted, hex, notice};
use crate::recovery::ends::is_whole;
use crate::recovery::folders::search;

/// So many damaged units of a disk are named.
const UNITS_NAMED: usize = 8;

/// An old data directory.
pub(super) struct Disk {
    pub(super) node: Resting,
    /// Its history, as a position among all.
    pub(super) owner: usize,
    path: PathBuf,
    key: Option<Key>,
}

impl Disk {
    pub(super) fn name(&self) -> String {
        source_name(&self.node.node, self.node.epoch.epoch.number)
    }

    /// The directory as salvage sees it.
    pub(super) fn source(&self, log: OldLog, cluster_id: [u8; 16]) -> Source {
        let state = self.node.epoch.clone();
        let is_whole = is_whole(&self.path, &self.node, &log);
        Source {
            owner: self.owner,
            end: of_old_log(&log, cluster_id, state.epoch),
            log,
            origin: Origin::Directory(Directory { state, is_whole }),
        }
    }

    /// Opens a copy of its node's own checkpoint of a group, if that was taken after a record in `range`.
    pub(super) fn checkpoint(
        &self,
        group: u32,
        range: &RangeInclusive<u64>,
        scratch: &Path,
    ) -> Result<Option<Resumed>, Box<dyn std::error::Error>> {
        let index = copy_index(&self.path, self.key.as_ref(), scratch)?;
        let ledger = open_stored(&index, group)?;
        if let Some(why) = ledger.tables().lost() {
            return Err(why.into());
        }
        Ok(ledger.applied().is_some_and(|(_, applied)| range.contains(&applied)).then_some((ledger, index)))
    }
}

/// Names the units that could not be read. Call it after the log was applied.
pub(super) fn tell_damaged_units(disk: &OldLog) {
    let damage = disk.damaged_units();
    damage.iter().take(UNITS_NAMED).for_each(|damage| notice(&format!("node {}: {damage}", disk.name)));
    if let Some(more @ 1..) = damage.len().checked_sub(UNITS_NAMED) {
        notice(&format!("node {}: {more} more units are damaged or missing", disk.name));
    }
}

/// Refuses directories of another format, and those whose key is lacking. A key can be fetched, so such a disk must not count as one that
/// cannot be read.
pub(super) fn ensure_readable(dirs: &[PathBuf], keys: &WrappingKeys) -> Result<(), Failure> {
    for dir in dirs {
        format::check(dir)?;
        if let Err(error) = key::unlock(dir, keys)
            && matches!(error.locked(), Some(key::Locked::Key(_)))
        {
            return Err(error.into());
        }
    }
    Ok(())
}

/// Replaces each folder by the data directories in it that belong to a history which is `wanted`. The others are named.
pub(super) fn expand(named: &[PathBuf], all: &[Abandoned], wanted: &dyn Fn(usize) -> bool) -> Vec<PathBuf> {
    let is_wanted = |dir: &PathBuf| {
        let skipped = match Resting::find(dir) {
            Ok(node) => match belongs(&node, all) {
                Ok(owner) if wanted(owner) => return true,
                Ok(owner) => format!("it belongs to {}, which this run does not need", all[owner].describe()),
                Err(why) => why,
            },
            Err(error @ IdentityError::InUse { .. }) => error.to_string(),
            Err(_) => return true,
        };
        notice(&format!("{}: skipped: {skipped}", dir.display()));
        false
    };
    let dirs = named.iter().flat_map(|path| match search(path).dirs {
        within if within.is_empty() => vec![path.clone()],
        within => within.into_iter().filter(|dir| dir == path || is_wanted(dir)).collect(),
    });
    dirs.collect()
}

/// Opens the directories that can be read.
///
/// # Errors
/// One is in use, or belongs to no abandoned history.
pub(super) fn open(
    dirs: &[PathBuf],
    keys: &WrappingKeys,
    all: &[Abandoned],
) -> Result<Vec<(Disk, OldLog)>, Failure> {
    let mut disks = Vec::new();
    for dir in dirs {
        let (node, key) = match Resting::find(dir).and_then(|node| Ok((node, key::unlock(dir, keys)?))) {
            Ok(found) => found,
            Err(error @ IdentityError::InUse { .. }) => {
                let advice = "stop its node first, and name each directory once";
                return Err(Failure::failed(format!("{error}; {advice}")));
            }
            Err(error) => {
                unseen(dir, &error);
                continue;
            }
        };
        let owner = belongs(&node, all).map_err(|why| Failure::input(format!("{}: {why}", dir.display())))?;
        let folder = cipher::folder(DirFolder::new(dir), key.as_ref());
        match ClosedLog::read_dir_keyed(&dir.join("log"), key.as_ref(), folder.clone()) {
            Ok(Some(mut log)) => {
                // A node may begin to install a copy before it has an archive.
                if log.archive().is_none()
                    && let Ok(empty) = Archive::read_only(folder)
                {
                    log.attach(empty);
                }
                let (node_id, name, incarnation) = (node.node_id, node.node.clone(), node.incarnation);
                let log = OldLog { node_id, name, incarnation, log };
                notice(&format!("{}: node {}, {}", dir.display(), node.node, condition(&log)));
                disks.push((Disk { node, owner, path: dir.clone(), key }, log));
            }
            Ok(None) => unseen(dir, &"it holds no log"),
            Err(newer @ LogError::NewerFormat { .. }) => {
                return Err(FormatError::Newer(newer.to_string()).of_dir(dir).into());
            }
            Err(error) => unseen(dir, &error),
        }
    }
    Ok(disks)
}

/// The directories that name their node but were not opened, each with its history. Call it while the opened ones are locked.
pub(super) fn unreadable(dirs: &[PathBuf], all: &[Abandoned]) -> Vec<(usize, String)> {
    let nodes = dirs.iter().filter_map(|dir| Resting::find(dir).ok());
    nodes
        .filter_map(|node| {
            Some((belongs(&node, all).ok()?, source_name(&node.node, node.epoch.epoch.number) + UNREADABLE))
        })
        .collect()
}

/// What a disk holds, or why it may have held more.
fn condition(disk: &OldLog) -> String {
    let report = disk.log.report();
    if !report.quarantined.is_empty() || report.unsettled_batches > 0 {
        return "its log is damaged: what it has lost counts as held".to_owned();
    }
    if disk.has_unfinished_copy() {
        return format!(
            "it counts as damaged, and may have held everything: {READY} shows a copy that was being installed"
        );
    }
    if !disk.damaged_units().is_empty() {
        return "its archive is damaged: what it has lost counts as held".to_owned();
    }
    let records = counted(report.records, "record", "records");
    let units =
        |archive: &Arc<Archive>| archive.groups().into_iter().map(|group| archive.totals(group).units).sum();
    match disk.log.archive().map_or(0, units) {
        0 => records,
        units => format!("{records} and {}", counted(units, "unit", "units")),
    }
}

fn unseen(dir: &Path, why: &dyn std::fmt::Display) {
    notice(&format!("{}: NOT READ, and counted as a disk that may hold everything: {why}", dir.display()));
}

/// The abandoned history of a node's directory.
fn belongs(node: &Resting, all: &[Abandoned]) -> Result<usize, String> {
    let (name, cluster, epoch) = (&node.node, &node.cluster_id, node.epoch.epoch);
    owner_of(all, cluster, epoch).ok_or_else(|| {
        if all.iter().any(|one| hex(&one.record.cluster_id) == *cluster) {
            format!("node {name} is in epoch {}, which no takeover or restore has abandoned", epoch.number)
        } else {
            format!("node {name} is of cluster {cluster:?}, of which the cluster at the endpoint has abandoned nothing")
        }
    })
}
