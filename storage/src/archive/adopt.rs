//! Takes files into the archive that were written elsewhere, such as those that a copy has brought.
//!
//! Invariants: a file is linked and never moved, so a crash cannot lose it and the call can be repeated; only a unit that continues
//! the archive's own history is taken.

use super::catalog::Unit;
use super::error::{ArchiveError, At as _};
use super::head::Head;
use super::head_file::HeadFile;
use super::store::Archive;
use super::types::Fault;
use crate::types::GroupId;

impl Archive {
    /// Takes a group's units from other files of its folder, which the caller has verified and synced. They come in the order of their
    /// indexes. One that the archive holds intact already is skipped, and a damaged one is replaced. The files stay where they are.
    /// A file whose name ends with `.head` is the head of an offloaded unit.
    pub fn adopt(&self, group: GroupId, paths: &[String]) -> Result<(), ArchiveError> {
        let cluster = self.claimed()?;
        for path in paths {
            let (file, unread) = (self.file(path.clone()), |error| ArchiveError::of_unit(path, &error));
            let kept = path.ends_with(".head").then(|| HeadFile::read(&file)).transpose().map_err(unread)?;
            let head = kept
                .as_ref()
                .map_or_else(|| Head::read(&file), |kept| Ok(kept.head.clone()))
                .map_err(unread)?;
            let refused = |fault| Err(ArchiveError::Damaged { path: path.clone(), fault });
            if (head.start.cluster, head.start.group) != (cluster, group) {
                return refused(Fault::Foreign);
            }
            let (fits, own) =
                self.catalog(group, |catalog| (catalog.fits(&head), catalog.at(head.start.first).cloned()));
            if !fits {
                return refused(Fault::OtherId);
            }
            if own.as_ref().is_none_or(|own| is_better(&head, own)) {
                if let Some(kept) = &kept {
                    self.install_head(kept, own.map(|own| own.generation))?;
                    continue;
                }
                let temporary = self.temporary(group);
                let linked = self.folder().link(path, &temporary).at(path);
                let installed =
                    linked.and_then(|()| self.install(&temporary, &head, own.map(|own| own.generation)));
                // A rename leaves both names if they belong to one file.
                let _ = self.folder().remove(&temporary);
                installed?;
            }
        }
        Ok(())
    }
}

/// Whether a file should replace the archive's own. Its holes must not cover a record that the archive can still read.
fn is_better(head: &Head, own: &Unit) -> bool {
    let is_lost = |first, last| own.lost.iter().any(|lost| lost.contains(first) && lost.contains(last));
    let holes = head.holes();
    own.fault.is_some() && holes.iter().all(|hole| is_lost(hole.start(), hole.end()))
}
