//! Decides when a group's next checkpoint is due, and stores one.
//!
//! Invariants: only bytes with right checksums are stored; a table that the newest checkpoint has is not stored again; one part is in
//! memory at a time.

use bytes::Bytes;
use tercet_storage::GroupId;
use tercet_storage::cipher::{self, Key};
use tercet_storage::table::{PAGE_BYTES, TableId, are_pages_intact};

use super::{Checkpoint, Part, StateFile};
use crate::error::{BackupError, Result, sift};
use crate::name::EpochName;
use crate::repository::Repository;
use crate::store::Put;

/// A replay of so many entries takes a fraction of a second.
const ENTRIES: u64 = 100_000;
/// A larger history waits for this share of it, whose replay takes less time than copying the rest.
const SHARE: u64 = 100;
const DAY_US: u64 = 86_400_000_000;

/// What a node says of a group's state.
#[derive(Debug, Clone, Copy, Default)]
pub struct Size {
    /// The entries of its journals.
    pub entries: u64,
    /// The last record of the newest unit that has a hole.
    pub last_hole: Option<u64>,
}

/// Whether a group that has this newest checkpoint needs another.
pub fn is_due(newest: Option<&Checkpoint>, size: Size, now_us: i64) -> bool {
    let new = size.entries.saturating_sub(newest.map_or(0, |newest| newest.entries));
    let is_old = newest.is_some_and(|newest| newest.taken_us.abs_diff(now_us) >= DAY_US);
    size.last_hole > newest.map(|newest| newest.name.index)
        || new >= ENTRIES.max(size.entries / SHARE)
        || is_old && new > 0
}

/// Gives some bytes of a table, or with `None` of the rows, from an offset on.
pub type Piecewise<'a> = dyn FnMut(Option<TableId>, u64) -> Result<Bytes> + 'a;

fn gather(part: &Part, table: Option<TableId>, read: &mut Piecewise<'_>) -> Result<Vec<u8>> {
    let (mut plain, length) = (Vec::new(), usize::try_from(part.bytes).unwrap_or(0));
    while plain.len() < length {
        let piece = read(table, part.offset + plain.len() as u64)?;
        if piece.is_empty() {
            return Err(BackupError::Source("a file of its checkpoint ends early".into()));
        }
        plain.extend_from_slice(&piece[..piece.len().min(length - plain.len())]);
    }
    match table.filter(|id| !are_pages_intact(*id, part.offset / PAGE_BYTES as u64, &plain)) {
        Some(id) => Err(BackupError::Source(format!("its table {id} is damaged"))),
        None => Ok(plain),
    }
}

impl Repository {
    /// A group's newest checkpoint of an epoch, unless a listing shows that it is damaged.
    pub fn newest_checkpoint(&self, epoch: EpochName, group: GroupId) -> Result<Option<Checkpoint>> {
        let Some(name) = self.checkpoints(epoch, group)?.pop() else { return Ok(None) };
        let listed = |checkpoint| self.ensure_listed(&checkpoint).map(|()| checkpoint);
        Ok(sift(self.checkpoint(name).and_then(listed))?.ok())
    }

    /// Stores a checkpoint whose rows have this CRC, and returns the bytes written. `newest` is what [`Self::newest_checkpoint`] gave.
    pub fn store_checkpoint(
        &self,
        mut checkpoint: Checkpoint,
        (newest, rows_crc): (Option<&Checkpoint>, u32),
        read: &mut Piecewise<'_>,
    ) -> Result<u64> {
        let (key, index) = (self.widest_key()?, checkpoint.name.index);
        let (listed, mut written) = (self.listed_parts(checkpoint.name)?, 0);
        for table in &mut checkpoint.tables {
            let is_same = |known: &&StateFile| (known.id, known.bytes) == (table.id, table.bytes);
            *table = *newest
                .and_then(|newest| newest.tables.iter().find(is_same))
                .unwrap_or(&StateFile { since: index, ..*table });
        }
        for table in checkpoint.tables.iter().filter(|table| table.since == index) {
            for part in checkpoint.parts_of(table) {
                // An attempt that was interrupted may have stored it.
                if !listed.contains_key(&part.name) || sift(self.read_part(&part))?.is_err() {
                    written += self.put(&key, &part.name, &gather(&part, Some(TableId(table.id)), read)?)?;
                }
            }
        }
        (checkpoint.rows.id, checkpoint.rows.since) = (rand::random(), index);
        let mut crc = crc32fast::Hasher::new();
        for part in checkpoint.parts_of(&checkpoint.rows) {
            let plain = gather(&part, None, read)?;
            crc.update(&plain);
            written += self.put(&key, &part.name, &plain)?;
        }
        if crc.finalize() != rows_crc {
            return Err(BackupError::Source("the rows of its checkpoint are damaged".into()));
        }
        sift(self.ensure_listed(&checkpoint))?.map_err(|damage| BackupError::Store(damage.to_string()))?;
        Ok(written + self.put(&key, &checkpoint.name.to_string(), &checkpoint.encode())?)
    }

    /// Stores an object in place of any other of its name, which the caller knows to be damaged or as good.
    fn put(&self, key: &Key, name: &str, plain: &[u8]) -> Result<u64> {
        let path = self.path(name);
        self.ensure_key_is_stored(key)?;
        let stored = cipher::encrypt(key, &path, plain);
        let stored = Bytes::from(stored.map_err(|error| BackupError::Store(format!("{path}: {error}")))?);
        if !self.store.backend.put(&path, stored.clone(), Put::Create)? {
            self.store.backend.put(&path, stored.clone(), Put::Replace)?;
        }
        Ok(stored.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use tercet_storage::LogRecord;
    use tercet_storage::folder::{Folder as _, SimFolder};
    use tercet_storage::table::TableWriter;

    use super::*;
    use crate::checkpoint::CheckpointName;

    #[test]
    fn a_checkpoint_is_due_after_many_entries_after_a_day_and_behind_a_hole() {
        let newest = |entries| Checkpoint {
            name: CheckpointName { index: 50, epoch: EpochName { number: 1, id: [0; 16] }, group: 0 },
            taken_us: 0,
            entries,
            node: String::new(),
            rows: StateFile { id: 0, bytes: 0, since: 50 },
            tables: Vec::new(),
            units: Vec::new(),
            terms: Vec::new(),
            origin: LogRecord { index: 0, term: 0, leader: 0, tag: 0, payload: Bytes::new() },
        };
        for (had, entries, last_hole, days, expected) in [
            (None, 99_999, None, 9, false),
            (None, 100_000, None, 0, true),
            (None, 5, Some(3), 0, true),
            (Some(5), 5, Some(50), 9, false),
            (Some(5), 5, Some(51), 0, true),
            (Some(5), 6, None, 0, false),
            (Some(5), 6, None, 1, true),
            (Some(1_000_000_000), 1_005_000_000, None, 0, false),
            (Some(1_000_000_000), 1_011_000_000, None, 0, true),
        ] {
            let due = is_due(had.map(newest).as_ref(), Size { entries, last_hole }, days * 86_400_000_000);
            assert_eq!(due, expected, "{had:?}, {entries}, {last_hole:?}, {days}");
        }
    }

    #[test]
    fn each_part_of_a_table_has_exactly_its_pages_wherever_the_nodes_pieces_end() {
        let folder = std::sync::Arc::new(SimFolder::new(0));
        let mut writer = TableWriter::create(folder.clone(), "table", TableId(1), 0).unwrap();
        writer.push_mark(0, 1, 1, b"mark").unwrap();
        writer.finish().unwrap();
        let table = folder.read("table").unwrap();
        let mut read =
            |_, at| Ok(table.iter().copied().skip(usize::try_from(at).unwrap()).take(1_000).collect());
        for offset in [0, PAGE_BYTES] {
            let part = Part { name: String::new(), offset: offset as u64, bytes: PAGE_BYTES as u64 };
            assert_eq!(gather(&part, Some(TableId(1)), &mut read).unwrap(), table[offset..][..PAGE_BYTES]);
        }
    }
}
