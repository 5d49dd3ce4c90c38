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
//! acknowledgement together with the term in which it was given; the session ends after an error, and a heartbeat's session after its first
//! answer; every answer is the follower's own.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::RPCError;
use openraft::raft::{AppendError, AppendResult, ConflictHint};
use openraft::{EntryPayload, LogIdOptionExt};
use tercet_proto::v1;
use tokio::time::{Instant, sleep_until, timeout};

use super::backlog::{Request, deferred_range, fill, prepend, skip_held, split_off};
use super::hold::hold_commits;
use super::lane::Traffic;
use super::link::{Heard, LinkError};
use super::seeding::Seeding;
use super::{Network, broken, codec_error, link_error};
use crate::raft::codec::{log_id_from_wire, to_point, vote_from_wire};
use crate::raft::deferred::is_deferred;
use crate::raft::gate::Gate;
use crate::raft::types::{Entry, LogId, TypeConfig};

/// Maximum append requests in flight to one follower. On a slow line this many pieces fill it.
const REQUESTS_IN_FLIGHT_MAX: usize = 8;
/// The same for a follower whose catch-up is slowed down: requests in flight would continue during a pause.
const SEEDING_IN_FLIGHT_MAX: usize = 1;
/// When a request has been unanswered for this long, the next one is sent anyway: the follower is far away. Before that, new
/// entries wait and travel together.
const NEAR: Duration = Duration::from_millis(2);
/// Minimum interval between two requests to a spare follower. Only a request of class `geo` that needs the follower cuts it short.
const SPARE_HOLD: Duration = Duration::from_millis(4);
/// After a request larger than this the next one follows at once: merging saves few messages when there is so much to send.
const SPARE_BYTES_MAX: usize = 256 << 10;
const SPARE_ENTRIES_MAX: usize = 64;
/// Estimated size on the line of a request without its entries, and of an entry without its payload.
const MESSAGE_BYTES: usize = 256;
const ENTRY_BYTES: usize = 16;
/// Minimum interval between two comparisons of clocks.
const MEASURE_PAUSE: Duration = Duration::from_millis(200);
/// How long a session waits for a unit that cannot be read, before it ends with an error.
const UNIT_PATIENCE: Duration = Duration::from_secs(1);
/// Requests whose entries the follower holds are merged until they amount to this many bytes.
const SKIPPED_BYTES_MAX: usize = 1 << 20;

type Outcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Sends `input` over the network's link and yields the outcomes, until the input has ended and every request is answered. A heartbeat
/// is repeated after `interval`.
pub(super) fn exchange<'s, S>(
    network: &'s mut Network,
    input: S,
    interval: Duration,
) -> BoxStream<'s, Outcome>
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    network.link.begin();
    let session = Exchange {
        network,
        input: Some(hold_commits(input).boxed()),
        backlog: None,
        reading: None,
        has_ended: false,
        sent: VecDeque::new(),
        progress: Progress::Unasked,
        held: None,
        heartbeat: None,
        interval,
        rests_until: None,
        seeding: None,
        nonce: 0,
        measured: None,
    };
    futures::stream::unfold(session, |mut session| async move {
        let outcome = session.next().await?;
        session.has_ended |= outcome.is_err();
        Some((outcome, session))
    })
    .boxed()
}

/// What a session knows of the follower's log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The follower has not answered yet.
    Unasked,
    /// A request without entries is in flight, to find out whether archived entries have to be read.
    Asked,
    /// That request has matched at this entry. openraft is not told yet: it would take the answer for that of its whole probe, and
    /// repeat the probe for ever.
    Confirmed(Option<LogId>),
    /// The follower has taken a request.
    Matched,
    /// The next entries cannot be read. The session fails when the requests before them are answered.
    Unreadable,
}

struct Exchange<'s> {
    network: &'s mut Network,
    /// None when the input has ended.
    input: Option<BoxStream<'static, Request>>,
    /// What is not sent yet of the last request of the input.
    backlog: Option<Request>,
    /// Reads the deferred entries at the front of the backlog. It yields none if they cannot be read.
    reading: Option<BoxFuture<'static, Vec<Entry>>>,
    has_ended: bool,
    /// When the unanswered requests were sent.
    sent: VecDeque<Instant>,
    progress: Progress,
    /// The follower has stated that it holds this leader's log up to this index.
    held: Option<u64>,
    /// The session's heartbeat, and when it is repeated. openraft sends no other one until it is answered, and a follower behind a slow
    /// line would stand for election meanwhile.
    heartbeat: Option<(Request, Instant)>,
    interval: Duration,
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
        while !self.has_ended {
            let unanswered = self.network.link.unanswered();
            let is_heartbeat = self.network.traffic == Traffic::Control;
            let most = match self.progress {
                _ if is_heartbeat => usize::MAX,
                Progress::Asked | Progress::Unreadable => 0,
                _ if self.is_slowed() => SEEDING_IN_FLIGHT_MAX,
                _ => REQUESTS_IN_FLIGHT_MAX,
            };
            let takes_more = unanswered < most && self.network.link.has_room() && self.reading.is_none();
            if takes_more && let Some(mut request) = self.backlog.take() {
                if !is_heartbeat && self.progress == Progress::Unasked && self.sent.is_empty() {
                    self.begin_at_voters_end(&mut request).await;
                }
                if let Err(error) = self.advance(request) {
                    return Some(Err(error));
                }
                continue;
            }
            if unanswered == 0 && self.progress == Progress::Unreadable {
                return Some(Err(super::unreachable("the entries that it needs cannot be read here")));
            }
            if self.input.is_none() && self.backlog.is_none() && unanswered == 0 {
                return None;
            }
            // Made first, so that it sees every announcement that `rest` has not seen.
            let geo_begins = self.network.gate.geo_begins();
            let rest = self.rest();
            let not_before = self.sent.front().map(|sent| *sent + NEAR).max(rest);
            let repeat_at = self.heartbeat.as_ref().map(|(_, at)| *at);
            tokio::select! {
                biased;
                heard = self.network.link.answer() => {
                    let outcome = match heard {
                        Ok(Heard::Due(answer)) => self.on_answer(&answer),
                        Ok(Heard::Late(answer, asked)) => {
                            self.late(&answer, asked);
                            None
                        }
                        Ok(Heard::Ended) => None,
                        Err(error) => Some(Err(self.failed(error))),
                    };
                    if outcome.is_some() {
                        self.has_ended = is_heartbeat;
                        return outcome;
                    }
                }
                Some(read) = OptionFuture::from(self.reading.as_mut()) => {
                    self.reading = None;
                    if !self.backlog.as_mut().is_some_and(|request| fill(request, read))
                        && let Progress::Confirmed(matched) = std::mem::replace(&mut self.progress, Progress::Unreadable)
                    {
                        return Some(Ok(Ok(matched)));
                    }
                }
                Some(()) = OptionFuture::from(repeat_at.map(sleep_until)) => {
                    self.backlog = self.heartbeat.take().map(|(request, _)| request);
                }
                request = next_of(&mut self.input, not_before), if takes_more && self.input.is_some() => match request {
                    Some(request) => self.backlog = Some(request),
                    None => self.input = None,
                },
                // Between two appends of one client the remote site is spare, and the next one needs it again.
                () = geo_begins, if rest.is_some() => {}
            }
        }
        None
    }

    /// Adds to a term's first request what a voter lacks before it, if all of that is at hand and fits one message.
    async fn begin_at_voters_end(&mut self, request: &mut Request) {
        let Network { voters_ends, log, store, link, group, target, .. } = &*self.network;
        let Some((end, prev)) =
            voters_ends.take(*target, request.vote.leader_id.term).zip(request.prev_log_id)
        else {
            return;
        };
        let is_archived = log.archive().is_some_and(|archive| end.index + 1 < archive.next_index(*group));
        if end.index >= prev.index || is_archived || log.point(*group, end.index) != Some(to_point(&end)) {
            return;
        }
        let (store, room) = (store.clone(), link.room());
        let Ok(Ok(entries)) = timeout(UNIT_PATIENCE, store.read_piece(end.index + 1..prev.index + 1)).await
        else {
            return;
        };
        if entries.iter().chain(&request.entries).map(entry_bytes).sum::<usize>() <= room
            && !request.entries.iter().any(is_deferred)
        {
            prepend(request, end, entries);
        }
    }

    /// Takes the next step with a request: sends what can be sent of it, or begins to read its entries. The rest becomes the backlog.
    fn advance(&mut self, mut request: Request) -> Result<(), RPCError<TypeConfig>> {
        if self.network.traffic == Traffic::Control {
            if self.network.withholds_heartbeats() {
                return Err(super::unreachable("no majority answers this leader"));
            }
            self.heartbeat = Some((request.clone(), Instant::now() + self.interval));
            return self.send(request);
        }
        self.skip_held(&mut request);
        match (deferred_range(&request), self.progress) {
            (None, _) => {}
            (Some(_), Progress::Unasked) if self.sent.is_empty() => self.progress = Progress::Asked,
            (Some(mut range), progress) => {
                // A follower that is copying refuses entries, so the first read of a session is small.
                if progress != Progress::Matched {
                    range.end = range.start + 1;
                }
                let store = self.network.store.clone();
                let read = async move { timeout(UNIT_PATIENCE, store.read_piece(range)).await.ok()?.ok() };
                (self.reading, self.backlog) =
                    (Some(read.map(Option::unwrap_or_default).boxed()), Some(request));
                return Ok(());
            }
        }
        let mut count = request.entries.iter().take_while(|entry| !is_deferred(entry)).count();
        let link = &self.network.link;
        // On a slow line only as many entries are sent as leave room for the messages that follow.
        if request.entries[..count].iter().map(entry_bytes).sum::<usize>() > link.room() {
            count = count.min(fitting(&request.entries, link.piece()));
        }
        self.backlog = split_off(&mut request, count);
        self.send(request)
    }

    /// Leaves out the entries that the follower holds. If that empties the request, it is merged with those that are ready behind it.
    fn skip_held(&mut self, request: &mut Request) {
        let mut bytes = 0;
        loop {
            let skipped = skip_held(request, self.held);
            bytes += skipped.iter().map(entry_bytes).sum::<usize>();
            if skipped.is_empty() || !request.entries.is_empty() || bytes >= SKIPPED_BYTES_MAX {
                return;
            }
            match self.input.as_mut().and_then(|input| input.next().now_or_never()) {
                Some(Some(next)) => *request = next,
                Some(None) => return self.input = None,
                None => return,
            }
        }
    }

    /// Handles the answer to the oldest request in flight. None: openraft is not told of it.
    fn on_answer(&mut self, answer: &v1::PeerAppendResponse) -> Option<Outcome> {
        let sent = self.sent.pop_front().unwrap_or_else(Instant::now);
        self.measure(sent, answer.clock_us);
        let outcome = self.outcome(answer, sent);
        let Ok(Ok(matched)) = outcome else { return Some(outcome) };
        self.answered(matched.index());
        let Network { log, group, .. } = &*self.network;
        // By Raft's log matching, both logs are equal up to an entry that both hold.
        let end = log_id_from_wire(answer.flushed)
            .filter(|end| log.point(*group, end.index) == Some(to_point(end)));
        self.held = self.held.max(end.index());
        match self.progress {
            Progress::Asked => {
                self.progress = Progress::Confirmed(matched);
                return None;
            }
            Progress::Unreadable => {}
            _ => self.progress = Progress::Matched,
        }
        Some(outcome)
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

    fn send(&mut self, request: Request) -> Result<(), RPCError<TypeConfig>> {
        self.network.term = request.vote.leader_id.term;
        let now = Instant::now();
        self.sent.push_back(now);
        let bytes = request.entries.iter().map(entry_bytes).sum::<usize>();
        let is_large = request.entries.len() > SPARE_ENTRIES_MAX || bytes > SPARE_BYTES_MAX;
        self.rests_until = (!is_large).then(|| now + SPARE_HOLD);
        let mut message = self.network.append_message(request)?;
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

/// How many entries at the front fit into `bytes_max`, but at least one.
fn fitting(entries: &[Entry], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        bytes += entry_bytes(entry);
        bytes <= bytes_max
    };
    entries.iter().take_while(fits).count().max(1)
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
        sleep_until(at).await;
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
            gate.acknowledged(term, target, matched.incarnation, log_id.map(|id| id.index), sent);
            Ok(Ok(log_id))
        }
        Some(Answer::Conflict(at)) => {
            let incarnation = response.header.as_ref().map_or(0, |header| header.incarnation);
            if gate.contradicts(term, target, incarnation, at.index) {
                // openraft assumes that this cannot happen, and would keep counting entries that the follower has lost.
                return Err(super::unreachable("its log has gone back behind what it had acknowledged"));
            }
            let hint = response.hint.as_ref().map(|hint| {
                ConflictHint::new(hint.log_ids.iter().filter_map(|id| log_id_from_wire(Some(*id))).collect())
            });
            match log_id_from_wire(Some(*at)) {
                Some(log_id) => Ok(Err(AppendError::Conflict { log_id, hint })),
                None => Err(broken("a conflict without a log id")),
            }
        }
        Some(Answer::HigherVote(vote)) => {
            let vote = vote_from_wire(Some(*vote)).map_err(codec_error)?;
            Ok(Err(AppendError::HigherVote(vote)))
        }
        Some(Answer::Fatal(why)) => Err(super::unreachable(why)),
        Some(Answer::Received(_)) => Err(broken("a piece's answer to a request")),
        None => Err(broken("an append answer without a result")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Proposal, Vote, log_id};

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
            let count = fitting(&part.entries, 3_100);
            next = split_off(&mut part, count);
            parts.push(part);
        }
        assert_eq!(parts.iter().map(|part| part.entries.len()).collect::<Vec<_>>(), [3, 3, 3, 1]);
        let mut prev = whole.prev_log_id;
        for part in &parts {
            assert_eq!((part.prev_log_id, part.leader_commit), (prev, whole.leader_commit));
            prev = part.entries.last().map(|entry| entry.log_id);
        }
        assert_eq!(prev, Some(log_id(2, 19)));
        assert_eq!(fitting(&[entry(10)], 10), 1, "one entry is not split here");
    }
}
