//! Reads the keys that level 1 has stored in the index. Each of its checkpoints wrote one *run*: its keys, sorted, in blocks of a few KiB.
//!
//! Invariants: a key is in at most one run; no block is empty; runs are numbered from 1 without a gap.
//!
//! ```text
//! block: record*, at least one; the first shares nothing
//! record: how many first bytes it shares with the key before u8 | length of the rest u8 | the rest of (journal id u32 big-endian,
//!         key) | how many bytes seq takes u8 | seq, little-endian, without leading zeros; its highest bit is set if the entry was refused
//!         | content hash's first 16 bytes
//! ```

use tercet_proto::canonical::{CanonicalError, Reader};
use tercet_storage::table::RECORD_BYTES;

use crate::ledger::storage::key_record::CONTENT_BYTES;
use crate::ledger::storage::store::{self, KeyIndex, LedgerError, TAG_KEY};

const CORRUPT: LedgerError = LedgerError::Corrupt("run of keys");

/// Takes a journal's id, a key, and the key's record as a table has it.
type TakeKey<'t> = dyn FnMut(u32, &[u8], [u8; RECORD_BYTES]) + 't;

/// Visits every key of a group, oldest run first. Returns the number of runs.
pub(super) fn scan(group: u32, index: &dyn KeyIndex, each: &mut TakeKey<'_>) -> Result<u64, LedgerError> {
    let mut newest = 0;
    let mut read = Ok(());
    let prefix = store::prefix(group, TAG_KEY);
    index.scan_prefix(&prefix, &mut |key, block| {
        let number = key.get(prefix.len()..).and_then(|rest| rest.first_chunk()).copied();
        read = match number.map(u64::from_be_bytes) {
            Some(number) if number == newest.max(1) || number == newest + 1 => {
                newest = number;
                read_block(block, each)
            }
            _ => Err(CORRUPT),
        };
        read.is_ok()
    })?;
    read.map(|()| newest)
}

/// Visits every key of one run. Returns the index keys of the run's blocks.
pub(super) fn scan_run(
    group: u32,
    index: &dyn KeyIndex,
    number: u64,
    each: &mut TakeKey<'_>,
) -> Result<Vec<Vec<u8>>, LedgerError> {
    let prefix = [store::prefix(group, TAG_KEY).as_slice(), &number.to_be_bytes()].concat();
    let (mut blocks, mut read) = (Vec::new(), Err(CORRUPT));
    index.scan_prefix(&prefix, &mut |key, block| {
        blocks.push(key.to_vec());
        read = read_block(block, each);
        read.is_ok()
    })?;
    read.map(|()| blocks)
}

fn read_block(block: &[u8], each: &mut TakeKey<'_>) -> Result<(), LedgerError> {
    const INVALID: CanonicalError = CanonicalError::Invalid { what: "run of keys" };
    if block.is_empty() {
        return Err(CORRUPT);
    }
    let mut text = Vec::new();
    store::read_all(block, "run of keys", |reader: &mut Reader<'_>| {
        while !reader.is_empty() {
            let (shared, rest) = (reader.u8("")?, reader.u8("")?);
            if usize::from(shared) > text.len() {
                return Err(INVALID);
            }
            text.truncate(shared.into());
            text.extend_from_slice(reader.bytes(rest.into(), "")?);
            let mut record = [0; RECORD_BYTES];
            let (seq, content) = record.split_at_mut(size_of::<u64>());
            let length = usize::from(reader.u8("")?);
            seq.get_mut(..length).ok_or(INVALID)?.copy_from_slice(reader.bytes(length, "")?);
            content.copy_from_slice(reader.bytes(CONTENT_BYTES, "")?);
            let (journal, key) = text.split_first_chunk().ok_or(INVALID)?;
            each(u32::from_be_bytes(*journal), key, record);
        }
        Ok(())
    })
}
