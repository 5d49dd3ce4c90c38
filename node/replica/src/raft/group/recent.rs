//! Keeps the large proposals in memory of which single entries were read lately. Holds that were reserved in a batch are posted one by one.
//!
//! Invariants: it holds only applied proposals, which never change; its memory is bounded, and the least recently used one goes first.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::ledger::{IndexedEntries, Mark};

/// Enough for the most open holds of a journal, if they have no payloads.
const BYTES_MAX: usize = 64 << 20;
/// They are searched one by one.
const PROPOSALS_MAX: usize = 1_024;

/// The most recently used one comes first.
#[derive(Default)]
pub(crate) struct RecentProposals(Mutex<VecDeque<Arc<IndexedEntries>>>);

impl RecentProposals {
    pub(crate) fn get(&self, mark: &Mark) -> Option<Arc<IndexedEntries>> {
        let mut all = self.0.lock();
        let at = all.iter().position(|known| known.is_of(mark))?;
        all.remove(at).inspect(|found| all.push_front(found.clone()))
    }

    /// If another reader was quicker, its copy is kept and returned.
    pub(crate) fn insert(&self, mark: &Mark, entries: IndexedEntries) -> Arc<IndexedEntries> {
        let mut all = self.0.lock();
        if let Some(known) = all.iter().find(|known| known.is_of(mark)) {
            return known.clone();
        }
        let entries = Arc::new(entries);
        all.push_front(entries.clone());
        all.truncate(PROPOSALS_MAX);
        let mut bytes = 0;
        all.retain(|known| {
            bytes += known.memory_bytes();
            bytes <= BYTES_MAX
        });
        entries
    }
}
