//! Messages that are sent in pieces because they may be too large for the line.
//!
//! Invariants: memory for an incomplete message is reserved at the door according to its announced length, and the message has to
//! make progress; a forwarded append in pieces is processed like one that arrived whole.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use prost::Message;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1::peer_forward_response::Result as Said;
use tercet_proto::{census, v1};
use tercet_service::quota::{Full, Held, overloaded};
use tercet_service::turns::{self, Turns};
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Status, Streaming};

use super::{Answers, PeerService, internal};
use crate::doors::Connection;
use crate::raft::network::pieces::{Cut, Gathering, Piece};
use crate::requests::Caller;
use crate::requests::append::append_bundle;
use crate::requests::turn::{geo_group, in_turn};
use crate::rpc::bodies::Visitor;
use crate::rpc::{append, caller_of, refuse};

/// Time limit for the next piece. After that the message is given up.
const PATIENCE: Duration = Duration::from_secs(60);
/// Size of an answer's pieces: small enough to arrive within a repair's time limit on any line.
const ANSWER_PIECE_BYTES: usize = 16 << 10;

/// A message that is being received in pieces, with its reserved memory.
pub(super) struct Parcel {
    pub(super) gathering: Gathering,
    connection: Option<Arc<Connection>>,
    room: Option<Held>,
    due: Instant,
}

impl Parcel {
    /// For the sender of this request.
    pub(super) fn of<T>(request: &Request<T>) -> Self {
        let connection = request.extensions().get::<Visitor>().map(|Visitor(connection)| connection.clone());
        Self { gathering: Gathering::default(), connection, room: None, due: Instant::now() }
    }

    /// The time by which the next piece must arrive, if one is missing.
    pub(super) const fn due(&self) -> Instant {
        self.due
    }

    /// Reserves memory when a message begins. `from` is the offset of the current piece, `of` the length of the message.
    pub(super) fn makes_room(&mut self, from: u32, of: u32) -> Result<(), Status> {
        self.due = Instant::now() + PATIENCE;
        if from == 0 {
            // Released first, because the new message replaces the one before.
            self.room = None;
            if let Some(connection) = &self.connection {
                let room = connection.try_request_bytes(of);
                self.room = Some(
                    room.ok_or_else(|| refuse(overloaded("bytes of requests in pieces", Full::Origin)))?,
                );
            }
        }
        Ok(())
    }
}

/// Converts a message into a stream of pieces.
pub(super) fn pieces(message: &impl Message) -> Result<Answers<v1::PeerPiece>, Status> {
    let cut = Cut::new(message).ok_or_else(|| internal("the answer is too large"))?;
    Ok(Box::pin(futures::stream::unfold(cut, |mut cut| async move {
        if cut.is_sent() {
            return None;
        }
        let Piece { bytes, from, of } = cut.next(ANSWER_PIECE_BYTES);
        Some((Ok(v1::PeerPiece { bytes, from, of }), cut))
    })))
}

type Answer = Result<v1::PeerForwardResponse, Status>;

/// What the pieces of a forwarded message make.
enum Whole {
    Append(Submission),
    Bundle(v1::PeerBundle),
}

impl Whole {
    fn decode(bytes: Bytes) -> Result<Self, Refusal> {
        let bundle: v1::PeerBundle = census::decode(bytes.clone())?;
        if bundle.term == 0 { Ok(Self::Append(Submission::decode(bytes)?)) } else { Ok(Self::Bundle(bundle)) }
    }
}

/// A client's append, or a bundle of them, that another node forwards in pieces.
pub(super) struct Forwarded {
    service: PeerService,
    caller: Caller,
    /// None once the append has been processed.
    pieces: Option<Streaming<v1::PeerForwardRequest>>,
    parcel: Parcel,
    turns: Option<Arc<Turns>>,
}

impl Forwarded {
    pub(super) fn new(
        service: PeerService,
        request: Request<Streaming<v1::PeerForwardRequest>>,
    ) -> Result<Self, Status> {
        let caller = caller_of(&service.node, &request, true)?;
        let (parcel, turns) = (Parcel::of(&request), request.extensions().get().cloned());
        Ok(Self { service, caller, pieces: Some(request.into_inner()), parcel, turns })
    }

    /// Answers each piece. The answer to the last one is that of the append.
    pub(super) fn answers(self) -> impl Stream<Item = Answer> + Send {
        futures::stream::unfold(self, |mut forwarded| async move {
            let answer = forwarded.next().await?;
            if answer.is_err() {
                forwarded.pieces = None;
            }
            Some((answer, forwarded))
        })
    }

    async fn next(&mut self) -> Option<Answer> {
        let pieces = self.pieces.as_mut()?;
        let next = if self.parcel.gathering.is_begun() {
            timeout_at(self.parcel.due(), pieces.message()).await.ok()?
        } else {
            pieces.message().await
        };
        let message = next.ok().flatten()?;
        let came = Instant::now();
        let whole = self.gathered(message);
        let turn = match (&whole, &self.turns) {
            // The node that the client has asked has judged its deadline, by a time that includes this wait.
            (Ok(Some(bytes)), Some(turns)) => {
                let connection = self.parcel.connection.as_ref().map_or(0, |it| Arc::as_ptr(it).addr());
                let message =
                    turns::Message { connection, bytes: bytes.len(), patience: None, is_call: false };
                match Box::pin(turns.take(message)).await {
                    Ok(turn) => Some(turn),
                    Err(refusal) => return Some(Err(refuse(refusal))),
                }
            }
            _ => None,
        };
        let result = match whole.and_then(|whole| whole.map(Whole::decode).transpose().map_err(refuse)) {
            Ok(None) => Said::Received(true),
            Ok(Some(Whole::Bundle(bundle))) => {
                self.pieces = None;
                let node = &self.service.node;
                let geo = bundle
                    .requests
                    .iter()
                    .find_map(|request| geo_group(node, &request.journal, request.durability_class()));
                let mut appending = Box::pin(append_bundle(node, &*node.peers, &self.caller, bundle));
                Said::Bundle(in_turn(turn, geo.as_deref(), false, appending.as_mut()).await)
            }
            Ok(Some(Whole::Append(request))) => {
                self.pieces = None;
                let geo = geo_group(&self.service.node, &request.journal, request.class());
                // Boxed, so that the handling of each piece does not carry its size.
                let mut appending =
                    Box::pin(append::append_counted(&self.service.node, self.caller.clone(), request));
                match in_turn(turn, geo.as_deref(), false, appending.as_mut()).await {
                    Ok(appended) => Said::Appended(appended),
                    Err(status) => return Some(Err(status)),
                }
            }
            Err(status) => return Some(Err(status)),
        };
        let held_us = u64::try_from(came.elapsed().as_micros()).unwrap_or(u64::MAX);
        Some(Ok(v1::PeerForwardResponse { result: Some(result), held_us }))
    }

    fn gathered(&mut self, message: v1::PeerForwardRequest) -> Result<Option<Bytes>, Status> {
        self.service.accept(message.header.as_ref())?;
        let v1::PeerPiece { bytes, from, of } = message.piece.unwrap_or_default();
        self.parcel.makes_room(from, of)?;
        self.parcel.gathering.add(&Piece { bytes, from, of }).map_err(internal)
    }
}
