//! The attribute NOCOW of btrfs, with which a log is overwritten in place. A file gets it from its directory when it is created.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

/// The type of btrfs in `statfs`.
pub const BTRFS: u32 = 0x9123_683e;

/// The type of a directory's file system, as `statfs` gives it.
#[must_use]
pub fn file_system(dir: &Path) -> Option<u32> {
    // The type's width and sign depend on the platform, and the numbers have 32 bits.
    u32::try_from(i128::from(rustix::fs::statfs(dir).ok()?.f_type) & 0xffff_ffff).ok()
}

/// Gives the attribute to all that is created in a directory from now on. It does nothing on other file systems.
///
/// # Errors
/// btrfs refuses it.
pub fn set_nocow(dir: &Path) -> io::Result<()> {
    if file_system(dir) != Some(BTRFS) {
        return Ok(());
    }
    let dir = File::open(dir)?;
    let flags = ioctl_getflags(&dir)?;
    if !flags.contains(IFlags::NOCOW) {
        // btrfs does not compress what it writes in place, and refuses both attributes together.
        ioctl_setflags(&dir, flags.difference(IFlags::COMPRESSED) | IFlags::NOCOW)?;
    }
    Ok(())
}
