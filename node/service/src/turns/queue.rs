//! Decides whether an append begins, waits or is refused, and whose turn is next. Pure: the time is an argument.
//!
//! As many bytes are in work as the node has lately finished within [`TURN_TARGET`]: the window. The others wait in lines, one for each
//! connection and order of size, and the lines get equal shares of the window (self-clocked fair queueing, Golestani 1994). A message is
//! refused if it is expected to take more than half of the time that its caller has left.
//!
//! Invariants: a node with little in work refuses nothing; no estimate refuses a message without a deadline; a line with little in work waits
//! for no other; a turn that waits for something else stops counting, so the queue never stands still.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a message should be in work.
const TURN_TARGET: Duration = Duration::from_millis(200);
/// So many bytes may always be in work: on a slow disk, a turn takes long although nobody is busy.
const WINDOW_MIN: u64 = 256 << 10;
/// What a message costs besides its bytes.
const MESSAGE_COST: u64 = 256;
/// A line with no more than this in work is light: a few single payments.
const LIGHT: u64 = 8 << 10;
/// With less than this in work, the time of a turn says nothing about the load.
const BUSY: u64 = 32 << 10;
/// A turn stops counting after this time. It waits for a leader, or for a slow disk.
const TURN_MAX: Duration = Duration::from_secs(2);
/// The same for one that is not begun, because its caller takes no answers.
const BEGIN_MAX: Duration = Duration::from_millis(250);
/// A connection carries 256 calls. From so many on, more may wait in the client, which may not take that off their deadlines.
const CALLS_FULL: u64 = 224;
/// Below so many, nothing waits in the client any more. Refusals take CPU from the appends, so they end soon.
const CALLS_DRAINED: u64 = 196;

/// A connection, and an order of size.
type LineId = (usize, u32);

/// A message that asks for a turn.
#[derive(Debug, Clone, Copy)]
pub struct Message {
    /// The connection that it came through.
    pub connection: usize,
    /// Its size.
    pub bytes: usize,
    /// How much longer its caller waits. None: as long as it takes.
    pub patience: Option<Duration>,
    /// Whether it is a call of its own, and not part of a stream.
    pub is_call: bool,
}

/// What becomes of a message. The numbers are those of places.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Begins(u64),
    /// If it is not called by this time, it is too late.
    Waits(u64, Option<Duration>),
    /// It would take so long.
    TooLate(Duration),
    /// Too many bytes wait.
    Full,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Waiting {
        tag: u64,
    },
    Working(Turn),
    /// It is in work, and does not count any more.
    Aside,
}

#[derive(Debug, Clone, Copy)]
struct Turn {
    since: Duration,
    counts_until: Duration,
    /// The cost in work when it was called, its own included.
    load: u64,
    is_light: bool,
    /// The part of its time that is not work. None: it is not begun.
    travel: Option<Duration>,
}

#[derive(Debug)]
struct Place {
    line: LineId,
    cost: u64,
    is_call: bool,
    state: State,
}

#[derive(Debug, Default)]
struct Line {
    /// The cost of its messages that wait or count.
    cost: u64,
    waiting: u64,
    last_tag: u64,
    calls: u64,
    full_since: Option<Duration>,
}

/// The messages that wait or are in work.
#[derive(Debug, Default)]
pub(super) struct Queue {
    limit_bytes: u64,
    round_trip: Duration,
    window: u64,
    /// How long a turn has lately taken, and when that was last measured.
    turn_time: (Duration, Duration),
    places: BTreeMap<u64, Place>,
    lines: BTreeMap<LineId, Line>,
    /// The places that wait, by their tags: how much each line will have been served when the message is.
    waiting: BTreeSet<(u64, u64)>,
    waiting_cost: u64,
    waiting_lines: u64,
    served_tag: u64,
    /// The places in work, by the time at which they stop counting.
    working: BTreeSet<(Duration, u64)>,
    /// The cost in work that has taken room in the window, and that of light lines, which have as much room again.
    load: u64,
    light_load: u64,
    last_id: u64,
}

impl Queue {
    /// `round_trip` is the longest one between two nodes.
    pub(super) fn new(limit_bytes: u64, round_trip: Duration) -> Self {
        Self { limit_bytes, round_trip, window: WINDOW_MIN, ..Self::default() }
    }

    /// A message has arrived.
    pub(super) fn enter(&mut self, message: Message, now: Duration) -> Verdict {
        let Message { connection, bytes, patience, is_call } = message;
        let (line, cost) = ((connection, bytes.max(1).ilog2() / 3), bytes as u64 + MESSAGE_COST);
        let own = self.lines.get(&line);
        let is_light = own.map_or(0, |own| own.cost) + cost <= LIGHT
            && own.is_none_or(|own| own.waiting == 0)
            && self.light_load < self.window;
        let waits = !is_light && (self.load >= self.window || !self.waiting.is_empty());
        let turn_time = self.turn_time(now);
        let expected = if waits { turn_time + self.wait(own, cost, now) } else { turn_time };
        if (waits || self.load + self.light_load >= BUSY) && patience.is_some_and(|left| expected > left / 2)
        {
            return Verdict::TooLate(expected);
        }
        // Large messages have their own bound. This one leaves as much again for the others.
        if waits && self.waiting_cost > self.limit_bytes.saturating_mul(2) {
            return Verdict::Full;
        }
        self.last_id += 1;
        let (id, own) = (self.last_id, self.lines.entry(line).or_default());
        own.cost += cost;
        own.calls += u64::from(is_call);
        if !waits {
            own.full_since = None;
            let state = self.start(id, cost, is_light, now);
            self.places.insert(id, Place { line, cost, is_call, state });
            return Verdict::Begins(id);
        }
        if own.calls >= CALLS_FULL {
            own.full_since.get_or_insert(now);
        }
        own.last_tag = own.last_tag.max(self.served_tag) + cost;
        self.waiting_lines += u64::from(own.waiting == 0);
        own.waiting += cost;
        self.waiting_cost += cost;
        self.waiting.insert((own.last_tag, id));
        self.places.insert(id, Place { line, cost, is_call, state: State::Waiting { tag: own.last_tag } });
        let latest = |left: Duration| now.saturating_add(left.saturating_sub((2 * turn_time).max(left / 4)));
        Verdict::Waits(id, patience.map(latest))
    }

    fn turn_time(&self, now: Duration) -> Duration {
        let (time, measured) = self.turn_time;
        if now.saturating_sub(measured) <= 2 * TURN_MAX { time } else { Duration::ZERO }
    }

    /// How long a message would wait in its line, and may have waited in its client. All that is in work is finished in the time of a turn.
    fn wait(&self, own: Option<&Line>, cost: u64, now: Duration) -> Duration {
        let own_waiting = own.map_or(0, |own| own.waiting);
        let ahead = self.waiting_cost.min((own_waiting + cost).saturating_mul(self.waiting_lines));
        let unseen = own.and_then(|own| own.full_since).map_or(Duration::ZERO, |at| now.saturating_sub(at));
        unseen + scaled(self.turn_time(now), ahead, self.load.max(self.window))
    }

    fn start(&mut self, id: u64, cost: u64, is_light: bool, now: Duration) -> State {
        *if is_light { &mut self.light_load } else { &mut self.load } += cost;
        let (counts_until, load) = (now + BEGIN_MAX, self.load + self.light_load);
        self.working.insert((counts_until, id));
        State::Working(Turn { since: now, counts_until, load, is_light, travel: None })
    }

    /// The work on a message begins. False: it is not called yet.
    pub(super) fn begin(&mut self, id: u64, now: Duration) -> bool {
        self.count(id, now + TURN_MAX, Duration::ZERO);
        !matches!(self.places.get(&id), Some(Place { state: State::Waiting { .. }, .. }))
    }

    /// The end of a message's work cannot be told from its wait for the remote site. So it counts only for as long as work should take, with
    /// a second for each MiB, and two round trips are not measured: one to the leader or for the message before, and its own.
    pub(super) fn travels(&mut self, id: u64, now: Duration) {
        let Some(place) = self.places.get(&id) else { return };
        let (travel, for_bytes) = (2 * self.round_trip, scaled(Duration::from_secs(1), place.cost, 1 << 20));
        self.count(id, now + (2 * TURN_TARGET + for_bytes).min(TURN_MAX) + travel, travel);
    }

    fn count(&mut self, id: u64, until: Duration, travel: Duration) {
        if let Some(Place { state: State::Working(turn), .. }) = self.places.get_mut(&id) {
            self.working.remove(&(turn.counts_until, id));
            self.working.insert((until, id));
            (turn.counts_until, turn.travel) = (until, Some(travel));
        }
    }

    /// A message is answered or refused, or its caller has gone.
    pub(super) fn leave(&mut self, id: u64, now: Duration) {
        self.set_aside(id, now);
        self.places.remove(&id);
    }

    /// Takes a place out of all counts.
    fn set_aside(&mut self, id: u64, now: Duration) {
        let Some(place) = self.places.get_mut(&id) else { return };
        let (line, cost, is_call) = (place.line, place.cost, place.is_call);
        match std::mem::replace(&mut place.state, State::Aside) {
            State::Aside => return,
            State::Waiting { tag } => self.end_wait((tag, id), line, cost),
            State::Working(turn) => {
                self.working.remove(&(turn.counts_until, id));
                *if turn.is_light { &mut self.light_load } else { &mut self.load } -= cost;
                if let Some(travel) = turn.travel {
                    let took = now.min(turn.counts_until).saturating_sub(turn.since + travel);
                    self.measure(cost, turn.load, took, now);
                }
            }
        }
        let Some(own) = self.lines.get_mut(&line) else { return };
        own.cost -= cost;
        own.calls -= u64::from(is_call);
        own.full_since.take_if(|_| own.calls < CALLS_DRAINED);
        if own.cost == 0 {
            self.lines.remove(&line);
        }
    }

    fn end_wait(&mut self, key: (u64, u64), line: LineId, cost: u64) {
        self.waiting.remove(&key);
        self.waiting_cost -= cost;
        let Some(own) = self.lines.get_mut(&line) else { return };
        own.waiting -= cost;
        if own.waiting == 0 {
            self.waiting_lines -= 1;
            own.last_tag = 0;
        }
    }

    /// A turn has taken `took` with `load` in work. It counts by its share, and never much: a refusal is quick, and a checkpoint slow.
    fn measure(&mut self, cost: u64, load: u64, took: Duration, now: Duration) {
        let (before, whole) = (self.turn_time(now), load.max(4 * cost));
        self.turn_time = (scaled(before, whole - cost, whole) + scaled(took, cost, whole), now);
        let most = (self.limit_bytes / 4).max(WINDOW_MIN);
        self.window = next_window(self.window, cost, load, took).clamp(WINDOW_MIN, most);
    }

    /// Returns the places that are called now.
    pub(super) fn advance(&mut self, now: Duration) -> Vec<u64> {
        while let Some(&(_, id)) = self.working.first().filter(|(until, _)| now >= *until) {
            self.set_aside(id, now);
        }
        let mut called = Vec::new();
        while let Some(&(tag, id)) = self.waiting.first().filter(|_| self.load < self.window) {
            let Some(&Place { line, cost, is_call, .. }) = self.places.get(&id) else { break };
            self.end_wait((tag, id), line, cost);
            self.served_tag = tag;
            let state = self.start(id, cost, false, now);
            self.places.insert(id, Place { line, cost, is_call, state });
            called.push(id);
        }
        called
    }
}

/// `time` × `part` / `whole`.
fn scaled(time: Duration, part: u64, whole: u64) -> Duration {
    let nanos = time.as_nanos() * u128::from(part) / u128::from(whole.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// The window after a turn of this `cost`. By Little's law, `load` is finished in the time that the turn `took`. A quick turn of an idle node
/// does not narrow the window.
fn next_window(window: u64, cost: u64, load: u64, took: Duration) -> u64 {
    let (window, cost) = (u128::from(window), u128::from(cost));
    let in_target = u128::from(load) * TURN_TARGET.as_micros() / took.as_micros().max(1);
    let aim = if took <= TURN_TARGET { in_target.clamp(window, 2 * window) } else { in_target.min(window) };
    let whole = (2 * window).max(4 * cost);
    u64::try_from((window * (whole - cost) + aim * cost) / whole).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
