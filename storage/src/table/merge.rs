//! Makes one table of several, in steps, and decides which tables to take.
//!
//! Invariants: memory does not grow with the tables; the result gets its name only if the count and the XOR of its rows and of its
//! marks equal those of the inputs; the inputs are not changed.

use std::hint::select_unpredictable;
use std::sync::Arc;

use super::Table;
use super::error::TableError;
use super::head::{RowSum, TableId, TableInfo};
use super::marks::{MarkRow, Marks};
use super::page::BODY_BYTES;
use super::rows::{ROW_BYTES, Row, Rows, Seed};
use super::writer::TableWriter;
use crate::folder::Folder;

/// A merge takes at least so many tables ...
const INPUTS_MIN: usize = 4;
/// ... and at most so many, if merging has fallen behind.
const INPUTS_MAX: usize = 8;
/// Tables are of similar size if the largest is at most so many times the smallest.
const SIMILAR: u64 = 3;

/// Chooses the smallest tables of similar size, of which there must be four. `bytes` are the sizes of the tables that are in no merge,
/// and `room` is the most that the result may take. Returns their positions in `bytes`, ascending.
pub fn choose_merge(bytes: &[u64], room: Option<u64>) -> Option<Vec<usize>> {
    let mut order: Vec<usize> = (0..bytes.len()).collect();
    order.sort_by_key(|at| bytes[*at]);
    (0..order.len()).find_map(|first| {
        let (largest, mut total) = (bytes[order[first]].saturating_mul(SIMILAR), 0_u64);
        let fits = |at: &usize| {
            total = total.saturating_add(bytes[*at]);
            bytes[*at] <= largest && room.is_none_or(|room| total <= room)
        };
        let mut chosen: Vec<usize> =
            order[first..].iter().copied().take(INPUTS_MAX).take_while(fits).collect();
        chosen.sort_unstable();
        (chosen.len() >= INPUTS_MIN).then_some(chosen)
    })
}

impl TableId {
    /// The id for a merge of these tables.
    pub fn merged(inputs: &[Table]) -> Self {
        let ids: Vec<u8> = inputs.iter().flat_map(|table| table.info().id.0.to_le_bytes()).collect();
        Self(Seed([0; 16]).hash(0, &ids).0)
    }
}

/// What a merge must keep.
#[derive(Default, PartialEq, Eq)]
struct Totals {
    keys: u64,
    marks: u64,
    row_sum: RowSum,
    mark_sum: u32,
}

impl Totals {
    fn with(self, info: &TableInfo) -> Self {
        Self {
            keys: self.keys.saturating_add(info.keys),
            marks: self.marks.saturating_add(info.marks),
            row_sum: self.row_sum.with(info.row_sum),
            mark_sum: self.mark_sum ^ info.mark_sum,
        }
    }
}

/// The next item of each input that has one, and the rest of that input.
struct Fronts<T, I> {
    fronts: Vec<T>,
    rests: Vec<I>,
}

impl<T, I: Iterator<Item = Result<T, TableError>>> Fronts<T, I> {
    fn new(inputs: impl Iterator<Item = I>) -> Result<Self, TableError> {
        let (mut fronts, mut rests) = (Vec::new(), Vec::new());
        for mut input in inputs {
            if let Some(front) = input.next() {
                fronts.push(front?);
                rests.push(input);
            }
        }
        Ok(Self { fronts, rests })
    }

    /// Takes the item with the least key.
    #[inline]
    fn pop<K: Ord + Copy>(&mut self, key: impl Fn(&T) -> K) -> Result<Option<T>, TableError> {
        let Some(first) = self.fronts.first() else { return Ok(None) };
        let (mut at, mut least) = (0, key(first));
        for (place, front) in self.fronts.iter().enumerate().skip(1) {
            // Hashes are random, so the processor would guess a branch wrong for nearly every row.
            let other = key(front);
            at = select_unpredictable(other < least, place, at);
            least = select_unpredictable(other < least, other, least);
        }
        Ok(Some(match self.rests[at].next() {
            Some(next) => std::mem::replace(&mut self.fronts[at], next?),
            None => {
                self.rests.swap_remove(at);
                self.fronts.swap_remove(at)
            }
        }))
    }
}

/// A merge in progress. Dropping it removes what is unfinished.
pub struct Merge {
    path: String,
    /// `None`: it has finished or failed.
    writer: Option<TableWriter>,
    rows: Fronts<Row, Rows>,
    marks: Fronts<MarkRow, Marks>,
    /// The sum of the inputs, which the new table must equal.
    expected: Totals,
}

impl Merge {
    /// Begins to write a table with all rows and marks of `inputs`. None of them may be in two inputs.
    pub fn begin(
        inputs: &[Table],
        folder: Arc<dyn Folder>,
        path: &str,
        id: TableId,
    ) -> Result<Self, TableError> {
        let rows = Fronts::new(inputs.iter().map(Table::rows))?;
        let marks = Fronts::new(inputs.iter().map(Table::marks))?;
        let expected = inputs.iter().map(Table::info).fold(Totals::default(), Totals::with);
        let writer = TableWriter::create(folder, path, id, expected.keys)?;
        Ok(Self { path: path.to_owned(), writer: Some(writer), rows, marks, expected })
    }

    /// Writes about so many pages. Returns the table once it is durable under its name; its filter is not loaded. An error ends
    /// the merge.
    pub fn step(&mut self, pages: u64) -> Result<Option<Table>, TableError> {
        let Some(mut writer) = self.writer.take() else {
            return Err(TableError::Inconsistent { path: self.path.clone(), what: "its merge has ended" });
        };
        let mut bytes_left = pages.max(1).saturating_mul(BODY_BYTES as u64);
        while bytes_left > 0 {
            let written = if let Some(row) = self.rows.pop(|row| row.hash)? {
                writer.push_row(&row)?;
                ROW_BYTES as u64
            } else if let filter_pages @ 1.. = writer.write_filter()? {
                filter_pages * BODY_BYTES as u64
            } else if let Some(mark) = self.marks.pop(|mark| (mark.journal, mark.first_seq))? {
                writer.push_mark(mark.journal, mark.first_seq, mark.log_index, &mark.value)?;
                mark.value.len() as u64 + 16
            } else {
                let is_complete = |info: &TableInfo| self.expected == Totals::default().with(info);
                return writer.finish_if(is_complete).map(Some);
            };
            bytes_left = bytes_left.saturating_sub(written);
        }
        self.writer = Some(writer);
        Ok(None)
    }
}
