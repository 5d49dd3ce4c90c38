//! One value of a calendar, in the spellings that people type.
//!
//! Invariant: what can mean two things is refused, with what to write instead.

use std::fmt;

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;

const DAY_MINUTES: u16 = 24 * 60;
/// From Monday on, each with the character that names it in Chinese.
pub(crate) const WEEKDAYS: [(&str, &str); 7] = [
    ("Monday", "一"),
    ("Tuesday", "二"),
    ("Wednesday", "三"),
    ("Thursday", "四"),
    ("Friday", "五"),
    ("Saturday", "六"),
    ("Sunday", "日"),
];

/// Minutes on the wall clock since a date began. They may reach into the next day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimeOfDay(u16);

impl TimeOfDay {
    pub(crate) fn on(self, date: Date) -> DateTime {
        DateTime::from(date).saturating_add(SignedDuration::from_mins(self.0.into()))
    }

    /// `0930`, or `2600` for two o'clock on the next day.
    #[must_use]
    pub fn digits(self) -> String {
        format!("{:02}{:02}", self.0 / 60, self.0 % 60)
    }

    /// Whether it comes after the `cut_off` of the date before.
    pub(crate) const fn is_within_a_day_of(self, cut_off: Self) -> bool {
        self.0 + DAY_MINUTES > cut_off.0
    }
}

impl fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (minutes, day) =
            if self.0 > DAY_MINUTES { (self.0 - DAY_MINUTES, " next day") } else { (self.0, "") };
        write!(f, "{:02}:{:02}{day}", minutes / 60, minutes % 60)
    }
}

/// With ASCII for full-width forms and typographic dashes, and without invisible characters and the blanks at its ends.
pub(crate) fn plain(text: &str) -> String {
    let narrow = |letter: char| match letter {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(letter) - 0xfee0),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => Some('-'),
        '\u{301c}' => Some('~'),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => None,
        _ if letter.is_whitespace() => Some(' '),
        _ => Some(letter),
    };
    text.chars().filter_map(narrow).collect::<String>().trim().to_owned()
}

fn number(digits: &str) -> Option<u16> {
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok()).flatten()
}

/// `16:30`, `9:00`, `16:30:00`, `4:30 pm`, `24:00`, `02:00 next day`.
pub(crate) fn time(text: &str) -> Result<TimeOfDay, &'static str> {
    const NO_TIME: &str = "is no time of day: write it like 16:30, in whole minutes and without a zone";
    let text = text.to_lowercase().replace(' ', "");
    let next_day = text.strip_suffix("nextday").or_else(|| text.strip_prefix("次日"));
    let clock = next_day.unwrap_or(&text);
    let half = [("am", 0), ("pm", 12)].iter().find_map(|(word, add)| Some((clock.strip_suffix(word)?, *add)));
    let parts: Vec<&str> = half.map_or(clock, |(clock, _)| clock).split(':').collect();
    let (hour, minute) = match parts[..] {
        [hour, minute] | [hour, minute, "00"] if minute.len() == 2 => (hour, minute),
        [hour] if half.is_some() => (hour, "00"),
        _ => return Err(NO_TIME),
    };
    let (hour, minute) =
        number(hour).zip(number(minute)).filter(|(_, minute)| *minute < 60).ok_or(NO_TIME)?;
    let hour = match (hour, half) {
        (1..=11, Some((_, add))) => hour + add,
        (12, Some(_)) => return Err("can mean noon or midnight: write it with 24 hours"),
        (0..=23, None) => hour,
        (24, None) if minute == 0 && next_day.is_none() => hour,
        _ => return Err(NO_TIME),
    };
    match hour * 60 + minute + if next_day.is_some() { DAY_MINUTES } else { 0 } {
        0 => Err("can mean the day's beginning or its end: write 24:00 for the end"),
        minutes => Ok(TimeOfDay(minutes)),
    }
}

/// `2026-10-01`, `2026/10/1`, `2026.10.1`, `20261001`, `2026年10月1日`.
pub(crate) fn date(text: &str) -> Result<Date, &'static str> {
    const NO_DATE: &str = "is no date with its year first: write it like 2026-10-01";
    let parts: Vec<&str> = match text.trim() {
        packed if packed.len() == 8 && packed.bytes().all(|byte| byte.is_ascii_digit()) => {
            vec![&packed[..4], &packed[4..6], &packed[6..]]
        }
        text => {
            text.trim_end_matches(['日', '号']).split(['-', '/', '.', '年', '月']).map(str::trim).collect()
        }
    };
    let [year, month, day] = parts[..] else { return Err(NO_DATE) };
    let small =
        |part: &str| number(part).filter(|_| part.len() <= 2).and_then(|part| i8::try_from(part).ok());
    let year = number(year).filter(|year| (1970..2200).contains(year)).ok_or(NO_DATE)?.cast_signed();
    let (month, day) = small(month).zip(small(day)).ok_or(NO_DATE)?;
    Date::new(year, month, day).map_err(|_| "is a day that does not exist")
}

/// One date, or the first and the last of several: `2026-10-01..2026-10-07`, also with `to`, `~`, `至`, a dash or a slash.
pub(crate) fn dates(text: &str) -> Result<(Date, Date), &'static str> {
    let one = date(text);
    let halves = ["..", "to", "~", "至", "到", "--", "-", "/"].into_iter().flat_map(|between| {
        text.match_indices(between).map(move |(at, _)| (date(&text[..at]), date(&text[at + between.len()..])))
    });
    let mut why = one.err().unwrap_or_default();
    for halves in halves.filter(|_| one.is_err()) {
        match halves {
            (Ok(first), Ok(last)) if first <= last => return Ok((first, last)),
            (Ok(_), Ok(_)) => return Err("ends before it begins"),
            (Ok(_), Err(_)) => why = "ends with no whole date: write it like \"2026-10-01..2026-10-07\"",
            _ => {}
        }
    }
    one.map(|day| (day, day)).map_err(|_| why)
}

/// `Sat`, `saturday`, `周六`, `星期六`. From Monday on, which is 0.
pub(crate) fn weekday(text: &str) -> Result<usize, &'static str> {
    let text = text.to_lowercase().replace('天', "日");
    let chinese = ["周", "星期"].iter().find_map(|word| text.strip_prefix(word));
    let is_it = |(name, character): &(&str, &str)| {
        text.len() >= 3 && name.to_lowercase().starts_with(&text) || chinese == Some(*character)
    };
    WEEKDAYS.iter().position(is_it).ok_or("is no day of the week: write it like \"Sat\"")
}

/// A place's name in the IANA database, or UTC. An abbreviation or an offset would not follow summer time.
pub(crate) fn zone(text: &str) -> Result<TimeZone, &'static str> {
    let name = text.replace(' ', "_").to_lowercase();
    let is_place = name.contains('/') && !name.starts_with("etc/") && !name.starts_with("right/");
    let found = (is_place || name == "utc" || name == "etc/utc").then(|| TimeZone::get(&name).ok());
    found.flatten().ok_or("is no place's time zone: write it like \"Asia/Shanghai\", or \"UTC\"")
}
