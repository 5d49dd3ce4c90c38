//! The folder of a pack: what is in it, and how a new pack takes its place.
//!
//! Invariants: a pack is built and synced beside its folder, and then changes places with it, so a kill or a power cut leaves the old pack
//! or the new one; nothing is deleted but the files of a pack; links are not followed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tercet_base::durable::{self, Access, Owner};

use super::error::Error;
use super::format::{ACCOUNTS, BALANCES, BANKS, CAMT, HOLDS, POSITIONS, PackError, SOURCES, STATEMENT};
use crate::signing;

/// Folders lie no deeper in a pack.
const MAX_DEPTH: usize = 2;

/// All files below a folder, relative to it. Fails for what no pack has: a link, a device, a folder that is empty or too deep.
pub(super) fn list(dir: &Path) -> Result<BTreeSet<String>, PackError> {
    let (mut files, mut open) = (BTreeSet::new(), vec![(String::new(), 0)]);
    while let Some((prefix, depth)) = open.pop() {
        let failed = |error| PackError::Io { file: dir.join(&prefix).display().to_string(), error };
        let entries = fs::read_dir(dir.join(&prefix)).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(failed)?;
        if entries.is_empty() && depth > 0 {
            return Err(PackError::wrong(&prefix, "no pack has an empty folder"));
        }
        for entry in entries {
            let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
            let kind = entry.file_type().map_err(failed)?;
            if kind.is_file() {
                files.insert(name);
            } else if kind.is_dir() && depth < MAX_DEPTH && entry.file_name().to_str().is_some() {
                open.push((format!("{name}/"), depth + 1));
            } else {
                return Err(PackError::wrong(&name, "it is no part of a pack"));
            }
        }
    }
    Ok(files)
}

/// The path beside a pack that has the pack's name and this ending.
pub(super) fn beside(pack: &Path, ending: &str) -> Result<PathBuf, Error> {
    let path = pack.canonicalize().or_else(|_| std::path::absolute(pack));
    let path = path.map_err(|error| Error::Io { folder: pack.to_owned(), error })?;
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(ending);
    Ok(path.with_file_name(name))
}

fn is_pack_file(name: &str) -> bool {
    match name.split('/').collect::<Vec<_>>()[..] {
        [name] => SOURCES.contains(&name) || [BALANCES, POSITIONS, HOLDS].contains(&name),
        [BANKS | ACCOUNTS, .., CAMT | STATEMENT] => true,
        _ => false,
    }
}

fn is_signed_file(name: &str) -> bool {
    match name.split('/').collect::<Vec<_>>()[..] {
        [BANKS, _, CAMT | STATEMENT] => true,
        [name] | [BANKS, _, name] => signing::is_of_folder_list(name),
        _ => false,
    }
}

/// Whether a folder may be replaced although it has this file.
type IsOwn = fn(&str) -> bool;

const LOCK: &str = "lock";

/// The place in which a pack is built: `.NAME.part` beside its folder. A drop removes it, and so does the next run.
pub(super) struct Staging {
    target: PathBuf,
    root: PathBuf,
    is_own: IsOwn,
    /// Keeps a second run out. On NFS, only the lock of a file holds between machines.
    lock: Option<File>,
}

impl Staging {
    /// Makes room for a pack that is to become `out`.
    ///
    /// # Errors
    /// `out` has other files than those of a pack, or another run makes a pack there.
    pub(super) fn new(out: &Path) -> Result<Self, Error> {
        Self::lock(out, is_pack_file)
    }

    /// The same for the signatures beside a pack.
    pub(super) fn for_signatures(out: &Path) -> Result<Self, Error> {
        Self::lock(out, is_signed_file)
    }

    fn lock(out: &Path, is_own: IsOwn) -> Result<Self, Error> {
        let failed = |error| Error::Io { folder: out.to_owned(), error };
        let target = out.canonicalize().or_else(|_| std::path::absolute(out)).map_err(failed)?;
        let is_in_use = std::env::current_dir().is_ok_and(|current| current.starts_with(&target));
        let Some(name) = target.file_name().filter(|_| !is_in_use) else {
            return Err(Error::CurrentDirectory);
        };
        check_replaceable(&target, is_own)?;
        let root = target.with_file_name(format!(".{}.part", name.to_string_lossy()));
        let open = || {
            durable::make_dirs(&root, Access::Ordinary)?;
            durable::open(&root.join(LOCK), Access::Ordinary, durable::OFlags::RDWR)
        };
        let lock = open().map_err(failed)?;
        // A run that has ended meanwhile has removed the file, whose lock then keeps nobody out.
        if matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock))
            || lock.metadata().map_err(failed)?.nlink() == 0
        {
            return Err(Error::Busy(out.to_owned()));
        }
        let staging = Self { target, root, is_own, lock: Some(lock) };
        staging
            .clear()
            .and_then(|()| durable::make_dirs(&staging.dir(), Access::Ordinary))
            .map_err(failed)?;
        if staging.target.exists() {
            durable::prepare_like(&staging.dir(), &staging.target).map_err(failed)?;
        }
        Ok(staging)
    }

    /// Where the files go.
    pub(super) fn dir(&self) -> PathBuf {
        self.root.join("new")
    }

    fn aside(&self) -> PathBuf {
        self.root.join("old")
    }

    fn clear(&self) -> io::Result<()> {
        durable::recover_dir(&self.target, &self.aside())?;
        let left = [self.dir(), self.aside()];
        left.iter().filter(|dir| dir.symlink_metadata().is_ok()).try_for_each(fs::remove_dir_all)
    }

    /// Puts the pack into place, instead of an earlier one.
    ///
    /// # Errors
    /// Those of the file system. The folder then holds the earlier pack or the new one.
    pub(super) fn commit(self) -> Result<(), Error> {
        check_replaceable(&self.target, self.is_own)?;
        let failed = |error| Error::Io { folder: self.target.clone(), error };
        durable::sync_tree(&self.dir(), Owner::of_tree(&self.target)).map_err(failed)?;
        durable::replace_dir(&self.dir(), &self.target, &self.aside()).map_err(failed)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let cleared = self.clear().and_then(|()| fs::remove_file(self.root.join(LOCK)));
        // NFS keeps a removed file in its directory while it is open.
        self.lock = None;
        let _ = cleared.and_then(|()| fs::remove_dir(&self.root));
    }
}

fn check_replaceable(target: &Path, is_own: IsOwn) -> Result<(), Error> {
    let mut open = vec![String::new()];
    while let Some(prefix) = open.pop() {
        let failed = |error| Error::Unlisted { folder: target.to_owned(), error };
        let entries = match fs::read_dir(target.join(&prefix)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries.map_err(failed)?,
        };
        for entry in entries {
            let entry = entry.map_err(failed)?;
            let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
            let is_dir = entry.file_type().map_err(failed)?.is_dir();
            if is_dir && name.split('/').count() <= MAX_DEPTH && is_pack_file(&format!("{name}/{CAMT}")) {
                open.push(format!("{name}/"));
            } else if is_dir || !is_own(&name) {
                return Err(Error::ForeignFile { folder: target.to_owned(), name });
            }
        }
    }
    Ok(())
}
