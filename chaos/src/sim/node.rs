//! One simulated node: the real replica and the real log, over a simulated disk and folder, and the simulated network.
//!
//! Invariants: everything that a killed process loses is in the node's scope or ends with it; the disk, the folder and the index
//! remain, in the state in which the fault left them.

mod failing;
mod files;
mod image;
mod restore;
mod start;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tercet_datadir::salvage::OldLog;
use tercet_replica::raft::group::Group;
use tercet_replica::raft::runtime::Scope;
use tercet_replica::replica::Replica;
use tercet_replica::replica::groups::Standing;
use tercet_storage::SegmentLog;
use tercet_storage::disk::{PowerLoss, SimDisk};
use tercet_storage::folder::SimFolder;
use tercet_storage::index::Index;
use tokio::time::sleep;

use super::archive_plan::ArchivePlan;
use super::common::Common;
use super::disk::{Durable, PacedDisk};
use super::epochs::KeptEpoch;
use super::folder::{Directory, Noted, WatchedFolder};
use super::net::Target;
use super::proofs::KeptProofs;
use super::rot::{self, Reach};
use failing::Failing;
pub(super) use image::Image;

/// The number of a node's first data directory.
pub const FIRST_INCARNATION: u64 = 1;

/// One run of a node, from a start to a crash.
#[derive(Clone)]
struct Life {
    scope: Arc<Scope>,
    log: SegmentLog,
    disk: PacedDisk,
    folder: WatchedFolder,
    failing: Arc<Failing>,
    /// None while it starts.
    replica: Option<Arc<Replica>>,
}

/// Bits have flipped on a node's disk, and data may still be missing there.
#[derive(Debug, Clone, Copy)]
struct Rotten {
    /// The run of the node in which, or after which, they flipped.
    life: u64,
    /// The number of the scrubber's rounds in that run before they flipped.
    rounds: u64,
}

/// A simulated node; see the module.
pub struct SimNode {
    /// Its number.
    pub id: u64,
    /// Its name.
    pub name: String,
    common: Common,
    archive: ArchivePlan,
    directory: Arc<Directory>,
    /// Added to its wall clock.
    skew_us: Arc<AtomicI64>,
    state: Mutex<State>,
}

struct State {
    life: Option<Life>,
    /// The disk of a node that is down.
    disk: SimDisk,
    folder: SimFolder,
    index: Arc<Index>,
    proofs: Arc<KeptProofs>,
    epochs: Arc<KeptEpoch>,
    /// The durable data when it stopped, by group.
    durable: BTreeMap<u32, Durable>,
    rotten: Option<Rotten>,
    incarnation: u64,
    /// The greatest number that any of its directories has had.
    newest_incarnation: u64,
    lives: u64,
    slow: Duration,
    is_paused: bool,
}

impl SimNode {
    /// A node that has never run.
    pub fn new(id: u64, name: &str, common: Common) -> Self {
        let disk = SimDisk::new(mix(common.seed, id, 0));
        let folder = SimFolder::new(mix(common.seed, id, 0));
        let index = Arc::new(Index::in_memory());
        let proofs = Arc::new(KeptProofs::new(id, common.witness.clone()));
        let epochs = Arc::new(KeptEpoch::new(id, common.cluster_id, common.witness.clone()));
        Self {
            id,
            name: name.to_owned(),
            common,
            archive: ArchivePlan::default(),
            directory: Arc::default(),
            skew_us: Arc::new(AtomicI64::new(0)),
            state: Mutex::new(State {
                life: None,
                disk,
                folder,
                index,
                proofs,
                epochs,
                incarnation: FIRST_INCARNATION,
                newest_incarnation: FIRST_INCARNATION,
                durable: BTreeMap::new(),
                rotten: None,
                lives: 0,
                slow: Duration::ZERO,
                is_paused: false,
            }),
        }
    }

    /// Gives it the limits of this plan, and a directory.
    pub(super) fn with_archive(self, archive: &ArchivePlan, directory: Directory) -> Self {
        Self { archive: archive.clone(), directory: Arc::new(directory), ..self }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the node immediately. `loss` says what happens to data that was not durable. If the node is down already, only its disk
    /// and folder are affected: after a mere kill, writes may still wait there for their flush.
    pub fn kill(&self, loss: PowerLoss) {
        self.check_tables();
        let mut state = self.state();
        let seed = mix(self.common.seed, self.id + 1_000, state.lives);
        let is_kill = loss == PowerLoss::KeepsAll;
        state.folder = if is_kill { state.folder.after_kill() } else { state.folder.after_power_loss() };
        let Some(life) = state.life.take() else {
            state.disk = after(&state.disk, seed, loss);
            return;
        };
        state.is_paused = false;
        life.folder.end();
        self.common.net.shut(self.id);
        life.scope.end();
        let at_the_end = |group| (group, life.disk.of_group(group).at_the_end());
        state.durable = self.common.groups().map(at_the_end).collect();
        state.disk = life.disk.with_disk(|disk| after(disk, seed, loss));
        self.common.net.trace().event(format_args!("{} is killed, {loss:?}", self.name));
    }

    /// Removes the index, as damage to it would; it is rebuilt from the log. Only while the node is down.
    pub fn drop_index(&self) {
        let mut state = self.state();
        if state.life.is_none() {
            state.index = Arc::new(Index::in_memory());
        }
    }

    /// Its log, as salvage finds it. None while it runs, or if there is no log.
    pub fn old_log(&self) -> Option<OldLog> {
        (!self.is_up()).then(|| self.image())?.old_log()
    }

    /// Begins a new, empty data directory. Only while the node is down.
    pub fn wipe(&self) {
        let mut state = self.state();
        if state.life.is_none() {
            state.newest_incarnation += 1;
            state.incarnation = state.newest_incarnation;
            (state.durable, state.rotten) = (BTreeMap::new(), None);
            state.disk = SimDisk::new(mix(self.common.seed, self.id + 2_000, state.incarnation));
            state.folder = SimFolder::new(mix(self.common.seed, self.id + 2_000, state.incarnation));
            *self.directory.noted() = Noted::default();
            state.index = Arc::new(Index::in_memory());
            state.proofs = Arc::new(KeptProofs::new(self.id, self.common.witness.clone()));
            state.epochs =
                Arc::new(KeptEpoch::new(self.id, self.common.cluster_id, self.common.witness.clone()));
        }
    }

    /// Writes a checkpoint of each group into the index. That takes this long, and longer if the log is not flushed as far yet;
    /// meanwhile the groups go on.
    pub fn checkpoint(&self, takes: Duration) {
        let Some((scope, replica)) = self.desk() else { return };
        for group in replica.groups.running() {
            let (name, trace) = (self.name.clone(), self.common.net.trace_handle());
            scope.spawn(async move {
                let (number, state) = (group.id(), group.state());
                let applied = *state.applied().borrow();
                state.begin_checkpoint();
                sleep(takes).await;
                // The node may have written this checkpoint by itself, and have begun another. Waiting for its flush would block the thread.
                while state.flushed().now_or_never().is_none() {
                    state.flushed().await;
                }
                let written = state.finish_checkpoint().is_ok();
                trace.event(format_args!("{name} has checkpointed {applied} of group {number}: {written}"));
            });
        }
    }

    /// Pauses all tasks of the node, or resumes them.
    pub fn pause(&self, held: bool) {
        let scope = self.state().life.as_ref().map(|life| life.scope.clone());
        let Some(scope) = scope else { return };
        self.state().is_paused = held;
        if held {
            scope.hold();
        } else {
            scope.release();
        }
    }

    /// Shifts the node's wall clock.
    pub fn skew(&self, by_us: i64) {
        self.common.witness.clock_skewed();
        self.skew_us.fetch_add(by_us, Ordering::Relaxed);
    }

    /// Makes its disk slower, in this run and later ones.
    pub fn slow_disk(&self, by: Duration) {
        let mut state = self.state();
        state.slow = by;
        if let Some(life) = &state.life {
            life.disk.slow_down(by);
        }
    }

    /// How much longer its disk's flushes take on average.
    pub(super) fn slowness(&self) -> Duration {
        self.state().slow
    }

    /// Whether its tasks are held.
    pub(super) fn is_paused(&self) -> bool {
        self.state().is_paused
    }

    /// Whether it runs, with all its data, on a disk that works.
    pub(super) fn is_sound(&self) -> bool {
        let is_paused = self.state().is_paused;
        !is_paused
            && self.common.groups().all(|group| self.group(group).is_some())
            && !self.is_failing()
            && self.ails().is_none()
    }

    /// Leaves no room for another segment, or takes the limit away.
    pub fn fill_disk(&self, full: bool) {
        let state = self.state();
        let used = match &state.life {
            Some(life) => life.disk.used_bytes(),
            None => return state.disk.set_capacity_bytes(None),
        };
        let capacity = full.then_some(used);
        if let Some(life) = &state.life {
            life.disk.set_capacity_bytes(capacity);
        }
    }

    /// Whether it is up, though perhaps not serving yet.
    pub fn is_up(&self) -> bool {
        self.state().life.is_some()
    }

    /// Where requests to one of its groups run, if that serves.
    pub fn target(&self, group: u32) -> Option<Target> {
        let (scope, replica) = self.desk()?;
        Some(Target { scope, replica, group: self.group(group)? })
    }

    /// Where an operator's requests to it run, if it is up.
    pub fn desk(&self) -> Option<(Arc<Scope>, Arc<Replica>)> {
        let state = self.state();
        let life = state.life.as_ref()?;
        Some((life.scope.clone(), life.replica.clone()?))
    }

    /// One of its groups, if that serves.
    pub fn group(&self, group: u32) -> Option<Arc<Group>> {
        self.replica()?.groups.get(group).ok()
    }

    fn replica(&self) -> Option<Arc<Replica>> {
        self.state().life.as_ref()?.replica.clone()
    }

    /// Flips this many bits of its disk: anywhere while it is down, in sealed segments while it runs.
    pub fn rot(&self, bits: i64, number: u64) {
        let rounds = self.replica().map_or(0, |replica| replica.scrubbed.borrow().rounds);
        let mut state = self.state();
        let mut rng = SmallRng::seed_from_u64(mix(self.common.seed, self.id + 2_000, number));
        let mut flips = Vec::new();
        for _ in 0..bits {
            flips.extend(match &state.life {
                Some(life) => life.disk.with_disk(|disk| rot::flip(disk, &mut rng, Reach::Sealed)),
                None => rot::flip(&state.disk, &mut rng, Reach::Everything),
            });
        }
        if !flips.is_empty() {
            state.rotten = Some(Rotten { life: state.lives, rounds });
        }
        self.common.net.trace().event(format_args!("{} rots: {flips:?}", self.name));
    }

    /// Flips a bit of one entry, wherever that lies. Only while the node is down.
    pub fn rot_entry(&self, seat: (u32, u64), number: u64) {
        let mut state = self.state();
        let mut rng = SmallRng::seed_from_u64(mix(self.common.seed, self.id + 2_000, number));
        let flipped = rot::flip_entry(&state.disk, seat, &mut rng);
        if flipped.is_some() {
            state.rotten = Some(Rotten { life: state.lives, rounds: 0 });
        }
        self.common.net.trace().event(format_args!("{} rots: {flipped:?}", self.name));
    }

    /// The last entry of a group that is durable, if the node runs.
    pub fn durable_last(&self, group: u32) -> Option<u64> {
        Some(self.log()?.state(group).durable_last?.index)
    }

    /// Why it may lack data that it once held; none: it is complete.
    pub fn ails(&self) -> Option<String> {
        self.damaged_file().or_else(|| self.rotten_log())
    }

    fn rotten_log(&self) -> Option<String> {
        let rotten = self.state().rotten?;
        let Some(replica) = self.replica() else { return Some("it is down, and its disk has rotted".into()) };
        let lacks = |(_, standing)| match standing {
            Standing::Quarantined(quarantine) => Some(quarantine.describe()),
            Standing::Running(_) | Standing::Held(_) => None,
        };
        if let Some(lacking) = replica.groups.standings().find_map(lacks) {
            return Some(lacking);
        }
        let mut state = self.state();
        // A start reads everything; a round of the scrubber reads the part that it has not passed yet.
        let rounds = replica.scrubbed.borrow().rounds;
        let is_read = state.lives > rotten.life || rounds >= rotten.rounds.saturating_add(2);
        if !is_read || self.common.groups().any(|group| replica.log().is_damaged(group)) {
            return Some("its disk has rotted, and the scrubber has not found that yet".into());
        }
        state.rotten = None;
        None
    }

    fn log(&self) -> Option<SegmentLog> {
        self.state().life.as_ref().map(|life| life.log.clone())
    }

    /// Its log's failure, if it has failed.
    pub fn failure(&self) -> Option<String> {
        self.log()?.failure().map(|error| error.to_string())
    }
}

/// The disk as the next start finds it. Bytes that a killed process wrote stay volatile until something flushes them.
fn after(disk: &SimDisk, seed: u64, loss: PowerLoss) -> SimDisk {
    if loss == PowerLoss::KeepsAll { disk.killed(seed) } else { disk.power_loss(seed, loss) }
}

/// Derives a number for one purpose from the seed.
pub fn mix(seed: u64, a: u64, b: u64) -> u64 {
    let mut z = seed
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .wrapping_add(a.wrapping_mul(0xbf58_476d_1ce4_e5b9))
        .wrapping_add(b.wrapping_mul(0x94d0_49bb_1331_11eb));
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use tercet_storage::disk::{AlignedBuffer, BLOCK_BYTES, Disk as _, SegmentWrite, Wait};

    use super::*;

    /// Regression: a kill made everything durable that was written, so a power cut after it had nothing to take.
    #[test]
    fn a_power_cut_after_a_kill_takes_what_was_not_flushed() {
        let disk = SimDisk::new(1);
        disk.create(1, BLOCK_BYTES as u64).unwrap();
        let mut buffer = AlignedBuffer::with_capacity(BLOCK_BYTES);
        buffer.set_len(BLOCK_BYTES);
        buffer.as_mut_slice().fill(7);
        disk.submit(SegmentWrite { token: 1, segment: 1, offset: 0, buffer }).unwrap();
        disk.completions(Wait::No, &mut Vec::new()).unwrap();
        let found = |disk: &SimDisk| {
            let mut byte = [0];
            disk.read_at(1, 0, &mut byte).unwrap();
            byte[0]
        };
        let killed = after(&disk, 1, PowerLoss::KeepsAll);
        assert_eq!(found(&killed), 7, "written, not flushed");
        assert_eq!(found(&after(&killed, 1, PowerLoss::LosesAll)), 0);
    }
}
