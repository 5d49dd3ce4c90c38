//! Sends the small appends of many callers together, with `AppendMany`, so that they share the cost of a message.
//!
//! Each journal has a lane for class geo and one for its default class, because a message is as slow as its slowest request. A request that
//! has its lane to itself goes at once, alone. Others join the lane's queue, and a sender task takes whatever waits there. Each runtime has
//! its own lanes, because a runtime of one thread runs its tasks only while its owner waits for something.
//!
//! Invariants: only a request's first attempt is combined, and it counts like any other attempt; a definite refusal of a whole message is
//! no attempt of its requests; no caller drives a message, so none harms another by going away; a request ends at its own deadline.

mod queue;

use std::collections::{HashMap, VecDeque};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use prost::Message;
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::timeout_at;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::attempt::{Failure, classify, response};
use super::receipts::{Asked, FOREIGN};
use super::router::Prefer;
use super::run::Call;
use super::{Client, ClientError, ledger};
use crate::codec::Encoded;
use crate::limits::time_for;
use crate::reason::{Outcome, Reason};
use crate::v1;
use crate::v1::append_stream_response::Result as Ended;
use queue::{MESSAGE_REQUESTS_MAX, Queue, SPACING};

/// A request with more entries or bytes goes alone: it would gain little, and delay the others.
const SMALL_ENTRIES: usize = 16;
const SMALL_BYTES: usize = 16 << 10;
/// How often a sender lets other tasks run before it takes a message, as long as they add requests.
const GATHERING_TURNS: usize = 8;
/// With the lanes of so many journals, those that are not in use are forgotten.
const JOURNALS_MAX: usize = 4_096;
/// How long requests go alone after a node has shown that it does not take them together.
const PAUSE: Duration = Duration::from_secs(5);
/// The same for a node whose access table does not know the method. It writes each such call into its audit log.
const PAUSE_DENIED: Duration = Duration::from_secs(60);

/// The lanes of a client.
#[derive(Debug, Default)]
pub(super) struct Lanes(Mutex<LanesState>);

#[derive(Debug, Default)]
struct LanesState {
    of_journal: HashMap<String, Vec<Arc<Lane>>>,
    paused_until: Option<Instant>,
}

/// Every request that may be combined holds its lane until it has ended, and so does every sender.
#[derive(Debug)]
struct Lane {
    journal: String,
    is_geo: bool,
    runtime: runtime::Id,
    queue: Mutex<Queue<Waiting>>,
}

fn is_used(lane: &Arc<Lane>) -> bool {
    Arc::strong_count(lane) > 1
}

#[derive(Debug)]
struct Waiting {
    request: Bytes,
    deadline: Instant,
    wake: oneshot::Sender<Turn>,
}

/// What a waiting request is woken with.
#[derive(Debug)]
enum Turn {
    Appended(v1::AppendResponse),
    /// It has made no attempt.
    Alone,
    /// Its attempt at this endpoint has failed.
    Failed(Box<(String, Failure)>),
}

/// A request that goes on alone.
pub(super) struct Alone {
    pub(super) journal: String,
    /// The endpoint and the failure of its first attempt, if it has made one.
    pub(super) failed: Option<Box<(String, Failure)>>,
    request: Encoded,
    asked: Asked,
    deadline: Instant,
    _lane: Option<Arc<Lane>>,
}

/// No code under these locks panics.
fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Lanes {
    /// The lane of a request, and whether anybody else uses it. None: requests go alone for now.
    fn lane_of(&self, request: &v1::AppendRequest, now: Instant) -> Option<(Arc<Lane>, bool)> {
        let runtime = Handle::try_current().ok()?.id();
        let mut state = lock(&self.0);
        if state.is_paused(now) {
            return None;
        }
        let is_geo = request.durability_class() == v1::DurabilityClass::Geo;
        let mut known = state.of_journal.get(&request.journal).into_iter().flatten();
        if let Some(lane) = known.find(|lane| (lane.is_geo, lane.runtime) == (is_geo, runtime)) {
            let is_used = is_used(lane);
            return Some((lane.clone(), is_used));
        }
        if state.of_journal.len() >= JOURNALS_MAX {
            state.of_journal.retain(|_, lanes| lanes.iter().any(is_used));
        }
        let journal = request.journal.clone();
        let lanes = state.of_journal.entry(journal.clone()).or_default();
        lanes.retain(|lane| lane.runtime == runtime || is_used(lane));
        let lane = Arc::new(Lane { journal, is_geo, runtime, queue: Mutex::default() });
        lanes.push(lane.clone());
        Some((lane, false))
    }
}

impl LanesState {
    fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }
}

/// Whether a request is small, and needs nothing of the leader that takes time: the target of a reversal may be far back in its log, and
/// a request with net limits is proposed by itself.
fn is_quick(request: &v1::AppendRequest, bytes: usize) -> bool {
    let is_plain =
        |entry: &v1::Entry| entry.kind() != v1::entry::Kind::Reversal && !entry.kind().needs_level_two();
    let is_small = bytes <= SMALL_BYTES && request.entries.len() <= SMALL_ENTRIES;
    let has_clauses =
        !request.conditions.is_empty() || !request.repeats_references_of.is_empty() || request.not_repeated;
    is_small && !request.net_limits && !has_clauses && request.entries.iter().all(is_plain)
}

impl Client {
    /// A client with the same connections that sends each append in a message of its own.
    #[must_use]
    pub fn without_combining(&self) -> Self {
        Self { combines: false, ..self.clone() }
    }

    /// Makes a request's first attempt together with others, if there are any. Breaks with its receipts.
    pub(super) async fn append_combined(
        &self,
        request: v1::AppendRequest,
    ) -> ControlFlow<v1::AppendResponse, Alone> {
        let (now, encoded) = (Instant::now(), Encoded::new(&request));
        let (deadline, bytes) = (now + self.shared.options.deadline, encoded.encoded_len());
        // A request that goes alone checks the level.
        let combines = self.combines
            && self.shared.level.has_passed()
            && self.approval.is_none()
            && is_quick(&request, bytes);
        let lane = if combines { self.shared.lanes.lane_of(&request, now) } else { None };
        let v1::AppendRequest { journal, entries, brief_receipts, .. } = request;
        let asked = Asked::new(entries, brief_receipts);
        let mut failed = None;
        if let Some((lane, true)) = &lane {
            let (wake, turn) = oneshot::channel();
            let waiting = Waiting { request: encoded.bytes(), deadline, wake };
            let needs_sender = lock(&lane.queue).push(waiting, bytes, now);
            if needs_sender {
                Sender::spawn(self, lane);
            }
            failed = match turn.await {
                Ok(Turn::Appended(appended)) if asked.is_answered_by(&journal, &appended) => {
                    return ControlFlow::Break(appended);
                }
                Ok(Turn::Appended(_)) => Some(Box::new((String::new(), Failure::Lost(FOREIGN.to_owned())))),
                Ok(Turn::Alone) => None,
                Ok(Turn::Failed(failed)) => Some(failed),
                Err(_) => Some(Box::new((String::new(), Failure::Lost("its sender has stopped".to_owned())))),
            };
        }
        let _lane = lane.map(|(lane, _)| lane);
        ControlFlow::Continue(Alone { journal, failed, request: encoded, asked, deadline, _lane })
    }

    /// Makes the remaining attempts of a request with `send`.
    pub(super) async fn append_alone<Fut>(
        &self,
        alone: Alone,
        send: impl Fn(Channel, Request<Encoded>) -> Fut,
    ) -> Result<v1::AppendResponse, ClientError>
    where
        Fut: Future<Output = Result<Response<v1::AppendResponse>, Status>>,
    {
        let Alone { journal, failed, request, asked, deadline, _lane } = alone;
        let (asked, name) = (&asked, journal.as_str());
        let send = move |channel, request| {
            send(channel, request).map(move |answer| answer.and_then(|answer| asked.check(name, answer)))
        };
        // Boxed, so that the requests that are answered together do not copy this state.
        let done = Box::pin(self.run_after(Call::write(Some(&journal)), request, deadline, failed, send));
        done.await.map(|(appended, _)| appended)
    }
}

/// A task that sends one message of a lane after the other.
struct Sender {
    client: Client,
    lane: Arc<Lane>,
    has_ended: bool,
}

/// If its runtime stops, a call that has moved to another one must not wait for it.
impl Drop for Sender {
    fn drop(&mut self) {
        if !self.has_ended {
            let forgotten = std::mem::take(&mut *lock(&self.lane.queue));
            drop(forgotten);
        }
    }
}

impl Sender {
    fn spawn(client: &Client, lane: &Arc<Lane>) {
        let mut sender = Self { client: client.clone(), lane: lane.clone(), has_ended: false };
        tokio::spawn(async move {
            while sender.send_next().await {}
            sender.end();
        });
    }

    fn end(&mut self) {
        self.has_ended = true;
    }

    /// Gathers a message, sends it, and hands out its answers. Returns whether this sender gathers again.
    async fn send_next(&self) -> bool {
        self.gather().await;
        let (taken, needs_sender) = lock(&self.lane.queue).take(Instant::now());
        if needs_sender {
            Self::spawn(&self.client, &self.lane);
        }
        let (count, mut members) = (taken.len(), VecDeque::from(taken));
        members.retain(|one| !one.wake.is_closed());
        let turns = self.send(&mut members).await;
        // Before the callers are woken, so that their next requests find this sender.
        let gathers = count > 1 && lock(&self.lane.queue).on_answer(count, Instant::now());
        let turns = turns.into_iter().chain(std::iter::repeat_with(|| Turn::Alone));
        members.into_iter().zip(turns).for_each(|(one, turn)| one.wake_with(turn));
        gathers
    }

    /// Lets the callers that are ready add their requests.
    async fn gather(&self) {
        let mut before = lock(&self.lane.queue).waiting();
        for _ in 0..GATHERING_TURNS {
            yield_now().await;
            let waiting = lock(&self.lane.queue).waiting();
            if waiting == before || waiting >= MESSAGE_REQUESTS_MAX {
                return;
            }
            before = waiting;
        }
    }

    /// Makes one attempt. Members whose deadline passes are woken and removed. Returns the turns of the others, or none if they go alone.
    async fn send(&self, members: &mut VecDeque<Waiting>) -> Vec<Turn> {
        let (client, now) = (&self.client, Instant::now());
        let Some(latest) = members.back().map(|last| last.deadline) else { return Vec::new() };
        let journal = Some(self.lane.journal.as_str());
        let endpoint = client.shared.router.choose(journal, Prefer::Leader, now);
        let failed = |failure: Failure| Turn::Failed(Box::new((endpoint.clone(), failure)));
        let late = members.iter().take_while(|one| one.deadline <= now).count();
        for one in members.drain(..late) {
            one.wake_with(failed(Failure::NotSent("earlier requests have got no answer in time".to_owned())));
        }
        if members.len() < 2 || lock(&client.shared.lanes.0).is_paused(now) {
            return Vec::new();
        }
        let requests: Vec<Bytes> = members.iter_mut().map(|one| std::mem::take(&mut one.request)).collect();
        let (sent, bytes) = (requests.len(), requests.iter().map(Bytes::len).sum());
        let limit = client.shared.options.attempt_timeout + time_for(bytes);
        let limit = limit.min(latest.saturating_duration_since(now));
        let message = v1::AppendManyRequest { requests };
        let mut attempt = pin!(client.attempt(Call::write(journal), &endpoint, message, limit, &append_many));
        let mut spaced_at = Some(now + SPACING);
        let answered = loop {
            let Some(earliest) = members.front().map(|first| first.deadline) else { return Vec::new() };
            if let Ok(answered) = timeout_at(spaced_at.unwrap_or(earliest).into(), &mut attempt).await {
                break answered;
            }
            if spaced_at.take().is_some() {
                // Requests that have come behind a slow message do not wait for it.
                let needs_sender = lock(&self.lane.queue).resume(Instant::now());
                if needs_sender {
                    Self::spawn(client, &self.lane);
                }
            } else if let Some(one) = members.pop_front() {
                one.wake_with(failed(Failure::Lost("no answer before the deadline".to_owned())));
            }
        };
        let failure = match answered {
            Ok(Ok(v1::AppendManyResponse { answers })) if answers.len() == sent => {
                let answers = answers.into_iter().skip(sent - members.len());
                return answers.map(|answer| result_of(answer).map_or_else(failed, Turn::Appended)).collect();
            }
            Ok(Ok(_)) => {
                Failure::Unexpected(Code::Internal, "the answers do not match the requests".to_owned())
            }
            Ok(Err(failure)) => failure,
            // The endpoint cannot be used, which each request finds out itself.
            Err(_) => return Vec::new(),
        };
        let (failure, pause) = judge(failure);
        if let Some(pause) = pause {
            lock(&client.shared.lanes.0).paused_until = Some(Instant::now() + pause);
        }
        failure.map(|failure| members.iter().map(|_| failed(failure.clone())).collect()).unwrap_or_default()
    }
}

impl Waiting {
    fn wake_with(self, turn: Turn) {
        // The caller may have gone.
        drop(self.wake.send(turn));
    }
}

async fn append_many(
    channel: Channel,
    request: Request<v1::AppendManyRequest>,
) -> Result<Response<v1::AppendManyResponse>, Status> {
    ledger(channel).append_many(request).await
}

/// The result of one request. The message's metadata has told the leader and the epoch already.
fn result_of(answer: v1::AppendStreamResponse) -> Result<v1::AppendResponse, Failure> {
    if let Some(Ended::Appended(appended)) = answer.result {
        return Ok(appended);
    }
    response(answer).map(Response::into_inner).map_err(|status| classify(&status))
}

/// What the failure of a whole message means: the failure of each request (None: it has made no attempt), and how long requests go alone.
fn judge(failure: Failure) -> (Option<Failure>, Option<Duration>) {
    match failure {
        Failure::Refused(refusal, _) if refusal.reason.outcome() == Outcome::Definite => {
            let pause = match refusal.reason {
                Reason::MethodUnknown | Reason::LevelRefused => Some(PAUSE),
                Reason::PermissionDenied => Some(PAUSE_DENIED),
                _ => None,
            };
            (None, pause)
        }
        // tonic has the same code for an answer whose compression it does not know.
        Failure::Unexpected(Code::Unimplemented, text) if !text.contains("compress") => (None, Some(PAUSE)),
        // Alone, a request may well get an answer that can be read.
        Failure::Unexpected(code, text) => (Some(Failure::Lost(format!("{code:?}: {text}"))), Some(PAUSE)),
        failure => (Some(failure), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::refusal::Refusal;

    #[test]
    fn posts_and_voids_are_combined() {
        use v1::entry::Kind;
        for (kind, is_combined) in [(Kind::Post, true), (Kind::Void, true), (Kind::Reversal, false)] {
            let entry = v1::Entry { kind: kind.into(), link: Some(Default::default()), ..Default::default() };
            let request = v1::AppendRequest { entries: vec![entry], ..Default::default() };
            assert_eq!(is_quick(&request, 100), is_combined, "{kind:?}");
        }
    }

    #[test]
    fn only_a_message_that_was_not_carried_out_is_no_attempt() {
        let refused = |reason| Refusal::new(reason, "", "why").into_status();
        // The status, whether it counts as an attempt, and the pause.
        let cases = [
            (refused(Reason::MethodUnknown), false, Some(PAUSE)),
            (refused(Reason::LevelRefused), false, Some(PAUSE)),
            (refused(Reason::Recovering), false, None),
            (refused(Reason::PermissionDenied), false, Some(PAUSE_DENIED)),
            (refused(Reason::RequestTooLarge), false, None),
            (refused(Reason::OutcomeUnknown), true, None),
            (refused(Reason::DeadlineExceeded), true, None),
            (Status::unimplemented(""), false, Some(PAUSE)),
            (Status::unimplemented("Content is compressed with `zstd`"), true, Some(PAUSE)),
            (Status::out_of_range("too large"), true, Some(PAUSE)),
            (Status::unavailable("reset"), true, None),
        ];
        for (status, is_attempt, pause) in cases {
            let (failure, paused) = judge(classify(&status));
            assert_eq!((failure.is_some(), paused), (is_attempt, pause), "{status:?}");
        }
    }
}
