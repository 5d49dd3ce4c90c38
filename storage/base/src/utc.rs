//! Microseconds since 1970 as a date and a time in UTC, and back.
//!
//! Invariant: the years 0 to 9999 are covered to their end. `jiff::Timestamp` lacks 9999-12-31, which stands for "never" in certificates
//! and in what people type.

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// The date and the time. None: the year is out of range.
#[must_use]
pub fn from_us(us: i64) -> Option<DateTime> {
    EPOCH.checked_add(SignedDuration::from_micros(us)).ok().filter(|at| at.year() >= 0)
}

/// The microseconds, rounded down.
#[must_use]
pub fn to_us(at: DateTime) -> i64 {
    // Twenty thousand years have far fewer than 2^63.
    i64::try_from(at.duration_since(EPOCH).as_nanos().div_euclid(1_000)).unwrap_or_default()
}

/// `2026-01-05T06:03:00Z`, with a fraction if there is one. None: the year is out of range.
#[must_use]
pub fn rfc3339(us: i64) -> Option<String> {
    from_us(us).map(|at| format!("{at}Z"))
}

/// Reads `2026-01-05T06:03`, where seconds and their fraction may follow, but no zone.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
    // jiff would also take a date alone, ignore an offset, and read second 60 as 59.
    let behind_hour = text.get("2026-01-05T06".len()..)?.strip_prefix(':')?;
    let is_plain =
        behind_hour.chars().all(|c| c.is_ascii_digit() || ":.,".contains(c)) && !text.contains(":60");
    text.parse().ok().filter(|_| is_plain).map(to_us)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_of_the_years_0_to_9999_goes_there_and_back() {
        let (first, last) = (-62_167_219_200_000_000, 253_402_300_799_999_999);
        for (us, text) in [
            (first, "0000-01-01T00:00:00"),
            (-1, "1969-12-31T23:59:59.999999"),
            (1_767_592_980_120_000, "2026-01-05T06:03:00.12"),
            (last, "9999-12-31T23:59:59.999999"),
        ] {
            assert_eq!((rfc3339(us), parse(text)), (Some(format!("{text}Z")), Some(us)));
        }
        assert_eq!([i64::MIN, first - 1, last + 1, i64::MAX].map(from_us), [None; 4]);
    }

    #[test]
    fn nothing_is_added_to_a_time_or_dropped_from_it() {
        for text in
            ["2026-01-05", "2026-01-05T06", "2026-01-05T06:03+08:00", "2026-01-05T06:03:60", "20260105T06:03"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
