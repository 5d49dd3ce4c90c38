//! The errors of the segment log.

use crate::disk::DiskError;
use crate::types::{GroupId, LogPoint, StoreId};

/// Why the segment log refused an operation or stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// The disk returned an error while the log was being opened or read.
    #[error("disk: {0}")]
    Disk(#[from] DiskError),
    /// A write or an fsync failed. The log accepts nothing any more, and must not be restarted automatically (G9).
    #[error("{}the log has stopped for good: {}", what_failed(.0), .0)]
    Failed(DiskError),
    /// A thread has panicked while it changed the log's state, which may be half-changed. The log accepts nothing any more.
    #[error("the log has stopped for good: a panic has interrupted a change of its state")]
    Panicked,
    /// No further segment can be created: the disk is full, or the system is short of descriptors or memory. Votes and reads
    /// continue. Appends are accepted again once a segment can be created.
    #[error("no room for more entries: no further segment can be made now")]
    DiskFull,
    /// The opener has examined the log and refused to use it. Nothing has been changed.
    #[error("{0}")]
    Refused(String),
    /// The log has been closed.
    #[error("the log is closed")]
    Closed,
    /// The index does not follow the group's last one.
    #[error("group {group}: index {got} does not follow, index {expected} is next")]
    NotConsecutive {
        /// The group.
        group: GroupId,
        /// The index that was expected.
        expected: u64,
        /// The index that was given.
        got: u64,
    },
    /// An index of 2^63 or more.
    #[error("group {group}: index {index} is out of range")]
    IndexOutOfRange {
        /// The group.
        group: GroupId,
        /// The index.
        index: u64,
    },
    /// The group's log does not hold this point.
    #[error("group {group}: the log does not hold {point}")]
    NoSuchPoint {
        /// The group.
        group: GroupId,
        /// The point that was given.
        point: LogPoint,
    },
    /// The log does not know the group.
    #[error("group {group}: the log does not know it")]
    NoSuchGroup {
        /// The group.
        group: GroupId,
    },
    /// The entry is not lost, so there is nothing to restore.
    #[error("group {group}: index {index} is not lost")]
    NotLost {
        /// The group.
        group: GroupId,
        /// The entry's index.
        index: u64,
    },
    /// The given entry is not the lost one.
    #[error("group {group}: the {field} of index {index} is not that of the lost entry")]
    NotTheLostEntry {
        /// The group.
        group: GroupId,
        /// The entry's index.
        index: u64,
        /// The field that differs.
        field: &'static str,
    },
    /// Rot has taken the term of the last entry, and without it nothing can be appended. Restore or drop that entry first.
    #[error("group {group}: the term of index {index} is lost, nothing can follow it")]
    TermLost {
        /// The group.
        group: GroupId,
        /// The last entry's index.
        index: u64,
    },
    /// One record is larger than a segment can take.
    #[error("group {group}: a record of {bytes} bytes, the most is {limit_bytes}")]
    RecordTooLarge {
        /// The group.
        group: GroupId,
        /// Its size.
        bytes: usize,
        /// The largest accepted size.
        limit_bytes: usize,
    },
    /// The stored bytes of an entry are damaged, so they are not returned.
    #[error("group {group}: the stored bytes of index {index} are damaged")]
    Rot {
        /// The group.
        group: GroupId,
        /// The entry's index.
        index: u64,
    },
    /// The directory holds the segments of another store.
    #[error("the segments belong to store {found}, not to {expected}")]
    ForeignStore {
        /// The id in the STORE file.
        expected: StoreId,
        /// The id in the segments.
        found: StoreId,
    },
    /// A newer version of the format than this program supports.
    #[error("segment {segment}: format version {version} is newer than this program knows")]
    NewerFormat {
        /// The segment's number.
        segment: u32,
        /// The version found.
        version: u16,
    },
    /// A setting has an invalid value.
    #[error("{field}: {message}")]
    InvalidOption {
        /// The setting's name.
        field: &'static str,
        /// What is wrong with it.
        message: String,
    },
}

/// The beginning of the message when a log ends.
fn what_failed(error: &DiskError) -> &'static str {
    match error {
        DiskError::UringForbidden { .. } => "",
        _ => "a write or fsync failed, ",
    }
}

impl LogError {
    /// The refusal of a key that is not the log's.
    pub(crate) fn wrong_key(message: &str) -> LogError {
        LogError::InvalidOption { field: "key", message: message.to_owned() }
    }

    /// The refusal to use an encrypted log without a key.
    pub(crate) fn no_key() -> LogError {
        LogError::wrong_key("the log is encrypted, and no key is given")
    }

    /// Whether the key is missing, is not the log's, or was given for a log that is not encrypted. Nothing has been changed.
    pub fn is_wrong_key(&self) -> bool {
        matches!(self, LogError::InvalidOption { field: "key", .. })
    }

    /// The error for an offloaded record whose stores do not answer.
    pub(crate) fn store_away(subject: String, message: String) -> LogError {
        LogError::Disk(DiskError::Io { operation: "fetch", subject, errno: None, message })
    }

    /// Whether the record is offloaded, and its stores do not answer. The read can be retried, and nothing is known to be damaged.
    pub fn is_store_away(&self) -> bool {
        matches!(self, LogError::Disk(DiskError::Io { operation: "fetch", .. }))
    }

    /// Whether the system was short of descriptors or memory. The operation can be retried, and nothing is damaged.
    pub fn is_shortage(&self) -> bool {
        matches!(self, LogError::Disk(error) if error.is_shortage())
    }
}
