//! A store in a directory.
//!
//! Invariants: an object is written as `CLUSTER-ID/RANDOM.tmp`, synced, and only then given its name; nothing is made before the first put;
//! the group of the store's directory may do with what is in it what it may do with that directory.

use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use tercet_storage::folder::{DirFolder, Folder as _, parent};

use super::{Backend, Put, Stamp, room_for};
use crate::error::{BackupError, Result};

pub(super) struct Dir {
    root: PathBuf,
    folder: DirFolder,
}

/// Turns a missing file into `None`.
fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

impl Dir {
    /// `root` is absolute.
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_path_buf(), folder: DirFolder::new(root) }
    }

    fn at<T>(&self, name: &str, result: io::Result<T>) -> Result<T> {
        result.map_err(|error| BackupError::Store(format!("{}: {error}", self.root.join(name).display())))
    }

    fn write(&self, temporary: &str, name: &str, content: &[u8], put: Put) -> io::Result<bool> {
        let mut file = self.folder.create(temporary)?;
        file.write_all(content)?;
        self.share(temporary);
        file.sync()?;
        drop(file);
        let is_new = match (put == Put::Create).then(|| self.folder.link(temporary, name)) {
            Some(Ok(())) => true,
            Some(Err(_)) if self.root.join(name).exists() => false,
            // Some network file systems have no links.
            Some(Err(_)) | None => self.folder.rename(temporary, name).map(|()| true)?,
        };
        name.match_indices('/').for_each(|(end, _)| self.share(&name[..end]));
        self.folder.sync_dir(parent(name))?;
        Ok(is_new)
    }

    /// Gives a file or directory the group of the store's directory, and that group's rights. It stays private where the file system
    /// refuses that, or the writer is not of the group.
    fn share(&self, name: &str) {
        let attempt = || -> io::Result<()> {
            let (root, path) = (fs::metadata(&self.root)?, self.root.join(name));
            let named = fs::symlink_metadata(&path)?;
            let rights = root.mode() & if named.is_dir() { 0o2070 } else { 0o040 };
            let has_them = named.gid() == root.gid() && named.mode() & rights == rights;
            if rights == 0 || has_them || named.is_symlink() {
                return Ok(());
            }
            let file = fs::File::open(&path)?;
            let opened = file.metadata()?;
            if (opened.dev(), opened.ino()) != (named.dev(), named.ino()) {
                return Ok(());
            }
            fchown(&file, None, Some(root.gid()))?;
            file.set_permissions(fs::Permissions::from_mode(named.mode() | rights))
        };
        drop(attempt());
    }

    /// Goes through a directory without holding its names: there may be millions.
    fn walk(
        &self,
        dir: &str,
        found: &mut dyn FnMut(&str, &fs::DirEntry) -> io::Result<()>,
    ) -> io::Result<()> {
        for entry in if_found(fs::read_dir(self.root.join(dir)))?.into_iter().flatten() {
            let entry = entry?;
            if let Some(name) = entry.file_name().to_str() {
                if_found(found(name, &entry))?;
            }
        }
        Ok(())
    }
}

impl Backend for Dir {
    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        let Some(file) = self.at(name, if_found(fs::File::open(self.root.join(name))))? else {
            return Ok(None);
        };
        let size = self.at(name, file.metadata())?.len();
        let Range { start, end } = range.unwrap_or(0..size);
        let mut content = vec![0; room_for(name, end.min(size).saturating_sub(start))?];
        self.at(name, file.read_exact_at(&mut content, start))?;
        Ok(Some((content.into(), size)))
    }

    fn exists(&self, name: &str) -> Result<bool> {
        self.at(name, self.root.join(name).try_exists())
    }

    fn stamp(&self, name: &str) -> Result<Option<Stamp>> {
        Ok(self.at(name, if_found(fs::metadata(self.root.join(name))))?.map(|file| {
            let changed = Duration::from_secs(file.ctime().unsigned_abs())
                .saturating_add(Duration::from_nanos(file.ctime_nsec().unsigned_abs()));
            Stamp::File { device: file.dev(), inode: file.ino(), changed }
        }))
    }

    fn put(&self, name: &str, content: Bytes, put: Put) -> Result<bool> {
        let cluster = name.split('/').next().unwrap_or(name);
        let attempt = || {
            let temporary = format!("{cluster}/{:032x}.tmp", rand::random::<u128>());
            let written = self.write(&temporary, name, &content, put);
            // What cannot be removed is swept by the next run.
            let _ = self.folder.remove(&temporary);
            written
        };
        // Another writer that starts sweeps this one's file away, too.
        self.at(name, if_found(attempt()).transpose().unwrap_or_else(attempt))
    }

    fn list(&self, dir: &str, after: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()> {
        let mut each = |name: &str, entry: &fs::DirEntry| {
            let metadata = (name > after).then(|| fs::metadata(entry.path())).transpose()?;
            metadata.filter(fs::Metadata::is_file).inspect(|file| found(name, file.len()));
            Ok(())
        };
        self.at(dir, self.walk(dir, &mut each))
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>> {
        let mut dirs = Vec::new();
        let mut each = |name: &str, entry: &fs::DirEntry| {
            dirs.extend(entry.path().is_dir().then(|| name.to_owned()));
            Ok(())
        };
        self.at(dir, self.walk(dir, &mut each))?;
        Ok(dirs)
    }

    fn delete(&self, names: &[String]) -> Result<()> {
        for names in names.chunk_by(|one, other| parent(one) == parent(other)) {
            names.iter().try_for_each(|name| self.at(name, self.folder.remove(name)))?;
            let dir = parent(&names[0]);
            self.at(dir, if_found(self.folder.sync_dir(dir)))?;
        }
        Ok(())
    }

    fn sweep(&self, cluster: &str) -> Result<()> {
        let mut each = |name: &str, entry: &fs::DirEntry| {
            if name.ends_with(".tmp") { fs::remove_file(entry.path()) } else { Ok(()) }
        };
        self.at(cluster, self.walk(cluster, &mut each))
    }
}
