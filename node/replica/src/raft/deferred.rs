//! Entries whose payload stays in the log until it is needed.
//!
//! openraft reads entries long before it uses them: all of a range before it applies the first one, and a follower's next entries before
//! the network has seen whether the follower needs them. It never looks into a proposal. So the log store may give it an entry with the
//! right log id and an empty proposal, and the state machine or the network reads the payload when its turn comes. This bounds the memory
//! of a follower that is far behind, and keeps a unit that cannot be read from holding up a follower that does not need it.
//!
//! Invariant: a deferred entry is never applied, sent or stored. A real proposal is never empty, because it begins with a header.

use std::collections::VecDeque;

use super::runtime::watch;
use super::types::{Entry, EntryPayload, LogId, Proposal};

/// Maximum payload bytes that are read for the state machine and not applied yet.
const READ_AHEAD_BYTES_MAX: usize = 16 << 20;

/// A deferred entry with this id.
pub(super) fn deferred(log_id: LogId) -> Entry {
    Entry { log_id, payload: EntryPayload::Normal(Proposal::default()) }
}

pub(super) fn is_deferred(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.0.is_empty())
}

/// Counts the payloads that wait in memory for the state machine.
#[derive(Clone)]
pub(super) struct ReadAhead {
    applied: watch::Receiver<u64>,
    /// The index and size of each.
    held: VecDeque<(u64, usize)>,
    bytes: usize,
}

impl ReadAhead {
    pub(super) const fn new(applied: watch::Receiver<u64>) -> Self {
        Self { applied, held: VecDeque::new(), bytes: 0 }
    }

    /// Returns the entry as it is if its payload fits, and otherwise deferred.
    pub(super) fn admit(&mut self, entry: Entry) -> Entry {
        let EntryPayload::Normal(Proposal(payload)) = &entry.payload else { return entry };
        let applied = *self.applied.borrow();
        while let Some((_, bytes)) = self.held.pop_front_if(|(index, _)| *index <= applied) {
            self.bytes -= bytes;
        }
        if self.bytes >= READ_AHEAD_BYTES_MAX {
            return deferred(entry.log_id);
        }
        self.bytes += payload.len();
        self.held.push_back((entry.log_id.index, payload.len()));
        entry
    }
}
