//! One session of append requests to a follower, and their answers.
//!
//! Followers that are not needed for an acknowledgement (`placement::is_spare`) get their entries later, several at once. With five
//! nodes, two of the four followers decide when a writer gets its answer, and the entries of one [`SPARE_HOLD`] share the cost of
//! the other two. A new node without a vote that is far behind is sent entries at a limited rate (`seeding`).
//!
//! On a slow line a request with many entries is split into several, so that each of them is acknowledged separately.
//!
//! Invariants: answers are returned in the order of the requests; a near follower has one request in flight, a far one at most
//! [`REQUESTS_IN_FLIGHT_MAX`], and entries that arrive meanwhile travel together in the next one; the gate sees every
//! acknowledgement together with the term in which it was given; the session ends after an error; a request is answered locally,
//! without sending it, only from what the follower's vote has revealed (`voted`), and only while no message is unanswered; an answer
//! is changed only as `leap` decides.

use std::collections::VecDeque;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use openraft::{EntryPayload, LogIdOptionExt};
use tercet_proto::v1;
use tercet_storage::mutants::Mutant;
use tokio::time::Instant;

use super::hold::hold_commits;
use super::lane::Traffic;
use super::leap::{Leap, Sent};
use super::link::{Heard, LinkError};
use super::seeding::Seeding;
use super::voted::Step;
use super::{Network, broken, codec_error, link_error};
use crate::raft::codec::{log_id_from_wire, to_point, vote_from_wire};
use crate::raft::gate::Gate;
use crate::raft::types::{Entry, LogId, TypeConfig, log_id};

/// Maximum append requests in flight to one follower. On a slow line this many pieces fill it.
const REQUESTS_IN_FLIGHT_MAX: usize = 8;
/// The same for a follower whose catch-up is slowed down: requests in flight would continue during a pause.
const SEEDING_IN_FLIGHT_MAX: usize = 1;
/// When a request has been unanswered for this long, the next one is sent anyway: the follower is far away. Before that, new
/// entries wait and travel together.
const NEAR: Duration = Duration::from_millis(2);
/// Minimum interval between two requests to a spare follower. If it becomes needed meanwhile, it still gets its entries only after
/// this interval.
const SPARE_HOLD: Duration = Duration::from_millis(4);
/// After a request larger than this the next one follows at once: merging saves few messages when there is so much to send.
const SPARE_BYTES_MAX: usize = 256 << 10;
const SPARE_ENTRIES_MAX: usize = 64;
/// Estimated size on the line of a request without its entries, and of an entry without its payload.
const MESSAGE_BYTES: usize = 256;
const ENTRY_BYTES: usize = 16;
/// Minimum interval between two comparisons of clocks.
const MEASURE_PAUSE: Duration = Duration::from_millis(200);

type Request = AppendEntriesRequest<TypeConfig>;
type Outcome = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Sends `input` over the network's link and yields the outcomes, until the input has ended and every request is answered.
pub(super) fn exchange<'s, S>(network: &'s mut Network, input: S) -> BoxStream<'s, Outcome>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    network.link.begin();
    let session = Exchange {
        network,
        input: Some(hold_commits(input).boxed()),
        rest: None,
        has_failed: false,
        sent: VecDeque::new(),
        so_far: Sent::default(),
        rests_until: None,
        seeding: None,
        nonce: 0,
        measured: None,
    };
    futures::stream::unfold(session, |mut session| async move {
        let outcome = session.next().await?;
        session.has_failed = outcome.is_err();
        Some((outcome, session))
    })
    .boxed()
}

struct Exchange<'s> {
    network: &'s mut Network,
    /// None when the input has ended.
    input: Option<BoxStream<'static, Request>>,
    /// The entries of the last request that did not fit.
    rest: Option<Request>,
    has_failed: bool,
    /// When the unanswered requests were sent.
    sent: VecDeque<Instant>,
    so_far: Sent,
    /// No request is sent before this time if the follower is spare or has no vote.
    rests_until: Option<Instant>,
    /// Set while the follower has no vote.
    seeding: Option<Seeding>,
    /// The follower's process as last reported to the gate. 0: none.
    nonce: u64,
    /// When the follower's clock was last compared.
    measured: Option<Instant>,
}

impl Exchange<'_> {
    async fn next(&mut self) -> Option<Outcome> {
        while !self.has_failed {
            let unanswered = self.network.link.unanswered();
            // Requests that lack their entries all end at the same index: openraft would take one answer for all of them.
            let is_single = self.is_slowed() || self.so_far.is_unread();
            let most = if is_single { SEEDING_IN_FLIGHT_MAX } else { REQUESTS_IN_FLIGHT_MAX };
            let takes_more = unanswered < most && self.network.link.has_room();
            if takes_more && let Some(rest) = self.rest.take() {
                if let Err(error) = self.send(rest) {
                    return Some(Err(error));
                }
                continue;
            }
            let not_before = self.sent.front().map(|sent| *sent + NEAR).max(self.rest());
            if self.input.is_none() && self.rest.is_none() && unanswered == 0 {
                self.network.probed = self.so_far.unread_probe();
                return None;
            }
            tokio::select! {
                biased;
                heard = self.network.link.answer() => {
                    let answer = match heard {
                        Ok(Heard::Due(answer)) => Ok(answer),
                        Ok(Heard::Late(answer, asked)) => {
                            self.late(&answer, asked);
                            continue;
                        }
                        Ok(Heard::Ended) => continue,
                        Err(error) => Err(error),
                    };
                    let sent = self.sent.pop_front().unwrap_or_else(Instant::now);
                    if let Ok(answer) = &answer {
                        self.measure(sent, answer.clock_us);
                    }
                    let answer = answer.map_err(|error| self.failed(error));
                    let outcome = answer.and_then(|answer| {
                        let outcome = self.outcome(&answer, sent)?;
                        Ok(outcome.and_then(|matched| self.leap(matched, log_id_from_wire(answer.flushed))))
                    });
                    if let Ok(Ok(matched)) = &outcome {
                        self.answered(matched.index());
                    }
                    return Some(outcome);
                }
                request = next_of(&mut self.input, not_before), if takes_more && self.input.is_some() => match request {
                    Some(request) => {
                        let next = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id).next_index();
                        let is_archived = self.is_archived(next);
                        if let Some(known) = self.known(&request, is_archived) {
                            return Some(known);
                        }
                        self.so_far.add(next, is_archived, request.entries.is_empty());
                        if let Err(error) = self.send(request) {
                            return Some(Err(error));
                        }
                    }
                    None => self.input = None,
                }
            }
        }
        None
    }

    /// Compares the follower's clock with this node's, at most once per [`MEASURE_PAUSE`].
    fn measure(&mut self, sent: Instant, theirs_us: i64) {
        let now = Instant::now();
        if theirs_us == 0 || self.measured.is_some_and(|at| now.saturating_duration_since(at) < MEASURE_PAUSE)
        {
            return;
        }
        self.measured = Some(now);
        self.network.gate.clock_of(self.network.target, theirs_us, now.saturating_duration_since(sent));
    }

    /// Until when a spare or slowed-down follower gets no request.
    fn rest(&self) -> Option<Instant> {
        self.rests_until.filter(|_| self.seeding.is_some() || self.network.gate.is_spare(self.network.target))
    }

    /// The follower's log matches this leader's up to `matched`.
    fn answered(&mut self, matched: Option<u64>) {
        let Network { gate, log, group, target, link, traffic, .. } = &*self.network;
        // Heartbeats are never slowed down, and each is a session of its own: it would count anew what the follower lacks.
        if *traffic == Traffic::Control || gate.is_voter(*target) {
            self.seeding = None;
            return;
        }
        let ends = (matched.unwrap_or(0), log.state(*group).last.map_or(0, |point| point.index));
        let now = Instant::now();
        let seeding = self.seeding.get_or_insert_with(|| Seeding::new(ends.0, now));
        let rest = seeding.holds(ends, |range| log.payload_bytes(*group, range), now);
        // On a slow line the node needs no extra pause.
        if let Some(rest) = rest.filter(|_| !link.is_thin()) {
            self.rests_until = Some(now + rest);
        }
    }

    fn is_slowed(&self) -> bool {
        self.seeding.as_ref().is_some_and(Seeding::is_slowed) && !self.network.link.is_thin()
    }

    /// Whether replication has to read this entry from a unit. Heartbeats read nothing.
    fn is_archived(&self, index: u64) -> bool {
        self.network.traffic == Traffic::Entries && self.network.log.is_archived(self.network.group, index)
    }

    /// Whether openraft has no further request for this session.
    fn has_input_ended(&mut self) -> bool {
        let Some(mut input) = self.input.take() else { return true };
        let next = futures::FutureExt::now_or_never(input.next());
        if !matches!(next, Some(None)) {
            self.input = Some(futures::stream::iter(next.flatten()).chain(input).boxed());
        }
        self.input.is_none()
    }

    /// What openraft is told of a match, if the follower's log ends durably at `flushed`.
    fn leap(&mut self, matched: Option<LogId>, flushed: Option<LogId>) -> StreamAppendResult<TypeConfig> {
        // A session that streams has no search to end: a conflict would only begin it again, for ever.
        let probed = self.network.probed.take().filter(|_| self.has_input_ended());
        let Network { log, group, link, .. } = &mut *self.network;
        let Some(flushed) = flushed.filter(|_| !Mutant::FollowerLeftWaiting.is_planted()) else {
            return Ok(matched);
        };
        let told = match self.so_far.leap(flushed.index, link.unanswered() == 0, probed) {
            Leap::No => return Ok(matched),
            _ if log.point(*group, flushed.index) != Some(to_point(&flushed)) => return Ok(matched),
            Leap::EndSearch(index) => return Err(StreamAppendError::Conflict(log_id(0, index))),
            Leap::Soon => matched,
            Leap::Now => Some(flushed),
        };
        (self.input, self.rest) = (None, None);
        Ok(told)
    }

    /// Answers a step of openraft's search for the matching log position, if the follower's vote has already revealed it. A step in
    /// the archive may lack its entries.
    fn known(&self, request: &Request, is_archived: bool) -> Option<Outcome> {
        if request.entries.is_empty() && !is_archived {
            return None;
        }
        let Network { votes, log, group, target, link, .. } = &*self.network;
        let holds = |end: LogId| link.is_quiet() && log.point(*group, end.index) == Some(to_point(&end));
        match votes.step(*target, request.vote.leader_id.term, request.prev_log_id, holds) {
            Step::Send => None,
            Step::Matches(upto) => Some(Ok(Ok(Some(upto)))),
            Step::Conflicts(below) => Some(Ok(Err(StreamAppendError::Conflict(below)))),
        }
    }

    /// Sends a request. On a slow line it sends only as many entries as leave room for the messages that follow.
    fn send(&mut self, mut request: Request) -> Result<(), RPCError<TypeConfig>> {
        self.network.term = request.vote.leader_id.term;
        let now = Instant::now();
        self.sent.push_back(now);
        let mut bytes = request.entries.iter().map(entry_bytes).sum::<usize>();
        let is_large = request.entries.len() > SPARE_ENTRIES_MAX || bytes > SPARE_BYTES_MAX;
        self.rests_until = (!is_large).then(|| now + SPARE_HOLD);
        let link = &self.network.link;
        if bytes > link.room() {
            self.rest = split(&mut request, link.piece());
            bytes = request.entries.iter().map(entry_bytes).sum();
        }
        let mut message = self.network.append_message(request).map_err(codec_error)?;
        message.answer_when_applied = self.is_slowed();
        self.network.link.extension = self.network.burden.extension();
        self.network.link.send(message, MESSAGE_BYTES + bytes, now).map_err(link_error)
    }

    fn failed(&self, error: LinkError) -> RPCError<TypeConfig> {
        if matches!(error, LinkError::Unreachable(_)) {
            self.network.gate.lost(self.network.term, self.network.target);
        }
        link_error(error)
    }

    /// Handles an answer that openraft no longer waits for, for example to a heartbeat on a line that is slower than declared. It
    /// still proves that the follower was following when the request was sent.
    fn late(&self, answer: &v1::PeerAppendResponse, asked: Instant) {
        let Network { gate, peers, target, term, .. } = &*self.network;
        if matches!(answer.result, Some(v1::peer_append_response::Result::Matched(_)))
            && peers.accept_answer(*target, answer.header.as_ref()).is_ok()
        {
            gate.in_contact_since(*term, *target, asked);
        }
    }

    fn outcome(&mut self, answer: &v1::PeerAppendResponse, sent: Instant) -> Outcome {
        let Network { gate, peers, target, .. } = &*self.network;
        peers.accept_answer(*target, answer.header.as_ref()).map_err(super::unreachable)?;
        if let Some(header) = answer.header.as_ref().filter(|header| header.nonce != self.nonce) {
            gate.met_process(self.network.term, *target, header.nonce);
            self.nonce = header.nonce;
        }
        append_result(answer, gate, (self.network.term, *target), sent)
    }
}

/// Estimated size of an entry on the line.
fn entry_bytes(entry: &Entry) -> usize {
    payload_bytes(entry) + ENTRY_BYTES
}

/// Keeps the first entries in `request`, up to `bytes_max` but at least one, and returns a request with the remaining ones.
fn split(request: &mut Request, bytes_max: usize) -> Option<Request> {
    let mut bytes = 0;
    let mut fits = |entry: &Entry| {
        bytes += entry_bytes(entry);
        bytes <= bytes_max
    };
    let first = request.entries.iter().map_while(|entry| fits(entry).then_some(())).count().max(1);
    if first >= request.entries.len() {
        return None;
    }
    let entries = request.entries.split_off(first);
    let prev_log_id = request.entries.last().map(|entry| entry.log_id);
    Some(Request { vote: request.vote, prev_log_id, leader_commit: request.leader_commit, entries })
}

/// Payload size of an entry. A membership counts as zero.
pub fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

async fn next_of(
    input: &mut Option<BoxStream<'static, Request>>,
    not_before: Option<Instant>,
) -> Option<Request> {
    if let Some(at) = not_before {
        tokio::time::sleep_until(at).await;
    }
    input.as_mut()?.next().await
}

/// Converts a follower's answer for openraft, and reports it to the gate.
fn append_result(
    response: &v1::PeerAppendResponse,
    gate: &Gate,
    (term, target): (u64, u64),
    sent: Instant,
) -> Outcome {
    use v1::peer_append_response::Result as Answer;
    gate.takes(term, target, &response.takes_no_entries);
    match &response.result {
        Some(Answer::Matched(matched)) => {
            let log_id = log_id_from_wire(matched.log_id);
            gate.followed(term, target, sent);
            gate.acknowledged(term, target, matched.incarnation, log_id.map(|id| id.index), sent);
            Ok(Ok(log_id))
        }
        Some(Answer::Conflict(at)) => {
            let incarnation = response.header.as_ref().map_or(0, |header| header.incarnation);
            if gate.contradicts(term, target, incarnation, at.index) {
                // openraft assumes that this cannot happen, and would keep counting entries that the follower has lost.
                return Err(super::unreachable("its log has gone back behind what it had acknowledged"));
            }
            gate.followed(term, target, sent);
            match log_id_from_wire(Some(*at)) {
                Some(log_id) => Ok(Err(StreamAppendError::Conflict(log_id))),
                None => Err(broken("a conflict without a log id")),
            }
        }
        Some(Answer::HigherVote(vote)) => {
            let vote = vote_from_wire(Some(*vote)).map_err(codec_error)?;
            Ok(Err(StreamAppendError::HigherVote(vote)))
        }
        Some(Answer::Fatal(why)) => Err(super::unreachable(why)),
        Some(Answer::Received(_)) => Err(broken("a piece's answer to a request")),
        None => Err(broken("an append answer without a result")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Proposal, Vote};

    #[test]
    fn a_request_is_split_between_entries_and_nothing_is_lost() {
        let entry = |index: u64| {
            let payload = EntryPayload::Normal(Proposal(vec![7; 1_000].into()));
            Entry { log_id: log_id(2, index), payload }
        };
        let whole = Request {
            vote: Vote::new(2, 1),
            prev_log_id: Some(log_id(1, 9)),
            entries: (10..20).map(entry).collect(),
            leader_commit: Some(log_id(1, 8)),
        };
        let (mut next, mut parts) = (Some(whole.clone()), Vec::new());
        while let Some(mut part) = next {
            next = split(&mut part, 3_100);
            parts.push(part);
        }
        assert_eq!(parts.iter().map(|part| part.entries.len()).collect::<Vec<_>>(), [3, 3, 3, 1]);
        let mut prev = whole.prev_log_id;
        for part in &parts {
            assert_eq!((part.prev_log_id, part.leader_commit), (prev, whole.leader_commit));
            prev = part.entries.last().map(|entry| entry.log_id);
        }
        assert_eq!(prev, Some(log_id(2, 19)));
        let mut single = Request { entries: vec![entry(10)], ..whole };
        assert!(split(&mut single, 10).is_none(), "one entry is not split here");
    }
}
