//! Makes, syncs, renames and replaces directories.
//!
//! Invariant: while a directory is replaced, the old or the new one is whole under its name. Only on a file system that cannot exchange two
//! names is there a moment in which the old one is whole aside, from where [`recover_dir`] brings it back.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, RenameFlags, openat, renameat_with, statat};

use super::owner::{self, Owner};
use super::sharing::{Seen, Sharing};
use super::{Access, acl, parent, unless_unsupported};

/// Makes the names in a directory durable.
///
/// # Errors
/// The system returned an error.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    match File::open(dir) {
        // A drop box, which may be written but not read, has no descriptor to sync.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            rustix::fs::sync();
            Ok(())
        }
        opened => opened?.sync_all().or_else(unless_unsupported),
    }
}

/// Makes a directory and those above it that are missing, durably. Others may make them at the same time.
///
/// # Errors
/// The system returned an error, or something else has one of the names.
pub fn make_dirs(dir: &Path, access: Access) -> io::Result<()> {
    let dir: &Path = &dir.components().collect::<PathBuf>();
    let mut missing: Vec<_> =
        dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.is_dir()).collect();
    // What is in the way above is reported by the directory below it, as "not a directory".
    if missing.len() > 1 && missing.last().is_some_and(|top| top.exists()) {
        missing.pop();
    }
    for made in missing.into_iter().rev() {
        // The directories above one that stays this process' own are still part of their tree.
        let access = if access == Access::Own && made != dir { Access::Private } else { access };
        match owner::make_dir(made, access) {
            Err(error) if !made.is_dir() => return Err(error),
            _ => sync_dir(parent(made))?,
        }
    }
    Ok(())
}

/// Whether a file that is created in `dir` would get another owner, group, mode or access control list than `file` has got in its own directory.
/// A rename changes none of them.
///
/// # Errors
/// The system returned an error.
pub fn inherits_otherwise(dir: &Path, file: &Path) -> io::Result<bool> {
    let made = fs::metadata(file)?;
    Ok(Owner::of_tree(dir).is_some_and(|owner| owner.uid() != made.uid())
        || !Sharing::of(dir, Access::Ordinary)?.fits(Seen::from(&made))
        || !acl::inherit_alike(dir, parent(file))?)
}

/// Gives the empty directory `new` the group, the mode and the lists of `model`, whose place it is to take. So it is prepared as that one is.
///
/// # Errors
/// The system returned an error, or `model` is prepared for a group that this user cannot give.
pub fn prepare_like(new: &Path, model: &Path) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let (dir, wanted) = (File::from(openat(CWD, new, flags, Mode::empty())?), fs::metadata(model)?);
    let (made, sharing) = (dir.metadata()?, Sharing::of(model, Access::Ordinary)?);
    // Then `new` has got the same from the folder above.
    if sharing.is_from_above() {
        return Ok(());
    }
    acl::copy_inherited(model, &dir)?;
    if made.gid() != wanted.gid() && fchown(&dir, None, Some(wanted.gid())).is_err() {
        let why = "this user is not of the folder's group: prepare the folder above it instead";
        return if sharing == Sharing::Nobody {
            Ok(())
        } else {
            Err(io::Error::new(ErrorKind::PermissionDenied, why))
        };
    }
    acl::copy(model, &dir)?;
    // A needless chmod by a user who is not of the group would clear the setgid bit.
    if dir.metadata()?.mode() == wanted.mode() { Ok(()) } else { dir.set_permissions(wanted.permissions()) }
}

fn sync_parents(from: &Path, to: &Path) -> io::Result<()> {
    sync_dir(parent(to))?;
    if parent(from) == parent(to) { Ok(()) } else { sync_dir(parent(from)) }
}

/// Gives a file or directory whose content is durable another name, durably.
///
/// # Errors
/// The system returned an error.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parents(from, to)
}

/// Lets two files or directories change places in one step, durably. False: nothing has changed, because one of them is missing or
/// the system refuses. A rename meets any other reason than a lack of this call again.
///
/// # Errors
/// They have changed places, and the sync has failed.
pub fn exchange(one: &Path, other: &Path) -> io::Result<bool> {
    match renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE) {
        Ok(()) => sync_parents(one, other).map(|()| true),
        Err(_) => Ok(false),
    }
}

/// Puts the synced directory `new` in the place of `target`, durably. What was there has the name `new` afterwards. `aside` is a free name
/// beside `new`.
///
/// # Errors
/// The system returned an error. Call [`recover_dir`] before removing `aside`.
pub fn replace_dir(new: &Path, target: &Path, aside: &Path) -> io::Result<()> {
    if target.symlink_metadata().is_err() {
        return rename(new, target);
    }
    if exchange(new, target)? { Ok(()) } else { replace_in_steps(new, target, aside) }
}

pub(super) fn replace_in_steps(new: &Path, target: &Path, aside: &Path) -> io::Result<()> {
    rename(target, aside)
        .and_then(|()| rename(new, target))
        .inspect_err(|_| drop(recover_dir(target, aside)))?;
    // So what is aside is always whole: it is removed under another name.
    rename(aside, new)
}

/// Brings back the directory that an interrupted [`replace_dir`] has left aside, if nothing has taken its place.
///
/// # Errors
/// The system returned an error.
pub fn recover_dir(target: &Path, aside: &Path) -> io::Result<()> {
    let is_aside = aside.symlink_metadata().is_ok_and(|found| found.is_dir());
    if is_aside && target.symlink_metadata().is_err() { rename(aside, target) } else { Ok(()) }
}

/// Syncs a directory that this process has built, with all in it, and gives it to `owner`. Links are passed over.
///
/// # Errors
/// The system returned an error.
pub fn sync_tree(dir: &Path, owner: Option<Owner>) -> io::Result<()> {
    sync_below(CWD, dir, owner)
}

fn sync_below(above: impl AsFd, name: impl rustix::path::Arg, owner: Option<Owner>) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    sync_opened(&openat(above, name, flags, Mode::empty())?.into(), owner)
}

/// What is inside comes first: a directory is not its owner's to change while it is walked.
fn sync_opened(opened: &File, owner: Option<Owner>) -> io::Result<()> {
    if opened.metadata()?.is_dir() {
        for entry in Dir::read_from(opened)? {
            let entry = entry?;
            let name = entry.file_name();
            let kind = FileType::from_raw_mode(statat(opened, name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode);
            if matches!(kind, FileType::RegularFile | FileType::Directory) && name != c"." && name != c".." {
                sync_below(opened, name, owner)?;
            }
        }
    }
    owner.map_or(Ok(()), |owner| owner.give(opened))?;
    opened.sync_all().or_else(unless_unsupported)
}
