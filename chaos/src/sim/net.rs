//! The simulated network: messages between the nodes and their clients. The seed decides which are delayed, lost, duplicated, held
//! back or reset.
//!
//! ```text
//! unary:  caller --delay, loss--> handler in the target's scope --delay, loss--> caller
//! stream: sender --pipe--> inbox --handlers, answers in order--> pipe --> sender
//! ```
//!
//! A unary message that meets a cut is lost, and its caller waits for its own time-out. A stream behaves like TCP: its messages
//! keep their order; at a cut they wait and arrive late when it heals, or the stream is reset then. Messages of an abandoned stream
//! may still arrive after those of its successor. On a link with a limited bandwidth, all messages wait in one queue.
//!
//! Invariants: a message in flight belongs to the network, not to a node, and outlives its sender; everything is drawn from the
//! seed in the order of events; messages are the wire messages of production.

mod stream;

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tercet_ledger::access::Table;
use tercet_proto::v1;
use tercet_replica::raft::group::Group;
use tercet_replica::raft::runtime::{Scope, watch};
use tercet_replica::replica::Replica;
use tercet_service::requests::service::Service;
use tercet_service::turns::Turns;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::bulk::Bulk;
use super::trace::Trace;

/// Stands for all clients, as the end of a link.
pub const CLIENTS: u64 = 0;
/// How many of 1,000 unary messages between nodes are duplicated.
const DOUBLED: u32 = 5;
/// Messages that are never duplicated. HTTP/2 over TCP delivers a request once, and a sender knows when it sends one again. If a
/// copy could arrive after the answer, no refusal of an append would be definite.
const ONCE: [&str; 2] = ["client's request", "forwarded request"];
/// The size that a unary message is taken to have.
const UNARY_BYTES: usize = 200;
/// How many of 1,000 messages are late because of a retransmission.
const LATE: u32 = 4;
/// The delay of such a message.
const LATE_MS: Range<u64> = 40..300;

/// A running group of a node, as the network reaches it.
#[derive(Clone)]
pub struct Target {
    /// Its tasks.
    pub scope: Arc<Scope>,
    /// The node.
    pub replica: Arc<Replica>,
    /// The group.
    pub group: Arc<Group>,
}

/// A running node, whether its groups take part or are being repaired.
#[derive(Clone)]
pub struct Door {
    /// Its tasks.
    pub scope: Arc<Scope>,
    /// The node.
    pub service: Arc<Service>,
}

/// A directed link.
#[derive(Debug, Clone, Copy, Default)]
struct Link {
    /// The number of faults that cut it now.
    cuts: u32,
    /// The total delay that faults add to each message.
    slow: Duration,
    /// How many of 1,000 unary messages are lost.
    lossy: u32,
    /// When the bytes that were sent so far will have left.
    busy_until: Option<Instant>,
    /// When its last random retransmission or reset ends.
    glitch: Option<Instant>,
}

struct State {
    rng: SmallRng,
    links: BTreeMap<(u64, u64), Link>,
    /// By node and group.
    targets: BTreeMap<(u64, u32), Target>,
    doors: BTreeMap<u64, Door>,
    /// Nodes of different epochs refuse each other's greetings, as after a change of authorities.
    distrust: bool,
    /// No message is late and no stream is reset at random.
    is_steady: bool,
    /// Nothing takes time, except that a message between the sites takes a millisecond.
    is_instant: bool,
    /// The node that gets no records and no files from the others.
    withheld: Option<u64>,
    /// The bandwidth of each link between the sites. None: unlimited.
    remote_bytes_per_s: Option<u64>,
    /// The queue of large appends at each node's port for clients.
    turns: BTreeMap<u64, Arc<Turns>>,
    bulk: Bulk,
}

impl State {
    /// Notes a glitch of this duration on a link. False: the network is steady, so it does not happen.
    fn glitch(&mut self, from: u64, to: u64, lasts: Duration) -> bool {
        if !self.is_steady {
            let link = self.links.entry((from, to)).or_default();
            link.glitch = link.glitch.max(Some(Instant::now() + lasts));
        }
        !self.is_steady
    }
}

/// Keeps the network free of random glitches until it is dropped.
pub(super) struct Steady<'n>(&'n Net);

impl Drop for Steady<'_> {
    fn drop(&mut self) {
        self.0.state().is_steady = false;
    }
}

/// The network. Clones of the handle share it.
#[derive(Clone)]
pub struct Net(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    zone_of: BTreeMap<u64, String>,
    /// Changes when a cut heals.
    healed: watch::Sender<u64>,
    access: tokio::sync::watch::Sender<Option<Arc<Table>>>,
    trace: Arc<Trace>,
}

impl Net {
    /// Creates a network between the nodes of `zone_of`, with the clients in the first site.
    pub fn new(zone_of: BTreeMap<u64, String>, seed: u64, trace: Arc<Trace>) -> Self {
        let state = State {
            rng: SmallRng::seed_from_u64(seed),
            links: BTreeMap::new(),
            targets: BTreeMap::new(),
            doors: BTreeMap::new(),
            distrust: false,
            is_steady: false,
            is_instant: false,
            withheld: None,
            remote_bytes_per_s: None,
            turns: BTreeMap::new(),
            bulk: Bulk::default(),
        };
        Self(Arc::new(Inner {
            state: Mutex::new(state),
            zone_of,
            healed: watch::Sender::new(0),
            access: tokio::sync::watch::Sender::new(None),
            trace,
        }))
    }

    /// The access table, of which every node hears at once.
    pub(super) fn access(&self) -> &tokio::sync::watch::Sender<Option<Arc<Table>>> {
        &self.0.access
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes nodes of different epochs refuse each other's greetings, or ends that.
    pub(super) fn set_distrust(&self, distrust: bool) {
        self.state().distrust = distrust;
    }

    /// Whether nodes of different epochs refuse each other's greetings.
    pub(super) fn has_distrust(&self) -> bool {
        self.state().distrust
    }

    /// Makes this node's requests for records and files fail, so that it can repair nothing; or (none) ends that.
    pub(super) fn withhold_records(&self, node: Option<u64>) {
        self.state().withheld = node;
    }

    pub(super) fn withholds_records(&self, node: u64) -> bool {
        self.state().withheld == Some(node)
    }

    /// The trace that events go to.
    pub fn trace(&self) -> &Trace {
        &self.0.trace
    }

    /// Registers a node's group that serves from now on, or (none) removes it.
    pub fn set_target(&self, node: u64, group: u32, target: Option<Target>) {
        let mut state = self.state();
        match target {
            Some(target) => state.targets.insert((node, group), target),
            None => state.targets.remove(&(node, group)),
        };
    }

    /// Registers a node that runs from now on.
    pub fn open(&self, node: u64, door: Door) {
        let mut state = self.state();
        state.turns.insert(node, Turns::for_topology(&door.service.topology));
        state.doors.insert(node, door);
    }

    /// The queue of large appends at a node's port for clients.
    pub(super) fn turns(&self, node: u64) -> Option<Arc<Turns>> {
        self.state().turns.get(&node).cloned()
    }

    /// Limits the bandwidth of each link between the sites, for the messages that are sent from now on.
    pub(super) fn limit_remote(&self, bytes_per_s: Option<u64>) {
        self.state().remote_bytes_per_s = bytes_per_s;
    }

    /// Whether a link is free of faults in both directions.
    pub(super) fn is_clear(&self, one: u64, other: u64) -> bool {
        let state = self.state();
        let mut both = [(one, other), (other, one)].into_iter().filter_map(|ends| state.links.get(&ends));
        both.all(|link| link.cuts == 0 && link.lossy == 0 && link.slow.is_zero())
    }

    /// Suspends the random retransmissions and resets. The faults of a plan stay in force.
    pub(super) fn steady(&self) -> Steady<'_> {
        self.state().is_steady = true;
        Steady(self)
    }

    pub(super) fn is_instant(&self) -> bool {
        self.state().is_instant
    }

    #[cfg(test)]
    pub(super) fn make_instant(&self) {
        self.limit_remote(None);
        self.state().is_instant = true;
    }

    /// By how much the proposals that the network has lately carried may lengthen a lease.
    pub(super) fn lease_extension(&self) -> Duration {
        self.state().bulk.lease_extension()
    }

    /// The end of the last random retransmission or reset between these nodes.
    pub(super) fn last_glitch(&self, nodes: &[u64]) -> Option<Instant> {
        let state = self.state();
        let between = state.links.iter().filter(|((from, to), _)| nodes.contains(from) && nodes.contains(to));
        between.filter_map(|(_, link)| link.glitch).max()
    }

    /// Queues a message of this size at a link. Returns how long it takes until the message has left.
    fn transmit(&self, from: u64, to: u64, bytes: usize) -> Duration {
        let is_remote = |node| self.0.zone_of.get(&node).is_some_and(|zone| zone == "c");
        let mut state = self.state();
        let Some(bytes_per_s) = state.remote_bytes_per_s.filter(|_| is_remote(from) != is_remote(to)) else {
            return Duration::ZERO;
        };
        let (now, link) = (Instant::now(), state.links.entry((from, to)).or_default());
        let takes = Duration::from_micros(bytes as u64 * 1_000_000 / bytes_per_s);
        *link.busy_until.insert(link.busy_until.map_or(now, |until| until.max(now)) + takes) - now
    }

    /// Removes a node and its groups.
    pub fn shut(&self, node: u64) {
        let mut state = self.state();
        state.doors.remove(&node);
        state.targets.retain(|(of, _), _| *of != node);
    }

    /// Removes all nodes. A target holds its node's connection to the network, so this breaks the reference cycle when a network is
    /// no longer needed.
    pub fn close(&self) {
        let (targets, doors) = {
            let mut state = self.state();
            (std::mem::take(&mut state.targets), std::mem::take(&mut state.doors))
        };
        drop((targets, doors));
    }

    fn target(&self, node: u64, group: u32) -> Option<Target> {
        self.state().targets.get(&(node, group)).cloned()
    }

    /// Cuts a link, or (`by` -1) takes one cut back.
    pub fn cut(&self, from: u64, to: u64, by: i32) {
        {
            let mut state = self.state();
            let link = state.links.entry((from, to)).or_default();
            link.cuts = link.cuts.saturating_add_signed(by);
        }
        if by < 0 {
            self.0.healed.send_if_modified(|times| {
                *times += 1;
                true
            });
        }
    }

    /// Makes a link slower by this delay, or (`undo`) takes that back.
    pub fn slow(&self, from: u64, to: u64, by: Duration, undo: bool) {
        let mut state = self.state();
        let link = state.links.entry((from, to)).or_default();
        link.slow = if undo { link.slow.saturating_sub(by) } else { link.slow + by };
    }

    /// Makes a link lose this many of 1,000 messages.
    pub fn lose(&self, from: u64, to: u64, per_mille: u32) {
        self.state().links.entry((from, to)).or_default().lossy = per_mille;
    }

    pub(super) fn is_cut(&self, from: u64, to: u64) -> bool {
        self.state().links.get(&(from, to)).is_some_and(|link| link.cuts > 0)
    }

    /// The delay of a message; sometimes includes a retransmission.
    fn delay(&self, from: u64, to: u64) -> Duration {
        let zone = |node| self.0.zone_of.get(&node).map_or("", String::as_str);
        let base_ms = match (zone(from), zone(to)) {
            ("c", "c") => 0,
            ("c", _) | (_, "c") => 15,
            _ => 0,
        };
        let mut state = self.state();
        if state.is_instant {
            return Duration::from_millis(base_ms.min(1));
        }
        let slow = state.links.get(&(from, to)).map_or(Duration::ZERO, |link| link.slow);
        let rng = &mut state.rng;
        let jitter_ms = match rng.random_range(0..1_000_u32) {
            0..LATE => rng.random_range(LATE_MS),
            LATE..700 => rng.random_range(0..2),
            _ => rng.random_range(1..4),
        };
        let slow = if slow.is_zero() { slow } else { slow.mul_f64(rng.random_range(0.5..1.5)) };
        let jitter = Duration::from_millis(jitter_ms);
        let is_suppressed = LATE_MS.contains(&jitter_ms) && !state.glitch(from, to, jitter);
        Duration::from_millis(base_ms) + slow + if is_suppressed { Duration::ZERO } else { jitter }
    }

    fn draw(&self, of_thousand: u32) -> bool {
        of_thousand > 0 && self.state().rng.random_range(0..1_000) < of_thousand
    }

    /// Carries a message over a link; false: it is lost.
    async fn carry(&self, from: u64, to: u64) -> bool {
        let lossy = self.state().links.get(&(from, to)).map_or(0, |link| link.lossy);
        let is_lost = self.draw(lossy);
        let delay = self.transmit(from, to, UNARY_BYTES) + self.delay(from, to);
        tokio::time::sleep(delay).await;
        !is_lost && !self.is_cut(from, to)
    }

    /// Sends a request to a node's group that takes part; `handle` runs there. If the answer is lost, the call waits for ever.
    pub fn ask<T, F, FF>(
        &self,
        from: u64,
        (to, group): (u64, u32),
        what: &'static str,
        handle: F,
    ) -> impl Future<Output = Result<T, String>> + Send + 'static + use<T, F, FF>
    where
        T: Send + 'static,
        F: Fn(Target) -> FF + Send + 'static,
        FF: Future<Output = T> + Send + 'static,
    {
        self.ask_any(from, to, what, move |net| {
            let target = net.target(to, group)?;
            Some((target.scope.clone(), handle(target)))
        })
    }

    /// Sends a request to a running node, whether its groups take part or not.
    pub fn ask_replica<T, F, FF>(
        &self,
        from: u64,
        to: u64,
        what: &'static str,
        handle: F,
    ) -> impl Future<Output = Result<T, String>> + Send + 'static + use<T, F, FF>
    where
        T: Send + 'static,
        F: Fn(Arc<Replica>) -> FF + Send + 'static,
        FF: Future<Output = T> + Send + 'static,
    {
        self.ask_service(from, to, what, move |service| handle(service.replica.clone()))
    }

    /// The same for a request of a client.
    pub fn ask_service<T, F, FF>(
        &self,
        from: u64,
        to: u64,
        what: &'static str,
        handle: F,
    ) -> impl Future<Output = Result<T, String>> + Send + 'static + use<T, F, FF>
    where
        T: Send + 'static,
        F: Fn(Arc<Service>) -> FF + Send + 'static,
        FF: Future<Output = T> + Send + 'static,
    {
        self.ask_any(from, to, what, move |net| {
            let door = net.state().doors.get(&to).cloned()?;
            Some((door.scope, handle(door.service)))
        })
    }

    fn ask_any<T, F, FF>(
        &self,
        from: u64,
        to: u64,
        what: &'static str,
        handle: F,
    ) -> impl Future<Output = Result<T, String>> + Send + 'static + use<T, F, FF>
    where
        T: Send + 'static,
        F: Fn(&Self) -> Option<(Arc<Scope>, FF)> + Send + 'static,
        FF: Future<Output = T> + Send + 'static,
    {
        let (tx, rx) = oneshot::channel();
        let net = self.clone();
        // Not in the caller's scope, because a message that was sent travels on when the sender dies.
        tokio::spawn(async move {
            if let Some(answer) = net.exchange(from, to, what, handle).await {
                drop(tx.send(answer));
            }
        });
        async move {
            match rx.await {
                Ok(answer) => answer,
                Err(_) => std::future::pending().await,
            }
        }
    }

    async fn exchange<T, F, FF>(
        &self,
        from: u64,
        to: u64,
        what: &'static str,
        handle: F,
    ) -> Option<Result<T, String>>
    where
        T: Send + 'static,
        F: Fn(&Self) -> Option<(Arc<Scope>, FF)>,
        FF: Future<Output = T> + Send + 'static,
    {
        if !self.carry(from, to).await {
            self.trace().event(format_args!("{from}>{to} {what} is lost"));
            return None;
        }
        self.trace().event(format_args!("{from}>{to} {what}"));
        let answer = match handle(self) {
            None => Err("connection refused".to_owned()),
            Some((scope, working)) => {
                let (tx, rx) = oneshot::channel();
                scope.spawn(async move { drop(tx.send(working.await)) });
                if self.draw(DOUBLED)
                    && !ONCE.contains(&what)
                    && let Some((scope, working)) = handle(self)
                {
                    // The second copy's answer is discarded.
                    scope.spawn(working);
                }
                rx.await.map_err(|_| "connection reset".to_owned())
            }
        };
        let arrives = self.carry(to, from).await;
        self.trace().event(format_args!("{to}>{from} answer to {what}: {arrives} {}", answer.is_ok()));
        arrives.then_some(answer)
    }
}

impl Net {
    /// A shared handle to the trace.
    pub fn trace_handle(&self) -> Arc<Trace> {
        self.0.trace.clone()
    }

    /// Calls `change` for every directed link between nodes of one side and of the other.
    pub fn between(left: &[u64], right: &[u64], mut change: impl FnMut(u64, u64)) {
        for &a in left {
            for &b in right.iter().filter(|b| **b != a) {
                change(a, b);
                change(b, a);
            }
        }
    }
}

/// The group that a message is about.
pub fn group_of(header: Option<&v1::Header>) -> u32 {
    header.map_or(0, |header| header.group)
}
