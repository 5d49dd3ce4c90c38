//! The hashes over canonical bytes (G4).
//!
//! They are computed for one entry at a time here; `lanes` does it for many.
//!
//! Invariant: [`EntryHasher`] computes content hash and entry hash from the same bytes.

use std::ops::Deref;

use aws_lc_rs::digest::{Context, Digest, SHA256, digest};

use super::{AUTHOR_BYTES_MAX, EntryResult, STORE_PART_BYTES_MAX, encode_stored_entry};
use crate::refusal::Refusal;
use crate::v1::Entry;

/// Length of every hash, in bytes.
pub const HASH_BYTES: usize = 32;

/// Enough for a payment with its references and its store part.
const USUAL_HEAD_BYTES: usize = 512;

/// A SHA-256 value.
pub type Hash = [u8; HASH_BYTES];

/// SHA-256 of any bytes. For a creation record this is chain(0).
#[must_use]
pub fn sha256(bytes: &[u8]) -> Hash {
    hash_of(&digest(&SHA256, bytes))
}

/// SHA-256 of bytes that come in pieces.
#[derive(Clone)]
pub struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Sha256 {
    /// Adds the next piece.
    pub fn update(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.update(bytes.as_ref());
    }

    /// The hash of all pieces.
    #[must_use]
    pub fn finalize(self) -> Hash {
        hash_of(&self.0.finish())
    }
}

fn hash_of(digest: &Digest) -> Hash {
    let mut hash = [0; HASH_BYTES];
    hash.copy_from_slice(digest.as_ref());
    hash
}

/// The bytes that the store adds to the content before hashing.
#[derive(Debug, Clone, Copy)]
pub struct StorePart {
    bytes: [u8; STORE_PART_BYTES_MAX],
    length: usize,
}

impl Deref for StorePart {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// Makes the store part: seq u64, recorded_at_us i64, session u32, result (u8, and if refused: posting u8, detail u64), author text8,
/// little-endian. `author` has at most [`AUTHOR_BYTES_MAX`] bytes.
#[must_use]
pub fn store_part(
    seq: u64,
    recorded_at_us: i64,
    session: u32,
    result: EntryResult,
    author: &str,
) -> StorePart {
    let author = &author.as_bytes()[..author.len().min(AUTHOR_BYTES_MAX)];
    let mut bytes = [0; STORE_PART_BYTES_MAX];
    bytes[..8].copy_from_slice(&seq.to_le_bytes());
    bytes[8..16].copy_from_slice(&recorded_at_us.to_le_bytes());
    bytes[16..20].copy_from_slice(&session.to_le_bytes());
    let mut length = 20 + result.put(&mut bytes[20..]);
    bytes[length] = u8::try_from(author.len()).unwrap_or(u8::MAX);
    length += 1;
    bytes[length..][..author.len()].copy_from_slice(author);
    StorePart { bytes, length: length + author.len() }
}

/// An entry's content, from which both hashes are computed.
#[derive(Debug, Clone)]
pub struct EntryHasher(Vec<u8>);

impl EntryHasher {
    /// Puts an entry's content together. `head` is its client part without the payload, which is represented by its hash. So an entry can
    /// be proved, and distinguished from others, without its payload.
    #[must_use]
    pub(super) fn new(head: &[u8], payload: &[u8]) -> Self {
        let mut content = Vec::with_capacity(head.len() + HASH_BYTES + STORE_PART_BYTES_MAX);
        content.extend_from_slice(head);
        if !payload.is_empty() {
            content.extend_from_slice(&sha256(payload));
        }
        Self(content)
    }

    /// Hashes the content of a client's entry.
    ///
    /// # Errors
    /// As [`encode_stored_entry`].
    pub fn of(entry: &Entry) -> Result<Self, Refusal> {
        // One allocation for an ordinary payment.
        let mut content = Vec::with_capacity(USUAL_HEAD_BYTES + entry.payload.len());
        encode_stored_entry(entry, &mut content)?;
        if !entry.payload.is_empty() {
            content.truncate(content.len().saturating_sub(entry.payload.len()));
            content.extend_from_slice(&sha256(&entry.payload));
        }
        Ok(Self(content))
    }

    /// SHA-256(content): decides whether two entries have the same content.
    #[must_use]
    pub fn content_hash(&self) -> Hash {
        sha256(&self.0)
    }

    /// SHA-256(content || store part).
    #[must_use]
    pub fn entry_hash(mut self, store: &[u8]) -> Hash {
        self.0.extend_from_slice(store);
        sha256(&self.0)
    }

    /// The content.
    #[must_use]
    pub fn into_content(self) -> Vec<u8> {
        self.0
    }
}

/// SHA-256(previous chain hash || entry hash): the chain hash of the entry.
#[must_use]
pub fn chain(previous: &Hash, entry_hash: &Hash) -> Hash {
    let mut both = [0; 2 * HASH_BYTES];
    both[..HASH_BYTES].copy_from_slice(previous);
    both[HASH_BYTES..].copy_from_slice(entry_hash);
    sha256(&both)
}
