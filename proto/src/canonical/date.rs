//! Business dates: labels in the form `YYYY-MM-DD`, stored as the number `yyyymmdd`.
//!
//! Invariant: every value is a day of the Gregorian calendar, years 1 to 9999; the numbers have the same order as the days.
//! Business dates never come from a clock.

use std::fmt;

use super::CanonicalError;
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::text::quote;

/// An accounting day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BusinessDate(u32);

impl BusinessDate {
    /// Parses `YYYY-MM-DD`. None if the text has another form or is not a valid day.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = text.as_bytes();
        if bytes.len() != crate::limits::BUSINESS_DATE_BYTES {
            return None;
        }
        let mut number = 0;
        for (at, &byte) in bytes.iter().enumerate() {
            match (at, byte) {
                (4 | 7, b'-') => {}
                (4 | 7, _) => return None,
                (_, b'0'..=b'9') => number = number * 10 + u32::from(byte - b'0'),
                _ => return None,
            }
        }
        Self::from_number(number).ok()
    }

    /// Parses a field of a request.
    ///
    /// # Errors
    /// BUSINESS_DATE_INVALID.
    pub fn of_field(field: &str, text: &str) -> Result<Self, Refusal> {
        Self::parse(text).ok_or_else(|| {
            let message = format!("{} is not a calendar date written YYYY-MM-DD", quote(text));
            Refusal::new(Reason::BusinessDateInvalid, field, message)
        })
    }

    /// Converts the number `yyyymmdd`.
    ///
    /// # Errors
    /// [`CanonicalError::Invalid`] if it is not a valid day.
    pub const fn from_number(number: u32) -> Result<Self, CanonicalError> {
        let (year, month, day) = (number / 10_000, number / 100 % 100, number % 100);
        if year >= 1 && year <= 9_999 && day >= 1 && day <= days_of(year, month) {
            Ok(Self(number))
        } else {
            Err(CanonicalError::Invalid { what: "business date" })
        }
    }

    /// The number `yyyymmdd`.
    #[must_use]
    pub const fn number(self) -> u32 {
        self.0
    }

    /// Whether this later date is at most the same day of the month after `earlier`.
    #[must_use]
    pub fn is_within_a_month_of(self, earlier: Self) -> bool {
        let months = |date: u32| date / 10_000 * 12 + date / 100 % 100;
        match months(self.0).saturating_sub(months(earlier.0)) {
            0 => true,
            1 => self.0 % 100 <= earlier.0 % 100,
            _ => false,
        }
    }
}

impl fmt::Display for BusinessDate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Every receipt has a date. Written in one piece, its string is allocated once.
        let (mut text, mut rest) = (*b"0000-00-00", self.0);
        for at in [9, 8, 6, 5, 3, 2, 1, 0] {
            text[at] += (rest % 10) as u8;
            rest /= 10;
        }
        f.write_str(str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

/// The number of days in a month; 0 for an invalid month.
const fn days_of(year: u32, month: u32) -> u32 {
    match month {
        1 | 3 | 5 | 7 | 8 | 10 | 12 => 31,
        4 | 6 | 9 | 11 => 30,
        2 if year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)) => 29,
        2 => 28,
        _ => 0,
    }
}
