//! Lets the appends of gRPC calls wait for their [`Turns`] as plain bytes. `sieve` takes them out of a request's body.
//!
//! A waiting message is always read to its end. A stream that is not read would use up the window of its connection, and so hold up the
//! small requests and the admitted ones beside it.
//!
//! Invariants: a message is decoded only in its turn; one that is refused is never decoded, so its refusal is definite.

mod sieve;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tercet_proto::census::Undecoded;
use tercet_proto::refusal::Refusal;
use tercet_service::turns::{self, Space};
pub(super) use tercet_service::turns::{Place, Turns};
use tokio::time::Instant;
use tonic::{Request, Status};

pub(super) use self::sieve::Sieve;
use crate::admission::LARGE_BYTES;
use crate::doors::Connection;
use tercet_service::quota::Held;

/// From this size on, a message with many requests is large. The clients combine single payments into messages of half of it at most.
const LARGE_MANY_BYTES: usize = 512 << 10;

/// The size from which the messages of a method are large: they are kept only if there is space. None: it appends nothing.
pub(super) fn large_from(path: &str) -> Option<usize> {
    match path.strip_prefix("/tercet.v1.Ledger/")? {
        "Append" | "AppendStream" => Some(LARGE_BYTES),
        "AppendMany" => Some(LARGE_MANY_BYTES),
        _ => None,
    }
}

/// No code under these locks panics.
fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A message that has arrived.
pub(super) enum Arrived {
    /// A large one has its space, and its memory at the door.
    Kept(Bytes, Option<(Space, Held)>),
    Shed(Space),
}

/// Decodes a message.
pub(super) type Decode<T> = fn(Bytes) -> Result<T, Undecoded>;

/// What has become of a message.
pub(super) enum Called<T> {
    /// It is its turn.
    Turn(T, Place),
    /// It is refused without being decoded.
    Refused(Refusal),
    Malformed(Status),
}

/// The messages of one call. It travels in the request's extensions. In the body, an empty message stands for each.
#[derive(Clone)]
pub(super) struct Sieved(Arc<Call>);

struct Call {
    turns: Arc<Turns>,
    connection: usize,
    deadline: Option<Instant>,
    has_one_message: bool,
    /// Each with its number among all messages of the call.
    messages: Mutex<VecDeque<(u64, Arrived)>>,
}

impl Sieved {
    pub(super) fn new(
        turns: Arc<Turns>,
        connection: &Arc<Connection>,
        deadline: Option<Instant>,
        has_one_message: bool,
    ) -> Self {
        let connection = Arc::as_ptr(connection).addr();
        Self(Arc::new(Call { turns, connection, deadline, has_one_message, messages: Mutex::default() }))
    }

    pub(super) fn of<T>(request: &Request<T>) -> Option<&Self> {
        request.extensions().get()
    }

    fn push(&self, number: u64, arrived: Arrived) {
        lock(&self.0.messages).push_back((number, arrived));
    }

    /// The message that the one with this number stands for, if it does.
    pub(super) fn take(&self, number: u64) -> Option<Arrived> {
        lock(&self.0.messages).pop_front_if(|(first, _)| *first == number).map(|(_, arrived)| arrived)
    }

    /// Waits for a message's turn, and decodes it.
    pub(super) async fn called<T>(self, arrived: Arrived, decode: Decode<T>) -> Called<T> {
        let Call { ref turns, connection, deadline, has_one_message: is_call, .. } = *self.0;
        let patience = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let (bytes, _memory) = match arrived {
            Arrived::Kept(bytes, memory) => (bytes, memory),
            Arrived::Shed(space) => {
                space.until_refused(patience).await;
                return Called::Refused(turns::too_many());
            }
        };
        let message = turns::Message { connection, bytes: bytes.len(), patience, is_call };
        let place = match turns.take(message).await {
            Ok(place) => place,
            Err(refusal) => return Called::Refused(refusal),
        };
        let decoded = match decode(bytes) {
            Ok(decoded) => decoded,
            Err(Undecoded::Refused(refusal)) => return Called::Refused(refusal),
            Err(Undecoded::Malformed(error)) => {
                return Called::Malformed(Status::internal(error.to_string()));
            }
        };
        if message.bytes >= LARGE_BYTES {
            // Checking and hashing it take as long again.
            tokio::task::yield_now().await;
        }
        Called::Turn(decoded, place)
    }
}

/// Gives a call with a single message that message, in its turn.
///
/// # Errors
/// OVERLOADED, REQUEST_TOO_LARGE, REQUEST_MALFORMED.
pub(super) async fn in_turn<M, T: From<M>>(
    request: Request<M>,
    decode: Decode<T>,
) -> Result<(Request<T>, Option<Place>), Refusal> {
    let taken = Sieved::of(&request).and_then(|sieved| Some((sieved.clone(), sieved.take(0)?)));
    let Some((sieved, arrived)) = taken else { return Ok((request.map(T::from), None)) };
    match sieved.called(arrived, decode).await {
        Called::Turn(message, place) => Ok((request.map(|_| message), Some(place))),
        Called::Refused(refusal) => Err(refusal),
        Called::Malformed(status) => Err(super::named::broken_stream(&status)),
    }
}
