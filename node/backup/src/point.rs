//! A point: what a backup held of each group's log at one time, and its bytes.
//!
//! Invariants: a decoded group's tails follow its unit and each other without a gap, and end with its last record; a point's size grows
//! only with the logarithm of the rounds since a group's last unit.

use std::ops::RangeInclusive;

use prost::Message;
use tercet_storage::archive::UnitId;
use tercet_storage::{GroupId, LogPoint};

use crate::name::{EpochName, PointName, Unit, tail_name};

const MAGIC: &[u8; 8] = b"TERCETP1";
/// So many tails of one level are written again as one tail of the next level.
const MERGED: usize = 16;

/// Records that follow a group's newest unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tail {
    /// The index of its first record.
    pub first: u64,
    /// The index of its last record.
    pub last: u64,
    /// The first eight bytes of the id that it would have as the group's next unit.
    pub(crate) check: u64,
    pub(crate) payload_bytes: u64,
    /// How often its oldest records have been merged.
    pub(crate) level: u32,
}

/// What a point states of a tail's id.
pub(crate) fn check_of(id: UnitId) -> u64 {
    id.0.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// Adds what a listing shows of a unit to a sum: its id, and the size of its object.
pub(crate) fn add_unit(sum: u64, unit: &Unit, bytes: u64) -> u64 {
    sum.wrapping_add(check_of(unit.id)).wrapping_add(bytes)
}

/// How many of these tails stay when a new one is written, and the new one's level. It takes over the records of the others.
pub(crate) fn merge(tails: &[Tail]) -> (usize, u32) {
    let (mut kept, mut level) = (tails.len(), 0);
    while let Some(from) = kept.checked_sub(MERGED - 1)
        && tails[from..kept].iter().all(|tail| tail.level == level)
    {
        (kept, level) = (from, level + 1);
    }
    (kept, level)
}

/// One group in a point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupPoint {
    /// The last record.
    pub last: LogPoint,
    /// The ledger's tally after it.
    pub tally: u64,
    /// The newest unit, whose id stands for all units before it.
    pub unit: Option<Unit>,
    /// The records after that unit.
    pub tails: Vec<Tail>,
    /// The CRC of the last record's payload.
    pub(crate) last_crc: u32,
    /// All its units, summed with [`add_unit`]. A listing that gives another sum is a reason to look at each.
    pub(crate) units_sum: u64,
}

/// A state of the cluster that can be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Point {
    /// Its epoch and its time.
    pub name: PointName,
    /// The cluster's name in its topology.
    pub cluster_name: String,
    /// Whether it is known to hold everything that was acknowledged before its time. That needs a leader and a majority.
    pub is_confirmed: bool,
    /// Every group, by its number.
    pub groups: Vec<GroupPoint>,
    /// The time of the point that its writer knew last in this epoch.
    pub(crate) previous_us: Option<i64>,
    /// The times of the lost and damaged points that a repair has given up with this one.
    pub(crate) given_up_us: Vec<i64>,
    /// When its round began, by the clocks of the nodes and the writer together. `None`: only its name tells.
    pub(crate) agreed_us: Option<i64>,
}

/// The records that a unit lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holes {
    /// Its group.
    pub group: GroupId,
    /// The unit.
    pub unit: Unit,
    /// At least one range.
    pub lost: Vec<RangeInclusive<u64>>,
}

/// An object that holds records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Piece {
    Unit(GroupId, Unit),
    /// With the id of the unit before it.
    Tail(EpochName, GroupId, Tail, UnitId),
}

impl Piece {
    pub(crate) fn name(&self) -> String {
        match *self {
            Self::Unit(group, unit) => unit.name(group),
            Self::Tail(epoch, group, tail, _) => tail_name(epoch, group, tail.first, tail.last),
        }
    }

    /// Its group, and the indexes of its first and last record.
    pub(crate) fn place(&self) -> (GroupId, u64, u64) {
        match *self {
            Self::Unit(group, Unit { first, last, .. })
            | Self::Tail(_, group, Tail { first, last, .. }, _) => (group, first, last),
        }
    }

    /// Whether records with this id are its own.
    pub(crate) fn has_id(&self, id: UnitId) -> bool {
        match self {
            Self::Unit(_, unit) => unit.id == id,
            Self::Tail(_, _, tail, _) => tail.check == check_of(id),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
struct StoredPoint {
    #[prost(string, tag = "1")]
    cluster_name: String,
    #[prost(bool, tag = "2")]
    confirmed: bool,
    #[prost(message, repeated, tag = "3")]
    groups: Vec<StoredGroup>,
    #[prost(int64, optional, tag = "4")]
    previous_us: Option<i64>,
    #[prost(int64, repeated, tag = "5")]
    given_up_us: Vec<i64>,
    #[prost(int64, optional, tag = "10")]
    agreed_us: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredGroup {
    #[prost(uint64, tag = "1")]
    last_index: u64,
    #[prost(uint64, tag = "2")]
    last_term: u64,
    #[prost(fixed32, tag = "3")]
    last_crc: u32,
    #[prost(fixed64, tag = "4")]
    tally: u64,
    #[prost(uint64, tag = "5")]
    unit_first: u64,
    #[prost(uint64, tag = "6")]
    unit_last: u64,
    #[prost(bytes = "vec", tag = "7")]
    unit_id: Vec<u8>,
    #[prost(message, repeated, tag = "8")]
    tails: Vec<StoredTail>,
    #[prost(fixed64, tag = "9")]
    units_sum: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredTail {
    #[prost(uint64, tag = "1")]
    records: u64,
    #[prost(fixed64, tag = "2")]
    check: u64,
    #[prost(uint64, tag = "3")]
    payload_bytes: u64,
    #[prost(uint32, tag = "4")]
    level: u32,
}

impl GroupPoint {
    fn stored(&self) -> StoredGroup {
        let tail = |&Tail { first, last, check, payload_bytes, level }| StoredTail {
            records: last - first + 1,
            check,
            payload_bytes,
            level,
        };
        StoredGroup {
            last_index: self.last.index,
            last_term: self.last.term,
            last_crc: self.last_crc,
            tally: self.tally,
            unit_first: self.unit.map_or(0, |unit| unit.first),
            unit_last: self.unit.map_or(0, |unit| unit.last),
            unit_id: self.unit.map_or_else(Vec::new, |unit| unit.id.0.to_vec()),
            tails: self.tails.iter().map(tail).collect(),
            units_sum: self.units_sum,
        }
    }

    fn decode(stored: &StoredGroup) -> Option<Self> {
        let (mut unit, mut tails, mut next) = (None, Vec::new(), 0);
        if !stored.unit_id.is_empty() {
            let (first, last, id) =
                (stored.unit_first, stored.unit_last, UnitId::from_slice(&stored.unit_id)?);
            (unit, next) = (Some(Unit { first, last, id }), last.checked_add(1).filter(|_| first <= last)?);
        }
        for &StoredTail { records, check, payload_bytes, level } in &stored.tails {
            let first = next;
            next = first.checked_add(records).filter(|_| records > 0)?;
            tails.push(Tail { first, last: next - 1, check, payload_bytes, level });
        }
        let last = LogPoint { term: stored.last_term, index: stored.last_index };
        let StoredGroup { tally, last_crc, units_sum, .. } = *stored;
        let group = Self { last, tally, unit, tails, last_crc, units_sum };
        (next.checked_sub(1) == Some(last.index)).then_some(group)
    }
}

impl Point {
    /// The groups with their numbers.
    pub fn numbered(&self) -> impl Iterator<Item = (GroupId, &GroupPoint)> {
        (0..).zip(&self.groups)
    }

    /// The tails of all groups.
    pub(crate) fn tails(&self) -> impl Iterator<Item = Piece> {
        let epoch = self.name.epoch;
        self.numbered().flat_map(move |(group, of)| {
            let previous = of.unit.map_or(UnitId::NONE, |unit| unit.id);
            of.tails.iter().map(move |tail| Piece::Tail(epoch, group, *tail, previous))
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let stored = StoredPoint {
            cluster_name: self.cluster_name.clone(),
            confirmed: self.is_confirmed,
            groups: self.groups.iter().map(GroupPoint::stored).collect(),
            previous_us: self.previous_us,
            given_up_us: self.given_up_us.clone(),
            agreed_us: self.agreed_us,
        };
        [MAGIC, &stored.encode_to_vec()[..]].concat()
    }

    pub(crate) fn decode(name: PointName, bytes: &[u8]) -> Option<Self> {
        let StoredPoint { cluster_name, confirmed, groups, previous_us, given_up_us, agreed_us } =
            StoredPoint::decode(bytes.strip_prefix(MAGIC)?).ok()?;
        let groups: Vec<_> = groups.iter().map(GroupPoint::decode).collect::<Option<_>>()?;
        let point =
            Self { name, cluster_name, is_confirmed: confirmed, groups, previous_us, given_up_us, agreed_us };
        (!point.groups.is_empty()).then_some(point)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A year has 3,153,600 rounds of ten seconds.
    #[test]
    fn a_year_of_rounds_without_a_unit_leaves_few_tails() {
        let (mut tails, mut most, mut written) = (Vec::<Tail>::new(), 0, 0);
        for last in 0..3_153_600 {
            let (kept, level) = merge(&tails);
            let first = tails.get(kept).map_or(last, |tail| tail.first);
            tails.truncate(kept);
            tails.push(Tail { first, last, check: 0, payload_bytes: 0, level });
            (most, written) = (most.max(tails.len()), written + last - first + 1);
        }
        assert!(most <= 80 && written <= 6 * 3_153_600, "{most} tails, {written} records written");
    }
}
