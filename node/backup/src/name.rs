//! The names of objects below `URL/CLUSTER-ID/`.
//!
//! Invariants: a value has exactly one name; the names of an epoch's points sort as their times do.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use jiff::civil::DateTime;
use tercet_base::utc;
use tercet_storage::GroupId;
use tercet_storage::archive::UnitId;

const TIME: &str = "%Y%m%dT%H%M%S.%6fZ";

/// Text that is not the name that was expected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected {0}")]
pub struct NameError(&'static str);

/// Decodes lower-case hexadecimal digits.
fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    tercet_base::hex::decode_lower(text)?.try_into().ok()
}

/// Decodes a number without a sign or leading zeros, below 2^63.
pub(crate) fn decimal(text: &str) -> Option<u64> {
    let number = text.parse::<i64>().ok().filter(|number| number.to_string() == text)?;
    number.try_into().ok()
}

/// Decodes `FIRST-LAST`.
pub(crate) fn range(text: &str) -> Option<(u64, u64)> {
    let (first, last) = text.split_once('-')?;
    Some((decimal(first)?, decimal(last)?)).filter(|(first, last)| first <= last)
}

/// Ranges of records, for people.
pub fn name_records(lost: &[RangeInclusive<u64>]) -> String {
    let runs = lost.chunk_by(|earlier, later| earlier.end().checked_add(1) == Some(*later.start()));
    let ranges: Vec<_> =
        runs.map(|run| format!("{} to {}", run[0].start(), run[run.len() - 1].end())).collect();
    format!("the records {}", ranges.join(", "))
}

/// The id of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub [u8; 16]);

impl fmt::Display for ClusterId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for ClusterId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        unhex(text).map(Self).ok_or(NameError("a cluster's id of 32 hexadecimal digits"))
    }
}

/// A history of a cluster. Two takeovers that did not know of each other may have the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EpochName {
    /// Counts from 1.
    pub number: u64,
    /// Zeros in the first epoch.
    pub id: [u8; 16],
}

impl fmt::Display for EpochName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{:032x}", self.number, u128::from_be_bytes(self.id))
    }
}

impl FromStr for EpochName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let parts = text.split_once('-');
        let name = parts.and_then(|(number, id)| Some(Self { number: decimal(number)?, id: unhex(id)? }));
        name.ok_or(NameError("an epoch as NUMBER-ID"))
    }
}

/// The name of a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PointName {
    /// The history that it belongs to.
    pub epoch: EpochName,
    /// When the round that wrote it began, in microseconds since 1970.
    pub time_us: i64,
}

impl PointName {
    /// The last part of the name.
    pub(crate) fn time(&self) -> String {
        utc::from_us(self.time_us)
            .map_or_else(|| self.time_us.to_string(), |at| at.strftime(TIME).to_string())
    }

    /// The point of an epoch whose name ends with `time`.
    pub(crate) fn of(epoch: EpochName, time: &str) -> Option<Self> {
        Some(Self { epoch, time_us: utc::to_us(DateTime::strptime(TIME, time).ok()?) })
            .filter(|name| name.time() == time)
    }
}

impl fmt::Display for PointName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "points/{}/{}", self.epoch, self.time())
    }
}

impl FromStr for PointName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let parts = text.strip_prefix("points/").and_then(|rest| rest.split_once('/'));
        let name = parts.and_then(|(epoch, time)| Self::of(epoch.parse().ok()?, time));
        name.ok_or(NameError("a point as points/EPOCH/TIME"))
    }
}

/// A unit of a group's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Unit {
    /// The index of its first record.
    pub first: u64,
    /// The index of its last record.
    pub last: u64,
    /// The id that it has on every node.
    pub id: UnitId,
}

impl Unit {
    /// The unit with an id in hexadecimal digits, as nodes state it.
    pub fn with_id(first: u64, last: u64, id: &str) -> Option<Self> {
        (first <= last).then_some(Self { first, last, id: UnitId(unhex(id)?) })
    }

    /// The name of its object.
    pub fn name(&self, group: GroupId) -> String {
        format!("units/{group}/{}-{}-{}", self.first, self.last, self.id)
    }

    /// Decodes the last part of that name.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (indexes, id) = text.rsplit_once('-')?;
        let (first, last) = range(indexes)?;
        Self::with_id(first, last, id)
    }
}

/// The name of a tail's object.
pub(crate) fn tail_name(epoch: EpochName, group: GroupId, first: u64, last: u64) -> String {
    format!("tails/{epoch}/{group}/{first}-{last}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_has_exactly_one_name() {
        let point =
            PointName { epoch: EpochName { number: 2, id: [0xab; 16] }, time_us: 1_798_315_456_000_123 };
        let epoch = format!("2-{}", "ab".repeat(16));
        assert_eq!(point.to_string(), format!("points/{epoch}/20261226T200416.000123Z"));
        assert_eq!(point.to_string().parse(), Ok(point));
        for time in ["+20261226T200416.000123Z", "20261226T200416Z", "20261226T200416.000123Z.tmp", ""] {
            assert_eq!(PointName::of(point.epoch, time), None, "{time}");
        }
        for text in
            [format!("0{epoch}"), format!("+{epoch}"), epoch.to_uppercase(), format!("2-{}", "é".repeat(16))]
        {
            assert!(text.parse::<EpochName>().is_err(), "{text}");
        }
        for text in ["00-1", "2-1", "-1-1", "0-9223372036854775808", "1"] {
            assert_eq!(range(text), None, "{text}");
        }
    }
}
