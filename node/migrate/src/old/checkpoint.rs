//! The last checkpoint of an old node: the only place where commit 0160162 stored chain hashes and balances.
//!
//! ```text
//! key: group u32 big-endian, tag, then             value, little-endian
//! M  -                                             version=3 u8, applied term u64, index u64, ...
//! J  journal id u32                                version=3 u8, created index u64, head seq u64, chain hash 32, ...
//! B  journal id u32, account, 0, currency 3        debits u128, credits u128
//! ```
//!
//! Invariant: only a copy of the index is opened, because opening it writes.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;

use tercet_ledger::ledger::{Head, Ledger};
use tercet_proto::canonical::{CanonicalError, Hash, Reader, Sha256};
use tercet_storage::index::{Index, IndexError};
use tercet_storage::{GroupId, LogPoint, files};

use super::ledger::OldLedger;
use crate::error::{AtPath as _, MigrateError};

const VALUE_VERSION: u8 = 3;

/// What a node stored of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// The last log entry that it covers.
    pub(crate) applied: LogPoint,
    /// By journal id.
    heads: Vec<Head>,
    /// Of all balances, in the order of their keys.
    balances_hash: Hash,
}

/// Why an index proves nothing. The log does not need it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("{0}")]
    Copy(io::Error),
    #[error("{0}")]
    Index(#[from] IndexError),
    #[error("{0}")]
    Value(#[from] CanonicalError),
    #[error("it is damaged")]
    Damaged,
}

/// Reads the checkpoints in the index of a node's directory. `scratch` is a new directory for the copy, and is removed afterwards.
pub(crate) fn read(
    dir: &Path,
    groups: u32,
    scratch: &Path,
) -> Result<Result<BTreeMap<GroupId, Checkpoint>, Unreadable>, MigrateError> {
    let (index, copy) = (dir.join("index"), scratch.join("index"));
    if !index.is_dir() {
        return Ok(Ok(BTreeMap::new()));
    }
    files::make_dir(scratch).at(scratch)?;
    let read = match copy_tree(&index, &copy) {
        Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            return Err(error).at(&copy);
        }
        Err(error) => Err(Unreadable::Copy(error)),
        Ok(()) => read_copy(&copy, groups),
    };
    std::fs::remove_dir_all(scratch).at(scratch)?;
    Ok(read)
}

/// The copies are writable, whatever the modes of the originals.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    files::make_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_tree(&from, &to)?;
        } else if from.is_file() {
            io::copy(&mut std::fs::File::open(from)?, &mut files::open_or_make(&to)?)?;
        }
    }
    Ok(())
}

fn read_copy(copy: &Path, groups: u32) -> Result<BTreeMap<GroupId, Checkpoint>, Unreadable> {
    let index = Index::open(copy)?;
    if index.moved_aside().is_some() {
        return Err(Unreadable::Damaged);
    }
    let mut checkpoints = BTreeMap::new();
    for group in 0..groups {
        let prefix = |tag: u8| [&Ledger::key_prefix(group)[..], &[tag]].concat();
        let Some(meta) = index.get(&prefix(b'M'))? else { continue };
        let mut reader = versioned(&meta)?;
        let applied = LogPoint { term: reader.u64("applied")?, index: reader.u64("applied")? };
        let mut heads = Vec::new();
        index.scan_prefix(&prefix(b'J'), &mut |_, value| {
            heads.push(head(value));
            true
        })?;
        let (mut balances, of_balances) = (Sha256::default(), prefix(b'B'));
        index.scan_prefix(&of_balances, &mut |key, value| {
            balances.update(key.get(of_balances.len()..).unwrap_or_default());
            balances.update(value);
            true
        })?;
        let heads = heads.into_iter().collect::<Result<_, _>>()?;
        checkpoints.insert(group, Checkpoint { applied, heads, balances_hash: balances.finalize() });
    }
    Ok(checkpoints)
}

fn versioned(value: &[u8]) -> Result<Reader<'_>, CanonicalError> {
    let mut reader = Reader::new(value);
    match reader.u8("checkpoint")? {
        VALUE_VERSION => Ok(reader),
        found => Err(CanonicalError::Version { what: "checkpoint", found }),
    }
}

fn head(value: &[u8]) -> Result<Head, CanonicalError> {
    let mut reader = versioned(value)?;
    reader.u64("created index")?;
    Ok(Head { seq: reader.u64("seq")?, chain_hash: reader.array("chain hash")? })
}

/// In what a checkpoint differs from the ledger that has applied the same log entries.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Difference {
    #[error("it has {stored} journals, and the log makes {computed}")]
    Journals { stored: usize, computed: usize },
    #[error("its chain of journal {journal} at seq {seq} is not the one that the log makes")]
    Chain { journal: String, seq: u64 },
    #[error("its balances are not those that the log makes")]
    Balances,
}

impl Checkpoint {
    /// Compares it with a ledger that has applied the log through [`Checkpoint::applied`].
    pub(crate) fn compare(&self, ledger: &OldLedger) -> Result<(), Difference> {
        let (stored, computed) = (self.heads.len(), ledger.journals().len());
        if stored != computed {
            return Err(Difference::Journals { stored, computed });
        }
        let mut balances = Sha256::default();
        for ((id, journal), head) in (0_u32..).zip(ledger.journals()).zip(&self.heads) {
            if journal.head != *head {
                return Err(Difference::Chain { journal: journal.settings.name.clone(), seq: head.seq });
            }
            for (key, totals) in &journal.balances {
                balances.update(id.to_be_bytes());
                balances.update(key);
                balances.update(totals.debits.to_le_bytes());
                balances.update(totals.credits.to_le_bytes());
            }
        }
        if balances.finalize() == self.balances_hash { Ok(()) } else { Err(Difference::Balances) }
    }
}
