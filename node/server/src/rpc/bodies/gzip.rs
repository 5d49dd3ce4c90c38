//! Inflates the messages of a request that is compressed with gzip, so that the layers and services below see plain ones.
//!
//! tonic could inflate them, but would not count the memory: a few kilobytes become megabytes.
//!
//! Invariants: inflating stops at the size limit, whatever the message says of its length; the largest inflated message counts against its
//! caller until the request ends, because the decoder keeps a buffer of that size.

use std::io::Read;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;
use http_body::Frame;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_service::quota::{Full, Held, overloaded};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::HeaderMap;

use crate::doors::Connection;
use crate::rpc::refuse;

const ENCODING: &str = "grpc-encoding";
/// A message begins with a flag that says whether it is compressed, and its length.
const HEADER_BYTES: usize = 5;
/// After inflating this much, other tasks get their turn.
const YIELD_BYTES: usize = 256 << 10;

/// Whether a request's messages may be compressed with gzip. If so, its headers stop saying it.
pub(super) fn take_encoding(headers: &mut HeaderMap) -> bool {
    headers.get(ENCODING).is_some_and(|encoding| encoding == "gzip") && headers.remove(ENCODING).is_some()
}

/// The body of such a request.
pub(super) struct Inflating {
    /// It has reserved the memory for a message that arrives in pieces, and checked its length.
    body: Body,
    connection: Arc<Connection>,
    message_bytes_max: u32,
    /// What has arrived and is not passed on yet.
    arrived: BytesMut,
    /// Memory for the largest inflated message so far, and its size.
    room: Option<(Held, usize)>,
    /// Bytes inflated since other tasks had their turn.
    inflated: usize,
}

impl Inflating {
    pub(super) fn new(body: Body, connection: Arc<Connection>, message_bytes_max: u32) -> Self {
        Self { body, connection, message_bytes_max, arrived: BytesMut::new(), room: None, inflated: 0 }
    }

    /// The next whole message, with its header.
    fn next_message(&mut self) -> Option<Bytes> {
        let [_, length @ ..] = *self.arrived.first_chunk::<HEADER_BYTES>()?;
        let bytes = HEADER_BYTES + u32::from_be_bytes(length) as usize;
        if self.arrived.len() < bytes {
            self.arrived.reserve(bytes - self.arrived.len());
            return None;
        }
        let message = self.arrived.split_to(bytes).freeze();
        if self.arrived.is_empty() {
            // Otherwise an idle stream would keep the whole buffer.
            self.arrived = BytesMut::new();
        }
        Some(message)
    }

    fn plain(&mut self, message: Bytes) -> Result<Bytes, Refusal> {
        let Some(([1, ..], compressed)) = message.split_first_chunk::<HEADER_BYTES>() else {
            return Ok(message);
        };
        let most = self.message_bytes_max;
        let mut plain = vec![0; HEADER_BYTES];
        let read = MultiGzDecoder::new(compressed).take(u64::from(most) + 1).read_to_end(&mut plain);
        let bytes =
            read.map_err(|error| Refusal::new(Reason::RequestMalformed, "", format!("no gzip: {error}")))?;
        let Some(length) = u32::try_from(bytes).ok().filter(|length| *length <= most) else {
            let why = format!("a message inflates to more than the {most} bytes that are taken");
            return Err(Refusal::new(Reason::RequestTooLarge, "", why));
        };
        self.inflated += bytes;
        if self.room.as_ref().is_none_or(|(_, largest)| *largest < bytes) {
            // Released first, because the new reservation replaces it.
            self.room = None;
            let room = self.connection.try_request_bytes(length);
            self.room =
                Some((room.ok_or_else(|| overloaded("bytes of inflated requests", Full::Origin))?, bytes));
        }
        plain[1..HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
        Ok(plain.into())
    }
}

impl http_body::Body for Inflating {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.inflated >= YIELD_BYTES {
            this.inflated = 0;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            if let Some(message) = this.next_message() {
                let plain = this.plain(message).inspect_err(|_| this.connection.call_abandoned());
                return Poll::Ready(Some(plain.map(Frame::data).map_err(refuse)));
            }
            match ready!(Pin::new(&mut this.body).poll_frame(context))
                .map(|frame| frame.map(Frame::into_data))
            {
                Some(Ok(Ok(bytes))) => this.arrived.extend_from_slice(&bytes),
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                _ if !this.arrived.is_empty() => {
                    let cut = Refusal::new(Reason::RequestMalformed, "", "the request ends within a message");
                    return Poll::Ready(Some(Err(refuse(cut))));
                }
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                None => {
                    this.room = None;
                    return Poll::Ready(None);
                }
            }
        }
    }
}
