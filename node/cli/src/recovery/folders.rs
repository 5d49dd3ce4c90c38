//! Finds the data directories in a folder, at any depth and behind symbolic links.
//!
//! Invariants: each directory is found once; whatever cannot be searched is named, because it may hold one.

use std::collections::{BTreeSet, HashSet};
use std::fmt::{self, Display};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Something among the sources that no salvage can read.
#[derive(Debug)]
pub(super) struct Unread {
    pub(super) path: PathBuf,
    why: String,
}

impl Unread {
    pub(super) fn new(path: &Path, why: impl Display) -> Self {
        Self { path: path.to_path_buf(), why: why.to_string() }
    }
}

impl Display for Unread {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display().to_string();
        write!(out, "{path}: {}", self.why.strip_prefix(&format!("{path}: ")).unwrap_or(&self.why))
    }
}

/// What a folder holds.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// Sorted. The folder itself may be among them.
    pub(super) dirs: Vec<PathBuf>,
    pub(super) unread: Vec<Unread>,
}

/// A folder that does not exist holds nothing.
pub(super) fn search(folder: &Path) -> Found {
    let mut found = Found::default();
    if folder.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return found;
    }
    // Hidden paths come last, so a directory that has another path is found by that.
    let mut waiting = BTreeSet::from([(false, folder.to_path_buf())]);
    let mut visited = HashSet::new();
    while let Some((is_hidden, path)) = waiting.pop_first() {
        match enter(&path, &mut visited) {
            Ok(None) => {}
            Ok(Some(_)) if is_hidden && is_data_dir(&path) => {
                found.unread.push(Unread::new(&path, "its path is hidden, as that of an unfinished copy is"));
            }
            Ok(Some(within)) => {
                waiting.extend(within.into_iter().map(|inner| (is_hidden || has_hidden_name(&inner), inner)));
                found.dirs.extend(is_data_dir(&path).then_some(path));
            }
            Err(error) => found.unread.push(Unread::new(&path, format!("it cannot be searched: {error}"))),
        }
    }
    found
}

/// The data directories in a folder and its subfolders, without the folder itself.
pub(super) fn data_dirs_in(folder: &Path) -> Vec<PathBuf> {
    search(folder).dirs.into_iter().filter(|dir| dir != folder).collect()
}

/// The entries of a folder that may be folders. None: it is no folder, or has been entered by another path.
fn enter(path: &Path, visited: &mut HashSet<(u64, u64)>) -> io::Result<Option<Vec<PathBuf>>> {
    let metadata = path.metadata()?;
    if !metadata.is_dir() || !visited.insert((metadata.dev(), metadata.ino())) {
        return Ok(None);
    }
    // Its files cannot be looked at without the permission that this needs.
    path.join(".").metadata()?;
    let mut within = Vec::new();
    for entry in path.read_dir()? {
        let entry = entry?;
        if !entry.file_type()?.is_file() {
            within.push(entry.path());
        }
    }
    Ok(Some(within))
}

fn has_hidden_name(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Any part of one counts. A folder `log` alone does not, because each disk has a /var/log.
fn is_data_dir(dir: &Path) -> bool {
    let mut in_log = dir.join("log").read_dir().into_iter().flatten().flatten();
    ["NODE", "EPOCH", "log/STORE"].iter().any(|name| dir.join(name).is_file())
        || in_log.any(|entry| entry.path().extension().is_some_and(|extension| extension == "seg"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn each_directory_is_found_once_and_what_may_hide_one_is_named() {
        let above = tempfile::tempdir().expect("a directory");
        let at = |path: &str| above.path().join(path);
        for file in [
            "salvage/a1/NODE",
            "salvage/a1/a2/NODE",
            "salvage/disk/var/log/messages",
            "salvage/disk/var/lib/tercet/old/b1/log/00000001.seg",
            "salvage/.partial/c1/NODE",
            "elsewhere/b2/NODE",
        ] {
            fs::create_dir_all(at(file).parent().expect("a folder")).expect("made");
            fs::write(at(file), "").expect("written");
        }
        for (link, target) in
            [("linked", "elsewhere"), ("loop", "salvage"), (".again", "salvage/a1"), ("unmounted", "gone")]
        {
            symlink(at(target), at("salvage").join(link)).expect("linked");
        }
        let Found { dirs, unread } = search(&at("salvage"));
        let within = |path| at("salvage").join(path);
        assert_eq!(dirs, ["a1", "a1/a2", "disk/var/lib/tercet/old/b1", "linked/b2"].map(within));
        assert_eq!(
            Vec::from_iter(unread.into_iter().map(|one| one.path)),
            ["unmounted", ".partial/c1"].map(within)
        );
        assert!(search(&at("gone")).unread.is_empty());
    }
}
