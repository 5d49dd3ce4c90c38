//! Invariants that must hold at every moment of a simulation, one file each. The checker judges the clients' answers; this module
//! judges the nodes' messages to each other against the data that is durable on their disks.
//!
//! Invariants: an observation never changes the course of the run; durable data is read from the bytes on the simulated disks,
//! never from a node's own statements; each group is judged by itself, and only the epochs are common to all.
//!
//! | file | promises |
//! |---|---|
//! | [`leaders`] | a term has one leader |
//! | [`votes`] | a vote is durable, twice, before it is given, given once per term, and not forgotten |
//! | [`matched`] | an entry that a follower acknowledges is durable on it |
//! | [`acknowledged`] | an entry that is acknowledged to a client is durable where its class demands, at that moment |
//! | [`attested`] | the statements of a receipt are true at that moment |
//! | [`watermarks`] | an entry that a leader takes for placed is of its term and durable where the class demands, and stays |
//! | [`shown`] | a running node shows only placed entries to readers, and never fewer than before |
//! | [`budget`] | degraded acknowledgements stay within the budget |
//! | [`mod@tuple`] | a remote node's tuple claims no more than its disk holds, and never denies an existing degraded acknowledgement |
//! | [`committed`] | applied logs are equal, and no applied entry is taken back |
//! | [`quarantine`] | entries lost by rot are named, also to others that ask for them, and a node that lacks something is silent |
//! | [`epochs`] | an epoch never falls and is the same for all its nodes, and a fenced node is silent |
//! | [`units`] | a unit holds committed entries, continues the one before, is the same everywhere, and its entries are not denied |
//! | [`balances`] | every currency sums to zero, on every replica at every moment |

mod acknowledged;
mod attested;
mod balances;
mod budget;
mod committed;
mod electorates;
mod epochs;
mod leaders;
mod matched;
mod quarantine;
mod shown;
mod tuple;
mod units;
mod votes;
mod watermarks;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tercet_datadir::epoch::State;
use tercet_datadir::proof::Proof;
use tercet_ledger::ledger::Ledger;
use tercet_ledger::placement::{Class, Voter, Watermarks};
use tercet_proto::v1;
use tercet_replica::raft::group::Group;
use tercet_replica::raft::runtime::watch;
use tercet_storage::archive::TermSpan;
use tercet_storage::{LogPoint, LostRecord, SegmentLog};
use tokio::time::Instant;

pub(super) use self::units::Unit;
use crate::sim::counts::{Counted, Counts};
use crate::sim::disk::{Durable, PacedDisk};
use crate::sim::trace::Trace;

/// The most violations that are kept.
const MAX_KEPT: usize = 20;

/// Watches a simulation.
pub struct Witness {
    trace: Arc<Trace>,
    /// The groups by their numbers.
    groups: Vec<Mutex<Watched>>,
    epochs: Mutex<epochs::Epochs>,
    violations: Mutex<Vec<String>>,
    counts: Mutex<Counts>,
    /// No node's wall clock has been skewed so far.
    clocks_agree: AtomicBool,
    /// A data directory was put back to an earlier state. All invariants assume that this never happens.
    is_suspended: AtomicBool,
    /// Set with the first violation.
    broken: watch::Sender<bool>,
    /// The nodes whose epoch state has changed, in the order of the changes.
    changes: watch::Sender<Vec<u64>>,
}

/// A group's number, and a node that has a replica of it.
pub type Seat = (u32, u64);

/// What was seen of one group.
struct Watched {
    disks: electorates::Disks,
    electorates: electorates::Electorates,
    watermarks: watermarks::Looked,
    shown: shown::Shown,
    spent: budget::Spent,
    tuples: tuple::Kept,
    leaders: leaders::Leaders,
    votes: votes::Votes,
    committed: committed::Committed,
    quarantine: quarantine::Quarantine,
    units: units::Units,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Witness {
    /// Creates a witness of this many groups on nodes at `places`, of which `voters` vote from the beginning.
    pub fn new(
        groups: u32,
        places: &[Voter],
        voters: &BTreeSet<u64>,
        clocks_agree: bool,
        trace: Arc<Trace>,
    ) -> Self {
        let watched = |_| Watched {
            disks: electorates::Disks::default(),
            electorates: electorates::Electorates::new(places, voters.clone()),
            watermarks: watermarks::Looked::default(),
            shown: shown::Shown::default(),
            spent: budget::Spent::default(),
            tuples: tuple::Kept::default(),
            leaders: leaders::Leaders::default(),
            votes: votes::Votes::default(),
            quarantine: quarantine::Quarantine::default(),
            committed: committed::Committed::default(),
            units: units::Units::default(),
        };
        Self {
            trace,
            groups: (0..groups).map(|group| Mutex::new(watched(group))).collect(),
            epochs: Mutex::default(),
            violations: Mutex::default(),
            counts: Mutex::default(),
            clocks_agree: clocks_agree.into(),
            is_suspended: false.into(),
            broken: watch::Sender::new(false),
            changes: watch::Sender::new(Vec::new()),
        }
    }

    fn judge(&self, judgement: Result<(), String>) {
        let mut violations = locked(&self.violations);
        if let Err(why) = judgement
            && violations.len() < MAX_KEPT
            && !self.is_suspended.load(Ordering::Relaxed)
        {
            self.trace.event(format_args!("VIOLATION {why}"));
            violations.push(format!("at {:?}: {why}", self.trace.elapsed()));
            self.broken.send_replace(true);
        }
    }

    /// A node's directory is put back to an earlier state, so nothing is judged from now on.
    pub(super) fn suspend(&self) {
        self.is_suspended.store(true, Ordering::Relaxed);
    }

    /// Records a violation that other code has found.
    pub fn violated(&self, why: String) {
        self.judge(Err(why));
    }

    fn group(&self, group: u32) -> MutexGuard<'_, Watched> {
        locked(&self.groups[group as usize])
    }

    /// Access to a group for checking a node. None: a takeover has left the node behind.
    fn watching(&self, (group, node): Seat) -> Option<MutexGuard<'_, Watched>> {
        (!locked(&self.epochs).is_left_behind(node)).then(|| self.group(group))
    }

    /// A node has stored this epoch state.
    pub fn stands(&self, node: u64, state: &State) {
        self.changes.send_modify(|changes| changes.push(node));
        let mut epochs = locked(&self.epochs);
        let judgement = epochs.stands(node, state).map(|record| {
            let Some((record, (_, survivors))) = record.zip(epochs.took_over()) else { return };
            for (group, start) in self.groups.iter().zip(&record.groups) {
                let mut group = locked(group);
                group.electorates.take_over(survivors);
                group.committed.take_over(start.committed);
                group.watermarks.take_over(start.committed);
                group.units.take_over(start.committed);
                self.trace.event(format_args!("node {node} has taken over from {}", start.last));
            }
        });
        self.judge(judgement);
    }

    /// Waits for the change of EPOCH with this number, counted over all nodes; returns the node that made it.
    pub async fn change_of_epoch(&self, number: u64) -> u64 {
        let mut changes = self.changes.subscribe();
        loop {
            let made =
                changes.borrow_and_update().get(usize::try_from(number).unwrap_or(usize::MAX) - 1).copied();
            match made {
                Some(node) => return node,
                None if changes.changed().await.is_err() => return std::future::pending().await,
                None => {}
            }
        }
    }

    /// When the last takeover has begun another epoch.
    pub fn took_over(&self) -> Option<Instant> {
        locked(&self.epochs).took_over().map(|(at, _)| *at)
    }

    /// Completes with the first violation, because later events prove nothing.
    pub async fn broken(&self) {
        drop(self.broken.subscribe().wait_for(|broken| *broken).await);
    }

    /// The violations found so far.
    pub fn violations(&self) -> Vec<String> {
        locked(&self.violations).clone()
    }

    /// A node has started on this disk. Its log reports the data that it holds, and which of it is lost.
    pub fn started(
        &self,
        (group, node): Seat,
        disk: PacedDisk,
        recovered: &Durable,
        lost: &[LostRecord],
        kept: Option<&Proof>,
    ) {
        let Some(mut watched) = self.watching((group, node)) else {
            // It may take over later.
            self.group(group).disks.now.insert(node, disk);
            return;
        };
        let mut judgement = watched.quarantine.restarted(node, recovered, lost);
        if judgement.is_ok() && !lost.contains(&LostRecord::Vote) {
            judgement = watched.votes.restarted(node, recovered.vote);
            if let Some((_, term, _)) = recovered.vote {
                judgement = judgement.and_then(|()| votes::Votes::stands_twice(node, disk.vote_copies(term)));
            }
        }
        let judgement =
            judgement.and_then(|()| kept.map_or(Ok(()), |proof| tuple::check(node, proof, recovered)));
        watched.disks.now.insert(node, disk);
        self.judge(judgement);
    }

    /// A node that was wiped is about to come back, with another identity.
    pub fn wiped(&self, node: u64) {
        for group in &self.groups {
            let mut watched = locked(group);
            watched.votes.wiped(node);
            watched.tuples.wiped(node);
            watched.quarantine.wiped(node);
            if let Some(disk) = watched.disks.now.remove(&node) {
                watched.disks.wiped.push((node, Instant::now(), disk));
            }
        }
    }

    /// A node that a takeover has left behind is about to come back with an empty directory.
    pub fn rejoins(&self, node: u64) {
        self.wiped(node);
        locked(&self.epochs).rejoins(node);
    }

    /// No group is alone any more.
    pub fn needs_all_zones(&self) {
        self.groups.iter().for_each(|group| locked(group).electorates.needs_all_zones());
    }

    /// A remote node has put a tuple on stable media.
    pub fn kept(&self, (group, node): Seat, proof: &Proof) {
        let Some(mut watched) = self.watching((group, node)) else { return };
        let Some(disk) = watched.disks.now.get(&node) else { return };
        let judgement = disk.durable(|durable| tuple::check(node, proof, durable));
        watched.tuples.keeps(node, proof);
        self.judge(judgement);
    }

    /// A node has answered a request for entries that another node has lost.
    pub fn told(
        &self,
        (group, node): Seat,
        wanted: &v1::FetchRecordsRequest,
        answer: &v1::FetchRecordsResponse,
    ) {
        let Some(watched) = self.watching((group, node)) else { return };
        let Some(disk) = watched.disks.now.get(&node) else { return };
        let judgement = disk.durable(|durable| quarantine::told(node, wanted, answer, durable));
        self.judge(judgement);
    }

    /// Like [`Witness::told`], for the entries that the node has purged, through `purged`.
    pub(super) fn check_archived(
        &self,
        (group, node): Seat,
        purged: u64,
        wanted: &v1::FetchRecordsRequest,
        answer: &v1::FetchRecordsResponse,
    ) {
        let Some(watched) = self.watching((group, node)) else { return };
        let Some(disk) = watched.disks.now.get(&node) else { return };
        self.judge(disk.durable(|durable| units::check_answer((node, purged), wanted, answer, durable)));
    }

    /// A unit has appeared in a node's archive.
    pub(super) fn on_unit(&self, (group, node): Seat, unit: Unit) {
        let Some(mut watched) = self.watching((group, node)) else { return };
        let Watched { disks, electorates, units, .. } = &mut *watched;
        self.judge(units.on_unit(node, unit, disks, electorates));
    }

    pub(super) fn count(&self, what: Counted) {
        locked(&self.counts).count(what);
    }

    /// What the archive has done so far.
    pub fn counts(&self) -> Counts {
        locked(&self.counts).clone()
    }

    /// A node's group begins to take part. `is_damaged`: it does so although some of its data is lost.
    pub fn runs(&self, (group, node): Seat, is_damaged: bool) {
        let Some(mut watched) = self.watching((group, node)) else { return };
        watched.committed.restarted(node);
        watched.shown.runs(node);
        let Some(disk) = watched.disks.now.get(&node).cloned() else { return };
        let vote = disk.durable(|durable| durable.vote);
        let judgement = disk.durable(|durable| watched.quarantine.runs(node, is_damaged, durable));
        let judgement = judgement.and_then(|()| watched.votes.restarted(node, vote));
        disk.repaired();
        self.judge(judgement);
    }

    /// A node says that it leads.
    pub fn leads(&self, (group, node): Seat, term: u64) {
        let Some(mut watched) = self.watching((group, node)) else { return };
        let judgement = watched.leaders.leads(node, term);
        self.judge(judgement);
    }

    /// A node has granted a vote.
    pub fn granted(&self, (group, node): Seat, vote: &v1::PeerVote) {
        let Some(mut watched) = self.watching((group, node)) else { return };
        let Some(disk) = watched.disks.now.get(&node) else { return };
        let (durable, copies) = (disk.durable(|durable| durable.vote), disk.vote_copies(vote.term));
        let judgement = watched.quarantine.speaks(node, "votes");
        let granted = watched.votes.granted(node, vote.term, vote.voted_for.unwrap_or(0), durable);
        let judgement = judgement.and(granted).and_then(|()| votes::Votes::stands_twice(node, copies));
        self.judge(judgement);
    }

    /// A node has answered an append request.
    pub fn answered(&self, (group, node): Seat, answer: &v1::PeerAppendResponse) {
        let Some(watched) = self.watching((group, node)) else { return };
        let Some(disk) = watched.disks.now.get(&node) else { return };
        let said = matches!(answer.result, Some(v1::peer_append_response::Result::Matched(_)));
        let is_silent = if said { watched.quarantine.speaks(node, "acknowledges") } else { Ok(()) };
        let judgement = is_silent.and_then(|()| matched::check(node, answer, disk));
        self.judge(judgement);
    }

    /// A node is about to tell a client that the entry at this point is placed as the class demands, with this attestation. The
    /// client's request began at `begun`.
    pub fn acknowledged(
        &self,
        by: &Group,
        point: LogPoint,
        class: Class,
        attestation: &v1::Attestation,
        begun: Instant,
    ) {
        let Some(mut watched) = self.watching((by.id(), by.node_id())) else {
            return self.judge(locked(&self.epochs).acknowledges(by.node_id()));
        };
        watched.electorates.named(&by.members().voters);
        let Watched { disks, electorates, .. } = &*watched;
        let judgement = acknowledged::check(point, class, begun, disks, electorates)
            .and_then(|()| attested::check(point, attestation, begun, disks, electorates));
        self.judge(judgement);
    }

    /// A node's wall clock is set wrong, so the times in tuples prove nothing from now on.
    pub(super) fn clock_skewed(&self) {
        self.clocks_agree.store(false, Ordering::Relaxed);
    }

    /// A node is about to acknowledge this many new entries degraded.
    pub fn degraded(&self, by: &Group, entries: u64) {
        let since = by.regime().borrow().degraded_since;
        self.trace.event(format_args!("{entries} entries are acknowledged degraded since {since:?}"));
        let mut watched = self.group(by.id());
        let now_us = self.trace.now_us();
        let holds = |record| {
            let disks = &watched.disks.now;
            move |node| disks.get(&node).is_some_and(|disk| disk.durable(|held| held.knows_of(record)))
        };
        let in_time = since
            .filter(|_| self.clocks_agree.load(Ordering::Relaxed))
            .map_or(Ok(()), |record| watched.tuples.degraded(now_us, record, holds(record)));
        let within = watched.spent.acknowledged(since, entries, by.gate().policy().budget.entries);
        let judgement = within.and(in_time);
        self.judge(judgement);
    }

    /// A group's members were changed. Leaders are checked only now and then, so two changes may lie between two checks.
    pub fn members(&self, group: u32, voters: &BTreeSet<u64>) {
        self.group(group).electorates.named(voters);
    }

    /// A node takes everything up to `known` for placed from now on. `by` is its group, unless it is gone since.
    pub fn placed(&self, seat: Seat, known: Watermarks, by: Option<&Group>, log: &SegmentLog) {
        let leading = by.and_then(|group| Some((group.leading_term()?, group.members().voters)));
        let is_left_behind = locked(&self.epochs).is_left_behind(seat.1);
        let mut watched = self.group(seat.0);
        let Watched { disks, electorates, watermarks, .. } = &mut *watched;
        let point_of = |index| log.point(seat.0, index);
        if is_left_behind {
            if let Some((term, voters)) = &leading {
                watermarks.left_behind_says((*term, voters), known, point_of, disks, electorates);
            }
            return;
        }
        let Some((term, voters)) = leading else { return watermarks.heard(known) };
        electorates.named(&voters);
        let judgement = watermarks.says((seat.1, term), known, point_of, disks, electorates);
        self.judge(judgement);
    }

    /// Checks what a local read would show at a node that answers such reads.
    pub fn shows(&self, node: u64, group: &Group, log: &SegmentLog) {
        if !group.is_recovered() {
            return;
        }
        let shown = (group.visible(), group.gate().placed());
        let Some(mut watched) = self.watching((group.id(), node)) else { return };
        let Watched { disks, electorates, shown: kept, .. } = &mut *watched;
        let judgement = kept.shows(node, shown, |index| log.point(group.id(), index), disks, electorates);
        self.judge(judgement);
    }

    /// A node starts while faults have damaged the units with these entries.
    pub(super) fn starts_without(&self, seat: Seat, damaged: Vec<TermSpan>) {
        self.group(seat.0).committed.starts_without(seat.1, damaged);
    }

    /// A node has applied its log up to `applied`.
    pub fn applied(&self, node: u64, group: &Group, log: &SegmentLog) {
        let applied = *group.state().applied().borrow();
        let Some(mut watched) = self.watching((group.id(), node)) else { return };
        let judgement = watched.committed.applied(node, applied, |index| log.point(group.id(), index));
        self.judge(judgement);
    }

    /// Checks a node's ledger at some moment.
    pub fn ledger(&self, node: u64, ledger: &Ledger) {
        if !locked(&self.epochs).is_left_behind(node) {
            self.judge(balances::check(node, ledger));
        }
    }
}
