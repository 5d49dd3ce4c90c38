//! The identity of a node: the files NODE and EPOCH of its data directory, and the headers of its peer messages.
//!
//! Invariants: a data directory belongs to one node of one cluster and is opened by one process; the incarnation and the log's id
//! are created with the directory and never change; the cluster id is written once, when the node first learns it; a directory with
//! a part that is missing, older than the others or from another directory is refused before anything in it is changed ([`parts`]).
//!
//! | file | purpose |
//! |---|---|
//! | `error` | the reasons for refusing a directory |
//! | `fencing` | the nodes that a takeover has given up, and the certificates to reach them with |
//! | `file` | the file NODE, byte for byte |
//! | `format` | recognises directories of an older or a newer format |
//! | `key` | the file KEY of an encrypted directory |
//! | `migrated` | the file MIGRATED |
//! | `history` | the node's epoch, and whether messages of other epochs count |
//! | `offline` | reads and changes a directory while its node does not run |
//! | `old_directory` | hands out the files of a directory that a takeover has left behind |
//! | `older_peers` | refuses the messages of nodes that run at an older level |
//! | `parts` | checks that NODE, log, index and proofs belong together |
//! | `processes` | decides which process speaks for a node id after a directory was copied |

mod error;
mod fencing;
mod file;
pub mod format;
mod history;
pub mod key;
pub mod migrated;
mod offline;
pub mod old_directory;
mod older_peers;
pub mod parts;
pub mod processes;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use tercet_proto::tls::Certs;
use tercet_proto::v1;
use tercet_storage::cipher::{Key, WrappingKeys};
use tercet_storage::{StoreId, files};

pub use self::error::IdentityError;
use self::fencing::Fencing;
use self::file::NodeFile;
pub use self::offline::check_node_file;
pub use self::offline::{
    Resting, cluster_and_epoch_of, epoch_of, finish_set_aside, is_set_aside, restore_epoch, set_aside,
};
use self::older_peers::OlderPeers;
use self::parts::{FoundLog, GoesOn, Noted, Traces, judge_log, judge_without_node};
use self::processes::{Process, Processes};
use crate::epoch;
use crate::level;

/// The version in the headers of peer messages until the cluster's level is raised.
pub const PROTOCOL_VERSION: u32 = level::OLDEST as u32;

/// Random values for a directory that is created now.
#[derive(Clone, Copy, Debug)]
pub struct Drawn {
    /// Its number.
    pub incarnation: u64,
    /// The id of its log.
    pub store: StoreId,
    /// The number of this process, which is new at every start.
    pub nonce: u64,
}

/// Adds the file's name to an error.
fn of_file(name: &str, error: &std::io::Error) -> std::io::Error {
    std::io::Error::new(error.kind(), format!("{name}: {error}"))
}

/// The identity of a running node. Holds the locks of the data directory.
#[derive(Debug)]
pub struct Identity {
    dir: PathBuf,
    file: RwLock<NodeFile>,
    /// The header of this process' messages, without the receiver and the group.
    base: RwLock<v1::Header>,
    processes: Processes,
    /// None: this node speaks without TLS.
    certs: Option<Arc<Certs>>,
    key: Option<Key>,
    epoch: RwLock<epoch::State>,
    fencing: Fencing,
    /// Held while NODE or EPOCH is written. A separate lock, because every message reads `file`, which must not wait for a stalled
    /// disk.
    writing: Mutex<()>,
    /// The nodes that run at an older level.
    pub older_peers: OlderPeers,
    _locks: [std::fs::File; 2],
}

/// How far a term may be ahead of the receiver's own term. A takeover adds 1,000.
const TERM_JUMP_MAX: u64 = 1_000_000;
/// No valid term is this large: one near the maximum would end all elections.
const TERM_LIMIT: u64 = 1 << 62;
/// The default lease: if a process has not been heard for this long, another process may take its place.
const LEASE: Duration = Duration::from_millis(500);

/// Checks that a term in a message is plausible for a node that has voted in `own` (0: in none yet).
///
/// # Errors
/// Why it is not plausible.
pub fn judge_term(own: u64, named: u64) -> Result<(), String> {
    if named >= TERM_LIMIT {
        return Err(format!("term {named} is beyond any that can be"));
    }
    if own > 0 && named > own.saturating_add(TERM_JUMP_MAX) {
        return Err(format!("term {named} is too far beyond this node's, {own}"));
    }
    Ok(())
}

impl Identity {
    /// Opens a data directory, or creates one with the random values in `drawn`.
    ///
    /// # Errors
    /// The directory is another node's, is in use, cannot be written, or a part of it is missing.
    pub fn open(
        dir: &Path,
        cluster_name: &str,
        node_id: u64,
        node: &str,
        drawn: Drawn,
    ) -> Result<Self, IdentityError> {
        Self::open_keyed(dir, cluster_name, node_id, node, drawn, &WrappingKeys::default())
    }

    /// Like [`Identity::open`]. With `keys`, the directory is an encrypted one.
    pub fn open_keyed(
        dir: &Path,
        cluster_name: &str,
        node_id: u64,
        node: &str,
        drawn: Drawn,
        keys: &WrappingKeys,
    ) -> Result<Self, IdentityError> {
        let io = |source| IdentityError::Io { dir: dir.to_path_buf(), source };
        let damaged = |why| IdentityError::Damaged { dir: dir.to_path_buf(), node: node.into(), why };
        format::check(dir)?;
        files::make_dir(dir).map_err(io)?;
        let lock = files::open_or_make(&dir.join("LOCK")).map_err(|error| io(of_file("LOCK", &error)))?;
        // The directory itself is locked, too: if LOCK alone were locked and deleted, a second process could write to the log.
        let itself = std::fs::File::open(dir).map_err(io)?;
        for held in [&lock, &itself] {
            flock(held, FlockOperation::NonBlockingLockExclusive)
                .map_err(|_| IdentityError::InUse { dir: dir.to_path_buf() })?;
        }
        let (traces, mut key) = (Traces::look(dir).map_err(io)?, key::unlock_for_start(dir, keys)?);
        let file = match std::fs::read(dir.join(file::NAME)) {
            Ok(text) => {
                let text = String::from_utf8_lossy(&text);
                let file = NodeFile::parse(&text).map_err(damaged)?;
                Self::check(dir, &file, cluster_name, node_id, node)?;
                if file.starts > 0 && !traces.log {
                    return Err(damaged("its log is missing: there is no directory log".into()));
                }
                file
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                judge_without_node(traces).map_err(damaged)?;
                key = key.map_or_else(|| key::make(dir, keys), |key| Ok(Some(key)))?;
                let mut file = NodeFile::new(cluster_name, node_id, node, drawn.incarnation, drawn.store);
                file.key = key.as_ref().map(|key| key.id().to_string());
                file.write(dir).map_err(io)?;
                file
            }
            Err(error) => return Err(io(of_file("NODE", &error))),
        };
        let epoch = history::open(dir, &file).map_err(damaged)?;
        let base = v1::Header {
            protocol_version: PROTOCOL_VERSION,
            cluster_id: file.cluster_id.clone().unwrap_or_default().into_bytes().into(),
            epoch: epoch.epoch.number,
            epoch_id: epoch.epoch.id_on_the_wire(),
            from_node: file.node_id,
            incarnation: file.incarnation,
            cluster_name: file.cluster_name.clone(),
            start: file.starts,
            nonce: drawn.nonce.max(1),
            ..v1::Header::default()
        };
        Ok(Self {
            dir: dir.to_path_buf(),
            file: RwLock::new(file),
            base: RwLock::new(base),
            epoch: RwLock::new(epoch),
            fencing: Fencing::open(dir),
            writing: Mutex::new(()),
            processes: Processes::new(LEASE),
            certs: None,
            key,
            older_peers: OlderPeers::default(),
            _locks: [lock, itself],
        })
    }

    /// Sets how long a process of another node counts as running after it was heard.
    #[must_use]
    pub fn with_lease(self, lease: Duration) -> Self {
        Self { processes: Processes::new(lease), ..self }
    }

    /// Lets the node speak TLS with these certificates, and nothing else.
    #[must_use]
    pub fn with_certs(self, certs: Option<Arc<Certs>>) -> Self {
        Self { certs, ..self }
    }

    /// The node's certificates. None: it speaks without TLS.
    #[must_use]
    pub const fn certs(&self) -> Option<&Arc<Certs>> {
        self.certs.as_ref()
    }

    fn check(
        dir: &Path,
        file: &NodeFile,
        cluster_name: &str,
        node_id: u64,
        node: &str,
    ) -> Result<(), IdentityError> {
        if file.cluster_name != cluster_name || file.node_id != node_id || file.node != node {
            return Err(IdentityError::Foreign {
                dir: dir.to_path_buf(),
                found: format!("{} (id {})", file.node, file.node_id),
                found_cluster: file.cluster_name.clone(),
                wanted: format!("{node} (id {node_id})"),
                wanted_cluster: cluster_name.into(),
            });
        }
        Ok(())
    }

    /// The error for a part that does not match NODE.
    #[must_use]
    pub fn damaged(&self, why: String) -> IdentityError {
        IdentityError::Damaged { dir: self.dir.clone(), node: self.read(|file| file.node.clone()), why }
    }

    /// What NODE states about the log.
    #[must_use]
    pub fn noted(&self) -> Noted {
        self.read(|file| Noted { store: file.store(), starts: file.starts, batch: file.batch })
    }

    /// Checks that the log that recovery has found belongs to this directory and has lost nothing. Call this before anything in the
    /// log is changed.
    ///
    /// # Errors
    /// Why the log must not be used.
    pub fn vet_log(&self, found: Option<FoundLog>) -> Result<(), String> {
        match judge_log(self.noted(), found)? {
            GoesOn::Whole => Ok(()),
            // Written before recovery reuses the batch numbers: after a crash, the log must not end before the batch that NODE
            // states.
            GoesOn::Shortened(batch) => {
                self.change(|file| file.batch = batch).map_err(|error| format!("its file NODE: {error}"))
            }
        }
    }

    /// Counts a start, after all parts were found to belong together. The log is durable through `batch`. Until this returns, the
    /// node must not send any message.
    ///
    /// # Errors
    /// NODE cannot be written.
    pub fn begin(&self, batch: u64) -> Result<(), IdentityError> {
        let begun = self.change(|file| (file.starts, file.batch) = (file.starts.saturating_add(1), batch));
        begun.map_err(|source| IdentityError::Io { dir: self.dir.clone(), source })?;
        let start = self.read(|file| file.starts);
        self.rebase(|base| base.start = start);
        Ok(())
    }

    /// Records that the log is durable through `batch`. Does nothing if that is known already.
    ///
    /// # Errors
    /// NODE cannot be written. Its old content is still true.
    pub fn note_batch(&self, batch: u64) -> std::io::Result<()> {
        if batch <= self.read(|file| file.batch) {
            return Ok(());
        }
        self.change(|file| file.batch = batch)
    }

    /// Names another log, which is about to take the place of the former one, and its last durable batch.
    ///
    /// # Errors
    /// NODE cannot be written, and still names the former log.
    pub fn replace_log(&self, store: StoreId, batch: u64) -> std::io::Result<()> {
        self.change(|file| file.replace_log(store, batch))
    }

    fn change(&self, change: impl FnOnce(&mut NodeFile)) -> std::io::Result<()> {
        let _one_at_a_time = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changed = self.read(NodeFile::clone);
        change(&mut changed);
        changed.write(&self.dir)?;
        *self.file.write().unwrap_or_else(PoisonError::into_inner) = changed;
        Ok(())
    }

    fn read<T>(&self, get: impl FnOnce(&NodeFile) -> T) -> T {
        get(&self.file.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The data directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.read(|file| file.node_id)
    }

    /// The number of this data directory.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.read(|file| file.incarnation)
    }

    /// The cluster's id in hex; empty until it is known.
    #[must_use]
    pub fn cluster_id(&self) -> String {
        self.read(|file| file.cluster_id.clone()).unwrap_or_default()
    }

    /// Stores the cluster's id, once.
    ///
    /// # Errors
    /// Another id is stored already, or the file cannot be written.
    pub fn learn_cluster_id(&self, cluster_id: &str) -> Result<(), IdentityError> {
        match self.read(|file| file.cluster_id.clone()) {
            Some(known) if known == cluster_id => Ok(()),
            Some(known) => {
                Err(self.damaged(format!("it belongs to cluster {known}, but the log says {cluster_id}")))
            }
            None => {
                let heard = self.based(|base| base.cluster_id.clone());
                if !heard.is_empty() && heard != cluster_id.as_bytes() {
                    let heard = String::from_utf8_lossy(&heard).into_owned();
                    return Err(self
                        .damaged(format!("the others are cluster {heard}, but the log says {cluster_id}")));
                }
                self.change(|file| file.cluster_id = Some(cluster_id.into()))
                    .map_err(|source| IdentityError::Io { dir: self.dir.clone(), source })?;
                self.hear_cluster_id(cluster_id.as_bytes());
                Ok(())
            }
        }
    }

    /// Takes over the cluster's id from a message of another node. Own messages use it until the log confirms it.
    fn hear_cluster_id(&self, heard: &[u8]) {
        if !heard.is_empty() && self.based(|base| base.cluster_id.is_empty()) {
            let heard = heard.to_vec();
            self.rebase(|base| base.cluster_id = heard.into());
        }
    }

    /// The cluster was raised to this level. Own messages state it from now on.
    pub fn raise_level(&self, level: u16) {
        self.rebase(|base| base.protocol_version = base.protocol_version.max(level.into()));
    }

    /// The cluster's level, as far as this node knows.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.based(|base| base.protocol_version)
    }

    fn based<T>(&self, get: impl FnOnce(&v1::Header) -> T) -> T {
        get(&self.base.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn rebase(&self, change: impl FnOnce(&mut v1::Header)) {
        change(&mut self.base.write().unwrap_or_else(PoisonError::into_inner));
    }

    /// This process.
    #[must_use]
    pub fn process(&self) -> Process {
        self.based(Process::of)
    }

    /// The processes of the other nodes that were heard.
    #[must_use]
    pub fn processes(&self) -> &Processes {
        &self.processes
    }

    /// The header of a message to `to_node` about `group`.
    #[must_use]
    pub fn header(&self, to_node: u64, group: u32) -> v1::Header {
        v1::Header { to_node, group, ..self.based(v1::Header::clone) }
    }

    /// The header of an answer to `to_node` about `group`. It omits the cluster's name, which the caller has already sent.
    #[must_use]
    pub fn answer_header(&self, to_node: u64, group: u32) -> v1::Header {
        self.based(|base| v1::Header {
            cluster_id: base.cluster_id.clone(),
            epoch_id: base.epoch_id.clone(),
            cluster_name: String::new(),
            to_node,
            group,
            ..*base
        })
    }

    /// Checks that a greeting may be answered. It need not contain the cluster's id yet.
    ///
    /// # Errors
    /// Describes what does not match: a missing header, another version, cluster or node.
    pub fn accept_greeting(&self, header: Option<&v1::Header>) -> Result<(), String> {
        let header = header.ok_or("the message has no header")?;
        self.judge_greeting(header)?;
        self.is_of_this_epoch(header)?;
        self.hear_cluster_id(&header.cluster_id);
        self.processes.greeted(header.from_node, Process::of(header));
        Ok(())
    }

    /// Like [`Identity::accept_greeting`], for a node that this one does not know. Nothing about that node is remembered.
    ///
    /// # Errors
    /// Describes what does not match.
    pub fn judge_greeting(&self, header: &v1::Header) -> Result<(), String> {
        self.fits(header)?;
        if header.cluster_id.is_empty() { Ok(()) } else { self.is_of_this_cluster(header) }
    }

    /// Checks that a message may be accepted.
    ///
    /// # Errors
    /// Describes what does not match: a missing header, another version, cluster, node or process.
    pub fn accept(&self, header: Option<&v1::Header>) -> Result<(), String> {
        let header = header.ok_or("the message has no header")?;
        self.fits(header)?;
        self.is_of_this_cluster(header)?;
        self.is_of_this_epoch(header)?;
        self.hear_cluster_id(&header.cluster_id);
        self.processes.met(header.from_node, Process::of(header)).map_err(|why| why.to_string())
    }

    /// Checks that an answer comes from the node that was dialled, and from the process that speaks for it.
    ///
    /// # Errors
    /// Describes what does not match.
    pub fn accept_answer(&self, dialled: u64, header: Option<&v1::Header>) -> Result<(), String> {
        let header = header.ok_or("the answer has no header")?;
        self.comes_from(dialled, header)?;
        self.older_peers.check(header)?;
        self.is_of_this_epoch(header)?;
        self.processes.met(dialled, Process::of(header)).map_err(|why| why.to_string())
    }

    /// Like [`Identity::accept_answer`], for a node that may not take part yet.
    ///
    /// # Errors
    /// Describes what does not match.
    pub fn accept_greeting_back(&self, dialled: u64, header: Option<&v1::Header>) -> Result<(), String> {
        let header = header.ok_or("the answer has no header")?;
        self.comes_from(dialled, header)?;
        self.older_peers.check(header)?;
        self.is_of_this_epoch(header)?;
        self.hear_cluster_id(&header.cluster_id);
        self.processes.greeted(dialled, Process::of(header));
        Ok(())
    }

    /// Checks that an answer comes from the node that was dialled. Nothing about that node is remembered.
    ///
    /// # Errors
    /// Describes what does not match.
    pub fn comes_from(&self, dialled: u64, header: &v1::Header) -> Result<(), String> {
        if header.from_node != dialled {
            return Err(format!(
                "node {} answers at the address of node {dialled}: check the peer addresses",
                header.from_node
            ));
        }
        self.based(|own| {
            if header.to_node != own.from_node {
                return Err(format!("an answer for node {}", header.to_node));
            }
            let ids = (&own.cluster_id, &header.cluster_id);
            if !ids.0.is_empty() && !ids.1.is_empty() && ids.0 != ids.1 {
                return Err(another_cluster(ids.0, ids.1));
            }
            Ok(())
        })
    }

    /// Checks the cluster's id, if this node knows it.
    fn is_of_this_cluster(&self, header: &v1::Header) -> Result<(), String> {
        self.based(|own| {
            let fits = own.cluster_id.is_empty() || header.cluster_id == own.cluster_id;
            if fits { Ok(()) } else { Err(another_cluster(&own.cluster_id, &header.cluster_id)) }
        })
    }

    /// Checks level, sender, receiver and the cluster's name.
    fn fits(&self, header: &v1::Header) -> Result<(), String> {
        self.older_peers.check(header)?;
        if !(1..=level::SPOKEN.into()).contains(&header.protocol_version) {
            return Err(format!(
                "level {} is not spoken here, {} is the highest: start a newer version",
                header.protocol_version,
                level::SPOKEN
            ));
        }
        let own = self.node_id();
        if header.to_node != own {
            let name = self.read(|file| file.node.clone());
            return Err(format!(
                "this is node {own} ({name}), the message is for node {}: check the peer addresses",
                header.to_node
            ));
        }
        if header.from_node == own {
            return Err(format!("the message says that it is from this node itself, {own}"));
        }
        self.based(|own| {
            if header.cluster_name == own.cluster_name {
                return Ok(());
            }
            let (own, other) = (&own.cluster_name, &header.cluster_name);
            Err(format!("this is cluster {own:?}, the message is from cluster {other:?}"))
        })
    }
}

fn another_cluster(own: &[u8], other: &[u8]) -> String {
    let (own, other) = (String::from_utf8_lossy(own), String::from_utf8_lossy(other));
    if other.is_empty() {
        return format!("this is cluster {own}, and the message does not say which one it is from");
    }
    format!("this is cluster {own}, the message is from cluster {other}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(
        dir: &Path,
        cluster: &str,
        id: u64,
        node: &str,
        incarnation: u64,
    ) -> Result<Identity, IdentityError> {
        let store = StoreId([u8::try_from(incarnation).unwrap(); 16]);
        Identity::open(dir, cluster, id, node, Drawn { incarnation, store, nonce: incarnation + 100 })
    }

    #[test]
    fn a_directory_keeps_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path(), "t", 1, "a1", 42).unwrap();
        assert!(matches!(open(dir.path(), "t", 1, "a1", 43), Err(IdentityError::InUse { .. })));
        first.learn_cluster_id("0011").unwrap();
        drop(first);
        let again = open(dir.path(), "t", 1, "a1", 43).unwrap();
        assert_eq!((again.incarnation(), again.cluster_id().as_str()), (42, "0011"));
        assert!(again.learn_cluster_id("0022").is_err());
        drop(again);
        let text = open(dir.path(), "t", 2, "a2", 1).unwrap_err().to_string();
        assert!(text.contains("a1 (id 1)") && text.contains("a2 (id 2)"), "{text}");
        let text = open(dir.path(), "other", 1, "a1", 1).unwrap_err().to_string();
        assert!(text.contains("cluster t"), "{text}");
    }

    #[test]
    fn a_log_without_an_identity_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        assert!(matches!(open(dir.path(), "t", 1, "a1", 1), Err(IdentityError::Damaged { .. })));
    }

    #[test]
    fn a_node_neither_follows_nor_leads_older_ones_until_its_own_log_is_raised() {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let a = open(one.path(), "t", 1, "a1", 1).unwrap();
        let b = open(two.path(), "t", 2, "a2", 1).unwrap();
        assert_eq!(a.header(2, 0).protocol_version, 5, "0.4.0 refuses that, and 0.5.0 takes it");
        let taken = |protocol_version| {
            let header = v1::Header { protocol_version, ..a.header(2, 0) };
            let header = Some(&header);
            [
                b.accept(header),
                b.accept_greeting(header),
                b.accept_answer(1, header),
                b.accept_greeting_back(1, header),
            ]
            .map(|accepted| accepted.is_ok())
        };
        assert_eq!(b.older_peers.level(), None);
        assert_eq!([1, 4, 5].map(taken), [[false; 4], [false; 4], [true; 4]]);
        assert_eq!(b.older_peers.level(), Some(4));
        let given_up = v1::Header { protocol_version: 1, ..a.header(2, 0) };
        assert!(
            b.judge_other_epoch(&given_up).is_ok() && b.comes_from(1, &given_up).is_ok(),
            "it can be fenced"
        );
        b.older_peers.on_log_raised();
        assert_eq!(taken(1), [true; 4], "a node of 0.5.0 that joins");
        assert_eq!(b.older_peers.level(), None);
    }

    #[test]
    fn messages_of_others_are_refused() {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let a = open(one.path(), "t", 1, "a1", 1).unwrap();
        let b = open(two.path(), "t", 2, "a2", 1).unwrap();
        assert_eq!(b.accept(Some(&a.header(2, 0))), Ok(()));
        assert!(b.accept(Some(&a.header(3, 0))).unwrap_err().contains("for node 3"));
        assert!(b.accept(None).is_err());
        assert!(b.accept(Some(&b.header(2, 0))).unwrap_err().contains("from this node itself"));
        a.learn_cluster_id("aa").unwrap();
        assert_eq!(b.accept(Some(&a.header(2, 0))), Ok(()), "a node that does not know its cluster yet");
        assert_eq!(b.header(1, 0).cluster_id, "aa", "and says from now on what it has heard");
        assert!(b.learn_cluster_id("bb").unwrap_err().to_string().contains("the others are cluster aa"));
        b.learn_cluster_id("aa").unwrap();
        let silent = v1::Header { cluster_id: bytes::Bytes::new(), ..a.header(2, 0) };
        assert!(b.accept(Some(&silent)).unwrap_err().contains("does not say"));
        assert_eq!(b.accept_greeting(Some(&silent)), Ok(()), "only a greeting need not know the id");
        let other = v1::Header { cluster_id: bytes::Bytes::from_static(b"cc"), ..a.header(2, 0) };
        assert!(b.accept(Some(&other)).unwrap_err().contains("cluster cc"));
        assert!(b.accept_greeting(Some(&other)).unwrap_err().contains("cluster cc"));
    }

    #[test]
    fn an_answer_is_of_the_node_that_was_dialled_and_of_one_process() {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let a = open(one.path(), "t", 1, "a1", 1).unwrap();
        let b = open(two.path(), "t", 2, "a2", 1).unwrap();
        assert_eq!(a.accept_answer(2, Some(&b.answer_header(1, 0))), Ok(()));
        assert!(a.accept_answer(2, None).is_err());
        assert!(a.accept_answer(3, Some(&b.answer_header(1, 0))).unwrap_err().contains("node 2 answers"));
        assert!(a.accept_answer(2, Some(&b.answer_header(4, 0))).unwrap_err().contains("for node 4"));
        let copy = v1::Header { nonce: 999, start: 1, ..b.header(1, 0) };
        assert!(a.accept(Some(&copy)).unwrap_err().contains("another process"), "a copy of its directory");
        assert_eq!(a.accept_greeting(Some(&copy)), Ok(()), "which is told so");
        let (other, _) = a.processes().other_than(2, Process::of(&copy)).unwrap();
        assert_eq!(other, b.process());
    }

    /// A node that a takeover has given up must hear of it, even if it does not speak the level of the new epoch.
    #[test]
    fn a_greeting_across_epochs_needs_only_the_cluster() {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (a, b) = (open(one.path(), "t", 1, "a1", 1).unwrap(), open(two.path(), "t", 2, "a2", 1).unwrap());
        let raised = v1::Header { protocol_version: u32::from(level::SPOKEN) + 1, ..a.header(3, 0) };
        assert!(b.judge_greeting(&raised).is_err() && b.judge_other_epoch(&raised).is_ok());
        assert!(b.judge_other_epoch(&v1::Header { cluster_name: "other".into(), ..raised }).is_err());
    }

    #[test]
    fn a_term_beyond_any_sane_one_is_refused() {
        let rows = [(0, 5, true), (0, 5_000_000, true), (5, 1_000_005, true), (5, 1_000_006, false)];
        for (own, named, is_sane) in rows {
            assert_eq!(judge_term(own, named).is_ok(), is_sane, "{named} for {own}");
        }
        assert!(judge_term(0, TERM_LIMIT).is_err() && judge_term(u64::MAX, u64::MAX).is_err());
    }

    #[test]
    fn a_start_is_counted_and_what_the_log_reached_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path(), "t", 1, "a1", 42).unwrap();
        assert_eq!(first.noted(), Noted { store: StoreId([42; 16]), starts: 0, batch: 0 });
        drop(first);
        // The node was killed before its log was created, so nothing has begun.
        let again = open(dir.path(), "t", 1, "a1", 43).unwrap();
        again.vet_log(None).unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        again.begin(7).unwrap();
        again.note_batch(9).unwrap();
        again.note_batch(8).unwrap();
        assert_eq!(again.noted(), Noted { store: StoreId([42; 16]), starts: 1, batch: 9 });
        let rotten = FoundLog { store: StoreId([42; 16]), last_batch: 5, ends_in_rot: true };
        assert!(again.vet_log(Some(FoundLog { ends_in_rot: false, ..rotten })).is_err());
        again.vet_log(Some(rotten)).unwrap();
        drop(again);
        let again = open(dir.path(), "t", 1, "a1", 43).unwrap();
        assert_eq!(again.noted().batch, 5, "the log goes on with the numbers that rot has left");
        drop(again);
        std::fs::remove_dir(dir.path().join("log")).unwrap();
        let why = open(dir.path(), "t", 1, "a1", 43).unwrap_err().to_string();
        assert!(why.contains("log is missing") && why.contains("member replace a1"), "{why}");
    }

    #[test]
    fn an_emptied_node_file_is_damage() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path(), "t", 1, "a1", 42).unwrap());
        for content in ["", "format = 1", "\u{0}\u{0}"] {
            std::fs::write(dir.path().join("NODE"), content).unwrap();
            assert!(
                matches!(open(dir.path(), "t", 1, "a1", 1), Err(IdentityError::Damaged { .. })),
                "{content:?}"
            );
        }
    }
}
