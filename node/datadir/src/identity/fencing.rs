//! The folder `fencing` of a data directory: what a node needs until the nodes that a takeover has given up are fenced.
//!
//! | file | content |
//! |---|---|
//! | `unfenced` | the ids of those nodes, one a line |
//! | `certs-SERIAL/` | this node's certificates at the takeover. Those nodes trust no authority that is made later. |
//!
//! Invariants: the folder only serves the alarm and the fencing, so a node runs without it; no copy of a key is left once all are fenced.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tercet_proto::tls::{CERT, CLIENT_CA, Certs, KEY, NODE_CA};
use tercet_storage::files;

use crate::data_dir::exchange;

const FOLDER: &str = "fencing";
const UNFENCED: &str = "unfenced";
const CERTS_PREFIX: &str = "certs-";

/// The folder's content.
#[derive(Debug)]
pub(super) struct Fencing {
    dir: PathBuf,
    /// Held during a change, and taken first. The other locks never wait for the disk.
    changing: Mutex<()>,
    unfenced: Mutex<Option<BTreeSet<u64>>>,
    certs: Mutex<Vec<Arc<Certs>>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn certs_folders(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(CERTS_PREFIX))
        .map(|entry| entry.path())
}

impl Fencing {
    /// Reads the folder. What cannot be read counts as absent.
    pub(super) fn open(data_dir: &Path) -> Self {
        let dir = data_dir.join(FOLDER);
        let text = files::read(&dir.join(UNFENCED)).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let unfenced = text.and_then(|text| text.lines().map(|line| line.parse().ok()).collect());
        let certs = certs_folders(&dir).filter_map(|folder| Certs::open(&folder).ok()).collect();
        Self { dir, changing: Mutex::default(), unfenced: Mutex::new(unfenced), certs: Mutex::new(certs) }
    }

    pub(super) fn unfenced(&self) -> Option<BTreeSet<u64>> {
        locked(&self.unfenced).clone()
    }

    /// The certificates that were kept, unless they are the ones in use.
    pub(super) fn former_certs(&self, present: &Certs) -> Vec<Arc<Certs>> {
        let present = present.current();
        let differs = |kept: &&Arc<Certs>| {
            let kept = kept.current();
            kept.subject.serial != present.subject.serial || kept.authorities != present.authorities
        };
        locked(&self.certs).iter().filter(differs).cloned().collect()
    }

    /// Changes the set. Keeps `certs` when it grows, and deletes all kept ones when it is empty.
    pub(super) fn change(&self, change: &dyn Fn(&mut Option<BTreeSet<u64>>), certs: Option<&Certs>) {
        let _one_at_a_time = locked(&self.changing);
        let before = self.unfenced();
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return;
        }
        locked(&self.unfenced).clone_from(&after);
        let grows =
            after.iter().flatten().any(|id| before.as_ref().is_none_or(|before| !before.contains(id)));
        if let Err(error) = self.store(after.as_ref(), certs.filter(|_| grows)) {
            tracing::warn!(dir = %self.dir.display(), %error, "which nodes are not fenced yet is known only until the next start");
        }
    }

    fn store(&self, unfenced: Option<&BTreeSet<u64>>, certs: Option<&Certs>) -> io::Result<()> {
        if unfenced.is_none_or(BTreeSet::is_empty) {
            locked(&self.certs).clear();
            certs_folders(&self.dir).try_for_each(std::fs::remove_dir_all)?;
        }
        let Some(unfenced) = unfenced else { return std::fs::remove_dir_all(&self.dir) };
        files::make_dir(&self.dir)?;
        let text: String = unfenced.iter().map(|id| format!("{id}\n")).collect();
        exchange(&self.dir, UNFENCED, text.as_bytes())?;
        certs.map_or(Ok(()), |certs| self.keep(certs))
    }

    fn keep(&self, certs: &Certs) -> io::Result<()> {
        let folder = self.dir.join(format!("{CERTS_PREFIX}{}", certs.current().subject.serial));
        if locked(&self.certs).iter().any(|kept| kept.dir() == folder) {
            return Ok(());
        }
        files::make_dir(&folder)?;
        for name in [CERT, KEY, NODE_CA, CLIENT_CA] {
            files::replace(&folder.join(name), &folder.join("new"), &std::fs::read(certs.dir().join(name))?)?;
        }
        let kept = Certs::open(&folder).map_err(io::Error::other)?;
        locked(&self.certs).push(kept);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An empty set says that all are fenced. A missing or damaged file must not say that.
    #[test]
    fn the_set_outlasts_a_restart_and_is_never_guessed() {
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(Fencing::open(dir.path()).unfenced(), None);
        for set in [Some([1, 4].into()), None, Some(BTreeSet::new())] {
            Fencing::open(dir.path()).change(&|known| known.clone_from(&set), None);
            assert_eq!(Fencing::open(dir.path()).unfenced(), set);
        }
        std::fs::write(dir.path().join(FOLDER).join(UNFENCED), "1\n\0\0").expect("written");
        assert_eq!(Fencing::open(dir.path()).unfenced(), None);
    }
}
