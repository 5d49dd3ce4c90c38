//! Which row of the index has an open hold.
//!
//! Below level 3 a row's key is the hold's sequence number. But the index never frees a leaf that was emptied, and a start reads all of them. So
//! from level 3 on a hold takes the lowest free *slot*, and the keys stay within a range that the number of open holds bounds.
//!
//! Invariants: a hold has at most one row, and keeps it to its end; a checkpoint writes a key once, so a slot is free only for the next one; a hold
//! that begins and ends between two checkpoints costs no write.
//!
//! ```text
//! key (behind the journal)   value
//! seq u64                    the hold (checkpoint.rs)
//! 2^63 + slot u64            seq u64, the hold; or nothing, if the slot is free
//! ```

use std::collections::{BTreeMap, BTreeSet};

use tercet_proto::limits::MAX_OPEN_HOLDS;

use super::store::LedgerError;

/// The key of the first slot.
const FIRST_SLOT: u64 = 1 << 63;
/// So many slots keep a row while they are free. Many removals make a start copy the whole index.
const KEPT_SLOTS: u64 = 1 << 14;
/// The open holds of one checkpoint, and those of the one before.
const SLOTS_MAX: u64 = 2 * MAX_OPEN_HOLDS as u64;

/// See the module's description.
#[derive(Default)]
pub(super) struct HoldRows {
    /// The keys of the holds that have a row, by their sequence numbers.
    keys: BTreeMap<u64, u64>,
    /// The number of slots that were ever taken, and the keys of the free ones among them.
    slots: u64,
    free: BTreeSet<u64>,
    /// Those that the present checkpoint has freed.
    freed: Vec<u64>,
    has_slots: bool,
}

impl HoldRows {
    /// Begins a checkpoint, which may give slots to new holds.
    pub(super) fn begin(&mut self, has_slots: bool) {
        self.free.extend(self.freed.drain(..));
        self.has_slots = has_slots;
    }

    /// The key and the value that a checkpoint writes for a hold with this content, or for its end. None: it writes nothing.
    pub(super) fn write(&mut self, seq: u64, hold: Option<Vec<u8>>) -> Option<(u64, Option<Vec<u8>>)> {
        let Some(hold) = hold else {
            let key = self.keys.remove(&seq)?;
            self.freed.extend((key >= FIRST_SLOT).then_some(key));
            return Some((key, (FIRST_SLOT..FIRST_SLOT + KEPT_SLOTS).contains(&key).then(Vec::new)));
        };
        let key = *self.keys.entry(seq).or_insert_with(|| {
            if !self.has_slots {
                return seq;
            }
            self.free.pop_first().unwrap_or_else(|| {
                self.slots += 1;
                FIRST_SLOT + self.slots - 1
            })
        });
        Some((key, Some(if key < FIRST_SLOT { hold } else { [&seq.to_le_bytes()[..], &hold].concat() })))
    }

    /// Takes the rows of the index, in their order. Returns the sequence number and the content of a row's hold.
    pub(super) fn load<'v>(
        &mut self,
        key: &[u8],
        value: &'v [u8],
    ) -> Result<Option<(u64, &'v [u8])>, LedgerError> {
        const CORRUPT: LedgerError = LedgerError::Corrupt("hold");
        let key = key.try_into().map(u64::from_be_bytes).map_err(|_| CORRUPT)?;
        let (seq, hold) = match key.checked_sub(FIRST_SLOT) {
            None => (key, value),
            Some(_) if value.is_empty() => return Ok(None),
            Some(slot) if (self.slots..SLOTS_MAX).contains(&slot) => {
                self.free.extend(FIRST_SLOT + self.slots..key);
                self.slots = slot + 1;
                let (seq, hold) = value.split_first_chunk().ok_or(CORRUPT)?;
                (u64::from_le_bytes(*seq), hold)
            }
            Some(_) => return Err(CORRUPT),
        };
        if self.keys.insert(seq, key).is_none() { Ok(Some((seq, hold))) } else { Err(CORRUPT) }
    }
}
