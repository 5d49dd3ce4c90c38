//! A block of a unit: a header, and then its records, plain or compressed.
//!
//! Invariants: the CRC covers the header and the stored bytes, so a block can be used without the unit's back head; no length is
//! used to decompress before that CRC is checked.

use std::io;

use bytes::Bytes;

use super::error::UnitError;
use super::source::Source;
use super::types::length;
use crate::format::le::{put, u32_at, u64_at};
use crate::format::{NO_TERM, NUMBER_LIMIT};
use crate::types::LogRecord;

pub(super) const HEADER_BYTES: usize = 28;
/// What precedes each payload: term, leader, tag and length.
pub(super) const ROW_BYTES: usize = 21;
/// The most plain content of a block. It bounds what a reader allocates.
pub(super) const PLAIN_LIMIT_BYTES: usize = 256 << 20;

/// What follows a block's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Plain = 0,
    Zstd = 1,
    Hole = 2,
}

/// The place and the header of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// Where its header begins in the unit.
    pub offset: u64,
    /// The index of its first record.
    pub first: u64,
    /// The index of its last record.
    pub last: u64,
    pub(super) form: Form,
    pub(super) plain_bytes: u32,
    pub(super) stored_bytes: u32,
    pub(super) crc: u32,
}

impl Block {
    /// Whether it stands for records that were lost on every node.
    pub fn is_hole(&self) -> bool {
        self.form == Form::Hole
    }

    /// Where the next part of the unit begins.
    pub fn end(&self) -> u64 {
        self.offset + HEADER_BYTES as u64 + u64::from(self.stored_bytes)
    }

    pub(super) fn header(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        put(&mut bytes, 0, &self.crc.to_le_bytes());
        put(&mut bytes, 4, &(self.form as u32).to_le_bytes());
        put(&mut bytes, 8, &self.first.to_le_bytes());
        put(&mut bytes, 16, &u32::try_from(self.last - self.first + 1).unwrap_or(0).to_le_bytes());
        put(&mut bytes, 20, &self.plain_bytes.to_le_bytes());
        put(&mut bytes, 24, &self.stored_bytes.to_le_bytes());
        bytes
    }

    /// Sets the CRC, and puts the header before the stored bytes. `whole` has room for it.
    pub(super) fn seal(&mut self, whole: &mut [u8]) {
        self.stored_bytes = length(whole.len() - HEADER_BYTES);
        put(whole, 0, &self.header());
        self.crc = crc32fast::hash(&whole[4..]);
        put(whole, 0, &self.crc.to_le_bytes());
    }

    /// Decodes the header of a block that must begin with the record `first`. Its CRC is not checked.
    pub(super) fn decode(bytes: &[u8; HEADER_BYTES], offset: u64, first: u64) -> Option<Self> {
        let (records, plain_bytes, stored_bytes) = (u32_at(bytes, 16), u32_at(bytes, 20), u32_at(bytes, 24));
        let has_rows = u64::from(plain_bytes) >= u64::from(records) * ROW_BYTES as u64;
        let form = match u32_at(bytes, 4) {
            0 if has_rows && stored_bytes == plain_bytes => Form::Plain,
            1 if has_rows && stored_bytes < plain_bytes => Form::Zstd,
            2 if plain_bytes == 0 && stored_bytes == 0 => Form::Hole,
            _ => return None,
        };
        let last = first.checked_add(u64::from(records.checked_sub(1)?))?;
        (u64_at(bytes, 8) == first && last < NUMBER_LIMIT && plain_bytes as usize <= PLAIN_LIMIT_BYTES)
            .then(|| Self { offset, first, last, form, plain_bytes, stored_bytes, crc: u32_at(bytes, 0) })
    }

    pub(super) fn damaged(&self) -> UnitError {
        UnitError::Block { first: self.first, last: self.last }
    }

    /// The length of the header and the stored bytes.
    pub(super) fn whole_bytes(&self) -> usize {
        HEADER_BYTES + self.stored_bytes as usize
    }

    /// Checks the header and the stored bytes.
    pub(super) fn check(&self, whole: &[u8]) -> Result<(), UnitError> {
        let is_intact = whole.starts_with(&self.header()) && crc32fast::hash(&whole[4..]) == self.crc;
        if is_intact { Ok(()) } else { Err(self.damaged()) }
    }

    /// Reads its records.
    pub fn read(&self, source: &(impl Source + ?Sized)) -> Result<Vec<LogRecord>, UnitError> {
        let mut whole = vec![0; self.whole_bytes()];
        match source.read_at(self.offset, &mut whole) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(self.damaged()),
            read => read.map_err(UnitError::from).and_then(|()| self.records(whole)),
        }
    }

    /// Checks the header and the stored bytes, and decodes them.
    pub(super) fn records(&self, whole: Vec<u8>) -> Result<Vec<LogRecord>, UnitError> {
        self.check(&whole)?;
        let mut plain = match self.form {
            Form::Hole => return Err(UnitError::Hole { first: self.first, last: self.last }),
            Form::Plain => Bytes::from(whole).slice(HEADER_BYTES..),
            Form::Zstd => zstd::bulk::decompress(&whole[HEADER_BYTES..], self.plain_bytes as usize)
                .map_err(|_| self.damaged())?
                .into(),
        };
        if plain.len() != self.plain_bytes as usize {
            return Err(self.damaged());
        }
        let records: Option<Vec<_>> =
            (self.first..=self.last).map(|index| take_record(&mut plain, index)).collect();
        records.filter(|_| plain.is_empty()).ok_or_else(|| self.damaged())
    }
}

/// Appends a record's row and payload.
pub(super) fn put_record(out: &mut Vec<u8>, record: &LogRecord) {
    out.extend_from_slice(&record.term.to_le_bytes());
    out.extend_from_slice(&record.leader.to_le_bytes());
    out.push(record.tag);
    out.extend_from_slice(&length(record.payload.len()).to_le_bytes());
    out.extend_from_slice(&record.payload);
}

/// Takes a record from the beginning of `bytes`, without copying its payload.
pub(super) fn take_record(bytes: &mut Bytes, index: u64) -> Option<LogRecord> {
    let row = bytes.get(..ROW_BYTES)?;
    let (term, leader, tag) = (u64_at(row, 0), u64_at(row, 8), row[16]);
    let end = ROW_BYTES.checked_add(u32_at(row, 17) as usize).filter(|end| *end <= bytes.len())?;
    let payload = bytes.split_to(end).slice(ROW_BYTES..);
    (term != NO_TERM).then_some(LogRecord { index, term, leader, tag, payload })
}

/// Decodes record 0 as heads and `TERMS` hold it: a row and a payload, or nothing. `None` = malformed.
pub(super) fn decode_origin(bytes: &[u8]) -> Option<Option<LogRecord>> {
    if bytes.is_empty() {
        return Some(None);
    }
    let mut rest = Bytes::copy_from_slice(bytes);
    take_record(&mut rest, 0).filter(|_| rest.is_empty()).map(Some)
}
