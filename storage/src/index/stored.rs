//! Reads and changes the rows as they are stored, in sled or in memory. In an encrypted index these are not the caller's rows.

use std::ops::Bound;
use std::sync::PoisonError;

use super::{IndexError, KeyValue, SortedChanges, Store, reading};

impl Store {
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError> {
        match self {
            Store::Memory(map) => Ok(reading(map).get(key).cloned()),
            Store::Sled(store) => store.read("get", |db| Ok(db.get(key)?.map(|value| value.to_vec()))),
        }
    }

    pub(super) fn floor(&self, prefix: &[u8], key: &[u8]) -> Result<Option<KeyValue>, IndexError> {
        let found = match self {
            Store::Memory(map) => reading(map)
                .range::<[u8], _>((Bound::Unbounded, Bound::Included(key)))
                .next_back()
                .map(|(key, value)| (key.clone(), value.clone())),
            Store::Sled(store) => store.read("floor", |db| {
                if let Some(value) = db.get(key)? {
                    return Ok(Some((key.to_vec(), value.to_vec())));
                }
                let below = store.iterate(db.range(..key), |below| below.next_back().transpose())?;
                Ok(below.map(|(key, value)| (key.to_vec(), value.to_vec())))
            })?,
        };
        // Keys with the prefix are adjacent: if the nearest one below lacks it, no key has it.
        Ok(found.filter(|(key, _)| key.starts_with(prefix)))
    }

    pub(super) fn commit(&self, sorted: SortedChanges) -> Result<(), IndexError> {
        match self {
            Store::Memory(map) => {
                let mut map = map.write().unwrap_or_else(PoisonError::into_inner);
                for (key, value) in sorted {
                    match value {
                        Some(value) => map.insert(key, value),
                        None => map.remove(&key),
                    };
                }
                Ok(())
            }
            Store::Sled(store) => store.commit(sorted),
        }
    }
}
