//! Durations as people write them: `250ms`, `1.5s`, `1m30s`, `90d`.
//!
//! Invariants: a spelling has the same meaning everywhere, and `m` is minutes; a whole number is taken exactly; a result can be added to
//! an `Instant`. Which lengths make sense is for the caller to say.
//!
//! `humantime` would take `3M` for months, and `1y` for a year of its own length. jiff would refuse `.5s`, `1e3ms` and `1.5d`.

use std::time::Duration;

/// Each with its microseconds. `s` stands behind the units that end with it.
const UNITS: [(&str, u64); 6] = [
    ("us", 1),
    ("ms", 1_000),
    ("s", 1_000_000),
    ("m", 60_000_000),
    ("h", 3_600_000_000),
    ("d", 86_400_000_000),
];

const MAX: Duration = Duration::from_millis(u64::MAX);

/// Text that is no duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurationError;

impl std::fmt::Display for DurationError {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("expected a duration such as 250ms, 5s, 1m30s, 12h or 7d")
    }
}

impl std::error::Error for DurationError {}

fn scaled(number: &str, unit_us: u64) -> Option<Duration> {
    let duration = match number.parse::<u64>() {
        Ok(count) => {
            let us = u128::from(count) * u128::from(unit_us);
            Duration::new((us / 1_000_000).try_into().ok()?, (us % 1_000_000 * 1_000).try_into().ok()?)
        }
        Err(_) => Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit_us as f64 / 1e6).ok()?,
    };
    Some(duration).filter(|duration| *duration <= MAX)
}

/// One number and its unit, with that unit.
fn term(text: &str) -> Option<(Duration, u64)> {
    let (number, unit_us) = UNITS.iter().find_map(|(unit, us)| Some((text.strip_suffix(unit)?, *us)))?;
    Some((scaled(number, unit_us)?, unit_us))
}

/// Terms whose units become smaller.
fn sum(mut text: &str) -> Option<Duration> {
    let (mut total, mut former_us) = (Duration::ZERO, u64::MAX);
    loop {
        let unit = text.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let end = text[unit..].find(|c: char| c.is_ascii_digit()).map_or(text.len(), |more| unit + more);
        let (duration, unit_us) = term(&text[..end]).filter(|(_, unit_us)| *unit_us < former_us)?;
        (total, former_us, text) = (total + duration, unit_us, &text[end..]);
        if text.is_empty() {
            return Some(total).filter(|total| *total <= MAX);
        }
    }
}

/// Parses a number and one of the units `us`, `ms`, `s`, `m`, `h` and `d`, or several such. Only `0` needs no unit.
///
/// # Errors
/// It is anything else, negative or too long.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    term(text).map(|(duration, _)| duration).or_else(|| sum(text)).ok_or(DurationError)
}

/// Like [`parse`], but a number without a unit is seconds.
///
/// # Errors
/// Those of [`parse`].
pub fn parse_or_seconds(text: &str) -> Result<Duration, DurationError> {
    scaled(text, 1_000_000).map_or_else(|| parse(text), Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_has_its_usual_meaning() {
        for (text, us) in [
            ("0", 0),
            ("0s", 0),
            ("50us", 50),
            ("0.5ms", 500),
            ("250ms", 250_000),
            ("1e3ms", 1_000_000),
            (".5s", 500_000),
            ("+2s", 2_000_000),
            ("3m", 180_000_000),
            ("1m30s", 90_000_000),
            ("1h0m0.25s", 3_600_250_000),
            ("1.5h", 5_400_000_000),
            ("4294967295d", 4_294_967_295 * 86_400_000_000_u128),
            ("18446744073709551615ms", u128::from(u64::MAX) * 1_000),
        ] {
            assert_eq!(parse(text).map(|parsed| parsed.as_nanos()), Ok(us * 1_000), "{text}");
            assert_eq!(parse_or_seconds(text), parse(text), "{text}");
        }
    }

    #[test]
    fn a_bare_number_is_seconds_only_where_that_is_asked_for() {
        for (text, ms) in [("5", 5_000), ("0.25", 250)] {
            assert_eq!(parse_or_seconds(text), Ok(Duration::from_millis(ms)));
            assert_eq!(parse(text), Err(DurationError));
        }
    }

    #[test]
    fn anything_else_is_refused() {
        let wrong =
            ["", "s", "-1", "-1s", "5 s", " 5s", "5S", "3M", "1y", "1m30", "30s1m", "1m1m", "1m-1s", "5秒"];
        let endless = ["inf", "infs", "NaN", "nans", "1e30", "1e30d", "18446744073709551615s"];
        for text in wrong.into_iter().chain(endless) {
            assert_eq!(
                (parse(text), parse_or_seconds(text)),
                (Err(DurationError), Err(DurationError)),
                "{text}"
            );
        }
    }
}
