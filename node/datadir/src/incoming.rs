//! Tells whether a copy from another node was being installed in a data directory.

use std::io::ErrorKind;

use tercet_storage::folder::Folder;

/// This file says that a copy is complete, and has to be installed before its group starts.
pub const READY: &str = "incoming/READY";

/// Whether a directory has a copy that is not installed yet. Its log, archive and index may then be at any step of that.
#[must_use]
pub fn is_ready(folder: &dyn Folder) -> bool {
    !folder.len(READY).is_err_and(|error| error.kind() == ErrorKind::NotFound)
}
