//! The rows of a table: the hash of a key and its record, ascending by hash, in the table's first pages.
//!
//! Hashes are spread evenly, so a row's place follows from its hash, and the rows need no index pages: the filter names a range of
//! about 2,000 rows, and the guess within that range is off by a fifth of a page on average.
//!
//! Invariant: every page of rows but the last is full.

use std::fmt;
use std::hash::Hasher as _;
use std::ops::Range;
use std::sync::Arc;

use siphasher::sip128::{Hasher128 as _, SipHasher13};

use super::error::TableError;
use super::page::{BODY_BYTES, Kind, PAGE_BYTES, Scan, TableFile};

/// The size of what is stored with a key.
pub const RECORD_BYTES: usize = 24;
pub(super) const ROW_BYTES: usize = 16 + RECORD_BYTES;
pub(super) const ROWS_PER_PAGE: u64 = (BODY_BYTES / ROW_BYTES) as u64;

/// The secret of a group's hashes. Whoever does not know it cannot choose keys that collide.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Seed(pub [u8; 16]);

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed(..)")
    }
}

impl Seed {
    /// The hash of a journal's key.
    pub fn hash(&self, journal: u32, key: &[u8]) -> KeyHash {
        let mut hasher = SipHasher13::new_with_key(&self.0);
        hasher.write(key);
        hasher.write(&journal.to_le_bytes());
        KeyHash(u128::from_le_bytes(hasher.finish128().as_bytes()))
    }
}

/// What stands for a journal's key in a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash(pub u128);

impl KeyHash {
    /// The upper half, which decides the order and the place.
    #[inline]
    pub(super) const fn upper(self) -> u64 {
        (self.0 >> 64) as u64
    }
}

/// Maps all `u64` evenly and in order onto `0..count`.
#[inline]
pub(super) const fn scale(fraction: u64, count: u64) -> u64 {
    ((fraction as u128 * count as u128) >> 64) as u64
}

/// Like [`scale`], for a position in memory.
#[expect(clippy::cast_possible_truncation, reason = "it is below `count`")]
#[inline]
pub(super) const fn scale_index(fraction: u64, count: usize) -> usize {
    scale(fraction, count as u64) as usize
}

/// A key and what is stored with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Row {
    /// The key.
    pub hash: KeyHash,
    /// Its record, which only the ledger understands.
    pub record: [u8; RECORD_BYTES],
}

impl Row {
    #[inline]
    pub(super) fn encode(&self) -> [u8; ROW_BYTES] {
        let mut bytes = [0; ROW_BYTES];
        bytes[..16].copy_from_slice(&self.hash.0.to_le_bytes());
        bytes[16..].copy_from_slice(&self.record);
        bytes
    }

    #[inline]
    fn decode(bytes: &[u8; ROW_BYTES]) -> Self {
        let (mut hash, mut record) = ([0; 16], [0; RECORD_BYTES]);
        hash.copy_from_slice(&bytes[..16]);
        record.copy_from_slice(&bytes[16..]);
        Self { hash: KeyHash(u128::from_le_bytes(hash)), record }
    }
}

/// The rows in the order of their hashes. It deals them into buckets of about two, which takes linear time for real hashes.
pub fn sort_rows(rows: &[Row]) -> Vec<Row> {
    let buckets = rows.len() / 2 + 1;
    let bucket = |row: &Row| scale_index(row.hash.upper(), buckets);
    // At first the size of each bucket, then its next free place, and so at last its end.
    let mut places = vec![0; buckets];
    rows.iter().for_each(|row| places[bucket(row)] += 1);
    places.iter_mut().fold(0, |start, place| start + std::mem::replace(place, start));
    let mut sorted = rows.to_vec();
    for row in rows {
        let place = &mut places[bucket(row)];
        sorted[*place] = *row;
        *place += 1;
    }
    let mut start = 0;
    for end in places {
        sorted[start..end].sort_unstable_by_key(|row| row.hash);
        start = end;
    }
    sorted
}

/// How many pages the rows of so many keys take.
pub(super) const fn pages_for(keys: u64) -> u64 {
    keys.div_ceil(ROWS_PER_PAGE)
}

/// The rows of a page, if it is what the page with this number must be.
fn rows_of(keys: u64, number: u64, (kind, body): (Kind, &[u8])) -> Option<&[[u8; ROW_BYTES]]> {
    let expected = keys.checked_sub(number.checked_mul(ROWS_PER_PAGE)?)?.min(ROWS_PER_PAGE);
    let (rows @ [_, ..], []) = body.as_chunks() else { return None };
    (kind == Kind::Rows && rows.len() as u64 == expected).then_some(rows)
}

/// Where a hash lies if the table has it.
pub(super) struct Place {
    /// The numbers of the rows among which it is.
    pub(super) rows: Range<u64>,
    /// How far into them it is expected, in 2^-64.
    pub(super) fraction: u64,
}

impl Place {
    /// The number that the row is expected to have.
    fn guess(&self) -> u64 {
        self.rows.start + scale(self.fraction, self.rows.end - self.rows.start)
    }

    /// The pages that all but a few in ten thousand searches keep to.
    pub(super) fn likely_pages(&self) -> Range<u64> {
        const OFF_BY: u64 = 80;
        self.guess().saturating_sub(OFF_BY).max(self.rows.start) / ROWS_PER_PAGE
            ..pages_for(self.guess().saturating_add(OFF_BY).min(self.rows.end))
    }
}

/// Looks for a row, from the page where it is expected towards the one where it must be.
pub(super) fn search(
    file: &TableFile,
    keys: u64,
    place: &Place,
    hash: KeyHash,
) -> Result<Option<[u8; RECORD_BYTES]>, TableError> {
    let Range { start, end } = place.rows;
    let mut pages = start / ROWS_PER_PAGE..pages_for(end);
    let mut number = place.guess() / ROWS_PER_PAGE;
    let mut page = [0; PAGE_BYTES];
    while !pages.is_empty() {
        number = number.clamp(pages.start, pages.end - 1);
        let rows =
            rows_of(keys, number, file.read(number, &mut page)?).ok_or_else(|| file.malformed(number))?;
        match rows.binary_search_by_key(&hash, |row| Row::decode(row).hash) {
            Ok(at) => return Ok(Some(Row::decode(&rows[at]).record)),
            Err(0) => pages.end = number,
            Err(at) if at == rows.len() => pages.start = number + 1,
            Err(_) => break,
        }
    }
    Ok(None)
}

/// The rows of a table, in order. It ends after an error.
pub struct Rows {
    /// `None` after an error.
    scan: Option<Scan>,
    keys: u64,
    page: Vec<[u8; ROW_BYTES]>,
    /// How many rows of the page are handed out.
    used: usize,
}

impl Rows {
    pub(super) const fn new(file: Arc<TableFile>, keys: u64) -> Self {
        Self { scan: Some(Scan::new(file, 0..pages_for(keys))), keys, page: Vec::new(), used: 0 }
    }

    /// False: there is no further page.
    #[cold]
    fn turn_page(&mut self) -> Result<bool, TableError> {
        let Some(mut scan) = self.scan.take().filter(|scan| !scan.is_done()) else { return Ok(false) };
        let number = scan.position();
        let Some(rows) = rows_of(self.keys, number, scan.next_page()?) else {
            return Err(scan.file.malformed(number));
        };
        rows.clone_into(&mut self.page);
        (self.scan, self.used) = (Some(scan), 0);
        Ok(true)
    }
}

impl Iterator for Rows {
    type Item = Result<Row, TableError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.used == self.page.len() {
            match self.turn_page() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
        self.used += 1;
        Some(Ok(Row::decode(&self.page[self.used - 1])))
    }
}
