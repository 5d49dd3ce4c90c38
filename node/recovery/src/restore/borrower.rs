//! Opens the checkpoints of a backup, for restores and for salvage.

use tercet_backup::{Checkpoint, CheckpointName, Lent, Repository};
use tercet_datadir::rebirth::load_checkpoint;
use tercet_ledger::ledger::Ledger;
use tercet_storage::index::TableOptions;

use super::error::{Defect, RestoreError};
use super::host::{Host, ScratchIndex};

/// A scratch index that holds one checkpoint at a time. Its tables stay in the store.
pub struct Borrower<'a> {
    repository: &'a Repository,
    lent: Lent,
    pub scratch: ScratchIndex,
}

impl<'a> Borrower<'a> {
    pub fn new(host: &dyn Host, repository: &'a Repository) -> Result<Self, RestoreError> {
        let scratch = host.scratch_index()?;
        let own = scratch.index.tables().ok_or(RestoreError::NoTables)?;
        let lent = Lent::new(repository, own.folder().clone());
        scratch.index.attach(std::sync::Arc::new(lent.clone()), TableOptions::default());
        Ok(Self { repository, lent, scratch })
    }

    /// Opens a checkpoint's state.
    ///
    /// # Errors
    /// It is damaged.
    pub fn open(&self, name: CheckpointName) -> Result<(Checkpoint, Ledger), RestoreError> {
        let checkpoint = self.repository.checkpoint(name)?;
        self.repository.ensure_listed(&checkpoint)?;
        let rows = self.repository.read_rows(&checkpoint)?;
        let loaded = self
            .lent
            .show(&checkpoint)
            .and_then(|()| load_checkpoint(&self.scratch.index, name.group, &rows));
        let ledger = loaded.map_err(|error| self.blame(name, &error))?;
        if ledger.applied() != Some((checkpoint.term(), name.index)) {
            return Err(self.blame(name, &"its rows are of another record"));
        }
        Ok((checkpoint, ledger))
    }

    /// The failure behind one that the ledger of a checkpoint has had.
    pub fn blame(&self, name: CheckpointName, error: &dyn std::fmt::Display) -> RestoreError {
        let own =
            || Defect::Checkpoint { cluster: self.repository.cluster(), name, why: error.to_string() }.into();
        self.lent.failure().map_or_else(own, RestoreError::from)
    }
}
