//! The business date of an instant.
//!
//! Invariant: one instant has one date in a zone, with whatever offset it is written, and none without a zone.

use std::str::FromStr;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use tercet_proto::canonical::BusinessDate;

/// A time that is written with `Z` or an offset. A date, or a local time, is none: it names its day itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Instant(Timestamp);

impl Instant {
    /// Reads a time such as `2026-01-05T23:30:00Z` or `2026-01-06T07:30+08:00`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // Most texts are dates, for which no error has to be made.
        text.contains(':').then(|| text.parse().ok().map(Self)).flatten()
    }
}

/// The place whose days are a journal's business dates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone(TimeZone);

impl Zone {
    /// The date that it is there. None: it is out of range.
    #[must_use]
    pub fn date_at(&self, instant: Instant) -> Option<BusinessDate> {
        crate::business(self.0.to_datetime(instant.0).date())
    }
}

impl FromStr for Zone {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        crate::values::zone(text).map(Self).map_err(|why| format!("it {why}"))
    }
}
