//! Writes files and folders so that they outlast a power cut, and belong to the owner of the tree that they are in.
//!
//! | to write | use |
//! |---|---|
//! | an output whose path the user has named, which may be a link, a pipe or a device | [`write()`], or [`Stream`] if a part is of use, too |
//! | any other file, whole or not at all | [`NewFile`] |
//! | a folder | [`make_dirs`]; to replace one, [`create`] and [`finish`] its files aside, then [`sync_tree`] and [`replace_dir`] |
//!
//! Invariants: a file's content is synced before it gets its name, and its directory after that; a failure leaves the former file, and no
//! temporary one; a private file is private from its first byte on; a file that was written is closed by [`close`]. Errors are the system's
//! own, without a path.

mod acl;
mod file;
mod folder;
mod owner;
mod sharing;
mod stream;

use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

pub use file::{NewFile, write, write_as};
pub use folder::{
    exchange, inherits_otherwise, make_dirs, prepare_like, recover_dir, rename, replace_dir, sync_dir,
    sync_tree,
};
pub use owner::{Owner, create, open};
pub use rustix::fs::OFlags;
pub use stream::Stream;

/// Who may read what is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// An output: only its owner, unless its folder is prepared with a group or a default access control list. The mode of a file that
    /// it replaces does not count.
    Ordinary,
    /// Whoever the umask allows, for what says nothing of customers or money. A file that replaces another one takes its mode.
    Open,
    /// Everybody may read it if the umask allows, and its owner write.
    Public,
    /// Only its owner.
    Private,
    /// Only its owner, and root does not give it to somebody who has merely put a folder in its way, as anybody can in `/tmp`.
    Key,
    /// Only the user of this process: root never gives it away.
    Own,
}

impl Access {
    const fn file_mode(self) -> u32 {
        match self {
            Self::Open => 0o666,
            Self::Public => 0o644,
            Self::Ordinary | Self::Private | Self::Key | Self::Own => 0o600,
        }
    }

    const fn dir_mode(self) -> u32 {
        match self {
            Self::Open => 0o777,
            Self::Public => 0o755,
            Self::Ordinary | Self::Private | Self::Key | Self::Own => 0o700,
        }
    }
}

/// Closes a file that was written. On NFS and under quotas, the error of a write may come only now, and a drop would lose it.
///
/// # Errors
/// The system returned an error.
pub fn close(file: File) -> io::Result<()> {
    Ok(nix::unistd::close(file)?)
}

/// Syncs a file through the descriptor that has written it, and closes it. SMB flushes nothing for a descriptor that only reads.
///
/// # Errors
/// The system returned an error.
pub fn finish(file: File) -> io::Result<()> {
    file.sync_all()?;
    close(file)
}

/// The directory that holds a path.
fn parent(path: &Path) -> &Path {
    path.parent().map_or(path, |dir| if dir.as_os_str().is_empty() { Path::new(".") } else { dir })
}

/// A hidden name beside a path, which this process has not used yet.
fn part_beside(path: &Path) -> PathBuf {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    parent(path).join(format!(
        ".tercet-{}-{}.part",
        std::process::id(),
        COUNT.fetch_add(1, Ordering::Relaxed)
    ))
}

/// Whether the kernel or the file system lacks what was asked of it.
fn is_unsupported(error: Errno) -> bool {
    matches!(error, Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP)
}

/// Some network file systems cannot sync a directory, and pipes and terminals have nothing to sync.
fn unless_unsupported(error: io::Error) -> io::Result<()> {
    if Errno::from_io_error(&error).is_some_and(is_unsupported) { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests;
