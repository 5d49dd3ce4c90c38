//! Large appends take turns, so that a node works only on as many as it finishes soon. The others wait as plain bytes, or are shed.
//!
//! | file | purpose |
//! |---|---|
//! | `queue` | decides who is kept, who is shed and whose turn it is |
//! | `sieve` | takes the large messages out of a request's body |
//!
//! A waiting message is always read to its end. A stream that is not read would use up the window of its connection, and so hold up the
//! small requests and the admitted ones beside it.
//!
//! Invariants: a message is decoded only in its turn; one that is shed is never decoded, so its refusal is definite; small messages never
//! wait here; a place is given up by a drop.

mod queue;
mod sieve;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tonic::Request;

use self::queue::Queue;
pub(super) use self::sieve::Sieve;
use crate::admission::LARGE_BYTES;
use crate::doors::Held;

/// From this size on, a message with many requests is large. The clients combine single payments into messages of half of it at most.
pub(super) const LARGE_MANY_BYTES: usize = 512 << 10;
/// How often those who wait let the queue see the time.
const TICK: Duration = Duration::from_millis(100);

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

/// The large messages of one port. Each port has its own, because two nodes that forward to each other must not wait for each other's turns.
pub(super) struct Turns {
    began: Instant,
    state: Mutex<State>,
}

struct State {
    queue: Queue,
    /// Those who wait to be called, by their places.
    waiting: HashMap<u64, oneshot::Sender<()>>,
    advanced: Duration,
}

impl Turns {
    /// At most `limit_bytes` wait.
    pub(super) fn new(limit_bytes: u64) -> Arc<Self> {
        let queue = Queue::new(usize::try_from(limit_bytes).unwrap_or(usize::MAX));
        let state = Mutex::new(State { queue, waiting: HashMap::new(), advanced: Duration::ZERO });
        Arc::new(Self { began: Instant::now(), state })
    }

    /// Makes a change, and wakes those who are called because of it.
    fn change<T>(&self, change: impl FnOnce(&mut State, Duration) -> T) -> T {
        let mut state = lock(&self.state);
        let now = self.began.elapsed();
        let result = change(&mut state, now);
        state.advanced = now;
        for id in state.queue.advance(now) {
            // The caller may have gone.
            let _ = state.waiting.remove(&id).map(|tell| tell.send(()));
        }
        result
    }

    fn tick(&self) {
        let advanced = lock(&self.state).advanced;
        if self.began.elapsed() >= advanced + TICK / 2 {
            self.change(|_, _| ());
        }
    }

    /// A place for a message that begins to arrive, and whether the message is to be kept. A repetition has the same `mark`.
    fn enter(self: &Arc<Self>, origin: usize, mark: u64, bytes: usize) -> (Place, bool) {
        let (id, is_kept) = self.change(|state, now| state.queue.enter(origin, mark, bytes, now));
        (Place { turns: self.clone(), id }, is_kept)
    }

    /// Waits for the turn of a message that another node has admitted. It is never shed: that node bounds what it forwards.
    pub(super) async fn of_forwarded(self: &Arc<Self>, bytes: usize) -> Place {
        let id = self.change(|state, _| state.queue.enter_kept(bytes));
        let place = Place { turns: self.clone(), id };
        place.called().await;
        place
    }
}

/// A message's place in the queue. Hold it until the message is answered.
pub(super) struct Place {
    turns: Arc<Turns>,
    id: u64,
}

impl Place {
    /// The message has arrived. Waits for its turn or, if it was shed, for the time to refuse it.
    async fn called(&self) {
        let (tell, mut told) = oneshot::channel();
        self.turns.change(|state, now| {
            state.waiting.insert(self.id, tell);
            state.queue.arrived(self.id, now);
        });
        while timeout(TICK, &mut told).await.is_err() {
            self.turns.tick();
        }
        // Timers and sockets are served between two large pieces of work.
        tokio::task::yield_now().await;
        self.turns.change(|state, now| state.queue.begin(self.id, now));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.turns.change(|state, now| {
            state.waiting.remove(&self.id);
            state.queue.leave(self.id, now);
        });
    }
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
    Shed(Refusal),
    Malformed(prost::DecodeError),
}

impl Large {
    /// Waits for the message's turn, and decodes it.
    pub(super) async fn called<T: Message + Default>(self) -> Called<T> {
        self.place.called().await;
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

/// Gives a call with a single message that message, in its turn if it is large. Hold the place until the call is answered.
///
/// # Errors
/// OVERLOADED, REQUEST_MALFORMED.
pub(super) async fn in_turn<T: Message + Default>(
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
