//! A replica: a node without its ports. It has the node's Raft groups over one log and one index, and the tasks that maintain them.
//!
//! Production adds ports and connections (`tercet_server::node::Node`); a simulation runs the replica alone.
//!
//! | file | purpose |
//! |---|---|
//! | `groups` | the groups, each running or quarantined |
//! | `disk` | monitors the free space on the disk |
//! | `leadership` | reports the leader, and moves leadership to the preferred zone |
//! | `probes`, `promptness` | measures the lines to the other voters; tells which voters are slow |
//! | `level` | keeps group 0 at a level at which nodes run; refuses requests that need a higher one |
//! | `regime` | reports the regime of the remote site |
//! | `scrub`, `repair` | searches for rot; restores damaged records from the peers |
//! | `archive` | moves the log into units, and purges it |
//! | `tables` | merges the tables of keys, and loads their filters |
//! | `background` | does the steps of `scrub` and `tables` on blocking threads |
//! | `copy` | copies a group's files from another node instead of applying its whole history |
//! | `compare` | checks that the replicas of a group hold the same entries |
//! | `cursor` | finds a journal's entries in the log |
//! | `days`, `build_days` | the frozen business dates that this node has computed; computes them |
//! | `search`, `build_search` | the index of references and accounts; keeps it up to date |
//! | `pace` | lets the building of both yield to appends |
//! | `hold_timeouts`, `burst` | voids the holds whose time-out has passed; tells whether very many have |
//! | `guards` | whether a recovery is open |
//! | `epochs` | the node's state in its epoch |
//! | `original` | recognises the part of a restored log that another cluster has written |
//!
//! Invariants: peers, time, free space and the receiver of events are passed in, so this module does not depend on gRPC or
//! the wall clock, and has files only if it is given a folder for them; a group that has lost records does not take part until it is repaired.

pub mod archive;
mod background;
mod build_days;
mod build_search;
mod burst;
pub mod compare;
pub mod convert;
pub mod copy;
pub mod cursor;
pub mod days;
pub mod disk;
pub mod epochs;
pub mod exposure;
pub mod groups;
mod guards;
mod hold_timeouts;
pub mod leadership;
mod level;
pub mod original;
mod pace;
pub mod probes;
mod promptness;
pub mod regime;
pub mod repair;
pub mod scrub;
pub mod search;
pub mod tables;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use futures::future::{BoxFuture, join_all};
use tercet_datadir::rows::checkpointed_voters;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::topology::{DegradedBudget, Durability, GeoRegime, Membership, Topology};
use tercet_storage::index::Index;
use tercet_storage::{LogError, SegmentLog};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use self::days::Days;
use self::epochs::Epochs;
use self::groups::{Groups, Held, Quarantine, Standing, held_by};
use self::scrub::Scrubbed;
use crate::access::Table;
use crate::clock::Clock;
use crate::epoch;
use crate::keys::lost_tables;
use crate::ledger::{AccessText, Ledger, Operation};
use crate::placement::{Budget, Electorate, Policy};
use crate::proof::ProofSink;
use crate::raft::group::{Group, GroupError, Shared};
use crate::raft::network::transport::Transport;
use crate::raft::params::GroupParams;
use crate::room::DiskRoom;
use crate::topology_truth::{Truth, places, planned_voters};

/// Receives a replica's events.
pub trait Reports: Send + Sync {
    /// An event of a group that operators should know about.
    fn event(&self, group: u32, kind: &str, message: String);
    /// The replica cannot continue, for this reason.
    fn fail(&self, why: String);
}

/// Returns the free bytes on the log's file system. None if the system does not report them.
pub type FreeBytes = Arc<dyn Fn() -> Option<u64> + Send + Sync>;

/// States of groups, restored from the index.
pub type Ledgers = BTreeMap<u32, Box<Ledger>>;

/// The components of a replica.
pub struct Parts {
    /// The node's id.
    pub node_id: u64,
    /// The node's name.
    pub name: String,
    /// The number of the node's data directory.
    pub incarnation: u64,
    /// The topology in force.
    pub topology: Truth,
    /// The node's log. [`settle_groups`] must have run on it.
    pub log: SegmentLog,
    /// The node's index.
    pub index: Arc<Index>,
    /// The states of groups that were restored from the index already.
    pub ledgers: Ledgers,
    /// Stores the proof tuples of leaders in other sites.
    pub proofs: Arc<dyn ProofSink>,
    /// The connections to the other nodes.
    pub peers: Transport,
    /// The leader's clock for `recorded_at`.
    pub clock: Clock,
    /// Measures the free space on the node's disk.
    pub free_bytes: FreeBytes,
    /// Receives the replica's events.
    pub reports: Arc<dyn Reports>,
    /// Stores the node's state in its epoch.
    pub epochs: Arc<dyn epoch::Keeper>,
}

/// A node without its ports; see the module's description.
pub struct Replica {
    /// The node's name.
    pub name: String,
    /// The topology in force.
    pub topology: Truth,
    /// The common parameters of all groups. [`Replica::params_of`] adds those of a single group.
    pub params: GroupParams,
    /// The node's state in its epoch.
    pub epochs: Epochs,
    /// The node's Raft groups.
    pub groups: Groups,
    /// When the replica started.
    pub started: Instant,
    /// Set first when the node is about to stop. It still serves requests, but does not attract new callers, and gives away the
    /// leadership of all groups together.
    pub leaving: watch::Sender<bool>,
    /// The scrubber's results.
    pub scrubbed: watch::Sender<Scrubbed>,
    /// Changes whenever rot is found while the node runs.
    damaged: crate::raft::runtime::watch::Sender<u64>,
    /// The frozen business dates that this node has computed.
    pub days: Arc<Days>,
    /// The indexes of references and accounts.
    pub search: search::Indexes,
    /// By node: where the logs of fenced nodes end, as each has said last. This node is among them if it is fenced.
    pub(crate) fenced_ends: parking_lot::Mutex<BTreeMap<u64, tercet_proto::v1::OldEnd>>,
    /// Held from the comparison of a salvage's report with its history until the report is recorded.
    pub recording_salvage: tokio::sync::Mutex<()>,
    copies: copy::Copies,
    probes: probes::Probes,
    hold_timers: hold_timeouts::HoldTimers,
    timeout_burst: parking_lot::Mutex<burst::Burst>,
    keep_local_days: OnceLock<u32>,
    access: OnceLock<watch::Receiver<Option<Arc<Table>>>>,
    /// See [`Replica::leader_changes`].
    leader_changes: AtomicU64,
    free_bytes: FreeBytes,
    reports: Arc<dyn Reports>,
}

impl Replica {
    /// Starts every group that has lost nothing. [`Replica::upkeep`] repairs the others.
    ///
    /// # Errors
    /// A group does not start although its log is intact.
    pub async fn start(parts: Parts) -> Result<Arc<Self>, GroupError> {
        Self::start_boxed(parts).await
    }

    #[inline(never)]
    fn start_boxed(parts: Parts) -> BoxFuture<'static, Result<Arc<Self>, GroupError>> {
        Box::pin(Self::start_groups(parts))
    }

    async fn start_groups(parts: Parts) -> Result<Arc<Self>, GroupError> {
        let Parts { topology, free_bytes, reports, epochs, mut ledgers, .. } = parts;
        let epoch = epochs.state();
        let params = GroupParams {
            group: 0,
            node_id: parts.node_id,
            name: parts.name.clone(),
            incarnation: parts.incarnation,
            log: parts.log,
            index: parts.index,
            peers: parts.peers,
            voters: planned_voters(&topology),
            known: places(&topology),
            rank: 1,
            rivals: Vec::new(),
            timing: topology.timing(),
            geo_policy: geo_policy(&topology.durability),
            epochs: epochs.clone(),
            epoch: epoch.epoch.number,
            is_alone: !epoch.lost_zones().is_empty(),
            clock: parts.clock,
            cluster_name: topology.cluster.name.clone(),
            room: Arc::new(DiskRoom::default()),
            proofs: parts.proofs,
        };
        let (mut standings, shared) = (Vec::new(), Shared::default());
        for group in 0..topology.cluster.groups {
            standings.push(match held_by(&epoch) {
                Some(held) => Standing::Held(held),
                None => {
                    begin(params.of_group(group, &topology), ledgers.remove(&group), shared.clone()).await?
                }
            });
        }
        let replica = Arc::new(Self {
            name: parts.name,
            topology,
            params,
            epochs: Epochs::new(epochs),
            groups: Groups::sharing(standings, shared),
            started: Instant::now(),
            leaving: watch::Sender::new(false),
            scrubbed: watch::Sender::default(),
            damaged: crate::raft::runtime::watch::Sender::new(0),
            days: Arc::default(),
            search: search::Indexes::default(),
            recording_salvage: tokio::sync::Mutex::default(),
            fenced_ends: parking_lot::Mutex::default(),
            copies: copy::Copies::default(),
            probes: probes::Probes::default(),
            hold_timers: hold_timeouts::HoldTimers::default(),
            timeout_burst: parking_lot::Mutex::default(),
            keep_local_days: OnceLock::new(),
            access: OnceLock::new(),
            leader_changes: AtomicU64::new(0),
            free_bytes,
            reports,
        });
        // A weak reference, because the replica owns the log.
        let damaged = Arc::downgrade(&replica);
        replica.log().on_rot(Box::new(move |_| {
            if let Some(replica) = damaged.upgrade() {
                replica.damaged.send_modify(|times| *times += 1);
            }
        }));
        let (damaged, tables) = (Arc::downgrade(&replica), replica.params.index.tables());
        let tell = move || {
            if let Some(replica) = damaged.upgrade() {
                replica.damaged.send_modify(|times| *times += 1);
            }
        };
        tables.inspect(|tables| tables.on_loss(Box::new(tell)));
        Ok(replica)
    }

    /// The background tasks that maintain the replica. Run them until the node stops.
    #[must_use]
    pub fn upkeep(self: &Arc<Self>) -> Vec<BoxFuture<'static, ()>> {
        let mut tasks: Vec<BoxFuture<'static, ()>> = vec![
            Box::pin(disk::watch(self.clone())),
            Box::pin(scrub::scrub(self.clone())),
            Box::pin(scrub::files::watch(self.clone())),
            Box::pin(repair::units::run(self.clone())),
            Box::pin(build_days::run(self.clone())),
            Box::pin(build_search::run(self.clone())),
            Box::pin(copy::tidy(self.clone())),
            Box::pin(tables::run(self.clone())),
            Box::pin(archive::run(self.clone())),
            Box::pin(archive::compress(self.clone())),
            Box::pin(probes::run(self.clone())),
        ];
        if let Some(days) = self.keep_local_days.get() {
            tasks.push(Box::pin(archive::offload::run(self.clone(), *days)));
        }
        for group in 0..self.groups.count() {
            tasks.push(Box::pin(repair::supervise(self.clone(), group)));
            tasks.push(Box::pin(compare::compare(self.clone(), group)));
            tasks.push(Box::pin(leadership::keep(self.clone(), group)));
            tasks.push(Box::pin(hold_timeouts::run(self.clone(), group)));
            tasks.push(Box::pin(convert::run(self.clone(), group)));
            tasks.push(Box::pin(regime::report(self.clone(), group)));
        }
        tasks
    }

    /// Keeps day files and search indexes in the folder `days` of this data directory. Otherwise they stay in memory.
    pub fn keep_days_in(&self, data_dir: &Path) {
        self.days.files.keep_in(data_dir.join("days"), self.log().key().cloned());
        self.search.keep_in(&data_dir.join("days"), self.log().key());
    }

    /// Says where the access table in force is announced.
    pub fn follow_access(&self, table: watch::Receiver<Option<Arc<Table>>>) {
        self.access.get_or_init(|| table);
    }

    /// The access table in force. None: there is none.
    pub fn access_table(&self) -> Option<Arc<Table>> {
        self.access.get()?.borrow().clone()
    }

    /// The access table as group 0 has applied it here.
    ///
    /// # Errors
    /// RECOVERING while this node cannot tell.
    pub fn stored_access(&self) -> Result<AccessText, Refusal> {
        let zero = self.group_zero()?;
        let ledger = zero.state().ledger();
        if self.is_original(&ledger) {
            return Err(Refusal::new(Reason::Recovering, "", "this node is still copying the log"));
        }
        Ok(ledger.access().clone())
    }

    /// The node's id.
    #[inline]
    #[must_use]
    pub fn id(&self) -> u64 {
        self.params.node_id
    }

    /// The node's log.
    #[inline]
    #[must_use]
    pub fn log(&self) -> &SegmentLog {
        &self.params.log
    }

    /// Whether the node's disk has room for entries.
    #[must_use]
    pub fn room(&self) -> &DiskRoom {
        &self.params.room
    }

    /// The parameters for starting one group, according to the current topology.
    #[must_use]
    pub fn params_of(&self, group: u32) -> GroupParams {
        let epoch = self.epochs.state();
        let is_alone = !epoch.lost_zones().is_empty();
        let (known, epoch) = (places(&self.topology), epoch.epoch.number);
        let voters = planned_voters(&self.topology);
        GroupParams { voters, known, epoch, is_alone, ..self.params.clone() }.of_group(group, &self.topology)
    }

    /// The voters of group 0 and the members of all groups that run here, as far as this node knows.
    #[must_use]
    pub fn membership(&self) -> Membership {
        let mut membership = Membership::default();
        for group in self.groups.running() {
            let members = group.members();
            membership.members.extend(members.voters.iter().chain(&members.learners));
            if group.id() == 0 {
                membership.voters = members.voters;
            }
        }
        membership
    }

    /// The topology in force without the nodes, zones and sites that are retired. This is what operators are shown.
    #[must_use]
    pub fn present_topology(&self) -> Topology {
        let members = self.membership().members;
        self.topology.without_retired(|id| members.contains(&id))
    }

    /// Stops all groups if the epoch demands it. Waiting clients are told that their outcome is unknown. When this returns, the
    /// logs do not change any more.
    pub async fn hold(&self) {
        if let Some(held) = held_by(&self.epochs.state()) {
            self.stop_groups(&held).await;
        }
    }

    async fn stop_groups(&self, held: &Held) {
        let running = self.groups.running();
        self.groups.hold(held);
        running.iter().for_each(|group| group.gate().demote(u64::MAX));
        join_all(running.iter().map(|group| group.shutdown())).await;
    }

    /// Starts all groups in the node's current epoch.
    ///
    /// # Errors
    /// A group does not start although its log is intact.
    pub async fn let_go(&self) -> Result<(), GroupError> {
        let why = format!("this node begins to take part in epoch {}", self.epochs.state().epoch.number);
        self.stop_groups(&Held { reason: Reason::Recovering, why, cause: None }).await;
        for group in 0..self.groups.count() {
            let _one_at_a_time = self.groups.starting(group).await;
            self.groups.let_go(group, begin(self.params_of(group), None, self.groups.shared.clone()).await?);
        }
        Ok(())
    }

    /// Returns a group by its number.
    ///
    /// # Errors
    /// GROUP_NOT_FOUND; RECOVERING while the group is quarantined here.
    #[inline]
    pub fn group(&self, group: u32) -> Result<Arc<Group>, Refusal> {
        self.groups.get(group)
    }

    /// Group 0, which keeps the cluster's own records.
    ///
    /// # Errors
    /// RECOVERING while the group is quarantined here.
    #[inline]
    pub fn group_zero(&self) -> Result<Arc<Group>, Refusal> {
        self.groups.get(0)
    }

    /// The group of a journal, or group 0 if that is unknown or does not run here.
    #[must_use]
    pub fn group_or_zero(&self, journal: &str) -> Option<Arc<Group>> {
        let zero = self.group_zero().ok()?;
        let mapped = if self.groups.count() > 1 { zero.mapped_group(journal) } else { None };
        Some(mapped.and_then(|group| self.group(group).ok()).unwrap_or(zero))
    }

    /// The voter sets whose majorities count in a group, as far as this node knows. For a group that does not run: those of its
    /// last checkpoint.
    #[must_use]
    pub fn electorate(&self, group: u32) -> Electorate {
        let checkpointed = |_| checkpointed_voters(&self.params.index, group);
        self.groups.get(group).map_or_else(checkpointed, |running| running.electorate())
    }

    /// The planned operation that is under way, as far as this node knows.
    #[must_use]
    pub fn operation(&self) -> Option<Operation> {
        let zero = self.group_zero().ok()?;
        let ledger = zero.state().ledger();
        let cluster = ledger.cluster().filter(|_| !self.is_original(&ledger))?;
        cluster.operations.running(ledger.epoch(), (self.params.clock)()).cloned()
    }

    /// A node's name, or its number if the topology does not have it.
    #[must_use]
    pub fn name_of(&self, id: u64) -> String {
        if id == 0 {
            return String::new();
        }
        self.topology.node_by_id(id).map_or_else(|| format!("#{id}"), |node| node.name.clone())
    }

    /// Reports an event.
    pub fn event(&self, group: u32, kind: &str, message: String) {
        self.reports.event(group, kind, message);
    }

    /// Reports that the node cannot continue, for this reason.
    pub fn fail(&self, why: String) {
        self.reports.fail(why);
    }
}

/// Starts a group, or quarantines it if it has lost records or a table, had better copy its index than replay, or needs a store.
async fn begin(
    params: GroupParams,
    restored: Option<Box<Ledger>>,
    shared: Shared,
) -> Result<Standing, GroupError> {
    let (log, index, group) = (params.log.clone(), params.index.clone(), params.group);
    let is_lost = || lost_tables(&index, group).is_some();
    let applied = restored.as_ref().map(|ledger| ledger.applied().map(|(_, index)| index));
    let may_copy = applied.is_some_and(|applied| copy::is_replay_long(&log, group, applied));
    let needs_store = |applied| archive::needs_store(&log, group, applied);
    if log.is_damaged(group)
        || is_lost()
        || applied.is_some_and(needs_store)
        || may_copy && !params.rivals.is_empty()
    {
        return Ok(Standing::Quarantined(Quarantine::default()));
    }
    let lacked_unit = repair::units::damaged(&log, group).is_some();
    let lacks_unit = || lacked_unit || repair::units::damaged(&log, group).is_some();
    match Group::start_boxed(params, restored, shared).await {
        Ok(running) => Ok(Standing::Running(running)),
        Err(error) if log.is_damaged(group) || is_lost() || lacks_unit() => {
            tracing::warn!(group, %error, "the start has found rot");
            Ok(Standing::Quarantined(Quarantine::default()))
        }
        Err(error) if applied.is_none() && needs_store(None) => {
            tracing::warn!(group, %error, "the start may have needed a store");
            Ok(Standing::Quarantined(Quarantine::default()))
        }
        Err(error) => Err(error),
    }
}

/// Tells the log which groups exist. This matters when whole batches are lost and their groups are unknown: any group may have lost
/// records in them.
///
/// # Errors
/// The log has failed.
pub async fn settle_groups(log: SegmentLog, groups: u32) -> Result<(), LogError> {
    if log.unsettled_batches() == 0 {
        return Ok(());
    }
    let (tx, rx) = oneshot::channel();
    let all: Vec<u32> = (0..groups).collect();
    log.settle_groups(&all, Box::new(move |result| drop(tx.send(result))))?;
    rx.await.unwrap_or(Err(LogError::Closed))
}

/// JOURNAL_NOT_FOUND.
#[must_use]
pub fn journal_not_found(journal: &str) -> Refusal {
    Refusal::new(Reason::JournalNotFound, "journal", format!("there is no journal {}", quote(journal)))
}

/// Converts the topology's `[durability]` section into placement's policy.
#[must_use]
pub fn geo_policy(durability: &Durability) -> Policy {
    let DegradedBudget { entries, seconds, amounts } = &durability.budget;
    // The validator has already checked that currency codes have three letters.
    let amount = |(code, most): (&String, &u64)| Some((code.as_bytes().try_into().ok()?, u128::from(*most)));
    Policy {
        adaptive: durability.geo_regime == GeoRegime::Adaptive,
        degrade_after_ms: durability.degrade_after_ms,
        budget: Budget {
            entries: *entries,
            seconds: *seconds,
            amounts: amounts.iter().filter_map(amount).collect(),
        },
    }
}
