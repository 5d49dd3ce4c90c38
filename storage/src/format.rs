//! The bytes of a segment, version 1. `storage/FORMAT.md` describes them for people with a hex editor.
//!
//! Everything is little-endian. A segment is a file of 4 KiB blocks, filled with zeros before use. A batch takes whole blocks and
//! is never rewritten:
//!
//! ```text
//! +--------------------+ 0
//! | header   128 bytes |  own CRC; who, where, how much, how far durable
//! +--------------------+ 128
//! | record table       |  56 bytes a record; CRC in the header
//! +--------------------+ 128 + 56 x records
//! | payloads           |  one after the other, in the table's order; a CRC each in the table
//! +--------------------+
//! | zeros              |  up to the end of the last block
//! +--------------------+ 4096 x blocks
//! ```
//!
//! The identities (table) are separate from the payloads, so that damage in a payload still reveals *which* record is lost.
//!
//! Invariants: decoding never panics, and never trusts a length before it has checked the CRC over it; decoded data encodes to the
//! same bytes; unused bytes are zero, and this is checked.

mod batch;
mod header;
mod state;
mod table;

pub use batch::{BatchBody, RowState, batch_bytes, encode_batch, payload_start, read_batch};
pub(crate) use batch::{Encrypt, encode_batch_keyed};
pub use header::{BatchHeader, HeaderError, KeyCheck, flags};
pub use state::{CheckpointState, CutRecord};
pub use table::{Kind, Row, TableError, Tag, decode_table};

/// The size of a block. Batches are aligned to blocks and consist of them.
pub const BLOCK_BYTES: usize = crate::disk::BLOCK_BYTES;
/// The smallest unit that a disk writes at once.
pub const SECTOR_BYTES: usize = 512;
/// The first bytes of every batch.
pub const MAGIC: [u8; 8] = *b"TERCETLG";
/// The version written.
pub const VERSION: u16 = 1;
/// Length of a batch header.
pub const HEADER_BYTES: usize = 128;
/// Length of one row of the record table.
pub const ROW_BYTES: usize = 56;
/// How much longer an encrypted payload is than the plain one.
pub const AUTH_TAG_BYTES: usize = 16;
/// Value of a row's previous-term field if the log had no entry and no purge point before this one. Value of a term field if the
/// term is unknown.
pub const NO_TERM: u64 = u64::MAX;

/// Indexes, votes and batches have numbers below this limit, so 1 can always be added.
pub const NUMBER_LIMIT: u64 = 1 << 63;

/// Whether all bytes are zero. Compares whole blocks at once.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    bytes.chunks(BLOCK_BYTES).all(|piece| *piece == ZEROS[..piece.len()])
}

/// Reads little-endian fields of fixed width. Every range is a constant within the bounds of its array.
pub(crate) mod le {
    pub(crate) fn u16_at(bytes: &[u8], at: usize) -> u16 {
        let mut field = [0; 2];
        field.copy_from_slice(&bytes[at..at + 2]);
        u16::from_le_bytes(field)
    }

    pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
        let mut field = [0; 4];
        field.copy_from_slice(&bytes[at..at + 4]);
        u32::from_le_bytes(field)
    }

    pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
        let mut field = [0; 8];
        field.copy_from_slice(&bytes[at..at + 8]);
        u64::from_le_bytes(field)
    }

    pub(crate) fn put(bytes: &mut [u8], at: usize, field: &[u8]) {
        bytes[at..at + field.len()].copy_from_slice(field);
    }
}
