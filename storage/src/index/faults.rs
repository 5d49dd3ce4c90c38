//! What errors of the index mean: damage, or only a refusal of the system.
//!
//! Invariant: whatever the system refuses (a descriptor, memory, space, a permission) is never taken for damage. Sled returns the system's error
//! only as text, at best with its kind.

use std::panic::AssertUnwindSafe;
use std::path::Path;

/// An error of the index, which can always be rebuilt from the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// The system or sled returned an error.
    #[error("{operation}: {message}")]
    Io {
        /// The failed operation.
        operation: &'static str,
        /// The error text.
        message: String,
    },
    /// The files are damaged: sled's metadata is inconsistent, or sled panicked.
    #[error("{operation}: the index is damaged: {message}")]
    Damaged {
        /// The failed operation.
        operation: &'static str,
        /// The panic's message.
        message: String,
    },
    /// The disk has too little space for a commit. Nothing was written, and the index remains usable.
    #[error("the disk is full: {free_bytes} bytes are free, and a commit wants {wanted_bytes}")]
    Full {
        /// The free space.
        free_bytes: u64,
        /// The space that a commit may need at most, plus the space that it must leave.
        wanted_bytes: u64,
    },
    /// The system has no descriptors or no memory left. The index is intact, and the operation can be retried later.
    #[error("{operation}: {message}: the index is as it was")]
    NoResources {
        /// The failed operation.
        operation: &'static str,
        /// The system's error text.
        message: String,
    },
    /// Sled failed earlier. Only the next process can reopen the index.
    #[error("the index has failed: {message}")]
    Failed {
        /// The first failure.
        message: String,
    },
    /// The keys passed to [`super::Index::commit`] are not in strictly ascending order.
    #[error("the keys are not in ascending order")]
    Unsorted,
}

/// Runs an operation of sled, and converts its errors and panics.
pub(super) fn guarded<T>(
    operation: &'static str,
    work: impl FnOnce() -> std::io::Result<T>,
) -> Result<T, IndexError> {
    match std::panic::catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) if is_shortage(&error) => {
            Err(IndexError::NoResources { operation, message: error.to_string() })
        }
        Ok(Err(error)) => Err(IndexError::Io { operation, message: error.to_string() }),
        Err(panic) => Err(panicked(operation, panic)),
    }
}

/// Like [`guarded`], for an operation that reads leaves: any error that is no refusal of the system means that they are damaged.
pub(super) fn reading_leaves<T>(
    operation: &'static str,
    work: impl FnOnce() -> std::io::Result<T>,
) -> Result<T, IndexError> {
    let mut is_refused = false;
    let result = guarded(operation, || work().inspect_err(|error| is_refused = is_refusal(error)));
    match result {
        Err(IndexError::Io { operation, message }) if !is_refused => {
            Err(IndexError::Damaged { operation, message })
        }
        result => result,
    }
}

/// Converts a panic of sled.
pub(super) fn panicked(operation: &'static str, panic: Box<dyn std::any::Any + Send>) -> IndexError {
    let message = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_default();
    if tells_of_shortage(&message) {
        return IndexError::NoResources { operation, message };
    }
    IndexError::Damaged { operation, message }
}

/// Converts an error of opening, with the file's name in its text.
pub(super) fn not_opened(dir: &Path, error: &std::io::Error) -> IndexError {
    let message = format!("{}: {error}", dir.display());
    let operation = "open";
    if is_shortage(error) {
        IndexError::NoResources { operation, message }
    } else if is_refusal(error) {
        IndexError::Io { operation, message }
    } else {
        IndexError::Damaged { operation, message }
    }
}

/// Whether this is a refusal of the system, which says nothing about the files: no descriptor, memory, space or permission, or the
/// lock is held.
pub(super) fn is_refusal(error: &std::io::Error) -> bool {
    use std::io::ErrorKind;
    is_shortage(error)
        || matches!(
            error.kind(),
            ErrorKind::PermissionDenied
                | ErrorKind::ReadOnlyFilesystem
                | ErrorKind::StorageFull
                | ErrorKind::QuotaExceeded
                | ErrorKind::WouldBlock
                | ErrorKind::Interrupted
                | ErrorKind::ResourceBusy
                | ErrorKind::StaleNetworkFileHandle
        )
}

/// Whether the system had no descriptor, no memory or no thread left.
pub(super) fn is_shortage(error: &std::io::Error) -> bool {
    crate::disk::is_shortage(error)
        || error.kind() == std::io::ErrorKind::OutOfMemory
        || tells_of_shortage(&error.to_string())
}

/// The same for a text in which sled has passed on the system's error. EAGAIN means that a thread could not be started.
pub(super) fn tells_of_shortage(text: &str) -> bool {
    use rustix::io::Errno;
    [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::AGAIN].map(Errno::raw_os_error).iter().any(|code| {
        text.contains(&format!("(os error {code})")) || text.contains(&format!("Os {{ code: {code},"))
    })
}
