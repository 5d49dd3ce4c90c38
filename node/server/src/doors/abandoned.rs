//! Limits how many calls a caller may abandon, that is, open and reset, or give up before the answer has ended.
//!
//! A call costs a node its headers, a task and a place before it is known whether the caller wants an answer. A caller that opens
//! calls only to reset them causes this work for nothing, and no other limit stops it: a finished call frees its place. So each
//! connection and each origin has an allowance. If a connection has exceeded both, it is not read until the allowance has
//! recovered. Its calls in work continue.
//!
//! Invariants: a caller that abandons nothing never waits, whatever others at its address do; the length of a pause is bounded, so
//! that a client whose calls have all timed out at once is not mistaken for a dead one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Longest pause of a connection. It is bounded because both ends use keep-alive pings.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How many calls may be abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// At once.
    pub burst: u32,
    /// In the long run.
    pub per_second: u32,
}

/// The used part of an [`Allowance`], stored as the time at which all of it is free again, in microseconds of the door's clock (the
/// generic cell rate algorithm, ITU-T I.371).
#[derive(Default)]
pub(super) struct Used(AtomicU64);

impl Allowance {
    /// The cost of one call, in microseconds.
    fn cost(self) -> u64 {
        1_000_000 / u64::from(self.per_second.max(1))
    }

    /// The cost that may be used at once, in microseconds.
    fn room(self) -> u64 {
        self.cost() * u64::from(self.burst)
    }
}

impl Used {
    /// The initial state of a new connection: its whole allowance is free, or none of it while its origin has exceeded its own.
    /// Otherwise a flooding caller would only have to reconnect.
    pub(super) fn of_new(own: Allowance, origin: (&Self, Allowance), now: Duration) -> Self {
        let begins_with =
            if origin.0.is_up(origin.1, || now) { micros(now).saturating_add(own.room()) } else { 0 };
        Self(AtomicU64::new(begins_with))
    }

    /// Whether everything that may be used at once is used. Reads the clock only if anything was ever used.
    pub(super) fn is_up(&self, allowance: Allowance, now: impl FnOnce() -> Duration) -> bool {
        let free_at = self.0.load(Ordering::Relaxed);
        free_at > 0 && free_at >= micros(now()).saturating_add(allowance.room())
    }

    /// Counts one more call at `now`. Returns by how much the allowance is exceeded.
    pub(super) fn count(&self, allowance: Allowance, now: Duration) -> Duration {
        let now = micros(now);
        let next = |free_at: u64| free_at.max(now).saturating_add(allowance.cost());
        let before = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |free_at| Some(next(free_at)));
        let free_at = next(before.unwrap_or_else(|unchanged| unchanged));
        Duration::from_micros((free_at - now).saturating_sub(allowance.room()))
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The time until which a connection is not read.
#[derive(Default)]
pub(super) struct Pause(AtomicU64);

impl Pause {
    /// Counts a call that was abandoned at `now`. A pause requires that both the connection and its origin have exceeded their
    /// allowances. Returns true if a pause begins.
    pub(super) fn abandoned(
        &self,
        own: (&Used, Allowance),
        origin: (&Used, Allowance),
        now: Duration,
    ) -> bool {
        let beyond = own.0.count(own.1, now).min(origin.0.count(origin.1, now)).min(PAUSE_MAX);
        beyond > Duration::ZERO && self.0.fetch_max(micros(now + beyond), Ordering::Relaxed) <= micros(now)
    }

    /// The rest of the pause at `now()`. Reads the clock only if there was a pause.
    pub(super) fn left(&self, now: impl FnOnce() -> Duration) -> Option<Duration> {
        let until = self.0.load(Ordering::Relaxed);
        if until == 0 {
            return None;
        }
        let left = Duration::from_micros(until).saturating_sub(now());
        (left > Duration::ZERO).then_some(left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Allowance = Allowance { burst: 10, per_second: 100 };
    const ORIGIN: Allowance = Allowance { burst: 20, per_second: 1_000 };

    fn left(pause: &Pause, now_ms: u64) -> u128 {
        pause.left(|| Duration::from_millis(now_ms)).map_or(0, |left| left.as_millis())
    }

    /// Regression: two connections that opened and reset calls as fast as they could reduced everybody's appends by a third.
    #[test]
    fn who_resets_calls_without_end_is_read_no_faster_than_allowed() {
        let (own, origin, pause) = (Used::default(), Used::default(), Pause::default());
        let (mut now_ms, mut abandoned) = (0, 0);
        while now_ms < 60_000 {
            // One read returns fifty calls.
            for _ in 0..50 {
                pause.abandoned((&own, OWN), (&origin, ORIGIN), Duration::from_millis(now_ms));
                abandoned += 1;
            }
            now_ms += 1 + u64::try_from(left(&pause, now_ms)).expect("small");
        }
        // The origin has no other caller, so this one may use the whole allowance of the origin.
        assert!((59_000..61_000).contains(&abandoned), "{abandoned} in a minute at 1,000 a second");
    }

    #[test]
    fn a_neighbour_that_abandons_little_does_not_wait_for_a_flood() {
        let (flood, neighbour, origin) = (Used::default(), Used::default(), Used::default());
        let (pause, other) = (Pause::default(), Pause::default());
        for _ in 0..100_000 {
            pause.abandoned((&flood, OWN), (&origin, ORIGIN), Duration::ZERO);
        }
        assert_eq!(left(&pause, 0), PAUSE_MAX.as_millis(), "bounded");
        for _ in 0..OWN.burst {
            assert!(!other.abandoned((&neighbour, OWN), (&origin, ORIGIN), Duration::ZERO));
        }
        assert_eq!(left(&other, 0), 0);
    }

    #[test]
    fn a_flood_gains_nothing_by_dialling_again() {
        let (origin, mut abandoned) = (Used::default(), 0);
        for dialled_ms in 0..10_000 {
            let now = Duration::from_millis(dialled_ms);
            let (own, pause) = (Used::of_new(OWN, (&origin, ORIGIN), now), Pause::default());
            while left(&pause, dialled_ms) == 0 {
                pause.abandoned((&own, OWN), (&origin, ORIGIN), now);
                abandoned += 1;
            }
        }
        assert!(abandoned < 12_000, "{abandoned} by 10,000 connections in 10 s");
    }

    #[test]
    fn a_pause_begins_once() {
        let (own, origin, pause) = (Used::default(), Used::default(), Pause::default());
        let abandon = |now_ms| pause.abandoned((&own, OWN), (&origin, ORIGIN), Duration::from_millis(now_ms));
        let begun = (0..50).filter(|_| abandon(1)).count();
        assert_eq!(begun, 1);
        assert!(!abandon(10_000), "all is free again");
    }
}
