//! File systems that need free space to overwrite a file.
//!
//! A node keeps room for votes inside segments that it has allocated in advance (G9). A file system that copies on write takes new blocks
//! for them all the same, so on a full disk the write fails and the node stops. btrfs writes in place into files with the attribute
//! NOCOW. A file gets it from its directory when it is created, and cannot get it once it has content.
//!
//! Invariant: where the log is known not to be written in place, the start and the status say so.

use std::fs::File;
use std::path::Path;

use rustix::fs::{IFlags, ioctl_getflags};

use crate::data_dir::{BTRFS, file_system, set_nocow};

/// The types in `statfs`.
const ALWAYS_COPYING: [(u32, &str); 3] =
    [(0x2fc1_2fc1, "ZFS"), (0xca45_1a4e, "bcachefs"), (0x3434, "NILFS2")];

const CONSEQUENCE: &str = "a full disk can stop this node, and not only refuse appends";

/// How the file system of a data directory overwrites the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Overwrites {
    /// In place, as far as is known.
    InPlace,
    /// In place, on btrfs with NOCOW.
    NoCow,
    /// On btrfs, in place only behind this segment: it was created without NOCOW.
    NoCowAfter(u32),
    /// By copying, on this file system.
    Copied(&'static str),
}

impl Overwrites {
    /// Turns copy-on-write off for all files that are created in a data directory from now on, where that is possible.
    pub(crate) fn prepare(dir: &Path) -> Self {
        let kind = file_system(dir);
        if kind != Some(BTRFS) {
            return Self::of_other(kind);
        }
        let log = dir.join("log");
        let directories = [dir, &log].into_iter().filter(|dir| dir.exists());
        if directories.filter(|dir| set_nocow(dir).is_err()).count() > 0 {
            return Self::Copied("btrfs without the attribute NOCOW (`chattr +C`)");
        }
        // Only the last segment in use and the one that is made ahead are written to.
        let mut newest = segments(&log).into_iter().rev().take(2);
        let copied = newest.find(|segment| !has_nocow(&log.join(segment_name(*segment))));
        copied.map_or(Self::NoCow, Self::NoCowAfter)
    }

    fn of_other(kind: Option<u32>) -> Self {
        let found = ALWAYS_COPYING.iter().find(|(known, _)| Some(*known) == kind);
        found.map_or(Self::InPlace, |(_, name)| Self::Copied(name))
    }

    /// What operators have to know while G9 does not hold.
    pub(crate) fn warning(&self, dir: &Path) -> Option<String> {
        match self {
            Self::InPlace | Self::NoCow => None,
            // The segment after the next one is made when the next one is begun.
            Self::NoCowAfter(last) if dir.join("log").join(segment_name(last.saturating_add(2))).exists() => {
                None
            }
            Self::NoCowAfter(last) => Some(format!(
                "its log up to {} was created on btrfs with copy-on-write: until the log has grown beyond that, {CONSEQUENCE}",
                segment_name(*last)
            )),
            Self::Copied(name) => {
                Some(format!("its data directory is on {name}, a copy-on-write file system: {CONSEQUENCE}"))
            }
        }
    }

    /// Says it in the node's log.
    pub(crate) fn announce(&self, dir: &Path) {
        match self.warning(dir) {
            Some(warning) => tracing::warn!(dir = %dir.display(), "{warning}"),
            None if *self == Self::NoCow => tracing::warn!(
                dir = %dir.display(),
                "btrfs: copy-on-write is off for the log (NOCOW); after a snapshot, or without space for metadata, {CONSEQUENCE}"
            ),
            None => {}
        }
    }
}

fn segment_name(segment: u32) -> String {
    format!("{segment:08x}.seg")
}

/// The numbers of the segments, in ascending order.
fn segments(log: &Path) -> Vec<u32> {
    let number = |entry: std::fs::DirEntry| {
        u32::from_str_radix(entry.file_name().to_str()?.strip_suffix(".seg")?, 16).ok()
    };
    let found = std::fs::read_dir(log).into_iter().flatten().flatten().filter_map(number);
    let mut found: Vec<u32> = found.filter(|segment| *segment != tercet_storage::disk::RESERVE).collect();
    found.sort_unstable();
    found
}

fn has_nocow(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| ioctl_getflags(&file).is_ok_and(|flags| flags.contains(IFlags::NOCOW)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_that_copies_is_named() {
        let warning = |kind| Overwrites::of_other(kind).warning(Path::new("")).unwrap_or_default();
        assert!(
            warning(Some(0x2fc1_2fc1)).contains("on ZFS, a copy-on-write file system: a full disk can stop")
        );
        assert!(warning(Some(0xca45_1a4e)).contains("bcachefs"));
        assert_eq!([warning(Some(0xef53)), warning(None)], ["", ""]);
    }

    #[test]
    fn old_segments_are_warned_of_until_the_log_has_left_them() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        let warns_with = |segment| {
            File::create(dir.path().join("log").join(segment_name(segment))).unwrap();
            Overwrites::NoCowAfter(2).warning(dir.path()).is_some()
        };
        assert_eq!([1, 2, 3, 4].map(warns_with), [true, true, true, false]);
    }
}
