//! Moves the keys and marks that a group has stored below level 2 out of the index and into tables: the runs, newest first, and then the marks.
//! From level 3 on, the facts follow.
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
use super::days::SessionRecord;
use super::facts::{self, Fact, FactRows};
use super::kept::Stored;
use super::keys::Stage;
use super::marks::Mark;
use super::runs;
use super::store::{self, KeyIndex, LedgerError, TAG_KEY, TAG_MARK, TAG_SESSION};
use super::tables::{NewTable, Planned, listing};

/// A portion of facts ends after so many bytes.
const FACT_BYTES_AT_ONCE: usize = 8 << 20;

/// How far the conversion is in this process.
#[derive(Default)]
pub(super) struct Conversion {
    /// Nothing that this stage still has to convert has a lower key. Searching from the beginning would pass all that was deleted.
    next_key: Vec<u8>,
    /// The portion that is in use and not committed.
    uncommitted: Option<Converted>,
}

/// What is to be converted next.
pub struct Portion {
    group: u32,
    index: Arc<dyn KeyIndex>,
    files: Arc<Tables>,
    seed: Seed,
    /// The newest run. 0: there is none, and it is the turn of the marks, or of the facts.
    run: u64,
    is_of_facts: bool,
    next_key: Vec<u8>,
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
    /// The marks or facts up to this key.
    Rows(Vec<u8>),
    LastRows,
}

impl Portion {
    /// Reads its rows and writes its table. That needs no lock on the ledger.
    ///
    /// # Errors
    /// The index cannot be read, or the table cannot be written. Nothing has changed.
    pub fn write(self) -> Result<Converted, LedgerError> {
        let (mut rows, mut marks, mut facts) = (Vec::new(), Vec::new(), FactRows::default());
        let (gone, took, name) = if self.run > 0 {
            let blocks = runs::scan_run(self.group, self.index.as_ref(), self.run, &mut |key, record| {
                let (journal, key) = runs::split(key);
                rows.push(Row { hash: self.seed.hash(journal, key), record: record.to_bytes() });
            })?;
            (blocks, Took::Run, [[TAG_KEY].as_slice(), &self.run.to_be_bytes()].concat())
        } else if self.is_of_facts {
            let (keys, is_last) = self.read_facts(&mut facts)?;
            let last = keys.last().cloned().unwrap_or_default();
            (keys, if is_last { Took::LastRows } else { Took::Rows(last) }, facts::TAGS.to_vec())
        } else {
            let keys = self.read_marks(&mut marks)?;
            let last = keys.last().cloned().unwrap_or_default();
            let name = [[TAG_MARK].as_slice(), keys.first().unwrap_or(&last), &last].concat();
            let is_last = keys.len() < self.marks_at_once();
            (keys, if is_last { Took::LastRows } else { Took::Rows(last) }, name)
        };
        let table = Planned::new(self.files, self.group, &self.seed, &name).write(rows, marks, facts);
        let table = table.map_err(|error| LedgerError::Index(error.to_string()))?;
        let mut writes: SortedChanges = gone.into_iter().map(|key| (key, None)).collect();
        writes.extend(matches!(took, Took::LastRows).then_some(self.end));
        writes.extend(table.iter().map(|new| listing(self.group, new.table.info())));
        writes.sort_unstable();
        Ok(Converted { id: table.as_ref().map(|new| new.table.info().id), table, writes, took })
    }

    fn marks_at_once(&self) -> usize {
        self.files.options().marks_at_once.max(1)
    }

    /// Reads the next marks, and returns their keys.
    fn read_marks(&self, marks: &mut Vec<MarkRow>) -> Result<Vec<Vec<u8>>, LedgerError> {
        let prefix = store::prefix(self.group, TAG_MARK);
        let mut pairs = Vec::new();
        self.index.scan_from(&prefix, (&self.next_key).max(&prefix), &mut |key, value| {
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

    /// Reads the next facts. Returns their keys, and whether they are the last ones.
    fn read_facts(&self, rows: &mut FactRows) -> Result<(Vec<Vec<u8>>, bool), LedgerError> {
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for prefix in facts::TAGS.map(|tag| store::prefix(self.group, tag)) {
            if self.next_key.get(..prefix.len()) > Some(&prefix[..]) {
                continue;
            }
            let mut take = |key: &[u8], value: &[u8]| -> Result<bool, LedgerError> {
                let fact = Fact::of_key(self.group, key)?;
                // An open session stays. The checkpoint that closes it removes its row.
                if fact.tag != TAG_SESSION || SessionRecord::decode(value)?.session.is_closed {
                    rows.push(&self.seed, (fact, 0), value.to_vec());
                    keys.push(key.to_vec());
                    bytes += value.len();
                }
                Ok(keys.len() < self.marks_at_once() && bytes < FACT_BYTES_AT_ONCE)
            };
            let mut has_room = Ok(true);
            self.index.scan_from(&prefix, (&self.next_key).max(&prefix), &mut |key, value| {
                has_room = take(key, value);
                has_room == Ok(true)
            })?;
            if !has_room? {
                return Ok((keys, false));
            }
        }
        Ok((keys, true))
    }
}

impl Ledger {
    /// Whether the group writes tables, and still has something in the index that belongs there.
    #[must_use]
    pub fn is_converting(&self) -> bool {
        matches!(self.keys.next_stage(), Stage::Converting | Stage::ConvertingFacts)
    }

    /// Whether all stored keys and marks are in tables, and no facts are on their way there.
    #[must_use]
    pub fn is_converted(&self) -> bool {
        matches!(self.keys.stage, Stage::Tables | Stage::Facts)
    }

    /// Whether checkpoints write facts into tables.
    #[doc(hidden)]
    #[must_use]
    pub fn has_facts_in_tables(&self) -> bool {
        self.keys.stage >= Stage::ConvertingFacts
    }

    /// The number of keys in tables. Their rows are more, because facts have rows, too.
    #[doc(hidden)]
    #[must_use]
    pub fn keys_in_tables(&self) -> u64 {
        let rows: u64 = self.tables().list().iter().map(|table| table.info().keys).sum();
        rows.min(self.entry_count().saturating_sub(self.keys.unstored()))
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
        let is_of_facts = keys.stage == Stage::ConvertingFacts;
        let is_due = (is_of_facts || keys.stage == Stage::Converting) && keys.is_seed_stored;
        let files = keys.tables.files().filter(|_| is_due && self.conversion.uncommitted.is_none())?;
        Some(Portion {
            group: self.group,
            index: keys.index.clone(),
            files: files.clone(),
            seed: keys.seed,
            run: keys.run_count(),
            is_of_facts,
            next_key: self.conversion.next_key.clone(),
            end: keys.seed_row(keys.stage.converted()),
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
            Took::Rows(last) => self.conversion.next_key = last,
            Took::LastRows => {
                (self.keys.stage, self.conversion.next_key) = (self.keys.stage.converted(), Vec::new());
            }
        }
    }
}
