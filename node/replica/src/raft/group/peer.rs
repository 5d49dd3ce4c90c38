//! A group's answers to the other nodes.
//!
//! Invariants: a message is decoded completely before openraft sees it; "matched" is answered only for entries that both openraft
//! and the log report as flushed here.

use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest};
use tercet_datadir::codec::CodecError;
use tercet_proto::v1;

use super::Group;
use crate::placement::Watermarks;
use crate::raft::codec::{
    decode_vote, entry_from_wire, log_id_from_wire, log_id_to_wire, to_point, vote_from_wire, vote_to_wire,
};
use crate::raft::deferred::is_deferred;
use crate::raft::network::payload_bytes;
use crate::raft::types::{LogId, TypeConfig, Vote, term_of};

impl Group {
    /// Answers an append request of a leader. Boxed, because each caller's future would otherwise contain it twice.
    ///
    /// # Errors
    /// The message cannot be decoded.
    pub async fn handle_append(
        &self,
        mut request: Box<v1::PeerAppendRequest>,
    ) -> Result<v1::PeerAppendResponse, CodecError> {
        let vote = vote_from_wire(request.vote)?;
        let mut hint = None;
        let answer = self.answer_append(&vote, &mut request, &mut hint).await?;
        let why = self.params.room.why_not(&self.params.log);
        let takes_no_entries = why.map(|why| format!("{} takes no entries: {why}", self.params.name));
        let takes_no_entries = takes_no_entries.or_else(|| self.contradicted(&vote));
        Ok(v1::PeerAppendResponse {
            flushed: self.flushed_beyond(&vote, &answer),
            result: Some(answer),
            hint,
            takes_no_entries: takes_no_entries.unwrap_or_default(),
            clock_us: (self.params.clock)(),
            ..Default::default()
        })
    }

    /// The durable end of the log, if it lies beyond a match, and no later leader can have written it (`network/backlog.rs`).
    fn flushed_beyond(
        &self,
        vote: &Vote,
        answer: &v1::peer_append_response::Result,
    ) -> Option<v1::PeerLogId> {
        let v1::peer_append_response::Result::Matched(matched) = answer else { return None };
        let state = self.params.log.state(self.params.group);
        let end = state.durable_last.filter(|end| Some(end.index) > matched.log_id.map(|id| id.index))?;
        let is_led = decode_vote(&state.vote?).is_ok_and(|voted| voted == *vote);
        is_led.then_some(v1::PeerLogId { term: end.term, index: end.index })
    }

    /// Sets `hint` if the answer is a conflict.
    async fn answer_append(
        &self,
        vote: &Vote,
        request: &mut v1::PeerAppendRequest,
        hint: &mut Option<v1::PeerConflictHint>,
    ) -> Result<v1::peer_append_response::Result, CodecError> {
        use v1::peer_append_response::Result as Answer;
        let prev = log_id_from_wire(request.prev);
        let entries = std::mem::take(&mut request.entries);
        let entries = entries.into_iter().map(entry_from_wire).collect::<Result<Vec<_>, _>>()?;
        if let Some(why) = self.contradiction(vote, prev.as_ref(), &entries) {
            return Ok(Answer::Fatal(why));
        }
        if entries.iter().any(is_deferred) {
            return Ok(Answer::Fatal("an entry has an empty proposal".into()));
        }
        let leader = vote.leader_id.voted_for;
        // The first answer to a new leader has to wait until the vote for it is stored.
        let _voting = self.contact.is_new_term(vote.leader_id.term).then(|| self.contact.voting());
        self.gate.led_by_another(vote.leader_id.term);
        self.led_elsewhere(vote.leader_id.term, leader);
        self.contact.burden.note(entries.iter().map(payload_bytes));
        let bytes = entries.iter().map(payload_bytes).sum();
        if !entries.is_empty()
            && let Some(why) = self.params.room.why_refused(&self.params.log, entries.len(), bytes)
        {
            // The log would hold the entries in memory until there is room. Refusing them makes the leader retry instead.
            return Ok(Answer::Fatal(why));
        }
        let last = entries.last().map(|entry| entry.log_id).or(prev);
        let committed = log_id_from_wire(request.committed);
        if let Some(why) = self.follow_advice(request.copy_below, (vote, prev, committed), &entries).await {
            return Ok(Answer::Fatal(why));
        }
        if let Err(error) = self.begin_copy(prev, &entries, committed) {
            return Ok(Answer::Fatal(format!("how far the log has to be copied cannot be stored: {error}")));
        }
        let applied_first = request.answer_when_applied.then(|| last.index().min(committed.index()));
        let is_heartbeat = entries.is_empty();
        let rpc = AppendEntriesRequest { vote: *vote, prev_log_id: prev, entries, leader_commit: committed };
        let answered =
            if is_heartbeat { self.answer_heartbeat(rpc).await } else { self.raft.append_entries(rpc).await };
        let answer = match answered {
            Ok(result) => match result {
                Ok(matched) => {
                    let without_quorum = Duration::from_millis(request.without_quorum_ms);
                    self.contact.heard((vote.leader_id.term, leader), without_quorum);
                    if let Some(id) = &matched
                        && !self.store.is_durable(id, self.flush_limit()).await
                    {
                        let why = format!("entry {id} is not on this node's disk yet");
                        return Ok(Answer::Fatal(why));
                    }
                    let (city, geo) = (request.city_watermark, request.geo_watermark);
                    self.gate.learn(Watermarks { city, geo });
                    self.gate.learn_alone(request.alone_watermark);
                    let flushed = matched.as_ref().map_or(0, |id| id.index);
                    self.offer_proof(
                        vote.leader_id.term,
                        vote.leader_id.voted_for,
                        request.proof.take(),
                        flushed,
                    );
                    self.has_applied(applied_first.flatten()).await;
                    Answer::Matched(v1::PeerMatched {
                        log_id: log_id_to_wire(matched.as_ref()),
                        incarnation: self.params.incarnation,
                    })
                }
                Err(AppendError::Conflict { log_id, hint: given }) => {
                    let to_wire = |id: &LogId| v1::PeerLogId { term: term_of(id), index: id.index };
                    *hint = given.map(|given| v1::PeerConflictHint {
                        log_ids: given.log_ids.iter().map(to_wire).collect(),
                    });
                    Answer::Conflict(to_wire(&log_id))
                }
                Err(AppendError::HigherVote(vote)) => Answer::HigherVote(vote_to_wire(&vote)),
            },
            Err(error) => Answer::Fatal(error.to_string()),
        };
        Ok(answer)
    }

    /// Passes a heartbeat on to Raft. Raft answers nothing while it stores a vote or truncates its log. But a disk that does
    /// not answer for a moment says nothing about the leader: if storage that all nodes share stands still for half a second, a
    /// silent follower would cost an election. So the answer comes soon if this node has durably voted for the leader, and holds
    /// `prev` durably: then it says no more than what is true.
    async fn answer_heartbeat(
        &self,
        rpc: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, RaftError<TypeConfig>> {
        let (vote, prev) = (rpc.vote, rpc.prev_log_id);
        let mut answer = std::pin::pin!(self.raft.append_entries(rpc));
        let soon = Duration::from_millis(self.params.timing.heartbeat_ms) / 4;
        match tokio::time::timeout(soon, answer.as_mut()).await {
            Ok(answered) => answered,
            Err(_) if self.has_voted(&vote) && prev.is_none_or(|prev| self.is_flushed(&prev)) => Ok(Ok(prev)),
            Err(_) => answer.await,
        }
    }

    /// Whether this is the newest vote of this node, and durable. Raft reports a vote only once it is stored.
    fn has_voted(&self, vote: &Vote) -> bool {
        self.raft.server_metrics().borrow_watched().vote == *vote
    }

    /// Waits until the entries of a request are applied, but returns before the leader would take this node for lost.
    async fn has_applied(&self, index: Option<u64>) {
        let Some(index) = index else { return };
        let mut applied = self.state.applied();
        let limit = Duration::from_millis(self.params.timing.election_max_ms);
        // If the wait times out, the answer is still correct: the entries are flushed.
        drop(tokio::time::timeout(limit, applied.wait_for(|applied| *applied >= index)).await);
    }

    /// How long an acknowledgement may wait for its entries to become durable once openraft takes them for flushed.
    fn flush_limit(&self) -> Duration {
        Duration::from_millis(self.params.timing.heartbeat_ms) + self.params.log.flush_time() * 2
    }

    /// Answers a vote or pre-vote.
    ///
    /// # Errors
    /// The message cannot be decoded, or Raft has stopped.
    pub async fn handle_vote(
        &self,
        request: v1::PeerVoteRequest,
        pre_vote: bool,
    ) -> Result<v1::PeerVoteResponse, String> {
        let vote = vote_from_wire(request.vote).map_err(|error| error.to_string())?;
        let mut rpc = VoteRequest::new(vote, log_id_from_wire(request.last));
        if request.leadership_transfer {
            // A transfer comes from the leader of the term before the candidate's. The lease of any other leader still holds.
            let own = self.raft.server_metrics().borrow_watched().vote;
            let is_of_own_leader = own.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
            rpc.leadership_transfer_from = is_of_own_leader.then_some(own);
        }
        // Asked first, because Raft answers only when the vote that it is storing is durable.
        let (situation, last) = (self.situation(), rpc.last_log_id);
        let voting = (!pre_vote).then(|| self.contact.voting());
        let answered = if pre_vote { self.raft.pre_vote(rpc).await } else { self.raft.vote(rpc).await };
        let mut response = answered.map_err(|error| error.to_string())?;
        let lease = Duration::from_millis(self.params.timing.election_max_ms);
        let is_withheld =
            || self.withholds_pre_vote(situation, vote.leader_id.voted_for, response.last_log_id >= last);
        if pre_vote && response.vote_granted && (is_withheld() || self.contact.is_lease_extended(lease)) {
            response.vote_granted = false;
        }
        if response.vote_granted && !pre_vote {
            self.contact.voted();
        }
        drop(voting);
        Ok(v1::PeerVoteResponse {
            header: None,
            vote: Some(vote_to_wire(&response.vote)),
            granted: response.vote_granted,
            last: log_id_to_wire(response.last_log_id.as_ref()),
        })
    }

    /// Whether the log holds this entry, and it is durable together with all entries before it.
    fn is_flushed(&self, id: &LogId) -> bool {
        let (group, point) = (self.params.group, to_point(id));
        let durable = self.params.log.state(group).durable_last;
        durable.is_some_and(|durable| durable.index >= point.index)
            && self.params.log.point(group, point.index) == Some(point)
    }

    /// Answers a leader transfer. An empty string means that it is accepted.
    ///
    /// # Errors
    /// The message cannot be decoded, or Raft has stopped.
    pub async fn handle_transfer(&self, request: v1::PeerTransferRequest) -> Result<String, String> {
        let from = vote_from_wire(request.from_leader).map_err(|error| error.to_string())?;
        if self.is_leaving() && request.to_node == self.params.node_id {
            return Ok("the node is stopping".into());
        }
        let rpc = TransferLeaderRequest::new(from, request.to_node, log_id_from_wire(request.last));
        let answer = self.raft.handle_transfer_leader(rpc).await.map_err(|error| error.to_string())?;
        Ok(answer.err().map(|refused| refused.to_string()).unwrap_or_default())
    }
}
