//! Appends take turns, so that a node works only on as many as it finishes soon. The others wait as plain bytes, or are refused.
//! `queue` decides whose turn it is and who would be too late. `memory` decides which large messages are kept while they arrive and wait.
//!
//! Invariants: a message without a turn is not decoded, so its refusal is definite; a place is given up by a drop.

mod memory;
mod queue;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::Topology;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout};

use self::memory::Memory;
pub use self::queue::Message;
use self::queue::{Queue, Verdict};
use crate::admission::LARGE_BYTES;

/// How often those who wait let the time be seen.
const TICK: Duration = Duration::from_millis(200);

/// The appends of one port. Each port has its own, because two nodes that forward to each other must not wait for each other's turns.
pub struct Turns {
    began: Instant,
    queue: Mutex<Waiting<Queue>>,
    memory: Mutex<Waiting<Memory>>,
}

/// A rule, and those who wait to be called by it, by their places.
struct Waiting<R> {
    rule: R,
    callers: HashMap<u64, oneshot::Sender<()>>,
    advanced: Duration,
}

impl<R> Waiting<R> {
    fn new(rule: R) -> Mutex<Self> {
        Mutex::new(Self { rule, callers: HashMap::new(), advanced: Duration::ZERO })
    }

    fn listen(&mut self, id: u64) -> oneshot::Receiver<()> {
        let (tell, told) = oneshot::channel();
        self.callers.insert(id, tell);
        told
    }

    fn call(&mut self, called: Vec<u64>, now: Duration) {
        self.advanced = now;
        for id in called {
            // The caller may have gone.
            let _ = self.callers.remove(&id).map(|tell| tell.send(()));
        }
    }
}

/// No code under these locks panics.
fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The refusal of a message for which there is no memory.
#[must_use]
pub fn too_many() -> Refusal {
    let why = "too many requests wait for their turn; nothing was proposed, send it again shortly";
    Refusal::new(Reason::Overloaded, "", why)
}

fn too_late(taking: Duration) -> Refusal {
    let why = format!(
        "the node is overloaded: the answer would take {} ms or more, which leaves too little of the deadline; nothing was proposed",
        taking.as_millis()
    );
    Refusal::new(Reason::Overloaded, "", why)
}

impl Turns {
    /// At most `limit_bytes` of large messages wait. `round_trip` is the longest one between two nodes.
    #[must_use]
    pub fn new(limit_bytes: u64, round_trip: Duration) -> Arc<Self> {
        let memory = Waiting::new(Memory::new(usize::try_from(limit_bytes).unwrap_or(usize::MAX)));
        let queue = Waiting::new(Queue::new(limit_bytes, round_trip));
        Arc::new(Self { began: Instant::now(), queue, memory })
    }

    /// With the limit and the round trips of a topology.
    #[must_use]
    pub fn for_topology(topology: &Topology) -> Arc<Self> {
        let round_trip = Duration::try_from_secs_f64(topology.largest_rtt_ms() / 1e3).unwrap_or_default();
        Self::new(topology.limits.inflight_bytes, round_trip)
    }

    /// Makes a change, and wakes those who are called because of it.
    fn change_queue<T>(&self, change: impl FnOnce(&mut Waiting<Queue>, Duration) -> T) -> T {
        let (mut queue, now) = (lock(&self.queue), self.began.elapsed());
        let result = change(&mut queue, now);
        let called = queue.rule.advance(now);
        queue.call(called, now);
        result
    }

    /// The same for the memory.
    fn change_memory<T>(&self, change: impl FnOnce(&mut Waiting<Memory>, Duration) -> T) -> T {
        let (mut memory, now) = (lock(&self.memory), self.began.elapsed());
        let result = change(&mut memory, now);
        let called = memory.rule.advance(now);
        memory.call(called, now);
        result
    }

    /// Space for a large message that begins to arrive, and whether the message is to be kept. A repetition has the same `mark`.
    pub fn reserve(self: &Arc<Self>, origin: usize, mark: u64, bytes: usize) -> (Space, bool) {
        let (id, is_kept) = self.change_memory(|memory, now| memory.rule.enter(origin, mark, bytes, now));
        (Space { turns: self.clone(), id }, is_kept)
    }

    /// Waits for the turn of a message that has arrived.
    ///
    /// # Errors
    /// OVERLOADED: it would not be answered in time, or too many wait.
    pub async fn take(self: &Arc<Self>, message: Message) -> Result<Place, Refusal> {
        let (id, waiting) = self.change_queue(|queue, now| match queue.rule.enter(message, now) {
            Verdict::Begins(id) => {
                queue.rule.begin(id, now);
                Ok((id, None))
            }
            Verdict::Waits(id, latest) => Ok((id, Some((queue.listen(id), now, latest)))),
            Verdict::TooLate(expected) => Err(too_late(expected)),
            Verdict::Full => Err(too_many()),
        })?;
        let place = Place { turns: self.clone(), id };
        if let Some((mut told, since, latest)) = waiting {
            let left = || latest.map_or(TICK, |latest| latest.saturating_sub(self.began.elapsed()));
            while timeout(left().min(TICK), &mut told).await.is_err() && !left().is_zero() {
                self.change_queue(|_, _| ());
            }
            if !self.change_queue(|queue, now| queue.rule.begin(id, now)) {
                return Err(too_late(self.began.elapsed().saturating_sub(since)));
            }
        }
        if message.bytes >= LARGE_BYTES {
            // Timers and sockets are served between two large pieces of work.
            yield_now().await;
        }
        Ok(place)
    }
}

/// A message's place in the queue. `requests::turn` says how long it is held.
pub struct Place {
    turns: Arc<Turns>,
    id: u64,
}

impl Place {
    /// The message's time includes a wait for the remote site.
    pub(crate) fn travels(&self) {
        self.turns.change_queue(|queue, now| queue.rule.travels(self.id, now));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.turns.change_queue(|queue, now| {
            queue.callers.remove(&self.id);
            queue.rule.leave(self.id, now);
        });
    }
}

/// A large message's share of the memory, or its claim to one. It is held until the message has its turn.
pub struct Space {
    turns: Arc<Turns>,
    id: u64,
}

impl Space {
    /// Sheds a message that was to be kept.
    pub fn shed(&self) {
        self.turns.change_memory(|memory, _| memory.rule.shed(self.id));
    }

    /// A message that was shed has arrived. Waits for the time to refuse it. `patience` is how much longer its caller waits.
    pub async fn until_refused(&self, patience: Option<Duration>) {
        let mut told = self.turns.change_memory(|memory, now| {
            memory.rule.drained(self.id, patience, now);
            memory.listen(self.id)
        });
        while timeout(TICK, &mut told).await.is_err() {
            let advanced = lock(&self.turns.memory).advanced;
            if self.turns.began.elapsed() >= advanced + TICK / 2 {
                self.turns.change_memory(|_, _| ());
            }
        }
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        self.turns.change_memory(|memory, _| {
            memory.callers.remove(&self.id);
            memory.rule.leave(self.id);
        });
    }
}
