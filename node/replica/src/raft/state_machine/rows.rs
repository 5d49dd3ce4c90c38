//! A group's rows in the index as a whole, with the tables that they list: giving them to another node, taking another node's, and giving them up.
//!
//! Invariants: what is exported is one checkpoint; rows are replaced by one commit, before which their tables are durable; each of these can be
//! repeated after a crash.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use tercet_storage::folder::parent;
use tercet_storage::index::{Index, Tables};
use tercet_storage::table::{Table, TableId, TableInfo, path_of};

use super::{Failing, GroupState, invalid, membership_key};
use crate::keys::SledKeys;
use crate::ledger::{Ledger, Pair, listed_table};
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

/// The name of a table's file, without its directory.
#[must_use]
pub fn table_name(id: TableId) -> String {
    let path = path_of(0, id);
    path.rsplit('/').next().unwrap_or_default().to_owned()
}

fn ensure_exportable(ledger: &Ledger) -> Result<(), ExportError> {
    ledger.tables().lost().map_or(Ok(()), |why| Err(ExportError::Lost(why.to_owned())))
}

/// Gives a file a second name, in place of any other file.
fn link(files: &Tables, from: &str, to: &str) -> io::Result<()> {
    files.folder().remove(to)?;
    files.folder().link(from, to)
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

/// Makes these the only rows of a group.
fn commit_rows(index: &Index, group: u32, rows: Vec<Pair>) -> io::Result<()> {
    let mut writes = BTreeMap::from([(membership_key(group), None)]);
    let mut remove = |key: &[u8], _: &[u8]| {
        writes.insert(key.to_vec(), None);
        true
    };
    index.scan_prefix(&Ledger::key_prefix(group), &mut remove).map_err(io::Error::other)?;
    writes.extend(rows.into_iter().map(|(key, value)| (key, Some(value))));
    index.commit(writes.into_iter().collect()).map_err(io::Error::other)
}

/// Gives a stopped group the rows that another node has [exported](GroupState::export), and the tables that they list, from the directory `from`.
/// Those files stay there, so the call can be repeated.
///
/// # Errors
/// A row is not of this group, a table is missing or not the listed one, or the disk fails.
pub fn replace_rows(index: &Index, group: u32, rows: Vec<Pair>, from: &str) -> io::Result<()> {
    let files = index.tables().ok_or_else(|| io::Error::other("the index has no tables attached"))?;
    let (prefix, membership) = (Ledger::key_prefix(group), membership_key(group));
    let mut ids = Vec::new();
    for (key, value) in &rows {
        if !key.starts_with(&prefix) && *key != membership {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a row is not of group {group}")));
        }
        let Some((_, info)) = listed_table(key, value).map_err(invalid)? else { continue };
        let (source, target) = (format!("{from}/{}", table_name(info.id)), path_of(group, info.id));
        let open = |path: &str| Table::open(files.folder().clone(), path, &info);
        match open(&source) {
            Ok(_) => link(&files, &source, &target)?,
            // An earlier call has linked it.
            Err(_) if open(&target).is_ok() => {}
            Err(error) => return Err(invalid(error)),
        }
        ids.push(info.id);
    }
    if let Some(id) = ids.first() {
        files.folder().sync_dir(parent(&path_of(group, *id)))?;
    }
    commit_rows(index, group, rows)?;
    files.remove_all_but(group, &ids);
    files.clear_loss(group);
    Ok(())
}

/// Removes the rows and tables of a stopped group that has lost a table. The tables go first: that makes room, and the group stays lost until the
/// commit.
pub(super) fn clear(index: &Index, files: &Tables, group: u32) -> io::Result<()> {
    files.remove_all_but(group, &[]);
    commit_rows(index, group, Vec::new())?;
    files.clear_loss(group);
    Ok(())
}
