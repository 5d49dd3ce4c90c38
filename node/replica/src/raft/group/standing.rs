//! Stands for election when the group has no leader. [`StandingPolicy`] decides when; this module supplies the time and the
//! actions.
//!
//! openraft's own election timer is switched off. It knows neither preferences, nor closed connections, nor slow disks.
//!
//! Invariants: an election always starts with pre-votes, which change nothing while a majority still hears the leader; a leader's
//! next message resets everything recorded about its silence; while this node is storing a vote, for a candidate or for a new
//! leader, it neither stands for election nor grants a pre-vote.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use openraft::ServerState;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Group;
use crate::placement::{Rival, Situation, StandingPolicy, Step};
use crate::raft::burden::Burden;

/// When a leader was last heard, and what has happened since.
pub(super) struct Contact {
    state: Mutex<State>,
    /// Number of requests whose answers wait for a vote to be stored.
    voting: AtomicUsize,
    /// The newest term whose leader was heard.
    term: AtomicU64,
    changed: Notify,
    pub(super) burden: Arc<Burden>,
}

/// Marks a vote request as being answered until it is dropped.
pub(super) struct Voting<'a>(&'a Contact);

impl Drop for Voting<'_> {
    fn drop(&mut self) {
        self.0.voting.fetch_sub(1, Ordering::AcqRel);
        self.0.changed.notify_one();
    }
}

#[derive(Clone, Copy)]
struct State {
    heard: Instant,
    /// The leader that was heard.
    leader: Option<u64>,
    /// Whether its connection has closed since.
    closed: bool,
    /// How long that leader had not heard a majority, according to its last message.
    without_quorum: Duration,
    /// When this node last voted or stood for election.
    voted: Option<Instant>,
    votes: u32,
    /// The two lowest ids of the candidates that could have had this node's pre-vote. `u64::MAX`: none.
    candidates: [u64; 2],
}

impl State {
    fn heard(leader: Option<u64>, without_quorum: Duration) -> Self {
        Self {
            heard: Instant::now(),
            leader,
            closed: false,
            without_quorum,
            voted: None,
            votes: 0,
            candidates: [u64::MAX; 2],
        }
    }
}

impl Contact {
    pub(super) fn new(burden: Arc<Burden>) -> Self {
        let state = Mutex::new(State::heard(None, Duration::ZERO));
        Self { state, voting: AtomicUsize::new(0), term: AtomicU64::new(0), changed: Notify::new(), burden }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an accepted message of a leader, and how long that leader has not heard a majority.
    pub(super) fn heard(&self, (term, leader): (u64, u64), without_quorum: Duration) {
        self.term.fetch_max(term, Ordering::Relaxed);
        *self.lock() = State::heard(Some(leader), without_quorum);
    }

    /// Whether no leader of this term or a later one was heard yet.
    pub(super) fn is_new_term(&self, term: u64) -> bool {
        term > self.term.load(Ordering::Relaxed)
    }

    /// Starts waiting for a leader: this node has stopped leading.
    pub(super) fn begin(&self) {
        *self.lock() = State::heard(None, Duration::ZERO);
    }

    /// Announces a vote request. Keep the returned guard until it is decided whether the vote is granted.
    pub(super) fn voting(&self) -> Voting<'_> {
        self.voting.fetch_add(1, Ordering::AcqRel);
        Voting(self)
    }

    /// Records that this node has voted.
    pub(super) fn voted(&self) {
        let mut state = self.lock();
        state.voted = Some(Instant::now());
        state.votes = state.votes.saturating_add(1);
    }

    /// Records a candidate, and returns how many with lower ids are known.
    fn asked_by(&self, candidate: u64) -> u32 {
        let known = &mut self.lock().candidates;
        if !known.contains(&candidate) {
            *known = [known[0].min(candidate), known[1].min(known[0].max(candidate))];
        }
        known.iter().map(|other| u32::from(*other < candidate)).sum()
    }

    fn closed(&self, leader: u64) {
        let mut state = self.lock();
        if state.leader == Some(leader) {
            if !state.closed {
                tracing::info!(leader, "the leader's connection has closed");
            }
            state.closed = true;
            self.changed.notify_one();
        }
    }

    /// How long no leader has been heard.
    pub(super) fn silence(&self) -> Duration {
        self.lock().heard.elapsed()
    }

    /// How long no leader with a majority has been heard.
    pub(super) fn without_quorum(&self) -> Duration {
        let state = *self.lock();
        state.heard.elapsed().saturating_add(state.without_quorum)
    }

    /// How much of the leader's silence its work may explain. A closed connection is not explained by it.
    fn excused(&self, state: &State) -> Duration {
        if state.closed || state.leader.is_none() { Duration::ZERO } else { self.burden.extension() }
    }

    /// Whether the leader's lease lasts longer than openraft assumes, and has not run out.
    pub(super) fn is_lease_extended(&self, lease: Duration) -> bool {
        let state = *self.lock();
        let excused = self.excused(&state);
        !excused.is_zero() && state.heard.elapsed() < lease + excused
    }

    fn situation(&self) -> (Situation, Option<u64>) {
        let state = *self.lock();
        let is_voting = self.voting.load(Ordering::Acquire) > 0;
        let voted = state.voted.map(|at| at.elapsed());
        let situation = Situation {
            silence: state.heard.elapsed().saturating_sub(self.excused(&state)),
            closed: state.closed,
            election: if is_voting { Some(Duration::ZERO) } else { voted },
            elections: state.votes,
        };
        (situation, state.leader)
    }
}

impl Group {
    /// An append stream from `leader` has ended.
    pub fn stream_closed(&self, leader: u64) {
        self.contact.closed(leader);
    }

    /// Stands for election whenever the policy says so. Ends when Raft stops.
    pub(super) fn stand_when_needed(self: Arc<Self>) {
        let lease = Duration::from_millis(self.params.timing.election_max_ms);
        let params = &self.params;
        let waiting = StandingPolicy::new(lease, params.node_id, params.rank, &[]);
        self.clone().spawn(async move {
            tokio::select! {
                biased;
                _ = self.given_up() => {}
                () = self.stand(&waiting, lease) => {}
            }
        });
    }

    /// The policy for the current voters.
    fn standing_policy(&self, lease: Duration) -> StandingPolicy {
        let seats = self.seats();
        let voters: BTreeSet<u64> = self.voting().into_iter().flatten().map(|voter| voter.node_id).collect();
        let rivals: Vec<Rival> =
            seats.rivals.iter().filter(|rival| voters.contains(&rival.node_id)).copied().collect();
        StandingPolicy::new(lease, self.params.node_id, seats.rank, &rivals)
    }

    async fn stand(&self, waiting: &StandingPolicy, lease: Duration) {
        let mut own_term = 0;
        loop {
            self.until_suspicious(waiting, lease).await;
            let mut policy = self.standing_policy(lease);
            let (_, lost) = self.contact.situation();
            // Preferred rivals that do not answer are not waited for. The lease has to run out in any case.
            let asking = self.silent_among(policy.better(lost).collect(), lease / 2);
            let mut asking = std::pin::pin!(asking);
            let mut silent = None;
            let mut has_stood = false;
            loop {
                self.notice_own_election(&mut own_term).await;
                if !self.is_suspicious(&policy) {
                    break;
                }
                policy.set_flush(self.params.log.flush_time());
                let (now, _) = self.contact.situation();
                let pause = match policy.step(now, lost, silent.as_ref().unwrap_or(&BTreeSet::new())) {
                    Step::Wait(pause) => pause,
                    Step::Stand(pause) => {
                        if !std::mem::replace(&mut has_stood, true) {
                            let silence_ms = u64::try_from(now.silence.as_millis()).unwrap_or(u64::MAX);
                            tracing::info!(
                                group = self.params.group,
                                silence_ms,
                                now.closed,
                                "asks for pre-votes"
                            );
                        }
                        if self.raft.trigger().elect(true).await.is_err() {
                            return std::future::pending().await;
                        }
                        pause
                    }
                };
                tokio::select! {
                    biased;
                    answered = &mut asking, if silent.is_none() => silent = Some(answered),
                    () = tokio::time::sleep(pause) => {}
                    () = self.contact.changed.notified() => {}
                }
            }
        }
    }

    /// openraft starts an election by itself after granted pre-votes. That election must get its time, too.
    ///
    /// Waits while Raft stores a vote. Its metrics would show the election only afterwards, and the requests for pre-votes that had piled
    /// up by then would start the next one.
    async fn notice_own_election(&self, last: &mut u64) {
        let seen = self.raft.with_raft_state(|state| (state.server_state, state.vote_ref().leader_id.term));
        if let Ok((ServerState::Candidate, term)) = seen.await
            && std::mem::replace(last, term) != term
        {
            self.contact.voted();
        }
    }

    /// The situation by which a pre-vote is judged.
    pub(super) fn situation(&self) -> Situation {
        self.contact.situation().0
    }

    /// Whether a pre-vote that Raft has granted to `candidate` is refused. Candidates go in the order of their ids, and this node is one
    /// of them if its log `is_as_new`.
    pub(super) fn withholds_pre_vote(&self, now: Situation, candidate: u64, is_as_new: bool) -> bool {
        let (lease, own) = (Duration::from_millis(self.params.timing.election_max_ms), self.params.node_id);
        let mut policy = StandingPolicy::new(lease, own, self.params.rank, &[]);
        policy.set_flush(self.params.log.flush_time());
        let goes_first = is_as_new && own < candidate && self.may_stand();
        policy.withholds_pre_vote(now, self.contact.asked_by(candidate) + u32::from(goes_first))
    }

    fn is_suspicious(&self, policy: &StandingPolicy) -> bool {
        let (now, _) = self.contact.situation();
        self.may_stand() && now.silence >= policy.ask_after(now.closed)
    }

    fn may_stand(&self) -> bool {
        !self.is_leader() && !self.is_leaving() && self.is_copied()
    }

    /// Waits until the leader's connection has closed or the leader has been silent for long enough.
    async fn until_suspicious(&self, policy: &StandingPolicy, lease: Duration) {
        while !self.is_suspicious(policy) {
            let (now, _) = self.contact.situation();
            let may_stand = self.may_stand();
            let pause =
                if may_stand { policy.ask_after(now.closed).saturating_sub(now.silence) } else { lease };
            tokio::select! {
                biased;
                () = tokio::time::sleep(pause.max(Duration::from_millis(1))) => {}
                () = self.contact.changed.notified() => {}
            }
        }
    }

    /// Returns the members of `nodes` that do not answer within `limit`.
    async fn silent_among(&self, nodes: Vec<u64>, limit: Duration) -> BTreeSet<u64> {
        let asked = nodes.into_iter().map(|node| async move {
            let answered =
                tokio::time::timeout(limit, self.params.peers.answers(node)).await.unwrap_or(false);
            (!answered).then_some(node)
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}
