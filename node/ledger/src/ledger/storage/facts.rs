//! *Facts* are what a journal keeps for ever by a number: how a hold has ended, what is undone of an entry, a closed session, how far that is
//! settled, and a seal. They lie in tables, beside the keys.
//!
//! A table never changes, so a checkpoint writes a changed fact as its next *edition*. Edition 0 is one that was converted from a row of the index (`legacy.rs`).
//!
//! Invariants: an edition is in one table only; the editions from 1 on have no gap; a lookup answers with the highest one; only the conversion
//! writes edition 0.
//!
//! ```text
//! row's hash    that of a key of journal FACTS: tag u8, journal u32, number u64, edition u64
//! row's record  number (7 bytes), tag u8, journal u32, length u8, the value and zeros (11 bytes)
//! a long value  has the length 255, and is that of a mark in the same table, whose key is made of the row's hash
//! ```

use std::collections::BTreeMap;

use tercet_storage::table::{KeyHash, MarkRow, RECORD_BYTES, Row, Seed};

use super::store::{self, LedgerError, TAG_FATE, TAG_REVERSAL, TAG_SEAL, TAG_SESSION, TAG_SETTLEMENT};

/// The tags of facts, in the order of the index.
pub(crate) const TAGS: [u8; 5] = [TAG_SEAL, TAG_SETTLEMENT, TAG_SESSION, TAG_REVERSAL, TAG_FATE];

/// No journal has this id, so no key has the hash of a fact.
const FACTS: u32 = u32::MAX - 1;
/// No journal has an id with this bit. The marks of long values do.
const LONG_VALUES: u32 = 1 << 31;

/// The places of a record's fields. Where a fact has its tag, a key's record has 0 or 128.
const TAG_AT: usize = 7;
pub(crate) const LENGTH_AT: usize = 12;
pub(crate) const VALUE_AT: usize = LENGTH_AT + 1;
/// The length of a value that does not fit into the record.
pub(crate) const LONG: u8 = u8::MAX;

pub(crate) const CORRUPT: LedgerError = LedgerError::Corrupt("fact");

/// Names a fact of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fact {
    pub(crate) tag: u8,
    pub(crate) journal: u32,
    pub(crate) number: u64,
}

impl Fact {
    /// Its key in the index.
    pub(crate) fn key(self, group: u32) -> Vec<u8> {
        let number = self.number.to_be_bytes();
        // The number of a session has 32 bits.
        let unused = if self.tag == TAG_SESSION { size_of::<u32>() } else { 0 };
        store::journal_key(group, self.tag, self.journal, &number[unused..])
    }

    /// Reverses [`Fact::key`].
    pub(crate) fn of_key(group: u32, key: &[u8]) -> Result<Self, LedgerError> {
        let [_, _, _, _, tag, j0, j1, j2, j3, number @ ..] = key else { return Err(CORRUPT) };
        let number = number.iter().fold(0, |sum: u64, byte| sum << u8::BITS | u64::from(*byte));
        let fact = Self { tag: *tag, journal: u32::from_be_bytes([*j0, *j1, *j2, *j3]), number };
        if fact.key(group) == key { Ok(fact) } else { Err(CORRUPT) }
    }

    /// The fact of which a table's record is an edition. None: it is the record of a key.
    pub(crate) fn of_record(record: &[u8; RECORD_BYTES]) -> Option<Self> {
        let [n0, n1, n2, n3, n4, n5, n6, tag, j0, j1, j2, j3, ..] = *record;
        let number = u64::from_le_bytes([n0, n1, n2, n3, n4, n5, n6, 0]);
        TAGS.contains(&tag).then_some(Self { tag, journal: u32::from_le_bytes([j0, j1, j2, j3]), number })
    }

    pub(crate) fn hash(self, seed: &Seed, edition: u64) -> KeyHash {
        let mut name = [self.tag; 21];
        name[1..5].copy_from_slice(&self.journal.to_le_bytes());
        name[5..13].copy_from_slice(&self.number.to_le_bytes());
        name[13..].copy_from_slice(&edition.to_le_bytes());
        seed.hash(FACTS, &name)
    }
}

/// The journal and the sequence number of the mark that has the long value of a row.
#[expect(clippy::cast_possible_truncation, reason = "parts of the hash")]
pub(crate) const fn mark_of(hash: KeyHash) -> (u32, u64) {
    (hash.0 as u32 | LONG_VALUES, (hash.0 >> u64::BITS) as u64)
}

/// Whether a table's mark holds the value of a fact, and so tells of no entries.
pub(crate) const fn is_long_value(mark: &MarkRow) -> bool {
    mark.journal & LONG_VALUES != 0
}

/// Editions as a table takes them.
#[derive(Default)]
pub(crate) struct FactRows {
    pub(crate) rows: Vec<Row>,
    marks: BTreeMap<(u32, u64), Vec<u8>>,
}

impl FactRows {
    pub(crate) fn push(&mut self, seed: &Seed, (fact, edition): (Fact, u64), value: Vec<u8>) {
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
    pub(crate) fn into_marks(self) -> impl Iterator<Item = MarkRow> {
        self.marks.into_iter().map(|((journal, first_seq), value)| MarkRow {
            journal,
            first_seq,
            log_index: first_seq,
            value,
        })
    }
}
