//! The keys that a group knows (G3). They make appends exactly-once for the journal's whole life.
//!
//! A key is hot (since the last checkpoint), frozen (while a checkpoint writes it), or stored: in a table (`tables.rs`), or below level 2 in a run of
//! the index (`runs.rs`). It is hashed once, with the group's secret seed, for all of these places. Only runs need its text; elsewhere
//! the 128 bits of its hash stand for it.
//!
//! Invariants: a key is in exactly one place that lookups use; the filter in front of the runs has all their keys, and while checkpoints write runs,
//! the frozen keys, too; unless two hashes are equal, outcomes never depend on the seed or on a filter's false positives, which only cost a lookup.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use tercet_proto::limits::MAX_KEY_BYTES;
use tercet_storage::index::SortedChanges;
use tercet_storage::mutants::Mutant;
use tercet_storage::table::{KeyHash, MarkRow, Row, Seed, TableError};

use super::facts::{Fact, FactRows};
use super::filter::GrowingFilter;
use super::runs::{self, KeyRecord, Range, Run, Runs};
use super::session_cache::SessionCache;
use super::store::{self, KeyIndex, LedgerError, TAG_TABLE};
use super::table::ByteTable;
use super::tables::{NewTable, Planned, TableSet, listed_tables, listing};

/// The keys of so many entries are fetched before the first of them is applied. They stay in the processor's first cache meanwhile.
pub(super) const READ_AHEAD: usize = 32;

/// Upper limit for the number of keys that the filter in front of the runs is made for. It grows if there are more.
const EXPECTED_KEYS_MAX: usize = 1 << 22;

/// A key of a journal, with its hash.
#[derive(Clone, Copy)]
pub(super) struct JournalKey<'k> {
    journal: u32,
    key: &'k [u8],
    hash: KeyHash,
    /// False: the filters of all tables have denied it, within the proposal that is being applied.
    may_be_in_tables: bool,
}

/// What a [`Marker`] stands for. The numbers are stored.
#[derive(Clone, Copy)]
pub(super) enum MarkerKind {
    /// The claims of `references.rs`.
    Payment = 1,
    PaymentOfLongName = 2,
    Return = 3,
    /// Something of a hold was posted.
    Posted = 4,
    /// A FINAL had these postings (`by_account.rs`).
    Settled = 5,
}

/// A fact that is kept like a key of a journal. Its bytes are 0xFF, its kind, its generation u16, and its parts. No key has 0xFF,
/// because keys are UTF-8.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Marker {
    bytes: [u8; MAX_KEY_BYTES],
    length: usize,
}

impl Marker {
    /// The parts have 60 bytes at most.
    pub(super) fn new(kind: MarkerKind, parts: &[&[u8]]) -> Self {
        let (mut bytes, mut length) = ([0; MAX_KEY_BYTES], 4);
        bytes[..2].copy_from_slice(&[u8::MAX, kind as u8]);
        for part in parts {
            bytes[length..length + part.len()].copy_from_slice(part);
            length += part.len();
        }
        Self { bytes, length }
    }

    pub(super) fn of_generation(mut self, generation: u16) -> Self {
        self.bytes[2..4].copy_from_slice(&generation.to_le_bytes());
        self
    }

    fn key(&self, journal: u32, seed: &Seed) -> JournalKey<'_> {
        let key = &self.bytes[..self.length];
        JournalKey { journal, key, hash: seed.hash(journal, key), may_be_in_tables: true }
    }
}

/// Room for the longest text of a [`JournalKey`].
type Text = [u8; 4 + MAX_KEY_BYTES];

impl JournalKey<'_> {
    /// Writes the text that runs have of it: journal id (big-endian), key.
    fn text<'t>(&self, room: &'t mut Text) -> &'t [u8] {
        let text = &mut room[..4 + self.key.len()];
        text[..4].copy_from_slice(&self.journal.to_be_bytes());
        text[4..].copy_from_slice(self.key);
        text
    }

    /// Its record among the hot or the frozen keys.
    #[inline]
    fn find_in(&self, table: &ByteTable<Hot>) -> Option<KeyRecord> {
        let number = table.find_by(lower(self.hash), |_, hot| hot.upper == upper(self.hash))?;
        Some(table.value(number).record)
    }
}

/// The half of a hash that the hot table and the runs' filters use.
#[expect(clippy::cast_possible_truncation, reason = "the lower half")]
const fn lower(hash: KeyHash) -> u64 {
    hash.0 as u64
}

const fn upper(hash: KeyHash) -> u64 {
    lower(KeyHash(hash.0 >> u64::BITS))
}

/// What the hot table has of a key besides the lower half of its hash and, while checkpoints write runs, its text.
#[derive(Clone, Copy)]
struct Hot {
    upper: u64,
    record: KeyRecord,
}

/// Where a group's checkpoints put keys, marks and facts. It passes through these in their order, and skips the conversions if it has stored
/// nothing. The index has the number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Into the index.
    Runs = 0,
    /// Keys and marks into tables. Older ones are still in the index (`conversion.rs`).
    Converting = 1,
    /// The same, and tables have all of them.
    Tables = 2,
    /// Facts into tables, too. Older ones are still in the index.
    ConvertingFacts = 3,
    /// The same, and tables have all of them.
    Facts = 4,
}

impl Stage {
    /// The stage after its conversion.
    pub(super) const fn converted(self) -> Self {
        match self {
            Self::Converting => Self::Tables,
            Self::ConvertingFacts => Self::Facts,
            other => other,
        }
    }
}

/// The keys in the index.
pub(super) struct InIndex {
    pub(super) runs: Runs,
    filter: GrowingFilter,
}

/// The keys of a group.
pub(super) struct Keys {
    pub(super) group: u32,
    pub(super) index: Arc<dyn KeyIndex>,
    pub(super) seed: Seed,
    pub(super) stage: Stage,
    /// Whether the index has the seed, with the stage at which checkpoints are. No table is listed without it.
    pub(super) is_seed_stored: bool,
    hot: ByteTable<Hot>,
    frozen: Option<Arc<Frozen>>,
    pub(super) in_index: Option<InIndex>,
    pub(super) tables: TableSet,
    /// It stands in front of the facts that are large.
    pub(super) sessions: SessionCache,
}

/// The keys that a checkpoint writes.
pub(super) struct Frozen {
    table: ByteTable<Hot>,
    target: Target,
}

/// What becomes of frozen keys. The thread that writes the checkpoint fills it in, in parallel with appends.
enum Target {
    Run { number: u64, run: OnceLock<Arc<Run>> },
    Table { planned: Planned, seed_row: Option<(Vec<u8>, Option<Vec<u8>>)>, written: Box<Mutex<Written>> },
}

#[derive(Default)]
struct Written {
    is_done: bool,
    table: Option<NewTable>,
}

fn lock(written: &Mutex<Written>) -> MutexGuard<'_, Written> {
    written.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Frozen {
    /// Whether they go into a table, and the checkpoint's marks with them.
    pub(super) const fn is_table(&self) -> bool {
        matches!(self.target, Target::Table { .. })
    }

    /// Writes their table, unless they have none or that is done.
    pub(super) fn write_table(
        &self,
        marks: impl Iterator<Item = MarkRow>,
        facts: impl FnOnce(&Seed) -> Result<FactRows, String>,
    ) -> Result<(), TableError> {
        let Target::Table { planned, written, .. } = &self.target else { return Ok(()) };
        let mut written = lock(written);
        if !written.is_done {
            let row = |(lower, (_, hot)): (u64, (_, &Hot))| Row {
                hash: KeyHash(u128::from(hot.upper) << u64::BITS | u128::from(lower)),
                record: hot.record.to_bytes(),
            };
            let facts = facts(planned.seed()).map_err(|why| planned.unwritten(why))?;
            let mut rows = Vec::with_capacity(self.table.len() + facts.rows.len());
            rows.extend(self.table.hashes_from(0).zip(self.table.iter()).map(row));
            *written = Written { table: planned.write(rows, marks.collect(), facts)?, is_done: true };
        }
        Ok(())
    }

    /// What the index gets of them: the run, or the row that lists the table.
    pub(super) fn to_writes(&self, group: u32) -> SortedChanges {
        match &self.target {
            Target::Run { number, run } => {
                let order = self.table.order();
                run.get_or_init(|| self.describe(&order));
                let records = order.iter().map(|at| (self.table.key(*at), &self.table.value(*at).record));
                let blocks = runs::encode(group, *number, records);
                blocks.into_iter().map(|(key, block)| (key, Some(block))).collect()
            }
            Target::Table { seed_row, written, .. } => {
                let written = lock(written);
                assert!(
                    written.is_done,
                    "group {group}: a checkpoint is committed before its table is written"
                );
                let listed = written.table.iter().map(|new| listing(group, new.table.info()));
                seed_row.iter().cloned().chain(listed).collect()
            }
        }
    }

    fn describe(&self, order: &[usize]) -> Arc<Run> {
        let mut range = Range::default();
        order.first().into_iter().chain(order.last()).for_each(|at| range.extend(self.table.key(*at)));
        Arc::new(Run::new(range, self.table.hashes_from(0)))
    }
}

/// A seed for a ledger whose index has no tables. It is never stored.
fn passing_seed() -> Seed {
    let random = RandomState::new();
    Seed((u128::from(random.hash_one(0_u8)) << u64::BITS | u128::from(random.hash_one(1_u8))).to_le_bytes())
}

impl Keys {
    pub(super) fn new(group: u32, index: Arc<dyn KeyIndex>) -> Self {
        let files = index.tables();
        Self {
            group,
            index,
            seed: files.as_ref().map_or_else(passing_seed, |files| files.new_seed()),
            stage: Stage::Runs,
            is_seed_stored: false,
            hot: ByteTable::default(),
            frozen: None,
            in_index: None,
            tables: TableSet::new(group, files),
            sessions: SessionCache::default(),
        }
    }

    /// Opens the tables of a checkpoint with so many entries, and reads the runs that are left. `each` sees the keys of a group that has only runs,
    /// with their journals' ids, oldest run first.
    pub(super) fn restore(
        &mut self,
        entries: u64,
        each: &mut dyn FnMut(u32, &str),
    ) -> Result<(), LedgerError> {
        let listed = listed_tables(self.group, self.index())?;
        if let Some(value) = self.index.get(&store::prefix(self.group, TAG_TABLE))? {
            let read = store::read_all(&value, "seed", |reader| Ok((reader.u8("")?, reader.array("")?)))?;
            (self.stage, self.seed) = match read {
                (1, seed) => (Stage::Converting, Seed(seed)),
                (2, seed) => (Stage::Tables, Seed(seed)),
                (3, seed) => (Stage::ConvertingFacts, Seed(seed)),
                (4, seed) => (Stage::Facts, Seed(seed)),
                _ => return Err(LedgerError::Corrupt("seed")),
            };
            self.is_seed_stored = true;
            self.tables.open(&listed)?;
        } else if !listed.is_empty() {
            return Err(LedgerError::Corrupt("the seed of the tables is missing"));
        }
        if self.stage >= Stage::Tables || self.tables.lost().is_some() {
            return Ok(());
        }
        let expected = usize::try_from(entries).unwrap_or(usize::MAX).min(EXPECTED_KEYS_MAX);
        let mut filter = GrowingFilter::new(expected + expected / 2);
        let runs = Runs::restore(self.group, self.index(), &mut |key| {
            let (journal, key) = runs::split(key);
            let hash = lower(self.seed.hash(journal, key));
            filter.insert(hash);
            if self.stage == Stage::Runs
                && let Ok(key) = str::from_utf8(key)
            {
                each(journal, key);
            }
            hash
        })?;
        self.in_index = (runs.count() > 0).then_some(InIndex { runs, filter });
        Ok(())
    }

    /// The row of the index that has the stage and the seed.
    pub(super) fn seed_row(&self, stage: Stage) -> (Vec<u8>, Option<Vec<u8>>) {
        (store::prefix(self.group, TAG_TABLE), Some([[stage as u8].as_slice(), &self.seed.0].concat()))
    }

    pub(super) fn index(&self) -> &dyn KeyIndex {
        self.index.as_ref()
    }

    /// Whether the next checkpoint writes a table.
    pub(super) fn writes_tables(&self) -> bool {
        self.stage != Stage::Runs || self.tables.files().is_some_and(|files| files.is_writing())
    }

    /// The stage of the next checkpoint.
    pub(super) fn next_stage(&self) -> Stage {
        let takes_facts = || self.tables.files().is_some_and(|files| files.takes_facts());
        match self.stage {
            Stage::Runs if !self.writes_tables() => Stage::Runs,
            Stage::Runs if self.run_count() > 0 => Stage::Converting,
            // Each fact comes with a key, so there is none.
            Stage::Runs if takes_facts() => Stage::Facts,
            Stage::Runs => Stage::Tables,
            Stage::Tables if takes_facts() => Stage::ConvertingFacts,
            stage => stage,
        }
    }

    /// Enters the stage of the checkpoint that begins.
    pub(super) fn enter(&mut self, stage: Stage) {
        if std::mem::replace(&mut self.stage, stage) != stage {
            self.in_index = self.in_index.take().filter(|old| old.runs.count() > 0);
            self.is_seed_stored = false;
        }
    }

    /// The number of keys that are in memory only.
    pub(super) fn unstored(&self) -> u64 {
        (self.hot.len() + self.frozen.as_ref().map_or(0, |frozen| frozen.table.len())) as u64
    }

    /// The number of runs.
    pub(super) fn run_count(&self) -> u64 {
        self.in_index.as_ref().map_or(0, |old| old.runs.count())
    }

    /// Converts a key for lookups. None for a key that is longer than any stored one.
    pub(super) fn journal_key<'k>(&self, journal: u32, key: &'k str) -> Option<JournalKey<'k>> {
        (key.len() <= MAX_KEY_BYTES).then(|| JournalKey {
            journal,
            key: key.as_bytes(),
            hash: self.seed.hash(journal, key.as_bytes()),
            may_be_in_tables: true,
        })
    }

    /// Asks the tables about the keys of a proposal in one batch. The keys must not outlive it, because a new table may have them.
    pub(super) fn ask_tables(&self, keys: &mut [Option<JournalKey<'_>>]) {
        let hashes: Vec<KeyHash> = keys.iter().flatten().map(|key| key.hash).collect();
        let shift = usize::from(Mutant::FiltersMismatched.is_planted() && keys.iter().any(Option::is_none));
        let answers = self.tables.may_have(&hashes).into_iter().skip(shift);
        for (key, may_have) in keys.iter_mut().flatten().zip(answers) {
            key.may_be_in_tables = may_have;
        }
        // Each request prefetches its own keys, but one with a single entry has nothing to overlap that with.
        keys.iter().flatten().take(8 * READ_AHEAD).for_each(|key| self.prefetch(std::slice::from_ref(key)));
    }

    /// Prepares the look-up of up to [`READ_AHEAD`] keys. Tables and filters are far larger than the processor's cache. So the processor waits for
    /// the memory of all of them at once.
    pub(super) fn prefetch(&self, keys: &[JournalKey<'_>]) {
        for key in keys {
            self.hot.prefetch(lower(key.hash));
            self.in_index.iter().for_each(|old| old.filter.prefetch(lower(key.hash)));
            self.frozen.iter().for_each(|frozen| frozen.table.prefetch(lower(key.hash)));
        }
    }

    /// Looks up the record of a key.
    pub(super) fn find(&self, key: &JournalKey<'_>) -> Result<Option<KeyRecord>, LedgerError> {
        if let Some(record) = key.find_in(&self.hot) {
            return Ok(Some(record));
        }
        let hash = lower(key.hash);
        let old = self.in_index.as_ref().filter(|old| old.filter.may_contain(hash));
        if self.stage == Stage::Runs && old.is_none() {
            return Ok(None);
        }
        if let Some(record) = self.frozen.as_ref().and_then(|frozen| key.find_in(&frozen.table)) {
            return Ok(Some(record));
        }
        let in_tables = if key.may_be_in_tables { self.tables.find(key.hash)? } else { None };
        match (in_tables, old) {
            (None, Some(old)) => {
                old.runs.find(self.group, self.index(), (hash, key.text(&mut [0; size_of::<Text>()])))
            }
            (found, _) => Ok(found),
        }
    }

    /// Inserts a new key provisionally: [`Keys::keep`] or [`Keys::forget`] must follow.
    pub(super) fn insert(&mut self, key: &JournalKey<'_>, record: KeyRecord) {
        let (hash, hot) = (lower(key.hash), Hot { upper: upper(key.hash), record });
        match self.stage {
            Stage::Runs => self.hot.insert(hash, key.text(&mut [0; size_of::<Text>()]), hot),
            _ => self.hot.insert(hash, &[], hot),
        };
    }

    pub(super) fn find_marker(
        &self,
        journal: u32,
        marker: &Marker,
    ) -> Result<Option<KeyRecord>, LedgerError> {
        self.find(&marker.key(journal, &self.seed))
    }

    /// Like [`Keys::insert`].
    pub(super) fn insert_marker(&mut self, journal: u32, marker: &Marker, record: KeyRecord) {
        self.insert(&marker.key(journal, &self.seed), record);
    }

    /// The current position in the hot table, for [`Keys::keep`] and [`Keys::forget`].
    pub(super) fn mark(&self) -> usize {
        self.hot.len()
    }

    /// Confirms the keys that were inserted since `mark`.
    pub(super) fn keep(&mut self, mark: usize) {
        if self.stage == Stage::Runs {
            // With tables the filter goes at the first checkpoint, and a node may have a thousand groups.
            let is_brief = self.writes_tables();
            let filter =
                || if is_brief { GrowingFilter::with_capacity(1 << 14) } else { GrowingFilter::new(0) };
            let first = || InIndex { runs: Runs::default(), filter: filter() };
            let filter = &mut self.in_index.get_or_insert_with(first).filter;
            self.hot.hashes_from(mark).for_each(|hash| filter.insert(hash));
        }
    }

    /// Removes the keys that were inserted since `mark`.
    pub(super) fn forget(&mut self, mark: usize) {
        self.hot.truncate(mark);
    }

    /// The number of keys that the next checkpoint would write.
    pub(super) fn hot_len(&self) -> usize {
        self.hot.len()
    }

    /// Passes the hot keys to a checkpoint. Lookups still find them. `name` tells the checkpoint from every other one.
    pub(super) fn freeze(&mut self, name: &[u8]) -> Arc<Frozen> {
        // Otherwise the keys of the other one would be forgotten, and could be appended again.
        assert!(self.frozen.is_none(), "group {}: the keys of a checkpoint are not written yet", self.group);
        let target = match self.tables.files().filter(|_| self.stage != Stage::Runs) {
            None => Target::Run { number: self.run_count() + 1, run: OnceLock::new() },
            Some(files) => Target::Table {
                planned: Planned::new(files.clone(), self.group, &self.seed, name),
                seed_row: (!self.is_seed_stored).then(|| self.seed_row(self.stage)),
                written: Box::default(),
            },
        };
        // The next checkpoint is likely to have as many keys.
        let empty = ByteTable::with_room_like(&self.hot);
        let frozen = Arc::new(Frozen { table: std::mem::replace(&mut self.hot, empty), target });
        self.frozen = Some(frozen.clone());
        frozen
    }

    /// The checkpoint is committed, so its keys are looked up where it has put them.
    pub(super) fn thaw(&mut self) {
        let Some(frozen) = self.frozen.take() else { return };
        match &frozen.target {
            Target::Run { number, run } => {
                // A checkpoint without keys writes no run.
                let Some(old) = self.in_index.as_mut().filter(|_| frozen.table.len() > 0) else { return };
                let next = old.runs.next_number();
                assert!(*number == next, "run {number} of keys was written in place of {next}");
                old.runs.push(run.get_or_init(|| frozen.describe(&frozen.table.order())).clone());
            }
            Target::Table { written, .. } => {
                let mut written = lock(written);
                assert!(written.is_done, "group {}: a checkpoint ends without its table", self.group);
                written.table.take().into_iter().for_each(|table| self.tables.add(table));
                self.is_seed_stored = true;
            }
        }
    }

    /// Visits the record of each known key once, in no certain order. Used for the digest.
    pub(super) fn each_record(&self, each: &mut dyn FnMut(KeyRecord)) -> Result<(), LedgerError> {
        for number in 1..=self.run_count() {
            runs::scan_run(self.group, self.index(), number, &mut |_, record| each(record))?;
        }
        self.tables.each_record(&mut |record| {
            if Fact::of_record(&record).is_none() {
                each(KeyRecord::from_bytes(record));
            }
        })?;
        let frozen = self.frozen.iter().map(|frozen| &frozen.table);
        frozen.chain([&self.hot]).flat_map(ByteTable::iter).for_each(|(_, hot)| each(hot.record));
        Ok(())
    }
}
