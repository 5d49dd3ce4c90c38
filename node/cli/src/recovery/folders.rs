//! Finds the data directories in a folder, at any depth and behind symbolic links.
//!
//! Invariants: each directory is found once; whatever cannot be searched is named, because it may hold one. So is an archive or an image.

use std::collections::{BTreeSet, HashSet};
use std::fmt::{self, Display};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// The folder that is searched unless another is named. It alone may be missing or empty.
pub(super) const DEFAULT_FOLDER: &str = "salvage";
/// The extensions of archives and disk images. A bare `.gz` is not among them, because each disk has such files in /var/log.
const PACKED: [&str; 20] = [
    "tar", "tgz", "tbz", "tbz2", "txz", "tzst", "zip", "7z", "rar", "cpio", "squashfs", "img", "iso", "raw",
    "dd", "qcow2", "vmdk", "vdi", "vhd", "vhdx",
];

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

/// Searches a folder that somebody has given as a source.
pub(super) fn search(folder: &Path) -> Found {
    let mut found = Found::default();
    let is_default = folder == Path::new(DEFAULT_FOLDER);
    if is_default && folder.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return found;
    }
    // Hidden paths come last, so a directory that has another path is found by that.
    let mut waiting = BTreeSet::from([(false, folder.to_path_buf())]);
    let mut visited = HashSet::new();
    while let Some((is_hidden, path)) = waiting.pop_first() {
        let is_on_top = path == folder || path.parent() == Some(folder);
        match enter(&path, &mut visited, path == folder) {
            Ok(None) if found.dirs.iter().any(|dir| path.starts_with(dir)) => {}
            Ok(None) if is_packed(&path) || is_on_top && !is_hidden && is_binary(&path) => {
                found.unread.push(Unread::new(
                    &path,
                    "it may be an archive or a disk image: unpack or mount it, and move it away",
                ));
            }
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
    if !is_default && found.dirs.is_empty() && found.unread.is_empty() {
        found.unread.push(Unread::new(folder, "it holds no data directory"));
    }
    found
}

/// The data directories in a folder and its subfolders, without the folder itself.
pub(super) fn data_dirs_in(folder: &Path) -> Vec<PathBuf> {
    search(folder).dirs.into_iter().filter(|dir| dir != folder).collect()
}

/// The entries of a folder that may be folders or packed ones, or else `all`. None: it is no folder, or has been entered by another path.
fn enter(path: &Path, visited: &mut HashSet<(u64, u64)>, all: bool) -> io::Result<Option<Vec<PathBuf>>> {
    let metadata = path.metadata()?;
    if !metadata.is_dir() || !visited.insert((metadata.dev(), metadata.ino())) {
        return Ok(None);
    }
    // Its files cannot be looked at without the permission that this needs.
    path.join(".").metadata()?;
    let mut within = Vec::new();
    for entry in path.read_dir()? {
        let entry = entry?;
        if all || !entry.file_type()?.is_file() || has_packed_name(&entry.path()) {
            within.push(entry.path());
        }
    }
    Ok(Some(within))
}

/// Any extension counts, as in `a1.tar.gz.gpg` or `a1.zip.001`.
fn has_packed_name(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    name.split('.').skip(1).any(|extension| PACKED.contains(&extension))
}

fn is_packed(path: &Path) -> bool {
    has_packed_name(path) && !path.is_dir()
}

/// Whether it is a disk, or a file that is no text or cannot be read.
fn is_binary(path: &Path) -> bool {
    let mut head = Vec::new();
    path.metadata().is_ok_and(|metadata| metadata.file_type().is_block_device())
        || path.is_file()
            && (File::open(path).and_then(|file| file.take(4_096).read_to_end(&mut head)).is_err()
                || head.contains(&0))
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
            "salvage/a1/own.tar",
            "salvage/disk/var/log/messages.1.gz",
            "salvage/disk/home/b2.TAR.gz.gpg",
            "salvage/notes.txt",
        ] {
            fs::create_dir_all(at(file).parent().expect("a folder")).expect("made");
            fs::write(at(file), "").expect("written");
        }
        fs::write(at("salvage/sdb"), [0; 8]).expect("written");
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
            ["disk/home/b2.TAR.gz.gpg", "sdb", "unmounted", ".partial/c1"].map(within)
        );
        for named in ["gone", "salvage/sdb", "salvage/notes.txt", "salvage/disk/var/log"].map(at) {
            assert_eq!(Vec::from_iter(search(&named).unread.into_iter().map(|one| one.path)), [named]);
        }
        assert!(search(Path::new(DEFAULT_FOLDER)).unread.is_empty());
    }
}
