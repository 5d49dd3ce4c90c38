//! Keeps the large proposals in memory of which single entries were read lately. Holds that were reserved in a batch are posted one by one.
//!
//! Invariants: it holds only applied proposals, which never change; its memory is bounded, and the least recently used one goes first.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::ledger::{IndexedEntries, Mark};

/// Memory for proposals that had open holds when they were read. It takes the most open holds of a journal, reserved in the largest
/// requests: 32 of 8,192 entries and 4 MiB.
const HOLDS_BYTES_MAX: usize = 160 << 20;
/// Memory for all others. A statement or a search passes through many of them, and must not displace the holds.
const OTHER_BYTES_MAX: usize = 64 << 20;
/// Maximum number of proposals of each kind. They are searched one by one.
const PROPOSALS_MAX: usize = 1_024;

/// The most recently used proposal comes first.
type Queue = VecDeque<Arc<IndexedEntries>>;

/// The proposals without open holds, and those with some.
#[derive(Default)]
pub(crate) struct RecentProposals([Mutex<Queue>; 2]);

impl RecentProposals {
    pub(crate) fn get(&self, mark: &Mark) -> Option<Arc<IndexedEntries>> {
        self.0.iter().rev().find_map(|queue| {
            let mut queue = queue.lock();
            let at = queue.iter().position(|known| known.is_of(mark))?;
            queue.remove(at).inspect(|found| queue.push_front(found.clone()))
        })
    }

    /// If another reader was quicker, its copy is kept and returned.
    pub(crate) fn insert(
        &self,
        mark: &Mark,
        entries: IndexedEntries,
        has_open_holds: bool,
    ) -> Arc<IndexedEntries> {
        let mut queue = self.0[usize::from(has_open_holds)].lock();
        if let Some(known) = queue.iter().find(|known| known.is_of(mark)) {
            return known.clone();
        }
        let entries = Arc::new(entries);
        queue.push_front(entries.clone());
        queue.truncate(PROPOSALS_MAX);
        let bytes_max = if has_open_holds { HOLDS_BYTES_MAX } else { OTHER_BYTES_MAX };
        let mut bytes = 0;
        queue.retain(|known| {
            bytes += known.memory_bytes();
            bytes <= bytes_max
        });
        entries
    }
}
