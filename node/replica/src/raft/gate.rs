//! The placement gate of one group, shared by the node's tasks: [`placement::Gate`] behind a lock, connected to the node's log and
//! clocks.
//!
//! [`placement::Gate`] decides which replies are released, and why. This module adds the time to each event, and answers the
//! released replies after it has given back the lock.
//!
//! Invariants: replies are answered without the lock; the values that are read without the lock (`placed` and the flags) are
//! updated before it is given back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use tercet_storage::SegmentLog;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::runtime::watch;
use crate::clock::Clock;
use crate::placement::{
    self, Class, Clocks, GoneBack, Moment, Offset, Placed, Policy, Reading, Readings, Released, Remembered,
    TermStart, Voter, Watermarks,
};
use crate::placement::{Lacking, ProofPart, Release};

/// A reply that waits for its entries to be placed.
pub type Held = Box<dyn FnOnce(Release) + Send>;

struct Inner {
    gate: placement::Gate<Held>,
    /// Measurements of the other nodes' clocks; they survive a change of term.
    clocks: Readings,
}

/// The parameters of a new gate.
pub struct GateParams {
    /// This node.
    pub node_id: u64,
    /// The group.
    pub group: u32,
    /// The group's log.
    pub log: SegmentLog,
    /// The voters and their locations.
    pub voters: Vec<Voter>,
    /// A follower that has not answered for this long is out of contact.
    pub contact_lost_after: Duration,
    /// This node's UTC clock.
    pub clock: Clock,
    /// What class `geo` does without the remote site.
    pub policy: Policy,
    /// Whether a takeover has given up zones.
    pub is_alone: bool,
}

/// The gate of one group on one node.
pub struct Gate {
    node_id: u64,
    group: u32,
    log: SegmentLog,
    clock: Clock,
    origin: Instant,
    policy: RwLock<Arc<Policy>>,
    inner: Mutex<Inner>,
    placed: watch::Sender<Placed>,
    /// This node can no longer lead a term below this one.
    newest_term: AtomicU64,
    /// Whether a held reply of class `geo` is waiting.
    waits_for_geo: AtomicBool,
    /// Proposals with a request of class `geo` whose replies are not held by the gate yet.
    geo_under_way: AtomicUsize,
    /// Wakes the sessions that rest when a request of class `geo` begins to wait.
    geo_begins: Notify,
    /// Whether any follower has reported that it takes no entries.
    any_refusing: AtomicBool,
}

/// Marks a proposal with a request of class `geo` as under way until it is dropped.
pub struct GeoUnderWay(Arc<Gate>);

impl Drop for GeoUnderWay {
    fn drop(&mut self) {
        self.0.geo_under_way.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Gate {
    /// Makes a gate that does not know of any placed entry yet.
    #[must_use]
    pub fn new(params: GateParams) -> Self {
        let GateParams { node_id, group, log, voters, contact_lost_after, clock, policy, is_alone } = params;
        let gate = placement::Gate::new(node_id, voters, contact_lost_after).without_lost_zones(is_alone);
        Self {
            node_id,
            group,
            log,
            clock,
            origin: Instant::now(),
            policy: RwLock::new(Arc::new(policy)),
            inner: Mutex::new(Inner { gate, clocks: Readings::default() }),
            placed: watch::Sender::new(Placed::default()),
            newest_term: AtomicU64::new(0),
            waits_for_geo: AtomicBool::new(false),
            geo_under_way: AtomicUsize::new(0),
            geo_begins: Notify::new(),
            any_refusing: AtomicBool::new(false),
        }
    }

    /// Locks the gate. After a panic under this lock nothing is acknowledged any more: the next flush ends the log, and with it the
    /// node.
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no event of the gate was interrupted")
    }

    fn since_start(&self, at: Instant) -> Duration {
        at.saturating_duration_since(self.origin)
    }

    fn now(&self) -> Moment {
        Moment { since_start: self.origin.elapsed(), utc_us: (self.clock)() }
    }

    /// Reads from the inner gate.
    fn read<R>(&self, read: impl FnOnce(&placement::Gate<Held>) -> R) -> R {
        read(&self.inner().gate)
    }

    /// Applies an event to the inner gate, publishes what has changed, and answers the released replies.
    fn tell(&self, event: impl FnOnce(&mut placement::Gate<Held>) -> Released<Held>) {
        let released = {
            // Held until the change is published. Otherwise an older state could replace a newer one in what others read.
            let mut inner = self.inner();
            let was_placing = inner.gate.is_placing();
            let released = event(&mut inner.gate);
            self.publish(&inner.gate);
            if !was_placing && inner.gate.is_placing() {
                let index = inner.gate.placed().known.city;
                tracing::info!(group = self.group, index, "the first entry of the term is placed");
            }
            released
        };
        released.into_iter().for_each(|(held, release)| held(release));
    }

    fn publish(&self, gate: &placement::Gate<Held>) {
        self.newest_term.store(gate.newest_term(), Ordering::Release);
        self.waits_for_geo.store(gate.held(Class::Geo) > 0, Ordering::Release);
        self.any_refusing.store(gate.is_any_refusing(), Ordering::Release);
        let placed = gate.placed();
        if placed.is_news_after(&self.placed()) {
            self.placed.send_replace(placed);
        }
    }

    /// The entries that this node knows to be placed.
    #[must_use]
    pub fn placed(&self) -> Placed {
        *self.placed.borrow()
    }

    /// Subscribes to [`Gate::placed`].
    pub fn watch(&self) -> watch::Receiver<Placed> {
        self.placed.subscribe()
    }

    /// Whether this node leads and an entry of its own term is placed.
    #[must_use]
    pub fn is_placing(&self) -> bool {
        self.read(placement::Gate::is_placing)
    }

    /// Whether a request of class `geo` waits now: its reply is held, or its proposal is under way.
    #[must_use]
    pub fn waits_for_geo(&self) -> bool {
        self.waits_for_geo.load(Ordering::Acquire) || self.geo_under_way.load(Ordering::Acquire) > 0
    }

    /// Announces a proposal with a request of class `geo`. Keep the returned guard until the replies are held.
    #[must_use]
    pub fn geo_under_way(self: &Arc<Self>) -> GeoUnderWay {
        if self.geo_under_way.fetch_add(1, Ordering::AcqRel) == 0 {
            self.geo_begins.notify_waiters();
        }
        GeoUnderWay(self.clone())
    }

    /// Ends when a proposal of class `geo` is announced after this call, while no other one is under way.
    pub(super) fn geo_begins(&self) -> Notified<'_> {
        self.geo_begins.notified()
    }

    /// This node begins to lead `term`.
    pub fn lead(&self, term: u64) {
        self.tell(|gate| self.begin(gate, term));
    }

    fn begin(&self, gate: &mut placement::Gate<Held>, term: u64) -> Released<Held> {
        if !gate.may_begin(term) {
            return Vec::new();
        }
        // No entries of another leader can arrive meanwhile: before they are appended, `led_by_another` has to take this lock.
        let state = self.log.state(self.group);
        let last = state.last.map_or(0, |point| point.index);
        let is_own = |index: &u64| self.log.point(self.group, *index).is_some_and(|point| point.term == term);
        let own_from = (1..=last).rev().take_while(is_own).last().unwrap_or(last + 1);
        let durable = state.durable_last.map_or(0, |point| point.index);
        gate.lead(TermStart { term, own_from, last, durable }, self.now())
    }

    /// This node does not lead now, and will never again lead a term below `newest`.
    pub fn demote(&self, newest: u64) {
        self.tell(|gate| gate.demote(newest));
    }

    /// Another node leads `term`. Call this before acting on any field of its message.
    pub fn led_by_another(&self, term: u64) {
        // This runs for every message of a leader. Only the first one of a term changes anything.
        if self.newest_term.load(Ordering::Acquire) < term {
            self.tell(|gate| gate.led_by_another(term));
        }
    }

    /// Replaces the voters. `before` holds the voters of the old half while the change is not committed.
    pub fn set_voters(&self, voters: Vec<Voter>, before: Vec<Voter>) {
        self.tell(|gate| gate.set_voters(voters, before));
    }

    /// Like [`Gate::set_voters`], with the sites where class `geo` has to be.
    pub(super) fn set_places(&self, voters: Vec<Voter>, before: Vec<Voter>, sites: BTreeSet<String>) {
        self.tell(|gate| {
            gate.set_sites(sites);
            gate.set_voters(voters, before)
        });
    }

    /// Whether a node votes, in the new membership or in the one that is being replaced.
    #[must_use]
    pub fn is_voter(&self, node: u64) -> bool {
        self.read(|gate| gate.is_voter(node))
    }

    /// Prepares the removal of a voter: see [`placement::Gate::leave`].
    ///
    /// # Errors
    /// The other voters in its site lack entries that this voter may have helped to make `geo`.
    pub fn leave(&self, node: u64, force: bool) -> Result<(), Lacking> {
        self.inner().gate.leave(node, force)
    }

    /// Cancels [`Gate::leave`]: the voter was not removed.
    pub fn stay(&self) {
        self.tell(placement::Gate::stay);
    }

    /// A follower has flushed everything up to `index` (`None`: nothing yet), matched in `term`, in the data directory of this
    /// `incarnation` (0: unknown). `sent` is when the request was sent.
    pub fn acknowledged(&self, term: u64, node: u64, incarnation: u64, index: Option<u64>, sent: Instant) {
        let (asked, now) = (self.since_start(sent), self.now());
        self.tell(|gate| gate.acknowledged(term, (node, incarnation), index, asked, now));
    }

    /// This node's own log has been flushed through `index`.
    pub fn local_flushed(&self, index: u64) {
        self.tell(|gate| gate.flushed(index));
    }

    /// A leader's message or proposal states that everything up to these watermarks is placed.
    pub fn learn(&self, floor: Watermarks) {
        self.tell(|gate| {
            gate.learn(floor);
            Vec::new()
        });
    }

    /// A leader states that everything up to `index` is placed without the zones that a takeover has given up. 0: there was no
    /// takeover.
    pub fn learn_alone(&self, index: u64) {
        if index > self.placed().alone() {
            self.tell(|gate| {
                gate.learn_alone(index);
                Vec::new()
            });
        }
    }

    /// The log says whether the zones that a takeover has given up are still not needed.
    pub fn follow_alone(&self, is_alone: bool) {
        self.tell(|gate| gate.follow_alone(is_alone));
    }

    /// The log, applied through `applied`, says since which record `geo` is acknowledged as `city`. `None`: it is not.
    pub fn follow_regime(&self, degraded_since: Option<u64>, applied: u64) {
        self.tell(|gate| gate.follow_regime(degraded_since, applied));
    }

    /// Holds a reply until `index`, proposed or read in `term`, is placed as `class` demands.
    pub fn hold(&self, term: u64, index: u64, class: Class, held: Held) {
        self.tell(|gate| {
            // The group's watcher may not have told the gate of a new term yet. But a node whose own proposal was applied leads the
            // term.
            let mut released = self.begin(gate, term);
            released.extend(gate.hold(term, index, class, held, self.now()));
            released
        });
    }

    /// How long the oldest held reply of class `geo` has waited.
    #[must_use]
    pub fn oldest_geo_wait(&self) -> Option<Duration> {
        self.read(|gate| gate.oldest_geo_wait(self.now()))
    }

    /// Everything that former leaders have acknowledged is at or below this index. None on a follower.
    #[must_use]
    pub fn inherited(&self) -> Option<u64> {
        self.read(placement::Gate::inherited)
    }

    /// What class `geo` does without the remote site.
    #[must_use]
    pub fn policy(&self) -> Arc<Policy> {
        self.policy.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The log has put another policy in force.
    pub fn follow_policy(&self, policy: Policy) {
        *self.policy.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(policy);
    }

    /// How many replies of a class are held now.
    #[must_use]
    pub fn held(&self, class: Class) -> usize {
        self.read(|gate| gate.held(class))
    }

    /// Whether `class` can be reached with the nodes that are in contact.
    ///
    /// # Errors
    /// What is missing, for PLACEMENT_UNREACHABLE.
    pub fn reachable(&self, class: Class) -> Result<(), String> {
        self.read(|gate| gate.reachable(class, self.now()))
    }

    /// A site that class `geo` needs, and of which no voter is in contact with this leader.
    #[must_use]
    pub fn absent_site(&self) -> Option<String> {
        self.read(|gate| gate.absent_site(self.now()).map(str::to_owned))
    }

    /// Whether a site that class `geo` needs has no voter.
    #[must_use]
    pub fn lacks_a_site(&self) -> bool {
        self.read(placement::Gate::lacks_a_site)
    }

    /// A follower's answer in `term` states why it takes no entries. Empty: it takes them.
    pub fn takes(&self, term: u64, node: u64, why_not: &str) {
        // Every answer carries this field, and it is almost always empty.
        if why_not.is_empty() && !self.any_refusing.load(Ordering::Acquire) {
            return;
        }
        self.tell(|gate| {
            if gate.takes(term, node, why_not) {
                tracing::warn!(
                    group = self.group,
                    node,
                    why_not,
                    "whether a follower takes entries has changed"
                );
            }
            Vec::new()
        });
    }

    /// A follower's answer in `term` came too late to count as an acknowledgement. It only proves that the follower was following
    /// at `at` or later.
    pub fn in_contact_since(&self, term: u64, node: u64, at: Instant) {
        self.inner().gate.in_contact_since(term, node, self.since_start(at));
    }

    /// A follower cannot be connected to in `term`: it is out of contact until it answers again.
    pub fn lost(&self, term: u64, node: u64) {
        self.inner().gate.lost(term, node);
    }

    /// The nodes whose last answer to this leader said that they take no entries, and why.
    #[must_use]
    pub fn refusals(&self) -> BTreeMap<u64, String> {
        self.read(placement::Gate::refusals)
    }

    /// What the leader knows of each voter: (node, matched index, time since the last answer). Empty on a follower.
    #[must_use]
    pub fn replicas(&self) -> Vec<(u64, u64, Option<Duration>)> {
        self.read(|gate| gate.replicas(self.now()))
    }

    /// Whether the entries under way reach their classes without this follower's answer, by other followers that answer promptly.
    #[must_use]
    pub fn is_spare(&self, target: u64) -> bool {
        self.read(|gate| gate.is_spare(target, self.waits_for_geo(), self.now()))
    }

    /// How long no majority of the voters has answered this leader; this node counts if it votes. None: this node does not lead.
    #[must_use]
    pub fn without_quorum(&self) -> Option<Duration> {
        self.read(|gate| gate.without_quorum(self.now()))
    }

    /// The proof to send to `target` if that node is in another site. None: it is in the same site, or this node does not lead.
    #[must_use]
    pub fn proof_for(&self, target: u64) -> Option<ProofPart> {
        let policy = self.policy();
        self.read(|gate| gate.proof_for(target, &policy, self.now()))
    }

    /// A follower answers from this process. After a change of process, the follower has to state again what it holds.
    pub(super) fn met_process(&self, term: u64, node: u64, nonce: u64) {
        self.inner().gate.met_process(term, node, nonce);
    }

    /// A voter has granted this node its vote in `term`.
    pub(super) fn voted_for_this(&self, node: u64, incarnation: u64, term: u64) {
        self.inner().gate.voted_for_this(node, incarnation, term);
    }

    /// A voter's grant of its vote in `term` has arrived after this time.
    pub(super) fn vote_took(&self, term: u64, took: Duration) {
        self.inner().gate.vote_took(term, took);
    }

    /// The data directory from which `node` has acknowledged this leader's log in `term`, and up to which index.
    pub(super) fn acknowledged_by(&self, term: u64, node: u64) -> (u64, u64) {
        self.read(|gate| gate.acknowledged_by(term, node))
    }

    /// What this gate remembers of a node's data directory.
    #[must_use]
    pub fn remembered(&self, node: u64, incarnation: u64) -> Option<Remembered> {
        self.read(|gate| gate.remembered(node, incarnation))
    }

    /// A follower states in `term` that its log does not match at `conflict`. Returns true if it had acknowledged that index: the
    /// follower has lost entries, and its acknowledgements no longer count.
    pub(super) fn contradicts(&self, term: u64, node: u64, incarnation: u64, conflict: u64) -> bool {
        let back = self.read(|gate| gate.contradicted(term, node, incarnation, conflict));
        back.inspect(|back| self.gone_back(node, *back)).is_some()
    }

    /// A node has lost entries that it had acknowledged, or a vote.
    pub fn gone_back(&self, node: u64, back: GoneBack) {
        if self.inner().gate.went_back(node, back) {
            let had = back.had;
            tracing::error!(group = self.group, node, had, "a node has forgotten what it acknowledged");
        }
    }

    /// A node reports where its log ends, and has lost nothing: its directory is as it was before.
    pub fn came_back(&self, node: u64) {
        self.inner().gate.came_back(node);
    }

    /// The nodes that have lost acknowledged entries or votes, and have not returned with another data directory since.
    #[must_use]
    pub fn all_gone_back(&self) -> Vec<(u64, GoneBack)> {
        self.read(placement::Gate::all_gone_back)
    }

    /// A node has answered after `round_trip`. `theirs_us` is the time that its clock showed in between.
    pub fn clock_of(&self, node: u64, theirs_us: i64, round_trip: Duration) {
        let reading = Reading::taken(theirs_us, round_trip);
        self.inner().clocks.add(self.origin.elapsed(), node, reading);
    }

    /// The offset of a node's clock from this node's clock, as measured while this node led.
    #[must_use]
    pub fn offset_of(&self, node: u64) -> Option<Offset> {
        self.inner().clocks.offset(self.origin.elapsed(), (self.clock)(), node)
    }

    /// The voters' clocks as this leader knows them. A follower knows only its own clock.
    #[must_use]
    pub fn clocks(&self) -> Clocks {
        let (inner, now) = (self.inner(), self.now());
        if inner.gate.inherited().is_none() {
            return Clocks::alone(now.utc_us);
        }
        let voters = inner.gate.voters().iter().map(|voter| voter.node_id);
        inner.clocks.clocks(now.since_start, (self.node_id, now.utc_us), voters)
    }
}
