//! Decides which large messages are kept, which are shed, and whose turn it is. Pure: the time is an argument.
//!
//! ```text
//! kept:  Arriving --> Waiting --> Working
//! shed:  Draining --> Pausing --> Away --the same message comes again--> Arriving or Draining, in the same place
//! ```
//!
//! As many bytes are in work as the node has lately finished within [`TURN_TARGET`]. That is how long a small request waits behind them.
//! The refusal of a shed message is held back until there is room for it, and its place is kept. So callers that repeat at once cause no
//! storm, and are served in the order of their first attempts.
//!
//! Invariants: no estimate sheds a message, only bytes that are there and a wait that has happened; an origin's first message is always kept;
//! one message may always be in work; a turn that waits for something else stops counting, so the queue never stands still.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const MIB: usize = 1 << 20;
/// How long a message should be in work.
const TURN_TARGET: Duration = Duration::from_millis(200);
/// So many bytes may always be in work: on a long line, a turn takes long although nobody is busy.
const WINDOW_BYTES_MIN: usize = 2 * MIB;
/// A turn stops counting after this time. It waits for a leader, or for a slow disk.
const TURN_MAX: Duration = Duration::from_secs(2);
/// The same for one that is not begun, because its caller takes no answers.
const BEGIN_MAX: Duration = Duration::from_millis(250);
/// While a message has waited longer than this, only [`LATE_BYTES`] may wait.
const WAIT_TARGET: Duration = Duration::from_secs(2);
const LATE_BYTES: usize = 16 * MIB;
/// A refusal is held back this long at most, and a second more for each MiB, because each repetition has to be received. The clients give an
/// attempt 5 s, and half a minute more for each MiB.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// How long the place of a refused message is kept. The clients pause for 200 ms at most.
const AWAY_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Arriving,
    Waiting {
        since: Duration,
    },
    /// `load`: the bytes in work when it was called, its own included.
    Working {
        since: Duration,
        counts_until: Duration,
        load: usize,
    },
    Draining,
    Pausing {
        until: Duration,
    },
    Away {
        until: Duration,
    },
}

#[derive(Debug)]
struct Place {
    id: u64,
    origin: usize,
    mark: u64,
    bytes: usize,
    state: State,
}

/// The places, in the order of their first arrival.
#[derive(Debug)]
pub(super) struct Queue {
    limit_bytes: usize,
    window_bytes: usize,
    places: VecDeque<Place>,
    last_id: u64,
}

impl Queue {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { limit_bytes, window_bytes: WINDOW_BYTES_MIN, places: VecDeque::new(), last_id: 0 }
    }

    /// A message begins to arrive. Returns the id of its place, and whether it is kept.
    pub(super) fn enter(&mut self, origin: usize, mark: u64, bytes: usize, now: Duration) -> (u64, bool) {
        self.forget(now);
        self.last_id += 1;
        let place = Place { id: self.last_id, origin, mark, bytes, state: State::Draining };
        let is_its =
            |old: &Place| matches!(old.state, State::Away { .. }) && (old.origin, old.mark) == (origin, mark);
        let at = self.places.iter().position(is_its).unwrap_or(self.places.len());
        match self.places.get_mut(at) {
            Some(old) => *old = place,
            None => self.places.push_back(place),
        }
        let is_kept = self.with_room(now).contains(&at);
        if is_kept {
            self.places[at].state = State::Arriving;
        }
        (self.last_id, is_kept)
    }

    /// The same for a message that is kept in any case.
    pub(super) fn enter_kept(&mut self, bytes: usize) -> u64 {
        self.last_id += 1;
        self.places.push_back(Place { id: self.last_id, origin: 0, mark: 0, bytes, state: State::Arriving });
        self.last_id
    }

    fn place_of(&mut self, id: u64) -> Option<&mut Place> {
        self.places.iter_mut().find(|place| place.id == id)
    }

    /// A message that was to be kept is shed after all.
    pub(super) fn shed(&mut self, id: u64) {
        if let Some(place) = self.place_of(id) {
            place.state = State::Draining;
        }
    }

    /// The last byte of a message has arrived.
    pub(super) fn arrived(&mut self, id: u64, now: Duration) {
        let Some(Place { state, bytes, .. }) = self.place_of(id) else { return };
        let pause = PAUSE_MAX + Duration::from_millis(*bytes as u64 * 1_000 / MIB as u64);
        match state {
            State::Arriving => *state = State::Waiting { since: now },
            State::Draining => *state = State::Pausing { until: now + pause },
            _ => {}
        }
    }

    /// The work on a message that was called begins.
    pub(super) fn begin(&mut self, id: u64, now: Duration) {
        if let Some(Place { state: State::Working { counts_until, .. }, .. }) = self.place_of(id) {
            *counts_until = now + TURN_MAX;
        }
    }

    /// A message is answered, or its caller has gone.
    pub(super) fn leave(&mut self, id: u64, now: Duration) {
        let Some(at) = self.places.iter().position(|place| place.id == id) else { return };
        match self.places[at].state {
            State::Away { .. } => return,
            State::Working { since, load, .. } => {
                let most = (self.limit_bytes / 4).max(WINDOW_BYTES_MIN);
                self.window_bytes = next_window(self.window_bytes, load, now.saturating_sub(since)).min(most);
            }
            _ => {}
        }
        self.places.remove(at);
    }

    /// Returns the places that are called now: to their turn, or to be refused.
    pub(super) fn advance(&mut self, now: Duration) -> Vec<u64> {
        self.forget(now);
        let counts =
            |place: &&Place| matches!(place.state, State::Working { counts_until, .. } if now < counts_until);
        let in_work = self.places.iter().filter(counts);
        let (mut turns, mut load) =
            in_work.fold((0, 0), |(turns, load), place| (turns + 1, load + place.bytes));
        let mut called = Vec::new();
        for place in self.places.iter_mut().filter(|place| matches!(place.state, State::Waiting { .. })) {
            (turns, load) = (turns + 1, load + place.bytes);
            if turns > 1 && load > self.window_bytes {
                break;
            }
            place.state = State::Working { since: now, counts_until: now + BEGIN_MAX, load };
            called.push(place.id);
        }
        if self.places.iter().any(|place| matches!(place.state, State::Pausing { .. })) {
            let with_room = self.with_room(now);
            for (at, place) in self.places.iter_mut().enumerate() {
                let is_due = |until| now >= until || with_room.binary_search(&at).is_ok();
                if matches!(place.state, State::Pausing { until } if is_due(until)) {
                    place.state = State::Away { until: now + AWAY_MAX };
                    called.push(place.id);
                }
            }
        }
        called
    }

    fn forget(&mut self, now: Duration) {
        self.places.retain(|place| !matches!(place.state, State::Away { until } if now >= until));
    }

    /// The positions of the shed messages that would be kept now, ascending. Each must leave room for those of its origin before it. An origin
    /// may use all room that is free, and its equal share in any case. So a caller that never finishes its messages shuts out no other.
    fn with_room(&self, now: Duration) -> Vec<usize> {
        // By origin: the bytes that are kept, and those of the shed messages so far.
        let mut origins: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
        let (mut kept, mut limit) = (0, self.limit_bytes);
        for place in &self.places {
            let own = &mut origins.entry(place.origin).or_default().0;
            if matches!(place.state, State::Arriving | State::Waiting { .. }) {
                *own += place.bytes;
                kept += place.bytes;
            }
            if matches!(place.state, State::Waiting { since } if now > since + WAIT_TARGET) {
                limit = limit.min(LATE_BYTES);
            }
        }
        let share = limit / origins.len().max(1);
        let has_room = |(_, place): &(usize, &Place)| {
            if !matches!(place.state, State::Draining | State::Pausing { .. } | State::Away { .. }) {
                return false;
            }
            let (own, shed) = origins.entry(place.origin).or_default();
            let is_first = *own + *shed == 0;
            *shed += place.bytes;
            is_first || kept + *shed <= limit || *own + *shed <= share
        };
        self.places.iter().enumerate().filter(has_room).map(|(at, _)| at).collect()
    }
}

/// The window after a turn that has taken `took` with `load` bytes in work. By Little's law, `load` bytes are finished in that time. One turn
/// moves the window only a little: a refusal is quick, and a checkpoint slow.
fn next_window(window: usize, load: usize, took: Duration) -> usize {
    let in_target = load as u128 * TURN_TARGET.as_micros() / took.as_micros().max(1);
    let in_target = usize::try_from(in_target).unwrap_or(usize::MAX).min(window.saturating_mul(2));
    (window - window / 4).saturating_add(in_target / 4).max(WINDOW_BYTES_MIN)
}

#[cfg(test)]
mod tests;
