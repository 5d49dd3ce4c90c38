//! A clearing house's calendar: which days are business days, and when their sessions and they themselves end. It serves `tercet` and its
//! nodes, and is no interface for other programs.
//!
//! Invariants: nothing is known of a day outside the calendar's validity, and nothing is guessed; no clock is read here; a time of day
//! happens exactly once on every date, also when clocks change. Moments are seconds since 1970, UTC.

mod file;
#[cfg(test)]
mod tests;
mod values;
mod zone;

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::civil::{Date, DateTime, Weekday};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use tercet_proto::canonical::BusinessDate;

pub use file::{Fault, ReadError};
pub use values::TimeOfDay;
pub use zone::{Instant, Zone};

/// From so long before a calendar runs out, it is warned of.
pub const ENDING_SECONDS: i64 = 14 * 86_400;

/// A calendar whose file had no fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Calendar {
    journals: Vec<String>,
    zone: TimeZone,
    first: Date,
    last: Date,
    /// Ascending, and before the cut-off.
    sessions: Vec<TimeOfDay>,
    cut_off: TimeOfDay,
    /// From Monday on.
    weekend: [bool; 7],
    holidays: BTreeSet<Date>,
    working_days: BTreeSet<Date>,
    settle_within: Option<Duration>,
}

fn civil(date: BusinessDate) -> Date {
    let number = date.number();
    let part = |part: u32| i8::try_from(part % 100).unwrap_or(1);
    let year = i16::try_from(number / 10_000).unwrap_or(i16::MAX);
    // Both types have the same days.
    Date::new(year, part(number / 100), part(number)).unwrap_or(Date::MAX)
}

fn business(date: Date) -> Option<BusinessDate> {
    BusinessDate::parse(&date.to_string())
}

/// The days from `first` to `last`.
fn days(first: Date, last: Date) -> impl Iterator<Item = Date> {
    std::iter::successors(Some(first), |day| day.tomorrow().ok()).take_while(move |day| *day <= last)
}

fn weekday_number(weekday: Weekday) -> usize {
    usize::from(weekday.to_monday_zero_offset().unsigned_abs())
}

/// How many days lie between two dates, and how many of those are Monday to Friday.
#[must_use]
pub fn days_between(earlier: BusinessDate, later: BusinessDate) -> (usize, usize) {
    let between = || days(civil(earlier), civil(later)).skip(1).filter(|day| *day < civil(later));
    (between().count(), between().filter(|day| weekday_number(day.weekday()) < 5).count())
}

/// The date that lies `days` after another, or before it if that is negative. None: it is out of range.
#[must_use]
pub fn plus_days(date: BusinessDate, days: i32) -> Option<BusinessDate> {
    business(civil(date).checked_add(SignedDuration::from_hours(24 * i64::from(days))).ok()?)
}

/// Whether a date has begun anywhere on earth.
#[must_use]
pub fn has_begun(date: BusinessDate, now: i64) -> bool {
    let earliest = Timestamp::from_second(now.saturating_add(14 * 3_600));
    earliest.map_or(true, |earliest| TimeZone::UTC.to_datetime(earliest).date() >= civil(date))
}

impl Calendar {
    /// The journals that follow it.
    #[must_use]
    pub fn journals(&self) -> &[String] {
        &self.journals
    }

    /// How long a closed session may stay unsettled, if the file says so.
    #[must_use]
    pub const fn settle_within(&self) -> Option<Duration> {
        self.settle_within
    }

    /// `2026-01-01 to 2026-12-31`
    #[must_use]
    pub fn validity(&self) -> String {
        format!("{} to {}", self.first, self.last)
    }

    /// Whether it knows a date.
    #[must_use]
    pub fn covers(&self, date: BusinessDate) -> bool {
        (self.first..=self.last).contains(&civil(date))
    }

    fn is_weekend(&self, day: Date) -> bool {
        self.weekend[weekday_number(day.weekday())]
    }

    fn is_open(&self, day: Date) -> bool {
        self.working_days.contains(&day) || !self.is_weekend(day) && !self.holidays.contains(&day)
    }

    /// The business days that it knows, from a day on.
    fn business_days(&self, from: Date) -> impl Iterator<Item = Date> {
        days(from.max(self.first), self.last).filter(|day| self.is_open(*day))
    }

    /// Whether it knows a date as a business day.
    #[must_use]
    pub fn is_business_day(&self, date: BusinessDate) -> bool {
        self.covers(date) && self.is_open(civil(date))
    }

    /// The business day after a date. None: it does not know.
    #[must_use]
    pub fn next_business_day(&self, date: BusinessDate) -> Option<BusinessDate> {
        let tomorrow = civil(date).tomorrow().ok().filter(|_| self.covers(date))?;
        business(self.business_days(tomorrow).next()?)
    }

    /// When the sessions of a date end, without the last one, which its cut-off ends. A closed day has only that one.
    #[must_use]
    pub fn session_ends(&self, date: BusinessDate) -> Vec<(TimeOfDay, i64)> {
        let times = self.sessions.iter().filter(|_| self.is_business_day(date));
        times.map(|time| (*time, self.moment(time.on(civil(date))))).collect()
    }

    /// When a date is cut off.
    #[must_use]
    pub fn cut_off(&self, date: BusinessDate) -> i64 {
        self.moment(self.cut_off.on(civil(date)))
    }

    /// The cut-off of its last business day, which it cannot carry out.
    #[must_use]
    pub fn runs_out(&self) -> i64 {
        let backwards = std::iter::successors(Some(self.last), |day| day.yesterday().ok());
        let last = backwards.take_while(|day| *day >= self.first).find(|day| self.is_open(*day));
        self.moment(self.cut_off.on(last.unwrap_or(self.first)))
    }

    /// The business date that should be open, if `date` lies more than one business day after it. An early cut-off leads only to the next.
    #[must_use]
    pub fn date_overtaken_by(&self, date: BusinessDate, now: i64) -> Option<BusinessDate> {
        // Yesterday's cut-off may lie after midnight.
        let yesterday = self.zone.to_datetime(Timestamp::from_second(now).ok()?).date().yesterday().ok()?;
        let mut coming = self.business_days(yesterday).filter(|day| self.moment(self.cut_off.on(*day)) > now);
        let (open, next) = (coming.next()?, coming.next()?);
        business(open).filter(|_| civil(date) > next)
    }

    /// A time that the clocks skip happens when they do so, and one that they repeat happens the first time.
    fn moment(&self, local: DateTime) -> i64 {
        let ambiguous = self.zone.to_ambiguous_timestamp(local);
        let is_skipped = matches!(ambiguous.offset(), AmbiguousOffset::Gap { .. });
        let Ok(earlier) = ambiguous.earlier() else { return i64::MAX };
        let change = self.zone.following(earlier).next().filter(|_| is_skipped);
        change.map_or(earlier, |change| change.timestamp()).as_second()
    }

    /// `2026-01-05 16:30 +08:00`, in its time zone.
    #[must_use]
    pub fn local(&self, moment: i64) -> String {
        let zoned = Timestamp::from_second(moment).map(|moment| moment.to_zoned_datetime(self.zone.clone()));
        zoned.map_or_else(|_| moment.to_string(), |zoned| zoned.strftime("%Y-%m-%d %H:%M %:z").to_string())
    }

    /// Reads `2026-01-05 16:30` in its time zone, or a time with an offset. None: it is neither.
    #[must_use]
    pub fn parse_moment(&self, text: &str) -> Option<i64> {
        let text = text.trim().replace(" +", "+").replace(" -", "-");
        let with_offset = text.parse::<Timestamp>().ok().map(Timestamp::as_second);
        with_offset.or_else(|| Some(self.moment(text.parse().ok().filter(|_| text.contains(':'))?)))
    }

    /// What it says, as names and values, with each run of holidays and each working weekend day.
    #[must_use]
    pub fn describe(&self) -> Vec<(&'static str, String)> {
        let listed = |items: Vec<String>| if items.is_empty() { "none".to_owned() } else { items.join(", ") };
        let weekend = values::WEEKDAYS.iter().zip(self.weekend).filter(|(_, is_weekend)| *is_weekend);
        let count = self.business_days(self.first).count();
        let mut facts = vec![
            ("journals", self.journals.join(", ")),
            ("time zone", self.zone.iana_name().unwrap_or("UTC").to_owned()),
            ("valid", format!("{}, with {count} business days", self.validity())),
            ("sessions end", listed(self.sessions.iter().map(TimeOfDay::to_string).collect())),
            ("cut-off", self.cut_off.to_string()),
            ("weekend", listed(weekend.map(|((name, _), _)| (*name).to_owned()).collect())),
        ];
        let within = self.settle_within.and_then(|within| SignedDuration::try_from(within).ok());
        facts.extend(within.map(|within| ("settle within", format!("{within:#}"))));
        let named = |day: Date| day.strftime("%a %Y-%m-%d").to_string();
        let is_holiday = |day: Result<Date, _>| day.is_ok_and(|day| self.holidays.contains(&day));
        for day in days(self.first, self.last) {
            if self.working_days.contains(&day) {
                facts.push(("working day", named(day)));
            } else if self.holidays.contains(&day) && !is_holiday(day.yesterday()) {
                let last = days(day, self.last).find(|day| !is_holiday(day.tomorrow())).unwrap_or(day);
                let rest = if last == day { String::new() } else { format!(" to {}", named(last)) };
                facts.push(("holiday", named(day) + &rest));
            }
        }
        facts.push(("runs out", self.local(self.runs_out())));
        facts
    }
}
