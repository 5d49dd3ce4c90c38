//! Lets the large appends of gRPC calls wait for their [`Turns`] as plain bytes. `sieve` takes them out of a request's body.
//!
//! A waiting message is always read to its end. A stream that is not read would use up the window of its connection, and so hold up the
//! small requests and the admitted ones beside it.
//!
//! Invariants: a message is decoded only in its turn; one that is shed is never decoded, so its refusal is definite.

mod sieve;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use prost::Message;
use tercet_proto::census;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
pub(super) use tercet_replica::turns::{Place, Turns};
use tonic::Request;

pub(super) use self::sieve::Sieve;
use crate::admission::LARGE_BYTES;
use crate::doors::Held;

/// From this size on, a message with many requests is large. The clients combine single payments into messages of half of it at most.
pub(super) const LARGE_MANY_BYTES: usize = 512 << 10;

/// The size from which the messages of a method are large. None: it appends nothing.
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

/// A large message that has arrived.
pub(super) struct Large {
    place: Place,
    /// The message, and its memory at the door. None: it was shed.
    kept: Option<(Bytes, Held)>,
}

/// What has become of a large message.
pub(super) enum Called<T> {
    /// It is its turn.
    Turn(T, Place),
    /// It is refused without being decoded.
    Shed(Refusal),
    Malformed(prost::DecodeError),
}

impl Large {
    /// Waits for the message's turn, and decodes it.
    pub(super) async fn called<T: Message + Default + 'static>(self) -> Called<T> {
        self.place.called().await;
        if let Some(Err(refusal)) = self.kept.as_ref().map(|(bytes, _)| census::check::<T>(bytes)) {
            return Called::Shed(refusal);
        }
        match self.kept {
            Some((bytes, _room)) => match T::decode(bytes) {
                Ok(message) => {
                    // Checking and hashing it take as long again.
                    tokio::task::yield_now().await;
                    Called::Turn(message, self.place)
                }
                Err(error) => Called::Malformed(error),
            },
            None => {
                let why =
                    "too many large requests wait for their turn; nothing was proposed, send it again now";
                Called::Shed(Refusal::new(Reason::Overloaded, "", why))
            }
        }
    }
}

/// The large messages of one call, each with its number among all messages of the call. It travels in the request's extensions. In the body,
/// an empty message stands for each.
#[derive(Clone, Default)]
pub(super) struct Sieved(Arc<Mutex<VecDeque<(u64, Large)>>>);

impl Sieved {
    pub(super) fn of<T>(request: &Request<T>) -> Option<&Self> {
        request.extensions().get()
    }

    fn push(&self, number: u64, large: Large) {
        lock(&self.0).push_back((number, large));
    }

    /// The large message that the message with this number stands for, if it does.
    pub(super) fn take(&self, number: u64) -> Option<Large> {
        lock(&self.0).pop_front_if(|(first, _)| *first == number).map(|(_, large)| large)
    }
}

/// Gives a call with a single message that message, in its turn if it is large.
///
/// # Errors
/// OVERLOADED, REQUEST_TOO_LARGE, REQUEST_MALFORMED.
pub(super) async fn in_turn<T: Message + Default + 'static>(
    request: &mut Request<T>,
) -> Result<Option<Place>, Refusal> {
    let Some(large) = Sieved::of(request).and_then(|sieved| sieved.take(0)) else { return Ok(None) };
    // Boxed, so that small requests do not carry its size.
    match Box::pin(large.called()).await {
        Called::Turn(message, place) => {
            *request.get_mut() = message;
            Ok(Some(place))
        }
        Called::Shed(refusal) => Err(refusal),
        Called::Malformed(error) => {
            Err(super::named::broken_stream(&tonic::Status::internal(error.to_string())))
        }
    }
}
