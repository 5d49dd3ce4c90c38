//! Tables: immutable files that hold a group's keys and marks, so that neither a start nor memory grows with the history.
//!
//! A table has *rows* (the hash of a key, and its record) in the order of their hashes, a *filter* that denies nearly every other
//! hash and tells where a row lies, and a B-tree of *marks*. [`TableWriter`] writes one, [`Merge`] makes one of several, and
//! [`Check`] reads one whole. `storage/FORMAT.md` describes the bytes.
//!
//! Invariants: nothing is taken from a page whose checksum is wrong, and the checksum covers the table's id and the page's number;
//! a page that cannot be read is an error, never "absent"; opening reads one page; no answer depends on whether the filter is loaded.

mod batch;
mod check;
mod error;
mod filter;
mod head;
mod marks;
mod merge;
mod page;
mod rows;
mod writer;

use std::fmt;
use std::sync::Arc;

pub use batch::may_have;
pub use check::Check;
pub use error::{Damage, TableError};
pub use filter::{FILTER_WORDS, Filter, FilterLoader};
pub use head::{DIR, TableId, TableInfo, id_of, path_of};
pub use marks::{MarkRow, Marks};
pub use merge::{Merge, choose_merge};
pub use page::PAGE_BYTES;
pub use rows::{KeyHash, RECORD_BYTES, Row, Rows, Seed, sort_rows};
pub use writer::TableWriter;

use crate::folder::Folder;
use filter::Probe;
use head::Head;
use page::TableFile;

/// An open table. A clone is cheap, and has the filter that the original had at that moment.
#[derive(Clone)]
pub struct Table {
    file: Arc<TableFile>,
    head: Head,
    filter: Option<Filter>,
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table").field("path", &self.path()).field("info", self.info()).finish_non_exhaustive()
    }
}

impl Table {
    /// Opens the table that a list describes.
    pub fn open(folder: Arc<dyn Folder>, path: &str, listed: &TableInfo) -> Result<Self, TableError> {
        let table = Self::read(folder, path, Some(listed.id))?;
        if table.info() == listed { Ok(table) } else { Err(table.file.damaged(None, Damage::Foreign)) }
    }

    /// Opens a table without its list. If its name has an id, that must be the table's.
    pub fn open_unlisted(folder: Arc<dyn Folder>, path: &str) -> Result<Self, TableError> {
        Self::read(folder, path, id_of(path))
    }

    fn read(folder: Arc<dyn Folder>, path: &str, expected: Option<TableId>) -> Result<Self, TableError> {
        let head = Head::read(&folder, path)?;
        let table = Self::of(folder, path, head);
        if expected.is_some_and(|id| id != head.info.id) {
            return Err(table.file.damaged(None, Damage::Foreign));
        }
        Ok(table)
    }

    fn of(folder: Arc<dyn Folder>, path: &str, head: Head) -> Self {
        let file = Arc::new(TableFile { folder, path: path.to_owned(), id: head.info.id.0 });
        Self { file, head, filter: None }
    }

    /// What a list keeps of it.
    pub const fn info(&self) -> &TableInfo {
        &self.head.info
    }

    /// Its path in the folder.
    pub fn path(&self) -> &str {
        &self.file.path
    }

    /// Begins to read the filter into memory. Without it, [`Table::find`] reads a page for each new key.
    pub fn load_filter(&self) -> FilterLoader {
        self.load_filter_words(FILTER_WORDS)
    }

    /// The same with only so many words of each block, from 1 to [`FILTER_WORDS`]. Each takes an equal part of the memory.
    pub fn load_filter_words(&self, words: usize) -> FilterLoader {
        FilterLoader::new(self.file.clone(), self.info().keys, words)
    }

    /// Exchanges the filter in memory, and returns the old one, which may take long to drop. Another table's filter is not taken.
    pub fn set_filter(&mut self, filter: Option<Filter>) -> Option<Filter> {
        std::mem::replace(&mut self.filter, filter.filter(|filter| filter.table() == self.file.id))
    }

    /// The filter, if it is in memory.
    pub const fn filter(&self) -> Option<&Filter> {
        self.filter.as_ref()
    }

    /// Whether the filter is in memory.
    pub const fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    /// The record of a key.
    pub fn find(&self, hash: KeyHash) -> Result<Option<[u8; RECORD_BYTES]>, TableError> {
        find(std::slice::from_ref(self), hash)
    }

    /// Reads what its filter has of these hashes, so that the processor's cache has it for [`Table::find`].
    pub fn prefetch(&self, hashes: &[KeyHash]) {
        self.filter.iter().for_each(|filter| filter.prefetch(hashes));
    }

    /// This table's newest mark of a journal that begins at or before `seq`.
    pub fn mark_by_seq(&self, journal: u32, seq: u64) -> Result<Option<MarkRow>, TableError> {
        self.head.tree.floor_by_seq(&self.file, journal, seq)
    }

    /// This table's newest mark of a journal at or below a log index.
    pub fn mark_by_log_index(&self, journal: u32, log_index: u64) -> Result<Option<MarkRow>, TableError> {
        self.head.tree.floor_by_log_index(&self.file, journal, log_index)
    }

    /// All rows, ascending by hash.
    pub fn rows(&self) -> Rows {
        Rows::new(self.file.clone(), self.info().keys)
    }

    /// All marks, ascending by journal and sequence number.
    pub fn marks(&self) -> Marks {
        Marks::new(self.file.clone(), self.info().mark_pages())
    }

    /// Begins to check the whole file.
    pub fn check(&self) -> Check {
        Check::new(self)
    }
}

/// Whether these bytes are whole pages of a table with their right checksums, from the page `first` on.
pub fn are_pages_intact(id: TableId, first: u64, bytes: &[u8]) -> bool {
    let (pages, rest) = bytes.as_chunks();
    rest.is_empty() && (first..).zip(pages).all(|(number, page)| page::decode(id.0, number, page).is_ok())
}

/// Prepares [`find`] for up to some hundred hashes. The filters are far larger than the processor's cache, and this way it waits for
/// the memory of many hashes at once.
pub fn prefetch(tables: &[Table], hashes: &[KeyHash]) {
    tables.iter().filter_map(Table::filter).for_each(|filter| filter.prefetch(hashes));
}

/// The record of a key in any of the tables. The last one is asked first.
pub fn find(tables: &[Table], hash: KeyHash) -> Result<Option<[u8; RECORD_BYTES]>, TableError> {
    let probe = Probe::new(hash);
    for table in tables.iter().rev() {
        let keys = table.info().keys;
        let place = match &table.filter {
            Some(filter) if filter.words() == FILTER_WORDS => filter.place(&probe),
            Some(filter) if !filter.passes(&probe) => None,
            _ => filter::place_on_disk(&table.file, keys, &probe)?,
        };
        if let Some(place) = place
            && let Some(record) = rows::search(&table.file, keys, &place, hash)?
        {
            return Ok(Some(record));
        }
    }
    Ok(None)
}

/// The mark that holds a journal's entry `seq`, in any of the tables. The last one is asked first. `covers` is given marks that
/// begin at or before `seq`, and says whether one reaches that far.
pub fn mark_by_seq(
    tables: &[Table],
    journal: u32,
    seq: u64,
    covers: impl Fn(&MarkRow) -> bool,
) -> Result<Option<MarkRow>, TableError> {
    for table in tables.iter().rev() {
        if let Some(mark) = table.mark_by_seq(journal, seq)?.filter(&covers) {
            return Ok(Some(mark));
        }
    }
    Ok(None)
}

/// A journal's newest mark at or below a log index, of all the tables.
pub fn mark_by_log_index(
    tables: &[Table],
    journal: u32,
    log_index: u64,
) -> Result<Option<MarkRow>, TableError> {
    let mut best: Option<MarkRow> = None;
    for table in tables.iter().rev() {
        if best.as_ref().is_some_and(|best| best.log_index >= table.head.tree.highest_log_index) {
            continue;
        }
        let found = table.mark_by_log_index(journal, log_index)?;
        best = best.into_iter().chain(found).max_by_key(|mark| mark.log_index);
    }
    Ok(best)
}
