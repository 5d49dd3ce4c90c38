//! Takes units from a former data directory (`serve --reuse`), so that they need not cross the network.
//!
//! Invariants: the former directory is only read; a unit is taken only if it has the id that the offer names, and is then checked like
//! one from a peer.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tercet_storage::archive::{DIR, Head, InFolder};
use tercet_storage::folder::{DirFolder, Folder};

use super::manifest::{File, Kind};

/// A former data directory, and the present one.
pub(super) struct Reuse {
    former: PathBuf,
    own: PathBuf,
}

impl Reuse {
    pub(super) fn new(former: &Path, own: &Path) -> Self {
        Self { former: former.to_path_buf(), own: own.to_path_buf() }
    }

    /// Links a unit to `to` in the node's folder, or copies it from another file system. False: the former directory lacks it.
    /// Nothing may ever be written to `to`.
    pub(super) fn take(&self, folder: &dyn Folder, group: u32, unit: &File, to: &str) -> io::Result<bool> {
        let path = format!("{DIR}/{group}/{}", unit.name);
        let former = InFolder { folder: Arc::new(DirFolder::new(&self.former)), path };
        if !Head::read(&former).is_ok_and(|head| unit.kind == Kind::Unit(head.id)) {
            return Ok(false);
        }
        // This makes the directory, and frees the name.
        drop(folder.create(to)?);
        folder.remove(to)?;
        let (from, target) = (self.former.join(&former.path), self.own.join(to));
        if std::fs::hard_link(&from, &target).is_err() {
            let mut copy = folder.create(to)?;
            io::copy(&mut std::fs::File::open(&from)?, &mut copy)?;
            copy.sync()?;
        }
        Ok(true)
    }
}
