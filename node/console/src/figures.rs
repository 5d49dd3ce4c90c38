//! Amounts, counts and times as the pages show them.
//!
//! Invariants: no amount passes through floating point, which serves only to draw; times are UTC, as in the CLI.

pub(crate) use tercet_base::clock::now_us;
pub(crate) use tercet_base::hex::encode as hex;
use tercet_base::utc;
use tercet_proto::money::{format_amount, format_count};
use tercet_proto::v1;

use crate::words::{Lang, say};

/// Microseconds in a second.
pub(crate) const SECOND: i64 = 1_000_000;

/// An amount without its currency. One in a currency that the journal does not know can only be given in minor units.
pub(crate) fn amount(lang: Lang, journal: &v1::Journal, minor: i128, currency: &str) -> String {
    match journal.currencies.iter().find(|known| known.code == currency) {
        Some(known) => format_amount(minor, known.digits().min(tercet_proto::limits::MAX_CURRENCY_DIGITS)),
        None => format!("{} {}", format_amount(minor, 0), lang.t("minor units", "最小货币单位")),
    }
}

/// Like [`amount`], for a decimal string of the wire.
pub(crate) fn total(lang: Lang, journal: &v1::Journal, minor: &str, currency: &str) -> String {
    minor.parse().map_or_else(|_| minor.to_owned(), |minor| amount(lang, journal, minor, currency))
}

/// `6,471 entries`
pub(crate) fn entries(lang: Lang, count: u64) -> String {
    let (plural, count) = (if count == 1 { "entry" } else { "entries" }, format_count(count));
    say!(lang, "{count} {plural}", "{count} 笔")
}

/// A measured length of time, in the largest unit that says enough.
pub(crate) fn duration(lang: Lang, ms: u64) -> String {
    let (seconds, tenths, minutes, hours) = (ms / 1_000, ms / 100 % 10, ms / 60_000, ms / 3_600_000);
    match ms {
        0..1_000 => say!(lang, "{ms} ms", "{ms} 毫秒"),
        1_000..10_000 if tenths > 0 => say!(lang, "{seconds}.{tenths} s", "{seconds}.{tenths} 秒"),
        1_000..120_000 => say!(lang, "{seconds} s", "{seconds} 秒"),
        120_000..7_200_000 => say!(lang, "{minutes} min", "{minutes} 分钟"),
        _ => say!(lang, "{hours} h", "{hours} 小时"),
    }
}

/// A length of time that somebody has set, to the second: `2 min 30 s`.
pub(crate) fn exact_duration(lang: Lang, seconds: u64) -> String {
    let parts = [
        (seconds / 3_600, lang.t("h", "小时")),
        (seconds / 60 % 60, lang.t("min", "分钟")),
        (seconds % 60, lang.t("s", "秒")),
    ];
    let said: Vec<String> =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count} {unit}")).collect();
    if said.is_empty() { say!(lang, "0 s", "0 秒") } else { said.join(" ") }
}

/// Microseconds as milliseconds, without the unit: `0.75`, `12.5`, `1,250`.
pub(crate) fn milliseconds(us: u64) -> String {
    match us {
        0..10_000 => format!("{}.{:02}", us / 1_000, us / 10 % 100),
        10_000..100_000 => format!("{}.{}", us / 1_000, us / 100 % 10),
        _ => format_count(us / 1_000),
    }
}

/// `512 MiB`, `1.5 GiB`, rounded down.
pub(crate) fn bytes(count: u64) -> String {
    let (shift, unit) = match count >> 30 {
        0 => return format!("{} MiB", count >> 20),
        1..1_024 => (30, "GiB"),
        _ => (40, "TiB"),
    };
    let tenths = (u128::from(count) * 10) >> shift;
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}

/// The time between two moments. 0 if they are in the wrong order.
pub(crate) fn ms_between(from_us: i64, to_us: i64) -> u64 {
    u64::try_from(to_us.saturating_sub(from_us) / 1_000).unwrap_or(0)
}

/// `2026-01-05 08:30:00`
pub(crate) fn moment(us: i64) -> String {
    utc::from_us(us).map(|at| at.strftime("%F %T").to_string()).unwrap_or_default()
}

/// `08:30:00`
pub(crate) fn clock(us: i64) -> String {
    moment(us).split_once(' ').map(|(_, clock)| clock.to_owned()).unwrap_or_default()
}

/// `2026-01-05 08:30:00.250`
pub(crate) fn exact_moment(us: i64) -> String {
    format!("{}.{:03}", moment(us), us.rem_euclid(SECOND) / 1_000)
}

/// A part of a whole, from 0 to 100, to draw with.
pub(crate) fn percent(part: impl Into<i128>, whole: impl Into<i128>) -> f64 {
    let (part, whole) = (part.into(), whole.into());
    if whole <= 0 { 0.0 } else { (part as f64 / whole as f64 * 100.0).clamp(0.0, 100.0) }
}

/// How much a counter has grown in a second. None: no time has passed, or it has gone back.
pub(crate) fn rate((before, before_us): (u64, i64), (after, after_us): (u64, i64)) -> Option<u64> {
    let ms = ms_between(before_us, after_us);
    // Rounded up, so that only a counter that stands still shows 0.
    (ms > 0).then_some(())?;
    Some(after.checked_sub(before)?.saturating_mul(1_000).div_ceil(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_readable() {
        let shown = [0, 999, 1_000, 2_450, 59_000, 600_000, 86_400_000].map(|ms| duration(Lang::English, ms));
        assert_eq!(shown, ["0 ms", "999 ms", "1 s", "2.4 s", "59 s", "10 min", "24 h"]);
        let exact = [0, 59, 150, 3_600, 90_001].map(|seconds| exact_duration(Lang::English, seconds));
        assert_eq!(exact, ["0 s", "59 s", "2 min 30 s", "1 h", "25 h 1 s"]);
        assert_eq!(exact_moment(86_400 * SECOND + 250_000), "1970-01-02 00:00:00.250");
        assert_eq!(moment(i64::MAX), "");
        assert_eq!([50, 12_560, 1_250_000].map(milliseconds), ["0.05", "12.5", "1,250"]);
        assert_eq!([0, 512 << 20, 3 << 29, 2 << 40].map(bytes), ["0 MiB", "512 MiB", "1.5 GiB", "2.0 TiB"]);
    }

    #[test]
    fn a_rate_needs_time_and_a_counter_that_does_not_go_back() {
        assert_eq!(rate((10, 0), (30, 2 * SECOND)), Some(10));
        assert_eq!(rate((10, 0), (30, 0)), None);
        assert_eq!(rate((10, 0), (9, SECOND)), None);
    }
}
