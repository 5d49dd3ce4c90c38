//! A *run*: a file with the sorted rows of one span of entries.
//!
//! Invariants: every byte is under a checksum, so a file needs no sync; reading never panics; a look-up needs bounded memory, however
//! many entries have a term.
//!
//! ```text
//! file     rows u64, in pages of 512; footer; footer's length u32, its CRC-32
//! footer   "TCSI", version u8 (1), first seq u64, entries u64, chain hash 32, rows u64,
//!          for each page: its first row u64, its CRC-32; up to the end, for each closing: seq u64, date u32, next date u32 (0: none)
//! ```

use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::sync::Arc;

use tercet_proto::canonical::{BusinessDate, CanonicalError, Hash, Reader};
use tercet_storage::folder::{Folder, Writer};

use super::dates::Closing;
use super::rows::{Span, row, seq_of};
use crate::ledger::Term;

const MAGIC: [u8; 5] = *b"TCSI\x01";
pub(super) const PAGE_ROWS: usize = 512;
const ROW_BYTES: u64 = 8;
const TRAILER_BYTES: u64 = 8;
/// A look-up that finds twice as many entries returns only the first so many.
const FOUND_MAX: usize = 8_192;

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "it is damaged, or belongs to another history")
}

struct Page {
    first_row: u64,
    crc: u32,
}

pub(super) struct Run {
    folder: Arc<dyn Folder>,
    pub(super) path: String,
    pub(super) span: Span,
    /// Names the journal's history through the span's last entry.
    history: Hash,
    rows: u64,
    pages: Vec<Page>,
    pub(super) closings: Vec<Closing>,
}

impl Run {
    /// A run that is neither written nor loaded yet.
    pub(super) fn new(folder: &Arc<dyn Folder>, dir: &str, span: Span, history: Hash) -> Self {
        let path = format!("{dir}/{}", span.file_name());
        Self { folder: folder.clone(), path, span, history, rows: 0, pages: Vec::new(), closings: Vec::new() }
    }

    fn identity(&self) -> Vec<u8> {
        [&MAGIC[..], &self.span.first.to_le_bytes(), &self.span.count.to_le_bytes(), &self.history].concat()
    }

    fn read(&self, offset: u64, count: u64, crc: u32) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(count).map_err(|_| damaged())?];
        self.folder.read_at(&self.path, offset, &mut bytes)?;
        if crc32fast::hash(&bytes) == crc { Ok(bytes) } else { Err(damaged()) }
    }

    /// Reads the footer, which must name this span and this history.
    pub(super) fn load(mut self) -> io::Result<Self> {
        let end = self.folder.len(&self.path)?.checked_sub(TRAILER_BYTES).ok_or_else(damaged)?;
        let mut trailer = [[0; 4]; 2];
        self.folder.read_at(&self.path, end, trailer.as_flattened_mut())?;
        let [length, crc] = trailer.map(u32::from_le_bytes);
        let start = end.checked_sub(length.into()).ok_or_else(damaged)?;
        let footer = self.read(start, length.into(), crc)?;
        let rest = footer.strip_prefix(&self.identity()[..]).ok_or_else(damaged)?;
        self.read_footer(&mut Reader::new(rest)).map_err(|_| damaged())?;
        Ok(self)
    }

    fn read_footer(&mut self, reader: &mut Reader<'_>) -> Result<(), CanonicalError> {
        self.rows = reader.u64("")?;
        for _ in 0..self.rows.div_ceil(PAGE_ROWS as u64) {
            self.pages.push(Page { first_row: reader.u64("")?, crc: reader.u32("")? });
        }
        while !reader.is_empty() {
            let (seq, date, next) = (reader.u64("")?, reader.u32("")?, reader.u32("")?);
            let next = (next > 0).then(|| BusinessDate::from_number(next)).transpose()?;
            self.closings.push(Closing { seq, date: BusinessDate::from_number(date)?, next });
        }
        Ok(())
    }

    /// The rows of a page. There are none behind the last page.
    pub(super) fn page(&self, number: usize) -> io::Result<Vec<u64>> {
        let Some(page) = self.pages.get(number) else { return Ok(Vec::new()) };
        let first = (number * PAGE_ROWS) as u64;
        let count = (self.rows - first).min(PAGE_ROWS as u64);
        let bytes = self.read(first * ROW_BYTES, count * ROW_BYTES, page.crc)?;
        Ok(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
    }

    /// The entries that may have one of the terms, from the start of `seqs`, which lies in the span, through the seq that is returned.
    pub(super) fn find(&self, terms: &[Term], seqs: &RangeInclusive<u64>) -> io::Result<(Vec<u64>, u64)> {
        let (from, mut through) = (*seqs.start(), self.span.last().min(*seqs.end()));
        let (mut found, mut read) = (Vec::new(), (usize::MAX, Vec::new()));
        for term in terms {
            let lowest = row(*term, from);
            let mut number = self.pages.partition_point(|page| page.first_row <= lowest).saturating_sub(1);
            while self.pages.get(number).is_some_and(|page| page.first_row <= row(*term, through)) {
                if read.0 != number {
                    read = (number, self.page(number)?);
                }
                let rows = &read.1[read.1.partition_point(|row| *row < lowest)..];
                found.extend(
                    rows.iter().take_while(|own| **own <= row(*term, through)).map(|row| seq_of(*row, from)),
                );
                if found.len() >= 2 * FOUND_MAX {
                    through = *found.select_nth_unstable(FOUND_MAX).1;
                    found.retain(|seq| *seq <= through);
                }
                number += 1;
            }
        }
        found.sort_unstable();
        found.dedup();
        Ok((found, through))
    }
}

/// A run while it is written.
pub(super) struct RunWriter {
    run: Run,
    file: Box<dyn Writer>,
}

impl RunWriter {
    pub(super) fn create(run: Run, closings: Vec<Closing>) -> io::Result<Self> {
        Ok(Self { file: run.folder.create(&run.path)?, run: Run { closings, ..run } })
    }

    /// Adds ascending rows. Only the last call may end within a page.
    pub(super) fn add(&mut self, rows: &[u64]) -> io::Result<()> {
        assert!(self.run.rows.is_multiple_of(PAGE_ROWS as u64), "rows behind the last page");
        let bytes: Vec<_> = rows.iter().map(|row| row.to_le_bytes()).collect();
        let page = |page: &[[u8; 8]]| Page {
            first_row: u64::from_le_bytes(page[0]),
            crc: crc32fast::hash(page.as_flattened()),
        };
        self.run.pages.extend(bytes.chunks(PAGE_ROWS).map(page));
        self.run.rows += rows.len() as u64;
        self.file.write_all(bytes.as_flattened())
    }

    /// Keeps a large run from piling up in the page cache, from where it would reach the log's disk in one burst.
    pub(super) fn write_back(&mut self) -> io::Result<()> {
        self.file.write_back()
    }

    pub(super) fn finish(mut self) -> io::Result<Run> {
        let mut footer = self.run.identity();
        footer.extend(self.run.rows.to_le_bytes());
        for page in &self.run.pages {
            footer.extend(page.first_row.to_le_bytes());
            footer.extend(page.crc.to_le_bytes());
        }
        for Closing { seq, date, next } in &self.run.closings {
            footer.extend(seq.to_le_bytes());
            footer.extend(
                [date.number(), next.map_or(0, BusinessDate::number)].map(u32::to_le_bytes).as_flattened(),
            );
        }
        let trailer = [u32::try_from(footer.len()).map_err(io::Error::other)?, crc32fast::hash(&footer)];
        footer.extend(trailer.map(u32::to_le_bytes).as_flattened());
        self.file.write_all(&footer)?;
        self.file.flush()?;
        Ok(self.run)
    }
}
