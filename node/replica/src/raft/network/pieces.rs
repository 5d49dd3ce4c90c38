//! Splits messages that are too large for the line into pieces, and reassembles them on the receiving side.
//!
//! Each piece is acknowledged on arrival. So a sender sees progress however large the message is, and other messages can travel
//! between two pieces.
//!
//! Invariants: the pieces of a message follow each other without a gap; a new message, whole or in pieces, replaces one that is
//! incomplete; a reassembled message is checked like one that arrived whole.

use bytes::{Bytes, BytesMut};
use prost::Message;
use tercet_proto::v1;

/// Size limit of a peer message: an append request with 1 MiB of entries, or with a single huge proposal.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// A part of an encoded message.
#[derive(Clone, Debug)]
pub struct Piece {
    /// The bytes of this part.
    pub bytes: Bytes,
    /// The offset of this part in the encoded message.
    pub from: u32,
    /// The length of the encoded message.
    pub of: u32,
}

/// A message that is being sent in pieces.
pub struct Cut {
    /// The part of its encoding that is not sent yet.
    rest: Bytes,
    all: u32,
}

impl Cut {
    /// Encodes a message. None if it is larger than a peer accepts.
    #[must_use]
    pub fn new(message: &impl Message) -> Option<Self> {
        let rest = Bytes::from(message.encode_to_vec());
        let all = u32::try_from(rest.len()).ok().filter(|_| rest.len() <= MESSAGE_BYTES_MAX)?;
        Some(Self { rest, all })
    }

    /// Returns the next piece: at most `bytes_max` bytes, at least one.
    pub fn next(&mut self, bytes_max: usize) -> Piece {
        let left = u32::try_from(self.rest.len()).unwrap_or(self.all);
        let bytes = self.rest.split_to(bytes_max.max(1).min(self.rest.len()));
        Piece { bytes, from: self.all - left, of: self.all }
    }

    /// Whether all pieces have been sent.
    #[must_use]
    pub fn is_sent(&self) -> bool {
        self.rest.is_empty()
    }
}

/// The pieces of a message that have arrived so far.
#[derive(Debug, Default)]
pub struct Gathering {
    bytes: BytesMut,
    all: u32,
}

impl Gathering {
    /// Whether pieces are missing.
    #[must_use]
    pub const fn is_begun(&self) -> bool {
        self.all > 0
    }

    /// Adds a piece. Returns the encoded message once it is complete, None before.
    ///
    /// # Errors
    /// A piece that does not continue the previous ones, or belongs to a message that is too large.
    pub fn add(&mut self, piece: &Piece) -> Result<Option<Bytes>, String> {
        if piece.from == 0 {
            *self = Self { bytes: BytesMut::new(), all: piece.of };
        }
        let (from, count) = (piece.from as usize, piece.bytes.len());
        let fits = from == self.bytes.len() && piece.of == self.all && count > 0;
        if !fits || count > self.all as usize - from || self.all as usize > MESSAGE_BYTES_MAX {
            let (has, all) = (self.bytes.len(), self.all);
            *self = Self::default();
            let of = piece.of;
            return Err(format!("a piece of {count} bytes at {from} of {of} where {has} of {all} have come"));
        }
        self.bytes.reserve(self.all as usize - from);
        self.bytes.extend_from_slice(&piece.bytes);
        let is_whole = self.bytes.len() == self.all as usize;
        Ok(is_whole.then(|| std::mem::take(self).bytes.freeze()))
    }

    /// Takes an append request or a piece of one. Returns the request once it is complete, None before.
    ///
    /// # Errors
    /// As [`Gathering::add`], or the pieces do not form a request.
    pub fn take(&mut self, message: v1::PeerAppendRequest) -> Result<Option<v1::PeerAppendRequest>, String> {
        if message.piece_of == 0 {
            if self.is_begun() {
                *self = Self::default();
            }
            return Ok(Some(message));
        }
        let piece = Piece { bytes: message.piece, from: message.piece_from, of: message.piece_of };
        let Some(whole) = self.add(&piece)? else { return Ok(None) };
        let request: v1::PeerAppendRequest =
            tercet_proto::census::decode(whole).map_err(|error| error.to_string())?;
        if request.piece_of > 0 { Err("a piece made of pieces".into()) } else { Ok(Some(request)) }
    }
}

/// Wraps a piece of an append request in a message.
#[must_use]
pub fn append_piece(header: Option<v1::Header>, piece: Piece) -> v1::PeerAppendRequest {
    let Piece { bytes, from, of } = piece;
    v1::PeerAppendRequest { header, piece: bytes, piece_from: from, piece_of: of, ..Default::default() }
}

/// The answer to every piece but the last.
#[must_use]
pub fn received(header: Option<v1::Header>) -> v1::PeerAppendResponse {
    let result = Some(v1::peer_append_response::Result::Received(true));
    v1::PeerAppendResponse { header, result, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(payload_bytes: usize) -> v1::PeerAppendRequest {
        let entry =
            v1::PeerLogEntry { index: 7, payload: vec![5; payload_bytes].into(), ..Default::default() };
        let header = Some(v1::Header { from_node: 1, ..Default::default() });
        v1::PeerAppendRequest { header, entries: vec![entry], ..Default::default() }
    }

    fn cut(request: &v1::PeerAppendRequest, bytes: usize) -> Vec<v1::PeerAppendRequest> {
        let mut cut = Cut::new(request).unwrap();
        let mut pieces = Vec::new();
        while !cut.is_sent() {
            pieces.push(append_piece(request.header.clone(), cut.next(bytes)));
        }
        pieces
    }

    #[test]
    fn pieces_of_any_size_make_the_request_again() {
        let request = request(10_000);
        for bytes in [1, 999, 1_000, 10_000, 1 << 20] {
            let (mut gathering, mut whole) = (Gathering::default(), None);
            for piece in cut(&request, bytes) {
                assert_eq!(whole, None);
                assert!(piece.piece.len() <= bytes && piece.header == request.header);
                whole = gathering.take(piece).unwrap();
            }
            assert_eq!(whole.as_ref(), Some(&request), "in pieces of {bytes}");
            assert!(!gathering.is_begun());
        }
    }

    #[test]
    fn a_request_that_begins_replaces_one_that_was_given_up() {
        let (first, second) = (request(5_000), request(6_000));
        let mut gathering = Gathering::default();
        assert_eq!(gathering.take(cut(&first, 1_000).swap_remove(0)), Ok(None));
        assert_eq!(gathering.take(second.clone()), Ok(Some(second.clone())), "whole");
        assert!(!gathering.is_begun());
        assert_eq!(gathering.take(cut(&first, 1_000).swap_remove(0)), Ok(None));
        let taken: Vec<_> = cut(&second, 4_000).into_iter().map(|piece| gathering.take(piece)).collect();
        assert_eq!(taken, [Ok(None), Ok(Some(second))], "in pieces");
    }

    #[test]
    fn what_does_not_fit_is_refused_and_forgotten() {
        let pieces = cut(&request(5_000), 1_000);
        let spoilt = |change: fn(&mut v1::PeerAppendRequest)| {
            let mut piece = pieces[1].clone();
            change(&mut piece);
            piece
        };
        let wrong = [
            pieces[2].clone(),
            spoilt(|piece| piece.piece_of += 1),
            spoilt(|piece| piece.piece = Bytes::new()),
            spoilt(|piece| piece.piece = vec![0; 9_000].into()),
        ];
        for piece in wrong {
            let mut gathering = Gathering::default();
            assert_eq!(gathering.take(pieces[0].clone()), Ok(None));
            assert!(gathering.take(piece).is_err());
            assert!(gathering.take(pieces[1].clone()).is_err(), "nothing is left of it");
        }
        let mut huge = pieces[0].clone();
        huge.piece_of = u32::MAX;
        assert!(Gathering::default().take(huge).is_err());
        let nested = cut(&pieces[0], 1 << 20).swap_remove(0);
        assert!(Gathering::default().take(nested).is_err());
    }
}
