//! The units and tables of a simulated node: their limits, their faults, and whether they are whole again.

use std::sync::Arc;

use tercet_replica::replica::Replica;
use tercet_storage::archive::verify_unit;
use tercet_storage::disk::Disk as _;
use tercet_storage::folder::{Folder, SimFolder};
use tercet_storage::index::{Index, TableOptions};
use tercet_storage::table::Table;
use tokio::time::{Instant, timeout_at};

use super::{Life, SimNode, mix};
use crate::sim::archive_plan::FileFaultKind;
use crate::sim::counts::Counted;
use crate::sim::folder::{CrashPoint, is_table, unit_of};

/// The memory for filters: none, that of a few tables, or enough.
const FILTER_BYTES: [u64; 3] = [0, 8 << 10, 256 << 20];

impl SimNode {
    /// Gives the index the tables of this run.
    pub(super) fn attach_tables(&self, index: &Index, life: &Life, incarnation: u64) {
        let drawn = mix(self.common.seed, self.id + 3_000, incarnation);
        let options = TableOptions {
            filter_bytes: FILTER_BYTES[usize::try_from(drawn % 3).unwrap_or(0)],
            seed: Some(u128::from(drawn).to_le_bytes()),
            checkpoint_bytes: self.archive.checkpoint_bytes,
            converted_at_once: 100,
            step_pages: 4,
            spare_bytes: 0,
        };
        index.attach(Arc::new(life.folder.clone()), options);
    }

    /// The paths of its files that begin like this.
    pub(in crate::sim) fn files(&self, beginning: &str) -> Vec<String> {
        let mut paths = self.state().folder.paths();
        paths.retain(|path| path.starts_with(beginning));
        paths
    }

    /// Chooses one of the units, lists of terms and tables whose paths begin like this.
    pub(in crate::sim) fn choose_file(&self, beginning: &str, choice: u64) -> Option<String> {
        let mut paths = self.files(beginning);
        paths.retain(|path| unit_of(path).is_some() || is_table(path) || path.ends_with("/TERMS"));
        let at = choice.checked_rem(paths.len() as u64)?;
        paths.into_iter().nth(usize::try_from(at).ok()?)
    }

    /// Damages a file if the node has it. `choice` chooses the place.
    pub(in crate::sim) fn damage_file(&self, path: &str, kind: FileFaultKind, choice: u64) {
        let folder = self.state().folder.clone();
        let Some(length) = folder.len(path).ok().filter(|length| *length > 0) else { return };
        let at = usize::try_from(mix(choice, self.id, 0) % length).unwrap_or(0);
        match kind {
            FileFaultKind::FileRot => drop(folder.damage(path, |bytes| bytes[at] ^= 1 << (choice % 8))),
            FileFaultKind::FileTruncated => drop(folder.damage(path, |bytes| bytes.truncate(at))),
            _ => folder.lose(path),
        }
        self.common.net.trace().event(format_args!("{}: {kind:?} {path} at {at} of {length}", self.name));
        // TERMS is only a cache, which nothing needs to mend before the next start.
        if unit_of(path).is_some() || is_table(path) {
            self.directory.noted().damaged.insert(path.to_owned());
            self.common.witness.count(Counted::Damage);
        }
    }

    /// Leaves no room in the folder, or takes the limit away.
    pub(in crate::sim) fn fill_folder(&self, full: bool) {
        let folder = &self.state().folder;
        folder.set_capacity(full.then(|| folder.used_bytes()));
    }

    /// Waits until the node has ended at this point, in this run or a later one; it must be killed at once then. False: not before `over`.
    pub(in crate::sim) async fn crash_at(&self, point: CrashPoint, over: Instant) -> bool {
        if self.directory.crash().is_some() {
            return false;
        }
        *self.directory.crash() = Some(point);
        let has_ended = timeout_at(over, self.directory.crashed.notified()).await.is_ok();
        *self.directory.crash() = None;
        has_ended
    }

    /// How many segments lie on its disk.
    pub(in crate::sim) fn segment_files(&self) -> usize {
        self.state().disk.segments().map_or(0, |segments| segments.len())
    }

    /// A table in use must be durable. A node that finds one missing rebuilds its index, which would hide the fault.
    pub(super) fn check_tables(&self) {
        let Some(replica) = self.replica() else { return };
        let folder = self.state().folder.clone();
        for group in replica.groups.running() {
            let ledger = group.state().ledger();
            let is_at_risk =
                |path: &&str| !folder.is_durable(path) && !self.directory.noted().damaged.contains(*path);
            let mut paths = ledger.tables().list().iter().map(Table::path);
            if let Some(path) = paths.find(is_at_risk).filter(|_| ledger.tables().lost().is_none()) {
                self.common
                    .witness
                    .violated(format!("keys: {} uses {path}, which is not durable", self.name));
            }
        }
    }

    /// A file that a fault has hit, and that is not whole again.
    pub(super) fn damaged_file(&self) -> Option<String> {
        let replica = self.replica();
        let folder = self.state().folder.clone();
        let mut noted = self.directory.noted();
        noted.damaged.retain(|path| {
            if is_table(path) {
                return !is_replaced(&folder, path, replica.as_deref());
            }
            let is_intact = |bytes: Vec<u8>| verify_unit(&bytes).is_ok_and(|head| head.holes().is_empty());
            let is_repaired = folder.is_durable(path) && folder.read(path).is_ok_and(is_intact);
            if is_repaired {
                self.common.witness.count(Counted::Repair);
            }
            !is_repaired
        });
        noted.damaged.first().map(|path| format!("{path} is damaged"))
    }
}

/// Whether all groups run with tables that are all there, and this one is gone or intact.
fn is_replaced(folder: &SimFolder, path: &str, replica: Option<&Replica>) -> bool {
    let has_its_tables = |replica: &Replica, group| {
        let Ok(running) = replica.group(group) else { return false };
        let ledger = running.state().ledger();
        ledger.tables().lost().is_none()
            && ledger.tables().list().iter().all(|table| folder.len(table.path()).is_ok())
    };
    let is_intact = || {
        let table = Table::open_unlisted(Arc::new(folder.clone()), path);
        table.and_then(|table| table.check().step(u64::MAX)).is_ok()
    };
    replica.is_some_and(|replica| (0..replica.groups.count()).all(|group| has_its_tables(replica, group)))
        && (folder.len(path).is_err() || is_intact())
}
