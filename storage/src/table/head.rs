//! What identifies a table: its id, its name, the description that a list keeps, and the head, which is its last page.
//!
//! Invariant: a head that decodes describes parts that fit into the file.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use super::error::{Damage, TableError};
use super::filter;
use super::marks::Tree;
use super::page::{self, Kind, PAGE_BYTES, take, take_u64};
use super::rows::ROW_BYTES;
use crate::folder::Folder;

/// The directory of all tables, within a data directory.
pub const DIR: &str = "tables";

/// The last two bytes are the format's version.
const MAGIC: [u8; 8] = *b"TRCTAB01";

/// Tells a table from every other one, of any node and any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableId(pub u128);

impl fmt::Display for TableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The path of a group's table in a data directory.
pub fn path_of(group: u32, id: TableId) -> String {
    format!("{DIR}/{group}/{id}.table")
}

/// The id in the name or the path of a finished table.
pub fn id_of(path: &str) -> Option<TableId> {
    let name = path.rsplit('/').next()?.strip_suffix(".table")?;
    u128::from_str_radix(name, 16).ok().map(TableId).filter(|id| id.to_string() == name)
}

/// The XOR of rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RowSum([u64; ROW_BYTES / 8]);

impl RowSum {
    #[inline]
    pub(super) fn add(&mut self, row: &[u8; ROW_BYTES]) {
        for (sum, word) in self.0.iter_mut().zip(row.as_chunks().0) {
            *sum ^= u64::from_le_bytes(*word);
        }
    }

    pub(super) fn with(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] ^ other.0[word]))
    }
}

/// What a list keeps of a table. [`Table::open`](super::Table::open) compares all of it with the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableInfo {
    /// Its id.
    pub id: TableId,
    /// The number of rows.
    pub keys: u64,
    /// The number of marks.
    pub marks: u64,
    /// The length of the file, in pages.
    pub pages: u64,
    pub(super) row_sum: RowSum,
    pub(super) mark_sum: u32,
}

impl TableInfo {
    /// The length of the file.
    pub const fn bytes(&self) -> u64 {
        self.pages.saturating_mul(PAGE_BYTES as u64)
    }

    /// The memory that the filter takes when it is loaded.
    pub const fn filter_bytes(&self) -> u64 {
        let pages = filter::pages_of(self.keys);
        (pages.end - pages.start).saturating_mul(PAGE_BYTES as u64)
    }

    /// The bytes of the file that rows and filter take.
    pub const fn key_bytes(&self) -> u64 {
        filter::pages_of(self.keys).end.saturating_mul(PAGE_BYTES as u64)
    }

    /// The bytes of the file that marks take.
    pub const fn mark_bytes(&self) -> u64 {
        self.bytes().saturating_sub(self.key_bytes()).saturating_sub(PAGE_BYTES as u64)
    }

    pub(super) const fn mark_pages(&self) -> Range<u64> {
        filter::pages_of(self.keys).end..self.pages.saturating_sub(1)
    }

    /// Its bytes, always equally many.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.id.0.to_le_bytes().to_vec();
        for number in [self.keys, self.marks, self.pages].iter().chain(&self.row_sum.0) {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        bytes.extend_from_slice(&self.mark_sum.to_le_bytes());
        bytes
    }

    /// Reverses [`TableInfo::encode`]. `None`: the bytes describe no table.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        Self::take(&mut bytes).filter(|_| bytes.is_empty())
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let id = TableId(u128::from_le_bytes(take(from)?));
        let (keys, marks, pages) = (take_u64(from)?, take_u64(from)?, take_u64(from)?);
        let mut row_sum = RowSum::default();
        row_sum.add(&take(from)?);
        let mark_sum = u32::from_le_bytes(take(from)?);
        (filter::pages_of(keys).end < pages).then_some(Self { id, keys, marks, pages, row_sum, mark_sum })
    }
}

/// The content of a table's last page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) info: TableInfo,
    pub(super) tree: Tree,
}

impl Head {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut body = [&MAGIC[..], &self.info.encode()].concat();
        self.tree.encode(&mut body);
        body
    }

    fn decode(body: &[u8]) -> Option<Self> {
        let mut rest = body.strip_prefix(&MAGIC)?;
        let info = TableInfo::take(&mut rest)?;
        let tree = Tree::decode(&mut rest, info.marks, info.mark_sum, info.mark_pages())?;
        rest.is_empty().then_some(Self { info, tree })
    }

    /// Reads the head of whichever table a file holds.
    pub(super) fn read(folder: &Arc<dyn Folder>, path: &str) -> Result<Self, TableError> {
        let len = folder.len(path).map_err(|error| TableError::reading(path, None, error))?;
        if len == 0 || !len.is_multiple_of(PAGE_BYTES as u64) {
            return Err(TableError::damaged(path, None, Damage::Length));
        }
        let (number, mut page) = (len / PAGE_BYTES as u64 - 1, [0; PAGE_BYTES]);
        let read = folder.read_at(path, len - PAGE_BYTES as u64, &mut page);
        read.map_err(|error| TableError::reading(path, Some(number), error))?;
        let damaged = |damage| TableError::damaged(path, Some(number), damage);
        let id = take(&mut &page[MAGIC.len()..]).map_or(0, u128::from_le_bytes);
        let (kind, body) = page::decode(id, number, &page).map_err(damaged)?;
        let head = Self::decode(body).filter(|head| kind == Kind::Head && head.info.bytes() == len);
        head.ok_or_else(|| damaged(Damage::Malformed))
    }
}
