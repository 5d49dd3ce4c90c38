//! Reads segment files block by block.
//!
//! Invariants: an unreadable block (EIO, or after the end of a file that is too short) is reported as such and affects no other
//! block; nothing in a block is trusted before its CRC was checked, and before it is known to be at the place that its header
//! states.

use crate::disk::{Disk, DiskError, SegmentFile};
use crate::error::LogError;
use crate::format::le::u32_at;
use crate::format::{
    BLOCK_BYTES, BatchBody, BatchHeader, HeaderError, KeyCheck, RowState, SECTOR_BYTES, is_zero, read_batch,
};
use crate::log::payloads::{EntryId, PayloadCipher};
use crate::types::StoreId;

/// The detail of a finding about entries that fail authentication.
pub(in crate::log) const TAMPERING: &str = "tampering: records have a right CRC, but fail authentication";

/// Number of blocks per read.
const AHEAD_BLOCKS: u32 = 256;

/// Reads runs of blocks, with some read-ahead.
pub(in crate::log) struct Reader<'a> {
    disk: &'a dyn Disk,
    segment: Option<u32>,
    first: u32,
    ahead_blocks: u32,
    bytes: Vec<u8>,
    bad: Vec<bool>,
}

/// A run of blocks.
#[derive(Clone, Copy)]
pub(in crate::log) struct Blocks<'a> {
    pub(in crate::log) bytes: &'a [u8],
    /// For each block, whether it was unreadable. Its bytes are then zero.
    pub(in crate::log) bad: &'a [bool],
}

/// The content of a place in a segment.
pub(in crate::log) enum Place {
    /// A batch that belongs there.
    Batch(Box<PlacedBatch>),
    /// A valid header of our store that belongs to another place.
    Misplaced(Box<BatchHeader>),
    /// A valid header of another store.
    Foreign(Box<BatchHeader>),
    /// The block cannot be read.
    Unreadable,
    /// The block is zero.
    Zero,
    /// The block is neither zero nor a header.
    Garbage {
        /// Whether the first sector, where the header should be, is zero.
        header_sector_is_zero: bool,
    },
}

/// A batch at the place that its header states.
pub(in crate::log) struct PlacedBatch {
    pub(in crate::log) header: BatchHeader,
    pub(in crate::log) body: BatchBody,
    /// Whether some of its blocks are unreadable.
    pub(in crate::log) has_bad_blocks: bool,
    /// Payloads of the log's own records, by row number.
    pub(in crate::log) bytes: Vec<u8>,
}

impl PlacedBatch {
    /// The header's CRC, which the next batch repeats.
    pub(in crate::log) fn crc(&self) -> u32 {
        u32_at(&self.bytes, 8)
    }

    /// `None` = the batch is not encrypted.
    pub(in crate::log) fn key_check(&self) -> Option<KeyCheck> {
        KeyCheck::of(&self.bytes)
    }

    /// Marks the entries as damaged that have a right CRC, but fail authentication. Returns their offsets, in order.
    pub(in crate::log) fn authenticate(&mut self, cipher: &PayloadCipher) -> Vec<u32> {
        let (mut tampered, mut copy) = (Vec::new(), Vec::new());
        for (row, state) in self.body.rows.iter_mut().flatten() {
            if row.kind.has_entry() && *state == RowState::Intact {
                let from = row.offset as usize;
                self.bytes.get(from..from + row.length as usize).unwrap_or_default().clone_into(&mut copy);
                if !cipher.decrypt(EntryId::of(row), &mut copy) {
                    *state = RowState::Damaged;
                    tampered.push(row.offset);
                }
            }
        }
        tampered
    }
}

/// The number of whole blocks in a segment file.
pub(in crate::log) fn file_blocks(file: &SegmentFile) -> u32 {
    u32::try_from(file.bytes / BLOCK_BYTES as u64).unwrap_or(u32::MAX)
}

impl<'a> Reader<'a> {
    pub(in crate::log) fn new(disk: &'a dyn Disk) -> Reader<'a> {
        Reader::with_ahead(disk, AHEAD_BLOCKS)
    }

    /// Makes a reader that reads at most this many blocks in advance.
    pub(in crate::log) fn with_ahead(disk: &'a dyn Disk, ahead_blocks: u32) -> Reader<'a> {
        Reader {
            disk,
            segment: None,
            first: 0,
            ahead_blocks: ahead_blocks.clamp(1, AHEAD_BLOCKS),
            bytes: Vec::new(),
            bad: Vec::new(),
        }
    }

    /// Returns a run of blocks. Those after the end of the file count as unreadable.
    pub(in crate::log) fn blocks(
        &mut self,
        file: &SegmentFile,
        first: u32,
        count: u32,
    ) -> Result<Blocks<'_>, DiskError> {
        let held = u32::try_from(self.bad.len()).unwrap_or(0);
        let inside = self.segment == Some(file.number)
            && first >= self.first
            && u64::from(first) + u64::from(count) <= u64::from(self.first) + u64::from(held);
        if !inside {
            self.load(file, first, count)?;
        }
        let from = (first - self.first) as usize;
        let to = from + count as usize;
        Ok(Blocks { bytes: &self.bytes[from * BLOCK_BYTES..to * BLOCK_BYTES], bad: &self.bad[from..to] })
    }

    fn load(&mut self, file: &SegmentFile, first: u32, count: u32) -> Result<(), DiskError> {
        let left = file_blocks(file).saturating_sub(first);
        let readable = left.min(count.max(self.ahead_blocks));
        let total = readable.max(count) as usize;
        self.segment = None;
        self.bytes.clear();
        self.bytes.resize(total * BLOCK_BYTES, 0);
        self.bad.clear();
        self.bad.resize(total, true);
        self.read(file.number, first, 0, readable as usize)?;
        self.segment = Some(file.number);
        self.first = first;
        Ok(())
    }

    /// Reads blocks. If the medium fails, halves the run, down to single blocks.
    fn read(&mut self, segment: u32, first: u32, from: usize, count: usize) -> Result<(), DiskError> {
        if count == 0 {
            return Ok(());
        }
        let offset = (u64::from(first) + from as u64) * BLOCK_BYTES as u64;
        let target = &mut self.bytes[from * BLOCK_BYTES..(from + count) * BLOCK_BYTES];
        match self.disk.read_at(segment, offset, target) {
            Ok(()) => {
                self.bad[from..from + count].fill(false);
                Ok(())
            }
            Err(error) if !error.is_unreadable() => Err(error),
            Err(_) if count == 1 => {
                target.fill(0);
                Ok(())
            }
            Err(_) => {
                self.read(segment, first, from, count / 2)?;
                self.read(segment, first, from + count / 2, count - count / 2)
            }
        }
    }

    /// Examines a block, and returns the whole batch if one begins there. A newer format version is an error, never damage.
    pub(in crate::log) fn examine(
        &mut self,
        file: &SegmentFile,
        block: u32,
        store: StoreId,
    ) -> Result<Place, LogError> {
        let header = match self.header(file, block, store)? {
            Ok(header) => header,
            Err(place) => return Ok(place),
        };
        Ok(Place::Batch(Box::new(self.whole(file, block, header)?)))
    }

    /// Reads the batch of a header that was found at a block.
    pub(in crate::log) fn whole(
        &mut self,
        file: &SegmentFile,
        block: u32,
        header: BatchHeader,
    ) -> Result<PlacedBatch, DiskError> {
        // Limited by the file, so that a valid header cannot cause a huge allocation. The blocks beyond it count as missing.
        let count = header.blocks.min(file_blocks(file));
        let blocks = self.blocks(file, block, count)?;
        let mut body = read_batch(&header, blocks.bytes);
        let has_bad_blocks = blocks.bad.contains(&true) || count < header.blocks;
        for (row, state) in body.rows.iter_mut().flatten().filter(|_| has_bad_blocks) {
            // Unreadable bytes count as zeros here, and the payload may have consisted of zeros.
            let (from, to) = (row.offset as usize, row.offset as usize + row.length as usize);
            let touched = from / BLOCK_BYTES..to.div_ceil(BLOCK_BYTES);
            if row.length > 0 && blocks.bad.get(touched).is_some_and(|bad| bad.contains(&true)) {
                *state = RowState::Damaged;
            }
        }
        let bytes = blocks.bytes.to_vec();
        Ok(PlacedBatch { header, body, has_bad_blocks, bytes })
    }

    /// The header at a block if it belongs there, otherwise what else is there.
    pub(in crate::log) fn header(
        &mut self,
        file: &SegmentFile,
        block: u32,
        store: StoreId,
    ) -> Result<Result<BatchHeader, Place>, LogError> {
        let found = self.blocks(file, block, 1)?;
        if found.bad[0] {
            return Ok(Err(Place::Unreadable));
        }
        Ok(match BatchHeader::decode_keyed(found.bytes).map(|(header, _)| header) {
            Ok(header) if header.store != store => Err(Place::Foreign(Box::new(header))),
            Ok(header) if header.segment != file.number || header.block != block => {
                Err(Place::Misplaced(Box::new(header)))
            }
            Ok(header) => Ok(header),
            // A client's payload may look like a header, but its author does not know the store's id. No payload lies in a segment's
            // first block.
            Err(HeaderError::Version(version))
                if block == 0 || BatchHeader::names_place(found.bytes, store, file.number, block) =>
            {
                return Err(LogError::NewerFormat { segment: file.number, version });
            }
            Err(_) if is_zero(found.bytes) => Err(Place::Zero),
            Err(_) => Err(Place::Garbage { header_sector_is_zero: is_zero(&found.bytes[..SECTOR_BYTES]) }),
        })
    }
}

/// The content of all segments after a place, made when something is not as it should be (at the latest at the log's end). It ends
/// early where it has shown that the batch at that place had been durable, and which one follows: then nobody asks for more, and one
/// damaged batch in a long log costs little.
pub(in crate::log) struct Survey {
    /// Valid headers at their stated places, in order: (position of the file in the list, block, header).
    pub(in crate::log) headers: Vec<(usize, u32, BatchHeader)>,
    /// Valid headers of our store at other places.
    pub(in crate::log) misplaced: Vec<(usize, u32)>,
    /// Unreadable blocks.
    pub(in crate::log) unreadable: Vec<(usize, u32)>,
    /// The last block of every non-zero run, in order.
    used: Vec<(usize, u32)>,
    /// The highest durable mark in any header of our store. It is valid even if the header is at a wrong place.
    pub(in crate::log) durable_mark: u64,
    /// Whether it reaches the end of the last segment.
    is_whole: bool,
}

impl Survey {
    /// Reads every block from a place on, where batch `expected` should be, until the result [suffices](Survey::suffices).
    pub(in crate::log) fn take(
        reader: &mut Reader<'_>,
        files: &[SegmentFile],
        from: (usize, u32),
        store: StoreId,
        void_from: &dyn Fn(u32) -> Option<u32>,
        expected: u64,
    ) -> Result<Survey, LogError> {
        let mut survey = Survey {
            headers: Vec::new(),
            misplaced: Vec::new(),
            unreadable: Vec::new(),
            used: Vec::new(),
            durable_mark: 0,
            is_whole: false,
        };
        for (position, file) in files.iter().enumerate().skip(from.0) {
            let mut block = if position == from.0 { from.1 } else { 0 };
            let end = file_blocks(file).min(void_from(file.number).unwrap_or(u32::MAX));
            while block < end {
                let mut step = 1;
                match reader.header(file, block, store)? {
                    Ok(header) => {
                        step = header.blocks.max(1);
                        for inner in block + 1..(block + step).min(end) {
                            if let Err(other) = reader.header(file, inner, store)? {
                                survey.mark(&other);
                            }
                        }
                        survey.durable_mark = survey.durable_mark.max(header.durable_mark);
                        survey.used.push((position, (block + step - 1).min(end - 1)));
                        survey.headers.push((position, block, header));
                        if survey.suffices(from, expected) {
                            return Ok(survey);
                        }
                    }
                    Err(Place::Zero) => {}
                    Err(other) => {
                        survey.used.push((position, block));
                        survey.mark(&other);
                        match other {
                            Place::Misplaced(_) => survey.misplaced.push((position, block)),
                            Place::Unreadable => survey.unreadable.push((position, block)),
                            _ => {}
                        }
                    }
                }
                block += step;
            }
        }
        survey.is_whole = true;
        Ok(survey)
    }

    /// Whether it shows all that recovery asks about a place where batch `expected` should be: either it is whole, or it proves that this
    /// batch was durable, and reaches a later one.
    pub(in crate::log) fn suffices(&self, place: (usize, u32), expected: u64) -> bool {
        let reaches_later = |(position, block, header): &(usize, u32, BatchHeader)| {
            (*position, *block) > place && header.number > expected
        };
        self.is_whole || (self.durable_mark >= expected && self.headers.last().is_some_and(reaches_later))
    }

    /// Drops everything before a place.
    pub(in crate::log) fn advance(&mut self, place: (usize, u32)) {
        self.headers.retain(|(position, block, _)| (*position, *block) >= place);
        self.misplaced.retain(|found| *found >= place);
        self.unreadable.retain(|found| *found >= place);
        self.used.retain(|found| *found >= place);
    }

    /// Whether everything is zero and readable.
    pub(in crate::log) fn is_clean(&self) -> bool {
        self.used.is_empty()
    }

    /// Whether a file contains only zeros and is readable.
    pub(in crate::log) fn is_empty(&self, position: usize) -> bool {
        !self.used.iter().any(|(used, _)| *used == position)
    }

    /// For each file, the number of blocks from a place (or the file's start) through its last block in use.
    pub(in crate::log) fn extents(&self, from: (usize, u32)) -> impl Iterator<Item = u32> + '_ {
        self.used.iter().map(move |(position, block)| {
            let start = if *position == from.0 { from.1 } else { 0 };
            block.saturating_add(1).saturating_sub(start)
        })
    }

    /// The first valid header at or after a place with at least this number.
    pub(in crate::log) fn next_from(
        &self,
        place: (usize, u32),
        number: u64,
    ) -> Option<&(usize, u32, BatchHeader)> {
        self.headers
            .iter()
            .find(|(position, block, header)| (*position, *block) >= place && header.number >= number)
    }

    /// Uses the durable mark of a header at a wrong place.
    fn mark(&mut self, place: &Place) {
        if let Place::Misplaced(header) = place {
            self.durable_mark = self.durable_mark.max(header.durable_mark);
        }
    }
}
