//! Converts the index of a group that was written below level 3: moves its keys, marks and facts from rows into tables.
//!
//! It works on the rows alone, before the group's state is restored. [`Conversion::next_commit`] writes the table of one portion, and returns the
//! commit that lists the table and deletes the portion's rows.
//!
//! Invariants: after a crash the index has either a portion's rows or the listing of its table; the index's [`Stage`] tells what is left, and never
//! the cluster's level, because a release may have been stopped during its own conversion; the runs that are left are numbered from 1 without a gap.

mod runs;

use std::sync::Arc;

use tercet_storage::index::{SortedChanges, Tables};
use tercet_storage::table::{MarkRow, Row, Seed, TableError};

use crate::ledger::journal::days::SessionRecord;
use crate::ledger::journal::keys::{ALL_IN_TABLES, read_seed_row, seed_row};
use crate::ledger::journal::marks::Mark;
use crate::ledger::rules::odd_names::OddNames;
use crate::ledger::storage::facts::{self, Fact, FactRows};
use crate::ledger::storage::kept::Stored;
use crate::ledger::storage::store::{
    self, KeyIndex, LedgerError, Pair, TAG_KEY, TAG_MARK, TAG_META, TAG_SESSION,
};
use crate::ledger::storage::tables::{KEY_BYTES, MARK_BYTES, Planned, listing};

/// A portion of marks or facts ends after so many bytes.
const BYTES_AT_ONCE: usize = 32 << 20;

/// What the index still has in rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Everything, and it has no seed.
    Unseeded,
    /// Some keys or marks, and all facts.
    Keys,
    /// Some facts.
    Facts,
    Done,
}

/// The numbers that the row of the seed has for [`Stage::Keys`] and [`Stage::Facts`]. With 2, no fact was moved yet.
const STORED_KEYS: u8 = 1;
const STORED_FACTS: u8 = 3;

/// Why a portion is not converted. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// Its rows cannot be read.
    #[error(transparent)]
    Unreadable(#[from] LedgerError),
    /// Its table cannot be written.
    #[error(transparent)]
    Unwritten(#[from] TableError),
}

/// What a conversion has to move.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unconverted {
    /// The number of keys, marks and facts.
    pub items: u64,
    /// The most that they take in tables.
    pub table_bytes: u64,
    /// The size of the keys that its commits delete, and of the odd keys that they write.
    pub committed_bytes: u64,
}

impl Unconverted {
    fn count_row(&mut self, key: &[u8], table_bytes: u64) {
        self.items += 1;
        self.table_bytes += table_bytes;
        self.committed_bytes += key.len() as u64;
    }
}

/// The content of one table, and the rows that it replaces.
#[derive(Default)]
struct Portion {
    keys: Vec<Row>,
    marks: Vec<MarkRow>,
    facts: FactRows,
    deleted: Vec<Vec<u8>>,
    /// The stage that begins with its commit.
    next_stage: Option<(Stage, u8)>,
}

/// The conversion of one group's index.
pub struct Conversion<'i> {
    group: u32,
    index: &'i dyn KeyIndex,
    files: Arc<Tables>,
    seed: Seed,
    stage: Stage,
    runs: u64,
    /// The rows that the first commit writes.
    odd_keys: Vec<Pair>,
    /// No row that this stage still has to move has a lower key. Searching from the beginning would pass all that was deleted.
    next_key: Vec<u8>,
    left: Unconverted,
}

/// Whether a group's checkpoint has to be converted before it is restored. It reads two rows.
///
/// # Errors
/// The index cannot be read.
pub fn needs_conversion(group: u32, index: &dyn KeyIndex) -> Result<bool, LedgerError> {
    let has_checkpoint = index.get(&store::prefix(group, TAG_META))?.is_some();
    Ok(has_checkpoint && read_seed_row(group, index)?.is_none_or(|(stage, _)| stage != ALL_IN_TABLES))
}

impl<'i> Conversion<'i> {
    /// Reads all that is left to convert, and changes nothing. None: the group needs no conversion.
    ///
    /// # Errors
    /// The index cannot be read, has no tables attached, or was not written by a checkpoint.
    pub fn begin(group: u32, index: &'i dyn KeyIndex) -> Result<Option<Self>, LedgerError> {
        if !needs_conversion(group, index)? {
            return Ok(None);
        }
        let files =
            index.tables().ok_or_else(|| LedgerError::Index("it was opened without tables".into()))?;
        let (stage, seed) = match read_seed_row(group, index)? {
            // Tables without their seed are damage. A new seed would find none of their keys.
            None if !crate::ledger::listed_tables(group, index)?.is_empty() => {
                return Err(LedgerError::Corrupt("the seed of the tables is missing"));
            }
            None => (Stage::Unseeded, files.new_seed()),
            Some((STORED_KEYS, seed)) => (Stage::Keys, seed),
            Some((_, seed)) => (Stage::Facts, seed),
        };
        let (mut left, mut odd_names) = (Unconverted::default(), OddNames::default());
        let runs = runs::scan(group, index, &mut |journal, key, _| {
            left.count_row(&[], KEY_BYTES);
            // Tables have only the hashes of keys, so the odd ones get rows of their own.
            if let (Stage::Unseeded, Ok(key)) = (stage, str::from_utf8(key)) {
                odd_names.note_key(journal, key);
            }
        })?;
        let odd_keys = odd_names.take_rows(group);
        left.committed_bytes += odd_keys.iter().map(|(key, row)| (key.len() + row.len()) as u64).sum::<u64>();
        let mut conversion =
            Self { group, index, files, seed, stage, runs, odd_keys, next_key: Vec::new(), left };
        conversion.scan(&[TAG_MARK], &mut |key, value| {
            left.count_row(key, MARK_BYTES + value.len() as u64);
            Ok(true)
        })?;
        conversion.scan(&facts::TAGS, &mut |key, value| {
            if moved_fact(group, key, value)?.is_some() {
                left.count_row(key, KEY_BYTES + MARK_BYTES + value.len() as u64);
            }
            Ok(true)
        })?;
        conversion.left = left;
        Ok(Some(conversion))
    }

    /// What was left to convert at the beginning.
    #[must_use]
    pub const fn size(&self) -> Unconverted {
        self.left
    }

    /// Writes the table of the next portion. Returns its commit, and the number of its items. None: the group is converted.
    ///
    /// Make that commit before the next call. If either fails, begin anew.
    ///
    /// # Errors
    /// See [`ConversionError`].
    pub fn next_commit(&mut self) -> Result<Option<(SortedChanges, u64)>, ConversionError> {
        let mut writes = SortedChanges::new();
        let portion = match self.stage {
            Stage::Done => return Ok(None),
            Stage::Unseeded => {
                writes.extend(self.odd_keys.drain(..).map(|(key, row)| (key, Some(row))));
                Portion { next_stage: Some((Stage::Keys, STORED_KEYS)), ..Portion::default() }
            }
            Stage::Keys if self.runs > 0 => self.read_runs()?,
            Stage::Keys => self.read_marks()?,
            Stage::Facts => self.read_facts()?,
        };
        let Portion { keys, marks, facts, deleted, next_stage } = portion;
        let items = (keys.len() + marks.len() + facts.rows.len()) as u64;
        // The rows that a table replaces tell it from every other one.
        let ends = deleted.first().into_iter().chain(deleted.last()).flatten();
        let name: Vec<u8> = [TAG_KEY].iter().chain(ends).copied().collect();
        let table =
            Planned::new(self.files.clone(), self.group, &self.seed, &name).write(keys, marks, facts)?;
        writes.extend(table.map(|new| listing(self.group, new.table.info())));
        writes.extend(deleted.into_iter().map(|key| (key, None)));
        if let Some((stage, stored)) = next_stage {
            writes.push(seed_row(self.group, stored, &self.seed));
            (self.stage, self.next_key) = (stage, Vec::new());
        }
        writes.sort_unstable();
        Ok(Some((writes, items)))
    }

    fn items_at_once(&self) -> usize {
        self.files.options().converted_at_once.max(1)
    }

    /// Reads whole runs, the newest first.
    fn read_runs(&mut self) -> Result<Portion, LedgerError> {
        let mut portion = Portion::default();
        while self.runs > 0 && portion.keys.len() < self.items_at_once() {
            let blocks = runs::scan_run(self.group, self.index, self.runs, &mut |journal, key, record| {
                portion.keys.push(Row { hash: self.seed.hash(journal, key), record });
            })?;
            portion.deleted.extend(blocks);
            self.runs -= 1;
        }
        Ok(portion)
    }

    fn read_marks(&mut self) -> Result<Portion, LedgerError> {
        let (mut marks, prefix) = (Vec::new(), store::prefix(self.group, TAG_MARK));
        let (deleted, is_last) = self.take_rows(&[TAG_MARK], &mut |key, value| {
            let journal = key.get(prefix.len()..).and_then(|rest| rest.first_chunk());
            let journal = u32::from_be_bytes(*journal.ok_or(LedgerError::Corrupt("mark"))?);
            marks.push(Mark::decode(key, value)?.to_row(journal));
            Ok(true)
        })?;
        let next_stage = is_last.then_some((Stage::Facts, STORED_FACTS));
        Ok(Portion { marks, deleted, next_stage, ..Portion::default() })
    }

    fn read_facts(&mut self) -> Result<Portion, LedgerError> {
        let (mut facts, group, seed) = (FactRows::default(), self.group, self.seed);
        let (deleted, is_last) = self.take_rows(&facts::TAGS, &mut |key, value| {
            let fact = moved_fact(group, key, value)?;
            if let Some(fact) = fact {
                facts.push(&seed, (fact, 0), value.to_vec());
            }
            Ok(fact.is_some())
        })?;
        let next_stage = is_last.then_some((Stage::Done, ALL_IN_TABLES));
        Ok(Portion { facts, deleted, next_stage, ..Portion::default() })
    }

    /// Offers the next rows with these tags to `take`, until a portion is full. Returns the keys of those that it has taken, and whether they
    /// are the last ones.
    fn take_rows(&mut self, tags: &[u8], take: &mut Visit<'_>) -> Result<(Vec<Vec<u8>>, bool), LedgerError> {
        let (mut taken, mut bytes, most) = (Vec::new(), 0, self.items_at_once());
        let is_last = self.scan(tags, &mut |key, value| {
            if take(key, value)? {
                taken.push(key.to_vec());
                bytes += value.len();
            }
            Ok(taken.len() < most && bytes < BYTES_AT_ONCE)
        })?;
        self.next_key = taken.last().cloned().unwrap_or_default();
        Ok((taken, is_last))
    }

    /// Visits the rows with these ascending tags from `next_key` on. False: `visit` has ended it.
    fn scan(&self, tags: &[u8], visit: &mut Visit<'_>) -> Result<bool, LedgerError> {
        for prefix in tags.iter().map(|tag| store::prefix(self.group, *tag)) {
            if self.next_key.get(..prefix.len()) > Some(&prefix[..]) {
                continue;
            }
            let mut goes_on = Ok(true);
            self.index.scan_from(&prefix, (&self.next_key).max(&prefix), &mut |key, value| {
                goes_on = visit(key, value);
                goes_on == Ok(true)
            })?;
            if !goes_on? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Takes the key and the value of a row.
type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> Result<bool, LedgerError> + 'v;

/// The fact in a row. None: it is an open session, which stays until the checkpoint that closes it.
fn moved_fact(group: u32, key: &[u8], value: &[u8]) -> Result<Option<Fact>, LedgerError> {
    let fact = Fact::of_key(group, key)?;
    Ok((fact.tag != TAG_SESSION || SessionRecord::decode(value)?.session.is_closed).then_some(fact))
}
