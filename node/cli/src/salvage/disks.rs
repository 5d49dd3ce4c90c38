//! The data directories of the lost city, opened for reading only.
//!
//! Invariants: a directory of another cluster, or of another history than the others, ends the command; one that cannot be read counts as a disk that nobody has
//! seen; no node can start from a directory while it is read.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tercet_storage::archive::Archive;
use tercet_storage::folder::DirFolder;
use tercet_storage::index::{Index, TableOptions};
use tercet_storage::{ClosedLog, LogError, files};

use crate::exit::Failure;
use crate::output::{counted, hex, notice};
use tercet_replica::epoch::{Record, State};
use tercet_replica::identity::format::FormatError;
use tercet_replica::identity::{IdentityError, Resting};
use tercet_replica::replica::copy::READY;
use tercet_replica::succession::salvage::OldLog;

/// So many damaged units of a disk are named.
const UNITS_NAMED: usize = 8;

/// The directories, which no node can use meanwhile, and their logs.
pub(super) struct OldDisks {
    pub(super) logs: Vec<OldLog>,
    owners: Vec<Resting>,
}

impl OldDisks {
    /// Names the units that could not be read. Call it after the logs were applied.
    pub(super) fn tell_damaged_units(&self) {
        for disk in &self.logs {
            let damage = disk.damaged_units();
            damage
                .iter()
                .take(UNITS_NAMED)
                .for_each(|damage| notice(&format!("node {}: {damage}", disk.name)));
            if let Some(more @ 1..) = damage.len().checked_sub(UNITS_NAMED) {
                notice(&format!("node {}: {more} more units are damaged or missing", disk.name));
            }
        }
    }

    /// The takeover as these disks see it. If their history parted from the present one at an earlier takeover, the two logs are known to be
    /// equal only as far as they were then.
    pub(super) fn seen(&self, record: &Record) -> Record {
        let mut seen = record.clone();
        for earlier in self.owners.iter().filter_map(|owner| parted_at(&owner.epoch, record)) {
            for (start, then) in seen.groups.iter_mut().zip(&earlier.groups) {
                start.committed = start.committed.min(then.committed);
            }
        }
        seen
    }
}

/// The earlier takeover at which a node's history parted from the one that `record` has ended: the one that fenced it, or its own, of which
/// `record` knew nothing.
fn parted_at<'a>(state: &'a State, record: &Record) -> Option<&'a Record> {
    let fenced_by = state.fenced_by().filter(|by| by.follows == state.epoch && by.epoch() == record.follows);
    fenced_by.or(state.record.as_ref().filter(|own| own.follows == record.follows && *own != record))
}

/// The directory of the index and the tables that the old ledgers need while they are applied. It is removed at the end.
pub(super) struct Scratch {
    dir: PathBuf,
    pub(super) index: Arc<Index>,
}

impl Scratch {
    /// Makes it in `parent`, or among the system's temporary files. It must not lie in one of the directories that are read.
    pub(super) fn new(parent: Option<&Path>, read: &[PathBuf]) -> Result<Self, Failure> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_path_buf);
        let refused =
            |why: &dyn std::fmt::Display| Failure::input(format!("--scratch: {}: {why}", parent.display()));
        let existing = parent.ancestors().find_map(|dir| Path::new(".").join(dir).canonicalize().ok());
        let holds = |dir: &&PathBuf| {
            dir.canonicalize().is_ok_and(|dir| existing.iter().any(|it| it.starts_with(&dir)))
        };
        if let Some(dir) = read.iter().find(holds) {
            return Err(refused(&format!("it lies in {}, which must not be changed", dir.display())));
        }
        std::fs::create_dir_all(&parent).map_err(|error| refused(&error))?;
        let dir = parent.join(format!("tercet-salvage-{:016x}", rand::random::<u64>()));
        let failed = |error: &dyn std::fmt::Display| Failure::failed(format!("{}: {error}", dir.display()));
        // It shows every account, and the index makes files that everybody may read.
        files::make_dir(&dir).map_err(|error| failed(&error))?;
        let index = Index::open(&dir.join("index")).map_err(|error| failed(&error))?;
        index.attach(Arc::new(DirFolder::new(&dir)), TableOptions::default()).allow_writing();
        Ok(Self { dir, index: Arc::new(index) })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // What is left over among temporary files harms nobody.
        drop(std::fs::remove_dir_all(&self.dir));
    }
}

/// Opens the directories of the city that `record` has given up.
///
/// # Errors
/// One is in use, or belongs to another cluster or epoch; or none can be read.
pub(super) fn open(dirs: &[PathBuf], record: &Record) -> Result<OldDisks, Failure> {
    let (mut logs, mut owners) = (Vec::new(), Vec::<Resting>::new());
    for dir in dirs {
        let node = match Resting::find(dir) {
            Ok(node) => node,
            Err(error @ IdentityError::InUse { .. }) => {
                let advice = "stop its node first, and name each directory once";
                return Err(Failure::failed(format!("{error}; {advice}")));
            }
            Err(error) => {
                unseen(dir, &error);
                continue;
            }
        };
        belongs(&node, record).map_err(|why| Failure::input(format!("{}: {why}", dir.display())))?;
        if let Some(other) = owners.iter().find(|other| other.epoch.epoch != node.epoch.epoch) {
            let why = format!(
                "nodes {} and {} are in different epochs: salvage each epoch by itself",
                other.node, node.node
            );
            return Err(Failure::input(format!("{}: {why}", dir.display())));
        }
        match ClosedLog::read_dir(&dir.join("log")) {
            Ok(Some(mut log)) => {
                // A node may begin to install a copy before it has an archive.
                if log.archive().is_none()
                    && let Ok(empty) = Archive::read_only(Arc::new(DirFolder::new(dir)))
                {
                    log.attach(empty);
                }
                let (node_id, name, incarnation) = (node.node_id, node.node.clone(), node.incarnation);
                let log = OldLog { node_id, name, incarnation, log };
                notice(&format!("{}: node {}, {}", dir.display(), node.node, condition(&log)));
                logs.push(log);
                owners.push(node);
            }
            Ok(None) => unseen(dir, &"it holds no log"),
            Err(newer @ LogError::NewerFormat { .. }) => {
                return Err(FormatError::Newer(newer.to_string()).of_dir(dir).into());
            }
            Err(error) => unseen(dir, &error),
        }
    }
    if logs.is_empty() {
        return Err(Failure::failed("none of the directories can be read"));
    }
    Ok(OldDisks { logs, owners })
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

/// Whether a node belonged to the city that the takeover has given up.
fn belongs(node: &Resting, record: &Record) -> Result<(), String> {
    let (name, cluster_id) = (&node.node, hex(&record.cluster_id));
    if node.cluster_id != cluster_id {
        return Err(format!(
            "node {name} is of cluster {:?}, and the certificate of cluster {cluster_id}",
            node.cluster_id
        ));
    }
    let (epoch, ended) = (node.epoch.epoch, record.follows);
    if epoch != ended && parted_at(&node.epoch, record).is_none() {
        let (own, ended) = (epoch.number, ended.number);
        return Err(format!(
            "node {name} is in epoch {own}, and the certificate is of the takeover that ended epoch {ended}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Regression: every user of the machine could read the bank's accounts there, also after an interrupt.
    #[test]
    fn only_its_owner_can_read_the_scratch_directory() {
        let scratch = Scratch::new(None, &[]).expect("a directory");
        let mode = std::fs::metadata(&scratch.dir).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
    }

    #[test]
    fn the_scratch_directory_is_removed_and_never_lies_in_a_disk_that_is_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let (disk, parent) = (dir.path().join("a1"), dir.path().join("large/scratch"));
        std::fs::create_dir(&disk).expect("a directory");
        let read = [disk.clone()];
        assert!(Scratch::new(Some(&disk.join("new")), &read).is_err());
        assert!(Scratch::new(Some(&parent), &read).expect("a directory").dir.starts_with(&parent));
        assert_eq!([disk, parent].map(|dir| std::fs::read_dir(dir).expect("there").count()), [0, 0]);
    }
}
