//! Takes the messages out of a request's body, and leaves an empty message in the place of each.
//!
//! The service finds them in [`Sieved`]. tonic would decode each at once, and keep a buffer of its size for as long as the stream lives.
//!
//! Invariants: empty and compressed messages pass unchanged; a large one is kept only with space and memory at the door, and
//! otherwise read and dropped; a body that ends within a message is refused.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http_body::Frame;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_service::quota::Held;
use tonic::Status;
use tonic::body::Body;

use super::{Arrived, Sieved, Space, Turns};
use crate::doors::Connection;
use crate::rpc::refuse;

/// A message begins with a flag that says whether it is compressed, and its length.
const HEADER_BYTES: usize = 5;
/// A repeated message is recognised by its length and so many of its first bytes. They hold the journal and the first key.
const MARK_BYTES: usize = 256;

/// Where the body is.
enum At {
    /// Between two messages, or within a header of which these bytes have arrived.
    Header(Vec<u8>),
    /// So many bytes pass.
    Passing(usize),
    Taken(Arriving),
}

/// A message that is being received.
struct Arriving {
    length: usize,
    is_large: bool,
    left: usize,
    bytes: Vec<u8>,
    /// Of a large one, once [`MARK_BYTES`] have arrived. A message without memory is shed.
    place: Option<(Space, Option<Held>)>,
}

/// The body of a request that appends.
pub(in crate::rpc) struct Sieve {
    /// It has checked the length of each message, and sees that it makes progress.
    body: Body,
    connection: Arc<Connection>,
    large_from: usize,
    sieved: Sieved,
    /// What has arrived and is not looked at yet.
    rest: Bytes,
    at: At,
    /// The number of messages that have begun.
    begun: u64,
}

impl Sieve {
    pub(in crate::rpc) fn new(
        body: Body,
        connection: Arc<Connection>,
        large_from: usize,
        sieved: Sieved,
    ) -> Self {
        let (rest, at) = (Bytes::new(), At::Header(Vec::new()));
        Self { body, connection, large_from, sieved, rest, at, begun: 0 }
    }

    /// Begins a message. Returns its length if it passes. tonic refuses one with a flag.
    fn begin(&mut self, [flag, length @ ..]: [u8; HEADER_BYTES]) -> Option<usize> {
        self.begun += 1;
        let length = u32::from_be_bytes(length) as usize;
        if flag != 0 || length == 0 {
            return Some(length);
        }
        self.at = At::Taken(Arriving {
            length,
            is_large: length >= self.large_from,
            left: length,
            bytes: Vec::new(),
            place: None,
        });
        None
    }

    /// Looks at some of the bytes that have arrived. Returns what is passed on for them.
    fn step(&mut self) -> Option<Bytes> {
        match &mut self.at {
            At::Header(header) => {
                if let (true, Some(whole)) = (header.is_empty(), self.rest.first_chunk().copied()) {
                    match self.begin(whole) {
                        Some(length) => self.at = At::Passing(HEADER_BYTES + length),
                        None => self.rest.advance(HEADER_BYTES),
                    }
                    return None;
                }
                header.push(self.rest.get_u8());
                let whole = *header.first_chunk()?;
                self.at = At::Passing(self.begin(whole)?);
                Some(Bytes::copy_from_slice(&whole))
            }
            At::Passing(left) => {
                let passed = self.rest.split_to(self.rest.len().min(*left));
                *left -= passed.len();
                Some(passed).filter(|passed| !passed.is_empty())
            }
            At::Taken(arriving) => {
                let piece = self.rest.split_to(self.rest.len().min(arriving.left));
                let arrived = arriving.add(&piece, &self.connection, &self.sieved.0.turns)?;
                self.sieved.push(self.begun - 1, arrived);
                self.at = At::Passing(0);
                Some(Bytes::from_static(&[0; HEADER_BYTES]))
            }
        }
    }
}

impl Arriving {
    /// Adds a piece. Returns the message if it was the last one.
    fn add(&mut self, piece: &[u8], connection: &Connection, turns: &Arc<Turns>) -> Option<Arrived> {
        if !self.is_large {
            self.bytes.reserve_exact(self.left);
            self.bytes.extend_from_slice(piece);
            self.left -= piece.len();
            return (self.left == 0).then(|| Arrived::Kept(std::mem::take(&mut self.bytes).into(), None));
        }
        self.left -= piece.len();
        if !matches!(self.place, Some((_, None))) {
            self.bytes.extend_from_slice(piece);
        }
        if self.place.is_none()
            && let Some(first) = self.bytes.get(..MARK_BYTES.min(self.length))
        {
            let mut mark = DefaultHasher::new();
            (self.length, first).hash(&mut mark);
            let (place, is_kept) = turns.reserve(connection.origin_id(), mark.finish(), self.length);
            let length = u32::try_from(self.length).ok().filter(|_| is_kept);
            let room = length.and_then(|length| connection.try_request_bytes(length));
            match room {
                Some(_) => self.bytes.reserve_exact(self.left),
                None => self.bytes = Vec::new(),
            }
            if is_kept && room.is_none() {
                place.shed();
            }
            self.place = Some((place, room));
        }
        let (place, room) = self.place.take_if(|_| self.left == 0)?;
        Some(match room {
            Some(room) => Arrived::Kept(std::mem::take(&mut self.bytes).into(), Some((place, room))),
            None => Arrived::Shed(place),
        })
    }
}

impl http_body::Body for Sieve {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        loop {
            if matches!(this.at, At::Passing(0)) {
                this.at = At::Header(Vec::new());
            }
            if !this.rest.is_empty() {
                if let Some(passed) = this.step() {
                    return Poll::Ready(Some(Ok(Frame::data(passed))));
                }
                continue;
            }
            let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
            let ended = match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(bytes))) => {
                    this.rest = bytes;
                    continue;
                }
                Some(Ok(Err(trailers))) => Some(Ok(trailers)),
                Some(Err(status)) => Some(Err(status)),
                None => None,
            };
            // The place and the memory of a message that is cut off are given back at once.
            let is_cut = match std::mem::replace(&mut this.at, At::Header(Vec::new())) {
                At::Header(header) => !header.is_empty(),
                At::Passing(_) | At::Taken(_) => true,
            };
            if is_cut && !matches!(ended, Some(Err(_))) {
                let cut = Refusal::new(Reason::RequestMalformed, "", "the request ends within a message");
                return Poll::Ready(Some(Err(refuse(cut))));
            }
            return Poll::Ready(ended);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::time::Duration;

    use http_body_util::{BodyExt, StreamBody};
    use prost::Message;
    use tercet_proto::census::decode_counted;
    use tercet_proto::topology::Limits;
    use tercet_proto::v1;

    use super::super::Called;
    use super::*;
    use crate::doors::{Bounds, Door, Origin};

    const LARGE: usize = 300;

    fn request(journal: &str, payload: usize) -> v1::AppendRequest {
        let entries = vec![v1::Entry { payload: vec![7; payload].into(), ..Default::default() }];
        v1::AppendRequest { journal: journal.into(), entries, ..Default::default() }
    }

    fn framed(request: &v1::AppendRequest) -> Vec<u8> {
        let length = u32::try_from(request.encoded_len()).expect("small");
        [&[0][..], &length.to_be_bytes(), &request.encode_to_vec()].concat()
    }

    fn door() -> Arc<Door> {
        Door::new("client", Bounds::of_clients(&Limits::default(), 100))
    }

    /// What passes of `bytes` that arrive in pieces of this size, and what is taken out.
    async fn sieve(
        door: &Arc<Door>,
        turns: &Arc<Turns>,
        bytes: &[u8],
        piece: usize,
    ) -> (Result<Bytes, Status>, Sieved) {
        let connection = door.enter(Origin::Address(IpAddr::V4(Ipv4Addr::LOCALHOST))).expect("room");
        let frame = |piece| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(piece)));
        let body = StreamBody::new(futures::stream::iter(bytes.chunks(piece).map(frame).collect::<Vec<_>>()));
        let sieved = Sieved::new(turns.clone(), &connection, None, false);
        let sieve = Sieve::new(Body::new(body), connection, LARGE, sieved.clone());
        (sieve.collect().await.map(|passed| passed.to_bytes()), sieved)
    }

    #[tokio::test(start_paused = true)]
    async fn every_message_keeps_its_place_however_the_body_is_cut() {
        let empty = v1::AppendRequest::default();
        let sent =
            [request("a", 9), empty.clone(), request("b", 400), request("c", 900), request("d", 1), empty];
        let bytes: Vec<u8> = sent.iter().flat_map(framed).collect();
        let is_taken = |request: &v1::AppendRequest| request.encoded_len() > 0;
        let (door, turns) = (door(), Turns::new(1 << 20, Duration::ZERO));
        for piece in (1..40).chain([255, 256, 257, 420, bytes.len()]) {
            let (passed, sieved) = sieve(&door, &turns, &bytes, piece).await;
            assert_eq!(passed.expect("no fault"), vec![0; sent.len() * HEADER_BYTES]);
            for (number, request) in (0..).zip(&sent) {
                let taken = sieved.take(number);
                assert_eq!(taken.is_some(), is_taken(request), "message {number} in pieces of {piece}");
                if let Some(taken) = taken {
                    let called = sieved.clone().called(taken, decode_counted::<v1::AppendRequest>).await;
                    assert!(matches!(called, Called::Turn(found, _) if found == *request));
                }
            }
            assert_eq!(door.held_bytes(), 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shed_message_takes_no_memory_and_a_cut_one_is_refused() {
        let (door, turns) = (door(), Turns::new(1_000, Duration::ZERO));
        let (kept, shed) = (request("a", 800), request("b", 800));
        let bytes = [framed(&kept), framed(&shed)].concat();
        let (_, sieved) = sieve(&door, &turns, &bytes, 100).await;
        assert_eq!(door.held_bytes(), kept.encoded_len());
        drop(sieved.take(0));
        let called = sieved
            .clone()
            .called(sieved.take(1).expect("a large one"), decode_counted::<v1::AppendRequest>)
            .await;
        assert!(matches!(called, Called::Refused(refusal) if refusal.reason == Reason::Overloaded));
        for cut in [1, 4, 5, 100, 700] {
            let (passed, _) = sieve(&door, &Turns::new(1_000, Duration::ZERO), &bytes[..cut], 100).await;
            let refusal = Refusal::from_status(&passed.expect_err("it is cut off")).expect("a reason");
            assert_eq!((refusal.reason, door.held_bytes()), (Reason::RequestMalformed, 0), "at {cut}");
        }
    }
}
