//! Which row of the index has an open hold.
//!
//! Writing a row costs more than booking a hold, so the holds among 16 consecutive entries share one, as a *block*. The index never frees a leaf
//! that was emptied, and a start reads all of them. So a block takes the lowest free *slot*, and the keys stay within a range that the number of
//! open holds bounds.
//!
//! Below level 5 a hold had a slot of its own, and below level 3 a row under its sequence number. Such a hold moves into its block when anything
//! in that changes.
//!
//! Invariants: a hold is in at most one row; a checkpoint writes a key once, so a slot is free only for the next one; a hold
//! that begins and ends between two checkpoints costs no write.
//!
//! ```text
//! key (behind the journal)   value
//! seq u64                    the hold (hold_codec.rs)
//! 2^63 + slot u64            seq u64, the hold; or nothing, if the slot is free;
//!                            or 2^63 + a block's first seq u64, and for each hold: its seq less that one u8, length u32, the hold
//! ```

use std::collections::{BTreeMap, BTreeSet};

use tercet_proto::canonical::CanonicalError;
use tercet_proto::limits::MAX_OPEN_HOLDS;

use super::store::{self, LedgerError};

/// The key of the first slot.
const FIRST_SLOT: u64 = 1 << 63;
/// So many slots keep a row while they are free. Many removals make a start copy the whole index.
const KEPT_SLOTS: u64 = 1 << 14;
/// The open holds of one checkpoint, and those of the one before.
const SLOTS_MAX: u64 = 2 * MAX_OPEN_HOLDS as u64;
/// Marks a sequence number as the first one of a block.
const BLOCK: u64 = 1 << 63;
pub(crate) const BLOCK_ENTRIES: u64 = 16;

/// The key of a row behind the journal, and its value. None: the row is removed.
type Write = (u64, Option<Vec<u8>>);

/// The rows of the index that hold a journal's open holds.
#[derive(Default)]
pub(crate) struct HoldRows {
    /// The keys of the holds and blocks that have a row, by their sequence numbers.
    keys: BTreeMap<u64, u64>,
    /// The number of slots that were ever taken, and the keys of the free ones among them.
    slots: u64,
    free: BTreeSet<u64>,
    /// Those that the present checkpoint has freed.
    freed: Vec<u64>,
}

impl HoldRows {
    /// Begins a checkpoint.
    pub(crate) fn begin(&mut self) {
        self.free.extend(self.freed.drain(..));
    }

    /// What a checkpoint writes for the entries from `first_seq` on that share a row. `holds` has the contents of the open ones among them.
    pub(crate) fn write(&mut self, first_seq: u64, holds: Vec<(u64, Vec<u8>)>) -> Vec<Write> {
        let singles = Vec::from_iter(
            self.keys.range(first_seq..first_seq + BLOCK_ENTRIES).map(|(seq, _)| (*seq, None)),
        );
        let block = (BLOCK + first_seq, (!holds.is_empty()).then(|| encode_block(holds)));
        singles.into_iter().chain([block]).filter_map(|(seq, content)| self.write_row(seq, content)).collect()
    }

    /// The write for a hold or a block with this content, or for its end. None: it needs none.
    fn write_row(&mut self, seq: u64, hold: Option<Vec<u8>>) -> Option<Write> {
        let Some(hold) = hold else {
            let key = self.keys.remove(&seq)?;
            self.freed.extend((key >= FIRST_SLOT).then_some(key));
            return Some((key, (FIRST_SLOT..FIRST_SLOT + KEPT_SLOTS).contains(&key).then(Vec::new)));
        };
        let key = *self.keys.entry(seq).or_insert_with(|| {
            self.free.pop_first().unwrap_or_else(|| {
                self.slots += 1;
                FIRST_SLOT + self.slots - 1
            })
        });
        Some((key, Some([&seq.to_le_bytes()[..], &hold].concat())))
    }

    /// Takes the rows of the index, in their order. Returns the sequence number and the content of each hold in a row.
    pub(crate) fn load<'v>(
        &mut self,
        key: &[u8],
        value: &'v [u8],
    ) -> Result<Vec<(u64, &'v [u8])>, LedgerError> {
        const CORRUPT: LedgerError = LedgerError::Corrupt("hold");
        let key = key.try_into().map(u64::from_be_bytes).map_err(|_| CORRUPT)?;
        let (seq, hold) = match key.checked_sub(FIRST_SLOT) {
            None => (key, value),
            Some(_) if value.is_empty() => return Ok(Vec::new()),
            Some(slot) if (self.slots..SLOTS_MAX).contains(&slot) => {
                self.free.extend(FIRST_SLOT + self.slots..key);
                self.slots = slot + 1;
                let (seq, hold) = value.split_first_chunk().ok_or(CORRUPT)?;
                (u64::from_le_bytes(*seq), hold)
            }
            Some(_) => return Err(CORRUPT),
        };
        if self.keys.insert(seq, key).is_some() {
            return Err(CORRUPT);
        }
        seq.checked_sub(BLOCK)
            .map_or_else(|| Ok(vec![(seq, hold)]), |first_seq| decode_block(first_seq, hold))
    }
}

fn encode_block(holds: Vec<(u64, Vec<u8>)>) -> Vec<u8> {
    let mut value = Vec::with_capacity(holds.iter().map(|(_, hold)| hold.len() + 5).sum());
    for (seq, hold) in holds {
        value.push((seq % BLOCK_ENTRIES) as u8);
        value.extend(u32::try_from(hold.len()).unwrap_or(u32::MAX).to_le_bytes());
        value.extend(hold);
    }
    value
}

/// A block is never empty.
fn decode_block(first_seq: u64, value: &[u8]) -> Result<Vec<(u64, &[u8])>, LedgerError> {
    store::read_all(value, "hold", |reader| {
        let mut holds = Vec::new();
        while holds.is_empty() || !reader.is_empty() {
            let seq = first_seq + u64::from(reader.u8("")?);
            if seq - seq % BLOCK_ENTRIES != first_seq {
                return Err(CanonicalError::Invalid { what: "hold" });
            }
            let length = reader.u32("")?;
            holds.push((seq, reader.bytes(length as usize, "")?));
        }
        Ok(holds)
    })
}
