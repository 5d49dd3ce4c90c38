//! Reads and changes the rows as they are stored, in sled or in memory. In an encrypted index these are not the caller's rows.

use std::sync::PoisonError;

use super::{IndexError, SortedChanges, Store, reading};

impl Store {
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError> {
        match self {
            Store::Memory(map) => Ok(reading(map).get(key).cloned()),
            Store::Sled(store) => store.read("get", |db| Ok(db.get(key)?.map(|value| value.to_vec()))),
        }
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
