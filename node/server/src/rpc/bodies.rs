//! Limits what callers can make a node hold while their requests arrive: the bytes are counted and bounded, and have to make
//! progress.
//!
//! A layer wraps the body of every request in a [`Counted`]. It reads the gRPC frame headers as they pass (five bytes: a flag and a
//! length, followed by the message), but not the messages. If a message does not arrive in one piece, memory for its announced
//! length is reserved before more of it is read. While there is no memory, the caller's flow-control window closes, and the caller
//! has to wait. Messages that are compressed with gzip are then inflated (`gzip`). Large appends of clients never wait for memory: `bulk`
//! reserves it, or sheds them.
//!
//! Invariants: everything that is held for a caller is counted before the request is admitted; a message that arrives in one piece
//! needs no lock; every refusal has its reason; a caller is refused for making no progress, never for being slow.

mod gzip;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body::Frame;
use tercet_proto::FILE_DESCRIPTOR_SET;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};

use super::bulk::{self, Sieve, Sieved, Turns};
use super::deadline::deadline_in;
use super::refuse;
use crate::doors::Connection;
pub use crate::doors::Visitor;
use tercet_service::quota::{Full, Held, overloaded};

/// Within this time, an incomplete message must grow by [`PROGRESS_BYTES`] or be completed.
const PROGRESS_PATIENCE: Duration = Duration::from_secs(10);
/// Corresponds to 1.6 kB/s: a line of 64 kB/s can carry 40 messages at once.
const PROGRESS_BYTES: u64 = 16 << 10;
/// Time limit for a whole message, whatever its progress: 4 MiB at 16 kB/s take that long.
const MESSAGE_PATIENCE: Duration = Duration::from_secs(300);

/// The layer for requests at a port.
#[derive(Clone)]
pub struct BodiesLayer {
    message_bytes_max: u32,
    /// The paths of the methods whose request is a stream.
    streaming: Arc<[String]>,
    /// The turns of the port's appends, and whether it is the port for nodes.
    turns: Option<(Arc<Turns>, bool)>,
}

impl BodiesLayer {
    /// Makes a layer that accepts messages of at most `message_bytes_max` bytes.
    #[must_use]
    pub fn new(message_bytes_max: u32) -> Self {
        Self { message_bytes_max, streaming: streaming_methods().into(), turns: None }
    }

    /// The same with appends taking turns. Those of nodes come in pieces, and their service asks for the turn.
    pub(super) fn with_turns(self, turns: Arc<Turns>, is_peers: bool) -> Self {
        Self { turns: Some((turns, is_peers)), ..self }
    }
}

/// The paths of all methods whose request is a stream: Tercet's own, according to their descriptors, and reflection.
fn streaming_methods() -> Vec<String> {
    use prost::Message;
    let files = prost_types::FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap_or_default().file;
    let mut paths: Vec<String> = ["v1", "v1alpha"]
        .map(|version| format!("/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"))
        .into();
    for file in &files {
        for service in &file.service {
            for method in service.method.iter().filter(|method| method.client_streaming()) {
                paths.push(format!("/{}.{}/{}", file.package(), service.name(), method.name()));
            }
        }
    }
    paths
}

impl<S> Layer<S> for BodiesLayer {
    type Service = Bodies<S>;

    fn layer(&self, inner: S) -> Bodies<S> {
        Bodies { inner, layer: self.clone() }
    }
}

/// The services below the layer.
#[derive(Clone)]
pub struct Bodies<S> {
    inner: S,
    layer: BodiesLayer,
}

impl<S> Service<Request<Body>> for Bodies<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Some(Visitor(connection)) = request.extensions().get::<Visitor>().cloned() else {
            // The request did not come through a port, so it belongs to no caller's share.
            return self.inner.call(request);
        };
        let is_stream = self.layer.streaming.iter().any(|path| path == request.uri().path());
        let mut reading = Reading::new(self.layer.message_bytes_max, is_stream);
        let gzip = gzip::take_encoding(request.headers_mut()).then(|| connection.clone());
        let mut sieve = None;
        match (&self.layer.turns, bulk::large_from(request.uri().path())) {
            (Some((turns, false)), Some(large_from)) => {
                let sieved =
                    Sieved::new(turns.clone(), &connection, deadline_in(request.headers()), !is_stream);
                request.extensions_mut().insert(sieved.clone());
                reading.sieved_from = gzip.is_none().then_some(large_from);
                sieve = Some((connection.clone(), large_from, sieved));
            }
            (Some((turns, true)), _) if is_stream => drop(request.extensions_mut().insert(turns.clone())),
            _ => {}
        }
        let request = request.map(|body| {
            let body = Body::new(Counted {
                body,
                connection,
                reading,
                room: None,
                waiting: None,
                refused: None,
                owed: None,
            });
            let body = match gzip {
                Some(connection) => {
                    Body::new(gzip::Inflating::new(body, connection, self.layer.message_bytes_max))
                }
                None => body,
            };
            match sieve {
                Some((connection, large_from, sieved)) => {
                    Body::new(Sieve::new(body, connection, large_from, sieved))
                }
                None => body,
            }
        });
        self.inner.call(request)
    }
}

/// The position of a request in the frames of gRPC. Pure.
#[derive(Debug)]
struct Reading {
    message_bytes_max: u32,
    is_stream: bool,
    /// The length from which the sieve reserves a message's memory.
    sieved_from: Option<usize>,
    header: [u8; 5],
    header_bytes: usize,
    /// The bytes that are missing from the message whose header has been read.
    to_come: u64,
    /// The number of complete messages.
    complete: u64,
}

/// The result of reading a piece of a request.
#[derive(Debug, Default, PartialEq, Eq)]
struct Piece {
    /// Valid bytes at the beginning of the piece.
    good_bytes: usize,
    /// The fault after those bytes.
    wrong: Option<Wrong>,
    /// The announced length of a message that has begun but is not complete, and needs its memory reserved here.
    begun: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wrong {
    TooLarge(u32),
    TwoMessages,
}

impl Reading {
    const fn new(message_bytes_max: u32, is_stream: bool) -> Self {
        Self {
            message_bytes_max,
            is_stream,
            sieved_from: None,
            header: [0; 5],
            header_bytes: 0,
            to_come: 0,
            complete: 0,
        }
    }

    /// Whether the caller still has to send something: the rest of a message or, if the method takes a single one, the message and
    /// the end of the request.
    const fn owes(&self) -> bool {
        !self.is_stream || self.header_bytes > 0
    }

    /// Whether the request would be incomplete if it ended here.
    const fn is_short(&self) -> bool {
        self.header_bytes > 0 || (!self.is_stream && self.complete == 0)
    }

    fn piece(&mut self, bytes: &[u8]) -> Piece {
        let mut piece = Piece::default();
        let mut rest = bytes;
        while !rest.is_empty() {
            if self.header_bytes < self.header.len() {
                if self.complete > 0 && !self.is_stream {
                    piece.wrong = Some(Wrong::TwoMessages);
                    return piece;
                }
                let count = rest.len().min(self.header.len() - self.header_bytes);
                self.header[self.header_bytes..][..count].copy_from_slice(&rest[..count]);
                self.header_bytes += count;
                rest = &rest[count..];
                if self.header_bytes < self.header.len() {
                    break;
                }
                let [_, length @ ..] = self.header;
                let length = u32::from_be_bytes(length);
                if length > self.message_bytes_max {
                    piece.wrong = Some(Wrong::TooLarge(length));
                    return piece;
                }
                self.to_come = u64::from(length);
                piece.begun = self.sieved_from.is_none_or(|from| (length as usize) < from).then_some(length);
            }
            let count = rest.len().min(usize::try_from(self.to_come).unwrap_or(usize::MAX));
            self.to_come -= count as u64;
            rest = &rest[count..];
            if self.to_come == 0 {
                self.header_bytes = 0;
                self.complete += 1;
                piece.begun = None;
            }
            piece.good_bytes = bytes.len() - rest.len();
        }
        piece.good_bytes = bytes.len();
        piece
    }
}

/// The progress of something that the caller still has to send.
struct Owed {
    wake: Pin<Box<Sleep>>,
    since: Instant,
    /// Bytes received since the timer was set.
    bytes: u64,
}

/// The body of a request.
struct Counted {
    body: Body,
    connection: Arc<Connection>,
    reading: Reading,
    /// Memory for the message that is being received. If the method takes a single message, it is kept until the request has ended.
    room: Option<Held>,
    /// A piece that waits for memory.
    waiting: Option<(BoxFuture<'static, Result<Held, Full>>, Bytes)>,
    /// The result of the next poll. Boxed, because it is rare, and every poll would carry its size.
    refused: Option<Box<Status>>,
    owed: Option<Owed>,
}

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

impl Counted {
    fn wrong(&self, wrong: Wrong) -> Status {
        refuse(match wrong {
            Wrong::TooLarge(bytes) => {
                let most = self.reading.message_bytes_max;
                Refusal::new(
                    Reason::RequestTooLarge,
                    "",
                    format!(
                        "a message of {bytes} bytes is not read: at most {most} are, and its call's own limit may be lower"
                    ),
                )
            }
            Wrong::TwoMessages => {
                Refusal::new(Reason::RequestMalformed, "", "two messages where the method takes one")
            }
        })
    }

    /// Passes a piece on, or keeps it until there is memory for its message.
    fn received(&mut self, mut bytes: Bytes) -> Polled {
        let complete = self.reading.complete;
        let piece = self.reading.piece(&bytes);
        if let Some(owed) = &mut self.owed {
            owed.bytes += bytes.len() as u64;
        }
        if self.reading.complete > complete {
            // The next message gets its own time.
            self.owed = None;
            if self.reading.is_stream {
                self.room = None;
            }
        }
        if let Some(wrong) = piece.wrong {
            bytes.truncate(piece.good_bytes);
            self.refused = Some(Box::new(self.wrong(wrong)));
        } else if let Some(announced) = piece.begun {
            match self.connection.try_request_bytes(announced) {
                Some(room) => self.room = Some(room),
                None => {
                    let connection = self.connection.clone();
                    let room = async move { connection.request_bytes(announced).await };
                    self.waiting = Some((Box::pin(room), bytes));
                    return Poll::Pending;
                }
            }
        }
        Poll::Ready(Some(Ok(Frame::data(bytes))))
    }

    /// Nothing has arrived: checks whether the caller still has time.
    fn nothing(&mut self, context: &mut Context<'_>) -> Polled {
        if !self.reading.owes() {
            self.owed = None;
            return Poll::Pending;
        }
        let now = Instant::now();
        let owed = self.owed.get_or_insert_with(|| Owed {
            wake: Box::pin(sleep_until(now + PROGRESS_PATIENCE)),
            since: now,
            bytes: 0,
        });
        while owed.wake.as_mut().poll(context).is_ready() {
            let too_long = owed.since.elapsed() >= MESSAGE_PATIENCE;
            if owed.bytes < PROGRESS_BYTES || too_long {
                self.connection.stalled();
                let why = format!(
                    "{} bytes of the request came in the last {} s, after {} s in all; it was not taken",
                    owed.bytes,
                    PROGRESS_PATIENCE.as_secs(),
                    owed.since.elapsed().as_secs()
                );
                return Poll::Ready(Some(Err(refuse(Refusal::new(Reason::CallerStalled, "", why)))));
            }
            owed.bytes = 0;
            owed.wake.as_mut().reset(Instant::now() + PROGRESS_PATIENCE);
        }
        Poll::Pending
    }
}

impl http_body::Body for Counted {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let this = &mut *self;
        if let Some(refused) = this.refused.take() {
            return Poll::Ready(Some(Err(*refused)));
        }
        loop {
            if let Some((room, _)) = &mut this.waiting {
                let room = ready!(room.as_mut().poll(context));
                let bytes = this.waiting.take().map(|(_, bytes)| bytes).unwrap_or_default();
                return Poll::Ready(Some(match room {
                    Ok(room) => {
                        this.room = Some(room);
                        Ok(Frame::data(bytes))
                    }
                    Err(full) => Err(refuse(overloaded("bytes of half-received requests", full))),
                }));
            }
            match Pin::new(&mut this.body).poll_frame(context) {
                Poll::Pending => return this.nothing(context),
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(bytes) => match this.received(bytes) {
                        Poll::Pending => {}
                        handed_on => return handed_on,
                    },
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                ended => {
                    // hyper reports a cancelled request as if it had ended normally.
                    if this.reading.is_short() || matches!(ended, Poll::Ready(Some(Err(_)))) {
                        this.connection.call_abandoned();
                    }
                    this.room = None;
                    return ended;
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.refused.is_none() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests;
