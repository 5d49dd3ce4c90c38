//! What the rows of a table were before changes that may not be shown yet.
//!
//! The balances of a journal are those of its newest entry. If that entry still waits for the remote site (class `geo`), a reader gets earlier
//! ones. So the first change of a row by each proposal keeps what the row was before, until the proposal is known to be placed.
//!
//! Invariants: everything here follows from the log; it is dropped only when the log says that it is placed, so a reader who is shown at least
//! that much finds what it needs; checkpoints hold it, too, so that it outlives a restart while the remote site is cut off.

use std::collections::VecDeque;

/// One change of a row.
struct Change<B> {
    log_index: u64,
    row: u32,
    /// The number of the row's change before this one. 0: there was none.
    previous: u64,
    before: B,
}

/// The changes of rows, which are named by their numbers. `B` is what a row was before.
///
/// Changes are numbered from 1, and each names the one before it of the same row. So neither a change nor its placement allocates or hashes.
pub(crate) struct Unplaced<B> {
    /// In the order of the log.
    changes: VecDeque<Change<B>>,
    /// How many changes were placed and are gone.
    gone: u64,
    /// By row: the number of its newest change, which may be gone.
    newest: Vec<u64>,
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
        Self { changes, gone: 0, newest: Vec::new(), stored, taken_through: 0, placed_through: 0 }
    }
}

impl<B> Unplaced<B> {
    /// The proposal at `log_index` is about to change a row for the first time.
    pub(crate) fn note(&mut self, log_index: u64, row: u32, before: B) {
        if self.newest.len() <= row as usize {
            self.newest.resize(row as usize + 1, 0);
        }
        let number = self.gone + self.changes.len() as u64 + 1;
        let previous = std::mem::replace(&mut self.newest[row as usize], number);
        self.changes.push_back(Change { log_index, row, previous, before });
    }

    /// The number of changes.
    pub(crate) fn len(&self) -> usize {
        self.changes.len()
    }

    /// Forgets all changes after the first `len`, because they were taken back. Returns their rows.
    pub(crate) fn truncate(&mut self, len: usize) -> Vec<u32> {
        let forgotten = self.changes.split_off(len);
        forgotten.iter().rev().for_each(|change| self.newest[change.row as usize] = change.previous);
        forgotten.into_iter().map(|change| change.row).collect()
    }

    /// None: it is gone.
    fn change(&self, number: u64) -> Option<&Change<B>> {
        self.changes.get(usize::try_from(number.checked_sub(self.gone + 1)?).ok()?)
    }

    /// A row as of a log index. None: as it is now.
    pub(crate) fn at(&self, row: u32, log_index: u64) -> Option<&B> {
        let newest = self.change(*self.newest.get(row as usize)?);
        let backwards = std::iter::successors(newest, |change| self.change(change.previous));
        backwards.take_while(|change| change.log_index > log_index).last().map(|change| &change.before)
    }

    /// The rows that have changed after a log index, each once.
    pub(crate) fn changed_after(&self, log_index: u64) -> impl Iterator<Item = u32> {
        let is_later = move |change: &&Change<B>| change.log_index > log_index;
        let is_first =
            move |change: &&Change<B>| !self.change(change.previous).is_some_and(|it| is_later(&it));
        self.changes.iter().filter(is_later).filter(is_first).map(|change| change.row)
    }

    /// Everything up to a log index may be shown.
    pub(crate) fn placed(&mut self, log_index: u64) {
        self.placed_through = self.placed_through.max(log_index);
        while self.changes.pop_front_if(|change| change.log_index <= log_index).is_some() {
            self.gone += 1;
        }
    }

    /// What has changed here since the last checkpoint.
    pub(crate) fn take_changed(&mut self) -> Vec<Changed<'_, B>> {
        let mut writes: Vec<Changed<'_, B>> = Vec::new();
        while let Some(placed) = self.stored.pop_front_if(|stored| *stored <= self.placed_through) {
            writes.push((placed, None));
        }
        let new = self.changes.partition_point(|change| change.log_index <= self.taken_through);
        for Change { log_index, row, before, .. } in self.changes.range(new..) {
            match writes.last_mut() {
                Some((last, Some(rows))) if last == log_index => rows.push((*row, before)),
                _ => {
                    self.stored.push_back(*log_index);
                    writes.push((*log_index, Some(vec![(*row, before)])));
                }
            }
        }
        self.taken_through = self.changes.back().map_or(self.taken_through, |change| change.log_index);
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

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Each proposal has its rows, whether it is taken back, and how far placement lags behind it.
        #[test]
        fn a_row_is_what_its_first_later_change_has_found(
            proposals in vec((btree_set(0..5_u32, 0..4), any::<bool>(), 0..12_u64), 1..30),
        ) {
            let (mut unplaced, mut kept) = (Unplaced::default(), Vec::new());
            for (log_index, (rows, is_taken_back, lag)) in (1_u64..).zip(proposals) {
                let mark = unplaced.len();
                rows.iter().for_each(|row| unplaced.note(log_index, *row, (log_index, *row)));
                if is_taken_back {
                    prop_assert_eq!(unplaced.truncate(mark), Vec::from_iter(rows));
                } else {
                    kept.extend(rows.into_iter().map(|row| (log_index, row)));
                }
                let placed = log_index.saturating_sub(lag);
                unplaced.placed(placed);
                kept.retain(|(changed, _)| *changed > placed);
                for shown in placed..=log_index {
                    let first = |row| kept.iter().find(|change| change.0 > shown && change.1 == row);
                    prop_assert!((0..6).all(|row| unplaced.at(row, shown) == first(row)));
                    let mut changed = Vec::from_iter(unplaced.changed_after(shown));
                    changed.sort_unstable();
                    prop_assert_eq!(changed, Vec::from_iter((0..5).filter(|row| first(*row).is_some())));
                }
            }
        }
    }
}
