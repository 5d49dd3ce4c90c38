//! The header of a batch.
//!
//! ```text
//!   0  8  magic "TERCETLG"
//!   8  4  CRC-32 of bytes 12 to 127
//!  12  2  version (1)
//!  14  2  flags: 1 = first batch of its segment, 2 = written only to confirm or to announce
//!  16 16  store id
//!  32  8  batch number: 1, 2, 3 ... through all segments
//!  40  8  durable mark: the newest batch that was known to be durable when this one was made
//!  48  4  segment number
//!  52  4  block number in the segment
//!  56  4  blocks of this batch
//!  60  4  records
//!  64  4  bytes of the record table (56 x records)
//!  68  4  CRC-32 of the record table
//!  72  4  bytes of all payloads
//!  76  4  previous batch header's CRC (0 in batch 1)
//!  80  4  in-flight window: how many batches may be written but not durable after this one is durable
//!  84  4  the same in blocks
//!  88  4  oldest segment that the log still needs
//!  92  4  blocks of the whole segment
//!  96  1  how entries are encrypted: 0 = not, 1 = AES-256-GCM-SIV
//!  97  7  zero
//! 104 16  key check; zero without encryption
//! 120  8  zero
//! 128
//! ```

use super::le::{put, u16_at, u32_at, u64_at};
use super::{BLOCK_BYTES, HEADER_BYTES, MAGIC, NUMBER_LIMIT, ROW_BYTES, VERSION};
use crate::types::StoreId;

/// Bits of [`BatchHeader::flags`].
pub mod flags {
    /// The first batch of its segment: it carries the checkpoint.
    pub const FIRST: u16 = 1;
    /// Made only to state the durable mark, a wider window or the oldest segment.
    pub const IDLE: u16 = 2;
    /// Every bit that has a meaning.
    pub const ALL: u16 = FIRST | IDLE;
}

/// The number of AES-256-GCM-SIV in a header.
const GCM_SIV: u8 = 1;

/// Tells whether a key is the one with which a log is encrypted, and reveals nothing else about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyCheck(pub [u8; 16]);

impl KeyCheck {
    /// The key check of a valid header. `None` = the batch is not encrypted.
    pub(crate) fn of(header: &[u8]) -> Option<KeyCheck> {
        let check = header.get(104..)?.first_chunk()?;
        (header[96] == GCM_SIV).then_some(KeyCheck(*check))
    }
}

/// Bytes 96 to 127 of a header.
fn encryption_fields(check: Option<KeyCheck>) -> [u8; 32] {
    let mut bytes = [0; 32];
    if let Some(check) = check {
        bytes[0] = GCM_SIV;
        put(&mut bytes, 8, &check.0);
    }
    bytes
}

/// A batch header. Field by field as in the diagram above.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchHeader {
    /// Values of [`flags`].
    pub flags: u16,
    /// The store that wrote it.
    pub store: StoreId,
    /// Batch number.
    pub number: u64,
    /// The newest batch known to be durable when this one was made.
    pub durable_mark: u64,
    /// Segment number.
    pub segment: u32,
    /// First block, counted from the segment's start.
    pub block: u32,
    /// Length in blocks.
    pub blocks: u32,
    /// Rows of the record table.
    pub records: u32,
    /// CRC of the record table.
    pub table_crc: u32,
    /// Bytes of all payloads.
    pub payload_bytes: u32,
    /// CRC of the previous batch's header.
    pub previous_crc: u32,
    /// In-flight window in batches.
    pub window_batches: u32,
    /// In-flight window in blocks.
    pub window_blocks: u32,
    /// The oldest segment that the log still needs.
    pub oldest_segment: u32,
    /// Length of the segment in blocks.
    pub segment_blocks: u32,
}

/// Why bytes are not a batch header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// There are fewer than 128 bytes.
    #[error("too short")]
    Short,
    /// The bytes do not begin with the magic.
    #[error("no magic")]
    Magic,
    /// The CRC does not match.
    #[error("wrong CRC")]
    Crc,
    /// The CRC matches, but the version is unknown.
    #[error("unknown version {0}")]
    Version(u16),
    /// The CRC matches, but the fields contradict each other.
    #[error("inconsistent fields")]
    Inconsistent,
}

impl BatchHeader {
    /// Encodes the header. Its CRC is at offset 8.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        self.encode_keyed(None)
    }

    /// Like [`BatchHeader::encode`], for a batch that may be encrypted.
    pub fn encode_keyed(&self, check: Option<KeyCheck>) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        put(&mut bytes, 0, &MAGIC);
        put(&mut bytes, 12, &VERSION.to_le_bytes());
        put(&mut bytes, 14, &self.flags.to_le_bytes());
        put(&mut bytes, 16, &self.store.0);
        put(&mut bytes, 32, &self.number.to_le_bytes());
        put(&mut bytes, 40, &self.durable_mark.to_le_bytes());
        put(&mut bytes, 48, &self.segment.to_le_bytes());
        put(&mut bytes, 52, &self.block.to_le_bytes());
        put(&mut bytes, 56, &self.blocks.to_le_bytes());
        put(&mut bytes, 60, &self.records.to_le_bytes());
        put(&mut bytes, 64, &self.table_bytes().to_le_bytes());
        put(&mut bytes, 68, &self.table_crc.to_le_bytes());
        put(&mut bytes, 72, &self.payload_bytes.to_le_bytes());
        put(&mut bytes, 76, &self.previous_crc.to_le_bytes());
        put(&mut bytes, 80, &self.window_batches.to_le_bytes());
        put(&mut bytes, 84, &self.window_blocks.to_le_bytes());
        put(&mut bytes, 88, &self.oldest_segment.to_le_bytes());
        put(&mut bytes, 92, &self.segment_blocks.to_le_bytes());
        put(&mut bytes, 96, &encryption_fields(check));
        let crc = crc32fast::hash(&bytes[12..]);
        put(&mut bytes, 8, &crc.to_le_bytes());
        bytes
    }

    /// Decodes a header, and checks everything that does not depend on its place. Refuses that of an encrypted batch.
    pub fn decode(bytes: &[u8]) -> Result<BatchHeader, HeaderError> {
        match BatchHeader::decode_keyed(bytes)? {
            (header, None) => Ok(header),
            (_, Some(_)) => Err(HeaderError::Inconsistent),
        }
    }

    /// Like [`BatchHeader::decode`], for a batch that may be encrypted.
    pub fn decode_keyed(bytes: &[u8]) -> Result<(BatchHeader, Option<KeyCheck>), HeaderError> {
        let bytes = bytes.get(..HEADER_BYTES).ok_or(HeaderError::Short)?;
        if bytes[..8] != MAGIC {
            return Err(HeaderError::Magic);
        }
        if u32_at(bytes, 8) != crc32fast::hash(&bytes[12..]) {
            return Err(HeaderError::Crc);
        }
        let version = u16_at(bytes, 12);
        if version != VERSION {
            return Err(HeaderError::Version(version));
        }
        let mut store = [0; 16];
        store.copy_from_slice(&bytes[16..32]);
        let header = BatchHeader {
            flags: u16_at(bytes, 14),
            store: StoreId(store),
            number: u64_at(bytes, 32),
            durable_mark: u64_at(bytes, 40),
            segment: u32_at(bytes, 48),
            block: u32_at(bytes, 52),
            blocks: u32_at(bytes, 56),
            records: u32_at(bytes, 60),
            table_crc: u32_at(bytes, 68),
            payload_bytes: u32_at(bytes, 72),
            previous_crc: u32_at(bytes, 76),
            window_batches: u32_at(bytes, 80),
            window_blocks: u32_at(bytes, 84),
            oldest_segment: u32_at(bytes, 88),
            segment_blocks: u32_at(bytes, 92),
        };
        let check = KeyCheck::of(bytes);
        if u64::from(u32_at(bytes, 64)) != u64::from(header.records) * ROW_BYTES as u64
            || bytes[96..] != encryption_fields(check)
            || !header.is_consistent()
        {
            return Err(HeaderError::Inconsistent);
        }
        Ok((header, check))
    }

    /// Whether a header of any version names this place. Every version has these fields where they are now.
    pub fn names_place(bytes: &[u8], store: StoreId, segment: u32, block: u32) -> bool {
        bytes.len() >= HEADER_BYTES
            && bytes[16..32] == store.0
            && (u32_at(bytes, 48), u32_at(bytes, 52)) == (segment, block)
    }

    fn is_consistent(&self) -> bool {
        let end = u64::from(self.block) + u64::from(self.blocks);
        self.flags & !flags::ALL == 0
            && (1..NUMBER_LIMIT).contains(&self.number)
            && self.durable_mark < self.number
            && (self.block == 0) == (self.flags & flags::FIRST != 0)
            && u64::from(self.blocks) == self.content_bytes().div_ceil(BLOCK_BYTES as u64)
            && end <= u64::from(self.segment_blocks)
            && self.window_batches > 0
            && self.oldest_segment <= self.segment
    }

    /// The header's own CRC, which the next batch repeats. That of an encrypted batch also covers its key check, and differs.
    pub fn crc(&self) -> u32 {
        u32_at(&self.encode(), 8)
    }

    /// The size of the record table. It is far below 4 GiB, because a batch is.
    pub fn table_bytes(&self) -> u32 {
        #[expect(clippy::cast_possible_truncation, reason = "56")]
        let row = ROW_BYTES as u32;
        self.records.saturating_mul(row)
    }

    /// The size of header, table and payloads: the batch without its padding.
    pub fn content_bytes(&self) -> u64 {
        HEADER_BYTES as u64 + u64::from(self.records) * ROW_BYTES as u64 + u64::from(self.payload_bytes)
    }
}
