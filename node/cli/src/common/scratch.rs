//! Temporary directories for ledgers that are replayed offline.
//!
//! Invariants: the index and the tables are encrypted with a key that only this process knows; a directory is removed at the end, or after a
//! kill by the next command that makes one beside it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tercet_base::durable::{self, Access};
use tercet_recovery::restore::ScratchIndex;
use tercet_storage::cipher::{self, Key};
use tercet_storage::files;
use tercet_storage::folder::DirFolder;
use tercet_storage::index::{Index, TableOptions};

use crate::common::exit::Failure;

/// A directory has such a name only while it is locked, or after its process has died.
const PREFIX: &str = "tercet-scratch-";

/// A directory that only its owner can read. Dropping it removes it.
pub(crate) struct ScratchDir {
    pub(crate) path: PathBuf,
    _lock: File,
}

fn lock(dir: &Path) -> io::Result<File> {
    let file = File::open(dir)?;
    file.try_lock()?;
    Ok(file)
}

fn is_scratch(entry: &fs::DirEntry) -> bool {
    let name = entry.file_name();
    let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
    number.is_some_and(|number| number.len() == 16 && u64::from_str_radix(number, 16).is_ok())
        && entry.file_type().is_ok_and(|kind| kind.is_dir())
}

impl ScratchDir {
    /// Makes it in `parent`, or among the system's temporary files. It must not lie in one of the directories that are read.
    pub(crate) fn new(parent: Option<&Path>, read: &[PathBuf]) -> Result<Self, Failure> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_path_buf);
        let refused =
            |why: &dyn std::fmt::Display| Failure::input(format!("--scratch: {}: {why}", parent.display()));
        let existing = parent.ancestors().find_map(|dir| Path::new(".").join(dir).canonicalize().ok());
        let holds = |dir: &&PathBuf| {
            dir.canonicalize().is_ok_and(|dir| existing.iter().any(|it| it.starts_with(&dir)))
        };
        if let Some(dir) = read.iter().find(holds) {
            return Err(refused(&format!("it lies in {}, which must not be changed", dir.display())));
        }
        files::make_dir(&parent).map_err(|error| refused(&error))?;
        for left in fs::read_dir(&parent).into_iter().flatten().flatten().filter(is_scratch) {
            drop(lock(&left.path()).and_then(|_lock| fs::remove_dir_all(left.path())));
        }
        let path = parent.join(format!("{PREFIX}{:016x}", rand::random::<u64>()));
        let unlocked = path.with_extension("new");
        let locked = durable::make_dirs(&unlocked, Access::Own).and_then(|()| lock(&unlocked));
        let named = locked.and_then(|lock| durable::rename(&unlocked, &path).map(|()| lock));
        Ok(Self { _lock: named.map_err(|error| refused(&error))?, path })
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // Nobody can read what is left over.
        drop(fs::remove_dir_all(&self.path));
    }
}

/// Makes an empty index in a [`ScratchDir`].
pub(crate) fn scratch_index(parent: Option<&Path>, read: &[PathBuf]) -> Result<ScratchIndex, Failure> {
    let dir = ScratchDir::new(parent, read)?;
    let failed = |error: &dyn std::fmt::Display| Failure::failed(format!("{}: {error}", dir.path.display()));
    let key = Key::generate().map_err(|error| failed(&error))?;
    let index = Index::open_keyed(&dir.path.join("index"), Some(&key)).map_err(|error| failed(&error))?;
    index.attach(cipher::folder(DirFolder::new(&dir.path), Some(&key)), TableOptions::default());
    Ok(ScratchIndex { index: Arc::new(index), files: Box::new(dir) })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_scratch_directory_is_removed_and_never_lies_in_a_disk_that_is_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let (disk, parent) = (dir.path().join("a1"), dir.path().join("large/scratch"));
        fs::create_dir(&disk).expect("a directory");
        let read = [disk.clone()];
        assert!(scratch_index(Some(&disk.join("new")), &read).is_err());
        drop(scratch_index(Some(&parent), &read).expect("a directory"));
        assert_eq!([disk, parent].map(|dir| fs::read_dir(dir).expect("there").count()), [0, 0]);
    }

    #[test]
    fn only_what_a_killed_process_has_left_is_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let [left, foreign] =
            ["00000000000000ab", "mine"].map(|end| dir.path().join(format!("{PREFIX}{end}")));
        let running = ScratchDir::new(Some(dir.path()), &[]).expect("a directory");
        assert_eq!(fs::metadata(&running.path).expect("there").permissions().mode() & 0o777, 0o700);
        [&left, &foreign].into_iter().for_each(|dir| fs::create_dir(dir).expect("made"));
        drop(ScratchDir::new(Some(dir.path()), &[]).expect("a directory"));
        assert_eq!([&left, &foreign, &running.path].map(|dir| dir.exists()), [false, true, true]);
    }
}
