//! The two heads of a unit.
//!
//! ```text
//! | front head: whose, from where | block | block | ... | back head: the same, and the id, the blocks, the terms, record 0 |
//! ```
//!
//! The front head holds what is known before the first record, so that a unit can be written as a stream. Either head is enough to
//! find the blocks: the back head lists them, and from the front head one block's header leads to the next.
//!
//! Invariants: decoding never panics; a decoded head's blocks and terms cover its records exactly, and its blocks fill the file.

use std::io;
use std::ops::RangeInclusive;

use super::block::{self, Block, decode_origin, put_record};
use super::error::UnitError;
use super::source::Source;
use super::types::{Cluster, Codec, TermSpan, UnitId, length};
use crate::format::NO_TERM;
use crate::format::le::{put, u16_at, u32_at, u64_at};
use crate::types::{GroupId, LogRecord};

const MAGIC: [u8; 8] = *b"TERCETUN";
const VERSION: u16 = 1;
/// The part that both heads begin with.
const SHARED_BYTES: usize = 72;
pub(super) const FRONT_BYTES: usize = SHARED_BYTES + 4;
/// The back head up to its lists.
const FIXED_BYTES: usize = 136;
/// The back head's length and CRC, with which a unit ends.
const TRAILER_BYTES: usize = 8;
const TERM_BYTES: usize = 16;
pub(super) const BACK_LIMIT_BYTES: usize = 64 << 20;

/// What is known of a unit before its first record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// Its cluster.
    pub cluster: Cluster,
    /// Its group.
    pub group: GroupId,
    /// The index of its first record.
    pub first: u64,
    /// The id of the unit before it.
    pub previous: UnitId,
    /// The group's record 0. The unit that holds it needs none here.
    pub origin: Option<LogRecord>,
}

impl Start {
    fn shared(&self) -> [u8; SHARED_BYTES] {
        let mut bytes = [0; SHARED_BYTES];
        put(&mut bytes, 0, &MAGIC);
        put(&mut bytes, 8, &VERSION.to_le_bytes());
        put(&mut bytes, 12, &self.group.to_le_bytes());
        put(&mut bytes, 16, &self.cluster.0);
        put(&mut bytes, 32, &self.first.to_le_bytes());
        put(&mut bytes, 40, &self.previous.0);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..SHARED_BYTES)?;
        if bytes[..8] != MAGIC || u16_at(bytes, 8) != VERSION || u16_at(bytes, 10) != 0 {
            return None;
        }
        Some(Self {
            cluster: Cluster(bytes[16..32].try_into().ok()?),
            group: u32_at(bytes, 12),
            first: u64_at(bytes, 32),
            previous: UnitId::from_slice(&bytes[40..])?,
            origin: None,
        })
    }

    pub(super) fn front(&self) -> [u8; FRONT_BYTES] {
        let mut bytes = [0; FRONT_BYTES];
        put(&mut bytes, 0, &self.shared());
        let crc = crc32fast::hash(&bytes[..SHARED_BYTES]);
        put(&mut bytes, SHARED_BYTES, &crc.to_le_bytes());
        bytes
    }

    /// Reads the front head, which does not hold record 0.
    pub(super) fn read(source: &(impl Source + ?Sized)) -> Result<Self, UnitError> {
        let mut bytes = [0; FRONT_BYTES];
        read_part(source, 0, &mut bytes)?;
        Self::decode(&bytes).filter(|start| start.front() == bytes).ok_or(UnitError::Head)
    }

    /// Finds the blocks up to the record `last` without the back head, as far as their headers lead. No CRC is checked.
    pub(super) fn walk(&self, source: &(impl Source + ?Sized), last: u64) -> Result<Vec<Block>, UnitError> {
        let size = source.size()?;
        let (mut blocks, mut offset, mut next) = (Vec::new(), FRONT_BYTES as u64, self.first);
        let mut header = [0; block::HEADER_BYTES];
        loop {
            let block = match read_part(source, offset, &mut header) {
                Ok(()) => Block::decode(&header, offset, next),
                Err(error) if error.is_shortage() => return Err(error),
                Err(_) => None,
            };
            let Some(block) = block.filter(|block| block.last <= last && block.end() <= size) else {
                return Ok(blocks);
            };
            (offset, next) = (block.end(), block.last + 1);
            blocks.push(block);
        }
    }
}

fn read_part(source: &(impl Source + ?Sized), offset: u64, into: &mut [u8]) -> Result<(), UnitError> {
    match source.read_at(offset, into) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(UnitError::Head),
        read => Ok(read?),
    }
}

/// The back head: all that a unit states about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// Whose unit it is, and where it begins.
    pub start: Start,
    /// The index of its last record.
    pub last: u64,
    /// Its id.
    pub id: UnitId,
    /// The payloads of its records, including those in holes.
    pub payload_bytes: u64,
    /// How it was written.
    pub codec: Codec,
    /// Its blocks, in order.
    pub blocks: Vec<Block>,
    /// The terms of its records, in order.
    pub terms: Vec<TermSpan>,
}

impl Head {
    /// Reads the back head, and nothing else.
    pub fn read(source: &(impl Source + ?Sized)) -> Result<Self, UnitError> {
        let size = source.size()?;
        let mut trailer = [0; TRAILER_BYTES];
        read_part(source, size.checked_sub(TRAILER_BYTES as u64).ok_or(UnitError::Head)?, &mut trailer)?;
        let bytes = u32_at(&trailer, 0) as usize;
        let is_possible = (FIXED_BYTES + TRAILER_BYTES..=BACK_LIMIT_BYTES).contains(&bytes);
        let offset = size.checked_sub(bytes as u64).filter(|_| is_possible).ok_or(UnitError::Head)?;
        let mut back = vec![0; bytes];
        read_part(source, offset, &mut back)?;
        if crc32fast::hash(&back[..bytes - 4]) != u32_at(&back, bytes - 4) {
            return Err(UnitError::Head);
        }
        Self::decode(&back[..bytes - TRAILER_BYTES], Some(offset)).ok_or(UnitError::Head)
    }

    /// Decodes a back head without its unit. Its CRC is not checked.
    pub(super) fn decode_alone(back: &[u8]) -> Option<Self> {
        let bytes = back.len().checked_sub(TRAILER_BYTES).filter(|bytes| *bytes >= FIXED_BYTES)?;
        Self::decode(&back[..bytes], None)
    }

    /// The length of the whole unit.
    pub fn unit_bytes(&self) -> u64 {
        self.blocks.last().map_or(0, Block::end) + self.encode().len() as u64
    }

    /// `bytes` has at least the fixed part, and begins at `end_of_blocks`, if that is known.
    fn decode(bytes: &[u8], end_of_blocks: Option<u64>) -> Option<Self> {
        let (mut start, last) = (Start::decode(bytes)?, u64_at(bytes, 72));
        let codec = *[Codec::Plain, Codec::Zstd].get(u32_at(bytes, 120) as usize)?;
        let list_bytes = |at, each: usize| (u32_at(bytes, at) as usize).checked_mul(each);
        let (headers, rest) = bytes[FIXED_BYTES..].split_at_checked(list_bytes(124, block::HEADER_BYTES)?)?;
        let (terms, origin) = rest.split_at_checked(list_bytes(128, TERM_BYTES)?)?;
        let (mut blocks, mut offset, mut next) = (Vec::new(), FRONT_BYTES as u64, start.first);
        for header in headers.as_chunks().0 {
            let block = Block::decode(header, offset, next)?;
            (offset, next) = (block.end(), block.last + 1);
            blocks.push(block);
        }
        if blocks.last()?.last != last
            || end_of_blocks.is_some_and(|end| end != offset)
            || Some(origin.len()) != list_bytes(132, 1)
        {
            return None;
        }
        start.origin = decode_origin(origin)?;
        let terms = decode_terms(terms, start.first, last)?;
        let (id, payload_bytes) = (UnitId::from_slice(&bytes[80..112])?, u64_at(bytes, 112));
        Some(Self { start, last, id, payload_bytes, codec, blocks, terms })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut origin = Vec::new();
        self.start.origin.iter().for_each(|record| put_record(&mut origin, record));
        let mut out = self.start.shared().to_vec();
        out.extend_from_slice(&self.last.to_le_bytes());
        out.extend_from_slice(&self.id.0);
        out.extend_from_slice(&self.payload_bytes.to_le_bytes());
        for number in
            [usize::from(self.codec == Codec::Zstd), self.blocks.len(), self.terms.len(), origin.len()]
        {
            out.extend_from_slice(&length(number).to_le_bytes());
        }
        self.blocks.iter().for_each(|block| out.extend_from_slice(&block.header()));
        put_terms(&mut out, &self.terms);
        out.extend_from_slice(&origin);
        out.extend_from_slice(&length(out.len() + TRAILER_BYTES).to_le_bytes());
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        out
    }

    /// Checks that the front head is intact, and that of the same unit.
    pub(super) fn check_front(&self, source: &(impl Source + ?Sized)) -> Result<(), UnitError> {
        if Start::read(source)?.front() == self.start.front() { Ok(()) } else { Err(UnitError::Head) }
    }

    /// Reads the records of the block with this number. None, if there is no such block.
    pub fn read_block(
        &self,
        source: &(impl Source + ?Sized),
        number: usize,
    ) -> Result<Vec<LogRecord>, UnitError> {
        self.blocks.get(number).map_or(Ok(Vec::new()), |block| block.read(source))
    }

    /// The records that were lost on every node.
    pub fn holes(&self) -> Vec<RangeInclusive<u64>> {
        self.blocks.iter().filter(|block| block.is_hole()).map(|block| block.first..=block.last).collect()
    }
}

/// Appends the first index and the term of each span.
pub(super) fn put_terms(out: &mut Vec<u8>, terms: &[TermSpan]) {
    for span in terms {
        out.extend_from_slice(&span.first.to_le_bytes());
        out.extend_from_slice(&span.term.to_le_bytes());
    }
}

/// Decodes the terms of the records from `first` to `last`.
pub(super) fn decode_terms(bytes: &[u8], first: u64, last: u64) -> Option<Vec<TermSpan>> {
    let (rows, rest) = bytes.as_chunks::<TERM_BYTES>();
    let mut terms: Vec<TermSpan> = Vec::with_capacity(rows.len());
    for row in rows {
        let span = TermSpan { first: u64_at(row, 0), term: u64_at(row, 8), last };
        match terms.last_mut() {
            None if span.first == first => {}
            Some(before) if before.first < span.first && before.term != span.term => {
                before.last = span.first - 1
            }
            _ => return None,
        }
        if span.first > last || span.term == NO_TERM {
            return None;
        }
        terms.push(span);
    }
    (rest.is_empty() && !terms.is_empty()).then_some(terms)
}
