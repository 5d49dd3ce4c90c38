//! The keys that a group knows (G3). They make appends exactly-once for the journal's whole life, without reading the index for new
//! keys.
//!
//! A key is in one of three places: the hot table (since the last checkpoint), the frozen table (while a checkpoint writes it), or
//! a run of the index (older, `runs.rs`). The filter contains every key of all three. A key that the filter denies is new.
//!
//! Invariants: a key is in the filter before it leaves the hot table; a lookup answers from the newest place that has the key;
//! outcomes never depend on the hash seed or on the filter's false positives, which only cost a lookup.

use std::sync::{Arc, OnceLock};

use super::filter::GrowingFilter;
use super::runs::{self, KeyRecord, Range, Run, Runs};
use super::store::{KeyIndex, LedgerError, Pair};
use super::table::{ByteTable, Seed};

/// A key of a journal in the form that tables and the index use: journal id (big-endian), key.
pub(super) struct JournalKey {
    bytes: [u8; Self::MAX_BYTES],
    len: usize,
    hash: u64,
}

impl JournalKey {
    const MAX_BYTES: usize = 4 + tercet_proto::limits::MAX_KEY_BYTES;

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// The keys of a group.
pub(super) struct Keys {
    group: u32,
    index: Arc<dyn KeyIndex>,
    seed: Seed,
    hot: ByteTable<KeyRecord>,
    frozen: Option<Arc<Frozen>>,
    runs: Runs,
    filter: GrowingFilter,
}

/// The keys that a checkpoint writes as one run.
pub(super) struct Frozen {
    number: u64,
    table: ByteTable<KeyRecord>,
    /// Set by the thread that writes the checkpoint, in parallel with appends.
    run: OnceLock<Arc<Run>>,
}

impl Frozen {
    /// The number of keys.
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    /// The index pairs of the run, ascending.
    pub(super) fn encode(&self, group: u32) -> Vec<Pair> {
        let order = self.table.order();
        self.run.get_or_init(|| self.describe(&order));
        runs::encode(group, self.number, order.iter().map(|at| (self.table.key(*at), self.table.value(*at))))
    }

    /// The run's range and filter, which can be used without reading the run.
    fn known(&self) -> &Arc<Run> {
        self.run.get_or_init(|| self.describe(&self.table.order()))
    }

    fn describe(&self, order: &[usize]) -> Arc<Run> {
        let mut range = Range::default();
        order.first().into_iter().chain(order.last()).for_each(|at| range.extend(self.table.key(*at)));
        Arc::new(Run::new(range, self.table.hashes_from(0)))
    }
}

impl Keys {
    pub(super) fn new(group: u32, index: Arc<dyn KeyIndex>, expected_keys: usize) -> Self {
        Self {
            group,
            index,
            seed: Seed::default(),
            hot: ByteTable::default(),
            frozen: None,
            runs: Runs::default(),
            filter: GrowingFilter::new(expected_keys),
        }
    }

    pub(super) fn index(&self) -> &dyn KeyIndex {
        self.index.as_ref()
    }

    /// Converts a key for the tables. None for a key that is longer than any stored one.
    pub(super) fn journal_key(&self, journal: u32, key: &str) -> Option<JournalKey> {
        let len = 4 + key.len();
        let mut bytes = [0; JournalKey::MAX_BYTES];
        bytes[..4].copy_from_slice(&journal.to_be_bytes());
        bytes.get_mut(4..len)?.copy_from_slice(key.as_bytes());
        let hash = self.seed.hash(key.as_bytes(), &journal.to_be_bytes());
        Some(JournalKey { bytes, len, hash })
    }

    /// Prepares the look-up of a key. Table and filter are far larger than the processor's cache. If many keys are prepared in a row, the
    /// processor waits for the memory of all of them at once.
    pub(super) fn prefetch(&self, key: &JournalKey) {
        self.hot.prefetch(key.hash);
        self.filter.prefetch(key.hash);
    }

    /// Looks up the record of a key.
    pub(super) fn find(&self, key: &JournalKey) -> Result<Option<KeyRecord>, LedgerError> {
        if let Some(number) = self.hot.find(key.hash, key.as_bytes()) {
            return Ok(Some(*self.hot.value(number)));
        }
        if !self.filter.may_contain(key.hash) {
            return Ok(None);
        }
        if let Some(frozen) = &self.frozen
            && let Some(number) = frozen.table.find(key.hash, key.as_bytes())
        {
            return Ok(Some(*frozen.table.value(number)));
        }
        self.runs.find(self.group, self.index.as_ref(), (key.hash, key.as_bytes()))
    }

    /// Inserts a new key provisionally: [`Keys::keep`] or [`Keys::forget`] must follow.
    pub(super) fn insert(&mut self, key: &JournalKey, record: KeyRecord) {
        self.hot.insert(key.hash, key.as_bytes(), record);
    }

    /// The current position in the hot table, for [`Keys::keep`] and [`Keys::forget`].
    pub(super) fn mark(&self) -> usize {
        self.hot.len()
    }

    /// Confirms the keys that were inserted since `mark`.
    pub(super) fn keep(&mut self, mark: usize) {
        for hash in self.hot.hashes_from(mark) {
            self.filter.insert(hash);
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

    /// Passes the hot keys to a checkpoint. Lookups still find them.
    pub(super) fn freeze(&mut self) -> Arc<Frozen> {
        // Otherwise the keys of the other one would be forgotten, and could be appended again.
        let waiting = self.frozen.as_ref().map(|frozen| frozen.number);
        assert!(waiting.is_none(), "group {}: run {waiting:?} of keys is not written yet", self.group);
        // The next checkpoint is likely to have as many keys.
        let empty = ByteTable::with_room_like(&self.hot);
        let frozen = Arc::new(Frozen {
            number: self.runs.next_number(),
            table: std::mem::replace(&mut self.hot, empty),
            run: OnceLock::new(),
        });
        self.frozen = Some(frozen.clone());
        frozen
    }

    /// The checkpoint's keys are in the index now, so the frozen table is dropped.
    pub(super) fn thaw(&mut self) {
        // A checkpoint without keys writes no run.
        if let Some(frozen) = self.frozen.take()
            && frozen.len() > 0
        {
            let next = self.runs.next_number();
            assert!(frozen.number == next, "run {} of keys was written in place of {next}", frozen.number);
            self.runs.push(frozen.known().clone());
        }
    }

    /// Loads the runs of the index, and adds their keys to the filter. `each` sees every key with its journal's id, oldest run first.
    pub(super) fn load(&mut self, each: &mut dyn FnMut(u32, &str)) -> Result<(), LedgerError> {
        let (seed, filter) = (&self.seed, &mut self.filter);
        self.runs = Runs::restore(self.group, self.index.as_ref(), &mut |key| {
            let (journal, key) = key.split_at_checked(4).unwrap_or_default();
            let hash = seed.hash(key, journal);
            filter.insert(hash);
            if let (Ok(journal), Ok(key)) = (journal.try_into(), str::from_utf8(key)) {
                each(u32::from_be_bytes(journal), key);
            }
            hash
        })?;
        Ok(())
    }

    /// Visits all known keys with their records, from all places, sorted by key. Used for the digest.
    pub(super) fn for_each(&self, each: &mut dyn FnMut(&[u8], KeyRecord)) -> Result<(), LedgerError> {
        runs::scan(self.group, self.index.as_ref(), &mut |_, key, record| each(key, record))?;
        let frozen = self.frozen.iter().map(|frozen| &frozen.table);
        for table in frozen.chain([&self.hot]) {
            table.iter().for_each(|(key, record)| each(key, *record));
        }
        Ok(())
    }
}
