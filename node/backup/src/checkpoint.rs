//! A checkpoint: one group's state after a record, as a node has exported it. A restore replays only what follows it.
//!
//! | module | purpose |
//! |---|---|
//! | `take` | decides when one is due, and stores it |
//! | `lent` | lets a ledger read its tables in the store |
//! | `upkeep` | verifies and prunes them |
//!
//! Invariants: a checkpoint is stored after its files; a file is shared by the checkpoints of one epoch that list it; no point names a
//! checkpoint, so a backup without any is whole.

mod lent;
mod take;
mod upkeep;

use std::fmt;

use prost::Message;
use tercet_storage::archive::{TermSpan, UnitId};
use tercet_storage::cipher;
use tercet_storage::{GroupId, LogRecord};

pub use self::lent::Lent;
pub use self::take::{Piecewise, Size, is_due};
use crate::error::{BackupError, Damage, Result, sift};
use crate::name::{EpochName, Unit, decimal};
use crate::point::Point;
use crate::repository::Repository;

const MAGIC: &[u8; 8] = b"TERCETC1";
/// A file is stored in parts of this size. It holds whole pages of a table.
const PART_BYTES: u64 = 8 << 20;

/// The name of a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckpointName {
    /// The last record that its state has applied.
    pub index: u64,
    /// The history that it was taken in.
    pub epoch: EpochName,
    /// Its group.
    pub group: GroupId,
}

impl fmt::Display for CheckpointName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "checkpoints/{}/{}/{}", self.epoch, self.group, self.index)
    }
}

impl CheckpointName {
    /// The directory of its files.
    fn state_dir(&self) -> String {
        format!("state/{}/{}", self.epoch, self.group)
    }
}

/// The rows of a checkpoint, or one of its tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StateFile {
    /// A table's own id. That of the rows is random.
    pub id: u128,
    /// Its length.
    pub bytes: u64,
    /// The index of the checkpoint with which it was stored.
    pub since: u64,
}

/// One object of a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Part {
    /// Below the cluster's directory.
    name: String,
    offset: u64,
    bytes: u64,
}

/// See the module's description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// Where it stands.
    pub name: CheckpointName,
    /// When it was taken, in microseconds since 1970. Only the next one's turn depends on it.
    pub taken_us: i64,
    /// The entries of its journals.
    pub entries: u64,
    /// The node that has given it.
    pub node: String,
    /// The rows of the index.
    pub rows: StateFile,
    /// The tables that they list.
    pub tables: Vec<StateFile>,
    /// The group's units that the node had by then, from the first on.
    pub units: Vec<Unit>,
    /// The terms of all its records. With `origin` they can stand in for a unit that is lost.
    pub terms: Vec<TermSpan>,
    /// Record 0.
    pub origin: LogRecord,
}

#[derive(Clone, PartialEq, Message)]
struct StoredCheckpoint {
    #[prost(int64, tag = "1")]
    taken_us: i64,
    #[prost(uint64, tag = "2")]
    entries: u64,
    #[prost(string, tag = "3")]
    node: String,
    #[prost(message, repeated, tag = "4")]
    files: Vec<StoredFile>,
    #[prost(message, repeated, tag = "5")]
    units: Vec<StoredUnit>,
    #[prost(message, repeated, tag = "6")]
    terms: Vec<StoredTerm>,
    #[prost(uint64, tag = "7")]
    origin_leader: u64,
    #[prost(uint32, tag = "8")]
    origin_tag: u32,
    #[prost(bytes = "bytes", tag = "9")]
    origin_payload: bytes::Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct StoredFile {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(uint64, tag = "2")]
    bytes: u64,
    #[prost(uint64, tag = "3")]
    since: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredUnit {
    #[prost(uint64, tag = "1")]
    last: u64,
    #[prost(bytes = "vec", tag = "2")]
    id: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredTerm {
    #[prost(uint64, tag = "1")]
    last: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
}

/// Gives each of these ascending last indexes its first one. `None`: they do not ascend.
fn spans(lasts: impl Iterator<Item = u64>) -> Option<Vec<(u64, u64)>> {
    let mut next = 0;
    let span = |last: u64| {
        let first = std::mem::replace(&mut next, last.checked_add(1)?);
        (first <= last).then_some((first, last))
    };
    lasts.map(span).collect()
}

impl Checkpoint {
    /// The term of its last record.
    pub fn term(&self) -> u64 {
        self.terms.last().map_or(0, |span| span.term)
    }

    /// The first record after its units.
    pub fn unarchived(&self) -> u64 {
        self.units.last().map_or(0, |unit| unit.last + 1)
    }

    /// The objects of one of its files, in order.
    pub fn parts_of(&self, file: &StateFile) -> impl Iterator<Item = Part> + use<> {
        let (dir, StateFile { id, bytes, since }) = (self.name.state_dir(), *file);
        (0..bytes.div_ceil(PART_BYTES)).map(move |number| Part {
            name: format!("{dir}/{since}-{id:032x}-{number}"),
            offset: number * PART_BYTES,
            bytes: PART_BYTES.min(bytes - number * PART_BYTES),
        })
    }

    /// The objects of all its files.
    pub fn parts(&self) -> impl Iterator<Item = Part> {
        std::iter::once(&self.rows).chain(&self.tables).flat_map(|file| self.parts_of(file))
    }

    fn encode(&self) -> Vec<u8> {
        let file = |&StateFile { id, bytes, since }| StoredFile { id: id.to_be_bytes().into(), bytes, since };
        let stored = StoredCheckpoint {
            taken_us: self.taken_us,
            entries: self.entries,
            node: self.node.clone(),
            files: std::iter::once(&self.rows).chain(&self.tables).map(file).collect(),
            units: self
                .units
                .iter()
                .map(|unit| StoredUnit { last: unit.last, id: unit.id.0.into() })
                .collect(),
            terms: self.terms.iter().map(|span| StoredTerm { last: span.last, term: span.term }).collect(),
            origin_leader: self.origin.leader,
            origin_tag: self.origin.tag.into(),
            origin_payload: self.origin.payload.clone(),
        };
        [MAGIC, &stored.encode_to_vec()[..]].concat()
    }

    fn decode(name: CheckpointName, bytes: &[u8]) -> Option<Self> {
        let stored = StoredCheckpoint::decode(bytes.strip_prefix(MAGIC)?).ok()?;
        let file = |StoredFile { id, bytes, since }| {
            Some(StateFile { id: u128::from_be_bytes(id.try_into().ok()?), bytes, since })
        };
        let mut files = stored.files.into_iter().map(file);
        let units = spans(stored.units.iter().map(|unit| unit.last))?.into_iter().zip(&stored.units);
        let units =
            units.map(|((first, last), unit)| Some(Unit { first, last, id: UnitId::from_slice(&unit.id)? }));
        let terms = spans(stored.terms.iter().map(|span| span.last))?.into_iter().zip(&stored.terms);
        let terms: Vec<_> =
            terms.map(|((first, last), span)| TermSpan { term: span.term, first, last }).collect();
        let (term, tag) = (terms.first()?.term, stored.origin_tag.try_into().ok()?);
        let checkpoint = Self {
            name,
            taken_us: stored.taken_us,
            entries: stored.entries,
            node: stored.node,
            rows: files.next()??,
            tables: files.collect::<Option<_>>()?,
            units: units.collect::<Option<_>>()?,
            terms,
            origin: LogRecord {
                index: 0,
                term,
                leader: stored.origin_leader,
                tag,
                payload: stored.origin_payload,
            },
        };
        let ends_there =
            checkpoint.terms.last()?.last == name.index && checkpoint.unarchived() <= name.index + 1;
        ends_there.then_some(checkpoint)
    }
}

impl Repository {
    /// The checkpoints that were taken of a group in an epoch, oldest first.
    pub fn checkpoints(&self, epoch: EpochName, group: GroupId) -> Result<Vec<CheckpointName>> {
        let names = self.store.names(&self.path(format_args!("checkpoints/{epoch}/{group}")))?;
        let mut indexes: Vec<u64> = names.iter().filter_map(|name| decimal(name)).collect();
        indexes.sort_unstable();
        Ok(indexes.into_iter().map(|index| CheckpointName { index, epoch, group }).collect())
    }

    /// Those that lie on a group's way to a point, oldest first. One of an earlier epoch counts if the takeover has kept its last record.
    pub fn checkpoints_before(&self, point: &Point, group: GroupId) -> Result<Vec<CheckpointName>> {
        let (own, mut all) = (point.name.epoch, Vec::new());
        let last = point.groups.get(group as usize).map(|of| of.last.index);
        for epoch in
            self.epochs_of("checkpoints")?.into_iter().filter(|it| *it == own || it.number < own.number)
        {
            let mut names = self.checkpoints(epoch, group)?;
            names.retain(|name| Some(name.index) <= last);
            while let Some(name) = names.last().filter(|_| epoch != own) {
                let (stated, mut found) = (sift(self.checkpoint(*name))?.ok().map(|it| it.term()), None);
                self.pick(point, group, &[name.index].into(), &mut |record| found = Some(record.term))?;
                if stated.is_some() && stated == found {
                    break;
                }
                names.pop();
            }
            all.extend(names);
        }
        all.sort_unstable();
        Ok(all)
    }

    /// Reads a checkpoint, without its files.
    pub fn checkpoint(&self, name: CheckpointName) -> Result<Checkpoint> {
        let path = self.path(name);
        let other = || BackupError::from(Damage::corrupt(&path, "this version does not know its format"));
        Checkpoint::decode(name, &self.read(&path)?).ok_or_else(other)
    }

    /// Reads an object of a checkpoint's file.
    pub fn read_part(&self, part: &Part) -> Result<Vec<u8>> {
        let path = self.path(&part.name);
        let plain = Some(self.read(&path)?).filter(|plain| plain.len() as u64 == part.bytes);
        plain.ok_or_else(|| Damage::corrupt(path, "it has a wrong size").into())
    }

    /// Reads a checkpoint's rows.
    pub fn read_rows(&self, checkpoint: &Checkpoint) -> Result<Vec<u8>> {
        let mut rows = Vec::new();
        for part in checkpoint.parts_of(&checkpoint.rows) {
            rows.append(&mut self.read_part(&part)?);
        }
        Ok(rows)
    }

    /// Fails if one listing shows that an object of a checkpoint is missing or has a wrong size.
    pub fn ensure_listed(&self, checkpoint: &Checkpoint) -> Result<()> {
        let listed = self.listed_parts(checkpoint.name)?;
        checkpoint.parts().try_for_each(|part| match listed.get(&part.name) {
            Some(bytes) if *bytes == cipher::stored_len(part.bytes) => Ok(()),
            // Another store may have it whole.
            Some(_) if self.copies.len() > 1 => self.read_part(&part).map(drop),
            Some(_) => Err(Damage::corrupt(self.path(&part.name), "it has a wrong size").into()),
            None => Err(Damage::missing(self.path(&part.name)).into()),
        })
    }

    /// The objects of all files of a group and epoch, by the names of their parts, with their sizes.
    fn listed_parts(&self, of: CheckpointName) -> Result<std::collections::BTreeMap<String, u64>> {
        let (dir, mut listed) = (of.state_dir(), std::collections::BTreeMap::new());
        let mut found = |name: &str, bytes| _ = listed.insert(format!("{dir}/{name}"), bytes);
        self.store.backend.list(&self.path(&dir), "", &mut found)?;
        Ok(listed)
    }
}
