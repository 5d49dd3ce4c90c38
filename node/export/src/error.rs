//! Why an export fails.

use std::path::{Path, PathBuf};

use tercet_proto::client::ClientError;

/// Why an export has failed.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The directory is not this export's.
    #[error("{path}: {why}")]
    Foreign {
        /// The directory or its manifest.
        path: PathBuf,
        /// What it holds.
        why: String,
    },
    /// Another export writes into the directory.
    #[error("{0}: another export is writing into it")]
    Busy(PathBuf),
    /// A file cannot be read or written.
    #[error("{path}: {why}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's or the library's error.
        why: String,
    },
    /// A file that the manifest lists is missing or has changed.
    #[error("{path}: {why}: bring it back, or export into a new directory")]
    Changed {
        /// The file.
        path: PathBuf,
        /// How it differs.
        why: &'static str,
    },
    /// An entry does not match its hashes.
    #[error("seq {seq} is not exported: {why}")]
    BrokenChain {
        /// The entry.
        seq: u64,
        /// What does not match.
        why: &'static str,
    },
    /// The journal no longer has the entry that was exported last.
    #[error("the journal has gone on without seq {seq}")]
    Forked {
        /// That entry.
        seq: u64,
    },
    /// The cluster refused, or cannot be reached.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Names the file in an error.
pub(crate) fn at<E: std::fmt::Display>(path: &Path) -> impl Fn(E) -> ExportError {
    move |error| ExportError::Io { path: path.to_path_buf(), why: error.to_string() }
}
