//! The ledger's data in the index: the layout of keys and values, and the small trait for reading them.
//!
//! Invariants: every key begins with the group's number; everything here can be rebuilt from the log; decoding never panics;
//! numbers in keys are big-endian, so that keys sort like the numbers, and little-endian in values.
//!
//! ```text
//! key: group u32, tag, then                        value
//! M  -                                             version=4 u8, applied term u64, index u64, recorded_at_us i64,
//!                                                  city watermark u64, geo watermark u64, alone through u64, tally u64 (tally.rs)
//! J  journal id u32                                version=4 u8, created index u64, changed index u64, head seq u64, chain hash 32,
//!                                                  business date u32, open, late and newest session u32 each (0: none), creation record
//! O  journal id u32                                what is not in the creation record (options.rs); none: nothing
//! a  journal id u32                                the seqs through u64 and until u64 of a conversion (adoption.rs); none: not begun
//! A  journal id u32, account                       a declared account (accounts.rs)
//! H  journal id u32, seq u64                       a hold of which something is left; from level 3 on by its slot (hold_rows.rs)
//! V  journal id u32, seq u64                       what has been undone of an entry (reversals.rs)
//! S  journal id u32, session u32                   a session with its positions (days.rs)
//! F  journal id u32, session u64                   how far a session is settled (settlements.rs)
//! D  journal id u32, date u64                      a seal (seals.rs)
//! Z  journal id u32, seq u64                       how a hold has ended (fates.rs)
//! U  journal id u32, session u32, key as in B      under session caps, the net i128 of an unsettled session (balances/caps.rs)
//! W  journal id u32, log index u64                 balances of a geo journal before a proposal that is not placed (balances.rs)
//! B  journal id u32, account, 0, currency 3        debits u128, credits u128; from level 5 on only a header (balances/log.rs)
//! b  journal id u32, part u8, number u32           from level 5 on, the names and totals of many balances (balances/log.rs)
//! K  run u64, its block's first journal id and key  level 1: a block of keys (legacy/runs.rs)
//! P  journal id u32, first seq u64                 count u32, log index u64, recorded_at_us i64, chain before 32,
//!                                                  skipped u32 count, each: command u32, entry u32;
//!                                                  refused u32 count, each: position u32, result;
//!                                                  sessions u32 count, each: first position u32, session u32, date u32
//! T  -                                             the stage u8, the seed of the keys' hashes 16 (keys.rs)
//! T  table id u128                                 a table, which has keys and marks in place of K and P (tables.rs);
//!                                                  from level 3 on also V, F, D, Z and the closed S (facts.rs)
//! Y  place u16                                     some of the newest keys that are not plain (odd_names.rs)
//! C  -                                             cluster id 16, version u64, level u16, operations (operations.rs),
//!                                                  topology                                     (group 0)
//! X  -                                             access table: version u64, text16             (group 0)
//! N  journal name                                  group u32                                    (group 0)
//! R  node id u64                                   incarnation, start, nonce u64, level u16     (group 0)
//! e  -                                             the encrypted nodes, each: id u64            (group 0)
//! E  epoch's number u64                            log index u64, policies u32 length and value, takeover record (epoch/record.rs)
//! I  -                                             log index u64 of the newest rebirth (rebirth.rs); none: never restored
//! Q  log index u64                                 an abandoned history (abandoned.rs)          (group 0)
//! L  -                                             policies for class geo (policies.rs); none: the topology's
//! G  -                                             the regime of the remote site (regime.rs); none: normal, nothing waits
//! ```

use std::sync::Arc;

use tercet_proto::canonical::{CanonicalError, Reader};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_storage::index::Tables;

pub(crate) const TAG_META: u8 = b'M';
pub(crate) const TAG_JOURNAL: u8 = b'J';
pub(crate) const TAG_OPTIONS: u8 = b'O';
pub(crate) const TAG_ADOPTION: u8 = b'a';
pub(crate) const TAG_BALANCE: u8 = b'B';
pub(crate) const TAG_BALANCE_LOG: u8 = b'b';
pub(crate) const TAG_ACCOUNT: u8 = b'A';
pub(crate) const TAG_HOLD: u8 = b'H';
pub(crate) const TAG_REVERSAL: u8 = b'V';
pub(crate) const TAG_SESSION: u8 = b'S';
pub(crate) const TAG_SETTLEMENT: u8 = b'F';
pub(crate) const TAG_SEAL: u8 = b'D';
pub(crate) const TAG_FATE: u8 = b'Z';
pub(crate) const TAG_NET: u8 = b'U';
pub(crate) const TAG_UNPLACED: u8 = b'W';
pub(crate) const TAG_KEY: u8 = b'K';
pub(crate) const TAG_MARK: u8 = b'P';
pub(crate) const TAG_TABLE: u8 = b'T';
pub(crate) const TAG_ODD_KEYS: u8 = b'Y';
pub(crate) const TAG_CLUSTER: u8 = b'C';
pub(crate) const TAG_ACCESS: u8 = b'X';
pub(crate) const TAG_NAME: u8 = b'N';
pub(crate) const TAG_NODE: u8 = b'R';
pub(crate) const TAG_ENCRYPTED: u8 = b'e';
pub(crate) const TAG_EPOCH: u8 = b'E';
pub(crate) const TAG_REBIRTH: u8 = b'I';
pub(crate) const TAG_ABANDONED: u8 = b'Q';
pub(crate) const TAG_REGIME: u8 = b'G';
pub(crate) const TAG_POLICIES: u8 = b'L';

/// The version byte of the values that carry one.
pub(crate) const VALUE_VERSION: u8 = 4;

/// The index could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("index: {0}")]
pub struct IndexFault(pub String);

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// Read access to the index that checkpoints are written to.
pub trait KeyIndex: Send + Sync {
    /// Returns the value of a key.
    ///
    /// # Errors
    /// The index cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexFault>;

    /// Calls `each` with every pair whose key begins with `prefix`, in key order, until it returns false.
    ///
    /// # Errors
    /// The index cannot be read.
    fn scan_prefix(
        &self,
        prefix: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexFault>;

    /// Like [`KeyIndex::scan_prefix`], without the keys below `from`.
    ///
    /// # Errors
    /// The index cannot be read.
    fn scan_from(
        &self,
        prefix: &[u8],
        from: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexFault> {
        self.scan_prefix(prefix, &mut |key, value| key < from || each(key, value))
    }

    /// Where the index keeps tables. None: it takes no checkpoint.
    fn tables(&self) -> Option<Arc<Tables>> {
        None
    }
}

/// Why the ledger cannot continue. None of these errors is a client's fault, and each one ends the group on this node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LedgerError {
    /// A log entry was applied out of order.
    #[error("log entry {got} cannot be applied after {applied:?}")]
    NotNext {
        /// The last applied index.
        applied: Option<u64>,
        /// The index of the entry.
        got: u64,
    },
    /// A committed proposal cannot be read.
    #[error("proposal: {0}")]
    Malformed(#[from] CanonicalError),
    /// The index cannot be read.
    #[error("index: {0}")]
    Index(String),
    /// The index holds data that no checkpoint writes.
    #[error("checkpoint: {0}")]
    Corrupt(&'static str),
    /// The index holds data of another version.
    #[error("checkpoint: {0} of another version")]
    Version(&'static str),
    /// The index was written below level 3, and was not converted.
    #[error("checkpoint: it has an older format, and is not converted")]
    Unconverted,
    /// A mark does not match its proposal.
    #[error("the proposal does not hold the entries that its mark names")]
    MarkMismatch,
    /// An earlier error left the state half-applied.
    #[error("the ledger has failed earlier and takes nothing more")]
    Failed,
}

/// What a caller is told whose lookup has failed. If this node's index is at fault, another node can answer, or this one later.
impl From<LedgerError> for Refusal {
    fn from(error: LedgerError) -> Self {
        let is_passing = matches!(error, LedgerError::Index(_) | LedgerError::Failed);
        Self::new(if is_passing { Reason::Recovering } else { Reason::Internal }, "", error.to_string())
    }
}

impl From<IndexFault> for LedgerError {
    fn from(fault: IndexFault) -> Self {
        Self::Index(fault.0)
    }
}

/// The beginning of a key: group and tag.
pub(crate) fn prefix(group: u32, tag: u8) -> Vec<u8> {
    let mut key = Vec::with_capacity(96);
    key.extend_from_slice(&group.to_be_bytes());
    key.push(tag);
    key
}

/// Writes a text of at most 255 bytes after its length.
pub(crate) fn put_short(out: &mut Vec<u8>, text: &str) {
    assert!(text.len() <= usize::from(u8::MAX), "{text:?} is too long");
    out.push(u8::try_from(text.len()).unwrap_or(u8::MAX));
    out.extend_from_slice(text.as_bytes());
}

/// A key of one journal.
pub(crate) fn journal_key(group: u32, tag: u8, journal: u32, rest: &[u8]) -> Vec<u8> {
    let mut key = prefix(group, tag);
    key.extend_from_slice(&journal.to_be_bytes());
    key.extend_from_slice(rest);
    key
}

/// Like [`read_all`], for a value that begins with its version. The version is compared first: another one may have another layout.
pub(crate) fn read_versioned<'a, T>(
    value: &'a [u8],
    what: &'static str,
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, CanonicalError>,
) -> Result<T, LedgerError> {
    match value.split_first() {
        Some((&VALUE_VERSION, value)) => read_all(value, what, read),
        Some(_) => Err(LedgerError::Version(what)),
        None => Err(LedgerError::Corrupt(what)),
    }
}

/// Reads a value completely. `what` names the value in the error if it is malformed.
pub(crate) fn read_all<'a, T>(
    value: &'a [u8],
    what: &'static str,
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, CanonicalError>,
) -> Result<T, LedgerError> {
    let mut reader = Reader::new(value);
    match read(&mut reader) {
        Ok(read) if reader.is_empty() => Ok(read),
        _ => Err(LedgerError::Corrupt(what)),
    }
}
