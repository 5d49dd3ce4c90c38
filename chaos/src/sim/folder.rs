//! A node's folder in one of its runs. It shows the witness every unit that appears, and can end the node at any step.
//!
//! Invariants: after the step at which the node ends, nothing more changes in the folder, and no task of the node is polled again;
//! what the witness learns of units comes from their bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use tercet_datadir::epoch::{Epoch, Standing};
use tercet_datadir::incoming::READY;
use tercet_ledger::ledger::Cluster;
use tercet_replica::raft::runtime::Scope;
use tercet_replica::replica::Replica;
use tercet_storage::LogPoint;
use tercet_storage::archive::{Head, TermSpan, parse_unit_name, unit_path};
use tercet_storage::folder::{Folder, Listed, SimFolder, Writer};
use tercet_storage::table;
use tokio::sync::Notify;

use super::counts::Counted;
use crate::sim::common::Common;
use crate::sim::invariants::Unit;

/// Where a node is to end.
#[derive(Debug, Clone)]
pub(in crate::sim) struct CrashPoint {
    /// Steps count from the first one whose path begins like this.
    pub(in crate::sim) path: String,
    /// Each step has two: the node ends before it, or after it and before anything else.
    pub(in crate::sim) halves: u64,
}

/// What the simulation remembers of a node's data directory from run to run.
#[derive(Default)]
pub(in crate::sim) struct Directory {
    noted: Mutex<Noted>,
    crash: Mutex<Option<CrashPoint>>,
    pub(in crate::sim) crashed: Notify,
    /// The cluster's topology just after its forming. All nodes share it.
    pub(in crate::sim) formed: Arc<OnceLock<Cluster>>,
}

/// See [`Directory`].
#[derive(Default)]
pub(in crate::sim) struct Noted {
    /// The content of the file TOPOLOGY when the last run ended.
    pub(in crate::sim) topology: Option<Cluster>,
    /// The files that faults have hit, until they are seen to be whole.
    pub(in crate::sim) damaged: BTreeSet<String>,
    /// The terms of every unit that has appeared, by its group and first index.
    units: BTreeMap<(u32, u64), Vec<TermSpan>>,
}

impl Noted {
    /// The terms of a group's entries in damaged units.
    pub(in crate::sim) fn damaged_terms(&self, group: u32) -> impl Iterator<Item = &TermSpan> {
        let units = self.damaged.iter().filter_map(|path| unit_of(path)).filter(move |(of, _)| *of == group);
        units.filter_map(|unit| self.units.get(&unit)).flatten()
    }
}

impl Directory {
    /// An empty directory in the same cluster.
    pub(in crate::sim) fn beside(&self) -> Self {
        Self { formed: self.formed.clone(), ..Self::default() }
    }

    pub(in crate::sim) fn noted(&self) -> MutexGuard<'_, Noted> {
        locked(&self.noted)
    }

    pub(in crate::sim) fn crash(&self) -> MutexGuard<'_, Option<CrashPoint>> {
        locked(&self.crash)
    }

    /// Counts half a step, and tells whether the node ends here.
    fn is_crash_due(&self, path: &str) -> bool {
        let mut crash = self.crash();
        let Some(point) = crash.as_mut().filter(|point| path.starts_with(&point.path)) else { return false };
        point.path.clear();
        let is_due = point.halves == 0;
        point.halves = point.halves.saturating_sub(1);
        is_due
    }
}

/// The group and the first index of the unit at this path.
pub(in crate::sim) fn unit_of(path: &str) -> Option<(u32, u64)> {
    let (group, name) = path.strip_prefix("archive/")?.split_once('/')?;
    Some((group.parse().ok()?, parse_unit_name(name)?.0))
}

/// Whether a table lies at this path.
pub(in crate::sim) fn is_table(path: &str) -> bool {
    path.starts_with(table::DIR) && table::id_of(path).is_some()
}

/// See the module. Clones are handles to the same folder.
#[derive(Clone)]
pub(in crate::sim) struct WatchedFolder(Arc<Run>);

struct Run {
    node: u64,
    name: String,
    common: Common,
    scope: Arc<Scope>,
    files: SimFolder,
    directory: Arc<Directory>,
    has_ended: AtomicBool,
    /// Once it has started.
    replica: OnceLock<Weak<Replica>>,
    /// The epoch in which the node has last accepted an offer of a copy.
    offered_in: Mutex<Option<Epoch>>,
    /// By group: the first index after the units that this run's purges have been checked against.
    checked: Mutex<BTreeMap<u32, u64>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn ended() -> io::Error {
    io::Error::other("the simulated process has ended")
}

impl WatchedFolder {
    pub(in crate::sim) fn new(
        (node, name): (u64, &str),
        common: Common,
        scope: Arc<Scope>,
        files: SimFolder,
        directory: Arc<Directory>,
    ) -> Self {
        let (name, has_ended, checked) = (name.to_owned(), AtomicBool::new(false), Mutex::default());
        let (replica, offered_in) = (OnceLock::new(), Mutex::default());
        Self(Arc::new(Run {
            node,
            name,
            common,
            scope,
            files,
            directory,
            has_ended,
            replica,
            offered_in,
            checked,
        }))
    }

    pub(in crate::sim) fn on_started(&self, replica: &Arc<Replica>) {
        self.0.replica.get_or_init(|| Arc::downgrade(replica));
    }

    /// The node has accepted an offer. If its log is empty, its floor must keep it from leading with what it copies.
    pub(in crate::sim) fn on_copy_begun(&self, group: u32) {
        let Some(replica) = self.0.replica() else { return };
        if replica.log().state(group).last.is_none() && replica.epochs.keeper.floor(group) == 0 {
            self.0
                .common
                .witness
                .violated(format!("copy: {} copies group {group} without a floor", self.0.name));
        }
        *locked(&self.0.offered_in) = Some(replica.epochs.state().epoch);
    }

    /// Refuses every further step, and keeps what the file TOPOLOGY would hold.
    pub(in crate::sim) fn end(&self) {
        let had_ended = self.0.has_ended.swap(true, Ordering::Relaxed);
        let Some(replica) = self.0.replica().filter(|_| !had_ended) else { return };
        let (topology, directory) = (&replica.topology, &self.0.directory);
        // A copy has brought the topology, and group 0 has not applied it yet.
        let is_copied = topology.is_stored() && topology.cluster().is_none();
        directory.noted().topology =
            if is_copied { directory.formed.get().cloned() } else { topology.cluster().as_deref().cloned() };
    }

    pub(in crate::sim) fn has_ended(&self) -> bool {
        self.0.has_ended.load(Ordering::Relaxed)
    }

    /// Checks the log's purges; see [`crate::sim::disk::PacedDisk::on_purge`]. The witness keeps the disk, so this does not keep the witness.
    pub(in crate::sim) fn purge_check(&self) -> impl Fn(u32, u64) -> Vec<TermSpan> + Send + Sync + use<> {
        let run = Arc::downgrade(&self.0);
        move |group, upto| run.upgrade().map(|run| run.on_purge(group, upto)).unwrap_or_default()
    }

    fn step<T>(
        &self,
        what: &str,
        path: &str,
        step: impl FnOnce(&SimFolder) -> io::Result<T>,
    ) -> io::Result<T> {
        let run = &self.0;
        if self.has_ended() {
            return Err(ended());
        }
        let crash_if_due = |when: &str| {
            if !run.directory.is_crash_due(path) {
                return Ok(());
            }
            self.end();
            run.scope.hold();
            run.directory.crashed.notify_waiters();
            run.common.witness.count(Counted::Crash);
            run.common.net.trace().event(format_args!("{} ends {when} the step: {what} {path}", run.name));
            Err(ended())
        };
        crash_if_due("before")?;
        let done = step(&run.files);
        crash_if_due("after")?;
        done
    }

    fn writer(&self, path: &str, file: Box<dyn Writer>) -> Box<dyn Writer> {
        Box::new(WatchedWriter { folder: self.clone(), path: path.to_owned(), file })
    }
}

impl Run {
    fn replica(&self) -> Option<Arc<Replica>> {
        self.replica.get()?.upgrade()
    }

    /// A copy is to be installed.
    fn on_ready(&self) {
        self.common.witness.count(Counted::Copy);
        let Some(state) = self.replica().map(|replica| replica.epochs.state()) else { return };
        if state.standing != Standing::Member || *locked(&self.offered_in) != Some(state.epoch) {
            let (name, standing) = (&self.name, state.standing);
            self.common.witness.violated(format!(
                "copy: {name} ({standing:?}) installs a copy of an epoch that it has left"
            ));
        }
    }

    /// A file has got its final name.
    fn on_named(&self, path: &str, is_own: bool) {
        let witness = &self.common.witness;
        self.common.net.trace().event(format_args!("{} has {path}", self.name));
        if path == READY {
            self.on_ready();
        } else if is_table(path) && is_own {
            witness.count(Counted::Table);
        }
        let Some((group, first)) = unit_of(path) else { return };
        let read = self.files.read(path).map_err(|error| error.to_string());
        let head = match read.and_then(|bytes| Head::read(&bytes).map_err(|error| error.to_string())) {
            Ok(head) => head,
            Err(why) => return witness.violated(format!("units: {}: {path}: {why}", self.name)),
        };
        let last = LogPoint { term: head.terms.last().map_or(0, |span| span.term), index: head.last };
        witness.on_unit((group, self.node), Unit { first, last, previous: head.start.previous, id: head.id });
        if self.directory.noted().units.insert((group, first), head.terms).is_none() && is_own {
            witness.count(Counted::Unit);
        }
    }

    /// The log hands a purge to its disk. Durable units must hold all that it drops; returns their terms.
    fn on_purge(&self, group: u32, upto: u64) -> Vec<TermSpan> {
        self.common.witness.count(Counted::Purge);
        self.common.net.trace().event(format_args!("{} purges {upto} of group {group}", self.name));
        let (noted, mut terms) = (self.directory.noted(), Vec::new());
        let mut checked = locked(&self.checked);
        let next = checked.entry(group).or_default();
        while *next <= upto {
            let unit = noted.units.get(&(group, *next)).and_then(|spans| Some((spans, spans.last()?.last)));
            let is_safe = |(_, last): &(_, u64)| {
                let path = unit_path(group, *next, *last);
                *last <= upto && (self.files.is_durable(&path) || noted.damaged.contains(&path))
            };
            let Some((spans, last)) = unit.filter(is_safe) else {
                let name = &self.name;
                let why =
                    format!("units: {name} purges {upto} of group {group}, and no durable unit holds {next}");
                self.common.witness.violated(why);
                break;
            };
            terms.extend(spans);
            *next = last + 1;
        }
        terms
    }
}

impl Folder for WatchedFolder {
    fn list(&self, dir: &str) -> io::Result<Vec<Listed>> {
        self.0.files.list(dir)
    }

    fn create(&self, path: &str) -> io::Result<Box<dyn Writer>> {
        Ok(self.writer(path, self.step("create", path, |files| files.create(path))?))
    }

    fn resume(&self, path: &str, keep: u64) -> io::Result<Box<dyn Writer>> {
        Ok(self.writer(path, self.step("resume", path, |files| files.resume(path, keep))?))
    }

    fn len(&self, path: &str) -> io::Result<u64> {
        self.0.files.len(path)
    }

    fn read_at(&self, path: &str, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.0.files.read_at(path, offset, into)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.step("rename to", to, |files| files.rename(from, to).map(|()| self.0.on_named(to, true)))
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        self.step("link", to, |files| files.link(from, to).map(|()| self.0.on_named(to, false)))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.step("remove", path, |files| files.remove(path))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.step("sync", dir, |files| files.sync_dir(dir))
    }

    fn drop_cached(&self, path: &str) {
        self.0.files.drop_cached(path);
    }

    fn free_bytes(&self) -> Option<u64> {
        self.0.files.free_bytes()
    }
}

struct WatchedWriter {
    folder: WatchedFolder,
    path: String,
    file: Box<dyn Writer>,
}

impl io::Write for WatchedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.folder.step("write", &self.path, |_| self.file.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Writer for WatchedWriter {
    fn sync(&mut self) -> io::Result<()> {
        self.folder.step("sync", &self.path, |_| self.file.sync())
    }
}
