//! The decisions of a copy. Pure: no clock, no I/O.
//!
//! Invariant: only entries that differ from the offered history are given up, and never one that is known to be committed here.

use std::time::Duration;

use tercet_storage::LogPoint;

/// The first pause after a copy that did not come about, and the longest that doubling leads to.
const BACKOFF_FIRST: Duration = Duration::from_secs(2);
const BACKOFF_LAST: Duration = Duration::from_secs(60);
/// A group replays for this many times as long as a failed copy has kept it from doing so.
const REPLAY_SHARE: u32 = 4;
/// A group without an index waits for an offer for a second per this many bytes that it would replay, and at most that long.
const OFFER_WAIT_BYTES: u64 = 4 << 20;
const OFFER_WAIT_MAX: Duration = Duration::from_secs(10);

/// How many requests for pieces a node has in flight.
pub(super) const LANES: u32 = 4;
/// By how much a piece may take longer than a round trip. Between sites it waits in the same queue as heartbeats and entries.
const QUEUE_NEAR: Duration = Duration::from_millis(250);
const QUEUE_FAR: Duration = Duration::from_millis(60);

/// How a log relates to an offered history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    /// It holds the offered state's entry.
    Holds,
    /// It is a beginning of the history, and ends here.
    Behind(Option<LogPoint>),
    /// It has entries after this one that were never committed.
    Diverges(LogPoint),
}

impl Fit {
    /// Whether the log holds the history through `index`, which is not beyond the offered state.
    pub(super) fn reaches(self, index: u64) -> bool {
        match self {
            Self::Holds => true,
            Self::Behind(last) => last.is_some_and(|last| last.index >= index),
            Self::Diverges(kept) => kept.index >= index,
        }
    }
}

/// Why a log cannot take a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Misfit {
    #[error("the offer contradicts entry {0}, which is committed here")]
    Contradicts(u64),
    #[error("the term of entry {0} is not known here")]
    Unknown(u64),
}

/// Compares a log with a history, which is the last entry of each of its terms. The log ends with `last`, is known to be committed
/// through `committed`, and has the entries that `point` gives.
pub(super) fn fit(
    history: &[LogPoint],
    (last, committed): (Option<LogPoint>, Option<u64>),
    point: impl Fn(u64) -> Option<LogPoint>,
) -> Result<Fit, Misfit> {
    let (Some(last), Some(offered)) = (last, history.last()) else { return Ok(Fit::Behind(last)) };
    let shared = |index| {
        let own = point(index).ok_or(Misfit::Unknown(index))?;
        let term = history.get(history.partition_point(|end| end.index < index)).map(|end| end.term);
        Ok((term == Some(own.term)).then_some(own))
    };
    let mut differs = last.index.min(offered.index);
    if shared(differs)?.is_some() {
        return Ok(if differs == offered.index { Fit::Holds } else { Fit::Behind(Some(last)) });
    }
    // Logs that share an entry share all before it.
    let settled = committed.unwrap_or(0).min(differs);
    let mut kept = shared(settled)?.ok_or(Misfit::Contradicts(settled))?;
    while kept.index + 1 < differs {
        let middle = kept.index.midpoint(differs);
        match shared(middle)? {
            Some(own) => kept = own,
            None => differs = middle,
        }
    }
    Ok(Fit::Diverges(kept))
}

/// A node that would make an offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) node: u64,
    /// Whether some of its files have arrived already.
    pub(super) is_begun: bool,
    /// Whether it is in another site.
    pub(super) is_far: bool,
    pub(super) leads: bool,
    pub(super) round_trip: Duration,
}

/// Puts the best source first: it spares the line between the sites, repeats no file, and spares the leader.
pub(super) fn rank(sources: &mut [Source]) {
    sources.sort_by_key(|source| {
        (source.is_far, !source.is_begun, source.leads, source.round_trip, source.node)
    });
}

/// The pause before a group tries to copy again. The last pause was `before`, and the failed attempt took `spent`.
pub(super) fn backoff(before: Duration, spent: Duration) -> Duration {
    before.saturating_mul(2).clamp(BACKOFF_FIRST, BACKOFF_LAST).max(spent.saturating_mul(REPLAY_SHARE))
}

/// How long a group without an index waits for an offer, if it would replay this many bytes. The peers may just be starting, too.
pub(super) fn offer_wait(replay_bytes: u64) -> Duration {
    Duration::from_secs(replay_bytes / OFFER_WAIT_BYTES).min(OFFER_WAIT_MAX)
}

/// How many bytes are asked for at a time. It grows while answers come promptly, and shrinks when they queue up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Window {
    bytes: usize,
    block_bytes: usize,
    queue_max: Duration,
    fastest: Duration,
}

impl Window {
    /// The smallest window. Its bounds are in proportion to a unit's block.
    pub(super) fn new(block_bytes: usize, is_far: bool) -> Self {
        let queue_max = if is_far { QUEUE_FAR } else { QUEUE_NEAR };
        let block_bytes = block_bytes.max(16);
        Self { bytes: block_bytes / 16, block_bytes, queue_max, fastest: Duration::MAX }
    }

    /// The size of the next piece, and how many of the node's lanes it takes.
    pub(super) const fn next_piece(&self) -> (usize, u32) {
        if self.bytes <= self.block_bytes { (self.bytes, LANES) } else { (self.bytes / LANES as usize, 1) }
    }

    /// A piece has arrived after `took`, which was asked for when the window was `asked`. One that ends its file shows nothing of the line's room.
    pub(super) fn on_piece(&mut self, asked: Self, bytes: usize, took: Duration) {
        self.fastest = self.fastest.min(took);
        let queued = took - self.fastest;
        if queued > self.queue_max {
            if asked.bytes <= self.block_bytes / 16 {
                // The smallest window builds no queue: the line itself has become slower.
                self.fastest = took;
            }
            self.bytes = self.bytes.min(asked.bytes / 2).max(self.block_bytes / 16);
        } else if queued <= self.queue_max / 2 && bytes >= asked.next_piece().0 {
            self.bytes =
                self.bytes.max(asked.bytes * 2).min(piece_bytes_max(self.block_bytes) * LANES as usize);
        }
    }
}

/// The largest piece of a file.
pub(super) const fn piece_bytes_max(block_bytes: usize) -> usize {
    block_bytes.saturating_mul(32)
}

/// The pause after a piece that took `took`. A source that writes entries gets a fifth of the time for itself.
pub(super) fn rest(took: Duration, is_source_busy: bool) -> Duration {
    if is_source_busy { took / 4 } else { Duration::ZERO }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(term: u64, index: u64) -> LogPoint {
        LogPoint { term, index }
    }

    #[test]
    fn only_entries_that_were_never_committed_are_given_up() {
        let history = [at(0, 0), at(1, 3), at(4, 7)];
        type Row = (&'static str, &'static [u64], Option<u64>, Result<Fit, Misfit>);
        let rows: [Row; 12] = [
            ("an empty log", &[], None, Ok(Fit::Behind(None))),
            ("the first entry", &[0], None, Ok(Fit::Behind(Some(at(0, 0))))),
            (
                "acknowledged, not known as committed",
                &[0, 1, 1, 1, 4],
                Some(1),
                Ok(Fit::Behind(Some(at(4, 4)))),
            ),
            ("all of it", &[0, 1, 1, 1, 4, 4, 4, 4], Some(2), Ok(Fit::Holds)),
            ("more than it", &[0, 1, 1, 1, 4, 4, 4, 4, 6], Some(8), Ok(Fit::Holds)),
            ("a deposed leader's entries", &[0, 1, 1, 1, 1, 1], Some(1), Ok(Fit::Diverges(at(1, 3)))),
            ("beyond the offer", &[0, 1, 1, 2, 2, 2, 2, 2, 2, 2], None, Ok(Fit::Diverges(at(1, 2)))),
            ("of a later term", &[0, 1, 1, 1, 4, 5, 5], Some(4), Ok(Fit::Diverges(at(4, 4)))),
            ("another committed entry", &[0, 1, 1, 2, 2], Some(3), Err(Misfit::Contradicts(3))),
            (
                "committed beyond the offer",
                &[0, 1, 1, 1, 4, 4, 4, 9, 9],
                Some(8),
                Err(Misfit::Contradicts(7)),
            ),
            ("another first entry", &[7, 7], None, Err(Misfit::Contradicts(0))),
            ("a lost term", &[0, 1, u64::MAX], None, Err(Misfit::Unknown(2))),
        ];
        for (what, terms, committed, expected) in rows {
            let log: Vec<LogPoint> = (0..).zip(terms).map(|(index, term)| at(*term, index)).collect();
            let point = |index| log.iter().copied().find(|own| own.index == index && own.term != u64::MAX);
            assert_eq!(fit(&history, (log.last().copied(), committed), point), expected, "{what}");
        }
    }

    #[test]
    fn a_near_follower_is_asked_first() {
        let source = |node, is_far, is_begun, leads, ms| Source {
            node,
            is_begun,
            is_far,
            leads,
            round_trip: Duration::from_millis(ms),
        };
        let mut sources = [
            source(6, true, false, false, 1),
            source(5, true, true, false, 30),
            source(4, false, false, true, 1),
            source(3, false, false, false, 3),
            source(2, false, false, false, 2),
            source(1, false, true, true, 9),
        ];
        rank(&mut sources);
        assert_eq!(sources.map(|source| source.node), [1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn failed_copies_leave_most_of_the_time_to_the_replay() {
        let s = Duration::from_secs;
        for (before, spent, expected) in [(0, 0, 2), (2, 0, 4), (40, 1, 60), (2, 60, 240), (240, 0, 60)] {
            assert_eq!(backoff(s(before), s(spent)), s(expected), "{before} {spent}");
        }
        assert_eq!([100, 12 << 20, 1 << 40].map(offer_wait), [s(0), s(3), s(10)]);
    }

    #[test]
    fn the_window_grows_again_on_a_line_that_has_become_longer() {
        let mut window = Window::new(64 << 10, true);
        for round_trip_ms in [30, 200] {
            for _ in 0..50 {
                window.on_piece(window, window.next_piece().0, Duration::from_millis(round_trip_ms));
            }
            assert_eq!(window.next_piece(), (2 << 20, 1), "{round_trip_ms} ms");
        }
    }

    #[test]
    fn the_window_fills_a_fast_line_and_leaves_a_thin_one_to_the_heartbeats() {
        let settle = |bytes_per_second: f64| {
            let mut window = Window::new(64 << 10, true);
            let queue = |window: &Window| Duration::from_secs_f64(window.bytes as f64 / bytes_per_second);
            let mut longest = Duration::ZERO;
            for _ in 0..50 {
                longest = longest.max(queue(&window));
                let asked = window;
                for bytes in [1, asked.next_piece().0, asked.next_piece().0] {
                    window.on_piece(asked, bytes, Duration::from_millis(30) + queue(&asked));
                }
            }
            (window.next_piece(), longest)
        };
        assert_eq!(settle(1e9).0, (2 << 20, 1));
        let ((bytes, lanes), longest) = settle(250e3);
        assert!(bytes <= 16 << 10 && lanes == LANES && longest <= 2 * QUEUE_FAR, "{bytes} {longest:?}");
        assert_eq!(rest(Duration::from_millis(8), true), Duration::from_millis(2));
        assert_eq!(rest(Duration::from_millis(8), false), Duration::ZERO);
    }
}
