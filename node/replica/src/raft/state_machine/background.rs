//! Writes a group's checkpoints when they are due, while entries are applied.
//!
//! Invariant: no thread waits for the log's flush here, because a simulation has only one.

use std::sync::{Arc, TryLockError};

use tokio::time::Instant;

use super::GroupState;
use crate::ledger::CheckpointTurn;
use crate::raft::runtime;

impl GroupState {
    /// Has a checkpoint written in the background if one is due, and tells whether it is.
    pub(in crate::raft) fn checkpoint_if_due(self: &Arc<Self>, turn: CheckpointTurn) -> bool {
        let is_due = !self.is_closed() && self.claim_checkpoint(turn, Instant::now());
        if is_due {
            runtime::spawn(self.clone().checkpoint_in_turn(turn));
        }
        is_due
    }

    async fn checkpoint_in_turn(self: Arc<Self>, turn: CheckpointTurn) {
        let state = self.clone();
        let Ok(Some(applied)) = runtime::run_blocking(move || state.take_in_turn(turn)).await else { return };
        self.flushed_through(applied.1).await;
        let write = move || {
            let mut unfinished = self.checkpointing();
            // Somebody else may have written it, and taken another one.
            if !self.is_closed()
                && unfinished.as_ref().is_some_and(|taken| taken.checkpoint.applied == applied)
            {
                self.note(&self.write_taken(&mut unfinished));
            }
        };
        drop(runtime::run_blocking(write).await);
    }

    /// Takes a checkpoint if it is due and nobody else is at work. Returns the last entry of the one to write, which may have failed before.
    fn take_in_turn(&self, turn: CheckpointTurn) -> Option<(u64, u64)> {
        let mut unfinished = match self.checkpointing.try_lock() {
            Ok(unfinished) => unfinished,
            Err(TryLockError::Poisoned(unfinished)) => unfinished.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        if self.failed_checkpoints() == 0 && !self.ledger().is_checkpoint_due(turn) {
            return None;
        }
        self.take(&mut unfinished);
        unfinished.as_ref().map(|taken| taken.checkpoint.applied)
    }
}
