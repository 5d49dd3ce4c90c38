//! Finds the node directories in OLD, and keeps their nodes from starting.
//!
//! Invariants: files are opened for reading only, and none is created; all directories that are returned belong to one cluster.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use serde::Deserialize;
use tercet_datadir::identity::format::{self, Format, OLD_COMMIT};
use tercet_proto::text::shown;

use crate::error::{AtPath as _, MigrateError};

/// The longest name of a node.
const NAME_BYTES_MAX: usize = 32;

/// The file NODE.
#[derive(Debug, Deserialize)]
pub(crate) struct NodeFile {
    pub(crate) cluster_name: String,
    pub(crate) node_id: u64,
    pub(crate) node: String,
    pub(crate) incarnation: u64,
    pub(crate) cluster_id: Option<String>,
}

/// A node's directory.
#[derive(Debug)]
pub(crate) struct OldDir {
    pub(crate) path: PathBuf,
    /// Its name in OLD, for messages.
    pub(crate) label: String,
    pub(crate) owner: NodeFile,
    _lock: Option<File>,
}

/// The content of OLD.
#[derive(Debug)]
pub(crate) struct Found {
    /// At least one.
    pub(crate) dirs: Vec<OldDir>,
    /// About directories that were left out.
    pub(crate) warnings: Vec<String>,
}

/// Finds the node directories directly below `old`, whatever their names.
pub(crate) fn find(old: &Path) -> Result<Found, MigrateError> {
    let wrong = |why: &str| MigrateError::Arguments(format!("{}: {why}", old.display()));
    let entries = match std::fs::read_dir(old) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Err(wrong("there is no such folder"));
        }
        entries => entries.at(old)?,
    };
    if old.join("NODE").is_file() {
        return Err(wrong("this is one node's directory: name the folder that holds those of all nodes"));
    }
    let mut paths = entries.map(|entry| Ok(entry.at(old)?.path())).collect::<Result<Vec<_>, _>>()?;
    paths.sort_unstable();
    let mut found = Found { dirs: Vec::new(), warnings: Vec::new() };
    for path in paths.into_iter().filter(|path| path.join("NODE").exists() || path.join("log").is_dir()) {
        let label = shown(&path.file_name().unwrap_or_default().to_string_lossy()).into_owned();
        let lock = lock(&path)?;
        match owner(&path)? {
            Some(owner) => found.dirs.push(OldDir { path, label, owner, _lock: lock }),
            None => found.warnings.push(format!("{label} is left out: its file NODE is missing or damaged")),
        }
    }
    if found.dirs.is_empty() {
        let left_out: String = found.warnings.iter().map(|warning| format!("; {warning}")).collect();
        return Err(wrong(&format!("it holds no node directory of commit {OLD_COMMIT}{left_out}")));
    }
    ensure_one_cluster(&found.dirs)?;
    Ok(found)
}

/// A running node holds an exclusive lock on LOCK. A shared one needs no permission to write. None: a copy without that file.
fn lock(dir: &Path) -> Result<Option<File>, MigrateError> {
    let path = dir.join("LOCK");
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.at(&path)?,
    };
    match flock(&file, FlockOperation::NonBlockingLockShared) {
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let advice = "its node is still running (LOCK is held): stop all nodes first";
            Err(MigrateError::InUse { dir: dir.to_path_buf(), advice })
        }
        locked => locked.at(&path).map(|()| Some(file)),
    }
}

/// None: NODE is missing or damaged.
fn owner(dir: &Path) -> Result<Option<NodeFile>, MigrateError> {
    let path = dir.join("NODE");
    let text = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => String::from_utf8_lossy(&bytes.at(&path)?).into_owned(),
    };
    let other = |what: &str| {
        let dir = dir.display();
        MigrateError::Incomplete(format!(
            "{dir} {what}; only directories of commit {OLD_COMMIT} are migrated"
        ))
    };
    match format::of_node_file(&text) {
        Some(Format::Old) => Ok(toml::from_str(&text).ok().filter(|file: &NodeFile| is_name(&file.node))),
        Some(Format::Current) => Err(other("has today's format, and `tercet serve` opens it as it is")),
        Some(Format::Newer) => Err(other("has the format of a newer version")),
        None => Ok(None),
    }
}

/// Whether a topology can have given this name to a node. It becomes the name of a directory.
fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'))
}

fn ensure_one_cluster(dirs: &[OldDir]) -> Result<(), MigrateError> {
    let with_id = dirs.iter().find(|dir| dir.owner.cluster_id.is_some());
    let Some(first) = with_id.or(dirs.first()) else { return Ok(()) };
    let is_foreign = |dir: &&OldDir| {
        let id = &dir.owner.cluster_id;
        dir.owner.cluster_name != first.owner.cluster_name || id.is_some() && *id != first.owner.cluster_id
    };
    let Some(foreign) = dirs.iter().find(is_foreign) else { return Ok(()) };
    let describe = |dir: &OldDir| {
        let id = dir.owner.cluster_id.as_deref().unwrap_or("unknown");
        format!("{} is of cluster {:?} (id {})", dir.label, dir.owner.cluster_name, shown(id))
    };
    Err(MigrateError::Incomplete(format!(
        "the directories belong to different clusters: {}, {}; give those of one cluster only",
        describe(first),
        describe(foreign)
    )))
}
