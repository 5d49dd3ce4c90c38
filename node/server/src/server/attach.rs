//! Attaches a data directory's archive to its log, and the stores to the archive.
//!
//! Invariant: a purged log is neither started nor shortened without its own archive.

use std::path::Path;
use std::sync::Arc;

use tercet_backup::{Backups, Whose};
use tercet_storage::SegmentLog;
use tercet_storage::archive::{ArchiveError, Limits};
use tercet_storage::cipher;
use tercet_storage::folder::DirFolder;

use super::ServerError;
use crate::descriptors::open_files_max;
use crate::identity::Identity;
use crate::replica::archive;

/// Lets the log read through the directory's archive. `log.archive()` then has the folder, which the tables share.
pub(super) fn attach_archive(dir: &Path, log: &SegmentLog, identity: &Identity) -> Result<(), ServerError> {
    let folder = cipher::folder(DirFolder::with_readers(dir, open_files_max()), identity.key());
    archive::attach(log, folder, identity.incarnation(), Limits::default()).map_err(|error| match error {
        ArchiveError::Io { .. } => {
            ServerError::Services(format!("data directory {}: {error}", dir.display()))
        }
        error => identity.damaged(format!("{error} (`tercet archive repair` can supply units)")).into(),
    })
}

/// Lets the archive read offloaded units from the backups of the node's own cluster.
pub(super) fn attach_stores(log: &SegmentLog, identity: &Arc<Identity>, backups: &Backups) {
    let Some(archive) = log.archive() else { return };
    // A weak reference, because the identity holds the directory's lock, and a request may outlast the node.
    let node = Arc::downgrade(identity);
    let whose: Whose = Arc::new(move || node.upgrade()?.cluster_id().parse().ok());
    archive.attach_stores(backups.for_node(&whose));
    if !archive.has_stores()
        && archive.groups().into_iter().any(|group| archive.last_offloaded(group).is_some())
    {
        tracing::warn!("this node has offloaded units, and cannot read them: start it with --offload");
    }
}
