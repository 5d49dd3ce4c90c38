//! A group's rows in the index as a whole, with the tables that they list: giving them to another node, snapshots, and giving them up.
//!
//! Invariants: what is exported is one checkpoint; rows are replaced by one commit, before which their tables are durable; each of these can be
//! repeated after a crash.

use std::io;
use std::sync::Arc;

use tercet_datadir::rows::{commit_rows, link, membership_key, table_name};
use tercet_storage::index::{Index, Tables};
use tercet_storage::table::{TableInfo, path_of};

use super::{Failing, GroupState, invalid};
use crate::keys::SledKeys;
use crate::ledger::Ledger;
use crate::raft::snapshot::{
    Snapshot, SnapshotData, SnapshotMeta, decode_pairs, decode_stored_membership, encode_pairs,
    encode_stored_membership, ensure_within,
};
use crate::raft::types::{StoredMembership, log_id};

/// Takes a row's key and value.
type TakeRow<'t> = dyn FnMut(&[u8], &[u8]) -> io::Result<()> + 't;

/// The checkpoint that was exported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exported {
    /// (term, index) of its last entry.
    pub applied: (u64, u64),
    /// Its tables.
    pub tables: Vec<TableInfo>,
}

/// Why a group is not exported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// It has applied nothing.
    #[error("it has no checkpoint yet")]
    NoCheckpoint,
    /// It has lost a table.
    #[error("its index is lost: {0}")]
    Lost(String),
    /// The checkpoint or a link cannot be written, or a row was not taken.
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn ensure_exportable(ledger: &Ledger) -> Result<(), ExportError> {
    ledger.tables().lost().map_or(Ok(()), |why| Err(ExportError::Lost(why.to_owned())))
}

impl GroupState {
    /// Writes a checkpoint, passes its rows to `row` in the order of their keys, and links its tables into the directory `links`. It blocks, also
    /// until what is applied is flushed, and holds other checkpoints up.
    ///
    /// # Errors
    /// See [`ExportError`]. The caller removes `links`.
    pub fn export(&self, links: &str, row: &mut TakeRow<'_>) -> Result<Exported, ExportError> {
        let files = self.index.tables().ok_or(ExportError::NoCheckpoint)?;
        let mut unfinished = self.checkpointing();
        ensure_exportable(&self.ledger())?;
        self.ensure_open()?;
        self.checkpoint_after(&mut unfinished)?;
        let ledger = self.ledger();
        ensure_exportable(&ledger)?;
        let applied = ledger.checkpointed().ok_or(ExportError::NoCheckpoint)?;
        let tables: Vec<TableInfo> = ledger.tables().list().iter().map(|table| *table.info()).collect();
        drop(ledger);
        for table in &tables {
            link(&files, &path_of(self.group, table.id), &format!("{links}/{}", table_name(table.id)))?;
        }
        let mut taken = Ok(());
        for prefix in [Ledger::key_prefix(self.group).to_vec(), membership_key(self.group)] {
            let mut take = |key: &[u8], value: &[u8]| {
                taken = row(key, value);
                taken.is_ok()
            };
            self.index.scan_prefix(&prefix, &mut take).map_err(io::Error::other)?;
            std::mem::replace(&mut taken, Ok(()))?;
        }
        Ok(Exported { applied, tables })
    }

    pub(super) fn snapshot(&self) -> io::Result<Snapshot> {
        self.checkpoint()?;
        // No checkpoint may change the index while it is read.
        let _one = self.checkpointing();
        if !self.ledger().tables().list().is_empty() {
            return Err(io::Error::other("a snapshot cannot hold tables"));
        }
        let mut pairs = Vec::new();
        self.index
            .scan_prefix(&Ledger::key_prefix(self.group), &mut |key, value| {
                pairs.push((key.to_vec(), value.to_vec()));
                true
            })
            .map_err(io::Error::other)?;
        // The index holds the state as of the checkpoint, which may be behind the ledger in memory.
        let stored = Ledger::restore(self.group, Arc::new(SledKeys(self.index.clone()))).map_err(invalid)?;
        let bytes = self.index.get(&membership_key(self.group)).map_err(io::Error::other)?;
        let last_membership = match bytes {
            Some(bytes) => decode_stored_membership(&bytes).map_err(invalid)?,
            None => StoredMembership::default(),
        };
        let meta = SnapshotMeta {
            last_log_id: stored.applied().map(|(term, index)| log_id(term, index)),
            last_membership,
        };
        let snapshot = Snapshot { meta, snapshot: encode_pairs(&pairs).map_err(invalid)? };
        self.keep(snapshot.clone());
        Ok(snapshot)
    }

    pub(super) fn install(&self, meta: &SnapshotMeta, data: &SnapshotData) -> io::Result<()> {
        ensure_within(data, &Ledger::key_prefix(self.group)).map_err(invalid)?;
        let mut unfinished = self.checkpointing();
        let mut rows = decode_pairs(data).map_err(invalid)?;
        let membership = encode_stored_membership(&meta.last_membership).map_err(invalid)?;
        rows.push((membership_key(self.group), membership));
        commit_rows(&self.index, self.group, rows)?;
        // The unfinished checkpoint is older than the state that was just installed.
        *unfinished = None;
        *self.failing() = Failing::default();
        let restored =
            Ledger::restore(self.group, Arc::new(SledKeys(self.index.clone()))).map_err(invalid)?;
        let applied = restored.applied().map_or(0, |(_, index)| index);
        self.show(&restored);
        *self.ledger_mut() = restored;
        *self.membership() = meta.last_membership.clone();
        self.applied.send_replace(applied);
        self.keep(Snapshot { meta: meta.clone(), snapshot: data.clone() });
        Ok(())
    }
}

/// Removes the rows and tables of a stopped group that has lost a table. The tables go first: that makes room, and the group stays lost until the
/// commit.
pub(super) fn clear(index: &Index, files: &Tables, group: u32) -> io::Result<()> {
    files.remove_all_but(group, &[]);
    commit_rows(index, group, Vec::new())?;
    files.clear_loss(group);
    Ok(())
}
