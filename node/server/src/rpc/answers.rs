//! Limits the memory for answers that callers have not taken yet.
//!
//! HTTP/2 takes an answer's frames before the caller does: one waits for its window, others are in buffers behind a full socket. So
//! a layer wraps the body of every answer in an [`Answer`], which reserves memory at the door for each frame. The reservation is
//! attached to the frame's bytes, and is released when they have been sent, or when the connection is dropped.
//!
//! Invariants: a call keeps its place until its answer has ended; less than [`LOOSE_BYTES`] of each answer are in flight uncounted;
//! an answer that stays below this limit needs neither a lock nor an allocation; code that makes a large answer first reserves
//! [`Room`] for it, so nothing is made without room.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, Join, Map, Ready, join, ready as done};
use http_body::Frame;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_service::quota::{Full, Held, overloaded};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tower::{Layer, Service};

use super::bodies::Visitor;
use super::refuse;
use crate::doors::Connection;

/// Bytes that an answer may have in flight before its frames are counted: enough for about ten receipts.
const LOOSE_BYTES: usize = 4 << 10;

/// Memory that a service has reserved for its answer. It travels in the extensions of the response, and is attached to the frames.
#[derive(Clone, Default)]
pub(super) struct Room(Arc<Mutex<Vec<Held>>>);

impl Room {
    /// Wraps the reservation for an answer.
    #[must_use]
    pub(super) fn of(held: Option<Held>) -> Self {
        let room = Self::default();
        held.into_iter().for_each(|held| room.add(held));
        room
    }

    /// Adds the reservation for the next message.
    pub(super) fn add(&self, held: Held) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(held);
    }

    fn take(&self) -> Vec<Held> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The layer that counts answers; see the module's description.
#[derive(Clone, Copy)]
pub(super) struct AnswersLayer;

impl<S> Layer<S> for AnswersLayer {
    type Service = Answers<S>;

    fn layer(&self, inner: S) -> Answers<S> {
        Answers(inner)
    }
}

/// The services below the layer.
#[derive(Clone)]
pub(super) struct Answers<S>(S);

/// The owner of an answer: the connection, and the call's place from its beginning until the end of the answer.
pub(super) struct Whose {
    connection: Arc<Connection>,
    _call: Held,
    /// If this is false when the call is dropped, the caller has abandoned it.
    has_ended: bool,
}

impl Drop for Whose {
    fn drop(&mut self) {
        if !self.has_ended {
            self.connection.call_abandoned();
        }
    }
}

type Made = (Result<Response<Body>, Infallible>, Option<Whose>);
type Given = Result<Response<Answer>, Infallible>;
/// The owner travels beside the inner future, because a closure that captures it would have an unnameable type.
type Giving<F> = Map<Join<F, Ready<Option<Whose>>>, fn(Made) -> Given>;

impl<S> Service<Request<Body>> for Answers<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Answer>;
    type Error = Infallible;
    type Future = Either<Giving<S::Future>, Ready<Given>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let whose = match request.extensions().get::<Visitor>() {
            Some(Visitor(connection)) => match connection.call() {
                Ok(call) => Some(Whose { connection: connection.clone(), _call: call, has_ended: false }),
                Err(full) => {
                    let refused = refuse(overloaded("open calls", full)).into_http();
                    return Either::Right(done(give((Ok(refused), None))));
                }
            },
            // The request did not come through a port, so it belongs to no caller's share.
            None => None,
        };
        Either::Left(join(self.0.call(request), done(whose)).map(give as fn(Made) -> Given))
    }
}

fn give((made, whose): Made) -> Given {
    let mut response = made?;
    let room = response.extensions_mut().remove::<Room>();
    Ok(response.map(|body| {
        let mut answer = Answer { body, whose, room, loose: 0, waiting: None };
        if http_body::Body::is_end_stream(&answer.body) {
            answer.ended();
        }
        answer
    }))
}

/// The body of an answer. The default is empty.
#[derive(Default)]
pub(super) struct Answer {
    body: Body,
    /// None: the request did not come through a port.
    whose: Option<Whose>,
    room: Option<Room>,
    /// Bytes in flight since the last counted frame.
    loose: usize,
    /// A frame that waits for memory.
    waiting: Option<(BoxFuture<'static, Result<Held, Full>>, Bytes)>,
}

/// Bytes with their reserved memory.
struct Parcel {
    bytes: Bytes,
    _room: Vec<Held>,
}

impl AsRef<[u8]> for Parcel {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

impl Answer {
    fn ended(&mut self) {
        if let Some(whose) = &mut self.whose {
            whose.has_ended = true;
        }
    }

    /// Passes a frame on, or keeps it until there is memory for it. Frames leave in order, so a counted frame also counts for the
    /// uncounted ones before it.
    fn made(&mut self, bytes: Bytes) -> Option<Bytes> {
        let all = self.loose + bytes.len();
        let Some(Whose { connection, .. }) = &self.whose else { return Some(bytes) };
        if all <= LOOSE_BYTES {
            self.loose = all;
            return Some(bytes);
        }
        self.loose = 0;
        let taken = self.room.as_ref().map(Room::take).unwrap_or_default();
        if !taken.is_empty() {
            return Some(parcel(bytes, taken));
        }
        let count = u32::try_from(all).unwrap_or(u32::MAX);
        if let Some(room) = connection.try_answer_bytes(count) {
            return Some(parcel(bytes, vec![room]));
        }
        let connection = connection.clone();
        self.waiting = Some((Box::pin(async move { connection.answer_bytes(count).await }), bytes));
        None
    }
}

fn parcel(bytes: Bytes, room: Vec<Held>) -> Bytes {
    Bytes::from_owner(Parcel { bytes, _room: room })
}

/// The last frame of an answer that gets no memory. The request itself has been carried out.
fn no_room(full: Full) -> Frame<Bytes> {
    let why = format!(
        "too many bytes of answers are not taken: {full}; what was asked for may have been carried out"
    );
    let mut trailers = HeaderMap::new();
    if let Err(status) = refuse(Refusal::new(Reason::OutcomeUnknown, "", why)).add_header(&mut trailers) {
        tracing::error!(%status, "a refusal does not fit into trailers");
    }
    Frame::trailers(trailers)
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let this = &mut *self;
        loop {
            if let Some((room, _)) = &mut this.waiting {
                let room = ready!(room.as_mut().poll(context));
                let bytes = this.waiting.take().map(|(_, bytes)| bytes).unwrap_or_default();
                return Poll::Ready(Some(Ok(match room {
                    Ok(room) => Frame::data(parcel(bytes, vec![room])),
                    Err(full) => {
                        this.body = Body::empty();
                        this.ended();
                        no_room(full)
                    }
                })));
            }
            let frame = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => frame,
                ended => {
                    this.ended();
                    return Poll::Ready(ended);
                }
            };
            match frame.into_data() {
                Ok(bytes) => {
                    if let Some(bytes) = this.made(bytes) {
                        return Poll::Ready(Some(Ok(Frame::data(bytes))));
                    }
                }
                Err(trailers) => {
                    this.ended();
                    return Poll::Ready(Some(Ok(trailers)));
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests;
