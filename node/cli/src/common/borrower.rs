//! Opens the checkpoints of a backup, for restores and for salvage.

use std::path::Path;

use tercet_backup::{Checkpoint, CheckpointName, Lent, Repository};
use tercet_datadir::rebirth::load_checkpoint;
use tercet_ledger::ledger::Ledger;
use tercet_storage::index::TableOptions;

use crate::common::exit::{Exit, Failure};
use crate::common::scratch::Scratch;

/// A scratch index that holds one checkpoint at a time. Its tables stay in the store.
pub(crate) struct Borrower<'a> {
    repository: &'a Repository,
    lent: Lent,
    pub(crate) scratch: Scratch,
}

impl<'a> Borrower<'a> {
    pub(crate) fn new(repository: &'a Repository, parent: Option<&Path>) -> Result<Self, Failure> {
        let scratch = Scratch::new(parent, &[])?;
        let own = scratch.index.tables().ok_or_else(|| Failure::failed("the scratch index has no tables"))?;
        let lent = Lent::new(repository, own.folder().clone());
        scratch.index.attach(std::sync::Arc::new(lent.clone()), TableOptions::default());
        Ok(Self { repository, lent, scratch })
    }

    /// Opens a checkpoint's state.
    ///
    /// # Errors
    /// Exit code 5: it is damaged.
    pub(crate) fn open(&self, name: CheckpointName) -> Result<(Checkpoint, Ledger), Failure> {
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
    pub(crate) fn blame(&self, name: CheckpointName, error: &dyn std::fmt::Display) -> Failure {
        let own =
            || Failure::new(Exit::Verification, format!("{}/{name}: {error}", self.repository.cluster()));
        self.lent.failure().map_or_else(own, Failure::from)
    }
}
