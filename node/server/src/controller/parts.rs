//! Stops a node when a part of its data directory is removed, renamed or replaced under it.
//!
//! The node would go on with its open files, and count as a copy that no start finds again. The log checks its newest segment itself,
//! before it reports a write as durable. Single units and tables are not watched here, because the node repairs them.
//!
//! Invariants: a part is watched from the moment when it is first seen; it has to be amiss in two looks in a row, because the node
//! exchanges some files in two steps; an error that says nothing about the name, such as a lack of rights or descriptors, is no loss.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::node::Node;

const INTERVAL: Duration = Duration::from_millis(400);

/// Folders that stay the same while the node runs. The first is the data directory.
const FOLDERS: [&str; 5] = ["", "log", "archive", "index", "index/metadata"];
/// The folder of the index's rows. Its files stay the same, too.
const SLABS: &str = "index/slabs";
/// Files that the node or a command may replace, but never removes.
const NOTES: [&str; 6] = ["NODE", "EPOCH", "KEY", "TOPOLOGY", "log/STORE", "archive/OWNER"];
/// Stands for the index's log, whose number changes.
const INDEX_LOG: &str = "index/metadata/log_*";

/// Watches the data directory until a part is lost or the future is dropped.
pub(super) async fn watch(node: Arc<Node>) {
    let mut parts = Parts::new(node.identity.dir());
    loop {
        let log = node.log().clone();
        let looking = tokio::task::spawn_blocking(move || {
            // A log that fails stops the node.
            log.check_files();
            (parts.look(), parts)
        });
        let Ok((loss, returned)) = looking.await else { return };
        if let Some(loss) = loss {
            return node.fail(loss);
        }
        parts = returned;
        tokio::time::sleep(INTERVAL).await;
    }
}

struct Parts {
    dir: PathBuf,
    /// Each part that was seen, with its inode if that must not change.
    seen: BTreeMap<PathBuf, Option<u64>>,
    /// The folders stay open, because the number of a freed inode is given to the next new one.
    held: Vec<File>,
    /// The parts that were amiss at the last look.
    amiss: BTreeSet<PathBuf>,
}

impl Parts {
    fn new(dir: &Path) -> Self {
        Self { dir: dir.to_path_buf(), seen: BTreeMap::new(), held: Vec::new(), amiss: BTreeSet::new() }
    }

    /// Says which part is lost, if one is.
    fn look(&mut self) -> Option<String> {
        self.learn();
        let before = std::mem::take(&mut self.amiss);
        for (part, inode) in &self.seen {
            let Some(what) = self.fate(part, *inode) else { continue };
            if before.contains(part) {
                let path = self.dir.join(part);
                return Some(format!(
                    "{} was {what} while it was in use: put it back, or replace the node",
                    path.display()
                ));
            }
            self.amiss.insert(part.clone());
        }
        None
    }

    fn learn(&mut self) {
        for folder in FOLDERS.map(PathBuf::from) {
            if !self.seen.contains_key(&folder)
                && let Ok(held) = File::open(self.dir.join(&folder))
                && let Ok(found) = held.metadata()
            {
                self.seen.insert(folder, Some(found.ino()));
                self.held.push(held);
            }
        }
        if !self.seen.contains_key(Path::new(INDEX_LOG)) && self.has_index_log() == Some(true) {
            self.seen.insert(INDEX_LOG.into(), None);
            for slab in fs::read_dir(self.dir.join(SLABS)).into_iter().flatten().flatten() {
                let inode = slab.metadata().ok().map(|found| found.ino());
                self.seen.insert(Path::new(SLABS).join(slab.file_name()), inode);
            }
        }
        for note in NOTES.into_iter().filter(|note| self.dir.join(note).exists()) {
            self.seen.insert(note.into(), None);
        }
    }

    /// None: the folder cannot be listed.
    fn has_index_log(&self) -> Option<bool> {
        let files = fs::read_dir(self.dir.join(INDEX_LOG).parent()?).ok()?;
        Some(files.flatten().any(|file| file.file_name().as_encoded_bytes().starts_with(b"log_")))
    }

    /// What has happened to a part. None: nothing, as far as can be told.
    fn fate(&self, part: &Path, inode: Option<u64>) -> Option<&'static str> {
        const GONE: &str = "removed or renamed";
        if part == Path::new(INDEX_LOG) {
            return (self.has_index_log() == Some(false)).then_some(GONE);
        }
        match fs::metadata(self.dir.join(part)) {
            Ok(found) => inode.is_some_and(|inode| inode != found.ino()).then_some("replaced"),
            Err(error) => {
                matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory).then_some(GONE)
            }
        }
    }
}
