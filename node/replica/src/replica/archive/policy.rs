//! The archiver's decisions: when a group is cut, how a unit is written, how much space is kept for it, and where it stays. Pure.

use std::time::Duration;

use tercet_storage::archive::Codec;

/// A group is cut when its oldest uncut record is this many segments old. With the current segment and the spare one, that leaves
/// three more for what arrives while the unit is written.
const CUT_AGE: u32 = 3;
/// The segments of a log whose archiver keeps up.
const BOUND_SEGMENTS: u32 = 8;
/// Above this many groups both figures grow in proportion, so that units do not get ever smaller.
const GROUPS_PER_BOUND: u32 = 16;
/// Clients leave room to archive at most this many segments.
const KEPT_SEGMENTS: u64 = 4;
/// While the log is written, compression rests for this many times as long as it has worked, and at most that long.
const IDLE_REST_FACTOR: u32 = 19;
const IDLE_REST_MAX: Duration = Duration::from_secs(2);

fn scaled(segments: u32, groups: u32) -> u32 {
    (segments * groups / GROUPS_PER_BOUND).max(segments)
}

/// How many segments the log of a node with this many groups has at most, while its archiver keeps up.
#[must_use]
pub fn log_bound_segments(groups: u32) -> u32 {
    scaled(BOUND_SEGMENTS, groups)
}

/// Whether a leader cuts a group whose oldest uncut record has this age. A tight disk wants every segment back that is not written to.
pub(super) fn is_cut_due(age: u32, groups: u32, is_tight: bool) -> bool {
    age >= if is_tight { 1 } else { scaled(CUT_AGE, groups) }
}

/// Whether records of this age are a history from before the archive, which is worked off without haste.
pub(super) fn is_backlog(age: u32, groups: u32) -> bool {
    age > 2 * log_bound_segments(groups)
}

/// Whether a unit of this age can be written slowly. All nodes write it at the same moment, and at full speed that holds up appends. If they
/// fall behind by that, the next unit is older.
pub(super) const fn has_time(age: u32) -> bool {
    age < CUT_AGE
}

/// Where a node with stores keeps a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Here,
    /// Where it is, so that a clock that is set back brings no unit home.
    Either,
    Stores,
}

/// The place of a unit that ended at this time. Without days to keep, no clock matters.
pub(super) fn place(ended_us: i64, now_us: i64, keep_days: u32) -> Place {
    const HOUR_US: i128 = 3_600_000_000;
    let left_us = i128::from(ended_us) + i128::from(keep_days) * 24 * HOUR_US - i128::from(now_us);
    match left_us {
        _ if keep_days == 0 => Place::Stores,
        ..=0 => Place::Stores,
        1..=HOUR_US => Place::Either,
        _ => Place::Here,
    }
}

/// The space on a node's disk.
#[derive(Clone, Copy)]
pub(super) struct Space {
    /// None: unknown.
    pub(super) free_bytes: Option<u64>,
    pub(super) reserve_bytes: u64,
    pub(super) segment_bytes: u64,
}

impl Space {
    /// Whether clients are refused, or soon will be.
    pub(super) fn is_short(self) -> bool {
        let enough = self.reserve_bytes.saturating_add(2 * KEPT_SEGMENTS * self.segment_bytes);
        self.free_bytes.is_some_and(|free| free < enough)
    }

    /// Whether what is left belongs to the index.
    pub(super) fn is_exhausted(self) -> bool {
        self.free_bytes.is_some_and(|free| free < self.reserve_bytes / 4)
    }

    /// Compressing costs about as much as applying, so it is left to idle time while there is room.
    pub(super) fn codec(self) -> Codec {
        if self.is_short() { Codec::Zstd } else { Codec::Plain }
    }

    /// The pause after a step of compression that took `took`. That time includes the wait for a core, so busy cores lengthen the pause.
    pub(super) fn idle_rest(self, took: Duration, was_log_written: bool) -> Duration {
        if was_log_written && !self.is_short() {
            took.saturating_mul(IDLE_REST_FACTOR).min(IDLE_REST_MAX)
        } else {
            Duration::ZERO
        }
    }

    /// The bytes that clients must leave beside the reserve, if `waiting` bytes of payload are in no unit.
    pub(super) fn to_keep(self, waiting: impl FnOnce() -> u64) -> u64 {
        if self.is_short() { waiting().min(KEPT_SEGMENTS * self.segment_bytes) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_comes_early_enough_to_keep_the_bound() {
        for (age, groups, is_tight, is_due) in [
            (2, 1, false, false),
            (3, 1, false, true),
            (3, 16, false, true),
            (11, 64, false, false),
            (12, 64, false, true),
            (0, 64, true, false),
            (1, 64, true, true),
        ] {
            assert_eq!(is_cut_due(age, groups, is_tight), is_due, "{age} {groups} {is_tight}");
        }
        for groups in 1..=1_024 {
            assert!(is_cut_due(log_bound_segments(groups) - 5, groups, false), "{groups}");
        }
    }

    #[test]
    fn a_unit_stays_for_its_days_and_comes_home_if_they_are_raised() {
        const MINUTE_US: i64 = 60_000_000;
        for (age_minutes, keep_days, expected) in [
            (0, 0, Place::Stores),
            (-9_000, 0, Place::Stores),
            (0, 1, Place::Here),
            (-9_000, 1, Place::Here),
            (1_439, 1, Place::Either),
            (1_440, 1, Place::Stores),
            (1_440, u32::MAX, Place::Here),
        ] {
            assert_eq!(
                place(7, 7 + age_minutes * MINUTE_US, keep_days),
                expected,
                "{age_minutes} {keep_days}"
            );
        }
    }

    #[test]
    fn compression_gives_way_to_appends_unless_the_disk_is_short() {
        for (free_mib, took_ms, was_log_written, rest_ms) in [
            (9_000, 10, false, 0),
            (9_000, 10, true, 190),
            (9_000, 5_000, true, 2_000),
            (100_u64, 10, true, 0),
        ] {
            let space =
                Space { free_bytes: Some(free_mib << 20), reserve_bytes: 64 << 20, segment_bytes: 64 << 20 };
            let rest = space.idle_rest(Duration::from_millis(took_ms), was_log_written);
            assert_eq!(rest, Duration::from_millis(rest_ms), "{free_mib} {took_ms} {was_log_written}");
        }
    }

    #[test]
    fn a_short_disk_gets_compressed_units_and_keeps_room_for_them() {
        for (free_mib, waiting_mib, codec, kept_mib, is_exhausted) in [
            (None, 900, Codec::Plain, 0, false),
            (Some(576), 900, Codec::Plain, 0, false),
            (Some(575), 900, Codec::Zstd, 256, false),
            (Some(16), 3, Codec::Zstd, 3, false),
            (Some(15), 3, Codec::Zstd, 3, true),
        ] {
            let free_bytes = free_mib.map(|mib: u64| mib << 20);
            let space = Space { free_bytes, reserve_bytes: 64 << 20, segment_bytes: 64 << 20 };
            let found = (space.codec(), space.to_keep(|| waiting_mib << 20) >> 20, space.is_exhausted());
            assert_eq!(found, (codec, kept_mib, is_exhausted), "{free_mib:?}");
        }
    }
}
