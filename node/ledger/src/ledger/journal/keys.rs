//! The keys that a group knows (G3). They make appends exactly-once for the journal's whole life.
//!
//! A key is hot (since the last checkpoint), frozen (while a checkpoint writes it), or stored in a table (`tables.rs`). It is hashed once, with the
//! group's secret seed, and the 128 bits of its hash stand for it in all of these places.
//!
//! Invariants: a key is in exactly one place that lookups use; unless two hashes are equal, outcomes never depend on the seed or on a filter's false
//! positives, which only cost a lookup.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use smallvec::SmallVec;
use tercet_proto::limits::MAX_KEY_BYTES;
use tercet_storage::index::{SortedChanges, Tables};
use tercet_storage::table::{KeyHash, MarkRow, Row, Seed, TableError};

use super::session_cache::SessionCache;
use crate::ledger::storage::facts::{Fact, FactRows};
use crate::ledger::storage::key_record::KeyRecord;
use crate::ledger::storage::store::{self, KeyIndex, LedgerError, TAG_TABLE};
use crate::ledger::storage::table::ByteTable;
use crate::ledger::storage::tables::{NewTable, Planned, TableSet, listed_tables, listing};

/// The keys of so many entries are fetched before the first of them is applied. They stay in the processor's first cache meanwhile.
pub(crate) const READ_AHEAD: usize = 32;

/// The first byte of the row that has the seed. An index with a lower one is converted first (`legacy.rs`).
pub(crate) const ALL_IN_TABLES: u8 = 4;

/// A key of a journal, with its hash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct JournalKey {
    hash: KeyHash,
    /// False: the filters of all tables have denied it, within the proposal that is being applied.
    may_be_in_tables: bool,
}

/// What a [`Marker`] stands for. The numbers are stored.
#[derive(Clone, Copy)]
pub(crate) enum MarkerKind {
    /// The claims of `references.rs`.
    Payment = 1,
    PaymentOfLongName = 2,
    Return = 3,
    /// Something of a hold was posted.
    Posted = 4,
    /// A FINAL had these postings (`by_account.rs`).
    Settled = 5,
    /// The further claims of `claims.rs`, by their [`Rule`](crate::identity::Rule).
    Received = 6,
    Transaction = 7,
    IdInFile = 8,
    EndToEnd = 9,
    ReturnAmount = 10,
}

impl MarkerKind {
    /// The first bytes of a marker of the first generation.
    pub(crate) const fn head(self) -> [u8; 4] {
        [u8::MAX, self as u8, 0, 0]
    }
}

/// A fact that is kept like a key of a journal. Its bytes are 0xFF, its kind, its generation u16, and its parts. No key has 0xFF,
/// because keys are UTF-8.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Marker {
    bytes: [u8; MAX_KEY_BYTES],
    length: usize,
}

impl Marker {
    /// The parts have 60 bytes at most.
    pub(crate) fn new(kind: MarkerKind, parts: &[&[u8]]) -> Self {
        let (mut bytes, mut length) = ([0; MAX_KEY_BYTES], 4);
        bytes[..length].copy_from_slice(&kind.head());
        for part in parts {
            bytes[length..length + part.len()].copy_from_slice(part);
            length += part.len();
        }
        Self { bytes, length }
    }

    pub(crate) fn of_generation(mut self, generation: u16) -> Self {
        self.bytes[2..4].copy_from_slice(&generation.to_le_bytes());
        self
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl JournalKey {
    /// Its record among the hot or the frozen keys.
    #[inline]
    fn find_in(&self, table: &ByteTable<Hot>) -> Option<KeyRecord> {
        let number = table.find_by(lower(self.hash), |_, hot| hot.upper == upper(self.hash))?;
        Some(table.value(number).record)
    }
}

/// The half of a hash that the hot table uses.
#[expect(clippy::cast_possible_truncation, reason = "the lower half")]
const fn lower(hash: KeyHash) -> u64 {
    hash.0 as u64
}

const fn upper(hash: KeyHash) -> u64 {
    lower(KeyHash(hash.0 >> u64::BITS))
}

/// What the hot table has of a key besides the lower half of its hash.
#[derive(Clone, Copy)]
struct Hot {
    upper: u64,
    record: KeyRecord,
}

/// The keys of a group.
pub(crate) struct Keys {
    pub(crate) group: u32,
    pub(crate) index: Arc<dyn KeyIndex>,
    pub(crate) seed: Seed,
    /// Whether the index has the seed. No table is listed without it.
    is_seed_stored: bool,
    hot: ByteTable<Hot>,
    frozen: Option<Arc<Frozen>>,
    pub(crate) tables: TableSet,
    /// It stands in front of the facts that are large.
    pub(crate) sessions: SessionCache,
}

/// The keys that a checkpoint writes.
pub(crate) struct Frozen {
    table: ByteTable<Hot>,
    planned: Planned,
    seed_row: Option<(Vec<u8>, Option<Vec<u8>>)>,
    /// The thread that writes the checkpoint fills it in, in parallel with appends.
    written: Mutex<Written>,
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
    /// Writes their table, unless they have none or that is done.
    pub(crate) fn write_table(
        &self,
        marks: impl Iterator<Item = MarkRow>,
        facts: impl FnOnce(&Seed) -> Result<FactRows, String>,
    ) -> Result<(), TableError> {
        let (planned, mut written) = (&self.planned, lock(&self.written));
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

    /// What the index gets of them: the row that lists their table, and the first time that of the seed.
    pub(crate) fn to_writes(&self, group: u32) -> SortedChanges {
        let written = lock(&self.written);
        assert!(written.is_done, "group {group}: a checkpoint is committed before its table is written");
        let listed = written.table.iter().map(|new| listing(group, new.table.info()));
        self.seed_row.iter().cloned().chain(listed).collect()
    }
}

/// The row of the index that has the seed, behind a byte that tells how far the index is converted.
pub(crate) fn seed_row(group: u32, stage: u8, seed: &Seed) -> (Vec<u8>, Option<Vec<u8>>) {
    (store::prefix(group, TAG_TABLE), Some([[stage].as_slice(), &seed.0].concat()))
}

/// Reverses [`seed_row`]. None: the index has no such row.
pub(crate) fn read_seed_row(group: u32, index: &dyn KeyIndex) -> Result<Option<(u8, Seed)>, LedgerError> {
    let Some(value) = index.get(&store::prefix(group, TAG_TABLE))? else { return Ok(None) };
    match store::read_all(&value, "seed", |reader| Ok((reader.u8("")?, reader.array("")?)))? {
        (stage @ 1..=ALL_IN_TABLES, seed) => Ok(Some((stage, Seed(seed)))),
        _ => Err(LedgerError::Corrupt("seed")),
    }
}

/// A seed for a ledger whose index has no tables. It is never stored.
fn passing_seed() -> Seed {
    let random = RandomState::new();
    Seed((u128::from(random.hash_one(0_u8)) << u64::BITS | u128::from(random.hash_one(1_u8))).to_le_bytes())
}

impl Keys {
    pub(crate) fn new(group: u32, index: Arc<dyn KeyIndex>) -> Self {
        let files = index.tables();
        Self {
            group,
            index,
            seed: files.as_ref().map_or_else(passing_seed, |files| files.new_seed()),
            is_seed_stored: false,
            hot: ByteTable::default(),
            frozen: None,
            tables: TableSet::new(group, files),
            sessions: SessionCache::default(),
        }
    }

    /// Opens the tables of a checkpoint.
    pub(crate) fn restore(&mut self) -> Result<(), LedgerError> {
        let Some((ALL_IN_TABLES, seed)) = read_seed_row(self.group, self.index())? else {
            return Err(LedgerError::Unconverted);
        };
        (self.seed, self.is_seed_stored) = (seed, true);
        self.tables.open(&listed_tables(self.group, self.index())?)
    }

    pub(crate) fn index(&self) -> &dyn KeyIndex {
        self.index.as_ref()
    }

    /// The number of keys that are in memory only.
    pub(crate) fn unstored(&self) -> u64 {
        (self.hot.len() + self.frozen.as_ref().map_or(0, |frozen| frozen.table.len())) as u64
    }

    /// Converts a key for lookups. None for a key that is longer than any stored one.
    pub(crate) fn journal_key(&self, journal: u32, key: &str) -> Option<JournalKey> {
        (key.len() <= MAX_KEY_BYTES)
            .then(|| JournalKey { hash: self.seed.hash(journal, key.as_bytes()), may_be_in_tables: true })
    }

    /// Asks the tables about the keys of a proposal in one batch. The keys must not outlive it, because a new table may have them.
    pub(crate) fn ask_tables(&self, keys: &mut [Option<JournalKey>]) {
        let hashes: Vec<KeyHash> = keys.iter().flatten().map(|key| key.hash).collect();
        for (key, may_have) in keys.iter_mut().flatten().zip(self.tables.may_have(&hashes)) {
            key.may_be_in_tables = may_have;
        }
        // Each request prefetches its own keys, but one with a single entry has nothing to overlap that with.
        keys.iter().flatten().take(8 * READ_AHEAD).for_each(|key| self.prefetch(std::slice::from_ref(key)));
    }

    /// Prepares the look-up of up to [`READ_AHEAD`] keys. Tables and filters are far larger than the processor's cache. So the processor waits for
    /// the memory of all of them at once.
    pub(crate) fn prefetch(&self, keys: &[JournalKey]) {
        for key in keys {
            self.hot.prefetch(lower(key.hash));
            self.frozen.iter().for_each(|frozen| frozen.table.prefetch(lower(key.hash)));
        }
    }

    /// Like [`Keys::prefetch`], for keys about which the tables have not been asked.
    pub(crate) fn prefetch_with_filters(&self, keys: &[JournalKey]) {
        for some in keys.chunks(READ_AHEAD) {
            self.prefetch(some);
            self.tables.prefetch(&some.iter().map(|key| key.hash).collect::<SmallVec<_, READ_AHEAD>>());
        }
    }

    /// Looks up the record of a key.
    pub(crate) fn find(&self, key: &JournalKey) -> Result<Option<KeyRecord>, LedgerError> {
        if let Some(record) = key.find_in(&self.hot) {
            return Ok(Some(record));
        }
        if let Some(record) = self.frozen.as_ref().and_then(|frozen| key.find_in(&frozen.table)) {
            return Ok(Some(record));
        }
        if key.may_be_in_tables { self.tables.find(key.hash) } else { Ok(None) }
    }

    /// Inserts a new key. [`Keys::forget`] takes it back.
    pub(crate) fn insert(&mut self, key: &JournalKey, record: KeyRecord) {
        self.hot.insert(lower(key.hash), &[], Hot { upper: upper(key.hash), record });
    }

    pub(crate) fn find_marker(
        &self,
        journal: u32,
        marker: &Marker,
    ) -> Result<Option<KeyRecord>, LedgerError> {
        self.find(&self.marker_key(journal, marker.bytes()))
    }

    /// Like [`Keys::insert`].
    pub(crate) fn insert_marker(&mut self, journal: u32, marker: &Marker, record: KeyRecord) {
        self.insert(&self.marker_key(journal, marker.bytes()), record);
    }

    /// The key that stands for the bytes of a marker.
    pub(crate) fn marker_key(&self, journal: u32, bytes: &[u8]) -> JournalKey {
        JournalKey { hash: self.seed.hash(journal, bytes), may_be_in_tables: true }
    }

    /// The current position in the hot table, for [`Keys::forget`].
    pub(crate) fn mark(&self) -> usize {
        self.hot.len()
    }

    /// Removes the keys that were inserted since `mark`.
    pub(crate) fn forget(&mut self, mark: usize) {
        self.hot.truncate(mark);
    }

    /// The number of keys that the next checkpoint would write.
    pub(crate) fn hot_len(&self) -> usize {
        self.hot.len()
    }

    /// Passes the hot keys to a checkpoint. Lookups still find them. `name` tells the checkpoint from every other one.
    pub(crate) fn freeze(&mut self, files: Arc<Tables>, name: &[u8]) -> Arc<Frozen> {
        // Otherwise the keys of the other one would be forgotten, and could be appended again.
        assert!(self.frozen.is_none(), "group {}: the keys of a checkpoint are not written yet", self.group);
        // The next checkpoint is likely to have as many keys.
        let empty = ByteTable::with_room_like(&self.hot);
        let frozen = Arc::new(Frozen {
            table: std::mem::replace(&mut self.hot, empty),
            planned: Planned::new(files, self.group, &self.seed, name),
            seed_row: (!self.is_seed_stored).then(|| seed_row(self.group, ALL_IN_TABLES, &self.seed)),
            written: Mutex::default(),
        });
        self.frozen = Some(frozen.clone());
        frozen
    }

    /// The checkpoint is committed, so its keys are looked up where it has put them.
    pub(crate) fn thaw(&mut self) {
        let Some(frozen) = self.frozen.take() else { return };
        let mut written = lock(&frozen.written);
        assert!(written.is_done, "group {}: a checkpoint ends without its table", self.group);
        written.table.take().into_iter().for_each(|table| self.tables.add(table));
        self.is_seed_stored = true;
    }

    /// Visits the record of each known key once, in no certain order. Used for the digest.
    pub(crate) fn each_record(&self, each: &mut dyn FnMut(KeyRecord)) -> Result<(), LedgerError> {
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
