//! A group's rows in the index as a whole, with the tables that they list, and the membership of its checkpoint.
//!
//! Invariants: rows are replaced by one commit, before which their tables are durable, and that can be repeated after a crash; an
//! unreadable membership counts as unknown.

use std::collections::BTreeMap;
use std::io;

use tercet_storage::LogRecord;
use tercet_storage::folder::parent;
use tercet_storage::index::{Index, Tables};
use tercet_storage::table::{Table, TableId, path_of};

use crate::codec::{
    CodecError, StoredMembership, decode_membership, decode_stored_membership, encode_stored_membership,
};
use crate::ledger::{Ledger, Pair, listed_table};
use crate::placement::Electorate;

/// The index key of a group's membership as of its checkpoint.
#[must_use]
pub fn membership_key(group: u32) -> Vec<u8> {
    [b"raft-membership/".as_slice(), &group.to_be_bytes()].concat()
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// The name of a table's file, without its directory.
#[must_use]
pub fn table_name(id: TableId) -> String {
    let path = path_of(0, id);
    path.rsplit('/').next().unwrap_or_default().to_owned()
}

/// Gives a file a second name, in place of any other file.
pub fn link(files: &Tables, from: &str, to: &str) -> io::Result<()> {
    files.folder().remove(to)?;
    files.folder().link(from, to)
}

/// Makes these the only rows of a group.
pub fn commit_rows(index: &Index, group: u32, rows: Vec<Pair>) -> io::Result<()> {
    let mut writes = BTreeMap::from([(membership_key(group), None)]);
    let mut remove = |key: &[u8], _: &[u8]| {
        writes.insert(key.to_vec(), None);
        true
    };
    index.scan_prefix(&Ledger::key_prefix(group), &mut remove).map_err(io::Error::other)?;
    writes.extend(rows.into_iter().map(|(key, value)| (key, Some(value))));
    index.commit(writes.into_iter().collect()).map_err(io::Error::other)
}

/// Gives a stopped group the rows that another node has exported, and the tables that they list, from the directory `from`.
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

/// Reads the rows of a checkpoint: for each, the lengths of key and value as `u32`, then both. None: they are malformed.
#[must_use]
pub fn decode(mut bytes: &[u8]) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut rows = Vec::new();
    while !bytes.is_empty() {
        let (key_bytes, rest) = bytes.split_first_chunk()?;
        let (value_bytes, rest) = rest.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_bytes) as usize)?;
        let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*value_bytes) as usize)?;
        rows.push((key.to_vec(), value.to_vec()));
        bytes = rest;
    }
    Some(rows)
}

/// The voters in a group's last checkpoint, whether the group runs or not. Empty before the first checkpoint.
#[must_use]
pub fn checkpointed_voters(index: &Index, group: u32) -> Electorate {
    let stored = index.get(&membership_key(group)).ok().flatten();
    let Some(stored) = stored.and_then(|bytes| decode_stored_membership(&bytes).ok()) else {
        return Electorate::default();
    };
    Electorate { at: stored.at.map_or((0, 0), |at| (at.term, at.index)), halves: stored.membership.configs }
}

/// The write that makes a record of the log the membership of a group's checkpoint.
pub(crate) fn membership_row(
    group: u32,
    record: &LogRecord,
) -> Result<(Vec<u8>, Option<Vec<u8>>), CodecError> {
    let stored =
        StoredMembership { at: Some(record.point()), membership: decode_membership(&record.payload)? };
    Ok((membership_key(group), Some(encode_stored_membership(&stored)?)))
}
