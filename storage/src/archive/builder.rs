//! Writes a unit as a stream.
//!
//! Invariants: it holds one block in memory; it refuses what a reader would refuse.

use std::io::{self, Write};

use bytes::Bytes;
use zstd::bulk::Compressor;

use super::block::{Block, Form, HEADER_BYTES, PLAIN_LIMIT_BYTES, ROW_BYTES, put_record};
use super::head::{BACK_LIMIT_BYTES, FRONT_BYTES, Head, Start};
use super::types::{Codec, IdHasher, TermSpan, UnitId, extend_terms, length};
use crate::format::{NO_TERM, NUMBER_LIMIT};
use crate::types::LogRecord;

/// On entries with random keys, level 1 is nearly twice as fast as level 3, and its blocks are smaller.
const ZSTD_LEVEL: i32 = 1;

/// Writes one unit. After an error of the output it is of no use.
pub struct UnitBuilder<W> {
    out: W,
    start: Start,
    compressor: Option<Compressor<'static>>,
    block_bytes: usize,
    /// Room for a header, and then the records of the open block.
    open: Vec<u8>,
    packed: Vec<u8>,
    next: u64,
    hasher: IdHasher,
    payload_bytes: u64,
    blocks: Vec<Block>,
    terms: Vec<TermSpan>,
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

impl<W: Write> UnitBuilder<W> {
    /// Writes the front head.
    pub fn new(mut out: W, start: Start, codec: Codec, block_bytes: usize) -> io::Result<Self> {
        out.write_all(&start.front())?;
        Ok(Self {
            out,
            compressor: (codec == Codec::Zstd).then(|| Compressor::new(ZSTD_LEVEL)).transpose()?,
            block_bytes,
            open: vec![0; HEADER_BYTES],
            packed: Vec::new(),
            next: start.first,
            hasher: IdHasher::after(start.previous),
            payload_bytes: 0,
            blocks: Vec::new(),
            terms: Vec::new(),
            start,
        })
    }

    /// The index of the record that comes next.
    pub fn next_index(&self) -> u64 {
        self.next
    }

    /// The payloads so far.
    pub fn payload_bytes(&self) -> u64 {
        self.payload_bytes
    }

    /// The bytes that the output has got.
    pub fn written_bytes(&self) -> u64 {
        self.blocks.last().map_or(FRONT_BYTES as u64, Block::end)
    }

    pub(super) fn out(&mut self) -> &mut W {
        &mut self.out
    }

    /// Adds the next record.
    pub fn push(&mut self, record: &LogRecord) -> io::Result<()> {
        self.push_summed(record, crc32fast::hash(&record.payload))
    }

    /// Adds the next record, whose payload is known to have this CRC.
    pub(super) fn push_summed(&mut self, record: &LogRecord, crc: u32) -> io::Result<()> {
        let LogRecord { index, term, .. } = *record;
        if index != self.next || index >= NUMBER_LIMIT || term == NO_TERM {
            return Err(invalid(format!("record {index} of term {term} was given for index {}", self.next)));
        }
        if self.open.len() + ROW_BYTES + record.payload.len() > PLAIN_LIMIT_BYTES {
            return Err(invalid(format!("record {index} is too large for a block")));
        }
        if index == 0 {
            // A copy, because the payload may be a part of a much larger buffer.
            let payload = Bytes::copy_from_slice(&record.payload);
            self.start.origin = Some(LogRecord { payload, ..record.clone() });
        }
        put_record(&mut self.open, record);
        self.hasher.add(record, crc);
        extend_terms(&mut self.terms, TermSpan { term, first: index, last: index });
        self.payload_bytes += record.payload.len() as u64;
        self.next += 1;
        if self.open.len() - HEADER_BYTES >= self.block_bytes {
            self.close_block()?;
        }
        Ok(())
    }

    /// States that the next records, all of one term, are lost on every node.
    pub(super) fn push_hole(&mut self, span: TermSpan) -> io::Result<()> {
        if span.first != self.next || span.last.wrapping_sub(span.first) >= u64::from(u32::MAX) {
            return Err(invalid(format!("no hole can stand for {} to {}", span.first, span.last)));
        }
        self.close_block()?;
        extend_terms(&mut self.terms, span);
        self.next = span.last + 1;
        self.write_block(Form::Hole)
    }

    fn close_block(&mut self) -> io::Result<()> {
        let plain = &self.open[HEADER_BYTES..];
        if plain.is_empty() {
            return Ok(());
        }
        let mut form = Form::Plain;
        if let Some(compressor) = &mut self.compressor {
            self.packed.resize(HEADER_BYTES + zstd::zstd_safe::compress_bound(plain.len()), 0);
            let bytes = compressor.compress_to_buffer(plain, &mut self.packed[HEADER_BYTES..])?;
            self.packed.truncate(HEADER_BYTES + bytes);
            if bytes < plain.len() {
                form = Form::Zstd;
            }
        }
        self.write_block(form)
    }

    fn write_block(&mut self, form: Form) -> io::Result<()> {
        let mut block = Block {
            offset: self.written_bytes(),
            first: self.blocks.last().map_or(self.start.first, |block| block.last + 1),
            last: self.next - 1,
            form,
            plain_bytes: length(self.open.len() - HEADER_BYTES),
            stored_bytes: 0,
            crc: 0,
        };
        let whole = if form == Form::Zstd { &mut self.packed } else { &mut self.open };
        block.seal(whole);
        self.out.write_all(whole)?;
        self.open.truncate(HEADER_BYTES);
        self.blocks.push(block);
        Ok(())
    }

    /// Writes the rest. A unit has at least one record. The output is not synced.
    pub fn finish(self) -> io::Result<(W, Head)> {
        let (id, payload_bytes) = (self.hasher.id(), self.payload_bytes);
        self.finish_as(id, payload_bytes)
    }

    /// Like `finish`, for a unit with holes: its id and size cannot be computed.
    pub(super) fn finish_as(mut self, id: UnitId, payload_bytes: u64) -> io::Result<(W, Head)> {
        self.close_block()?;
        let Self { mut out, start, compressor, blocks, terms, .. } = self;
        let last = blocks.last().ok_or_else(|| invalid("a unit without records".to_owned()))?.last;
        let codec = if compressor.is_some() { Codec::Zstd } else { Codec::Plain };
        let head = Head { start, last, id, payload_bytes, codec, blocks, terms };
        let back = head.encode();
        if back.len() > BACK_LIMIT_BYTES {
            return Err(invalid("a unit with too many blocks or terms".to_owned()));
        }
        out.write_all(&back)?;
        Ok((out, head))
    }
}
