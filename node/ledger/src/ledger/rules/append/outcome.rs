//! What an append has done with each of its entries.

use tercet_proto::canonical::{EntryResult, Hash};

use crate::ledger::journal::days::Booking;

/// The result for one entry of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryOutcome {
    /// Appended now.
    New {
        /// Its sequence number.
        seq: u64,
        /// Decides whether another entry has the same content.
        content_hash: Hash,
        /// SHA-256(client part || store part).
        entry_hash: Hash,
        /// SHA-256(previous chain hash || entry hash).
        chain_hash: Hash,
        /// When it was recorded, microseconds since 1970.
        recorded_at_us: i64,
        /// Where it lies.
        booking: Booking,
        /// Whether it is booked.
        result: EntryResult,
    },
    /// Its key was known with equal content. Hashes and time are rebuilt from the log.
    Replayed {
        /// The original's sequence number.
        seq: u64,
    },
    /// Its key belongs to an entry with other content, or its unique reference to another entry. It adds nothing; the others of its request do.
    Conflict {
        /// The sequence number of that entry.
        seq: u64,
    },
    /// It may repeat another entry. It adds nothing; the others of its request do.
    Doubt {
        /// The sequence number of that entry.
        seq: u64,
    },
}

impl EntryOutcome {
    /// The sequence number of the entry that has the key.
    #[must_use]
    pub const fn seq(&self) -> u64 {
        match self {
            Self::New { seq, .. } | Self::Replayed { seq } | Self::Conflict { seq } | Self::Doubt { seq } => {
                *seq
            }
        }
    }
}
