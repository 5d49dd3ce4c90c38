//! Connects the ledger to the storage crate's index, and to the tables that are attached to it.
//!
//! `tender` merges tables and loads their filters. `filters` shares their memory. `check` reads the tables of a stopped node. `legacy` converts an
//! older index.
//!
//! Invariant: a search may take long, because the index is opened anew now and then; it holds up nothing but its caller.

mod check;
mod filters;
mod legacy;
mod tender;

use std::cell::RefCell;
use std::sync::Arc;

use tercet_storage::index::{Index, IndexError, Tables};

pub use self::check::{TablesChecked, check_tables};
pub use self::check::{copy_index, read_index};
pub use self::filters::bytes_of as filter_bytes_of;
pub use self::legacy::{Conversions, ConvertError, open_stored};
pub use self::tender::TendError;
pub use self::tender::{Allowance, Did, Owner, Tender};
use crate::blocking::wait_for;
use crate::ledger::{IndexFault, KeyIndex, Ledger};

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

    fn scan_prefix(
        &self,
        prefix: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexFault> {
        self.0.scan_prefix(prefix, each).map_err(fault)
    }

    fn scan_from(
        &self,
        prefix: &[u8],
        from: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexFault> {
        self.0.scan_from(prefix, from, each).map_err(fault)
    }

    fn tables(&self) -> Option<Arc<Tables>> {
        self.0.tables()
    }
}

/// Which table a group has lost, and how. Such a group does not run: it is copied from a peer, or its start replays the whole log.
#[must_use]
pub fn lost_tables(index: &Index, group: u32) -> Option<String> {
    index.tables()?.lost(group)
}

/// Writes a checkpoint of a ledger that nobody else uses, and leaves its tables as they are.
pub(crate) fn checkpoint_unmerged(ledger: &mut Ledger, index: &Index) -> Result<(), TendError> {
    if let Some(checkpoint) = ledger.whole_checkpoint() {
        checkpoint.write_table()?;
        index.commit(checkpoint.to_writes())?;
        ledger.finish_checkpoint();
    }
    Ok(())
}

/// Writes a checkpoint of a ledger that nobody else uses. Then it merges its tables, as far as there is room.
///
/// # Errors
/// The checkpoint cannot be written, or a merge fails. The ledger must be given up.
pub fn checkpoint_offline(ledger: &mut Ledger, index: &Index) -> Result<(), TendError> {
    checkpoint_unmerged(ledger, index)?;
    let Some(files) = index.tables() else { return Ok(()) };
    let free = files.folder().free_bytes().unwrap_or(u64::MAX);
    let room = free.saturating_sub(files.options().spare_bytes);
    let (mut tender, owner) = (Tender::new(files), (RefCell::new(ledger), index));
    while tender.step(&[&owner], Allowance { room, filter_bytes: u64::MAX })? != Did::Nothing {}
    Ok(())
}
