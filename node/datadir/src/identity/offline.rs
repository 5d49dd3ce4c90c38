//! Reads and changes a data directory while its node does not run.
//!
//! Invariants: a directory that a node uses is never changed; nothing in a directory is deleted.

use std::fs::File;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FlockOperation, OFlags, RenameFlags, flock, renameat_with};
use tercet_base::durable::{self, Access};
use tercet_proto::topology::Topology;
use tercet_storage::RecoveryReport;

use super::file::{self, NodeFile};
use super::parts::{FoundLog, GoesOn, Noted, judge_log};
use super::{IdentityError, of_file};
use crate::epoch;

/// Reads the owner of a directory from NODE, without opening the directory.
pub(super) fn read_apart(dir: &Path) -> Result<NodeFile, IdentityError> {
    let io = |source| IdentityError::Io { dir: dir.to_path_buf(), source };
    super::format::check(dir)?;
    let text = std::fs::read_to_string(dir.join(file::NAME)).map_err(|error| io(of_file("NODE", &error)))?;
    NodeFile::parse(&text).map_err(|why| io(std::io::Error::other(why)))
}

/// The state of a data directory's node in its epoch, read offline.
///
/// # Errors
/// The directory belongs to no node, or its file EPOCH is missing or damaged.
pub fn epoch_of(dir: &Path) -> Result<epoch::State, IdentityError> {
    let node = read_apart(dir)?;
    let damaged = |why| IdentityError::Damaged { dir: dir.to_path_buf(), node: node.node.clone(), why };
    let found = epoch::read(dir, node.node_id, node.incarnation).map_err(damaged)?;
    found.ok_or_else(|| damaged("its file EPOCH is missing".into()))
}

/// The cluster and the epoch of a data directory, which may be in use. The cluster's id is in hex, and empty if the node has never known it.
///
/// # Errors
/// As [`epoch_of`].
pub fn cluster_and_epoch_of(dir: &Path) -> Result<(String, epoch::Epoch), IdentityError> {
    Ok((read_apart(dir)?.cluster_id.unwrap_or_default(), epoch_of(dir)?.epoch))
}

/// Checks that NODE names a node of this topology, and describes the log that was found beside it.
///
/// # Errors
/// Why a start would refuse the directory.
pub fn check_node_file(dir: &Path, topology: &Topology, log: FoundLog) -> Result<(), String> {
    let file = read_apart(dir).map_err(|error| error.to_string())?;
    if file.cluster_name != topology.cluster.name
        || topology.node(&file.node).is_none_or(|node| node.id != file.node_id)
    {
        return Err(format!("its file NODE names node {} of cluster {}", file.node_id, file.cluster_name));
    }
    judge_log(Noted { store: file.store(), starts: file.starts, batch: file.batch }, Some(log)).map(drop)
}

/// Restores a lost or damaged EPOCH.
///
/// # Errors
/// The directory belongs to no node or is in use, or its EPOCH is intact.
pub fn restore_epoch(dir: &Path, state: &epoch::State) -> Result<(), IdentityError> {
    let io = |source| IdentityError::Io { dir: dir.to_path_buf(), source };
    let node = read_apart(dir)?;
    let _lock = lock(dir)?;
    if epoch_of(dir).is_ok() {
        return Err(io(std::io::Error::other("its file EPOCH is whole: there is nothing to restore")));
    }
    let certified = state.record.as_ref().map(|record| crate::data_dir::hex(&record.cluster_id));
    if let Some((own, certified)) = node.cluster_id.zip(certified).filter(|(own, certified)| own != certified)
    {
        let why = format!("it is of cluster {own}, and the certificate of cluster {certified}");
        return Err(io(std::io::Error::other(why)));
    }
    epoch::write(dir, node.node_id, node.incarnation, state).map_err(|error| io(of_file("EPOCH", &error)))
}

/// Keeps a directory from being opened by a node for as long as the result exists.
fn lock(dir: &Path) -> Result<File, IdentityError> {
    let itself = File::open(dir).map_err(|source| IdentityError::Io { dir: dir.to_path_buf(), source })?;
    flock(&itself, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| IdentityError::InUse { dir: dir.to_path_buf() })?;
    Ok(itself)
}

/// The data directory of a node that does not run. No node can start from it while this exists.
#[derive(Debug)]
pub struct Resting {
    /// The node's id.
    pub node_id: u64,
    /// The node's name.
    pub node: String,
    /// The directory's number.
    pub incarnation: u64,
    /// The cluster's id in hex; empty if the node has never known it.
    pub cluster_id: String,
    /// The node's state in its epoch.
    pub epoch: epoch::State,
    noted: Noted,
    _lock: File,
}

impl Resting {
    /// Looks at a directory without changing it.
    ///
    /// # Errors
    /// The directory belongs to no node or is in use, or its file EPOCH is missing or damaged.
    pub fn find(dir: &Path) -> Result<Self, IdentityError> {
        let (lock, node, epoch) = (lock(dir)?, read_apart(dir)?, epoch_of(dir)?);
        let noted = Noted { store: node.store(), starts: node.starts, batch: node.batch };
        let NodeFile { node_id, node, incarnation, cluster_id, .. } = node;
        let cluster_id = cluster_id.unwrap_or_default();
        Ok(Self { node_id, node, incarnation, cluster_id, epoch, noted, _lock: lock })
    }

    /// Whether a log is the one that NODE describes, and reaches as far. NODE lags by a few seconds unless the node was stopped.
    #[must_use]
    pub fn fits_log(&self, found: &RecoveryReport) -> bool {
        judge_log(self.noted, Some(FoundLog::of(found))) == Ok(GoesOn::Whole)
    }

    /// Fences the directory, and notes in NODE how far its log is durable, so that a copy which is cut short shows that.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn fence(&mut self, dir: &Path, takeover: &epoch::Record, batch: u64) -> Result<(), IdentityError> {
        let failed =
            |name, error| IdentityError::Io { dir: dir.to_path_buf(), source: of_file(name, &error) };
        if let Some(fenced) = self.epoch.fence(takeover) {
            epoch::write(dir, self.node_id, self.incarnation, &fenced)
                .map_err(|error| failed("EPOCH", error))?;
            self.epoch = fenced;
        }
        if batch > self.noted.batch {
            let mut file = read_apart(dir)?;
            file.batch = batch;
            file.write(dir).map_err(|error| failed("NODE", error))?;
        }
        Ok(())
    }
}

/// The path beside a directory whose name has this ending, too.
fn beside(dir: &Path, ending: &str) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_os_string();
    name.push(ending);
    dir.with_file_name(name)
}

/// The directory that changes places with this one.
const JOINING: &str = ".joining";

/// Gives the old directory its name, which includes the epoch. Returns its path.
fn keep(dir: &Path, old: &Path, epoch: u64) -> std::io::Result<PathBuf> {
    let named = |number: u32| {
        let more = if number == 1 { String::new() } else { format!("-{number}") };
        beside(dir, &format!(".epoch-{epoch}{more}"))
    };
    let kept = (1..1_000).map(named).find(|path| !path.exists());
    let kept = kept.ok_or_else(|| std::io::Error::other("too many old directories lie beside it"))?;
    durable::rename(old, &kept)?;
    Ok(kept)
}

/// Whether a directory of this epoch has a name that [`set_aside`] gives it.
#[must_use]
pub fn is_set_aside(dir: &Path, epoch: u64) -> bool {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_path_buf());
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let numbers = name.rsplit_once(".epoch-").and_then(|(_, numbers)| numbers.split('-').next());
    name.ends_with(JOINING) || numbers.is_some_and(|number| number.parse() == Ok(epoch))
}

/// Finishes a [`set_aside`] that was interrupted after the two directories had changed places. Returns where the old one is kept. None: there was
/// nothing to finish.
///
/// # Errors
/// The old directory cannot be read or renamed.
pub fn finish_set_aside(dir: &Path) -> Result<Option<PathBuf>, IdentityError> {
    let io = |source| IdentityError::Io { dir: dir.to_path_buf(), source };
    let dir = dir.canonicalize().map_err(io)?;
    let old = beside(&dir, JOINING);
    if !old.join(file::NAME).exists() {
        return Ok(None);
    }
    let epoch = epoch_of(&old)?.epoch.number;
    keep(&dir, &old, epoch).map(Some).map_err(io)
}

/// Makes a directory with the owner of `model`: the command may be run by root, and the node by its own user.
fn make_like(dir: &Path, model: &Path) -> std::io::Result<()> {
    durable::make_dirs(dir, Access::Own)?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW;
    let made = File::options().read(true).custom_flags(flags.bits().cast_signed()).open(dir)?;
    let (old, new) = (model.metadata()?, made.metadata()?);
    if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
        fchown(&made, Some(old.uid()), Some(old.gid()))?;
    }
    made.sync_all()
}

/// Puts an empty directory in the place of this one, in one step. The old one is kept beside it, under a name with the epoch. Returns its path.
///
/// # Errors
/// The file system cannot do that; a mount point has no place beside it. The directory is still there.
pub fn set_aside(dir: &Path, epoch: u64) -> Result<PathBuf, IdentityError> {
    let io = |source| IdentityError::Io { dir: dir.to_path_buf(), source };
    let dir = dir.canonicalize().map_err(io)?;
    finish_set_aside(&dir)?;
    let empty = beside(&dir, JOINING);
    make_like(&empty, &dir).map_err(io)?;
    renameat_with(CWD, &empty, CWD, &dir, RenameFlags::EXCHANGE).map_err(|error| {
        io(std::io::Error::other(format!(
            "it cannot change places with an empty one ({error}); a mount point cannot: use a directory in it"
        )))
    })?;
    keep(&dir, &empty, epoch).map_err(io)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_directory_is_kept_whole_each_time() {
        let above = tempfile::tempdir().expect("a directory");
        let dir = above.path().join("a1");
        for name in ["a1.epoch-1", "a1.epoch-1-2"] {
            std::fs::create_dir_all(dir.join("log")).expect("made");
            std::fs::write(dir.join("log/1"), name).expect("written");
            assert_eq!(set_aside(&dir, 1).expect("set aside").file_name().expect("a name"), name);
            let kept = above.path().join(name);
            assert!(is_set_aside(&kept, 1) && !is_set_aside(&kept, 2) && !is_set_aside(&dir, 1), "{name}");
            assert_eq!(std::fs::read_dir(&dir).expect("there").count(), 0, "the new one is empty");
            assert_eq!(std::fs::read_to_string(kept.join("log/1")).expect("kept"), name);
        }
        assert_eq!(std::fs::read_dir(above.path()).expect("there").count(), 3, "nothing else is left");
    }

    /// Regression: the command died after the directories had changed places. Repeated, it said that all was done; the old directory stayed under a
    /// name that nobody knew, and the next `rejoin` would have put it in the place of the new one.
    #[test]
    fn an_old_directory_gets_its_name_also_after_a_crash() {
        let above = tempfile::tempdir().expect("a directory");
        let (dir, old) = (above.path().join("a1"), above.path().join("a1.joining"));
        for path in [&dir, &old] {
            std::fs::create_dir(path).expect("made");
        }
        assert!(finish_set_aside(&dir).expect("looked").is_none(), "it died before they changed places");
        let store = tercet_storage::StoreId([1; 16]);
        NodeFile::new("tercet", 1, "a1", 7, store).write(&old).expect("written");
        epoch::write(&old, 1, 7, &epoch::State::FIRST).expect("written");
        let kept = set_aside(&dir, 2).expect("set aside");
        assert_eq!(kept.file_name().expect("a name"), "a1.epoch-2");
        assert!(above.path().join("a1.epoch-1").join(file::NAME).exists());
        assert_eq!(std::fs::read_dir(&dir).expect("there").count(), 0, "the new one is empty");
        assert!(finish_set_aside(&dir).expect("looked").is_none(), "nothing is left to do");
    }
}
