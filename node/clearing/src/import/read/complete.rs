//! Decides whether a file's upload has ended. XML and xlsx show that by being readable. A CSV file may be cut anywhere, so it needs a marker:
//! a file with its name and `.done`, which the sender makes afterwards.
//!
//! Invariant: a marker proves nothing about bytes that were written after it, or that were read before it was there.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const MARKER: &str = ".done";

/// A file's length, and the seconds and nanoseconds of its inode's last change. Uploads may set the time of modification to any value.
pub(crate) type Stamp = (u64, (i64, i64));

/// Why a file may be incomplete. Each case has the marker's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unmarked {
    #[error("it may still be being written, because there is no {0}")]
    Missing(String),
    #[error("it has changed since {0} was made; once it is complete, make that file again")]
    Outdated(String),
}

pub(crate) fn stamp(path: &Path) -> Option<Stamp> {
    let found = fs::metadata(path).ok()?;
    Some((found.len(), (found.ctime(), found.ctime_nsec())))
}

/// Whether a file is a marker. One with content is a marker only if its file is there.
pub(crate) fn is_marker(path: &Path, bytes: u64) -> bool {
    path.to_string_lossy().ends_with(MARKER) && (bytes == 0 || path.with_extension("").is_file())
}

/// Whether a file was written after its marker was. Unlike the stamps, this outlasts a `chmod` or a `cp -p` of both.
fn is_newer(path: &Path, marker: &Path) -> bool {
    let (Ok(file), Ok(marker)) = (fs::metadata(path), fs::metadata(marker)) else { return true };
    // A sender whose clock is ahead may have given the file a time that has not come.
    let written = (file.mtime(), file.mtime_nsec()).min((file.ctime(), file.ctime_nsec()));
    written > (marker.mtime(), marker.mtime_nsec())
}

/// Checks the marker of a file that has been read since it had the stamp `before`.
pub(crate) fn check_marker(path: &Path, before: Option<Stamp>) -> Result<(), Unmarked> {
    let mut marker = path.as_os_str().to_owned();
    marker.push(MARKER);
    let marker = PathBuf::from(marker);
    let name = crate::text::printable(&marker.file_name().unwrap_or_default().to_string_lossy());
    let is_outdated = is_newer(path, &marker);
    match (stamp(&marker), stamp(path)) {
        (None, _) => Err(Unmarked::Missing(name)),
        (Some((_, marked)), now @ Some((_, changed)))
            if now == before && changed <= marked && !is_outdated =>
        {
            Ok(())
        }
        _ => Err(Unmarked::Outdated(name)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_marker_that_came_after_the_last_byte_counts() {
        let folder = tempfile::tempdir().unwrap();
        let (path, marker) = (folder.path().join("a.csv"), folder.path().join("a.csv.done"));
        // The clock of files moves in steps.
        let write_after = |file: &Path, other: &Path| {
            while stamp(file).map(|it| it.1) <= stamp(other).map(|it| it.1) {
                fs::File::create(file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
            }
            stamp(file)
        };
        let first = write_after(&path, &marker);
        assert!(matches!(check_marker(&path, first), Err(Unmarked::Missing(_))));
        write_after(&marker, &path);
        assert!(check_marker(&path, first).is_ok());
        let second = write_after(&path, &marker);
        assert!(matches!(check_marker(&path, second), Err(Unmarked::Outdated(_))));
        write_after(&marker, &path);
        assert!(check_marker(&path, first).is_err() && check_marker(&path, second).is_ok());
    }

    #[test]
    fn an_old_marker_that_was_only_copied_or_given_other_rights_does_not_count() {
        let folder = tempfile::tempdir().unwrap();
        let (path, marker) = (folder.path().join("a.csv"), folder.path().join("a.csv.done"));
        let now = folder.path().metadata().unwrap().modified().unwrap();
        let day = Duration::from_hours(24);
        for (written, marked, expected) in
            [(now - day, now - day, true), (now, now - day, false), (now + 2 * day, now + day, true)]
        {
            fs::File::create(&path).unwrap().set_modified(written).unwrap();
            fs::File::create(&marker).unwrap().set_modified(marked).unwrap();
            assert_eq!(check_marker(&path, stamp(&path)).is_ok(), expected, "{written:?} {marked:?}");
        }
    }
}
