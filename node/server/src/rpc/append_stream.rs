//! One stream of appends: many of its requests are in work at once, and they are answered in order. `requests::stream` keeps the order of
//! their booking, and closes the stream if one would overtake an unknown outcome.
//!
//! Invariants: any other refusal is an answer like a receipt and does not end the stream; every request that was read is answered before
//! the stream ends, and the stream ends successfully only after the client has closed its side; a message that cannot be decoded
//! gets its own answer, and then the stream ends; at most [`APPENDS_AT_ONCE`] requests are in work, and no more are read meanwhile, or while
//! one waits for its turn.
//! The stream has no task or channel of its own: it is driven by the code that sends the answers. If a client takes no answers, no
//! more requests are read, but those that were read are still carried out (`in_work`).

use std::future::{Future, Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::{BoxFuture, Either};
use futures::{FutureExt, Stream, StreamExt};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tercet_proto::v1::append_stream_response::Result as Ended;
use tercet_service::quota::Held;
use tokio::sync::watch;
use tonic::{Status, Streaming};

use super::answers::Room;
use super::bulk::{Called, Place, Sieved};
use super::in_work::{Answered, GaveUp, InWork};
use super::named::broken_stream;
use super::patient::CALLER_PATIENCE;
use super::refuse;
use super::stopping::Stopping;
use crate::doors::Connection;
use crate::requests::StreamAnswer;
use crate::requests::stream::StreamOrder;

/// Maximum number of appends of one stream that are in work at the same time.
const APPENDS_AT_ONCE: usize = 64;

/// A request or its refusal, and its turn.
type Read = (Result<Submission, Refusal>, Option<Place>);

/// The requests of a stream, each in its turn.
struct Requests {
    messages: Streaming<v1::AppendRequest>,
    sieved: Option<Sieved>,
    /// How many messages have been read.
    count: u64,
    waiting: Option<BoxFuture<'static, Called<Submission>>>,
}

impl Requests {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Read, Status>>> {
        loop {
            if let Some(waiting) = &mut self.waiting {
                let called = ready!(waiting.poll_unpin(context));
                self.waiting = None;
                return Poll::Ready(Some(match called {
                    Called::Turn(request, turn) => Ok((Ok(request), Some(turn))),
                    Called::Refused(refusal) => Ok((Err(refusal), None)),
                    Called::Malformed(status) => Err(status),
                }));
            }
            let Some(request) = ready!(self.messages.poll_next_unpin(context)).transpose()? else {
                return Poll::Ready(None);
            };
            self.count += 1;
            let sieved = self.sieved.as_ref().filter(|_| request.entries.is_empty());
            match sieved.and_then(|sieved| Some((sieved, sieved.take(self.count - 1)?))) {
                Some((sieved, arrived)) => {
                    self.waiting = Some(sieved.clone().called(arrived, Submission::decode).boxed())
                }
                None => return Poll::Ready(Some(Ok((Ok(request.into()), None)))),
            }
        }
    }
}

struct Appends<W, F: Future<Output = Answered>> {
    /// None when the client has closed its side, or when nothing more is read.
    requests: Option<Requests>,
    order: Arc<StreamOrder>,
    in_work: InWork<Either<F, Ready<Answered>>>,
    /// The memory reserved for the answers. It travels with them.
    room: Room,
    /// The error that ends the stream after all answers. None: it ends successfully.
    end: Option<Refusal>,
    stopping: Stopping,
    /// Whether the last poll returned an answer.
    has_given: bool,
    work: W,
}

/// Answers `requests`. `work` carries out one request, and gives back its places. When `stopping` is set, no more requests are read.
pub(super) fn answers<W, F>(
    (sieved, messages): (Option<Sieved>, Streaming<v1::AppendRequest>),
    order: Arc<StreamOrder>,
    stopping: watch::Receiver<bool>,
    (connection, room): (Option<Arc<Connection>>, Room),
    work: W,
) -> impl Stream<Item = Result<v1::AppendStreamResponse, Status>> + Send
where
    W: Fn(Result<Submission, Refusal>, (Option<Held>, Option<Place>)) -> F + Send,
    F: Future<Output = Answered> + Send + 'static,
{
    let (in_work, stopping) = (InWork::new(connection), Stopping::new(stopping));
    let mut appends = Appends {
        requests: Some(Requests { messages, sieved, count: 0, waiting: None }),
        order,
        in_work,
        room,
        end: None,
        stopping,
        has_given: false,
        work,
    };
    futures::stream::poll_fn(move |context| appends.poll(context))
}

impl<W, F> Appends<W, F>
where
    W: Fn(Result<Submission, Refusal>, (Option<Held>, Option<Place>)) -> F,
    F: Future<Output = Answered> + Send + 'static,
{
    /// HTTP/2 collects answers until none is ready, and then sends them. After that it may not poll again for long. So the requests
    /// in work are left where the stand-in finds them. A poll that does not follow an answer comes from a caller that is waiting.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<v1::AppendStreamResponse, Status>>> {
        if let Err(GaveUp) = self.in_work.take_back() {
            return Poll::Ready(Some(Err(self.give_up())));
        }
        let polled = self.poll_answer(context);
        if std::mem::replace(&mut self.has_given, polled.is_ready()) || polled.is_ready() {
            self.in_work.leave(context);
        }
        polled
    }

    /// Returns the next answer. After the last one: the error that ends the stream, if there is one.
    fn poll_answer(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<v1::AppendStreamResponse, Status>>> {
        loop {
            let is_owed = !self.in_work.is_empty();
            if is_owed && let Poll::Ready(answer) = self.in_work.poll_next(context) {
                return Poll::Ready(Some(self.give(answer)));
            }
            let Some(requests) = &mut self.requests else {
                return if is_owed {
                    Poll::Pending
                } else {
                    Poll::Ready(self.end.take().map(|refusal| Err(refuse(self.order.for_client(refusal)))))
                };
            };
            if self.order.is_closed() {
                self.requests = None;
                let why = "a request has an unknown outcome; requests without an answer were not looked at";
                self.end = Some(Refusal::new(Reason::StreamAborted, "", why));
                continue;
            }
            if self.in_work.takes_more(APPENDS_AT_ONCE)
                && let Poll::Ready(message) = requests.poll_next(context)
            {
                match message {
                    Some(Ok((request, turn))) => {
                        let place = self.in_work.place();
                        self.in_work.push(Either::Left((self.work)(request, (place, turn))));
                    }
                    None => self.requests = None,
                    Some(Err(status)) => self.cannot_read(&status),
                }
                continue;
            }
            if self.stopping.poll(context).is_pending() {
                return Poll::Pending;
            }
            self.requests = None;
            let why = "the node is stopping; requests without an answer were not looked at";
            self.end = Some(Refusal::new(Reason::ShuttingDown, "", why));
        }
    }

    fn give(&mut self, answer: Result<Answered, GaveUp>) -> Result<v1::AppendStreamResponse, Status> {
        let Ok(Answered { message, room }) = answer else { return Err(self.give_up()) };
        if let Some(room) = room {
            self.room.add(room);
        }
        Ok(message)
    }

    /// Ends the stream: answers are missing, so no later ones may follow.
    fn give_up(&mut self) -> Status {
        self.requests = None;
        self.end = None;
        self.in_work = InWork::new(None);
        let why = format!(
            "answers were not taken for {} s, or were too many to be kept; send again what has none, with the same keys",
            CALLER_PATIENCE.as_secs()
        );
        refuse(Refusal::new(Reason::OutcomeUnknown, "", why))
    }

    /// The current message cannot be decoded, nor can anything after it.
    fn cannot_read(&mut self, status: &Status) {
        self.requests = None;
        let refusal = broken_stream(status);
        let refused = Ended::Refused(self.order.for_client(refusal.clone()).into_message());
        let message = v1::AppendStreamResponse { result: Some(refused), ..Default::default() };
        self.in_work.push(Either::Right(ready(Answered { message, room: None })));
        self.end = Some(refusal);
    }
}

/// Converts the result of an append into a message of the stream.
pub(super) fn message(answer: StreamAnswer, (leader_id, epoch): (u64, u64)) -> v1::AppendStreamResponse {
    let result = answer.map_or_else(Ended::Refused, Ended::Appended);
    v1::AppendStreamResponse { result: Some(result), leader_id, epoch }
}
