//! What is stored with an idempotency key.

use tercet_storage::table::RECORD_BYTES;

/// How many bytes of the content hash are stored per key.
pub(crate) const CONTENT_BYTES: usize = 16;

/// Set in the number of an entry that was refused. No journal has so many entries.
const REFUSED: u64 = 1 << 63;

/// The data that is stored with a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyRecord {
    /// The sequence number, with [`REFUSED`]. Together, because there is one for each key in memory.
    marked_seq: u64,
    pub(crate) content: [u8; CONTENT_BYTES],
}

impl KeyRecord {
    pub(crate) fn new(seq: u64, is_refused: bool, content: [u8; CONTENT_BYTES]) -> Self {
        assert!(seq < REFUSED, "entry {seq}");
        Self { marked_seq: if is_refused { seq | REFUSED } else { seq }, content }
    }

    /// The sequence number of the entry.
    pub(crate) const fn seq(&self) -> u64 {
        self.marked_seq & !REFUSED
    }

    /// Whether the entry was refused, and recorded as that.
    pub(crate) const fn is_refused(&self) -> bool {
        self.marked_seq & REFUSED != 0
    }

    /// Number (little-endian) and content, as tables and the digest have them.
    pub(crate) fn to_bytes(self) -> [u8; RECORD_BYTES] {
        let mut bytes = [0; RECORD_BYTES];
        let (seq, content) = bytes.split_at_mut(size_of::<u64>());
        seq.copy_from_slice(&self.marked_seq.to_le_bytes());
        content.copy_from_slice(&self.content);
        bytes
    }

    /// Reverses [`KeyRecord::to_bytes`].
    pub(crate) fn from_bytes(bytes: [u8; RECORD_BYTES]) -> Self {
        let [s0, s1, s2, s3, s4, s5, s6, s7, content @ ..] = bytes;
        Self { marked_seq: u64::from_le_bytes([s0, s1, s2, s3, s4, s5, s6, s7]), content }
    }
}
