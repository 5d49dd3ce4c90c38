//! Decides which node should lead, and when leadership may move there: to the most preferred zone with a fit node.
//!
//! A move interrupts every writer. So leadership moves once for each real change of the network, but not for short disturbances: a
//! node must have been fit without a break for a waiting time, which grows with recent events. Each pair of leader changes within
//! [`MEMORY`] (a failover and the return from it) doubles it, up to [`DOUBLINGS_MAX`] times. A failed transfer counts as such a
//! pair, and also blocks the next transfer for the waiting time. Every node counts the changes, so that the next leader knows of
//! them, too.
//!
//! Invariants: leadership moves only to a strictly more preferred zone, so that it does not move back and forth between equals; it
//! moves only to a node that the leader has seen fit at every check during the whole waiting time; a new leader starts without such
//! observations. Time is passed as an argument, measured from some fixed moment of this node.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

/// Leader changes longer ago than this are forgotten.
const MEMORY: Duration = Duration::from_secs(600);
/// The waiting time grows to at most 2^6 times its usual length.
const DOUBLINGS_MAX: u32 = 6;

/// A voter that could lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// Its node id.
    pub node_id: u64,
    /// Its zone's rank in this group; 1 is the most preferred.
    pub preference: u32,
    /// Whether it is up, caught up, and takes entries.
    pub fit: bool,
}

/// The node to which leadership should move. None if it should stay. Among equals the lowest id wins.
#[must_use]
pub fn better_leader(leader: u64, candidates: &[Candidate]) -> Option<u64> {
    let now = candidates.iter().find(|candidate| candidate.node_id == leader)?;
    candidates
        .iter()
        .filter(|candidate| candidate.fit && candidate.preference < now.preference)
        .min_by_key(|candidate| (candidate.preference, candidate.node_id))
        .map(|candidate| candidate.node_id)
}

/// The node to which a leader gives leadership if it cannot keep it: the most preferred fit voter except the leader itself.
#[must_use]
pub fn refuge(leader: u64, candidates: &[Candidate]) -> Option<u64> {
    candidates
        .iter()
        .filter(|candidate| candidate.fit && candidate.node_id != leader)
        .min_by_key(|candidate| (candidate.preference, candidate.node_id))
        .map(|candidate| candidate.node_id)
}

/// What a node remembers of a group's leadership, for its decisions when it leads.
#[derive(Debug)]
pub struct LeadershipPolicy {
    steady: Duration,
    /// When the leader changed, oldest first. A failed transfer is recorded twice.
    changes: VecDeque<Duration>,
    /// Since when each fit voter has been fit, as observed by this node while it led.
    fit_since: BTreeMap<u64, Duration>,
    not_before: Duration,
}

impl LeadershipPolicy {
    /// Makes a policy. Without recent leader changes, a node must have been fit for `steady`.
    #[must_use]
    pub fn new(steady: Duration) -> Self {
        Self { steady, changes: VecDeque::new(), fit_since: BTreeMap::new(), not_before: Duration::ZERO }
    }

    /// Another node leads, or the same one in a new term. Call this on every node.
    pub fn leader_changed(&mut self, now: Duration) {
        self.forget_before(now);
        self.changes.push_back(now);
        self.fit_since.clear();
    }

    /// Replaces the usual waiting time. What was observed so far still counts.
    pub const fn set_steady(&mut self, steady: Duration) {
        self.steady = steady;
    }

    /// A transfer that this leader began has failed.
    pub fn transfer_failed(&mut self, now: Duration) {
        self.changes.extend([now, now]);
        self.not_before = now.saturating_add(self.wait(now));
    }

    /// `node` turned out not to be fit: its waiting time starts again.
    pub fn doubt(&mut self, node: u64) {
        self.fit_since.remove(&node);
    }

    /// The current waiting time.
    #[must_use]
    pub fn wait(&self, now: Duration) -> Duration {
        let recent = self.changes.iter().filter(|at| now.saturating_sub(**at) < MEMORY).count();
        // The first two changes are free: the very first leader or a failover, and the return from it.
        let doublings = u32::try_from(recent.saturating_sub(1) / 2).unwrap_or(u32::MAX);
        self.steady.saturating_mul(1 << doublings.min(DOUBLINGS_MAX))
    }

    /// Processes the leader's current view of the candidates. Returns the node to which leadership should move, if any.
    pub fn look(&mut self, now: Duration, leader: u64, candidates: &[Candidate]) -> Option<u64> {
        self.forget_before(now);
        self.fit_since
            .retain(|node, _| candidates.iter().any(|candidate| candidate.node_id == *node && candidate.fit));
        for candidate in candidates.iter().filter(|candidate| candidate.fit) {
            self.fit_since.entry(candidate.node_id).or_insert(now);
        }
        if now < self.not_before {
            return None;
        }
        let wait = self.wait(now);
        let steady = |node: &u64| self.fit_since.get(node).is_some_and(|since| *since + wait <= now);
        let steady: Vec<Candidate> = candidates
            .iter()
            .map(|candidate| Candidate { fit: candidate.fit && steady(&candidate.node_id), ..*candidate })
            .collect();
        better_leader(leader, &steady)
    }

    fn forget_before(&mut self, now: Duration) {
        while self.changes.front().is_some_and(|at| now.saturating_sub(*at) >= MEMORY) {
            self.changes.pop_front();
        }
    }
}
