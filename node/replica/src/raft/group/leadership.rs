//! The leadership of a group: tracks who leads, and moves the leadership on purpose.
//!
//! Invariants: the gate is told of every change of leadership, and only leadership changes start or stop its work; leadership is
//! only moved to a voter that is in contact and caught up; a node is only reported as the leader if it has been heard lately.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::time::Instant;

use crate::raft::runtime::{self, watch};

use super::{ENTRIES_PER_REQUEST_MAX, Group};
use crate::ledger::PreparedCommand;
use crate::placement::{Candidate, Class, Electorate};
use crate::raft::codec::from_point;
use crate::raft::proposer::Proposed;
use crate::raft::types::Vote;

/// Longest pause of new proposals while the leadership moves. A transfer that takes longer may fail.
const QUIET: Duration = Duration::from_millis(200);
/// Longest wait for the target of a transfer to store the last entries.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);
/// Interval at which the leader checks whether all proposals are answered.
const ANSWERED_LOOK: Duration = Duration::from_millis(1);
/// Longest wait for the voters' next answers, and the interval at which they are looked for.
const CONTACTS_MAX: Duration = Duration::from_secs(2);
const CONTACTS_LOOK: Duration = Duration::from_millis(10);

/// A transfer has failed if there is no new leader after this many times the longest election time-out.
const TRANSFER_ELECTIONS: u32 = 5;

/// A group counts as leaderless after this long without a leader, and after this many times the longest election time-out: by then
/// a majority must be gone.
const LEADERLESS_AFTER: Duration = Duration::from_secs(3);
const LEADERLESS_ELECTIONS: u32 = 6;
/// How long a node may take to answer when it is asked whether it is up.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);

/// The leadership as this node knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term of this node's vote.
    pub term: u64,
    /// The leader of that term, when known.
    pub leader: Option<u64>,
    /// Whether this node is that leader.
    pub leads: bool,
}

impl Group {
    /// Tells the gate when this node begins and stops leading.
    pub(super) fn follow_leadership(self: Arc<Self>) {
        self.clone().spawn(async move {
            let mut metrics = self.raft.server_metrics();
            let (mut told, mut voters) = (None, Electorate::default());
            loop {
                let now = {
                    let seen = metrics.borrow_and_update();
                    Leadership {
                        term: seen.vote.leader_id.term,
                        leader: seen.current_leader,
                        leads: seen.state == ServerState::Leader,
                    }
                };
                // The metrics change with every entry, the leadership does not.
                self.follow_members(&mut voters);
                let before = told.replace(now);
                if before != Some(now) {
                    let goes_on = before.is_none_or(|before| before.term <= now.term);
                    assert!(goes_on, "the term went back from {before:?} to {now:?}");
                    if before.is_some_and(|before| before.leads) && !now.leads {
                        self.contact.begin();
                    }
                    if now.leads {
                        self.gate.lead(now.term);
                    } else {
                        let led = before.filter(|before| before.leads).map_or(0, |before| before.term + 1);
                        self.gate.demote(now.term.max(led));
                    }
                    self.leadership.send_replace(now);
                }
                if metrics.changed().await.is_err() {
                    break;
                }
            }
            self.gate.demote(u64::MAX);
            let why = match &self.raft.metrics().borrow_watched().running_state {
                Ok(()) => "it was stopped".to_owned(),
                Err(fatal) => fatal.to_string(),
            };
            self.stopped.send_replace(Some(why));
        });
    }

    /// Completes when Raft has stopped, and returns the reason.
    pub async fn given_up(&self) -> String {
        let mut stopped = self.stopped.subscribe();
        let why = stopped.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        match why {
            Some(why) => why,
            None => std::future::pending().await,
        }
    }

    /// Whether Raft has stopped. Nothing more will be known here.
    #[inline]
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        self.stopped.borrow().is_some()
    }

    /// The term that this node leads now.
    #[must_use]
    pub fn leading_term(&self) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let seen = metrics.borrow_watched();
        (seen.state == ServerState::Leader).then_some(seen.vote.leader_id.term)
    }

    /// Proposes commands in one proposal, if this node leads `term`. Returns the outcome of each, or none if nothing is proposed.
    pub fn propose_together(
        &self,
        term: u64,
        commands: Vec<Arc<PreparedCommand>>,
    ) -> Vec<impl Future<Output = Proposed> + Send + use<>> {
        if !self.is_opened() || self.leading_term() != Some(term) {
            return Vec::new();
        }
        self.proposer.propose_together(term, commands)
    }

    /// Proposes a cut, which ends the group's current unit on every node. Returns its index when it is applied here.
    ///
    /// # Errors
    /// NO_LEADER if this node does not lead; REPLICAS_DIFFER; OUTCOME_UNKNOWN.
    pub async fn cut(&self) -> Result<u64, Refusal> {
        if !self.is_opened() {
            return Err(Refusal::new(Reason::NoLeader, "", "the group's epoch is about to begin"));
        }
        self.ensure_undisputed()?;
        self.proposer.cut(&self.raft, self.params.node_id, &self.gate).await
    }

    /// The term of this node's vote. Right after the start it may still be unknown: 0.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.raft.server_metrics().borrow_watched().vote.leader_id.term
    }

    /// Moves the leadership to the voter in contact with the longest log, and returns that node's id.
    ///
    /// # Errors
    /// TRANSFER_REFUSED if no other voter takes over in time.
    pub async fn hand_over(&self, timeout: Duration) -> Result<u64, Refusal> {
        let limit = Duration::from_millis(self.params.timing.election_max_ms);
        let refusals = self.gate.refusals();
        let in_contact = self.gate.replicas().into_iter().filter(|(node, _, contact)| {
            *node != self.params.node_id && contact.is_some_and(|age| age <= limit)
        });
        let Some((node, ..)) =
            in_contact.max_by_key(|(node, matched, _)| (!refusals.contains_key(node), *matched))
        else {
            return Err(Refusal::new(Reason::TransferRefused, "to", "no other voter is in contact"));
        };
        self.transfer_leader(node, timeout).await.map(|_| node)
    }

    /// Prepares the stop of this node: it does not stand for election any more, and is not accepted as a target of a leader
    /// transfer.
    pub fn leave(&self) {
        self.leaving.store(true, Ordering::Release);
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Acquire)
    }

    /// Gives the leadership away before this node stops. Candidates must be caught up and in contact. They are tried in the order
    /// of their zones' preference. Returns true if another node leads.
    pub async fn give_away(&self, rank: impl Fn(u64) -> u32, limit: Duration) -> bool {
        let own = self.params.node_id;
        let lost_after = Duration::from_millis(self.params.timing.election_max_ms.saturating_mul(3));
        if self.gate.without_quorum().is_none_or(|lost| lost >= lost_after) {
            // Without a quorum no other node can be elected.
            return !self.is_leader();
        }
        let mut candidates: Vec<Candidate> = self.candidates(rank);
        candidates.retain(|candidate| candidate.fit && candidate.node_id != own);
        candidates.sort_by_key(|candidate| (candidate.preference, candidate.node_id));
        let Some(_quiet) = candidates.first().map(|_| self.proposer.pause()) else {
            return !self.is_leader();
        };
        let deadline = Instant::now() + limit;
        self.until_answered(limit / 4).await;
        for candidate in candidates {
            if !self.is_leader() || Instant::now() >= deadline {
                break;
            }
            if self.may_transfer(candidate.node_id).is_err()
                || self.raft.trigger().transfer_leader(candidate.node_id).await.is_err()
            {
                continue;
            }
            // From here on this leader neither proposes nor sends heartbeats, so any newly elected node is accepted.
            let mut leadership = self.leadership.subscribe();
            let moved = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != own));
            return tokio::time::timeout_at(deadline, moved).await.is_ok_and(|moved| moved.is_ok());
        }
        !self.is_leader()
    }

    /// Waits, up to `limit`, until every proposal is answered. Replies that are still held when the leadership is lost end as
    /// unknown.
    async fn until_answered(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        let is_idle =
            || self.proposer.in_flight() == 0 && Class::ALL.iter().all(|class| self.gate.held(*class) == 0);
        while !is_idle() && Instant::now() < deadline {
            tokio::time::sleep(ANSWERED_LOOK).await;
        }
    }

    /// Another node leads `term`. A leader with a stalled disk learns it here first: its Raft reports it only after its vote for
    /// the new leader is durable. Meanwhile requests are already routed to the new leader.
    pub(super) fn led_elsewhere(&self, term: u64, leader: u64) {
        let is_news = |known: &Leadership| {
            known.leads && known.term < term || known.term == term && known.leader.is_none()
        };
        // This runs for every message of a leader. Only the first one of a term changes anything.
        if !is_news(&self.leadership.borrow()) {
            return;
        }
        if self.leadership.borrow().leads {
            self.contact.begin();
        }
        self.leadership.send_if_modified(|known| {
            let changed = is_news(known);
            if changed {
                *known = Leadership { term, leader: Some(leader), leads: false };
            }
            changed
        });
    }

    /// The leadership as Raft reports it, unless this node has heard of a later leader.
    fn known(&self) -> Leadership {
        let heard = *self.leadership.borrow();
        let metrics = self.raft.server_metrics();
        let seen = metrics.borrow_watched();
        let term = seen.vote.leader_id.term;
        let knows_less = seen.current_leader.is_none() && !heard.leads;
        if heard.term > term || heard.term == term && knows_less {
            return heard;
        }
        Leadership { term, leader: seen.current_leader, leads: seen.state == ServerState::Leader }
    }

    /// The leader, if this node has heard it lately. Raft itself keeps naming a dead leader until another one is elected.
    #[inline]
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.last_leader().filter(|leader| self.is_heard(*leader))
    }

    /// The leader of this node's term, heard lately or not. Use it to decide which node to ask.
    #[inline]
    #[must_use]
    pub fn last_leader(&self) -> Option<u64> {
        self.known().leader
    }

    /// Whether this node is `leader`, or has heard it lately.
    pub(super) fn is_heard(&self, leader: u64) -> bool {
        let lately = Duration::from_millis(self.params.timing.election_max_ms.saturating_mul(3));
        leader == self.params.node_id || self.contact.silence() < lately
    }

    /// Whether no leader has been heard for longer than an election takes. Waiting for one is then pointless.
    #[must_use]
    pub fn is_leaderless(&self) -> bool {
        let election = Duration::from_millis(self.params.timing.election_max_ms);
        self.out_of_contact() >= LEADERLESS_AFTER.max(election.saturating_mul(LEADERLESS_ELECTIONS))
    }

    /// Whether a node answers now. A follower that does not hear its leader can use this to find out whether the leader is up and
    /// only fails to reach it.
    pub async fn answers(&self, node: u64) -> bool {
        tokio::time::timeout(ANSWER_LIMIT, self.params.peers.answers(node)).await.unwrap_or(false)
    }

    /// How long no leader has been heard. Zero on the leader.
    #[must_use]
    pub fn out_of_contact(&self) -> Duration {
        // Raft may report the end of this node's leadership before the silence is counted from then on. Until then the silence is
        // as long as this node has led.
        if self.is_leader() || self.leadership.borrow().leads {
            return Duration::ZERO;
        }
        self.contact.silence()
    }

    /// Whether this node leads.
    #[inline]
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.known().leads
    }

    /// Completes when a node other than `leader` leads.
    pub async fn led_by_another(&self, leader: u64) {
        let mut leadership = self.leadership.subscribe();
        loop {
            leadership.borrow_and_update();
            // Not the watched value: it is updated later than `last_leader`, and could still name the leader before `leader`.
            if self.last_leader().is_some_and(|now| now != leader) {
                return;
            }
            if leadership.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Subscribes to the leadership.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// The voters as transfer candidates: whether each is up, caught up and takes entries. Empty on a follower. `rank` returns a
    /// node's rank in this group.
    #[must_use]
    pub fn candidates(&self, rank: impl Fn(u64) -> u32) -> Vec<Candidate> {
        let last = self.last_index();
        // The limit is generous: one late answer does not mean that a node is gone.
        let limit = Duration::from_millis(self.params.timing.election_max_ms.saturating_mul(3));
        let (refusals, clocks) = (self.gate.refusals(), self.gate.clocks());
        let fit = |node, matched, contact: Option<Duration>| {
            node == self.params.node_id
                || contact.is_some_and(|age| age <= limit)
                    && last.saturating_sub(matched) <= ENTRIES_PER_REQUEST_MAX
                    && !refusals.contains_key(&node)
        };
        let replicas = self.gate.replicas().into_iter();
        replicas
            .map(|(node_id, matched, contact)| Candidate {
                node_id,
                // A leader whose clock is off ranks last, so that leadership moves away from it.
                preference: if clocks.is_off(node_id) { u32::MAX } else { rank(node_id) },
                fit: fit(node_id, matched, contact)
                    && (node_id == self.params.node_id || !clocks.is_off(node_id)),
            })
            .collect()
    }

    /// Waits until every voter has answered this leader again, or counts as out of contact. A voter that has just died is still in
    /// contact for a moment, and a verdict must not rest on it.
    pub async fn confirm_contacts(&self) {
        let began = Instant::now();
        let limit = Duration::from_millis(self.params.timing.election_max_ms.saturating_mul(3));
        while began.elapsed() < CONTACTS_MAX {
            let waited = began.elapsed();
            let mut ages = self.gate.replicas().into_iter().filter_map(|(.., contact)| contact);
            if ages.all(|age| age <= waited || age > limit) {
                return;
            }
            tokio::time::sleep(CONTACTS_LOOK).await;
        }
    }

    pub(super) fn last_index(&self) -> u64 {
        self.params.log.state(self.params.group).last.map_or(0, |point| point.index)
    }

    /// Whether leadership can be moved to `to` now: it is a voter, in contact and caught up, and takes entries.
    ///
    /// # Errors
    /// TRANSFER_REFUSED with the reason.
    pub fn may_transfer(&self, to: u64) -> Result<(), Refusal> {
        let refuse = |why: String| Err(Refusal::new(Reason::TransferRefused, "to", why));
        let replicas = self.gate.replicas();
        if replicas.is_empty() {
            // Only a leader knows the others. This node was one a moment ago, or will be: a caller has to ask again.
            return Err(Refusal::new(Reason::NoLeader, "", "leadership is moving"));
        }
        match replicas.into_iter().find(|(node, ..)| *node == to) {
            None => refuse("it is not a voter of this group".into()),
            Some((_, _, None)) => refuse("it has not answered in this term".into()),
            Some((_, matched, Some(contact))) => {
                let limit = Duration::from_millis(self.params.timing.election_max_ms);
                if contact > limit {
                    return refuse(format!("it has not answered for {} ms", contact.as_millis()));
                }
                // Leadership does not leave a full disk by itself. Between two of them it makes no difference.
                let has_room = self.params.room.why_not(&self.params.log).is_none();
                if let Some(why) = self.gate.refusals().remove(&to).filter(|_| has_room) {
                    return refuse(why);
                }
                let behind = self.last_index().saturating_sub(matched);
                if behind > ENTRIES_PER_REQUEST_MAX {
                    return refuse(format!("it is {behind} entries behind"));
                }
                Ok(())
            }
        }
    }

    /// Lets this node stand for election again if its transfer to `to` has led to no new leader.
    ///
    /// openraft marks a leader that transfers its leadership (`Leader::transfer_to`). Such a leader sends no heartbeats and takes
    /// no proposals, and without openraft's election timer the mark ends only with the leadership. Usually the other voters elect somebody when
    /// the lease is over. But if only this node has the whole log, they cannot, and a leader does not stand. So this node then
    /// votes as if `to` had asked for it, which ends its leadership.
    fn end_failed_transfer(&self, term: u64, to: u64) {
        let (raft, log, group) = (self.raft.clone(), self.params.log.clone(), self.params.group);
        let (own, mut leadership) =
            (Vote::new_committed(term, self.params.node_id), self.leadership.subscribe());
        let patience = Duration::from_millis(self.params.timing.election_max_ms) * TRANSFER_ELECTIONS;
        runtime::spawn(async move {
            let ended = leadership.wait_for(|now| !now.leads || now.term != term);
            if tokio::time::timeout(patience, ended).await.is_ok() {
                return;
            }
            tracing::warn!(
                group,
                to,
                "nobody has taken leadership over: this node stops leading, and stands again"
            );
            let mut request =
                VoteRequest::new(Vote::new(term + 1, to), log.state(group).last.map(from_point));
            request.leadership_transfer_from = Some(own);
            if let Err(error) = raft.vote(request).await {
                tracing::warn!(group, %error, "Raft has stopped");
            }
        });
    }

    /// Another node asks for votes in this term. Returns whether it is the first one that this node hears of.
    pub fn hears_of_election(&self, term: u64) -> bool {
        self.asked_term.fetch_max(term, Ordering::Relaxed) < term
    }

    /// Waits until this node leads and has placed an entry of its own.
    pub async fn until_placing(&self) {
        let mut placed = self.gate.watch();
        while !self.gate.is_placing() {
            if placed.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Moves leadership to a voter that is in contact and caught up. Waits until it leads and its first entry is placed.
    ///
    /// # Errors
    /// TRANSFER_REFUSED with the reason; PLACEMENT_UNREACHABLE if the new leader places nothing.
    pub async fn transfer_leader(&self, to: u64, timeout: Duration) -> Result<u64, Refusal> {
        if to == self.params.node_id && self.is_leader() {
            return Ok(self.raft.server_metrics().borrow_watched().vote.leader_id.term);
        }
        self.may_transfer(to)?;
        self.step_down_for(to, timeout).await
    }

    /// Waits until `to` has stored the whole log, for as long as it answers but at most for `limit`. A target that lacks entries
    /// waits only one election time-out for them, which a slow disk exceeds.
    async fn until_caught_up(&self, to: u64, limit: Duration) {
        let (began, lost_after) = (Instant::now(), self.contact_lost_after());
        let lags = |(node, matched, contact): &(u64, u64, Option<Duration>)| {
            let is_awaited = began.elapsed() < lost_after || contact.is_some_and(|age| age < lost_after);
            *node == to && *matched < self.last_index() && is_awaited
        };
        while self.gate.replicas().iter().any(lags) && began.elapsed() < limit {
            tokio::time::sleep(ANSWERED_LOOK).await;
        }
    }

    /// Like [`Group::transfer_leader`], whether `to` can take over or not. If it cannot, the others elect when the lease is over.
    pub(crate) async fn step_down_for(&self, to: u64, timeout: Duration) -> Result<u64, Refusal> {
        let refuse = |why: String| Refusal::new(Reason::TransferRefused, "to", why);
        let deadline = Instant::now() + timeout;
        // The proposals so far are answered first. New ones wait for the next leader instead of ending as unknown.
        let quiet = self.proposer.pause();
        self.until_answered(QUIET / 2).await;
        self.until_caught_up(to, CATCH_UP_MAX.min(timeout / 2)).await;
        let (own, last) = (self.leading_term(), self.last_index());
        let Some(own) = own else { return Err(refuse("leadership has just moved".into())) };
        self.raft.trigger().transfer_leader(to).await.map_err(|error| refuse(error.to_string()))?;
        self.end_failed_transfer(own, to);
        let mut leadership = self.leadership.subscribe();
        let moved = async {
            let moved = leadership.wait_for(|now| now.term > own && now.leader.is_some());
            moved.await.map(|now| *now)
        };
        let mut moved = std::pin::pin!(tokio::time::timeout_at(deadline, moved));
        let soon = tokio::time::timeout(QUIET, moved.as_mut()).await;
        drop(quiet);
        let moved = match soon {
            Ok(moved) => moved,
            Err(_) => moved.await,
        };
        match moved {
            Ok(Ok(now)) if now.leader == Some(to) => {
                // The new leader's own first entry follows the last one of this leader.
                self.wait_placed(Class::City, last + 1, deadline - Instant::now()).await?;
                Ok(now.term)
            }
            Ok(Ok(now)) => Err(refuse(format!("another node was elected in term {}", now.term))),
            _ => Err(refuse("it did not take over in time".into())),
        }
    }
}
