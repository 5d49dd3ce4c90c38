//! The blocks of an encrypted file. Each has all that is needed to read it, so damage stays where it is and a range takes one read.
//!
//! Invariants: every block but the last is full, and the last is not, so a file that is cut between blocks shows it; all blocks of a
//! file have one salt; a [`Sealer`] starts from a random nonce and uses none twice.

use std::io;
use std::ops::Range;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use super::error::CipherError;
use super::key::{Key, KeyId, random};

/// The content of a full block: one page of a table.
pub const PLAIN_BLOCK_BYTES: usize = 4096;
pub(super) const HEADER_BYTES: usize = 64;
pub(super) const STORED_BLOCK_BYTES: usize = HEADER_BYTES + PLAIN_BLOCK_BYTES;
pub(super) const PLAIN: u64 = PLAIN_BLOCK_BYTES as u64;
pub(super) const STORED: u64 = STORED_BLOCK_BYTES as u64;

const MAGIC: &[u8; 8] = b"TERCETE1";
const CRC: Range<usize> = 8..12;
const KEY_ID: Range<usize> = 12..20;
const SALT: Range<usize> = 20..36;
const NONCE: Range<usize> = 36..48;
const TAG: Range<usize> = 48..HEADER_BYTES;

pub(super) type Salt = [u8; 16];

/// The length of the file that holds so many plain bytes.
pub fn stored_len(plain: u64) -> u64 {
    plain.saturating_add((plain / PLAIN + 1) * HEADER_BYTES as u64)
}

/// How many plain bytes a file of this length holds.
pub fn plain_len(stored: u64) -> u64 {
    stored / STORED * PLAIN + (stored % STORED).saturating_sub(HEADER_BYTES as u64)
}

/// The whole blocks that hold a range of plain bytes. The range may reach beyond the file, whose last block is short.
pub fn stored_range(plain: Range<u64>) -> Range<u64> {
    (plain.start / PLAIN).saturating_mul(STORED)..plain.end.div_ceil(PLAIN).saturating_mul(STORED)
}

/// The key that a file names. `stored` is the file, or at least its first block.
pub fn key_of(stored: &[u8]) -> Result<KeyId, CipherError> {
    checked(&stored[..stored.len().min(STORED_BLOCK_BYTES)], 0).map(|(id, _)| id)
}

fn field<const N: usize>(block: &[u8], range: Range<usize>) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(&block[range]);
    bytes
}

fn checked(block: &[u8], number: u64) -> Result<(KeyId, Salt), CipherError> {
    let is_intact = block.len() >= HEADER_BYTES
        && block.starts_with(MAGIC)
        && block[CRC] == crc32fast::hash(&block[CRC.end..]).to_le_bytes();
    if is_intact {
        Ok((KeyId(field(block, KEY_ID)), field(block, SALT)))
    } else {
        Err(CipherError::Damaged { block: number })
    }
}

/// The key of one file. The name is part of its derivation, so under another name every tag is wrong.
fn file_key(key: &Key, salt: &Salt, name: &str) -> Option<LessSafeKey> {
    let secret = key.derive("tercet file", &[salt, name.as_bytes()].concat());
    UnboundKey::new(&AES_256_GCM, &secret).ok().map(LessSafeKey::new)
}

fn refused() -> io::Error {
    io::Error::other("the cipher refuses to encrypt")
}

/// Encrypts consecutive blocks of one file.
pub(super) struct Sealer {
    cipher: LessSafeKey,
    id: KeyId,
    salt: Salt,
    /// Only its lower 96 bits count.
    nonce: u128,
    pub(super) next_block: u64,
}

impl Sealer {
    /// `salt` is that of the blocks before `next_block`; `None` begins a file.
    pub(super) fn new(key: &Key, name: &str, salt: Option<Salt>, next_block: u64) -> io::Result<Self> {
        let salt = salt.map_or_else(random, Ok)?;
        let cipher = file_key(key, &salt, name).ok_or_else(refused)?;
        Ok(Self { cipher, id: key.id(), salt, nonce: u128::from_le_bytes(random()?), next_block })
    }

    /// Appends the next block.
    pub(super) fn seal(&mut self, plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        self.nonce = self.nonce.wrapping_add(1);
        let (start, nonce) = (out.len(), field(&self.nonce.to_le_bytes(), 0..NONCE.len()));
        for part in [&MAGIC[..], &[0; 4], &self.id.0, &self.salt, &nonce, &[0; 16], plain] {
            out.extend_from_slice(part);
        }
        let (block, number) = (&mut out[start..], Aad::from(self.next_block.to_le_bytes()));
        let nonce = Nonce::assume_unique_for_key(nonce);
        let Ok(tag) = self.cipher.seal_in_place_separate_tag(nonce, number, &mut block[HEADER_BYTES..])
        else {
            out.truncate(start);
            return Err(refused());
        };
        block[TAG].copy_from_slice(tag.as_ref());
        let crc = crc32fast::hash(&block[CRC.end..]);
        block[CRC].copy_from_slice(&crc.to_le_bytes());
        self.next_block += 1;
        Ok(())
    }
}

/// Decrypts blocks of one file. The first one sets the salt for all.
pub(super) struct Opener<'a> {
    key: &'a Key,
    name: &'a str,
    file: Option<(Salt, LessSafeKey)>,
}

impl<'a> Opener<'a> {
    pub(super) fn new(key: &'a Key, name: &'a str) -> Self {
        Self { key, name, file: None }
    }

    pub(super) fn salt(&self) -> Option<Salt> {
        self.file.as_ref().map(|(salt, _)| *salt)
    }

    /// Decrypts a block in its place, and returns its content.
    pub(super) fn open<'b>(&mut self, number: u64, block: &'b mut [u8]) -> Result<&'b [u8], CipherError> {
        let (id, salt) = checked(block, number)?;
        if id != self.key.id() {
            return Err(CipherError::OtherKey(id));
        }
        if self.file.is_none() {
            self.file = file_key(self.key, &salt, self.name).map(|cipher| (salt, cipher));
        }
        let tampered = CipherError::Tampered { block: number };
        let (_, cipher) = self.file.as_ref().filter(|(own, _)| *own == salt).ok_or(tampered)?;
        let (header, content) = block.split_at_mut(HEADER_BYTES);
        let (nonce, number) = (Nonce::assume_unique_for_key(field(header, NONCE)), number.to_le_bytes());
        let opened = cipher.open_in_place_separate_tag(nonce, Aad::from(number), &header[TAG], content);
        opened.map(|plain| &*plain).map_err(|_| tampered)
    }
}
