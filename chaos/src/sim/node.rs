//! One simulated node: the real replica and the real log, over a simulated disk and the simulated network.
//!
//! Invariants: everything that a killed process loses is in the node's scope or ends with it; the disk and the index remain, in the
//! state in which the fault left them.

mod failing;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use tercet_proto::topology::Topology;
use tercet_replica::proof::ProofSink as _;
use tercet_replica::raft::codec::decode_vote;
use tercet_replica::raft::group::{Group, IndexFit};
use tercet_replica::raft::network::transport::Transport;
use tercet_replica::raft::runtime::Scope;
use tercet_replica::replica::groups::Standing;
use tercet_replica::replica::{Ledgers, Parts, Replica, Reports as _, settle_groups};
use tercet_replica::succession::salvage::OldLog;
use tercet_replica::succession::{fence, greet_own, logs};
use tercet_replica::topology_truth::Truth;
use tercet_storage::disk::{Disk as _, PowerLoss, SimDisk};
use tercet_storage::index::Index;
use tercet_storage::{ClosedLog, LostRecord, SegmentLog, StoreId};
use tokio::time::sleep;

use super::carrier::SimCarrier;
use super::disk::{Durable, PacedDisk, drive};
use super::epochs::KeptEpoch;
use super::net::{Door, Target};
use super::proofs::KeptProofs;
use super::rot::{self, Reach};
use super::standing::Standings;
use failing::{Failing, Told};

// Their paths in commit 0160162.
pub use super::common::Common;
pub use super::trace::EPOCH_US;

/// How often nodes greet each other, whatever their state.
const GREETING_PAUSE: Duration = Duration::from_secs(2);
/// The number of a node's first data directory.
pub const FIRST_INCARNATION: u64 = 1;

/// One run of a node, from a start to a crash.
struct Life {
    scope: Arc<Scope>,
    log: SegmentLog,
    disk: PacedDisk,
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
    /// Added to its wall clock.
    skew_us: Arc<AtomicI64>,
    state: Mutex<State>,
}

struct State {
    life: Option<Life>,
    /// The disk of a node that is down.
    disk: SimDisk,
    index: Arc<Index>,
    /// What was restored from it for the next start.
    ledgers: Ledgers,
    proofs: Arc<KeptProofs>,
    epochs: Arc<KeptEpoch>,
    /// The durable data when it stopped, by group.
    durable: BTreeMap<u32, Durable>,
    rotten: Option<Rotten>,
    incarnation: u64,
    lives: u64,
    slow: Duration,
}

impl SimNode {
    /// A node that has never run.
    pub fn new(id: u64, name: &str, common: Common) -> Self {
        let disk = SimDisk::new(mix(common.seed, id, 0));
        let index = Arc::new(Index::in_memory());
        let proofs = Arc::new(KeptProofs::new(id, common.witness.clone()));
        let epochs = Arc::new(KeptEpoch::new(id, common.witness.clone()));
        Self {
            id,
            name: name.to_owned(),
            common,
            skew_us: Arc::new(AtomicI64::new(0)),
            state: Mutex::new(State {
                life: None,
                disk,
                index,
                ledgers: Ledgers::new(),
                proofs,
                epochs,
                incarnation: FIRST_INCARNATION,
                durable: BTreeMap::new(),
                rotten: None,
                lives: 0,
                slow: Duration::ZERO,
            }),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the log and starts the replica; returns when the node serves, or is being repaired.
    ///
    /// # Errors
    /// The log cannot be opened or is damaged although no bit has flipped, or the group does not start.
    pub async fn start(&self) -> Result<(), String> {
        let (scope, parts) = {
            let mut state = self.state();
            if state.life.is_some() {
                return Ok(());
            }
            state.lives += 1;
            let life = self.open(&mut state)?;
            let parts = self.parts(&mut state, &life)?;
            let scope = life.scope.clone();
            state.life = Some(life);
            (scope, parts)
        };
        let starting = scope.spawn(async move {
            let settled = settle_groups(parts.log.clone(), parts.topology.cluster.groups).await;
            settled.map_err(|error| error.to_string())?;
            logs::resume(&parts.log, parts.node_id, &*parts.epochs).await?;
            Replica::start(parts).await.map_err(|error| error.to_string())
        });
        let replica = match starting.await {
            Ok(started) => started.map_err(|why| format!("{}: it does not start: {why}", self.name))?,
            // The node was killed while it was starting.
            Err(error) if error.is_cancelled() => return Ok(()),
            Err(error) => return Err(format!("{}: starting: {error}", self.name)),
        };
        let is_present = {
            let mut state = self.state();
            let life = state.life.as_mut().filter(|life| Arc::ptr_eq(&life.scope, &scope));
            life.map(|life| life.replica = Some(replica.clone())).is_some()
        };
        if is_present {
            self.serve(&scope, &replica);
        }
        Ok(())
    }

    /// Makes the node reachable, starts its maintenance tasks, and follows the state of its group.
    fn serve(&self, scope: &Arc<Scope>, replica: &Arc<Replica>) {
        let door = Door { scope: scope.clone(), replica: replica.clone() };
        self.common.net.open(self.id, door);
        for group in self.common.groups() {
            let (common, scope, replica) = (self.common.clone(), scope.clone(), replica.clone());
            let standing = Standings { id: self.id, group, common, scope: scope.clone(), replica };
            standing.tell();
            scope.spawn(standing.follow());
        }
        let replica = replica.clone();
        for task in replica.upkeep() {
            scope.spawn(task);
        }
        if self.common.takes_over {
            scope.spawn(fence::open(replica.clone()));
            scope.spawn(fence::heed(replica.clone()));
            scope.spawn(fence::announce(replica.clone()));
            scope.spawn(async move {
                loop {
                    sleep(GREETING_PAUSE).await;
                    drop(greet_own(&replica).await);
                }
            });
        }
    }

    fn open(&self, state: &mut State) -> Result<Life, String> {
        let seed = mix(self.common.seed, self.id, state.lives);
        let fail = |why: String| format!("{}: {why}", self.name);
        let trace = self.common.net.trace_handle();
        let disk = PacedDisk::new(&self.name, state.disk.clone(), Durable::default(), seed, trace.clone());
        disk.slow_down(state.slow);
        let mut options = self.common.log_options.clone();
        let id = u128::from(self.common.seed) << 64 | u128::from(state.incarnation << 32 | self.id);
        options.store = Some(StoreId(id.to_be_bytes()));
        let (log, driver, report) = SegmentLog::open_stepped(Box::new(disk.clone()), options)
            .map_err(|error| fail(format!("the log cannot be opened: {error}")))?;
        let findings: Vec<String> = report.findings.iter().map(|found| found.verdict.to_string()).collect();
        trace.event(format_args!("{} finds {findings:?}", self.name));
        state.ledgers.clear();
        for group in self.common.groups() {
            self.recover(state, group, (&log, disk.of_group(group))).map_err(fail)?;
        }
        let scope = Scope::new(seed);
        scope.spawn(drive(driver, disk.clone(), self.common.begun));
        Ok(Life { scope, log, disk, failing: Arc::default(), replica: None })
    }

    /// Shows the witness what recovery has found of a group, and drops an index that does not fit.
    fn recover(
        &self,
        state: &mut State,
        group: u32,
        (log, disk): (&SegmentLog, PacedDisk),
    ) -> Result<(), String> {
        let is_damaged = log.is_damaged(group) || log.unsettled_batches() > 0;
        let mut lost = log.lost(group);
        if is_damaged && state.rotten.is_none() {
            return Err(format!("after a crash without rot the log of group {group} is damaged: {lost:?}"));
        }
        if log.unsettled_batches() > 0 && !log.groups().contains(&group) {
            // The replica will be told that this group may have been in the data that was lost with its tables.
            lost = vec![LostRecord::Tail { after: None }, LostRecord::Vote];
        }
        let durable = state.durable.entry(group).or_default().followed_by(recovered(log, group, &lost));
        self.common.net.trace().event(format_args!(
            "{} recovers {} entries of group {group}, vote {:?}, lost {lost:?}",
            self.name,
            durable.terms.len(),
            durable.vote
        ));
        disk.recovered(durable.clone());
        let kept = state.proofs.kept(group);
        self.common.witness.started((group, self.id), disk, &durable, &lost, kept.as_ref());
        if log.is_damaged(group) {
            return Ok(());
        }
        match Group::index_fit(group, &state.index, log) {
            IndexFit::Fits(ledger) => drop(state.ledgers.insert(group, ledger)),
            // As in the server: the log has lost flushed data, and only rot that looks exactly like a torn write may cause that.
            IndexFit::Ahead(applied) if state.rotten.is_none() => {
                return Err(format!(
                    "the index is ahead of the log: group {group} applied through {applied}"
                ));
            }
            IndexFit::Ahead(_) | IndexFit::Unreadable => {
                state.index = Arc::new(Index::in_memory());
                state.ledgers.clear();
            }
        }
        Ok(())
    }

    fn parts(&self, state: &mut State, life: &Life) -> Result<Parts, String> {
        let (common, disk) = (&self.common, life.disk.clone());
        let topology = Truth::new(Path::new(""), Topology::clone(&common.topology), None, false);
        let carrier = SimCarrier {
            node: self.id,
            net: common.net.clone(),
            witness: common.witness.clone(),
            epochs: state.epochs.clone(),
            incarnation: state.incarnation,
            silence: Duration::from_millis(common.topology.timing().election_max_ms * 5),
        };
        let (begun, skew_us) = (common.begun, self.skew_us.clone());
        let reports = Arc::new(Told {
            name: self.name.clone(),
            trace: common.net.trace_handle(),
            witness: common.witness.clone(),
            failing: life.failing.clone(),
        });
        let failed = reports.clone();
        life.log.on_failure(Box::new(move |error| failed.fail(error.to_string())));
        Ok(Parts {
            node_id: self.id,
            name: self.name.clone(),
            incarnation: state.incarnation,
            topology: topology.map_err(|error| format!("{}: {error}", self.name))?,
            log: life.log.clone(),
            index: state.index.clone(),
            ledgers: std::mem::take(&mut state.ledgers),
            proofs: state.proofs.clone(),
            peers: Transport::Carried(Arc::new(carrier)),
            clock: Arc::new(move || {
                let elapsed_us = i64::try_from(begun.elapsed().as_micros()).unwrap_or(i64::MAX);
                EPOCH_US + elapsed_us + skew_us.load(Ordering::Relaxed)
            }),
            free_bytes: Arc::new(move || disk.free_bytes()),
            reports,
            epochs: state.epochs.clone(),
        })
    }

    /// Ends the node immediately. `loss` says what happens to data that was not durable. If the node is down already, only its disk
    /// is affected: after a mere kill, writes may still wait there for their flush.
    pub fn kill(&self, loss: PowerLoss) {
        let mut state = self.state();
        let seed = mix(self.common.seed, self.id + 1_000, state.lives);
        let Some(life) = state.life.take() else {
            state.disk = after(&state.disk, seed, loss);
            return;
        };
        self.common.net.shut(self.id);
        life.scope.end();
        state.epochs.killed();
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
        let state = self.state();
        let disk = state.life.is_none().then(|| state.disk.clone())?;
        let log = ClosedLog::read_disk(Box::new(disk)).ok()??;
        Some(OldLog { node_id: self.id, name: self.name.clone(), incarnation: state.incarnation, log })
    }

    /// Begins a new, empty data directory. Only while the node is down.
    pub fn wipe(&self) {
        let mut state = self.state();
        if state.life.is_none() {
            state.incarnation += 1;
            (state.durable, state.rotten) = (BTreeMap::new(), None);
            state.disk = SimDisk::new(mix(self.common.seed, self.id + 2_000, state.incarnation));
            state.index = Arc::new(Index::in_memory());
            state.proofs = Arc::new(KeptProofs::new(self.id, self.common.witness.clone()));
            state.epochs = Arc::new(KeptEpoch::new(self.id, self.common.witness.clone()));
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
                state.flushed().await;
                sleep(takes).await;
                let written = state.finish_checkpoint().is_ok();
                trace.event(format_args!("{name} has checkpointed {applied} of group {number}: {written}"));
            });
        }
    }

    /// Pauses all tasks of the node, or resumes them.
    pub fn pause(&self, held: bool) {
        let scope = self.state().life.as_ref().map(|life| life.scope.clone());
        let Some(scope) = scope else { return };
        if held {
            scope.hold();
        } else {
            scope.release();
        }
    }

    /// Shifts the node's wall clock.
    pub fn skew(&self, by_us: i64) {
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

/// A group's data that recovery has found on the disk.
fn recovered(log: &SegmentLog, group: u32, lost: &[LostRecord]) -> Durable {
    let state = log.state(group);
    let last = state.last.map_or(0, |last| last.index);
    // The term of a lost entry may be known.
    let is_lost =
        |index| lost.iter().any(|lost| matches!(*lost, LostRecord::Entry { index: at, .. } if at == index));
    let there = (0..=last).filter(|index| !is_lost(*index));
    let terms = there.filter_map(|index| log.point(group, index).map(|point| (index, point.term))).collect();
    let vote = state.vote.as_ref().and_then(|bytes| decode_vote(bytes).ok());
    let vote = vote.map(|vote| (0, vote.leader_id.term, vote.leader_id.voted_for));
    Durable { terms, vote, ..Durable::default() }
}

#[cfg(test)]
mod tests {
    use tercet_storage::disk::{AlignedBuffer, BLOCK_BYTES, SegmentWrite, Wait};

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
