//! The findings about a damaged log: types that recovery, the scrubber and the groups share.
//!
//! Invariant: a loss is described as exactly as the surviving data allows, and never as less than it is.

use std::fmt;

use crate::format::Kind;
use crate::types::{GroupId, LogPoint};

/// The meaning of a finding. Recovery decides it by the table in `FORMAT.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Verdict {
    /// Valid, and next in the order of numbers.
    Accepted,
    /// Bytes of the log that belong elsewhere: the expected bytes were overwritten, or never arrived.
    Misdirected,
    /// Bytes of another store, after the durable mark.
    NotOurs,
    /// Damage to bytes that are known to have been durable.
    ConfirmedRot(RotReason),
    /// The medium cannot read the bytes.
    Unreadable,
    /// Only zeros from here on.
    EndOfLog,
    /// An interrupted write, which was never acknowledged.
    TornTail,
    /// Written completely, but damaged since. The table names the records.
    RotInWindow,
    /// The damage exceeds what can have been in flight.
    RotBeyondWindow,
    /// Either an interrupted write or damage to the last unconfirmed batch: the two cannot be distinguished.
    UnconfirmedTail,
}

/// Why damaged bytes are known to have been durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RotReason {
    /// A later batch states it in its durable mark.
    DurableMark,
    /// A later segment has begun.
    SealedSegment,
    /// Batch numbers are missing.
    NumberGap,
}

impl Verdict {
    /// Whether the finding means that durable bytes have been damaged.
    pub fn is_rot(self) -> bool {
        matches!(
            self,
            Verdict::Misdirected
                | Verdict::ConfirmedRot(_)
                | Verdict::Unreadable
                | Verdict::RotInWindow
                | Verdict::RotBeyondWindow
        )
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Verdict::Accepted => "accepted",
            Verdict::Misdirected => "misdirected (rot)",
            Verdict::NotOurs => "not ours",
            Verdict::ConfirmedRot(RotReason::DurableMark) => "rot (below the durable mark)",
            Verdict::ConfirmedRot(RotReason::SealedSegment) => "rot (in a sealed segment)",
            Verdict::ConfirmedRot(RotReason::NumberGap) => "rot (gap in batch numbers)",
            Verdict::Unreadable => "unreadable (rot)",
            Verdict::EndOfLog => "end of log",
            Verdict::TornTail => "torn tail",
            Verdict::RotInWindow => "rot (written whole, damaged since)",
            Verdict::RotBeyondWindow => "rot (beyond the in-flight window)",
            Verdict::UnconfirmedTail => "unconfirmed tail",
        })
    }
}

/// A record in a damaged batch whose table is readable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NamedRecord {
    /// The group.
    pub group: GroupId,
    /// The kind of the record.
    pub kind: Kind,
    /// Its index (a vote's sequence number).
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// Something that recovery found and could not accept as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The segment.
    pub segment: u32,
    /// The block in it.
    pub block: u32,
    /// The number of the batch that is there or should be.
    pub batch: u64,
    /// The meaning of the finding.
    pub verdict: Verdict,
    /// The damaged records, if the table names them.
    pub records: Vec<NamedRecord>,
    /// Number of batches that are lost together with their tables.
    pub lost_batches: u64,
    /// A description for people.
    pub detail: String,
}

/// A record of a quarantined group that is lost to rot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostRecord {
    /// One entry.
    Entry {
        /// Its index.
        index: u64,
        /// Its term, if it is known.
        term: Option<u64>,
        /// The CRC of its payload, if it is known. It shows whether a peer's copy is the same. An encrypted log never
        /// knows it, but still refuses to restore another payload.
        payload_crc: Option<u32>,
    },
    /// All entries of a range, without any surviving data.
    Entries {
        /// The first index.
        first: u64,
        /// The last index.
        last: u64,
    },
    /// The end of the log after the last entry held: there may have been more entries, or the last ones may have been replaced.
    Tail {
        /// The last entry held.
        after: Option<LogPoint>,
    },
    /// Both copies of the newest vote. The node may have voted without remembering it.
    Vote,
}
