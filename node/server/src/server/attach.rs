//! Attaches a data directory's archive to its log.
//!
//! Invariant: a purged log is neither started nor shortened without its own archive.

use std::path::Path;
use std::sync::Arc;

use tercet_storage::SegmentLog;
use tercet_storage::archive::{ArchiveError, Limits};
use tercet_storage::folder::DirFolder;

use super::ServerError;
use crate::descriptors::open_files_max;
use crate::identity::Identity;
use crate::replica::archive;

/// Lets the log read through the directory's archive. `log.archive()` then has the folder, which the tables share.
pub(super) fn attach_archive(dir: &Path, log: &SegmentLog, identity: &Identity) -> Result<(), ServerError> {
    let folder = Arc::new(DirFolder::with_readers(dir, open_files_max()));
    archive::attach(log, folder, identity.incarnation(), Limits::default()).map_err(|error| match error {
        ArchiveError::Io { .. } => {
            ServerError::Services(format!("data directory {}: {error}", dir.display()))
        }
        error => identity.damaged(format!("{error} (`tercet archive repair` can supply units)")).into(),
    })
}
