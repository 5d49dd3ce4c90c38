//! Decides which large messages are kept until their turn, and which are read and dropped. Pure: the time is an argument.
//!
//! ```text
//! shed:  Draining --> Pausing --> Away --the same message comes again--> Kept or Draining, in the same place
//! ```
//!
//! The refusal of a shed message is held back until there is room for it, and its place is kept. So callers that repeat at once cause no
//! storm, and are served in the order of their first attempts.
//!
//! Invariants: only bytes that are there shed a message; an origin's first message is always kept.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const MIB: usize = 1 << 20;
/// A refusal is held back this long at most, and a second more for each MiB, because each repetition has to be received. The clients give an
/// attempt 5 s, and half a minute more for each MiB.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Nor is it held back for more than this part of the time that its caller has left.
const PATIENCE_PARTS: u32 = 8;
/// How long the place of a refused message is kept. The clients pause for 200 ms at most.
const AWAY_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Kept,
    Draining,
    Pausing { until: Duration },
    Away { until: Duration },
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
pub(super) struct Memory {
    limit_bytes: usize,
    places: VecDeque<Place>,
    last_id: u64,
}

impl Memory {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { limit_bytes, places: VecDeque::new(), last_id: 0 }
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
        let is_kept = self.with_room().contains(&at);
        if is_kept {
            self.places[at].state = State::Kept;
        }
        (self.last_id, is_kept)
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

    /// The last byte of a shed message has arrived.
    pub(super) fn drained(&mut self, id: u64, patience: Option<Duration>, now: Duration) {
        let Some(Place { state, bytes, .. }) = self.place_of(id) else { return };
        let pause = PAUSE_MAX + Duration::from_millis(*bytes as u64 * 1_000 / MIB as u64);
        let pause = patience.map_or(pause, |left| pause.min(left / PATIENCE_PARTS));
        *state = State::Pausing { until: now + pause };
    }

    /// A message has its turn or is refused, or its caller has gone.
    pub(super) fn leave(&mut self, id: u64) {
        self.places.retain(|place| place.id != id || matches!(place.state, State::Away { .. }));
    }

    /// Returns the places that are refused now.
    pub(super) fn advance(&mut self, now: Duration) -> Vec<u64> {
        self.forget(now);
        let mut called = Vec::new();
        if self.places.iter().any(|place| matches!(place.state, State::Pausing { .. })) {
            let with_room = self.with_room();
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
    fn with_room(&self) -> Vec<usize> {
        // By origin: the bytes that are kept, and those of the shed messages so far.
        let mut origins: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
        let (mut kept, limit) = (0, self.limit_bytes);
        for place in &self.places {
            let own = &mut origins.entry(place.origin).or_default().0;
            if place.state == State::Kept {
                *own += place.bytes;
                kept += place.bytes;
            }
        }
        let share = limit / origins.len().max(1);
        let has_room = |(_, place): &(usize, &Place)| {
            if place.state == State::Kept {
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

#[cfg(test)]
mod tests;
