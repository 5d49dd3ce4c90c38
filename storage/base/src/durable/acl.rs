//! Access control lists, which Linux keeps in extended attributes.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr};
use rustix::io::Errno;

use super::is_unsupported;

/// Who may use a file.
const ACCESS: &str = "system.posix_acl_access";
/// What a directory passes on to new files. An NFSv4 list has both in one.
const INHERITED: [&str; 2] = ["system.posix_acl_default", "system.nfs4_acl"];
/// The largest value of an extended attribute.
const MAX_BYTES: usize = 64 << 10;

/// None: the file has none, or its file system keeps none.
fn read(path: &Path, name: &str) -> io::Result<Option<Vec<u8>>> {
    let mut value = vec![0; MAX_BYTES];
    match getxattr(path, name, &mut value[..]) {
        Ok(length) => Ok(Some(value[..length].to_vec())),
        Err(error) if error == Errno::NODATA || is_unsupported(error) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Whether the file at `path` has a list beside its mode. The group's bits of that mode are then the list's mask.
pub(super) fn exists(path: &Path) -> io::Result<bool> {
    Ok(read(path, ACCESS)?.is_some())
}

/// Whether a directory passes a list on to new files.
pub(super) fn is_passed_on(dir: &Path) -> io::Result<bool> {
    let [posix, nfs] = INHERITED;
    Ok(read(dir, posix)?.is_some() || read(dir, nfs)?.is_some_and(|list| names_an_heir(&list)))
}

/// Whether an NFSv4 list lets new files inherit a right for a named user or group. Every directory there has a list, if only of its mode.
pub(super) fn names_an_heir(list: &[u8]) -> bool {
    const ALLOW: u32 = 0;
    const FILE_INHERIT: u32 = 1;
    // After the count, each entry is its type, its flags, its rights, and a name with its length, filled up to four bytes.
    let mut rest = list.as_chunks::<4>().0.get(1..).unwrap_or_default();
    while let [kind, flags, _, length, after @ ..] = rest {
        let [kind, flags, length] = [kind, flags, length].map(|word| u32::from_be_bytes(*word));
        let Some(name) = after.as_flattened().get(..length as usize) else { break };
        if kind == ALLOW && flags & FILE_INHERIT != 0 && !name.ends_with(b"@") {
            return true;
        }
        rest = &after[name.len().div_ceil(4)..];
    }
    false
}

/// Gives `file` the list of the file at `model`, or takes its list away if that one has none.
pub(super) fn copy(model: &Path, file: &File) -> io::Result<()> {
    copy_named(model, file, ACCESS)
}

/// The same for what a directory passes on.
pub(super) fn copy_inherited(model: &Path, dir: &File) -> io::Result<()> {
    INHERITED.iter().try_for_each(|name| copy_named(model, dir, name))
}

fn copy_named(model: &Path, file: &File, name: &str) -> io::Result<()> {
    match read(model, name)? {
        Some(list) => Ok(fsetxattr(file, name, &list, XattrFlags::empty())?),
        None => match fremovexattr(file, name) {
            Err(error) if error != Errno::NODATA && !is_unsupported(error) => Err(error.into()),
            _ => Ok(()),
        },
    }
}

/// Whether two directories pass the same lists on to new files.
pub(super) fn inherit_alike(one: &Path, other: &Path) -> io::Result<bool> {
    for name in INHERITED {
        if read(one, name)? != read(other, name)? {
            return Ok(false);
        }
    }
    Ok(true)
}
