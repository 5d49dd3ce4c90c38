//! Decides whose a new file or directory is, and creates it as theirs.
//!
//! What root creates goes to the owner of its directory; in a directory of root's, to the owner of the file that it replaces, who also
//! keeps an ordinary output. A directory that is sticky, or that everybody may write to, is nobody's tree. Other users cannot give
//! anything away.
//!
//! Invariants: the directory that is judged is the one that is written into, because both go through one descriptor; only descriptors are
//! given away, never a path, a link, or a file that has a second name.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{
    AtFlags, CWD, Gid, Mode, OFlags, RenameFlags, Uid, fchown, mkdirat, openat, renameat, renameat_with,
    statat, unlinkat,
};
use rustix::io::Errno;

use super::is_unsupported;
use super::sharing::{Seen, Sharing};
use super::{Access, parent, part_beside};

const ROOT: u32 = 0;
const GROUP_OR_OTHERS_WRITE: u32 = 0o022;

/// A user other than root, with a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

/// To whom root gives a file. `dirs` are its directory and, for a key, those above it. Pure.
pub(super) fn heir(access: Access, replaced: Option<Seen>, dirs: &[Seen]) -> Option<Owner> {
    let dir = dirs.first().filter(|dir| access != Access::Own && !dir.is_shared())?;
    let owners = if matches!(access, Access::Ordinary | Access::Open) {
        [replaced, Some(*dir)]
    } else {
        [Some(*dir), replaced]
    };
    let Seen { uid, gid, .. } = owners.into_iter().flatten().find(|seen| seen.uid != ROOT)?;
    // Whoever may write to the nearest directory of root's could have begun the tree.
    let top = dirs.iter().find(|dir| dir.uid == ROOT || dir.is_shared());
    let is_planted = top.is_some_and(|top| top.mode & GROUP_OR_OTHERS_WRITE != 0);
    (access != Access::Key || !is_planted).then_some(Owner { uid, gid })
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

impl Owner {
    /// Who gets what this process builds in or as `dir`, which need not exist. None: it stays this process' own.
    #[must_use]
    pub fn of_tree(dir: &Path) -> Option<Self> {
        let found = dir.ancestors().find_map(|dir| fs::metadata(Path::new(".").join(dir)).ok())?;
        heir(Access::Private, None, &[Seen::from(&found)]).filter(|_| is_root())
    }

    /// The user's id.
    #[must_use]
    pub const fn uid(self) -> u32 {
        self.uid
    }

    pub(super) fn give(self, file: &File) -> io::Result<()> {
        let found = file.metadata()?;
        if found.uid() == self.uid || !(found.is_dir() || found.is_file() && found.nlink() == 1) {
            return Ok(());
        }
        match fchown(file, Some(Uid::from_raw(self.uid)), Some(Gid::from_raw(self.gid))) {
            // A file system without owners, or one on which root is an ordinary user, as NFS can be.
            Err(error) if error == Errno::PERM || is_unsupported(error) => Ok(()),
            given => Ok(given?),
        }
    }
}

fn open_at(dir: &File, name: &OsStr, flags: OFlags, mode: u32) -> io::Result<File> {
    Ok(openat(dir, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::from_raw_mode(mode))?.into())
}

/// The directory of a path, and who gets what is created there. None: nothing is given away, which takes no descriptor to find out.
fn place_of(path: &Path, access: Access, replaced: Option<Seen>) -> io::Result<Option<(File, Owner)>> {
    if !is_root() || heir(access, replaced, &[Seen::from(&fs::metadata(parent(path))?)]).is_none() {
        return Ok(None);
    }
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = File::from(openat(CWD, parent(path), flags, Mode::empty())?);
    let (mut at, mut found) = (dir.try_clone()?, vec![dir.metadata()?]);
    while let Some(below) = found.last().filter(|_| access == Access::Key) {
        at = open_at(&at, "..".as_ref(), flags, 0)?;
        let above = at.metadata()?;
        if (above.dev(), above.ino()) == (below.dev(), below.ino()) {
            break;
        }
        found.push(above);
    }
    let dirs: Vec<_> = found.iter().map(Seen::from).collect();
    Ok(heir(access, replaced, &dirs).map(|owner| (dir, owner)))
}

pub(super) fn open_as(
    path: &Path,
    access: Access,
    flags: OFlags,
    mode: u32,
    replaced: Option<Seen>,
) -> io::Result<File> {
    let sharing = Sharing::of(parent(path), access)?;
    let file = open_owned(path, access, flags, mode, sharing, replaced)?;
    if sharing.is_from_above() && file.metadata().is_ok_and(|found| found.is_file() && found.nlink() == 1) {
        sharing.impose(&file);
    }
    Ok(file)
}

fn open_owned(
    path: &Path,
    access: Access,
    flags: OFlags,
    mode: u32,
    sharing: Sharing,
    replaced: Option<Seen>,
) -> io::Result<File> {
    let Some(((dir, mut owner), name)) = place_of(path, access, replaced)?.zip(path.file_name()) else {
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        return Ok(sharing
            .create(mode, false, |mode| openat(CWD, path, flags, Mode::from_raw_mode(mode)))?
            .into());
    };
    // The rights are those of the folder's group, and not of the replaced file's.
    if sharing != Sharing::Nobody {
        owner.gid = dir.metadata()?.gid();
    }
    let file = sharing.create(mode, false, |mode| open_at(&dir, name, flags, mode))?;
    if file.metadata()?.uid() == ROOT {
        owner.give(&file).inspect_err(|_| {
            if flags.contains(OFlags::EXCL) {
                let _ = unlinkat(&dir, name, AtFlags::empty());
            }
        })?;
    }
    Ok(file)
}

/// Opens a file with `flags`, and creates it if it is missing. Syncing it and its directory is left to the caller.
///
/// # Errors
/// The system returned an error, or a link is in its place.
pub fn open(path: &Path, access: Access, flags: OFlags) -> io::Result<File> {
    open_as(path, access, flags | OFlags::CREATE, access.file_mode(), None)
}

/// Like [`open`], for writing a file whose name is free.
///
/// # Errors
/// The system returned an error, or the name is taken.
pub fn create(path: &Path, access: Access) -> io::Result<File> {
    open(path, access, OFlags::WRONLY | OFlags::EXCL)
}

/// Makes one directory. One that is given away gets its name last, so that no other writer and no crash finds it as root's.
pub(super) fn make_dir(path: &Path, access: Access) -> io::Result<()> {
    let sharing = Sharing::of(parent(path), access)?;
    let Some(((dir, owner), name)) = place_of(path, access, None)?.zip(path.file_name()) else {
        sharing.create(access.dir_mode(), true, |mode| fs::DirBuilder::new().mode(mode).create(path))?;
        if sharing.is_from_above() {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            sharing.impose(&openat(CWD, path, flags, Mode::empty())?.into());
        }
        return Ok(());
    };
    let part = loop {
        let part = part_beside(path).file_name().unwrap_or_default().to_owned();
        match sharing.create(access.dir_mode(), true, |mode| mkdirat(&dir, &part, Mode::from_raw_mode(mode)))
        {
            Err(Errno::EXIST) => {}
            made => break made.map(|()| part)?,
        }
    };
    let named = open_at(&dir, &part, OFlags::RDONLY | OFlags::DIRECTORY, 0).and_then(|made| {
        // The owner could have put another directory of root's in its place. An empty one lists `.` and `..`.
        if rustix::fs::Dir::read_from(&made)?.nth(2).is_some() {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        owner.give(&made)?;
        if sharing.is_from_above() {
            sharing.impose(&made);
        }
        made.sync_all().or_else(super::unless_unsupported)?;
        match renameat_with(&dir, &part, &dir, name, RenameFlags::NOREPLACE) {
            Err(error) if is_unsupported(error) => rename_dir_if_free(&dir, &part, name),
            named => Ok(named?),
        }
    });
    named.inspect_err(|_| {
        let _ = unlinkat(&dir, &part, AtFlags::REMOVEDIR);
    })
}

/// For file systems whose renames always replace, as NFS. They would replace an empty directory that another thread has just made and opened.
/// Only another process can still come between the look and the rename; what it then creates in its own directory fails.
pub(super) fn rename_dir_if_free(dir: &File, from: &OsStr, to: &OsStr) -> io::Result<()> {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    match statat(dir, to, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(_) => Err(ErrorKind::AlreadyExists.into()),
        Err(Errno::NOENT) => Ok(renameat(dir, from, dir, to)?),
        Err(error) => Err(error.into()),
    }
}
