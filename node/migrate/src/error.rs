//! Why a migration fails.

use std::fmt::Display;
use std::path::{Path, PathBuf};

/// Why a migration has not been finished. OLD is unchanged in every case.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MigrateError {
    /// OLD or NEW is not what the command takes.
    #[error("{0}")]
    Arguments(String),
    /// Another process uses a directory.
    #[error("{dir}: {advice}")]
    InUse {
        /// The directory.
        dir: PathBuf,
        /// Who uses it, and what to do.
        advice: &'static str,
    },
    /// The old directories do not belong together, or cannot prove that they hold everything that was acknowledged.
    #[error("{0}")]
    Incomplete(String),
    /// The old data contradict each other, or the result differs from them.
    #[error("verification failed: {0}")]
    Verification(String),
    /// A file cannot be read or written.
    #[error("{path}: {why}")]
    Io {
        /// The file or its directory.
        path: PathBuf,
        /// The system's error.
        why: String,
    },
}

/// Names the path of a failed operation.
pub(crate) trait AtPath<T> {
    fn at(self, path: &Path) -> Result<T, MigrateError>;
}

impl<T, E: Display> AtPath<T> for Result<T, E> {
    fn at(self, path: &Path) -> Result<T, MigrateError> {
        self.map_err(|error| MigrateError::Io { path: path.to_path_buf(), why: error.to_string() })
    }
}
