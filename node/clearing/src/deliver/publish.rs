//! Moves committed files into the banks' folders.
//!
//! A file is renamed there if it can be. But a rename cannot cross a mount, and gives a file neither the owner, the group nor the access
//! control list that the folder gives to new files. Then the file is copied under a hidden name, its source is marked as copied, and the copy
//! is renamed. After a kill, a marked source without a hidden copy has been delivered.
//!
//! Invariants: a file appears whole and once, after its bank's files with lower numbers; no file with other content is replaced; a fault of
//! one bank's folder holds back only that bank's files.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tercet_base::durable::{self, Access};
use tercet_base::input;

use crate::failure::{Failure, FailureKind};

/// Follows the name of a source that is copied, before the inode of the folder that has the copy. Another folder may be mounted there later.
const COPIED: &str = ".copied-";
const MAX_THREADS: usize = 16;
const MIN_BANKS_OF_THREAD: usize = 3;

pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::failed(format!("{}: {error}", path.display()))
}

/// Works on several banks side by side: syncs that wait together share the disk's flush.
pub(super) fn each_bank<T: Sync, R: Send>(banks: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let work = |share: &[T]| share.iter().map(&work).collect::<Vec<R>>();
    let mut shares = banks.chunks(banks.len().div_ceil(MAX_THREADS).max(MIN_BANKS_OF_THREAD));
    std::thread::scope(|scope| {
        let (own, work) = (shares.next().unwrap_or_default(), &work);
        let others: Vec<_> = shares.map(|share| scope.spawn(move || work(share))).collect();
        let mut results = work(own);
        for thread in others {
            results.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    })
}

/// A committed file that has not left the outbox's own folder. Its name there is `FOLDER+NAME`; no folder has a plus in its name.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub(super) folder: String,
    name: String,
    /// The inode of the folder into which it was copied.
    copied_to: Option<u64>,
    path: PathBuf,
}

impl Source {
    pub(super) fn of(dir: &Path, own_name: &str) -> Option<Self> {
        let (folder, rest) = own_name.split_once('+')?;
        let (name, inode) = rest.split_once(COPIED).unwrap_or((rest, ""));
        Some(Self {
            folder: folder.to_owned(),
            name: name.to_owned(),
            copied_to: inode.parse().ok(),
            path: dir.join(own_name),
        })
    }

    /// Whether this is what a path holds. A bank may have put anything there.
    fn is_at(&self, to: &Path) -> Result<bool, Failure> {
        let (own, found) = (fs::read(&self.path).map_err(at(&self.path))?, fs::metadata(to).map_err(at(to))?);
        Ok(found.is_file()
            && found.len() == own.len() as u64
            && input::read(to, found.len()).map_err(at(to))? == own)
    }

    fn place(&self, dir: &Path) -> Result<(), Failure> {
        let to = dir.join(&self.name);
        // After a power cut, a file may have both names.
        if to.symlink_metadata().is_ok() && !self.is_at(&to)? {
            let why = format!(
                "{} is there already, with other content: is .deliver older than the deliveries?",
                to.display()
            );
            return Err(Failure::new(FailureKind::Verification, why));
        }
        let placed = || {
            durable::make_dirs(dir, Access::Ordinary)?;
            if self.copied_to.is_some() || durable::inherits_otherwise(dir, &self.path)? {
                return self.copy(dir);
            }
            match fs::rename(&self.path, &to) {
                Err(error) if error.kind() == ErrorKind::CrossesDevices => self.copy(dir),
                renamed => renamed,
            }
        };
        placed().map_err(at(&to))
    }

    fn copy(&self, dir: &Path) -> io::Result<()> {
        let (hidden, inode) = (dir.join(format!(".tercet-{}.part", self.name)), fs::metadata(dir)?.ino());
        let marked = self.path.with_file_name(format!("{}+{}{COPIED}{inode}", self.folder, self.name));
        let was_copied = self.copied_to == Some(inode);
        if !was_copied {
            let copied = || {
                unless_missing(fs::remove_file(&hidden))?;
                let mut copy = durable::create(&hidden, Access::Ordinary)?;
                io::copy(&mut File::open(&self.path)?, &mut copy)?;
                durable::finish(copy).and_then(|()| durable::sync_dir(dir))
            };
            copied().inspect_err(|_| drop(fs::remove_file(&hidden)))?;
            durable::rename(&self.path, &marked)?;
        }
        match fs::rename(&hidden, dir.join(&self.name)) {
            Err(error) if was_copied && error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                // The next run copies it again.
                durable::rename(
                    &marked,
                    &self.path.with_file_name(format!("{}+{}", self.folder, self.name)),
                )?;
                return Err(error);
            }
            Ok(()) => {}
        }
        durable::sync_dir(dir).and_then(|()| fs::remove_file(&marked))
    }
}

pub(super) fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Places the sources, which are sorted. Returns for each folder how many of its files have appeared, and the fault that has stopped the rest.
pub(super) fn publish<'s>(root: &Path, sources: &'s [Source]) -> Vec<(&'s str, u64, Result<(), Failure>)> {
    let banks: Vec<&[Source]> = sources.chunk_by(|one, other| one.folder == other.folder).collect();
    let placed = each_bank(&banks, |sources| {
        let mut count = 0;
        let placed = sources
            .iter()
            .try_for_each(|source| source.place(&root.join(&source.folder)).map(|()| count += 1));
        (sources[0].folder.as_str(), count, placed)
    });
    // After all renames, so that the first sync commits them together.
    let synced = each_bank(&placed, |(folder, count, _)| {
        let dir = root.join(folder);
        if *count == 0 { Ok(()) } else { durable::sync_dir(&dir).map_err(at(&dir)) }
    });
    placed
        .into_iter()
        .zip(synced)
        .map(|((folder, count, placed), synced)| (folder, count, placed.and(synced)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_is_killed_at_any_step_appears_once() {
        // Whether the source is marked for this folder or another, whether the hidden copy exists, and whether the bank still has to get it.
        for (mark, is_hidden, is_due) in
            [(None, true, true), (Some(0), true, true), (Some(0), false, false), (Some(1), false, true)]
        {
            let root = tempfile::tempdir().unwrap();
            let (dir, hidden) = (root.path().join("A"), ".tercet-1.csv.part");
            fs::create_dir(&dir).unwrap();
            let ending = mark.map(|other| format!("{COPIED}{}", fs::metadata(&dir).unwrap().ino() + other));
            let source = Source::of(root.path(), &format!("A+1.csv{}", ending.unwrap_or_default())).unwrap();
            fs::write(&source.path, "whole").unwrap();
            if is_hidden {
                fs::write(dir.join(hidden), if mark.is_some() { "whole" } else { "wh" }).unwrap();
            }
            source.copy(&dir).unwrap();
            assert_eq!(
                fs::read_to_string(dir.join("1.csv")).ok().as_deref(),
                is_due.then_some("whole"),
                "{mark:?} {is_hidden}"
            );
            assert_eq!(
                [root.path(), &dir].map(|dir| fs::read_dir(dir).unwrap().count()),
                [1, usize::from(is_due)]
            );
        }
    }
}
