//! Keeps a node from standing for election while its log is still being copied.
//!
//! The copy begins with memberships that are long over. By one of them this node votes, and so do other new nodes. Several nodes that were replaced
//! together and lost contact with the others would elect a leader among themselves, which then replaces entries that are committed elsewhere.
//!
//! Invariant: the entry that the log has to reach is on disk before the first copied entry is.

use std::io;

use super::Group;
use crate::raft::types::{Entry, LogId};

impl Group {
    /// Records, before the first entries of an empty log are appended, how far the leader has committed. `prev` and `entries` are those of its
    /// request.
    ///
    /// # Errors
    /// It cannot be stored. Nothing may be appended then.
    pub(super) fn begin_copy(
        &self,
        prev: Option<LogId>,
        entries: &[Entry],
        committed: Option<LogId>,
    ) -> io::Result<()> {
        // Only the first request is without an entry before it.
        let Some(committed) = committed.filter(|_| prev.is_none() && !entries.is_empty()) else {
            return Ok(());
        };
        let group = self.params.group;
        if self.params.log.state(group).last.is_some() || self.params.epochs.floor(group) >= committed.index {
            return Ok(());
        }
        self.raise_floor(committed.index)
    }

    /// Keeps this node from standing for election until its log has reached `index`.
    pub(super) fn raise_floor(&self, index: u64) -> io::Result<()> {
        self.params.epochs.raise_floor(self.params.group, index)
    }

    /// Whether the log holds everything that was committed when the copying began.
    pub(super) fn is_copied(&self) -> bool {
        let group = self.params.group;
        let last = self.params.log.state(group).last.map_or(0, |last| last.index);
        last >= self.params.epochs.floor(group)
    }
}
