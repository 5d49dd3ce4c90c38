//! Decides who besides its owner may use an output: nobody, unless the operator has prepared its folder.
//!
//! | the folder | a new file or folder in it |
//! |---|---|
//! | has a default access control list | gets that list |
//! | has the setgid bit | gets the folder's group, with the rights that the group has on the folder |
//! | is open to everybody, below a folder with the setgid bit that is not | gets the group and the rights of that folder |
//! | any other | is private |
//!
//! Invariants: no output gives everybody a right; the umask takes nothing from a prepared folder's group.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rustix::fs::Mode;
use rustix::process::umask;

use super::{Access, acl};

const SET_GROUP_ID: u32 = 0o2000;
const STICKY_OR_OTHERS_WRITE: u32 = 0o1002;
const GROUP_READ: u32 = 0o040;
const OTHERS: u32 = 0o007;
const OTHERS_READ_AND_ENTER: u32 = 0o005;

/// Held while the umask of the process is not its own.
pub(super) static UMASK: Mutex<()> = Mutex::new(());

/// What counts of a file or directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Seen {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
}

impl From<&Metadata> for Seen {
    fn from(found: &Metadata) -> Self {
        Self { uid: found.uid(), gid: found.gid(), mode: found.mode() }
    }
}

impl Seen {
    pub(super) const fn is_shared(self) -> bool {
        self.mode & STICKY_OR_OTHERS_WRITE != 0
    }
}

/// Who shares what is created in a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    /// Nobody but those whom the [`Access`] names.
    Nobody,
    /// Those whom the folder's default list names.
    Listed,
    /// `rights` are the group's bits of a folder. `is_inherited`: the system gives the group by itself.
    Group { gid: u32, rights: u32, is_inherited: bool },
}

impl Sharing {
    pub(super) fn of(dir: &Path, access: Access) -> io::Result<Self> {
        if access != Access::Ordinary {
            return Ok(Self::Nobody);
        }
        if acl::is_passed_on(dir)? {
            return Ok(Self::Listed);
        }
        let own = Seen::from(&fs::metadata(dir)?);
        // Resolved only if it is needed. What cannot be looked at gives no rights.
        let above = std::iter::once_with(|| dir.canonicalize().unwrap_or_default()).flat_map(|real| {
            let found = real.ancestors().skip(1).map_while(|dir| fs::metadata(dir).ok());
            found.map(|dir| Seen::from(&dir)).collect::<Vec<_>>()
        });
        Ok(Self::by_modes(std::iter::once(own).chain(above)))
    }

    /// `dirs` are a folder and those above it. Pure.
    pub(super) fn by_modes(dirs: impl Iterator<Item = Seen>) -> Self {
        let is_open = |dir: &Seen| dir.mode & OTHERS_READ_AND_ENTER == OTHERS_READ_AND_ENTER;
        match dirs.enumerate().find(|(_, dir)| dir.mode & SET_GROUP_ID != 0 || !is_open(dir)) {
            Some((depth, Seen { gid, mode, .. }))
                if mode & SET_GROUP_ID != 0 && (depth == 0 || mode & OTHERS == 0) =>
            {
                Self::Group { gid, rights: mode & 0o070, is_inherited: depth == 0 }
            }
            _ => Self::Nobody,
        }
    }

    /// The group's bits. With a list, they are the most that it gives.
    const fn rights(self, is_dir: bool) -> u32 {
        let rights = match self {
            Self::Nobody => 0,
            Self::Listed => 0o070,
            Self::Group { rights, .. } => rights,
        };
        match (is_dir, rights & GROUP_READ) {
            (true, _) => rights,
            (false, 0) => 0,
            (false, _) => rights & 0o060,
        }
    }

    /// Creates a file or a folder by `make`, which gets the mode. A group that is not inherited is left to [`Sharing::impose`].
    pub(super) fn create<T>(self, mode: u32, is_dir: bool, make: impl FnOnce(u32) -> T) -> T {
        match self {
            Self::Nobody | Self::Group { is_inherited: false, .. } => make(mode),
            // The umask gives way, because a later chmod by a user who is not of the group would clear a folder's setgid bit.
            Self::Listed | Self::Group { .. } => {
                let _turn = UMASK.lock().unwrap_or_else(PoisonError::into_inner);
                let usual = umask(Mode::RWXO);
                let made = make(mode | self.rights(is_dir));
                umask(usual);
                made
            }
        }
    }

    /// Whether what [`Sharing::create`] makes has yet to get its group.
    pub(super) const fn is_from_above(self) -> bool {
        matches!(self, Self::Group { is_inherited: false, .. })
    }

    /// Gives an existing file or folder these rights and no others, as far as this user and the file system can.
    pub(super) fn impose(self, file: &File) {
        let Ok(found) = file.metadata() else { return };
        let shared = match self {
            Self::Listed => found.mode() & 0o070,
            Self::Group { gid, .. } if found.gid() == gid || fchown(file, None, Some(gid)).is_ok() => {
                self.rights(found.is_dir()) | if found.is_dir() { SET_GROUP_ID } else { 0 }
            }
            Self::Nobody | Self::Group { .. } => 0,
        };
        let _ = file.set_permissions(Permissions::from_mode(found.mode() & 0o700 | shared));
    }

    /// Whether a file has the group and the mode that a new one would get.
    pub(super) const fn fits(self, file: Seen) -> bool {
        match self {
            Self::Listed => file.mode & OTHERS == 0,
            Self::Group { gid, .. } if gid != file.gid => false,
            _ => file.mode & 0o077 == self.rights(false),
        }
    }
}
