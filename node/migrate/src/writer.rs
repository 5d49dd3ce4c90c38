//! Writes the same logs into the directories of all nodes, and reads them back.
//!
//! Invariants: a few MiB of entries are in memory at most; [`Writer::finish`] succeeds only if every log holds, on disk, exactly the
//! entries that were handed in, marked as committed.

use std::path::{Path, PathBuf};
use std::sync::mpsc;

use bytes::Bytes;
use tercet_datadir::codec::vote_after_loss;
use tercet_datadir::identity::{Drawn, Identity};
use tercet_proto::canonical::{Hash, Sha256};
use tercet_storage::disk::{DiskChoice, open_directory};
use tercet_storage::{
    ClosedLog, Done, GroupId, LogError, LogOptions, LogPoint, LogRecord, SegmentLog, StoreId,
};

use crate::error::{AtPath as _, MigrateError};
use crate::old::dirs::OldDir;

/// Entries are written when so many bytes, or so many of them, have come together.
const PORTION_BYTES: usize = 2 << 20;
const PORTION_ENTRIES: usize = 8_192;
/// The shortest segment that a topology allows. It holds any proposal; a node goes on with the length that its topology names.
const SEGMENT_BYTES: u64 = 16 << 20;

/// A new node directory.
pub(crate) struct NewNode {
    pub(crate) identity: Identity,
    log: SegmentLog,
}

impl NewNode {
    fn create(dir: &Path, old: &OldDir) -> Result<Self, MigrateError> {
        let drawn =
            Drawn { incarnation: rand::random::<u64>() >> 1, store: StoreId(rand::random()), nonce: 1 };
        let owner = &old.owner;
        let identity = Identity::open(dir, &owner.cluster_name, owner.node_id, &owner.node, drawn).at(dir)?;
        // If this fails, the node's start fails to do it, too, and warns.
        drop(tercet_datadir::data_dir::set_nocow(dir));
        let disk = open_directory(&dir.join("log"), DiskChoice::Portable).at(dir)?;
        let options =
            LogOptions { segment_bytes: SEGMENT_BYTES, store: Some(drawn.store), ..LogOptions::default() };
        let (log, _) = SegmentLog::open(disk, options).at(dir)?;
        Ok(Self { identity, log })
    }
}

impl Drop for NewNode {
    /// The log's threads must not write any more when the directory is removed.
    fn drop(&mut self) {
        self.log.close();
    }
}

/// The end of a group's log, and the hash of all its entries.
#[derive(Debug, PartialEq, Eq)]
struct Written {
    last: LogPoint,
    hash: Hash,
}

/// Writes one group after the other, from group 0 on.
pub(crate) struct Writer {
    work: PathBuf,
    nodes: Vec<NewNode>,
    pending: Vec<LogRecord>,
    pending_bytes: usize,
    hasher: Sha256,
    written: Vec<Written>,
}

fn hash_record(hasher: &mut Sha256, record: &LogRecord) {
    for number in [record.index, record.term, record.tag.into(), record.payload.len() as u64] {
        hasher.update(number.to_le_bytes());
    }
    hasher.update(&record.payload);
}

impl Writer {
    /// Creates a directory below `work` for each owner, named after its node.
    pub(crate) fn create(work: &Path, owners: &[&OldDir]) -> Result<Self, MigrateError> {
        let nodes = owners.iter().map(|old| NewNode::create(&work.join(&old.owner.node), old));
        Ok(Self {
            work: work.to_path_buf(),
            nodes: nodes.collect::<Result<_, _>>()?,
            pending: Vec::new(),
            pending_bytes: 0,
            hasher: Sha256::default(),
            written: Vec::new(),
        })
    }

    pub(crate) fn nodes(&self) -> &[NewNode] {
        &self.nodes
    }

    fn group(&self) -> GroupId {
        GroupId::try_from(self.written.len()).unwrap_or(GroupId::MAX)
    }

    /// Adds the next entry of the current group.
    pub(crate) fn push(&mut self, record: LogRecord) -> Result<(), MigrateError> {
        hash_record(&mut self.hasher, &record);
        self.pending_bytes += record.payload.len();
        self.pending.push(record);
        let is_due = self.pending_bytes >= PORTION_BYTES || self.pending.len() >= PORTION_ENTRIES;
        if is_due { self.flush() } else { Ok(()) }
    }

    /// The payload of an entry of the current group.
    pub(crate) fn payload(&self, index: u64) -> Result<Option<Bytes>, LogError> {
        if let Ok(at) = self.pending.binary_search_by_key(&index, |record| record.index) {
            return Ok(Some(self.pending[at].payload.clone()));
        }
        let Some(node) = self.nodes.first() else { return Ok(None) };
        Ok(node.log.read(self.group(), index..index + 1, 0)?.pop().map(|record| record.payload))
    }

    fn flush(&mut self) -> Result<(), MigrateError> {
        let (group, records) = (self.group(), std::mem::take(&mut self.pending));
        self.pending_bytes = 0;
        if records.is_empty() {
            return Ok(());
        }
        self.on_all(|node, done| node.log.append(group, records.clone(), done))
    }

    /// Hands something to all logs, and waits until it is durable in each.
    fn on_all(&self, submit: impl Fn(&NewNode, Done) -> Result<(), LogError>) -> Result<(), MigrateError> {
        let mut answers = Vec::new();
        for node in &self.nodes {
            let (tx, rx) = mpsc::channel();
            submit(node, Box::new(move |result| drop(tx.send(result)))).at(node.identity.dir())?;
            answers.push(rx);
        }
        answers.iter().try_for_each(|rx| rx.recv().unwrap_or(Err(LogError::Closed))).at(&self.work)
    }

    /// Ends the current group with the entry that was pushed last. No other log of the new cluster has a later term, so nothing can
    /// replace an entry, and all count as committed.
    pub(crate) fn end_group(&mut self, last: LogPoint) -> Result<(), MigrateError> {
        self.flush()?;
        let group = self.group();
        self.on_all(|node, done| {
            node.log.save_committed(group, last)?;
            node.log.save_vote(group, vote_after_loss(last.term, None, node.identity.node_id()), done)
        })?;
        self.written.push(Written { last, hash: std::mem::take(&mut self.hasher).finalize() });
        Ok(())
    }

    /// Closes the logs and reads them back. Counts a start in NODE, so that a node notices if its log is lost before its first one.
    pub(crate) fn finish(self) -> Result<(), MigrateError> {
        for node in &self.nodes {
            let dir = node.identity.dir();
            node.log.close();
            node.log.failure().map_or(Ok(()), Err).at(dir)?;
            let log = ClosedLog::read_dir(&dir.join("log")).at(dir)?;
            for (group, written) in (0..).zip(&self.written) {
                let read = log.as_ref().map(|log| read_back(log, group)).transpose().at(dir)?.flatten();
                if read.as_ref() != Some(written) {
                    let why = format!("{}: group {group} does not read as it was written", dir.display());
                    return Err(MigrateError::Verification(why));
                }
            }
            node.identity.begin(node.log.durable_batch()).at(dir)?;
        }
        Ok(())
    }
}

/// None: the log is damaged, or not committed to its end.
fn read_back(log: &ClosedLog, group: GroupId) -> Result<Option<Written>, LogError> {
    let state = log.state(group);
    let is_whole = !log.may_lack_entries(group) && state.committed == state.last;
    let Some(last) = state.last.filter(|_| is_whole) else { return Ok(None) };
    let mut hasher = Sha256::default();
    for index in 0..=last.index {
        let Some(record) = log.read(group, index)? else { return Ok(None) };
        hash_record(&mut hasher, &record);
    }
    Ok(Some(Written { last, hash: hasher.finalize() }))
}
