//! Connects the ledger to the storage crate's index.
//!
//! Invariant: a search may take long, because the index is opened anew now and then; it holds up nothing but its caller.

use std::sync::Arc;

use tercet_storage::index::{Index, IndexError};
use tercet_storage::mutants::Mutant;

use crate::blocking::wait_for;
use crate::ledger::{IndexFault, KeyIndex};

/// Implements the ledger's key index with the storage crate's index.
pub struct SledKeys(pub Arc<Index>);

fn fault(error: impl std::fmt::Display) -> IndexFault {
    IndexFault(error.to_string())
}

impl SledKeys {
    fn search<T>(&self, search: impl FnOnce(&Index) -> Result<T, IndexError>) -> Result<T, IndexFault> {
        let found = if self.0.is_busy() { wait_for(|| search(&self.0)) } else { search(&self.0) };
        found.map_err(fault)
    }
}

impl KeyIndex for SledKeys {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexFault> {
        self.search(|index| index.get(key))
    }

    fn floor(&self, prefix: &[u8], key: &[u8]) -> Result<Option<(Vec<u8>, Vec<u8>)>, IndexFault> {
        // The byte after the group's four bytes is the tag; `K` is a run of keys.
        if Mutant::KeysLost.is_planted() && prefix.get(4) == Some(&b'K') {
            return Ok(None);
        }
        self.search(|index| index.floor(prefix, key))
    }

    fn scan_prefix(
        &self,
        prefix: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexFault> {
        self.0.scan_prefix(prefix, each).map_err(fault)
    }
}
