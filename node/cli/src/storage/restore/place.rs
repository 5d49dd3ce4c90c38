//! Builds a data directory aside, and gives it its name last.
//!
//! | the data directory | is built in | and then |
//! |---|---|---|
//! | is missing or empty | `DIR.restoring/data` | renamed |
//! | is a mount point, or nothing can be made beside it | `DIR/.restoring/data` | moved up, with NODE last |
//!
//! Invariants: no node starts from a part of a restore; only what a restore has written is removed; one process at a time works on a
//! directory; the next run removes or finishes what a killed one has left; what root builds in another user's tree is root's alone
//! until it is whole, and then that user's.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use tercet_base::durable::{self, Access, Owner};
use tercet_datadir::data_dir;

use crate::common::exit::Failure;

const ASIDE: &str = ".restoring";
/// Below the directory aside: while it is built, and while it is moved up.
const BUILT: &str = "data";
const READY: &str = "ready";
/// The file without which no node starts from a directory that has a log.
const NODE: &str = "NODE";
/// What a new file system holds.
const LOST_AND_FOUND: &str = "lost+found";

/// Where a data directory is being built. Dropping it removes what is unfinished.
pub(super) struct Place {
    dir: PathBuf,
    aside: PathBuf,
    owner: Option<Owner>,
    _locks: Vec<File>,
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::failed(format!("{}: {error}", path.display()))
}

/// Whether the directory belongs to a node.
pub(super) fn has_node(dir: &Path) -> bool {
    dir.join(NODE).exists()
}

fn lock(dir: &Path) -> Result<File, Failure> {
    let file = File::open(dir).map_err(failed(dir))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(Failure::failed(format!("{} is in use by another restore or by a node", dir.display())))
        }
        Err(TryLockError::Error(error)) => Err(failed(dir)(error)),
    }
}

fn beside(dir: &Path) -> Result<PathBuf, Failure> {
    let unnamed = || Failure::input(format!("--data-dir: {} names no directory", dir.display()));
    let mut name = dir.file_name().ok_or_else(unnamed)?.to_os_string();
    name.push(ASIDE);
    Ok(dir.with_file_name(name))
}

fn names(dir: &Path) -> io::Result<Vec<std::ffi::OsString>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
}

fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Removes an unfinished restore, and nothing else.
fn remove(aside: &Path) -> io::Result<()> {
    unless_missing(fs::remove_dir_all(aside.join(BUILT)))?;
    unless_missing(fs::remove_dir(aside.join(READY)))?;
    unless_missing(fs::remove_dir(aside))
}

fn move_up(ready: &Path, dir: &Path) -> io::Result<()> {
    for name in names(ready)?.into_iter().filter(|name| name != NODE) {
        durable::rename(&ready.join(&name), &dir.join(&name))?;
    }
    durable::rename(&ready.join(NODE), &dir.join(NODE))
}

/// Finishes or removes what a killed restore into `dir` has left.
///
/// # Errors
/// That restore still runs, or the disk fails.
pub(super) fn tidy(dir: &Path) -> Result<(), Failure> {
    let dir = &dir.canonicalize().or_else(|_| std::path::absolute(dir)).map_err(failed(dir))?;
    for aside in [beside(dir)?, dir.join(ASIDE)].iter().filter(|aside| aside.is_dir()) {
        let _lock = lock(aside)?;
        if has_node(&aside.join(READY)) && !has_node(dir) {
            move_up(&aside.join(READY), dir).map_err(failed(dir))?;
        }
        remove(aside).map_err(failed(aside))?;
    }
    Ok(())
}

/// Refuses a directory that holds anything but what a restore has left there. It changes nothing.
///
/// # Errors
/// Exit code 2, with some of the names.
pub(super) fn ensure_empty(dir: &Path) -> Result<(), Failure> {
    let refused =
        |why: &dyn std::fmt::Display| Failure::input(format!("--data-dir: {}: {why}", dir.display()));
    let mut found = match names(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !dir.is_symlink() => return Ok(()),
        found => found.map_err(|error| refused(&error))?,
    };
    found.retain(|name| name != LOST_AND_FOUND && name != ASIDE);
    if found.is_empty() || has_node(&dir.join(ASIDE).join(READY)) {
        return Ok(());
    }
    found.sort();
    found.truncate(3);
    Err(refused(&format!("it is not empty (it holds {found:?}); a restore needs a new or empty directory")))
}

impl Place {
    /// Makes the directory aside. Call [`tidy`] first.
    ///
    /// # Errors
    /// `dir` is not empty, is in use, or is one that a node would refuse.
    pub(super) fn take(dir: &Path) -> Result<Self, Failure> {
        let owner = Owner::of_tree(dir);
        let prepare = |dir: &Path, user| {
            data_dir::prepare_for(dir, user).map_err(|error| Failure::input(error.to_string()))
        };
        let mut locks = Vec::new();
        let (dir, aside) = if dir.exists() {
            let dir = dir.canonicalize().map_err(failed(dir))?;
            locks.push(lock(&dir)?);
            ensure_empty(&dir)?;
            prepare(&dir, owner)?;
            let (inside, beside) = (dir.join(ASIDE), beside(&dir)?);
            durable::make_dirs(&inside, Access::Own).map_err(failed(&inside))?;
            // A rename that leads out of the directory shows that one can take its place.
            let leads_out = !dir.join(LOST_AND_FOUND).exists() && durable::rename(&inside, &beside).is_ok();
            (dir, if leads_out { beside } else { inside })
        } else {
            let dir = std::path::absolute(dir).map_err(failed(dir))?;
            let aside = beside(&dir)?;
            prepare(&aside, None).inspect_err(|_| drop(fs::remove_dir(&aside)))?;
            (dir, aside)
        };
        locks.push(lock(&aside)?);
        Ok(Self { dir, aside, owner, _locks: locks })
    }

    /// The directory to build.
    pub(super) fn building(&self) -> PathBuf {
        self.aside.join(BUILT)
    }

    /// Makes what was built the data directory.
    ///
    /// # Errors
    /// The disk fails, or the data directory has been filled meanwhile.
    pub(super) fn finish(self) -> Result<(), Failure> {
        let (built, ready) = (self.building(), self.aside.join(READY));
        durable::sync_tree(&built, self.owner).map_err(failed(&built))?;
        let moved = if self.aside.starts_with(&self.dir) {
            durable::rename(&built, &ready).and_then(|()| move_up(&ready, &self.dir))
        } else {
            durable::rename(&built, &self.dir)
        };
        moved.map_err(failed(&self.dir))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // The next run removes what stays.
        drop(remove(&self.aside));
    }
}

#[cfg(test)]
mod tests {
    use tercet_storage::files;

    use super::*;

    fn build(dir: &Path) -> Place {
        tidy(dir).expect("tidied");
        let place = Place::take(dir).expect("a place");
        fs::create_dir_all(place.building().join("log")).expect("made");
        fs::write(place.building().join(NODE), "node").expect("written");
        place
    }

    fn listed(dir: &Path) -> Vec<String> {
        let mut found: Vec<String> =
            names(dir).expect("listed").iter().map(|name| name.display().to_string()).collect();
        found.sort();
        found
    }

    #[test]
    fn a_missing_or_empty_directory_appears_whole_or_not_at_all() {
        let above = tempfile::tempdir().expect("a directory");
        let dir = above.path().join("nodes/a1");
        let place = build(&dir);
        assert!(!dir.exists() && tidy(&dir).is_err(), "a second restore keeps off");
        drop(place);
        assert!(listed(&above.path().join("nodes")).is_empty());
        files::make_dir(&dir).expect("made");
        let place = build(&dir);
        assert!(listed(&dir).is_empty());
        place.finish().expect("finished");
        assert_eq!(listed(&dir), ["NODE", "log"]);
        assert_eq!(listed(&above.path().join("nodes")), ["a1"]);
        assert!(ensure_empty(&dir).is_err());
    }

    #[test]
    fn a_file_system_of_its_own_is_filled_from_inside_also_after_a_kill() {
        let above = tempfile::tempdir().expect("a directory");
        let (whole, killed) = (above.path().join("whole"), above.path().join("killed"));
        for dir in [&whole, &killed] {
            files::make_dir(dir).expect("made");
            files::make_dir(&dir.join(LOST_AND_FOUND)).expect("made");
        }
        build(&whole).finish().expect("finished");
        // The log has moved up, and NODE has not.
        fs::create_dir_all(killed.join(ASIDE).join(READY)).expect("made");
        fs::write(killed.join(ASIDE).join(READY).join(NODE), "node").expect("written");
        fs::create_dir(killed.join("log")).expect("made");
        ensure_empty(&killed).expect("only what a restore has left");
        tidy(&killed).expect("tidied");
        for dir in [&whole, &killed] {
            assert_eq!(listed(dir), ["NODE", "log", LOST_AND_FOUND]);
        }
    }
}
