//! The errors of units and of the archive.

use std::io;

use super::types::{Fault, UnitId};
use crate::error::LogError;
use crate::folder::is_shortage;
use crate::types::GroupId;

/// Why the bytes of a unit could not be read.
#[derive(Debug, thiserror::Error)]
pub enum UnitError {
    /// The source returned an error.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// A head is damaged, or the bytes end elsewhere than they should.
    #[error("a head is damaged, or the unit is cut short")]
    Head,
    /// A block is damaged.
    #[error("the block of the records {first} to {last} is damaged")]
    Block {
        /// The index of its first record.
        first: u64,
        /// The index of its last record.
        last: u64,
    },
    /// The records were lost on every node.
    #[error("the records {first} to {last} are a hole")]
    Hole {
        /// The index of the first one.
        first: u64,
        /// The index of the last one.
        last: u64,
    },
    /// Every checksum is right, but the records are not those that the head describes.
    #[error("the records do not have the unit's id")]
    OtherId,
}

impl UnitError {
    /// Whether the process lacked descriptors or memory. That says nothing about the unit.
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::Io(error) if is_shortage(error))
    }

    /// What the error says about the unit.
    pub fn fault(&self) -> Fault {
        match self {
            Self::Io(error) if error.kind() == io::ErrorKind::NotFound => Fault::Missing,
            Self::Head => Fault::Head,
            Self::Io(_) | Self::Block { .. } => Fault::Block,
            Self::Hole { .. } => Fault::Hole,
            Self::OtherId => Fault::OtherId,
        }
    }
}

/// Why the archive refused an operation. It is as it was before, and goes on working.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The system returned an error.
    #[error("{path}: {message}")]
    Io {
        /// The file or directory.
        path: String,
        /// The kind of the error.
        kind: io::ErrorKind,
        /// The system's text.
        message: String,
        /// Whether the process lacked descriptors or memory.
        is_shortage: bool,
    },
    /// The log is purged, and there is no archive.
    #[error("the beginning of its log has moved to archive/, which is missing")]
    Missing,
    /// The archive belongs to another node or cluster.
    #[error("its archive/ belongs to {found}, not to {expected}")]
    Foreign {
        /// Whose it should be.
        expected: String,
        /// Whose it is.
        found: String,
    },
    /// A file cannot be used.
    #[error("{path} {fault}")]
    Damaged {
        /// The file.
        path: String,
        /// What is wrong with it.
        fault: Fault,
    },
    /// The record's unit is damaged or missing there.
    #[error("group {group}: the archived record {index} cannot be read")]
    Unreadable {
        /// The group.
        group: GroupId,
        /// The record's index.
        index: u64,
    },
    /// The record is offloaded, and a store that may have it does not answer. Nothing is known to be damaged.
    #[error("group {group}: record {index} is offloaded, and cannot be fetched now: {why}")]
    Away {
        /// The group.
        group: GroupId,
        /// The record's index.
        index: u64,
        /// What the stores have said.
        why: String,
    },
    /// The records that were supplied are not those of the unit.
    #[error("{path}: the records give the id {found}, not {expected}")]
    OtherId {
        /// The unit's file.
        path: String,
        /// The id that is known.
        expected: UnitId,
        /// The id of the records.
        found: UnitId,
    },
    /// Other work has replaced or written the unit meanwhile.
    #[error("the unit has been written by other work meanwhile")]
    Changed,
    /// The archive is only read, or does not know its cluster yet.
    #[error("the archive may not be written")]
    Unclaimed,
    /// The request does not fit the archive.
    #[error("{0}")]
    Invalid(String),
    /// The log could not give the records.
    #[error("{0}")]
    Log(#[from] LogError),
}

impl ArchiveError {
    pub(super) fn io(path: &str, error: &io::Error) -> Self {
        let (kind, message) = (error.kind(), error.to_string());
        Self::Io { path: path.to_owned(), kind, message, is_shortage: is_shortage(error) }
    }

    pub(super) fn of_unit(path: &str, error: &UnitError) -> Self {
        match error {
            UnitError::Io(error) => Self::io(path, error),
            _ => Self::Damaged { path: path.to_owned(), fault: error.fault() },
        }
    }

    /// Whether the disk had no room.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Io { kind: io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded, .. })
    }

    /// Whether the process lacked descriptors or memory. The operation can be tried again, and nothing is damaged.
    pub fn is_shortage(&self) -> bool {
        match self {
            Self::Io { is_shortage, .. } => *is_shortage,
            Self::Log(error) => error.is_shortage(),
            _ => false,
        }
    }
}

/// Names the file in an error of the system.
pub(super) trait At<T> {
    fn at(self, path: &str) -> Result<T, ArchiveError>;
}

impl<T> At<T> for io::Result<T> {
    fn at(self, path: &str) -> Result<T, ArchiveError> {
        self.map_err(|error| ArchiveError::io(path, &error))
    }
}
