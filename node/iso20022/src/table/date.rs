//! Dates as people and spreadsheets write them. A local time of day is dropped. A time with an offset is an instant, whose date
//! depends on the zone.

use std::ops::Range;

use jiff::ToSpan as _;
use jiff::civil::Date;
use tercet_calendar::Instant;
use tercet_proto::canonical::BusinessDate;

use super::error::Cause;
use super::options::DateOrder;

/// The numbers that are taken for a count of days although they are not formatted as dates: about 1980 to 2100.
pub(super) const DAY_NUMBERS: Range<f64> = 29_000.0..73_000.0;

const ORDERS: [DateOrder; 3] = [DateOrder::Dmy, DateOrder::Mdy, DateOrder::Ymd];

/// In English and German. The first three letters or more name a month.
const MONTHS: [&[&str]; 12] = [
    &["january", "januar"],
    &["february", "februar"],
    &["march", "märz", "mrz"],
    &["april"],
    &["may", "mai"],
    &["june", "juni"],
    &["july", "juli"],
    &["august"],
    &["september"],
    &["october", "oktober"],
    &["november"],
    &["december", "dezember"],
];

/// The year from which a workbook counts its days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Epoch {
    Year1900,
    Year1904,
}

impl Epoch {
    /// The date of a day number. The first years are refused: such a cell has only a time, or no date at all.
    pub(super) fn date(self, days: f64) -> Result<BusinessDate, Cause> {
        if !(1_000.0..3e6).contains(&days) {
            return Err(Cause::NotDate);
        }
        // 1899-12-30 makes up for the 29th of February that 1900 did not have.
        let zero =
            if self == Self::Year1900 { Date::constant(1899, 12, 30) } else { Date::constant(1904, 1, 1) };
        // A calculated midnight may fall short by less than a millisecond.
        #[allow(
            clippy::cast_possible_truncation,
            reason = "the range is checked, and the time is to be dropped"
        )]
        let day = zero.checked_add(((days + 5e-9) as i32).days()).map_err(|_| Cause::NotDate)?;
        calendar(
            day.year().unsigned_abs().into(),
            day.month().unsigned_abs().into(),
            day.day().unsigned_abs().into(),
        )
        .ok_or(Cause::NotDate)
    }
}

fn calendar(year: u32, month: u32, day: u32) -> Option<BusinessDate> {
    let fits = (1_000..=9_999).contains(&year) && month < 100 && day < 100;
    fits.then(|| BusinessDate::from_number(year * 10_000 + month * 100 + day).ok()).flatten()
}

/// What a text can mean.
#[derive(Debug, Clone, Copy)]
enum Meaning {
    Sure(BusinessDate),
    /// The date in each of [`ORDERS`].
    ByOrder([Option<BusinessDate>; 3]),
}

/// The orders that a file's dates can have.
#[derive(Debug, Clone, Copy)]
pub(super) struct Orders {
    possible: [bool; 3],
    /// By `--date-format`, which also overrules the rule that a date with points begins with the day.
    said: bool,
}

impl Orders {
    pub(super) fn new(said: Option<DateOrder>) -> Self {
        Self { possible: ORDERS.map(|order| said.is_none_or(|said| said == order)), said: said.is_some() }
    }

    /// Keeps the orders in which this text is a date. One that contradicts the earlier ones is refused when it is parsed.
    pub(super) fn learn(&mut self, text: &str) {
        if let Ok(Meaning::ByOrder(dates)) = self.meaning(text) {
            let left = [0, 1, 2].map(|at| self.possible[at] && dates[at].is_some());
            if left.contains(&true) {
                self.possible = left;
            }
        }
    }

    /// The date, if all orders that are left agree on it.
    pub(super) fn parse(self, text: &str) -> Result<BusinessDate, Cause> {
        let dates = match self.meaning(text)? {
            Meaning::Sure(date) => return Ok(date),
            Meaning::ByOrder([None, None, None]) => return Err(Cause::NotDate),
            Meaning::ByOrder(dates) => dates,
        };
        let mut left =
            dates.into_iter().zip(self.possible).filter_map(|(date, possible)| date.filter(|_| possible));
        let first = left.next().ok_or(Cause::OtherOrder)?;
        if left.all(|other| other == first) { Ok(first) } else { Err(Cause::AmbiguousDate) }
    }

    fn meaning(self, text: &str) -> Result<Meaning, Cause> {
        if let Some(date) = BusinessDate::parse(text) {
            return Ok(Meaning::Sure(date));
        }
        let text = without_time(text).ok_or(Cause::NotDate)?;
        let sure = |date: Option<BusinessDate>| date.map(Meaning::Sure).ok_or(Cause::NotDate);
        let is_separator = |letter| matches!(letter, '-' | '/' | '.' | ',' | ' ' | '年' | '月' | '日');
        let mut parts = text.split(is_separator).filter(|part| !part.is_empty());
        match [parts.next(), parts.next(), parts.next(), parts.next()] {
            [Some(one), _, None, _] if one.len() == 5 && number(one).is_some() => Err(Cause::DayNumber),
            // With 14 digits, a time follows.
            [Some(one), None, ..]
                if matches!(text.len(), 8 | 14) && text.bytes().all(|byte| byte.is_ascii_digit()) =>
            {
                match date_of(&one[..4], &one[4..6], &one[6..8]).filter(|_| matches!(&one[..2], "19" | "20"))
                {
                    None if self.said => Ok(by_order(&one[..2], &one[2..4], &one[4..8], false)),
                    date => sure(date),
                }
            }
            [Some(one), Some(two), Some(three), None] => match (month_named(one), month_named(two)) {
                (Some(month), _) => sure(date_of(three, month, two)),
                (_, Some(month)) if one.len() == 4 || self.possible == [false, false, true] => {
                    sure(date_of(one, month, three))
                }
                (_, Some(month)) => sure(date_of(three, month, one)),
                _ if one.len() == 4 || text.contains('年') => sure(date_of(one, two, three)),
                _ if text.contains(['月', '日']) => Err(Cause::NotDate),
                _ if text.contains('.') && !self.said && three.len() == 4 => sure(date_of(three, two, one)),
                _ => Ok(by_order(one, two, three, text.contains('.') && !self.said)),
            },
            _ => Err(Cause::NotDate),
        }
    }
}

fn by_order(one: &str, two: &str, three: &str, never_month_first: bool) -> Meaning {
    let month_first = date_of(three, one, two).filter(|_| !never_month_first);
    Meaning::ByOrder([date_of(three, two, one), month_first, date_of(one, two, three)])
}

fn number(part: &str) -> Option<u32> {
    part.bytes().all(|byte| byte.is_ascii_digit()).then(|| part.parse().ok()).flatten()
}

/// A year of two digits is one of 1969 to 2068, as POSIX has it.
fn date_of(year: &str, month: &str, day: &str) -> Option<BusinessDate> {
    let year = match (year.len(), number(year)?) {
        (4, year) => year,
        (2, year @ 69..) => 1_900 + year,
        (2, year) => 2_000 + year,
        _ => return None,
    };
    calendar(year, number(month)?, number(day)?).filter(|_| month.len() <= 2 && day.len() <= 2)
}

/// The number of a month, in digits.
fn month_named(part: &str) -> Option<&'static str> {
    if !part.starts_with(char::is_alphabetic) || part.chars().count() < 3 {
        return None;
    }
    let part = part.to_lowercase();
    let at = MONTHS.iter().position(|names| names.iter().any(|name| name.starts_with(&part)))?;
    Some(["1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12"][at])
}

/// The text before a time such as ` 9:30`, ` 9:30:00 PM` or `T09:30:00+08:00`. None: what follows the date is no time.
fn without_time(text: &str) -> Option<&str> {
    let Some((before, after)) = text.split_once(':') else { return Some(text) };
    let date = before.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let after = ["AM", "PM", "am", "pm", "Z", "UTC", "Uhr"]
        .iter()
        .find_map(|word| after.strip_suffix(word))
        .unwrap_or(after);
    let is_time = (1..=2).contains(&(before.len() - date.len()))
        && after.get(..2).and_then(number).is_some()
        && after.bytes().all(|byte| byte.is_ascii_digit() || b":.,+- ".contains(&byte));
    let date = date.trim_end_matches([' ', '上', '下', '午']);
    is_time.then(|| date.strip_suffix('T').unwrap_or(date))
}

/// The instant that a text states, if its time ends in `Z`, `UTC` or an offset. `date` is what it says before that time.
pub(super) fn instant(text: &str, date: BusinessDate) -> Result<Option<Instant>, Cause> {
    let Some((before, after)) = text.split_once(':') else { return Ok(None) };
    let after = after.replace(' ', "").replace("UTC", "Z");
    if !after.contains(['Z', '+', '-']) {
        return Ok(None);
    }
    let hour = &before[before.trim_end_matches(|letter: char| letter.is_ascii_digit()).len()..];
    let instant = Instant::parse(&format!("{date}T{hour:0>2}:{after}")).filter(|_| !before.contains('午'));
    instant.map(Some).ok_or(Cause::NotDate)
}
