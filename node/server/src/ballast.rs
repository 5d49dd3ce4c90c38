//! The ballast: space that is kept free so that a node can start on a full disk.
//!
//! ```text
//! <data dir>/BALLAST    16 MiB, allocated, never written
//! ```
//!
//! A start writes only a little (the identity, the index's own files, a probe). But it has to write, and a full disk is when nodes
//! get restarted. So a running node keeps a file without content, and a start that finds no space removes it. It is created again
//! when the disk has more free space than `limits.disk_reserve_bytes` demands (docs/contributors/design-storage.md).
//!
//! Invariants: the file is removed only at a start; it never takes space while appends are refused for lack of it; an error while
//! creating or removing it stops no node.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::FallocateFlags;
use tercet_storage::files;

use crate::room::free_bytes;

/// Size of the file.
pub const BALLAST_BYTES: u64 = 16 << 20;
/// A start with less free space than this removes the ballast.
const START_BYTES: u64 = 8 << 20;
/// Pause between two checks whether there is space for it again.
const PAUSE: Duration = Duration::from_secs(1);

/// Creates the ballast when it is missing and there is space for it. Runs until it exists or the future is dropped.
pub async fn keep(dir: PathBuf, reserve_bytes: u64) {
    while !is_kept(&dir) {
        if is_wanted(false, free_bytes(&dir), reserve_bytes) {
            let wanted = dir.clone();
            match tokio::task::spawn_blocking(move || make(&wanted)).await {
                Ok(Err(error)) if error.kind() == ErrorKind::StorageFull => {}
                // This error is probably not about space, so it is not retried.
                Ok(Err(error)) => {
                    tracing::warn!(%error, "no ballast: a start on a full disk may fail");
                    return;
                }
                Ok(Ok(())) | Err(_) => return,
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn path(dir: &Path) -> PathBuf {
    dir.join("BALLAST")
}

/// Whether the whole ballast exists.
#[must_use]
pub fn is_kept(dir: &Path) -> bool {
    std::fs::metadata(path(dir)).is_ok_and(|file| file.len() == BALLAST_BYTES)
}

/// Whether to create it now.
#[must_use]
pub fn is_wanted(is_kept: bool, free_bytes: Option<u64>, reserve_bytes: u64) -> bool {
    !is_kept && free_bytes.is_some_and(|free| free >= reserve_bytes.saturating_add(2 * BALLAST_BYTES))
}

/// Allocates the ballast, or completes a partial one.
///
/// # Errors
/// There is not enough space after all, or the file system returned an error.
pub fn make(dir: &Path) -> io::Result<()> {
    let file = files::open_or_make(&path(dir))?;
    if file.metadata()?.len() > BALLAST_BYTES {
        file.set_len(BALLAST_BYTES)?;
    }
    match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, BALLAST_BYTES) {
        Ok(()) => {}
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => fill(&file)?,
        Err(error) => return Err(error.into()),
    }
    file.sync_all()
}

fn fill(mut file: &File) -> io::Result<()> {
    let zeros = vec![0; 1 << 20];
    (0..BALLAST_BYTES >> 20).try_for_each(|_| file.write_all(&zeros))
}

/// At a start: removes the ballast if there is too little free space. Returns whether it was removed.
///
/// # Errors
/// The file cannot be removed.
pub fn give_up(dir: &Path, free_bytes: Option<u64>) -> io::Result<bool> {
    if free_bytes.is_none_or(|free| free >= START_BYTES) {
        return Ok(false);
    }
    match std::fs::remove_file(path(dir)) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error),
    }
    // The blocks are free only when the removal is durable.
    tercet_base::durable::sync_dir(dir)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_without_room_gives_it_up_and_only_that() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_kept(dir.path()));
        assert!(!give_up(dir.path(), Some(0)).unwrap(), "there is none yet");
        make(dir.path()).unwrap();
        make(dir.path()).unwrap();
        assert!(is_kept(dir.path()));
        assert!(!give_up(dir.path(), Some(START_BYTES)).unwrap(), "there is room");
        assert!(!give_up(dir.path(), None).unwrap(), "nobody knows");
        assert!(is_kept(dir.path()));
        assert!(give_up(dir.path(), Some(START_BYTES - 1)).unwrap());
        assert!(!is_kept(dir.path()));
    }

    #[test]
    fn it_takes_none_of_the_room_that_appends_are_refused_for() {
        const RESERVE: u64 = 64 << 20;
        assert!(!is_wanted(true, Some(u64::MAX), RESERVE), "it is there");
        assert!(!is_wanted(false, None, RESERVE), "nobody knows");
        assert!(
            !is_wanted(false, Some(RESERVE + BALLAST_BYTES), RESERVE),
            "appends would be refused for it soon"
        );
        assert!(is_wanted(false, Some(RESERVE + 2 * BALLAST_BYTES), RESERVE));
        assert!(!is_wanted(false, Some(u64::MAX - 1), u64::MAX));
    }
}
