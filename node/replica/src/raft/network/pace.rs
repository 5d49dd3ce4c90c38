//! Limits how many bytes are in flight to a peer, so that the messages behind them never wait long.
//!
//! A line holds as many bytes as it carries in one round trip. Everything beyond that waits in a queue, and heartbeats and votes
//! wait behind it. So this module keeps the queue that it causes near a target, like LEDBAT (RFC 6817). Each answer shows how long
//! its bytes took. The lowest recent time is taken as the line's own, and the window is the number of bytes that would have taken
//! the line's own time plus the target.
//!
//! ```text
//! fits = bytes in flight when it was sent x (least + target) / time that it took
//! ```
//!
//! Invariants: `fits` never exceeds what the line carries in `least + target`, whatever was measured, so the window may grow to it
//! at once; late answers shrink the window, but never below [`WINDOW_MIN`]; the peer's own processing time does not count.

use std::time::Duration;

use tokio::time::Instant;

/// The target for the queue that we cause, or half a round trip if that is longer. Heartbeats may take two round trips, and at
/// least 60 ms.
const QUEUE: Duration = Duration::from_millis(40);
/// The first window: a quarter of a second on a line of 64 kB/s. On a fast line the first answer widens it.
const WINDOW_FIRST: usize = 16 << 10;
const WINDOW_MIN: usize = 2 << 10;
const LITTLE: usize = 2 * WINDOW_MIN;
/// No request of a follower's ordinary traffic is larger than this.
const WINDOW_MAX: usize = 8 << 20;
/// The window falls back to this size if no answer in two periods has shown that more fits: the line may have changed.
const UNPROVEN_MAX: usize = 256 << 10;
/// This many pieces fill the window.
const PIECES: usize = 8;
/// A smaller piece would be mostly headers.
const PIECE_MIN: usize = 1 << 10;
/// `least` covers this period and the one before. A period also lasts at least this many round trips, because its end may cost two.
const PERIOD: Duration = Duration::from_secs(5);
const PERIOD_ROUND_TRIPS: u32 = 32;
/// An answer that takes this many times the allowed time means that the window is far too large, not that a machine is busy.
const FAR_TOO_LATE: u32 = 4;

/// The measurements of one period.
#[derive(Debug, Clone, Copy)]
struct Seen {
    least: Duration,
    fits: usize,
    /// Whether there was more to send than the window allowed.
    is_full: bool,
}

impl Seen {
    const NOTHING: Self = Self { least: Duration::MAX, fits: 0, is_full: false };
}

/// The window of one stream.
#[derive(Debug)]
pub(super) struct Pace {
    window: usize,
    now: Seen,
    before: Seen,
    period_ends: Instant,
    /// Number of answers in this round, and the best result among them.
    round: (usize, usize),
    /// Set while the window is closed to measure the line without our own queue: since when, and the window before. It opens again
    /// with the answer to a message that was sent after that.
    drains: Option<(Instant, usize)>,
    /// How long the newest answer took.
    took: Duration,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            window: WINDOW_FIRST,
            now: Seen::NOTHING,
            before: Seen::NOTHING,
            period_ends: now + PERIOD,
            round: (0, 0),
            drains: None,
            took: Duration::ZERO,
        }
    }

    /// Another piece may be sent while fewer bytes than this are in flight.
    pub(super) const fn window(&self) -> usize {
        self.window
    }

    /// The size of the pieces of a request that does not fit.
    pub(super) const fn piece(&self) -> usize {
        let piece = self.window.div_ceil(PIECES);
        if piece < PIECE_MIN { PIECE_MIN } else { piece }
    }

    /// Whether the line limits the throughput, rather than the amount of data to send.
    pub(super) const fn is_thin(&self) -> bool {
        self.window < UNPROVEN_MAX
    }

    /// How long the newest answer took.
    pub(super) const fn took(&self) -> Duration {
        self.took
    }

    /// Processes an answer that came after `took`, without the peer's own processing time. `flight` is the number of bytes in
    /// flight right after its request was sent.
    pub(super) fn answered(&mut self, flight: usize, took: Duration, now: Instant) {
        let took = took.max(Duration::from_micros(1));
        self.took = took;
        if let Some((since, window)) = self.drains {
            if now.checked_sub(took).is_none_or(|sent| sent < since) {
                return;
            }
            // Only half of the former window: all of it at once would cause a queue again.
            (self.drains, self.window) = (None, window / 2);
        } else {
            self.now.is_full |= flight >= self.window;
        }
        self.now.least = self.now.least.min(took);
        let allowed = match self.allowed() {
            allowed if took > allowed && flight <= LITTLE => {
                // So few bytes cause no queue: the line itself has become slower.
                (self.now.least, self.before.least) = (took, Duration::MAX);
                self.allowed()
            }
            allowed => allowed,
        };
        let fits = times(flight, allowed, took);
        self.now.fits = self.now.fits.max(fits);
        if took > allowed * FAR_TOO_LATE {
            self.window = self.window.min(fits);
        } else {
            self.window = self.window.max(fits);
            self.judge_round(if took > allowed { fits } else { self.window });
        }
        if now >= self.period_ends {
            self.turn(now);
        }
        self.window = self.window.clamp(WINDOW_MIN, WINDOW_MAX);
    }

    /// The allowed time for an answer: the line's own time plus our queue.
    fn allowed(&self) -> Duration {
        let least = self.now.least.min(self.before.least);
        least + QUEUE.max(least / 2)
    }

    /// A queue delays all answers, a busy machine only some of them. So the best answer of a round decides.
    fn judge_round(&mut self, fits: usize) {
        let (answers, best) = self.round;
        self.round = (answers + 1, best.max(fits));
        if answers + 1 >= PIECES {
            self.window = self.window.min(self.round.1);
            self.round = (0, 0);
        }
    }

    /// No answer has come for too long.
    pub(super) fn stalled(&mut self) {
        (self.window, self.drains) = (WINDOW_MIN, None);
    }

    fn turn(&mut self, now: Instant) {
        self.window = self.window.min(self.now.fits.max(self.before.fits).max(UNPROVEN_MAX));
        self.before = self.now;
        if self.now.is_full {
            // Our own queue has been on the line all the time, so the line's own time is unknown. The next answers will show it.
            self.before.least = Duration::MAX;
            self.drains = Some((now, self.window));
            self.window = WINDOW_MIN;
        }
        self.period_ends = now + PERIOD.max(self.now.least.saturating_mul(PERIOD_ROUND_TRIPS));
        self.now = Seen::NOTHING;
    }
}

/// `bytes * numerator / denominator`
fn times(bytes: usize, numerator: Duration, denominator: Duration) -> usize {
    let product = bytes as u128 * numerator.as_micros() / denominator.as_micros().max(1);
    usize::try_from(product).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// A simulated line with one queue, and a sender that always has more data.
    struct Line {
        bytes_per_second: u64,
        round_trip: Duration,
        free_at: Instant,
        /// Answers are delayed by up to this many milliseconds, as if both machines had other work.
        noise_ms: u64,
        random: u64,
    }

    impl Line {
        fn new(bytes_per_second: u64, round_trip_ms: u64, free_at: Instant) -> Self {
            let round_trip = ms(round_trip_ms);
            Self { bytes_per_second, round_trip, free_at, noise_ms: 0, random: 1 }
        }

        fn late(&mut self) -> Duration {
            self.random =
                self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            ms((self.random >> 33) % (self.noise_ms + 1))
        }
    }

    /// The result of a run.
    #[derive(Debug)]
    struct Run {
        bytes: usize,
        /// The longest time that a heartbeat would have waited in the queue, in the last tenth of the run.
        queue: Duration,
    }

    impl Line {
        /// Sends as much as the window allows for the given time.
        fn run(&mut self, pace: &mut Pace, begin: Instant, lasts: Duration) -> Run {
            let (mut now, end) = (begin, begin + lasts);
            let mut flight: VecDeque<(Instant, Instant, usize, usize)> = VecDeque::new();
            let (mut in_flight, mut run) = (0, Run { bytes: 0, queue: Duration::ZERO });
            while now < end {
                while in_flight < pace.window() {
                    let bytes = pace.piece();
                    let takes = Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.bytes_per_second);
                    self.free_at = self.free_at.max(now) + takes;
                    in_flight += bytes;
                    let answered = self.free_at + self.round_trip + self.late();
                    let before = flight.back().map_or(answered, |(before, ..)| *before);
                    flight.push_back((answered.max(before), now, bytes, in_flight));
                }
                if end - now < lasts / 10 {
                    run.queue = run.queue.max(self.free_at.saturating_duration_since(now));
                }
                let Some((answered, sent, bytes, then)) = flight.pop_front() else { break };
                now = answered;
                (in_flight, run.bytes) = (in_flight - bytes, run.bytes + bytes);
                pace.answered(then, now - sent, now);
            }
            run
        }
    }

    #[test]
    fn every_line_is_filled_and_no_queue_is_long() {
        for (bytes_per_second, rtt_ms) in
            [(64_000, 30), (64_000, 300), (500_000, 1), (500_000, 30), (1_000_000, 300), (10_000_000, 30)]
        {
            let begin = Instant::now();
            let mut line = Line::new(bytes_per_second, rtt_ms, begin);
            let mut pace = Pace::new(begin);
            // The first message is small, like a leader's first entry.
            pace.answered(
                300,
                ms(rtt_ms) + Duration::from_secs(300) / u32::try_from(bytes_per_second).unwrap(),
                begin,
            );
            let run = line.run(&mut pace, begin, Duration::from_secs(60));
            let carries = usize::try_from(bytes_per_second * 60).unwrap();
            let what =
                format!("{bytes_per_second} B/s, {rtt_ms} ms: {} of {carries}, {:?}", run.bytes, run.queue);
            assert!(run.bytes > carries / 10 * 8, "{what}");
            assert!(run.queue < QUEUE.max(ms(rtt_ms / 2)) * 5 / 2, "{what}");
        }
    }

    #[test]
    fn on_a_fast_line_the_first_answers_make_room_for_everything() {
        let begin = Instant::now();
        let mut pace = Pace::new(begin);
        pace.answered(300, Duration::from_micros(300), begin);
        pace.answered(pace.window(), Duration::from_micros(500), begin);
        assert!(pace.window() >= 1 << 20, "{pace:?}");
        // One answer that is late because of a busy machine does not shrink the window.
        pace.answered(2_000, ms(90), begin);
        assert!(pace.window() >= 1 << 20, "{pace:?}");
    }

    /// The traffic moves to a spare line with a hundredth of the rate.
    #[test]
    fn a_line_that_becomes_thin_is_noticed_by_the_first_answer() {
        let begin = Instant::now();
        let mut pace = Pace::new(begin);
        let mut line = Line::new(50_000_000, 30, begin);
        line.run(&mut pace, begin, Duration::from_secs(3));
        assert!(pace.window() > 1 << 20, "{pace:?}");
        pace.answered(1 << 20, ms(2_030), begin + Duration::from_secs(6));
        assert!(pace.window() < 64 << 10, "{pace:?}");
    }

    #[test]
    fn what_has_not_been_used_for_long_is_not_relied_upon() {
        let begin = Instant::now();
        let mut pace = Pace::new(begin);
        pace.answered(1 << 20, ms(31), begin);
        assert!(pace.window() > 1 << 20);
        for second in 1..40 {
            pace.answered(300, ms(30), begin + Duration::from_secs(second));
        }
        assert_eq!(pace.window(), UNPROVEN_MAX);
    }

    /// Regression: each late answer shrank the window a little, and half of the line stayed unused.
    #[test]
    fn busy_machines_use_the_line_none_the_less() {
        for noise_ms in [20, 50, 80] {
            let begin = Instant::now();
            let mut pace = Pace::new(begin);
            let mut line = Line { noise_ms, ..Line::new(500_000, 30, begin) };
            let run = line.run(&mut pace, begin, Duration::from_secs(30));
            assert!(run.bytes > 13_000_000 && run.queue < ms(200), "{noise_ms} ms: {run:?}");
        }
    }

    /// Regression: all answers took longer than ever before, so the line seemed to be full. Only a third of it was used until the
    /// old time was forgotten.
    #[test]
    fn a_longer_way_is_learnt() {
        let begin = Instant::now();
        let mut pace = Pace::new(begin);
        let mut line = Line::new(500_000, 30, begin);
        line.run(&mut pace, begin, Duration::from_secs(15));
        line.round_trip = ms(200);
        let begin = begin + Duration::from_secs(15);
        let run = line.run(&mut pace, begin, Duration::from_secs(10));
        assert!(run.bytes > 3_500_000, "{} {pace:?}", run.bytes);
    }
}
