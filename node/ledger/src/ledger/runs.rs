//! The keys in the index. Below level 2 each checkpoint writes one *run*: its keys, sorted, in blocks of a few KiB, which never change
//! afterwards.
//!
//! A separate index entry for every key would be expensive. Keys are as random as clients make them, so a checkpoint would touch
//! every leaf of the tree, and the tree grows with every million keys. A run is written after all earlier ones, which costs the
//! same for the first million keys and for the hundredth. The price is the search: a key that may exist is looked up in every run
//! whose range and filter may contain it. That is almost always only the run that does.
//!
//! Invariants: a key is in at most one run; within a run records ascend by key, and no block is empty; runs are numbered from 1 in
//! the order of their checkpoints, and only the newest is ever removed (`conversion.rs`); a run's filter contains all its keys.
//!
//! ```text
//! block: record*, at least one; the first shares nothing
//! record: how many first bytes it shares with the key before u8 | length of the rest u8 | the rest of (journal id u32 big-endian,
//!         key) | how many bytes seq takes u8 | seq, little-endian, without leading zeros; its highest bit is set if the entry was refused
//!         | content hash's first 16 bytes
//! ```

use std::sync::Arc;

use tercet_proto::canonical::{CanonicalError, Reader};

use super::filter::Filter;
use super::store::{self, KeyIndex, LedgerError, Pair, TAG_KEY};

/// How many bytes of the content hash are stored per key.
pub(super) const CONTENT_BYTES: usize = 16;
const RECORD_BYTES: usize = size_of::<u64>() + CONTENT_BYTES;

/// Set in the number of an entry that was refused. No journal has so many entries.
const REFUSED: u64 = 1 << 63;

/// The data that is stored with a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyRecord {
    /// The sequence number, with [`REFUSED`]. Together, because there is one for each key in memory.
    marked_seq: u64,
    pub(super) content: [u8; CONTENT_BYTES],
}

impl KeyRecord {
    pub(super) fn new(seq: u64, is_refused: bool, content: [u8; CONTENT_BYTES]) -> Self {
        assert!(seq < REFUSED, "entry {seq}");
        Self { marked_seq: if is_refused { seq | REFUSED } else { seq }, content }
    }

    /// The sequence number of the entry.
    pub(super) const fn seq(&self) -> u64 {
        self.marked_seq & !REFUSED
    }

    /// Whether the entry was refused, and recorded as that.
    pub(super) const fn is_refused(&self) -> bool {
        self.marked_seq & REFUSED != 0
    }

    /// Number (little-endian) and content, as tables and the digest have them.
    pub(super) fn to_bytes(self) -> [u8; RECORD_BYTES] {
        let mut bytes = [0; RECORD_BYTES];
        let (seq, content) = bytes.split_at_mut(size_of::<u64>());
        seq.copy_from_slice(&self.marked_seq.to_le_bytes());
        content.copy_from_slice(&self.content);
        bytes
    }

    /// Reverses [`KeyRecord::to_bytes`].
    pub(super) fn from_bytes(bytes: [u8; RECORD_BYTES]) -> Self {
        let [s0, s1, s2, s3, s4, s5, s6, s7, content @ ..] = bytes;
        Self { marked_seq: u64::from_le_bytes([s0, s1, s2, s3, s4, s5, s6, s7]), content }
    }
}

/// A block is closed when it has reached this size.
const BLOCK_BYTES: usize = 4096;

/// Bits per key of a run's filter. It lets one in four hundred of the new keys through that the filter in front of all runs has let
/// through.
const FILTER_BITS_PER_KEY: usize = 14;

const CORRUPT: LedgerError = LedgerError::Corrupt("run of keys");

/// The first and the last key of a run. Both are empty if there is no key yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Range {
    first: Vec<u8>,
    last: Vec<u8>,
}

impl Range {
    /// Extends the range to include a key. A key is never empty.
    pub(super) fn extend(&mut self, key: &[u8]) {
        if self.first.is_empty() || key < self.first.as_slice() {
            key.clone_into(&mut self.first);
        }
        if key > self.last.as_slice() {
            key.clone_into(&mut self.last);
        }
    }

    fn holds(&self, key: &[u8]) -> bool {
        self.first.as_slice() <= key && key <= self.last.as_slice()
    }
}

/// A run's range and filter, which can be used without reading the run.
#[derive(Debug)]
pub(super) struct Run {
    range: Range,
    filter: Filter,
    keys: usize,
}

impl Run {
    /// Describes a run whose keys are in this range and have these hashes.
    pub(super) fn new(range: Range, hashes: impl ExactSizeIterator<Item = u64>) -> Self {
        let keys = hashes.len();
        let mut filter = Filter::new(keys, FILTER_BITS_PER_KEY);
        hashes.for_each(|hash| filter.insert(hash));
        Self { range, filter, keys }
    }

    fn may_hold(&self, hash: u64, key: &[u8]) -> bool {
        self.filter.may_contain(hash) && self.range.holds(key)
    }
}

/// The runs of a group, in the order of their numbers. The first has number 1.
#[derive(Debug, Default)]
pub(super) struct Runs {
    known: Vec<Arc<Run>>,
}

impl Runs {
    /// How many there are.
    pub(super) fn count(&self) -> u64 {
        self.known.len() as u64
    }

    /// The number of the next run.
    pub(super) fn next_number(&self) -> u64 {
        self.count() + 1
    }

    /// The number of their keys.
    pub(super) fn keys(&self) -> u64 {
        self.known.iter().map(|run| run.keys as u64).sum()
    }

    /// Stops searching the newest run.
    pub(super) fn pop(&mut self) {
        self.known.pop();
    }

    /// Adds a run that was written to the index with the next number.
    pub(super) fn push(&mut self, run: Arc<Run>) {
        self.known.push(run);
    }

    /// Looks up a key with this hash, newest run first.
    pub(super) fn find(
        &self,
        group: u32,
        index: &dyn KeyIndex,
        (hash, key): (u64, &[u8]),
    ) -> Result<Option<KeyRecord>, LedgerError> {
        for (number, known) in (1..self.next_number()).rev().zip(self.known.iter().rev()) {
            if !known.may_hold(hash, key) {
                continue;
            }
            let run = run_prefix(group, number);
            let Some((_, block)) = index.floor(&run, &[&run, key].concat())? else { continue };
            let mut found = None;
            for_each_record(&block, &mut |held, record| {
                if held == key {
                    found = Some(record);
                }
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Loads the runs of a group from the index. `hash_of` computes the hash of a key.
    pub(super) fn restore(
        group: u32,
        index: &dyn KeyIndex,
        hash_of: &mut dyn FnMut(&[u8]) -> u64,
    ) -> Result<Self, LedgerError> {
        let mut runs = Self::default();
        let (mut range, mut hashes) = (Range::default(), Vec::new());
        scan(group, index, &mut |number, key, _| {
            if number > runs.next_number() {
                runs.push(Arc::new(Run::new(std::mem::take(&mut range), hashes.drain(..))));
            }
            range.extend(key);
            hashes.push(hash_of(key));
        })?;
        if !hashes.is_empty() {
            runs.push(Arc::new(Run::new(range, hashes.drain(..))));
        }
        Ok(runs)
    }
}

/// Visits every key of a group's runs, with the run's number and the key's record.
pub(super) fn scan(
    group: u32,
    index: &dyn KeyIndex,
    each: &mut dyn FnMut(u64, &[u8], KeyRecord),
) -> Result<(), LedgerError> {
    let mut newest = 0;
    let mut read = Ok(());
    let prefix = store::prefix(group, TAG_KEY);
    index.scan_prefix(&prefix, &mut |key, block| {
        let number = key.get(prefix.len()..).and_then(|rest| rest.first_chunk()).copied();
        read = match number.map(u64::from_be_bytes) {
            Some(number) if number == newest.max(1) || number == newest + 1 => {
                newest = number;
                for_each_record(block, &mut |key, record| each(number, key, record))
            }
            _ => Err(CORRUPT),
        };
        read.is_ok()
    })?;
    read
}

/// Visits every key of one run, with its record. Returns the index keys of the run's blocks, ascending.
pub(super) fn scan_run(
    group: u32,
    index: &dyn KeyIndex,
    number: u64,
    each: &mut dyn FnMut(&[u8], KeyRecord),
) -> Result<Vec<Vec<u8>>, LedgerError> {
    let (mut blocks, mut read) = (Vec::new(), Err(CORRUPT));
    index.scan_prefix(&run_prefix(group, number), &mut |key, block| {
        blocks.push(key.to_vec());
        read = for_each_record(block, each);
        read.is_ok()
    })?;
    read.map(|()| blocks)
}

/// The journal's id at the beginning of a stored key, and the rest.
pub(super) fn split(key: &[u8]) -> (u32, &[u8]) {
    key.split_first_chunk().map_or((0, key), |(journal, rest)| (u32::from_be_bytes(*journal), rest))
}

fn run_prefix(group: u32, number: u64) -> Vec<u8> {
    let mut key = store::prefix(group, TAG_KEY);
    key.extend_from_slice(&number.to_be_bytes());
    key
}

/// Encodes a run into index pairs, ascending. `records` ascend by key.
pub(super) fn encode<'a>(
    group: u32,
    number: u64,
    records: impl Iterator<Item = (&'a [u8], &'a KeyRecord)>,
) -> Vec<Pair> {
    let prefix = run_prefix(group, number);
    let mut pairs: Vec<Pair> = Vec::new();
    let mut before: &[u8] = &[];
    for (key, record) in records {
        assert!(before < key, "run {number} has a key twice or out of order: {key:?}");
        assert!(key.len() <= usize::from(u8::MAX), "run {number} has a key of {} bytes", key.len());
        if pairs.last().is_none_or(|(_, block)| block.len() >= BLOCK_BYTES) {
            pairs.push(([&prefix, key].concat(), Vec::with_capacity(BLOCK_BYTES + 128)));
            before = &[];
        }
        if let Some((_, block)) = pairs.last_mut() {
            let shared = key.iter().zip(before).take_while(|(one, other)| one == other).count();
            let seq = record.marked_seq.to_le_bytes();
            let seq = &seq[..seq.len() - record.marked_seq.leading_zeros() as usize / 8];
            // Both numbers fit into a byte: a key has four bytes and at most 64 more.
            block.extend([shared, key.len() - shared].map(|count| u8::try_from(count).unwrap_or(u8::MAX)));
            block.extend_from_slice(&key[shared..]);
            block.push(u8::try_from(seq.len()).unwrap_or(u8::MAX));
            block.extend_from_slice(seq);
            block.extend_from_slice(&record.content);
            before = key;
        }
    }
    pairs
}

fn for_each_record(block: &[u8], each: &mut dyn FnMut(&[u8], KeyRecord)) -> Result<(), LedgerError> {
    if block.is_empty() {
        return Err(CORRUPT);
    }
    let mut key = Vec::new();
    store::read_all(block, "run of keys", |reader: &mut Reader<'_>| {
        while !reader.is_empty() {
            let (shared, rest) = (reader.u8("")?, reader.u8("")?);
            let invalid = CanonicalError::Invalid { what: "run of keys" };
            if usize::from(shared) > key.len() {
                return Err(invalid);
            }
            key.truncate(shared.into());
            key.extend_from_slice(reader.bytes(rest.into(), "")?);
            let len = usize::from(reader.u8("")?);
            let mut seq = [0; 8];
            seq.get_mut(..len).ok_or(invalid)?.copy_from_slice(reader.bytes(len, "")?);
            each(&key, KeyRecord { marked_seq: u64::from_le_bytes(seq), content: reader.array("")? });
        }
        Ok(())
    })
}
