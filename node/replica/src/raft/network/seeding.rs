//! Limits the leader's effort for a node that has no vote and is far behind.
//!
//! A new node applies the log as fast as it is sent. On machines that are busy with appends, this slows the appends down. So the
//! leader alternates: it sends for a while, then pauses for as long. It pauses only if the node has caught up a little since the
//! last pause. While appends arrive faster than the node learns them, it is served like any other. The sending time includes the
//! node's own work: it answers one request after the other, each when it has applied the entries.
//!
//! The distance is measured in bytes. One entry of a batch can be a thousand times as much work as a lone append, so by a count of
//! entries a node that learns batches would seem to fall behind.
//!
//! Invariant: between two pauses the missing part of the log has shrunk by a fixed fraction. So the node catches up whatever is
//! appended, if it can at all.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

/// A pause is due when the number of missing bytes has shrunk by 1/`PART`.
const PART: u64 = 256;
/// A node that lacks fewer bytes than this is served like any other.
const LITTLE_BYTES: u64 = 64 << 10;
/// The length of a pause, as a multiple of the time worked before it.
const RESTS: u32 = 1;
/// The longest pause. During a pause the node learns of commits only from heartbeats.
const REST_MAX: Duration = Duration::from_millis(250);

/// The progress of one node without a vote.
#[derive(Debug)]
pub(super) struct Seeding {
    /// The last entry that the node holds.
    matched: u64,
    /// The last entry of the log.
    last: u64,
    /// How many bytes of the log the node lacks.
    lacks_bytes: u64,
    /// How many bytes it lacked when the last pause began.
    lacked_bytes: u64,
    /// When the work after that rest began.
    since: Instant,
}

impl Seeding {
    /// Starts with a node that has answered for the first time, and holds the log up to entry `matched`.
    pub(super) const fn new(matched: u64, now: Instant) -> Self {
        Self { matched, last: matched, lacks_bytes: 0, lacked_bytes: u64::MAX, since: now }
    }

    /// The node holds the log up to entry `matched`, and the log ends with entry `last`. Returns how long to pause before it is
    /// sent more.
    pub(super) fn holds(
        &mut self,
        (matched, last): (u64, u64),
        bytes_of: impl Fn(Range<u64>) -> u64,
        now: Instant,
    ) -> Option<Duration> {
        if last < self.last || matched < self.matched {
            // Only what the node lacks is counted: the log may be long, and this runs between appends.
            let common = matched.min(last);
            (self.matched, self.last, self.lacks_bytes) = (common, common, 0);
        }
        let appended = bytes_of(self.last + 1..last + 1);
        let learnt = bytes_of(self.matched + 1..matched + 1);
        self.lacks_bytes = (self.lacks_bytes + appended).saturating_sub(learnt);
        (self.matched, self.last) = (matched, last);
        let Some(worked) = now.checked_duration_since(self.since) else {
            // This answers a request that was in flight when the pause began.
            return None;
        };
        if self.lacks_bytes < LITTLE_BYTES {
            (self.lacked_bytes, self.since) = (self.lacks_bytes, now);
            return None;
        }
        if u128::from(self.lacks_bytes) * u128::from(PART)
            > u128::from(self.lacked_bytes) * u128::from(PART - 1)
        {
            return None;
        }
        let rest = worked.saturating_mul(RESTS).min(REST_MAX);
        (self.lacked_bytes, self.since) = (self.lacks_bytes, now + rest);
        Some(rest)
    }

    /// Whether the node is catching up and still far behind. Then it is sent one request at a time, and answers when it has applied
    /// it.
    pub(super) const fn is_slowed(&self) -> bool {
        self.lacks_bytes >= LITTLE_BYTES && self.lacks_bytes <= self.lacked_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;

    /// Entries of a KiB each.
    fn kib_each(range: Range<u64>) -> u64 {
        range.end.saturating_sub(range.start) * KIB
    }

    #[test]
    fn it_rests_as_long_as_it_worked_when_the_node_has_come_nearer() {
        let begin = Instant::now();
        let ms = Duration::from_millis;
        let mut seeding = Seeding::new(0, begin);
        let mut at = |matched, ms_since| seeding.holds((matched, 6_400), kib_each, begin + ms(ms_since));
        assert_eq!(at(0, 0), Some(ms(0)));
        assert_eq!(at(20, 10), None, "not near enough yet");
        assert_eq!(at(30, 30), Some(ms(30)));
        assert_eq!(at(200, 31), None, "what was under way still arrives, and the rest goes on");
        assert_eq!(at(230, 70), Some(ms(10)), "it worked from 60 on");
        assert_eq!(at(1_000, 900), Some(REST_MAX));
        assert!(seeding.is_slowed());
        assert_eq!(seeding.holds((6_400 - 63, 6_400), kib_each, begin + ms(1_200)), None, "almost there");
        assert!(!seeding.is_slowed());
    }

    #[test]
    fn a_node_that_appends_outrun_is_served_like_anybody() {
        let begin = Instant::now();
        let mut seeding = Seeding::new(0, begin);
        seeding.holds((0, 1_000), kib_each, begin);
        for step in 1..50 {
            let now = begin + Duration::from_millis(step);
            assert_eq!(seeding.holds((step, 1_000 + 2 * step), kib_each, now), None);
            assert!(!seeding.is_slowed());
        }
        assert_eq!(
            seeding.holds((103, 1_100), kib_each, begin),
            None,
            "it must come nearer than at the last rest"
        );
        assert!(seeding.is_slowed(), "and does, so far");
    }

    #[test]
    fn one_large_entry_counts_for_more_than_many_small_ones() {
        let begin = Instant::now();
        let mut seeding = Seeding::new(0, begin);
        let bytes_of =
            |range: Range<u64>| range.map(|index| if index <= 100 { 400 * KIB } else { KIB }).sum();
        seeding.holds((0, 100), bytes_of, begin);
        let rest = seeding.holds((10, 1_000), bytes_of, begin + Duration::from_millis(8));
        assert_eq!(rest, Some(Duration::from_millis(8)));
    }

    #[test]
    fn a_log_that_begins_anew_is_counted_anew() {
        let begin = Instant::now();
        let mut seeding = Seeding::new(0, begin);
        seeding.holds((500, 1_000), kib_each, begin);
        seeding.holds((400, 900), kib_each, begin);
        assert_eq!(seeding.lacks_bytes, 500 * KIB);
    }

    /// Regression: each new session counted the whole log twice, tens of milliseconds for ten million entries.
    #[test]
    fn only_what_is_missing_is_counted() {
        let begin = Instant::now();
        let mut seeding = Seeding::new(9_000, begin);
        let missing_only = |range: Range<u64>| {
            assert!(range.is_empty() || range.start > 8_000, "{range:?} is counted");
            kib_each(range)
        };
        for (matched, last) in [(9_000, 10_000), (8_000, 9_500)] {
            seeding.holds((matched, last), missing_only, begin);
            assert_eq!(seeding.lacks_bytes, (last - matched) * KIB);
        }
    }
}
