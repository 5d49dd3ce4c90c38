//! The pages of a table: a body, and a trailer with its kind, its length and a checksum.
//!
//! Invariant: a body leaves this file only if its page's checksum is right for this table and this place.

use std::ops::Range;
use std::sync::Arc;

use super::error::{Damage, TableError};
use crate::folder::Folder;

/// The size of a page. A table consists of whole pages.
pub const PAGE_BYTES: usize = 4096;
/// The most that a page's body holds.
pub(super) const BODY_BYTES: usize = PAGE_BYTES - 16;
const CHECKSUM_AT: usize = PAGE_BYTES - 4;
/// How many pages a scan reads at once.
const SCAN_PAGES: u64 = 32;

pub(super) type Page = [u8; PAGE_BYTES];

/// Takes the next page of a part of a table.
pub(super) type Emit<'e> = dyn FnMut(Kind, &[u8]) -> Result<(), TableError> + 'e;

/// What a page holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Rows = 1,
    Filter = 2,
    Leaf = 3,
    /// The rest of a mark that is longer than a body.
    Overflow = 4,
    Branch = 5,
    Head = 6,
}

impl Kind {
    const ALL: [Self; 6] = [Self::Rows, Self::Filter, Self::Leaf, Self::Overflow, Self::Branch, Self::Head];
}

fn checksum(id: u128, number: u64, page: &[u8]) -> [u8; 4] {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&id.to_le_bytes());
    crc.update(&number.to_le_bytes());
    crc.update(&page[..CHECKSUM_AT]);
    crc.finalize().to_le_bytes()
}

/// Appends a page. `body` has at most [`BODY_BYTES`].
pub(super) fn encode(into: &mut Vec<u8>, id: u128, number: u64, kind: Kind, body: &[u8]) {
    let start = into.len();
    into.extend_from_slice(body);
    into.resize(start + BODY_BYTES, 0);
    into.extend_from_slice(&[kind as u8, 0]);
    into.extend_from_slice(&u16::try_from(body.len()).unwrap_or(u16::MAX).to_le_bytes());
    into.resize(start + CHECKSUM_AT, 0);
    let sum = checksum(id, number, &into[start..]);
    into.extend_from_slice(&sum);
}

/// A page's kind and body.
pub(super) fn decode(id: u128, number: u64, page: &Page) -> Result<(Kind, &[u8]), Damage> {
    if page[CHECKSUM_AT..] != checksum(id, number, page) {
        return Err(Damage::Checksum);
    }
    let kind = Kind::ALL.into_iter().find(|kind| *kind as u8 == page[BODY_BYTES]);
    let len = u16::from_le_bytes([page[BODY_BYTES + 2], page[BODY_BYTES + 3]]);
    kind.zip(page[..BODY_BYTES].get(..len.into())).ok_or(Damage::Malformed)
}

/// Takes the first bytes of `from`.
pub(super) fn take<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = from.split_first_chunk()?;
    *from = rest;
    Some(*first)
}

/// Takes a little-endian number from the front of `from`.
pub(super) fn take_u64(from: &mut &[u8]) -> Option<u64> {
    take(from).map(u64::from_le_bytes)
}

/// A table's file.
pub(super) struct TableFile {
    pub(super) folder: Arc<dyn Folder>,
    pub(super) path: String,
    pub(super) id: u128,
}

impl TableFile {
    pub(super) fn damaged(&self, page: Option<u64>, damage: Damage) -> TableError {
        TableError::damaged(&self.path, page, damage)
    }

    pub(super) fn malformed(&self, page: u64) -> TableError {
        self.damaged(Some(page), Damage::Malformed)
    }

    pub(super) fn fill(&self, first: u64, into: &mut [u8]) -> Result<(), TableError> {
        let read = self.folder.read_at(&self.path, first.saturating_mul(PAGE_BYTES as u64), into);
        read.map_err(|error| TableError::reading(&self.path, Some(first), error))
    }

    /// Lets the disk read these runs of pages side by side.
    pub(super) fn will_read(&self, runs: &[Range<u64>]) {
        let offset = |number: u64| number.saturating_mul(PAGE_BYTES as u64);
        let ranges: Vec<_> = runs.iter().map(|run| offset(run.start)..offset(run.end)).collect();
        if !ranges.is_empty() {
            self.folder.will_read(&self.path, &ranges);
        }
    }

    /// Reads one page.
    pub(super) fn read<'p>(&self, number: u64, page: &'p mut Page) -> Result<(Kind, &'p [u8]), TableError> {
        self.fill(number, page)?;
        decode(self.id, number, page).map_err(|damage| self.damaged(Some(number), damage))
    }
}

/// Reads a range of pages in order, many at a time.
pub(super) struct Scan {
    pub(super) file: Arc<TableFile>,
    /// The pages that are not handed out yet.
    left: Range<u64>,
    buffer: Vec<Page>,
    /// How many pages of the buffer are handed out.
    used: usize,
}

impl Scan {
    pub(super) const fn new(file: Arc<TableFile>, pages: Range<u64>) -> Self {
        Self { file, left: pages, buffer: Vec::new(), used: 0 }
    }

    /// The number of the next page.
    pub(super) const fn position(&self) -> u64 {
        self.left.start
    }

    pub(super) fn is_done(&self) -> bool {
        self.left.is_empty()
    }

    /// The next page. Asking beyond the range means that the content is malformed. An error leaves the position where it is.
    pub(super) fn next_page(&mut self) -> Result<(Kind, &[u8]), TableError> {
        let number = self.left.start;
        if self.is_done() {
            return Err(self.file.malformed(number));
        }
        if self.used == self.buffer.len() {
            self.used = usize::try_from((self.left.end - number).min(SCAN_PAGES)).unwrap_or(1);
            self.buffer.resize(self.used, [0; PAGE_BYTES]);
            self.file.fill(number, self.buffer.as_flattened_mut())?;
            self.used = 0;
        }
        let page = decode(self.file.id, number, &self.buffer[self.used]);
        let page = page.map_err(|damage| self.file.damaged(Some(number), damage))?;
        self.used += 1;
        self.left.start += 1;
        Ok(page)
    }
}
