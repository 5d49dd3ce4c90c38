//! Decides when a node asks for votes: once it has not heard a leader for the lease, and the preferred nodes first.
//!
//! A voter refuses (pre-)votes until the lease, `election_max`, has run out since it last heard the leader. Asking earlier is
//! useless, and asking again is cheap. So a node that knows that the leader is gone (its connection has closed) asks every few
//! milliseconds from the end of the lease on. A node that has merely not heard the leader waits half a lease longer, because the
//! leader may just be slow.
//!
//! Preference: each better placed node that answers gets a head start of [`HEAD_START`] plus the time that its request for votes
//! takes to this node. When that request arrives, this node's own round of pre-votes ends. A node that does not answer gets no head
//! start.
//!
//! Slow disks: each node stores a vote before it acts on it, and that takes two flushes. So the head start and the time that an
//! election is given grow with this node's own flushes. A node need not know the others' disks, because a slow node refuses pre-votes
//! for as long as it takes part in an election, and a faster one cannot interrupt an election that depends on it.
//!
//! Invariants: every voter stands in the end, even if others are preferred, because a better placed node may lack committed
//! entries; a node that has just voted, or is standing already, gives that election time to finish. Time is passed as an argument.

use core::time::Duration;
use std::collections::BTreeSet;

/// The head start of a better placed node, besides the travel time of its request: time for its pre-votes, and for flushing its own
/// vote.
const HEAD_START: Duration = Duration::from_millis(12);
/// On a slow disk the head start is this many flushes instead.
const HEAD_START_FLUSHES: u32 = 3;
/// An election is given this many flushes: the voters store their votes, and then the winner stores that it has won.
const ELECTION_FLUSHES: u32 = 5;
/// Longer flushes count as this long. Such a disk is stalled, and its node must not hold elections up when it has recovered.
const FLUSH_MAX: Duration = Duration::from_secs(2);
/// From this time for a flush on, a disk counts as slow.
const SLOW_FLUSH: Duration = Duration::from_millis(15);
/// Pause between two attempts while the loss is fresh.
const RETRY: Duration = Duration::from_millis(8);
/// Pause between two attempts later, when there is most likely no quorum.
const RETRY_LATER: Duration = Duration::from_millis(150);
/// How long a loss counts as fresh, after the lease.
const FRESH: Duration = Duration::from_secs(2);

/// Another voter that may stand for election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rival {
    /// Its node id.
    pub node_id: u64,
    /// Its zone's rank in this group; 1 is the most preferred.
    pub rank: u32,
    /// The declared time that a message takes from it to this node.
    pub one_way: Duration,
}

/// Decides when this node stands for election.
#[derive(Debug, Clone)]
pub struct StandingPolicy {
    lease: Duration,
    /// The voters that are preferred to this one.
    better: Vec<Rival>,
    /// How long a flush of this node's disk takes.
    flush: Duration,
}

/// What a node knows about the loss of its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Situation {
    /// Time since it last heard a leader.
    pub silence: Duration,
    /// Whether the leader's connection has closed since.
    pub closed: bool,
    /// Time since it last voted for another node, or began to stand itself. None if that was before it last heard a leader.
    pub election: Option<Duration>,
    /// How many times it has voted since it last heard a leader.
    pub elections: u32,
}

/// The next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Do nothing for this long, or until something changes.
    Wait(Duration),
    /// Ask for pre-votes, and check again after this long.
    Stand(Duration),
}

impl StandingPolicy {
    /// The policy of a node with this id and rank among `rivals`. Among equals the lower id stands first.
    #[must_use]
    pub fn new(lease: Duration, node_id: u64, rank: u32, rivals: &[Rival]) -> Self {
        let before = |rival: &&Rival| (rival.rank, rival.node_id) < (rank, node_id);
        Self { lease, better: rivals.iter().filter(before).copied().collect(), flush: Duration::ZERO }
    }

    /// Adapts the policy to a disk whose flushes take this long.
    pub fn set_flush(&mut self, flush: Duration) {
        self.flush = flush.min(FLUSH_MAX);
    }

    /// Whether this node refuses a pre-vote that Raft would grant. `ahead` is the number of candidates that go before the asking one.
    ///
    /// It refuses all while it takes part in an election that may still succeed. The candidates that wait meanwhile would then all get their
    /// pre-votes at once, and split the votes again. So they get them one after the other. On a slow disk, where a split vote costs much,
    /// that holds for the first election, too.
    #[must_use]
    pub fn withholds_pre_vote(&self, now: Situation, ahead: u32) -> bool {
        let turns = self.lease / 2 * ahead;
        match now.election {
            Some(since) => since < self.election_time() + turns,
            None => ahead > 0 && self.flush >= SLOW_FLUSH && now.silence < self.patience(now.closed) + turns,
        }
    }

    /// The silence after which the best placed voter stands.
    fn patience(&self, closed: bool) -> Duration {
        if closed { self.lease } else { self.lease * 3 / 2 }
    }

    /// The time that an election is given at least.
    fn election_time(&self) -> Duration {
        (self.lease / 2).max(self.flush * ELECTION_FLUSHES)
    }

    /// The better placed voters except the lost leader. This node has to know whether they answer before it stands.
    pub fn better(&self, lost: Option<u64>) -> impl Iterator<Item = u64> + '_ {
        self.better.iter().map(|rival| rival.node_id).filter(move |node| Some(*node) != lost)
    }

    /// How long this node waits for the better placed voters that answer.
    #[must_use]
    pub fn head_start(&self, lost: Option<u64>, silent: &BTreeSet<u64>) -> Duration {
        let first = self
            .better
            .iter()
            .filter(|rival| Some(rival.node_id) != lost && !silent.contains(&rival.node_id));
        let (mut each, mut way) = (Duration::ZERO, Duration::ZERO);
        for rival in first {
            each += HEAD_START.max(self.flush * HEAD_START_FLUSHES);
            way = way.max(rival.one_way);
        }
        each + way
    }

    /// After how much silence this node checks whether the better placed voters answer.
    #[must_use]
    pub fn ask_after(&self, closed: bool) -> Duration {
        if closed { Duration::ZERO } else { self.lease }
    }

    /// The next step. `lost` is the last known leader, `silent` are the better placed nodes that do not answer.
    #[must_use]
    pub fn step(&self, now: Situation, lost: Option<u64>, silent: &BTreeSet<u64>) -> Step {
        let due = self.patience(now.closed) + self.head_start(lost, silent);
        if now.silence < due {
            return Step::Wait(due - now.silence);
        }
        // Votes have to travel and to be flushed, and the current election is more useful than another one. If several elections
        // have failed, everything is slow: then they need more time, and more distance from each other.
        let backoff = 1 << now.elections.saturating_sub(1).min(3);
        let head_start = self.head_start(lost, silent);
        let unhindered = (self.election_time() + head_start).max((self.lease / 2 + head_start) * backoff);
        if let Some(since) = now.election.filter(|since| *since < unhindered) {
            return Step::Wait(unhindered - since);
        }
        Step::Stand(if now.silence < due + FRESH { RETRY } else { RETRY_LATER })
    }
}
