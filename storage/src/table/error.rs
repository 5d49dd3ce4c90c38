//! What can go wrong with a table. Only [`TableError::Damaged`] says anything about a finished file.

use std::io::{self, ErrorKind};

use crate::folder::is_shortage;

/// What is wrong with a table's file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Damage {
    /// There is no such file.
    #[error("the file is missing")]
    Missing,
    /// The system refuses to read it.
    #[error("it cannot be read: {0}")]
    Unreadable(io::Error),
    /// It is shorter or longer than it was written.
    #[error("the file has the wrong length")]
    Length,
    /// A page is not what was written there.
    #[error("the checksum is wrong")]
    Checksum,
    /// It is a sound table, but another one.
    #[error("the file is another table")]
    Foreign,
    /// The checksums are right, but the content breaks the format's rules.
    #[error("the content is malformed")]
    Malformed,
}

/// Why a table could not be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// The table must not be used any more.
    #[error("table {path} is damaged{}: {damage}", .page.map(|page| format!(" in page {page}")).unwrap_or_default())]
    Damaged {
        /// The file.
        path: String,
        /// The page, if the damage is in one.
        page: Option<u64>,
        /// What is wrong.
        damage: Damage,
    },
    /// The process lacks descriptors or memory. That may pass.
    #[error("table {path} cannot be used at the moment: {source}")]
    Shortage {
        /// The file.
        path: String,
        /// The system's error.
        source: io::Error,
    },
    /// A new table could not be written.
    #[error("table {path} cannot be written: {source}")]
    Write {
        /// The file.
        path: String,
        /// The system's error.
        source: io::Error,
    },
    /// A new table was given up, because its content would be wrong.
    #[error("table {path} is not written: {what}")]
    Inconsistent {
        /// The file.
        path: String,
        /// The rule that it would break.
        what: &'static str,
    },
}

impl TableError {
    /// The path of the table that is damaged, if one is.
    pub fn damaged_path(&self) -> Option<&str> {
        match self {
            Self::Damaged { path, .. } => Some(path),
            _ => None,
        }
    }

    /// Whether the disk has no room.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Write { source, .. } if matches!(source.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
    }

    pub(super) fn damaged(path: &str, page: Option<u64>, damage: Damage) -> Self {
        Self::Damaged { path: path.to_owned(), page, damage }
    }

    pub(super) fn reading(path: &str, page: Option<u64>, source: io::Error) -> Self {
        match source.kind() {
            _ if is_shortage(&source) => Self::Shortage { path: path.to_owned(), source },
            ErrorKind::NotFound => Self::damaged(path, None, Damage::Missing),
            ErrorKind::UnexpectedEof => Self::damaged(path, None, Damage::Length),
            _ => Self::damaged(path, page, Damage::Unreadable(source)),
        }
    }

    pub(super) fn writing(path: &str, source: io::Error) -> Self {
        let path = path.to_owned();
        if is_shortage(&source) { Self::Shortage { path, source } } else { Self::Write { path, source } }
    }
}
