//! Checks a whole table, in steps: every checksum, the order of rows and marks, and their count and XOR. It also makes the filter and
//! the tree again, and compares them with the file. So a table that passes finds everything that it holds.
//!
//! Invariants: it reads from the disk, not from the page cache; it changes nothing; memory does not grow with the table.

use super::Table;
use super::error::{Damage, TableError};
use super::filter::{self, FilterBuilder};
use super::head::{Head, RowSum};
use super::marks::{Marks, TreeBuilder};
use super::page::{BODY_BYTES, Kind, Scan};
use super::rows::{KeyHash, ROW_BYTES, Rows};

/// A check in progress.
pub struct Check {
    table: Table,
    progress: Progress,
}

enum Progress {
    NotBegun,
    Reading(Box<Reading>),
    Passed,
}

impl Check {
    pub(super) fn new(table: &Table) -> Self {
        // It must not keep a filter in memory that everybody else has dropped.
        Self { table: Table { filter: None, ..table.clone() }, progress: Progress::NotBegun }
    }

    /// Reads about so many pages. True: the whole table is sound. After an error the next call begins anew.
    pub fn step(&mut self, pages: u64) -> Result<bool, TableError> {
        let mut reading = match std::mem::replace(&mut self.progress, Progress::NotBegun) {
            Progress::NotBegun => Box::new(Reading::begin(&self.table)?),
            Progress::Reading(reading) => reading,
            Progress::Passed => {
                self.progress = Progress::Passed;
                return Ok(true);
            }
        };
        let mut bytes_left = pages.max(1).saturating_mul(BODY_BYTES as u64);
        while bytes_left > 0 {
            let Some(bytes) = reading.check_next()? else {
                reading.finish(&self.table.head)?;
                self.progress = Progress::Passed;
                return Ok(true);
            };
            bytes_left = bytes_left.saturating_sub(bytes as u64);
        }
        self.progress = Progress::Reading(reading);
        Ok(false)
    }
}

struct Reading {
    rows: Rows,
    last: Option<KeyHash>,
    row_sum: RowSum,
    filter: FilterBuilder,
    filter_pages: Scan,
    marks: Marks,
    tree: TreeBuilder,
    mark_pages: Scan,
}

/// The next page of `scan` must be this one.
fn compare(scan: &mut Scan, kind: Kind, body: &[u8]) -> Result<(), TableError> {
    let number = scan.position();
    if scan.next_page()? == (kind, body) { Ok(()) } else { Err(scan.file.malformed(number)) }
}

impl Reading {
    fn begin(table: &Table) -> Result<Self, TableError> {
        let (file, info) = (&table.file, table.info());
        file.folder.drop_cached(&file.path);
        if Head::read(&file.folder, &file.path)? != table.head {
            return Err(file.damaged(None, Damage::Foreign));
        }
        Ok(Self {
            rows: table.rows(),
            last: None,
            row_sum: RowSum::default(),
            filter: FilterBuilder::new(info.keys),
            filter_pages: Scan::new(file.clone(), filter::pages_of(info.keys)),
            marks: table.marks(),
            tree: TreeBuilder::new(info.mark_pages().start),
            mark_pages: Scan::new(file.clone(), info.mark_pages()),
        })
    }

    fn malformed(&self) -> TableError {
        self.mark_pages.file.damaged(None, Damage::Malformed)
    }

    /// Checks the next row or mark, and returns about how many bytes it has. `None`: there is none.
    fn check_next(&mut self) -> Result<Option<usize>, TableError> {
        if let Some(row) = self.rows.next().transpose()? {
            if self.last.replace(row.hash).is_some_and(|last| last >= row.hash) {
                return Err(self.malformed());
            }
            self.row_sum.add(&row.encode());
            self.filter.push(row.hash, &mut |kind, body| compare(&mut self.filter_pages, kind, body))?;
            return Ok(Some(ROW_BYTES));
        }
        let Some((key, value)) = self.marks.next_mark()? else { return Ok(None) };
        if !self.tree.accepts(&key) {
            return Err(self.malformed());
        }
        self.tree.push(key, value, &mut |kind, body| compare(&mut self.mark_pages, kind, body))?;
        Ok(Some(value.len() + 16))
    }

    fn finish(&mut self, head: &Head) -> Result<(), TableError> {
        self.filter.finish(&mut |kind, body| compare(&mut self.filter_pages, kind, body))?;
        let tree = self.tree.finish(&mut |kind, body| compare(&mut self.mark_pages, kind, body))?;
        let agrees = tree == head.tree && self.row_sum == head.info.row_sum && self.mark_pages.is_done();
        if agrees { Ok(()) } else { Err(self.malformed()) }
    }
}
