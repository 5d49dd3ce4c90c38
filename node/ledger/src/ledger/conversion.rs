//! Moves the keys and marks that a group has stored below level 2 out of the index and into tables: the runs, newest first, and then the marks.
//!
//! A portion takes three steps. [`Portion::write`] makes its table. [`Ledger::use_portion`] has lookups use that. Then one commit lists the table and
//! deletes the old rows ([`Ledger::portion_commit`]).
//!
//! Invariants: lookups use a table before its commit begins, because they can see half of a commit; after a crash the index has either the rows or the
//! table's listing; the runs that are left are numbered from 1 without a gap.

use std::sync::Arc;

use tercet_storage::index::{SortedChanges, Tables};
use tercet_storage::mutants::Mutant;
use tercet_storage::table::{MarkRow, Row, Seed, TableId};

use super::Ledger;
use super::keys::Stage;
use super::marks::Mark;
use super::runs;
use super::store::{self, KeyIndex, LedgerError, TAG_KEY, TAG_MARK};
use super::tables::{NewTable, Planned, listing};

/// How far the conversion is in this process.
#[derive(Default)]
pub(super) struct Conversion {
    /// No mark in the index has a lower key. Searching from the beginning would pass all that was deleted.
    next_mark: Vec<u8>,
    /// The portion that is in use and not committed.
    uncommitted: Option<Converted>,
}

/// What is to be converted next.
pub struct Portion {
    group: u32,
    index: Arc<dyn KeyIndex>,
    files: Arc<Tables>,
    seed: Seed,
    /// The newest run. 0: there is none, and it is the marks' turn.
    run: u64,
    next_mark: Vec<u8>,
    /// The write that ends the conversion.
    end: (Vec<u8>, Option<Vec<u8>>),
}

/// A portion whose table is written.
pub struct Converted {
    table: Option<NewTable>,
    id: Option<TableId>,
    writes: SortedChanges,
    took: Took,
}

enum Took {
    Run,
    /// The marks up to this key.
    Marks(Vec<u8>),
    LastMarks,
}

impl Portion {
    /// Reads its rows and writes its table. That needs no lock on the ledger.
    ///
    /// # Errors
    /// The index cannot be read, or the table cannot be written. Nothing has changed.
    pub fn write(self) -> Result<Converted, LedgerError> {
        let (mut rows, mut marks) = (Vec::new(), Vec::new());
        let (gone, took, name) = if self.run > 0 {
            let blocks = runs::scan_run(self.group, self.index.as_ref(), self.run, &mut |key, record| {
                let (journal, key) = runs::split(key);
                rows.push(Row { hash: self.seed.hash(journal, key), record: record.to_bytes() });
            })?;
            (blocks, Took::Run, [[TAG_KEY].as_slice(), &self.run.to_be_bytes()].concat())
        } else {
            let keys = self.read_marks(&mut marks)?;
            let last = keys.last().cloned().unwrap_or_default();
            let name = [[TAG_MARK].as_slice(), keys.first().unwrap_or(&last), &last].concat();
            let is_last = keys.len() < self.marks_at_once();
            (keys, if is_last { Took::LastMarks } else { Took::Marks(last) }, name)
        };
        let table = Planned::new(self.files, self.group, &self.seed, &name).write(&rows, &marks);
        let table = table.map_err(|error| LedgerError::Index(error.to_string()))?;
        let mut writes: SortedChanges = gone.into_iter().map(|key| (key, None)).collect();
        writes.extend(matches!(took, Took::LastMarks).then_some(self.end));
        writes.extend(table.iter().map(|new| listing(self.group, new.table.info())));
        Ok(Converted { id: table.as_ref().map(|new| new.table.info().id), table, writes, took })
    }

    fn marks_at_once(&self) -> usize {
        self.files.options().marks_at_once.max(1)
    }

    /// Reads the next marks, and returns their keys.
    fn read_marks(&self, marks: &mut Vec<MarkRow>) -> Result<Vec<Vec<u8>>, LedgerError> {
        let prefix = store::prefix(self.group, TAG_MARK);
        let mut pairs = Vec::new();
        self.index.scan_from(&prefix, (&self.next_mark).max(&prefix), &mut |key, value| {
            pairs.push((key.to_vec(), value.to_vec()));
            pairs.len() < self.marks_at_once()
        })?;
        let take = |(key, value): (Vec<u8>, Vec<u8>)| {
            let (journal, _) = runs::split(key.get(prefix.len()..).unwrap_or_default());
            let Mark { first_seq, log_index, .. } = Mark::decode(&key, &value)?;
            marks.push(MarkRow { journal, first_seq, log_index, value });
            Ok(key)
        };
        pairs.into_iter().map(take).collect()
    }
}

impl Ledger {
    /// Whether the group writes tables, and still has keys or marks in the index.
    #[must_use]
    pub fn is_converting(&self) -> bool {
        match self.keys.stage {
            Stage::Runs => self.keys.writes_tables() && self.keys.run_count() > 0,
            Stage::Converting => true,
            Stage::Tables => false,
        }
    }

    /// Whether all stored keys and marks are in tables.
    #[must_use]
    pub fn is_converted(&self) -> bool {
        self.keys.stage == Stage::Tables
    }

    /// The number of keys in the index.
    #[must_use]
    pub fn unconverted_keys(&self) -> u64 {
        self.keys.in_index.as_ref().map_or(0, |old| old.runs.keys())
    }

    /// What is to be converted next. None: nothing, or a checkpoint or the last portion has to be committed first.
    #[must_use]
    pub fn next_portion(&self) -> Option<Portion> {
        let keys = &self.keys;
        let is_due = keys.stage == Stage::Converting && keys.is_seed_stored;
        let files = keys.tables.files().filter(|_| is_due && self.conversion.uncommitted.is_none())?;
        Some(Portion {
            group: self.group,
            index: keys.index.clone(),
            files: files.clone(),
            seed: keys.seed,
            run: keys.run_count(),
            next_mark: self.conversion.next_mark.clone(),
            end: keys.seed_row(Stage::Tables),
        })
    }

    /// From here on, lookups use the table of what [`Ledger::next_portion`] has named.
    pub fn use_portion(&mut self, mut converted: Converted) {
        assert!(self.conversion.uncommitted.is_none(), "group {}: two portions at once", self.group);
        if !Mutant::RunDeletedEarly.is_planted() {
            converted.table.take().into_iter().for_each(|table| self.keys.tables.add(table));
        }
        if let (Took::Run, Some(old)) = (&converted.took, &mut self.keys.in_index) {
            old.runs.pop();
            self.keys.in_index.take_if(|old| old.runs.count() == 0);
        }
        self.conversion.uncommitted = Some(converted);
    }

    /// The commit for the portion that is in use. Repeat it until it succeeds, then call [`Ledger::finish_portion`].
    #[must_use]
    pub fn portion_commit(&self) -> Option<&SortedChanges> {
        self.conversion.uncommitted.as_ref().map(|converted| &converted.writes)
    }

    /// The table that is in use although the index does not list it yet. It must not be merged.
    #[must_use]
    pub fn unlisted_table(&self) -> Option<TableId> {
        self.conversion.uncommitted.as_ref()?.id
    }

    /// The portion that is in use is committed.
    pub fn finish_portion(&mut self) {
        let Some(converted) = self.conversion.uncommitted.take() else { return };
        converted.table.into_iter().for_each(|table| self.keys.tables.add(table));
        match converted.took {
            Took::Run => {}
            Took::Marks(last) => self.conversion.next_mark = last,
            Took::LastMarks => self.keys.stage = Stage::Tables,
        }
    }
}
