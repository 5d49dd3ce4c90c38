//! Reads a calendar's file, which is TOML in UTF-8, or in UTF-16 with a byte order mark.
//!
//! Invariants: a fault names its line; no key and no day is passed over in silence; from each business day but the last, a cut-off can
//! lead to the next.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use jiff::civil::Date;
use tercet_proto::text::quote;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::values::{self, TimeOfDay};
use crate::{Calendar, business, days};

const MAX_BYTES: u64 = 1 << 20;
/// Nobody knows holidays further ahead, so a longer validity is a mistyped year.
const MAX_YEARS: i16 = 15;
const KEYS: [&str; 10] = [
    "journals",
    "time_zone",
    "valid_from",
    "valid_through",
    "sessions",
    "cut_off",
    "weekend",
    "holidays",
    "working_days",
    "settle_within",
];

/// What is wrong in a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{why}", line.map(|line| format!("line {line}: ")).unwrap_or_default())]
pub struct Fault {
    /// From 1. None: something is missing.
    pub line: Option<usize>,
    why: String,
}

/// Why there is no calendar.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file cannot be read.
    #[error("{}: {}", .0.display(), .1)]
    Unreadable(PathBuf, std::io::Error),
    /// It has a fault.
    #[error("{}: {}", .0.display(), .1)]
    Faulty(PathBuf, Fault),
}

/// A value, or one of a list.
struct Item {
    key: &'static str,
    line: usize,
    text: String,
}

impl Item {
    fn fault(&self, why: impl std::fmt::Display) -> Fault {
        Fault { line: Some(self.line), why: format!("{}: {} {why}", self.key, quote(&self.text)) }
    }

    fn read<T>(&self, read: impl Fn(&str) -> Result<T, &'static str>) -> Result<T, Fault> {
        read(&self.text).map_err(|why| self.fault(why))
    }
}

/// The line and the values of each key.
struct Items(BTreeMap<&'static str, (usize, Vec<Item>)>);

impl Items {
    fn of(text: &str) -> Result<Self, Fault> {
        let ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let line_at = |at: usize| ends.partition_point(|end| *end < at) + 1;
        let table = DeTable::parse(text).map_err(|error| Fault {
            line: error.span().map(|span| line_at(span.start)),
            why: format!(
                "{}; this is TOML, as in holidays = [2026-01-01, \"2026-10-01..2026-10-07\"]",
                error.message()
            ),
        })?;
        let mut items = BTreeMap::new();
        for (name, value) in table.get_ref() {
            let line = line_at(name.span().start);
            let fault = |why| Fault { line: Some(line), why };
            let bare = |name: &str| name.to_lowercase().replace(['_', '-'], "");
            let Some(key) = KEYS.into_iter().find(|key| bare(key) == bare(name.get_ref())) else {
                return Err(fault(format!(
                    "{} is none of the keys {}",
                    quote(name.get_ref()),
                    KEYS.join(", ")
                )));
            };
            let values: Vec<&Spanned<DeValue<'_>>> = match value.get_ref() {
                DeValue::Array(list) => list.iter().collect(),
                _ => vec![value],
            };
            let mut read = Vec::new();
            for value in values {
                let written = value.get_ref().as_str().or_else(|| text.get(value.span()));
                let (line, written) =
                    (line_at(value.span().start), values::plain(written.unwrap_or_default()));
                read.extend(written.split([',', '、']).map(|text| Item {
                    key,
                    line,
                    text: text.trim().into(),
                }));
            }
            if let Some((other, _)) = items.insert(key, (line, read)) {
                return Err(fault(format!("{key} is given on line {other}, too")));
            }
        }
        Ok(Self(items))
    }

    fn given(&self, key: &str) -> Option<&[Item]> {
        self.0.get(key).map(|(_, items)| &items[..])
    }

    fn list(&self, key: &str) -> Result<&[Item], Fault> {
        self.given(key).ok_or_else(|| Fault { line: None, why: format!("the key {key} is missing") })
    }

    fn fault(&self, key: &str, why: &str) -> Fault {
        Fault { line: self.0.get(key).map(|(line, _)| *line), why: format!("{key}: {why}") }
    }

    fn one(&self, key: &str) -> Result<&Item, Fault> {
        match self.list(key)? {
            [item] => Ok(item),
            _ => Err(self.fault(key, "one value is needed")),
        }
    }

    /// Each day of a list, with the value that names it.
    fn days(&self, key: &str, (first, last): (Date, Date)) -> Result<BTreeMap<Date, &Item>, Fault> {
        let mut named = BTreeMap::new();
        for item in self.given(key).unwrap_or_default() {
            let (from, to) = item.read(values::dates)?;
            if from < first || to > last {
                return Err(
                    item.fault(format!("is not within valid_from and valid_through, {first} to {last}"))
                );
            }
            for day in days(from, to) {
                // A line that was copied and not changed stands for a day that is missing.
                if let Some(other) = named.insert(day, item) {
                    return Err(item.fault(format!("names {day}, as line {} does", other.line)));
                }
            }
        }
        Ok(named)
    }

    fn journals(&self) -> Result<Vec<String>, Fault> {
        let mut names = Vec::new();
        for item in self.list("journals")? {
            let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
            if !(1..=64).contains(&item.text.len()) || !item.text.bytes().all(is_allowed) {
                return Err(item.fault("is no journal's name"));
            } else if names.contains(&item.text) {
                return Err(item.fault("is named twice"));
            }
            names.push(item.text.clone());
        }
        if names.is_empty() { Err(self.fault("journals", "at least one is needed")) } else { Ok(names) }
    }

    /// The last session may be listed, although the cut-off ends it.
    fn sessions(&self, cut_off: TimeOfDay) -> Result<Vec<TimeOfDay>, Fault> {
        let mut ends: Vec<TimeOfDay> = Vec::new();
        for item in self.given("sessions").unwrap_or_default() {
            let end = item.read(values::time)?;
            if let Some(before) = ends.last().filter(|before| **before >= end) {
                return Err(item.fault(format!("is not later than {before}: list the times in their order")));
            } else if end > cut_off || !end.is_within_a_day_of(cut_off) {
                return Err(item.fault(format!("is not within the 24 hours before the cut-off, {cut_off}")));
            }
            ends.push(end);
        }
        ends.retain(|end| *end != cut_off);
        Ok(ends)
    }

    fn weekend(&self) -> Result<[bool; 7], Fault> {
        let Some(items) = self.given("weekend") else { return Ok(std::array::from_fn(|day| day >= 5)) };
        let mut weekend = [false; 7];
        for item in items {
            if std::mem::replace(&mut weekend[item.read(values::weekday)?], true) {
                return Err(item.fault("is named twice"));
            }
        }
        Ok(weekend)
    }
}

/// The text with line feeds. Bytes that are no UTF-8 do no harm in a comment, and are refused in a value.
fn decode(bytes: &[u8]) -> String {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    // No value has these, so they can only be what a Chinese keyboard or a word processor has made of TOML's marks.
    let mark = |letter| match letter {
        '\r' => '\n',
        '“' | '”' | '＂' => '"',
        '‘' | '’' => '\'',
        '，' => ',',
        '＝' => '=',
        '\u{a0}' | '\u{3000}' | '\u{feff}' => ' ',
        other => other,
    };
    text.replace("\r\n", "\n").chars().map(mark).collect()
}

impl Calendar {
    /// Reads a file.
    ///
    /// # Errors
    /// It cannot be read, or has a fault.
    pub fn read(path: &Path) -> Result<Self, ReadError> {
        let mut bytes = Vec::new();
        let read =
            std::fs::File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
        read.map_err(|error| ReadError::Unreadable(path.to_owned(), error))?;
        Self::parse(&bytes).map_err(|fault| ReadError::Faulty(path.to_owned(), fault))
    }

    /// Reads a file's bytes.
    ///
    /// # Errors
    /// Its first fault.
    pub fn parse(bytes: &[u8]) -> Result<Self, Fault> {
        if bytes.len() as u64 > MAX_BYTES {
            return Err(Fault { line: None, why: "a calendar has at most 1 MiB".into() });
        }
        let items = Items::of(&decode(bytes))?;
        let (from, through) = (items.one("valid_from")?, items.one("valid_through")?);
        let (first, last) = (from.read(values::date)?, through.read(values::date)?);
        if last < first || last.year() - first.year() > MAX_YEARS {
            return Err(through.fault(format!("is not within the {MAX_YEARS} years after {first}")));
        }
        let cut_off = items.one("cut_off")?.read(values::time)?;
        // A house without holidays says so.
        items.list("holidays")?;
        let holidays = items.days("holidays", (first, last))?;
        let working_days = items.days("working_days", (first, last))?;
        let within =
            |text: &str| tercet_base::duration::parse(text).map_err(|_| "is no duration, such as \"2h\"");
        let settle_within = items.given("settle_within").map(|_| items.one("settle_within")?.read(within));
        let calendar = Self {
            journals: items.journals()?,
            zone: items.one("time_zone")?.read(values::zone)?,
            first,
            last,
            sessions: items.sessions(cut_off)?,
            cut_off,
            weekend: items.weekend()?,
            holidays: holidays.keys().copied().collect(),
            working_days: working_days.keys().copied().collect(),
            settle_within: settle_within.transpose()?,
        };
        for (day, item) in working_days {
            if let Some(holiday) = holidays.get(&day) {
                return Err(item.fault(format!("names {day}, which line {} makes a holiday", holiday.line)));
            } else if !calendar.is_weekend(day) {
                return Err(
                    item.fault(format!("names a {}, which is no day of the weekend", day.strftime("%A")))
                );
            }
        }
        let mut open = first;
        for day in days(first, last) {
            let is_near =
                business(day).zip(business(open)).is_some_and(|(day, open)| day.is_within_a_month_of(open));
            if !is_near {
                let why =
                    format!("leaves no business day in the month after {open}, and no cut-off leads further");
                let holiday = holidays.range(open..day).next_back();
                return Err(
                    holiday.map_or_else(|| items.fault("weekend", &why), |(_, item)| item.fault(&why))
                );
            } else if calendar.is_open(day) {
                open = day;
            }
        }
        Ok(calendar)
    }
}
