//! Takes units from a former data directory (`serve --reuse`), so that they need not cross the network.
//!
//! Invariants: the former directory is only read; a unit is taken only if it has the id that the offer names, and is then checked like
//! one from a peer.

use std::io;
use std::path::{Path, PathBuf};

use tercet_storage::archive::{DIR, Head, InFolder};
use tercet_storage::cipher::{self, Key};
use tercet_storage::folder::{DirFolder, Folder};

use super::manifest::{File, Kind};

/// A former data directory, and the present one.
pub(super) struct Reuse {
    former: PathBuf,
    key: Option<Key>,
    /// `None`: one of the two is encrypted, so they can share no file.
    own: Option<PathBuf>,
}

impl Reuse {
    pub(super) fn new(former: &Path, key: Option<&Key>, own: Option<&Path>) -> Self {
        Self { former: former.to_path_buf(), key: key.cloned(), own: own.map(Path::to_path_buf) }
    }

    /// Whether its units may take no further space.
    pub(super) fn may_link(&self) -> bool {
        self.own.is_some()
    }

    /// Links a unit to `to` in the node's folder, or copies it where that cannot be. False: the former directory lacks it.
    /// Nothing may ever be written to `to`.
    pub(super) fn take(&self, folder: &dyn Folder, group: u32, unit: &File, to: &str) -> io::Result<bool> {
        let path = format!("{DIR}/{group}/{}", unit.name);
        let former =
            InFolder { folder: cipher::folder(DirFolder::new(&self.former), self.key.as_ref()), path };
        if !Head::read(&former).is_ok_and(|head| unit.kind == Kind::Unit(head.id)) {
            return Ok(false);
        }
        // This makes the directory, and frees the name.
        drop(folder.create(to)?);
        folder.remove(to)?;
        let link = |own: &PathBuf| std::fs::hard_link(self.former.join(&former.path), own.join(to));
        if self.own.as_ref().is_none_or(|own| link(own).is_err()) {
            let mut copy = folder.create(to)?;
            io::copy(&mut former.folder.read_uncached(&former.path)?, &mut copy)?;
            copy.sync()?;
        }
        Ok(true)
    }
}
