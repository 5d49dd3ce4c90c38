//! Scans of the index, in portions between which others can use it.
//!
//! Sled's iterator does not stop at the end of its range: it reads every further leaf of the tree. So the range is left open here,
//! and the first key without the prefix ends the scan.
//!
//! Invariants: a key that is there during the whole scan is visited exactly once, in order; the caller's function runs while
//! nothing is locked.

use std::ops::Bound;

use super::{Index, IndexError, KeyValue, Store, reading};

/// The first portion has so many pairs, because many scans stop early. Each further one has twice as many ...
const PAIRS_FIRST: usize = 64;
/// ... up to so many pairs ...
const PAIRS_MAX: usize = 4_096;
/// ... or bytes.
const BYTES_MAX: usize = 1 << 20;

/// The pairs that are read at once.
struct Portion<'p> {
    prefix: &'p [u8],
    most: usize,
    pairs: Vec<KeyValue>,
    bytes: usize,
    /// The key with which the next portion begins.
    next: Option<Vec<u8>>,
}

impl Portion<'_> {
    /// False: the portion ends before this pair.
    fn take(&mut self, key: &[u8], value: &[u8]) -> bool {
        if !key.starts_with(self.prefix) {
            return false;
        }
        if self.pairs.len() >= self.most || self.bytes >= BYTES_MAX {
            self.next = Some(key.to_vec());
            return false;
        }
        self.bytes += key.len() + value.len();
        self.pairs.push((key.to_vec(), value.to_vec()));
        true
    }
}

impl Index {
    /// Like [`Index::scan_prefix`], but only for the keys at or above `from`.
    pub fn scan_from(
        &self,
        prefix: &[u8],
        from: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexError> {
        match &self.cipher {
            Some(cipher) => cipher.scan_from(&self.store, prefix, from, each),
            None => self.store.scan_from(prefix, from, each),
        }
    }
}

impl Store {
    pub(super) fn scan_from(
        &self,
        prefix: &[u8],
        from: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexError> {
        let (mut next, mut most) = (Some(from.max(prefix).to_vec()), PAIRS_FIRST);
        while let Some(from) = next {
            let mut portion = Portion { prefix, most, pairs: Vec::new(), bytes: 0, next: None };
            self.fill(&from, &mut portion)?;
            if !portion.pairs.iter().all(|(key, value)| each(key, value)) {
                break;
            }
            (next, most) = (portion.next, (most * 2).min(PAIRS_MAX));
        }
        Ok(())
    }

    fn fill(&self, from: &[u8], portion: &mut Portion<'_>) -> Result<(), IndexError> {
        match self {
            Store::Memory(map) => {
                let range = (Bound::Included(from), Bound::Unbounded);
                reading(map).range::<[u8], _>(range).all(|(key, value)| portion.take(key, value));
                Ok(())
            }
            Store::Sled(store) => store.read("scan", |db| {
                store.iterate(db.range(from..), |items| {
                    for item in items {
                        let (key, value) = item?;
                        if !portion.take(&key, &value) {
                            break;
                        }
                    }
                    Ok(())
                })
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(tag: u8, number: u32) -> Vec<u8> {
        [&[tag][..], &number.to_be_bytes()].concat()
    }

    #[test]
    fn a_scan_visits_each_key_once_and_leaves_the_index_free_meanwhile() {
        let dir = tempfile::tempdir().unwrap();
        for index in [Index::in_memory(), Index::open(&dir.path().join("index")).unwrap()] {
            let keys = (1..=3).flat_map(|tag| (0..1_000).map(move |number| key(tag, number)));
            index.commit(keys.map(|key| (key, Some(vec![7]))).collect()).unwrap();
            for (from, first) in
                [(vec![], 0), (key(1, 5), 0), (key(2, 936), 936), (key(2, 935), 935), (key(3, 0), 1_000)]
            {
                let mut seen = Vec::new();
                let mut each = |found: &[u8], _: &[u8]| {
                    assert!(!index.is_busy());
                    seen.push(found.to_vec());
                    true
                };
                index.scan_from(&[2], &from, &mut each).unwrap();
                assert_eq!(seen, (first..1_000).map(|number| key(2, number)).collect::<Vec<_>>());
            }
        }
    }
}
