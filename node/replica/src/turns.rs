//! Large appends take turns, so that a node works only on as many as it finishes soon. The others wait as plain bytes, or are shed.
//! `queue` decides who is kept, who is shed and whose turn it is.
//!
//! Invariants: small messages never wait here; a place is given up by a drop.

mod queue;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use self::queue::Queue;

/// How often those who wait let the queue see the time.
const TICK: Duration = Duration::from_millis(100);

/// No code under this lock panics.
fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The large messages of one port. Each port has its own, because two nodes that forward to each other must not wait for each other's turns.
pub struct Turns {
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
    #[must_use]
    pub fn new(limit_bytes: u64) -> Arc<Self> {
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
    pub fn enter(self: &Arc<Self>, origin: usize, mark: u64, bytes: usize) -> (Place, bool) {
        let (id, is_kept) = self.change(|state, now| state.queue.enter(origin, mark, bytes, now));
        (Place { turns: self.clone(), id }, is_kept)
    }

    /// Waits for the turn of a message that another node has admitted. It is never shed: that node bounds what it forwards.
    pub async fn of_forwarded(self: &Arc<Self>, bytes: usize) -> Place {
        let id = self.change(|state, _| state.queue.enter_kept(bytes));
        let place = Place { turns: self.clone(), id };
        place.called().await;
        place
    }
}

/// A message's place in the queue. `requests::turn` says how long it is held.
pub struct Place {
    turns: Arc<Turns>,
    id: u64,
}

impl Place {
    /// Sheds a message that was to be kept.
    pub fn shed(&self) {
        self.turns.change(|state, _| state.queue.shed(self.id));
    }

    /// The message has arrived. Waits for its turn or, if it was shed, for the time to refuse it.
    pub async fn called(&self) {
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
