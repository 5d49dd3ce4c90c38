//! Writes a table from its first page to its last, in memory that does not grow with it.
//!
//! The filter is made along with the rows, but stands behind them. What of it does not fit into a buffer waits in `PATH.spill`.
//!
//! Invariants: a table gets its name only when it is whole and synced, and [`TableWriter::finish`] returns only when that name is
//! durable; rows and marks that are out of order never reach a finished table; after an error nothing is finished.

use std::io::{self, Write as _};
use std::sync::Arc;

use super::Table;
use super::error::TableError;
use super::filter::{self, FilterBuilder};
use super::head::{Head, RowSum, TableId, TableInfo};
use super::marks::{Key, TreeBuilder};
use super::page::{self, BODY_BYTES, Kind, PAGE_BYTES};
use super::rows::{KeyHash, Row};
use crate::folder::{Folder, Writer, parent};

/// So many pages are written at once.
const BUFFER_PAGES: usize = 64;
/// A file is synced after so many writes (16 MiB), because one large sync would hold up the log's.
const WRITES_PER_SYNC: u64 = 64;

/// Consecutive pages on their way into a temporary file, which goes when this is dropped.
struct Output {
    folder: Arc<dyn Folder>,
    path: String,
    id: u128,
    /// Made by the first write.
    file: Option<Box<dyn Writer>>,
    buffer: Vec<u8>,
    next_page: u64,
    writes: u64,
}

impl Output {
    fn new(folder: Arc<dyn Folder>, path: String, id: TableId, first_page: u64) -> Self {
        Self { folder, path, id: id.0, file: None, buffer: Vec::new(), next_page: first_page, writes: 0 }
    }

    fn failed(&self, error: io::Error) -> TableError {
        TableError::writing(&self.path, error)
    }

    fn push(&mut self, kind: Kind, body: &[u8]) -> Result<(), TableError> {
        page::encode(&mut self.buffer, self.id, self.next_page, kind, body);
        self.next_page += 1;
        if self.buffer.len() >= BUFFER_PAGES * PAGE_BYTES {
            self.write((self.writes + 1).is_multiple_of(WRITES_PER_SYNC))
                .map_err(|error| self.failed(error))?;
        }
        Ok(())
    }

    fn write(&mut self, syncs: bool) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(self.folder.create(&self.path)?),
        };
        file.write_all(&self.buffer)?;
        self.buffer.clear();
        self.writes += 1;
        if syncs { file.sync() } else { Ok(()) }
    }

    /// Passes the pages of one write on to another output, whose next pages they are. Behind the last write comes the buffer.
    fn replay(&self, write: u64, to: &mut Self) -> Result<(), TableError> {
        let mut read = Vec::new();
        if write < self.writes {
            read.resize(BUFFER_PAGES * PAGE_BYTES, 0);
            let offset = write * read.len() as u64;
            self.folder.read_at(&self.path, offset, &mut read).map_err(|error| self.failed(error))?;
        }
        for page in if write < self.writes { &read } else { &self.buffer }.as_chunks().0 {
            let page = page::decode(self.id, to.next_page, page);
            let (kind, body) = page.map_err(|damage| self.failed(io::Error::other(damage)))?;
            to.push(kind, body)?;
        }
        Ok(())
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if self.file.take().is_some() {
            // If this fails, the next start removes the file.
            let _ = self.folder.remove(&self.path);
        }
    }
}

/// Which part of the table is being written. Each follows the one before, and an error leads to `Failed`.
enum Part {
    Rows,
    /// So many writes of the spilled filter are copied.
    Filter(u64),
    Marks,
    Failed,
}

/// Writes a table: first all rows, then all marks. Dropping it removes what is unfinished.
pub struct TableWriter {
    path: String,
    part: Part,
    keys: u64,
    rows: u64,
    last: Option<KeyHash>,
    row_sum: RowSum,
    /// The rows that are in no page yet.
    body: Vec<u8>,
    filter: FilterBuilder,
    tree: TreeBuilder,
    output: Output,
    spill: Output,
}

impl TableWriter {
    /// Begins a table with exactly `keys` rows. No other content may ever get this `id`.
    pub fn create(folder: Arc<dyn Folder>, path: &str, id: TableId, keys: u64) -> Result<Self, TableError> {
        let filter_pages = filter::pages_of(keys);
        let mut output = Output::new(folder.clone(), format!("{path}.tmp"), id, 0);
        output.file = Some(folder.create(&output.path).map_err(|error| output.failed(error))?);
        Ok(Self {
            path: path.to_owned(),
            part: Part::Rows,
            keys,
            rows: 0,
            last: None,
            row_sum: RowSum::default(),
            body: Vec::with_capacity(BODY_BYTES),
            filter: FilterBuilder::new(keys),
            tree: TreeBuilder::new(filter_pages.end),
            output,
            spill: Output::new(folder, format!("{path}.spill"), id, filter_pages.start),
        })
    }

    #[cold]
    fn refuse(&mut self, what: &'static str) -> TableError {
        self.part = Part::Failed;
        TableError::Inconsistent { path: self.path.clone(), what }
    }

    /// Adds a row whose hash is greater than all before.
    #[inline]
    pub fn push_row(&mut self, row: &Row) -> Result<(), TableError> {
        if self.rows == self.keys {
            return Err(self.refuse("it has more keys than announced"));
        }
        if self.last.replace(row.hash).is_some_and(|last| last >= row.hash) {
            return Err(self.refuse("a key comes twice or out of order"));
        }
        let bytes = row.encode();
        self.rows += 1;
        self.row_sum.add(&bytes);
        self.body.extend_from_slice(&bytes);
        let mut written = self.filter.push(row.hash, &mut |kind, body| self.spill.push(kind, body));
        if self.body.len() == BODY_BYTES || self.rows == self.keys {
            written = written.and_then(|()| self.output.push(Kind::Rows, &self.body));
            self.body.clear();
        }
        written.inspect_err(|_| self.part = Part::Failed)
    }

    /// Writes the next portion of the filter, once all rows are there. Returns how many pages that were at most; 0: it is complete.
    pub(super) fn write_filter(&mut self) -> Result<u64, TableError> {
        match std::mem::replace(&mut self.part, Part::Failed) {
            Part::Rows if self.rows < self.keys => {
                return Err(self.refuse("it has fewer keys than announced"));
            }
            Part::Rows => {
                self.filter.finish(&mut |kind, body| self.spill.push(kind, body))?;
                self.part = Part::Filter(0);
            }
            Part::Filter(write) => {
                self.spill.replay(write, &mut self.output)?;
                self.part = if write < self.spill.writes { Part::Filter(write + 1) } else { Part::Marks };
            }
            Part::Marks => {
                self.part = Part::Marks;
                return Ok(0);
            }
            Part::Failed => return Err(self.refuse("an earlier step has failed")),
        }
        Ok(BUFFER_PAGES as u64)
    }

    /// Adds a mark of a later journal, or one of the same journal whose sequence number and log index are both greater.
    pub fn push_mark(
        &mut self,
        journal: u32,
        first_seq: u64,
        log_index: u64,
        value: &[u8],
    ) -> Result<(), TableError> {
        while self.write_filter()? > 0 {}
        let key = Key { journal, first_seq, log_index };
        if !self.tree.accepts(&key) {
            return Err(self.refuse("a mark comes twice or out of order"));
        }
        let written = self.tree.push(key, value, &mut |kind, body| self.output.push(kind, body));
        written.inspect_err(|_| self.part = Part::Failed)
    }

    /// Makes the table durable under its name. Its filter is not loaded.
    pub fn finish(self) -> Result<Table, TableError> {
        self.finish_if(|_| true)
    }

    /// Like `finish`, unless `is_complete` denies that the table holds what it should.
    pub(super) fn finish_if(
        mut self,
        is_complete: impl FnOnce(&TableInfo) -> bool,
    ) -> Result<Table, TableError> {
        while self.write_filter()? > 0 {}
        let tree = self.tree.finish(&mut |kind, body| self.output.push(kind, body))?;
        let info = TableInfo {
            id: TableId(self.output.id),
            keys: self.keys,
            marks: tree.count,
            pages: self.output.next_page + 1,
            row_sum: self.row_sum,
            mark_sum: tree.sum,
        };
        if !is_complete(&info) {
            return Err(self.refuse("its rows or marks differ from those of its inputs"));
        }
        let head = Head { info, tree };
        self.output.push(Kind::Head, &head.encode())?;
        self.publish().map_err(|error| TableError::writing(&self.path, error))?;
        Ok(Table::of(self.output.folder.clone(), &self.path, head))
    }

    fn publish(&mut self) -> io::Result<()> {
        let output = &mut self.output;
        output.write(true)?;
        output.folder.rename(&output.path, &self.path)?;
        output.path.clone_from(&self.path);
        output.folder.sync_dir(parent(&self.path))?;
        // From here on the file stays.
        output.file = None;
        Ok(())
    }
}
