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

/// Gives `file` the list of the file at `model`, or takes its list away if that one has none.
pub(super) fn copy(model: &Path, file: &File) -> io::Result<()> {
    match read(model, ACCESS)? {
        Some(list) => Ok(fsetxattr(file, ACCESS, &list, XattrFlags::empty())?),
        None => match fremovexattr(file, ACCESS) {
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
