//! Remembers which file each segment is, and notices when its name leads elsewhere.
//!
//! A write to a file that was removed or renamed succeeds through its open descriptor, but the next start does not find it.
//!
//! Invariants: a segment is forgotten before the log itself renames or removes it; an error that says nothing about the name, such as a
//! lack of rights or memory, is no loss.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::{AtFlags, CWD, StatxFlags};
use rustix::io::Errno;

use super::DiskError;

#[derive(Clone, PartialEq, Eq)]
struct Place {
    path: PathBuf,
    /// Its inode and its length.
    file: (u64, u64),
}

/// The files of a log's segments.
#[derive(Default)]
pub(super) struct Places(Mutex<BTreeMap<u32, Place>>);

/// It asks for no times, because Linux then records the time of the next write more finely, which costs that write an update of the inode.
fn file_at(path: &Path) -> Result<(u64, u64), Errno> {
    match rustix::fs::statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::INO | StatxFlags::SIZE) {
        Err(Errno::NOSYS) => {
            rustix::fs::lstat(path).map(|found| (found.st_ino, found.st_size.cast_unsigned()))
        }
        found => found.map(|found| (found.stx_ino, found.stx_size)),
    }
}

impl Places {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, Place>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the file at `path` is this segment.
    pub(super) fn note(&self, segment: u32, path: PathBuf) -> Result<(), DiskError> {
        let file = file_at(&path)
            .map_err(|errno| DiskError::io("stat", path.display().to_string(), &errno.into()))?;
        self.lock().insert(segment, Place { path, file });
        Ok(())
    }

    pub(super) fn forget(&self, segment: u32) {
        self.lock().remove(&segment);
    }

    /// See [`super::Disk::ensure_in_place`]. The lock is not held while the system is asked, because every write waits for it.
    pub(super) fn ensure(&self, first: u32) -> Result<(), DiskError> {
        let places: Vec<_> =
            self.lock().range(first..).map(|(segment, place)| (*segment, place.clone())).collect();
        for (segment, place) in places {
            let what = match file_at(&place.path) {
                Ok((inode, _)) if inode != place.file.0 => "replaced",
                Ok((_, bytes)) if bytes < place.file.1 => "cut short",
                Err(Errno::NOENT | Errno::NOTDIR) => "removed or renamed",
                Ok(_) | Err(_) => continue,
            };
            if self.lock().get(&segment) == Some(&place) {
                return Err(DiskError::Displaced { path: place.path.display().to_string(), what });
            }
        }
        Ok(())
    }
}
