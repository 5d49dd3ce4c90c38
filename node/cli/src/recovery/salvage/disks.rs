//! The data directories of the lost city, opened for reading only.
//!
//! Invariants: a directory of another cluster, or of another history than the others, ends the command; one that cannot be read counts as a disk that nobody has
//! seen; no node can start from a directory while it is read.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tercet_backup::{Backups, ClusterId};
use tercet_storage::archive::Archive;
use tercet_storage::cipher::{self, WrappingKeys};
use tercet_storage::folder::DirFolder;
use tercet_storage::{ClosedLog, LogError};

use crate::common::exit::Failure;
use crate::common::output::{counted, hex, notice};
use tercet_replica::epoch::{Record, State};
use tercet_replica::identity::format::FormatError;
use tercet_replica::identity::{IdentityError, Resting, key};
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
    /// Lets their offloaded units be read from the backups of their cluster.
    pub(super) fn read_through(&self, backups: &Backups, record: &Record) {
        let stores = backups.for_tool(ClusterId(record.cluster_id));
        self.logs
            .iter()
            .filter_map(|disk| disk.log.archive())
            .for_each(|archive| archive.attach_stores(stores.clone()));
    }

    /// Refuses directories of another history than the one that is read from a backup.
    pub(super) fn ensure_of_ended_epoch(&self, record: &Record) -> Result<(), Failure> {
        match self.owners.iter().find(|owner| owner.epoch.epoch != record.follows) {
            Some(other) => Err(Failure::input(format!(
                "node {} is not in epoch {}, which is read from the backup: salvage each epoch by itself",
                other.node, record.follows.number
            ))),
            None => Ok(()),
        }
    }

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

/// Opens the directories of the city that `record` has given up.
///
/// # Errors
/// One is in use, or belongs to another cluster or epoch; or none can be read.
pub(super) fn open(dirs: &[PathBuf], keys: &WrappingKeys, record: &Record) -> Result<OldDisks, Failure> {
    let disks = open_any(dirs, keys, record)?;
    if disks.logs.is_empty() {
        return Err(Failure::failed("none of the directories can be read; --from names a backup instead"));
    }
    Ok(disks)
}

/// Like [`open`], also if none can be read.
pub(super) fn open_any(dirs: &[PathBuf], keys: &WrappingKeys, record: &Record) -> Result<OldDisks, Failure> {
    let (mut logs, mut owners) = (Vec::new(), Vec::<Resting>::new());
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
        belongs(&node, record).map_err(|why| Failure::input(format!("{}: {why}", dir.display())))?;
        if let Some(other) = owners.iter().find(|other| other.epoch.epoch != node.epoch.epoch) {
            let why = format!(
                "nodes {} and {} are in different epochs: salvage each epoch by itself",
                other.node, node.node
            );
            return Err(Failure::input(format!("{}: {why}", dir.display())));
        }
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
