//! One Raft group on this node: starts it, proposes to it, stops it.
//!
//! `peer` answers the other nodes, `read` determines up to which index a reader may see, `leadership` tracks and moves the
//! leadership, and `standing` starts an election when the group has no leader.
//!
//! Invariant: a command is proposed only if the disk has room for it and its placement can be reached.

mod agreement;
mod copying;
mod intake;
mod leadership;
mod lookup;
mod membership;
mod peer;
mod placed;
mod proof;
mod quorum;
mod reach;
mod read;
mod recent;
mod record_placed;
mod regime;
mod seats;
mod standing;
mod status;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::errors::RaftError;
use openraft::{Config, SnapshotPolicy};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::Timing;
use tercet_storage::index::Index;
use tercet_storage::{LogPoint, SegmentLog};

use agreement::Compared;
use intake::Intake;
pub use leadership::Leadership;
use lookup::Lookup;
pub use membership::{MemberChange, Members};
pub use read::NoReadPoint;
use recent::RecentProposals;
pub use regime::RegimeNote;
use seats::Seats;
use standing::Contact;

use super::burden::Burden;
use super::gate::{Gate, GateParams};
use super::log_store::LogStore;
use super::network::NetworkFactory;
use super::params::GroupParams;
use super::proposer::{Proposed, Proposer};
use super::runtime::{self, watch};
use super::state_machine::{GroupState, StateMachine, watch_flushes};
use super::times::Times;
use super::types::Raft;
use crate::epoch::Epoch;
use crate::keys::SledKeys;
use crate::ledger::{CheckpointTurn, Command, Ledger, LedgerError, Outcome, PreparedCommand};
use crate::placement::{Agreement, Lag, Watermarks};
use crate::proof::{Proof, ProofGate};

/// Maximum number of entries in one append request. The log store bounds its bytes.
const ENTRIES_PER_REQUEST_MAX: u64 = 256;
/// Maximum number of entries that openraft appends in one call.
const ENTRIES_PER_APPEND_MAX: u64 = 1_024;
/// How often a recovering group is checked.
const RECOVERY_LOOK: Duration = Duration::from_secs(5);

/// Why a group does not start.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The checkpointed state cannot be restored.
    #[error("group {group}: {source}")]
    State {
        /// The group.
        group: u32,
        /// What is wrong.
        source: LedgerError,
    },
    /// openraft has failed.
    #[error("group {group}: {why}")]
    Raft {
        /// The group.
        group: u32,
        /// What it said.
        why: String,
    },
}

/// How a group's index compares with its log.
pub enum IndexFit {
    /// The log holds the last applied entry. [`Group::start`] takes the state, so that the index is read only once.
    Fits(Box<Ledger>),
    /// The log lacks the last applied entry. The index was applied through this position, and the log had flushed it then.
    Ahead(u64),
    /// The index cannot be read.
    Unreadable,
}

/// What all groups of a node have in common.
#[derive(Clone, Default)]
pub(crate) struct Shared {
    pub(crate) burden: Arc<Burden>,
    recent: Arc<RecentProposals>,
}

/// A running group.
pub struct Group {
    params: GroupParams,
    raft: Raft,
    store: LogStore,
    state: Arc<GroupState>,
    gate: Arc<Gate>,
    proposer: Proposer,
    leadership: watch::Sender<Leadership>,
    contact: Contact,
    compared: Compared,
    intake: Intake,
    lookup: Arc<Lookup>,
    pub(crate) recent: Arc<RecentProposals>,
    /// A membership without this node, as reported by other nodes.
    removal: Mutex<Option<quorum::Removal>>,
    /// The node is stopping: it must not become the leader any more.
    leaving: AtomicBool,
    /// The newest term for which another node has asked for votes.
    asked_term: AtomicU64,
    /// Held while the membership changes.
    changing: Arc<tokio::sync::Mutex<()>>,
    regime: Arc<watch::Sender<RegimeNote>>,
    /// When each index first appeared in the log, while this node leads.
    lag: Mutex<Lag>,
    began: tokio::time::Instant,
    proof_gate: Mutex<ProofGate>,
    /// The newest proof tuple that may be kept.
    proof: watch::Sender<Option<Proof>>,
    recovered: watch::Sender<bool>,
    /// The nodes' locations and leadership ranks in the current topology.
    seats: RwLock<Seats>,
    /// Version of the cluster's topology in this group's state; group 0 only.
    topology_version: Arc<watch::Sender<u64>>,
    /// Set when Raft has stopped, or a task that the group needs: the reason.
    stopped: watch::Sender<Option<String>>,
}

/// For how long after an acknowledgement a follower needs no heartbeat. 0: it gets every one.
///
/// The gap between two heartbeats grows by this time, and must stay shorter than any election time-out: openraft refuses to start
/// otherwise.
fn heartbeat_spared_ms(timing: Timing) -> u64 {
    timing.heartbeat_ms.min(timing.election_min_ms.saturating_sub(timing.heartbeat_ms) / 2)
}

fn config(cluster_name: &str, timing: Timing) -> Config {
    Config {
        cluster_name: cluster_name.to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        max_payload_entries: ENTRIES_PER_REQUEST_MAX,
        max_append_entries: Some(ENTRIES_PER_APPEND_MAX),
        heartbeat_min_interval: Some(heartbeat_spared_ms(timing)),
        // Units and segments together are the whole log: docs/contributors/design-storage.md.
        snapshot_policy: SnapshotPolicy::Never,
        replication_lag_threshold: u64::MAX,
        // `standing` starts every election. openraft's fixed timer would interrupt those that wait for a slow disk.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A former leader that restarts waits for `standing`, too.
        enable_leader_restore: Some(false),
        // `burden` decides that: openraft would silence a leader whose followers are busy for one lease.
        quorum_loss_probe_interval: None,
        // Backoff must stay short: a follower that comes back should catch up at once.
        backoff: Some("50ms 100ms 200ms ..500ms".into()),
        ..Config::default()
    }
}

impl Group {
    /// Compares the index with the log. An unreadable index is rebuilt. If the index is ahead, the log has lost entries: a
    /// checkpoint only covers flushed ones. An index that has lost a table still fits, and is [marked](crate::keys::lost_tables).
    #[must_use]
    pub fn index_fit(group: u32, index: &Arc<Index>, log: &SegmentLog) -> IndexFit {
        let Ok(ledger) = Ledger::restore(group, Arc::new(SledKeys(index.clone()))) else {
            return IndexFit::Unreadable;
        };
        if let Some((files, why)) = index.tables().zip(ledger.tables().lost()) {
            files.mark_lost(group, why);
        }
        let is_held = |(term, applied)| match log.point(group, applied) {
            Some(point) => point.term == term,
            // The term of a purged entry is unknown while its unit is being repaired.
            None => log.state(group).purged.is_some_and(|purged| purged.index >= applied),
        };
        match ledger.applied() {
            Some(last) if !is_held(last) => IndexFit::Ahead(last.1),
            _ => IndexFit::Fits(Box::new(ledger)),
        }
    }

    /// Starts Raft with the group's state. `restored` is what [`Group::index_fit`] has read; without it, the index is read again. If it has
    /// lost a table, the whole log is replayed here.
    ///
    /// # Errors
    /// The state cannot be restored, or openraft does not start.
    pub async fn start(params: GroupParams, restored: Option<Box<Ledger>>) -> Result<Arc<Self>, GroupError> {
        Self::start_boxed(params, restored, Shared::default()).await
    }

    /// Like [`Group::start`], for one of a node's groups. Keeps openraft's core out of the callers' crates (docs/contributors/architecture.md, "Build time").
    #[inline(never)]
    pub(crate) fn start_boxed(
        params: GroupParams,
        restored: Option<Box<Ledger>>,
        shared: Shared,
    ) -> BoxFuture<'static, Result<Arc<Self>, GroupError>> {
        Box::pin(Self::start_raft(params, restored, shared))
    }

    async fn start_raft(
        params: GroupParams,
        restored: Option<Box<Ledger>>,
        Shared { burden, recent }: Shared,
    ) -> Result<Arc<Self>, GroupError> {
        let group = params.group;
        let (flushes, flushed) = watch_flushes(&params.log);
        let (index, log) = (params.index.clone(), params.log.clone());
        // Reading a large checkpoint takes a while and must not block the runtime.
        let restored =
            runtime::run_blocking(move || GroupState::for_start(group, restored, (index, log), flushed));
        let state = restored
            .await
            .map_err(|error| GroupError::Raft { group, why: error.to_string() })?
            .map_err(|source| GroupError::State { group, source })?;
        let held = params.log.state(group);
        // A group without entries and without a vote cannot have lost applied entries.
        let is_new = held.last.is_none() && held.vote.is_none();
        let lost_after = Duration::from_millis(params.timing.election_max_ms.saturating_mul(3));
        let gate = Arc::new(Gate::new(GateParams {
            node_id: params.node_id,
            group,
            log: params.log.clone(),
            voters: params.voters.clone(),
            contact_lost_after: lost_after,
            clock: params.clock.clone(),
            policy: params.geo_policy.clone(),
            is_alone: params.is_alone,
        }));
        let regime = Arc::new(watch::Sender::new(RegimeNote::default()));
        let (told, regime_told) = (gate.clone(), regime.clone());
        let times = Arc::new(Times::new(gate.clone()));
        let times_told = times.clone();
        let topology_version = Arc::new(watch::Sender::new(0));
        let (topology_told, told_version) = (topology_version.clone(), AtomicU64::new(0));
        let (told_policy, first_policy) = (AtomicU64::new(0), params.geo_policy.clone());
        // The cluster that the record of the node's epoch names. None: it is the first epoch.
        let opened_by = params.epochs.state().record.map(|record| record.cluster_id);
        let (was_alone, epoch, told_alone) =
            (params.is_alone, params.epoch, AtomicBool::new(params.is_alone));
        let has_odd_names = Arc::new(AtomicBool::new(false));
        let odd_told = has_odd_names.clone();
        let lookup = Arc::<Lookup>::default();
        let lookup_told = lookup.clone();
        state.observe(move |ledger| {
            odd_told.store(ledger.has_odd_names(), Ordering::Release);
            let version = ledger.cluster().map_or(0, |cluster| cluster.version);
            if told_version.swap(version, Ordering::Relaxed) != version {
                topology_told.send_replace(version);
            }
            let ruled = ledger.policies().in_force();
            let ruled_at = ruled.map_or(0, |ruling| ruling.index);
            if told_policy.swap(ruled_at, Ordering::Relaxed) != ruled_at {
                told.follow_policy(ruled.map_or(&first_policy, |ruling| &ruling.policy).clone());
            }
            let has_reached = own_epoch(ledger, opened_by) >= epoch;
            let is_alone = was_alone && (!has_reached || ledger.is_alone());
            if told_alone.swap(is_alone, Ordering::Relaxed) != is_alone {
                told.follow_alone(is_alone);
            }
            told.learn(Watermarks { city: ledger.city_watermark(), geo: ledger.geo_watermark() });
            let degraded_since = ledger.regime().degraded().map(|degraded| degraded.since_index);
            told.follow_regime(degraded_since, ledger.applied().map_or(0, |(_, index)| index));
            times_told.follow_regime(
                ledger.regime().degraded().map(|degraded| (degraded.since_index, degraded.elapsed_ms)),
            );
            regime_told.send_if_modified(|known| known.follow(ledger));
            // Last, so that no request is let in before the gate knows the epoch's rules.
            lookup_told.on_applied(ledger, epoch == Epoch::FIRST.number || has_reached);
        });
        let flush_gate = gate.clone();
        let on_flush = Arc::new(move |index| {
            flushes.send_replace(index);
            flush_gate.local_flushed(index);
        });
        let store = LogStore::new(params.log.clone(), group, on_flush).for_applying(state.applied());
        let network = NetworkFactory::new(params.peers.clone(), group, gate.clone(), params.log.clone())
            .checking_quorum(Duration::from_millis(params.timing.election_max_ms), burden.clone());
        let metrics = network.metrics();
        let raft_error = |why: String| GroupError::Raft { group, why };
        let config = Arc::new(
            config(&params.cluster_name, params.timing)
                .validate()
                .map_err(|error| raft_error(error.to_string()))?,
        );
        let turn = CheckpointTurn::of_node(params.node_id);
        let machine =
            StateMachine::for_start(state.clone(), turn, has_epoch_moved(&params)).reading(store.clone());
        let raft = match Raft::new(params.node_id, config, network, store.clone(), machine).await {
            Ok(raft) => raft,
            Err(error) => {
                close(&state).await;
                return Err(raft_error(error.to_string()));
            }
        };
        metrics.get_or_init(|| raft.metrics());
        state.set_started();
        let (proposer, proposing) =
            Proposer::with_hint(&params, (raft.clone(), state.clone()), (gate.clone(), times), has_odd_names);
        let leadership = watch::Sender::new(Leadership::default());
        let proofs = params.proofs.clone();
        let seats = RwLock::new(Seats::of(&params));
        let this = Arc::new(Self {
            seats,
            topology_version,
            params,
            raft,
            store,
            state,
            gate,
            proposer,
            leadership,
            contact: Contact::new(burden),
            compared: Compared::default(),
            intake: Intake::new(),
            lookup,
            recent,
            removal: Mutex::default(),
            leaving: AtomicBool::new(false),
            asked_term: AtomicU64::new(0),
            changing: Arc::default(),
            regime,
            lag: Mutex::default(),
            began: tokio::time::Instant::now(),
            proof_gate: Mutex::new(ProofGate::new(proofs.kept(group))),
            proof: watch::Sender::new(None),
            recovered: watch::Sender::new(is_new),
            stopped: watch::Sender::new(None),
        });
        this.spawn(proposing);
        this.clone().follow_leadership();
        this.clone().stand_when_needed();
        this.clone().follow_recovery();
        this.clone().follow_regime();
        this.clone().follow_proof(proofs);
        Ok(this)
    }

    /// Starts a task that the group cannot do without. If it panics, the group ends, and with it the node.
    fn spawn(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        // A weak reference, because the proposer's task ends when the group is gone.
        let group = Arc::downgrade(self);
        runtime::spawn(runtime::vital(task, move || {
            if let Some(group) = group.upgrade() {
                group.stopped.send_replace(Some(runtime::PANICKED.into()));
            }
        }));
    }

    /// The group's number.
    #[inline]
    #[must_use]
    pub fn id(&self) -> u32 {
        self.params.group
    }

    /// The id of the node that this replica runs on.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.params.node_id
    }

    /// Read access to the replicated state.
    #[inline]
    #[must_use]
    pub fn state(&self) -> &GroupState {
        &self.state
    }

    /// The gate.
    #[must_use]
    pub fn gate(&self) -> &Gate {
        &self.gate
    }

    /// Proposes a command. Returns when it is applied and placed.
    pub async fn propose(&self, command: Arc<PreparedCommand>) -> Proposed {
        if !self.is_opened() && !command.opens_epoch() {
            return Proposed::NotLeader(None);
        }
        self.proposer.propose(command).await
    }

    /// Waits until the commands that have been given to the proposer so far are applied, placed or not.
    pub async fn until_queue_applied(&self) {
        self.proposer.until_queue_applied().await;
    }

    /// Proposes a command of an operator, and returns when it is applied and placed.
    ///
    /// # Errors
    /// The refusal that it was applied with; NO_LEADER, OUTCOME_UNKNOWN.
    pub async fn carry_out(&self, command: &Command) -> Result<(), Refusal> {
        match self.propose(Arc::new(PreparedCommand::new(command)?)).await {
            Proposed::Done { outcome: Outcome::Refused(refusal), .. } | Proposed::Refused(refusal) => {
                Err(refusal)
            }
            Proposed::Done { .. } => Ok(()),
            Proposed::NotLeader(_) => Err(Refusal::new(Reason::NoLeader, "", "leadership has just moved")),
            Proposed::Unknown(why) => Err(Refusal::new(Reason::OutcomeUnknown, "", why)),
        }
    }

    /// Whether a command can be proposed now: this node's disk has room for it, and its class can be reached.
    ///
    /// # Errors
    /// REPLICAS_DIFFER; DISK_FULL, DISK_STALLED, OVERLOADED; PLACEMENT_UNREACHABLE, with what is missing.
    pub fn ensure_appendable(&self, command: &PreparedCommand) -> Result<(), Refusal> {
        if !self.is_opened() {
            return Err(recovering("the epoch that a takeover has fixed is about to begin"));
        }
        self.ensure_undisputed()?;
        self.params.room.ensure(&self.params.log)?;
        self.ensure_reachable(self.class_of(command)).map_err(|refusal| self.with_way_on(refusal))
    }

    /// The position of a journal's entry in the log. None if there is no such entry.
    #[must_use]
    pub fn point_of(&self, journal: &str, seq: u64) -> Option<LogPoint> {
        let mark = self.state.ledger().locate(journal, seq).ok()??;
        self.params.log.point(self.params.group, mark.log_index)
    }

    /// Whether everything that had been applied before a restart is applied again. Local reads wait for this.
    #[must_use]
    pub fn is_recovered(&self) -> bool {
        *self.recovered.borrow()
    }

    fn follow_recovery(self: Arc<Self>) {
        self.clone().spawn(async move {
            while !self.is_recovered() {
                match self.raft.wait_for_recovery(Some(RECOVERY_LOOK)).await {
                    Ok(_) => drop(self.recovered.send_replace(true)),
                    Err(openraft::metrics::WaitError::Timeout(..)) => {}
                    Err(_) => return,
                }
            }
        });
    }

    /// Whether this group has ever had a membership here.
    pub async fn is_initialized(&self) -> bool {
        // A task of its own: if its caller went away, openraft would log an error.
        let raft = self.raft.clone();
        let answer = runtime::spawn(async move { raft.is_initialized().await });
        answer.await.is_ok_and(|answer| answer.unwrap_or(true))
    }

    /// Forms the group with its first voters. Does nothing if the group is formed already.
    ///
    /// # Errors
    /// openraft refused.
    pub async fn initialize(&self, voters: &[u64]) -> Result<(), GroupError> {
        let members: BTreeMap<u64, ()> = voters.iter().map(|id| (*id, ())).collect();
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(openraft::errors::InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(GroupError::Raft { group: self.params.group, why: error.to_string() }),
        }
    }

    /// Writes a checkpoint and stops.
    pub async fn shutdown(&self) {
        self.store.stop_waiting();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(group = self.params.group, %error, "Raft did not stop cleanly");
        }
        self.gate.demote(u64::MAX);
        self.last_checkpoint().await;
        close(&self.state).await;
    }

    /// Has a checkpoint written in the background if one is due. Applying does that, too.
    pub fn checkpoint_if_due(&self) {
        self.state.checkpoint_if_due(CheckpointTurn::of_node(self.params.node_id));
    }

    async fn last_checkpoint(&self) {
        // The directory of a failed log may have been moved away, and a checkpoint would make another in its place.
        if self.state.is_closed() || self.params.log.failure().is_some() {
            return;
        }
        if matches!(self.agreement(), Agreement::Outvoted(_)) {
            // This state is known to be wrong, so it is not kept. The next start rebuilds it from the log, as far as it can.
            return;
        }
        self.state.flushed().await;
        let state = self.state.clone();
        match runtime::run_blocking(move || state.checkpoint()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(group = self.params.group, %error, "no last checkpoint"),
            Err(error) => tracing::warn!(group = self.params.group, %error, "no last checkpoint"),
        }
    }
}

/// The epoch that a log has reached. A restored one begins with the takeovers of another cluster.
fn own_epoch(ledger: &Ledger, cluster_id: Option<[u8; 16]>) -> u64 {
    cluster_id.map_or_else(|| ledger.epoch(), |id| ledger.epoch_in(id))
}

/// Tells whether the node has pledged to a takeover, or has gone through one, from now on. Then the takeover starts the group.
fn has_epoch_moved(params: &GroupParams) -> Box<dyn Fn() -> bool + Send + Sync> {
    let epochs = params.epochs.clone();
    let place = move || {
        let state = epochs.state();
        (state.epoch, state.standing, state.ballot)
    };
    let first = place();
    Box::new(move || place() != first)
}

/// Leaves the group's rows and tables to whoever starts or replaces it next.
async fn close(state: &Arc<GroupState>) {
    let state = state.clone();
    // A panic there has been logged.
    drop(runtime::run_blocking(move || state.close()).await);
}

fn recovering(why: &str) -> Refusal {
    Refusal::new(Reason::Recovering, "", why)
}

#[cfg(test)]
mod tests {
    mod node;

    use tercet_proto::topology::Topology;

    use super::*;

    /// Regression: openraft refused timings that the topology's check accepts. After a power cut no node started again, and no command
    /// could mend it, because all of them need a node.
    #[test]
    fn openraft_takes_every_timing_that_a_topology_may_have() {
        let default =
            Topology::parse(include_str!("../../../../topology.toml")).expect("the default topology");
        let choices =
            [None, Some(2), Some(3), Some(40), Some(90), Some(122), Some(150), Some(200), Some(120_000)];
        let mut accepted = 0;
        for rtt_ms in [0.5, 30.0, 300.0, 10_000.0] {
            for heartbeat_ms in choices {
                for election_min_ms in choices.into_iter().chain([heartbeat_ms.map(|ms| ms + 1)]) {
                    for election_max_ms in choices.into_iter().chain([election_min_ms.map(|ms| ms + 1)]) {
                        let mut topology = default.clone();
                        topology.timing.rtt_ms.values_mut().for_each(|ms| *ms = rtt_ms);
                        topology.timing.heartbeat_ms = heartbeat_ms;
                        topology.timing.election_min_ms = election_min_ms;
                        topology.timing.election_max_ms = election_max_ms;
                        if topology.validate().is_ok() {
                            accepted += 1;
                            let timing = topology.timing();
                            let taken = config("c", timing).validate();
                            assert!(taken.is_ok(), "{timing:?}: {taken:?}");
                        }
                    }
                }
            }
        }
        assert!(accepted > 100, "{accepted} timings were tried");
    }
}
