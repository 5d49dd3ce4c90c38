//! What the rows of a table were before changes that may not be shown yet.
//!
//! The balances of a journal are those of its newest entry. If that entry still waits for the remote site (class `geo`), a reader gets earlier
//! ones. So the first change of a row by each proposal keeps what the row was before, until the proposal is known to be placed.
//!
//! Invariants: everything here follows from the log; it is dropped only when the log says that it is placed, so a reader who is shown at least
//! that much finds what it needs; checkpoints hold it, too, so that it outlives a restart while the remote site is cut off.

use std::collections::{HashMap, VecDeque};

/// The changes of rows, which are named by their numbers. `B` is what a row was before.
pub(crate) struct Unplaced<B> {
    /// Per row, ascending: the log index of the change, and what was before.
    rows: HashMap<u32, VecDeque<(u64, B)>>,
    /// The same changes in the order of the log: log index, row.
    changes: VecDeque<(u64, u32)>,
    /// The log indexes whose changes the index holds.
    stored: VecDeque<u64>,
    /// The last log index of which a checkpoint has taken the changes.
    taken_through: u64,
    placed_through: u64,
}

/// The changes of one proposal, by row. None: they are placed by now.
pub(crate) type Changed<'u, B> = (u64, Option<Vec<(u32, &'u B)>>);

impl<B> Default for Unplaced<B> {
    fn default() -> Self {
        let (changes, stored) = (VecDeque::new(), VecDeque::new());
        Self { rows: HashMap::new(), changes, stored, taken_through: 0, placed_through: 0 }
    }
}

impl<B> Unplaced<B> {
    /// The proposal at `log_index` is about to change a row for the first time.
    pub(crate) fn note(&mut self, log_index: u64, row: u32, before: B) {
        self.changes.push_back((log_index, row));
        self.rows.entry(row).or_default().push_back((log_index, before));
    }

    /// The number of changes.
    pub(crate) fn len(&self) -> usize {
        self.changes.len()
    }

    /// Forgets all changes after the first `len`, because they were taken back. Returns their rows.
    pub(crate) fn truncate(&mut self, len: usize) -> Vec<u32> {
        let forgotten = self.changes.split_off(len);
        for (_, row) in forgotten.iter().rev() {
            if self.rows.get_mut(row).is_some_and(|row| row.pop_back().is_some() && row.is_empty()) {
                self.rows.remove(row);
            }
        }
        forgotten.into_iter().map(|(_, row)| row).collect()
    }

    /// A row as of a log index. None: as it is now.
    pub(crate) fn at(&self, row: u32, log_index: u64) -> Option<&B> {
        let changes = self.rows.get(&row)?;
        changes.get(changes.partition_point(|(changed, _)| *changed <= log_index)).map(|(_, before)| before)
    }

    /// The rows that have changed after a log index. One may come several times.
    pub(crate) fn changed_after(&self, log_index: u64) -> impl Iterator<Item = u32> {
        self.changes.iter().filter(move |(changed, _)| *changed > log_index).map(|(_, row)| *row)
    }

    /// Everything up to a log index may be shown.
    pub(crate) fn placed(&mut self, log_index: u64) {
        self.placed_through = self.placed_through.max(log_index);
        while let Some((_, row)) = self.changes.pop_front_if(|(changed, _)| *changed <= log_index) {
            if self.rows.get_mut(&row).is_some_and(|row| row.pop_front().is_some() && row.is_empty()) {
                self.rows.remove(&row);
            }
        }
    }

    /// What has changed here since the last checkpoint.
    pub(crate) fn take_changed(&mut self) -> Vec<Changed<'_, B>> {
        let mut writes: Vec<Changed<'_, B>> = Vec::new();
        while let Some(placed) = self.stored.pop_front_if(|stored| *stored <= self.placed_through) {
            writes.push((placed, None));
        }
        let new = self.changes.partition_point(|(at, _)| *at <= self.taken_through);
        for (log_index, row) in self.changes.range(new..) {
            let Some(changes) = self.rows.get(row) else { continue };
            // A row that every payment touches has as many changes as there are proposals.
            let found = changes.binary_search_by_key(log_index, |(at, _)| *at);
            let Some((_, before)) = found.ok().and_then(|found| changes.get(found)) else { continue };
            match writes.last_mut() {
                Some((last, Some(rows))) if last == log_index => rows.push((*row, before)),
                _ => {
                    self.stored.push_back(*log_index);
                    writes.push((*log_index, Some(vec![(*row, before)])));
                }
            }
        }
        self.taken_through = self.changes.back().map_or(self.taken_through, |(at, _)| *at);
        writes
    }

    /// Takes the changes of one proposal from the index. They come in the order of the log.
    pub(crate) fn load(&mut self, log_index: u64, rows: Vec<(u32, B)>) {
        for (row, before) in rows {
            self.note(log_index, row, before);
        }
        self.stored.push_back(log_index);
        self.taken_through = log_index;
    }
}
