//! *Facts* are what a journal keeps for ever by a number: how a hold has ended, what is undone of an entry, a closed session, how far that is
//! settled, and a seal. Below level 3 they are rows of the index. From then on they lie in tables, beside the keys.
//!
//! A table never changes, so a checkpoint writes a changed fact as its next *edition*. Edition 0 is the one that the index had.
//!
//! Invariants: an edition is in one table only; the editions from 1 on have no gap; a lookup answers with the highest one; only the conversion
//! writes edition 0, and no checkpoint writes a fact into the index once that has begun.
//!
//! ```text
//! row's hash    that of a key of journal FACTS: tag u8, journal u32, number u64, edition u64
//! row's record  number (7 bytes), tag u8, journal u32, length u8, the value and zeros (11 bytes)
//! a long value  has the length 255, and is that of a mark in the same table, whose key is made of the row's hash
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use tercet_storage::table::{KeyHash, MarkRow, RECORD_BYTES, Row, Seed};

use super::kept::Taken;
use super::keys::{Keys, Stage};
use super::store::{self, LedgerError, TAG_FATE, TAG_REVERSAL, TAG_SEAL, TAG_SESSION, TAG_SETTLEMENT};

/// The tags of facts, in the order of the index.
pub(super) const TAGS: [u8; 5] = [TAG_SEAL, TAG_SETTLEMENT, TAG_SESSION, TAG_REVERSAL, TAG_FATE];

/// No journal has this id, so no key has the hash of a fact.
const FACTS: u32 = u32::MAX - 1;
/// No journal has an id with this bit. The marks of long values do.
const LONG_VALUES: u32 = 1 << 31;

/// The places of a record's fields. Where a fact has its tag, a key's record has 0 or 128.
const TAG_AT: usize = 7;
const LENGTH_AT: usize = 12;
const VALUE_AT: usize = LENGTH_AT + 1;
/// The length of a value that does not fit into the record.
const LONG: u8 = u8::MAX;

/// So many editions are looked for at once. Applying waits meanwhile.
const NUMBERED_AT_ONCE: usize = 128;

const CORRUPT: LedgerError = LedgerError::Corrupt("fact");

/// Names a fact of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fact {
    pub(super) tag: u8,
    pub(super) journal: u32,
    pub(super) number: u64,
}

impl Fact {
    /// Its key in the index.
    pub(super) fn key(self, group: u32) -> Vec<u8> {
        let number = self.number.to_be_bytes();
        // The number of a session has 32 bits.
        let unused = if self.tag == TAG_SESSION { size_of::<u32>() } else { 0 };
        store::journal_key(group, self.tag, self.journal, &number[unused..])
    }

    /// Reverses [`Fact::key`].
    pub(super) fn of_key(group: u32, key: &[u8]) -> Result<Self, LedgerError> {
        let [_, _, _, _, tag, j0, j1, j2, j3, number @ ..] = key else { return Err(CORRUPT) };
        let number = number.iter().fold(0, |sum: u64, byte| sum << u8::BITS | u64::from(*byte));
        let fact = Self { tag: *tag, journal: u32::from_be_bytes([*j0, *j1, *j2, *j3]), number };
        if fact.key(group) == key { Ok(fact) } else { Err(CORRUPT) }
    }

    /// The fact of which a table's record is an edition. None: it is the record of a key.
    pub(super) fn of_record(record: &[u8; RECORD_BYTES]) -> Option<Self> {
        let [n0, n1, n2, n3, n4, n5, n6, tag, j0, j1, j2, j3, ..] = *record;
        let number = u64::from_le_bytes([n0, n1, n2, n3, n4, n5, n6, 0]);
        TAGS.contains(&tag).then_some(Self { tag, journal: u32::from_le_bytes([j0, j1, j2, j3]), number })
    }

    fn hash(self, seed: &Seed, edition: u64) -> KeyHash {
        let mut name = [self.tag; 21];
        name[1..5].copy_from_slice(&self.journal.to_le_bytes());
        name[5..13].copy_from_slice(&self.number.to_le_bytes());
        name[13..].copy_from_slice(&edition.to_le_bytes());
        seed.hash(FACTS, &name)
    }
}

/// The journal and the sequence number of the mark that has the long value of a row.
#[expect(clippy::cast_possible_truncation, reason = "parts of the hash")]
const fn mark_of(hash: KeyHash) -> (u32, u64) {
    (hash.0 as u32 | LONG_VALUES, (hash.0 >> u64::BITS) as u64)
}

/// Whether a table's mark holds the value of a fact, and so tells of no entries.
pub(super) const fn is_long_value(mark: &MarkRow) -> bool {
    mark.journal & LONG_VALUES != 0
}

/// Editions as a table takes them.
#[derive(Default)]
pub(super) struct FactRows {
    pub(super) rows: Vec<Row>,
    marks: BTreeMap<(u32, u64), Vec<u8>>,
}

impl FactRows {
    pub(super) fn push(&mut self, seed: &Seed, (fact, edition): (Fact, u64), value: Vec<u8>) {
        let (hash, mut record) = (fact.hash(seed, edition), [0; RECORD_BYTES]);
        record[..=TAG_AT].copy_from_slice(&fact.number.to_le_bytes());
        record[TAG_AT] = fact.tag;
        record[TAG_AT + 1..LENGTH_AT].copy_from_slice(&fact.journal.to_le_bytes());
        match (u8::try_from(value.len()), record.get_mut(VALUE_AT..VALUE_AT + value.len())) {
            (Ok(length), Some(room)) => {
                room.copy_from_slice(&value);
                record[LENGTH_AT] = length;
            }
            _ => {
                record[LENGTH_AT] = LONG;
                let is_new = self.marks.insert(mark_of(hash), value).is_none();
                assert!(is_new, "{fact:?} has the hash of another fact");
            }
        }
        self.rows.push(Row { hash, record });
    }

    /// The marks of the long values, ascending. They follow those of all journals.
    pub(super) fn marks(&self) -> impl Iterator<Item = MarkRow> {
        self.marks.iter().map(|(&(journal, first_seq), value)| MarkRow {
            journal,
            first_seq,
            log_index: first_seq,
            value: value.clone(),
        })
    }
}

/// The facts that a checkpoint writes into its table.
#[derive(Default)]
pub(super) struct NewFacts {
    /// By tag and journal.
    parts: Vec<(u8, u32, Arc<dyn Taken>)>,
    /// Those of which a table may have an edition, and that were not looked up yet.
    unnumbered: Vec<Fact>,
    /// The highest edition in a table, of those that have one from 1 on.
    editions: BTreeMap<Fact, u64>,
    /// Why the last lookup has failed.
    fault: Option<LedgerError>,
}

impl NewFacts {
    pub(super) fn add(&mut self, tag: u8, journal: u32, values: Arc<dyn Taken>) {
        // A hold ends once.
        if tag != TAG_FATE {
            self.unnumbered.extend(values.numbers().into_iter().map(|number| Fact { tag, journal, number }));
        }
        self.parts.push((tag, journal, values));
    }

    /// Finds the editions of some of them. False: none is left, or a table cannot be read now.
    pub(super) fn number_some(&mut self, keys: &Keys) -> bool {
        for _ in 0..NUMBERED_AT_ONCE {
            let Some(&fact) = self.unnumbered.last() else { return false };
            match keys.newest_edition(fact) {
                Ok(newest) => self.editions.extend(newest.map(|(edition, _)| (fact, edition))),
                Err(error) => {
                    self.fault = Some(error);
                    return false;
                }
            }
            self.unnumbered.pop();
        }
        true
    }

    /// Their next editions, or why those are not known.
    pub(super) fn to_rows(&self, seed: &Seed) -> Result<FactRows, String> {
        if !self.unnumbered.is_empty() {
            return Err(self
                .fault
                .as_ref()
                .map_or("the checkpoint is not filled".into(), ToString::to_string));
        }
        let mut rows = FactRows::default();
        for (tag, journal, values) in &self.parts {
            for (number, value) in values.encoded() {
                let fact = Fact { tag: *tag, journal: *journal, number };
                rows.push(seed, (fact, self.editions.get(&fact).map_or(1, |newest| newest + 1)), value);
            }
        }
        Ok(rows)
    }
}

/// An edition that a table has.
struct Found {
    /// The table's place in the list.
    table: usize,
    row: Row,
}

impl Keys {
    /// The value of a fact as the last checkpoint has left it.
    pub(super) fn fact(&self, fact: Fact) -> Result<Option<Vec<u8>>, LedgerError> {
        if self.stage >= Stage::ConvertingFacts {
            let found = match self.newest_edition(fact)? {
                Some((_, found)) => Some(found),
                None => self.edition(fact, 0)?,
            };
            if let Some(found) = found {
                return self.value_of(&found).map(Some);
            }
        }
        if self.stage == Stage::Facts { Ok(None) } else { Ok(self.index.get(&fact.key(self.group))?) }
    }

    /// The highest edition from 1 on. Its number is doubled until one is missing, and then the gap is halved.
    fn newest_edition(&self, fact: Fact) -> Result<Option<(u64, Found)>, LedgerError> {
        let (mut newest, mut missing): (Option<(u64, Found)>, Option<u64>) = (None, None);
        loop {
            let known = newest.as_ref().map_or(0, |(edition, _)| *edition);
            let next = missing.map_or(known.saturating_mul(2).max(1), |missing| known.midpoint(missing));
            if next == known {
                return Ok(newest);
            }
            match self.edition(fact, next)? {
                Some(found) => newest = Some((next, found)),
                None => missing = Some(next),
            }
        }
    }

    fn edition(&self, fact: Fact, edition: u64) -> Result<Option<Found>, LedgerError> {
        let hash = fact.hash(&self.seed, edition);
        let Some((table, record)) = self.tables.row(hash)? else { return Ok(None) };
        let is_its = Fact::of_record(&record) == Some(fact);
        if is_its { Ok(Some(Found { table, row: Row { hash, record } })) } else { Err(CORRUPT) }
    }

    fn value_of(&self, Found { table, row }: &Found) -> Result<Vec<u8>, LedgerError> {
        match row.record[LENGTH_AT] {
            LONG => self.tables.mark_in(*table, mark_of(row.hash))?.ok_or(CORRUPT),
            length => row.record[VALUE_AT..].get(..length.into()).map(<[u8]>::to_vec).ok_or(CORRUPT),
        }
    }
}
