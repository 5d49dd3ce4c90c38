//! The start of a simulated node, in the server's order of steps.
//!
//! Invariant: the witness sees what recovery has found before the node changes any of it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tercet_datadir::incoming;
use tercet_datadir::proof::ProofSink as _;
use tercet_ledger::ledger::Cluster;
use tercet_proto::topology::Topology;
use tercet_replica::raft::codec::decode_vote;
use tercet_replica::raft::group::{Group, IndexFit};
use tercet_replica::raft::network::transport::Transport;
use tercet_replica::raft::runtime::Scope;
use tercet_replica::replica::{Ledgers, Parts, Replica, Reports as _, archive, copy, settle_groups};
use tercet_replica::succession::{fence, greet_own, logs};
use tercet_replica::topology_truth::Truth;
use tercet_service::requests::service::Service;
use tercet_storage::disk::Disk as _;
use tercet_storage::index::Index;
use tercet_storage::{LogOptions, LostRecord, SegmentLog, StoreId};
use tokio::time::sleep;

use super::failing::Told;
use super::{Life, SimNode, State, mix};
use crate::sim::carrier::SimCarrier;
use crate::sim::client::Way;
use crate::sim::disk::{Durable, PacedDisk, drive};
use crate::sim::folder::{Directory, WatchedFolder};
use crate::sim::net::Door;
use crate::sim::standing::Standings;
use crate::sim::variation::Variation;

/// How often nodes greet each other, whatever their state.
const GREETING_PAUSE: Duration = Duration::from_secs(2);

impl SimNode {
    /// Opens the log and starts the replica; returns when the node serves, or is being repaired.
    ///
    /// # Errors
    /// The log cannot be opened or is damaged although no bit has flipped, or the group does not start.
    pub async fn start(&self) -> Result<(), String> {
        let (scope, folder) = {
            let mut state = self.state();
            if state.life.is_some() {
                return Ok(());
            }
            state.lives += 1;
            let life = self.open(&state)?;
            let life = state.life.insert(life);
            (life.scope.clone(), life.folder.clone())
        };
        match self.start_replica(&scope).await {
            // The node was killed while it was starting, or is about to be.
            _ if folder.has_ended() => Ok(()),
            Err(why) => Err(format!("{}: it does not start: {why}", self.name)),
            Ok(replica) => {
                folder.on_started(&replica);
                self.state().life.iter_mut().for_each(|life| life.replica = Some(replica.clone()));
                self.serve(&scope, &replica);
                Ok(())
            }
        }
    }

    /// Runs `step` if this run of the node has not ended.
    fn within<T>(
        &self,
        scope: &Arc<Scope>,
        step: impl FnOnce(&mut State, &Life) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut state = self.state();
        let life = state.life.clone().filter(|life| Arc::ptr_eq(&life.scope, scope));
        step(&mut state, &life.ok_or("it was killed")?)
    }

    async fn start_replica(&self, scope: &Arc<Scope>) -> Result<Arc<Replica>, String> {
        let (log, index) = self.within(scope, |state, life| {
            self.recover(state, life)?;
            Ok((life.log.clone(), state.index.clone()))
        })?;
        let (id, groups) = (self.id, self.common.groups().end);
        let finished = scope.spawn(async move {
            settle_groups(log.clone(), groups).await.map_err(|error| error.to_string())?;
            copy::finish(&log, &index, id).await.map_err(|error| error.to_string())
        });
        finished.await.map_err(|error| error.to_string())??;
        let parts = self.within(scope, |state, life| self.parts(state, life))?;
        let starting = scope.spawn(async move {
            logs::resume(&parts.log, parts.node_id, &*parts.epochs).await?;
            Replica::start(parts).await.map_err(|error| error.to_string())
        });
        starting.await.map_err(|error| error.to_string())?
    }

    /// Makes the node reachable, starts its maintenance tasks, and follows the state of its group.
    fn serve(&self, scope: &Arc<Scope>, replica: &Arc<Replica>) {
        replica.follow_access(self.common.net.access().subscribe());
        let (way, net) = (Way::new(self.id, &self.common.net, &self.common.witness), self.common.net.clone());
        let service = Service::new(replica.clone(), Arc::new(way), Arc::new(move || net.trace().now_us()));
        let door = Door { scope: scope.clone(), service: Arc::new(service) };
        self.common.net.open(self.id, door);
        for group in self.common.groups() {
            let (common, scope, replica) = (self.common.clone(), scope.clone(), replica.clone());
            let standing = Standings { id: self.id, group, common, scope: scope.clone(), replica };
            standing.tell();
            scope.spawn(standing.follow());
        }
        let replica = replica.clone();
        scope.spawn(keep_topology(replica.clone(), self.directory.clone()));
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

    pub(super) fn log_options(&self, state: &State) -> LogOptions {
        let id = u128::from(self.common.seed) << 64 | u128::from(state.incarnation << 32 | self.id);
        LogOptions { store: Some(StoreId(id.to_be_bytes())), ..self.common.log_options.clone() }
    }

    fn open(&self, state: &State) -> Result<Life, String> {
        let seed = mix(self.common.seed, self.id, state.lives);
        let fail = |why: String| format!("{}: {why}", self.name);
        let trace = self.common.net.trace_handle();
        let disk = PacedDisk::new(&self.name, state.disk.clone(), Durable::default(), seed, trace.clone());
        let scope = if self.common.net.is_instant() {
            disk.make_instant();
            // With a schedule, time passes while tasks run, and each message waits for the timers' next millisecond.
            Scope::with_schedule(seed, None)
        } else {
            Scope::with_schedule(seed, Some(Variation::of(self.common.seed).defer_percent))
        };
        let (files, directory) = (state.folder.clone(), self.directory.clone());
        let folder =
            WatchedFolder::new((self.id, &self.name), self.common.clone(), scope.clone(), files, directory);
        let disk = disk.on_purge(folder.purge_check());
        disk.slow_down(state.slow);
        let options = self.log_options(state);
        let (log, driver, report) = SegmentLog::open_stepped(Box::new(disk.clone()), options)
            .map_err(|error| fail(format!("the log cannot be opened: {error}")))?;
        let findings: Vec<String> = report.findings.iter().map(|found| found.verdict.to_string()).collect();
        trace.event(format_args!("{} finds {findings:?}", self.name));
        scope.spawn(drive(driver, disk.clone(), self.common.begun));
        Ok(Life { scope, log, disk, folder, failing: Arc::default(), replica: None })
    }

    /// Attaches the units and the tables, and shows the witness what recovery has found.
    fn recover(&self, state: &mut State, life: &Life) -> Result<(), String> {
        let folder = Arc::new(life.folder.clone());
        archive::attach(&life.log, folder, state.incarnation, self.archive.limits())
            .map_err(|error| error.to_string())?;
        self.attach_tables(&state.index, life, state.incarnation);
        self.common
            .groups()
            .try_for_each(|group| self.recover_group(state, group, (&life.log, life.disk.of_group(group))))
    }

    fn recover_group(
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
        let mut found = recovered(log, group, &lost);
        // A damaged unit does not hold its group back, and need not be found at a start.
        let purged = log.state(group).purged.map_or(0, |purged| purged.index + 1);
        let damaged: Vec<_> =
            self.directory.noted().damaged_terms(group).filter(|span| span.last < purged).copied().collect();
        for span in &damaged {
            found.terms.extend((span.first..=span.last).map(|index| (index, span.term)));
        }
        self.common.witness.starts_without((group, self.id), damaged);
        let durable = state.durable.entry(group).or_default().followed_by(found);
        self.common.net.trace().event(format_args!(
            "{} recovers {} entries of group {group}, vote {:?}, lost {lost:?}",
            self.name,
            durable.terms.len(),
            durable.vote
        ));
        disk.recovered(durable.clone());
        let kept = state.proofs.kept(group);
        self.common.witness.started((group, self.id), disk, &durable, &lost, kept.as_ref());
        Ok(())
    }

    /// Restores the ledgers from the index, or drops an index that does not fit.
    fn restore(&self, state: &mut State, life: &Life) -> Result<Ledgers, String> {
        let mut ledgers = Ledgers::new();
        for group in self.common.groups().filter(|group| !life.log.is_damaged(*group)) {
            match Group::index_fit(group, &state.index, &life.log) {
                IndexFit::Fits(ledger) => drop(ledgers.insert(group, ledger)),
                // As in the server: the log has lost flushed data, and only rot that looks exactly like a torn write may cause that.
                IndexFit::Ahead(applied) if state.rotten.is_none() => {
                    return Err(format!(
                        "the index is ahead of the log: group {group} applied through {applied}"
                    ));
                }
                IndexFit::Ahead(_) | IndexFit::Unreadable => {
                    state.index = Arc::new(Index::in_memory());
                    self.attach_tables(&state.index, life, state.incarnation);
                    return Ok(Ledgers::new());
                }
            }
        }
        Ok(ledgers)
    }

    fn parts(&self, state: &mut State, life: &Life) -> Result<Parts, String> {
        let (common, disk) = (&self.common, life.disk.clone());
        if incoming::is_ready(&life.folder) {
            common
                .witness
                .violated(format!("copy: {} starts its groups beside a copy that is ready", self.name));
        }
        let ledgers = self.restore(state, life)?;
        let kept = self.directory.noted().topology.clone();
        let topology = Truth::new(Path::new(""), Topology::clone(&common.topology), kept, true);
        let carrier = SimCarrier {
            node: self.id,
            net: common.net.clone(),
            witness: common.witness.clone(),
            epochs: state.epochs.clone(),
            incarnation: state.incarnation,
            silence: Duration::from_millis(common.topology.timing().election_max_ms * 5),
        };
        let (net, skew_us) = (common.net.clone(), self.skew_us.clone());
        let reports = Arc::new(Told {
            name: self.name.clone(),
            trace: common.net.trace_handle(),
            witness: common.witness.clone(),
            failing: life.failing.clone(),
            folder: life.folder.clone(),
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
            ledgers,
            proofs: state.proofs.clone(),
            peers: Transport::Carried(Arc::new(carrier)),
            clock: Arc::new(move || net.trace().now_us() + skew_us.load(Ordering::Relaxed)),
            free_bytes: Arc::new(move || disk.free_bytes()),
            reports,
            epochs: state.epochs.clone(),
        })
    }
}

/// Keeps the cluster's topology and level as group 0 applies them, as the controller does in the file TOPOLOGY.
async fn keep_topology(replica: Arc<Replica>, directory: Arc<Directory>) {
    loop {
        let zero = replica.groups.when_running(0).await;
        let mut versions = zero.topology_version();
        loop {
            versions.borrow_and_update();
            let applied = zero.state().ledger().cluster().cloned();
            match applied.map(|cluster| replica.topology.learn(cluster, false)) {
                Some(Err(error)) => return replica.fail(error.to_string()),
                Some(Ok(has_changed)) => {
                    replica.topology.assume_kept();
                    if let Some(cluster) = replica.topology.cluster() {
                        directory.formed.get_or_init(|| Cluster::clone(&cluster));
                    }
                    for group in replica.groups.running().iter().filter(|_| has_changed) {
                        group.reseat(&replica.params_of(group.id()));
                    }
                }
                None => {}
            }
            tokio::select! {
                biased;
                () = replica.groups.until_replaced(&zero) => break,
                changed = versions.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }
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
