//! The request of `AppendMany`, which is written by hand.
//!
//! Invariant: it has the same bytes on the wire as the message in `ledger.proto`. Its requests stay encoded, so a client encodes each once
//! for all its attempts, and one that a node cannot decode costs only itself.

use bytes::Bytes;
use prost::Message;

/// Independent appends that travel together.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AppendManyRequest {
    /// Each is an encoded [`AppendRequest`](crate::v1::AppendRequest).
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub requests: Vec<Bytes>,
}

impl<'a> FromIterator<&'a crate::v1::AppendRequest> for AppendManyRequest {
    fn from_iter<I: IntoIterator<Item = &'a crate::v1::AppendRequest>>(requests: I) -> Self {
        Self { requests: requests.into_iter().map(|request| request.encode_to_vec().into()).collect() }
    }
}
