//! Writes and reads an encrypted file or object. `name` is its final name: under any other it cannot be read.

use std::io::{self, ErrorKind, Write};
use std::ops::Range;

use super::block::{
    Opener, PLAIN, PLAIN_BLOCK_BYTES, STORED, STORED_BLOCK_BYTES, Salt, Sealer, plain_len, stored_range,
};
use super::error::CipherError;
use super::key::Key;
use crate::archive::Source;

/// So many plain bytes go into one write at most.
const WRITE_BYTES: usize = 64 * PLAIN_BLOCK_BYTES;

/// Encrypts what is written to it. Full blocks are passed on at once. Without [`Encryptor::finish`] the file reads as cut short.
pub struct Encryptor<W> {
    pub(super) out: W,
    sealer: Sealer,
    /// The content of the block that is not full yet.
    rest: Vec<u8>,
    stored: Vec<u8>,
    has_failed: bool,
}

impl<W: Write> Encryptor<W> {
    /// Begins a file, with a fresh salt.
    pub fn new(out: W, key: &Key, name: &str) -> io::Result<Self> {
        Ok(Self::behind(out, Sealer::new(key, name, None, 0)?, Vec::new()))
    }

    /// Goes on behind full blocks. `rest` is less than a block.
    pub(super) fn behind(out: W, sealer: Sealer, rest: Vec<u8>) -> Self {
        Self { out, sealer, rest, stored: Vec::new(), has_failed: false }
    }

    /// Writes the last block, and returns the writer without flushing it.
    pub fn finish(mut self) -> io::Result<W> {
        self.end().map(|()| self.out)
    }

    /// Writes the last block. Whoever writes on must cut it off first.
    pub(super) fn end(&mut self) -> io::Result<()> {
        self.emit(|this| {
            this.sealer.seal(&this.rest, &mut this.stored)?;
            this.sealer.next_block -= 1;
            Ok(())
        })
    }

    /// The stored length of the full blocks.
    pub(super) fn full_bytes(&self) -> u64 {
        self.sealer.next_block * STORED
    }

    /// After a failure it is unknown what the file holds, so nothing more is written.
    fn emit(&mut self, seal: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        if std::mem::replace(&mut self.has_failed, true) {
            return Err(io::Error::other("an earlier write has failed"));
        }
        self.stored.clear();
        seal(self)?;
        self.out.write_all(&self.stored)?;
        self.has_failed = false;
        Ok(())
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = &bytes[..bytes.len().min(WRITE_BYTES)];
        self.emit(|this| {
            let lacking = (PLAIN_BLOCK_BYTES - this.rest.len()) % PLAIN_BLOCK_BYTES;
            let (filling, later) = taken.split_at(lacking.min(taken.len()));
            this.rest.extend_from_slice(filling);
            if this.rest.len() == PLAIN_BLOCK_BYTES {
                this.sealer.seal(&this.rest, &mut this.stored)?;
                this.rest.clear();
            }
            let (blocks, rest) = later.as_chunks::<PLAIN_BLOCK_BYTES>();
            this.rest.extend_from_slice(rest);
            blocks.iter().try_for_each(|block| this.sealer.seal(block, &mut this.stored))
        })?;
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Encrypts a whole file.
pub fn encrypt(key: &Key, name: &str, plain: &[u8]) -> io::Result<Vec<u8>> {
    let out = Vec::with_capacity(plain.len() + plain.len() / 64 + 64);
    let mut encryptor = Encryptor::new(out, key, name)?;
    encryptor.write_all(plain)?;
    encryptor.finish()
}

/// Decrypts a whole file in its own memory. Every byte is checked, and so is its end.
pub fn decrypt(key: &Key, name: &str, stored: impl Into<Vec<u8>>) -> Result<Vec<u8>, CipherError> {
    let stored = stored.into();
    let is_whole = !stored.len().is_multiple_of(STORED_BLOCK_BYTES);
    let (plain, _) = open_blocks(key, name, 0, stored)?;
    if is_whole { Ok(plain) } else { Err(CipherError::Truncated) }
}

/// Decrypts a range of plain bytes. `stored` is what the file has of their [`stored_range`].
pub fn decrypt_range(
    key: &Key,
    name: &str,
    plain: Range<u64>,
    stored: impl Into<Vec<u8>>,
) -> Result<Vec<u8>, CipherError> {
    let (mut bytes, _) = open_blocks(key, name, plain.start / PLAIN, stored.into())?;
    let within = |offset: u64| usize::try_from(offset.saturating_sub(plain.start / PLAIN * PLAIN)).ok();
    match within(plain.start).zip(within(plain.end)) {
        Some((start, end)) if start <= end && end <= bytes.len() => {
            bytes.truncate(end);
            bytes.drain(..start);
            Ok(bytes)
        }
        _ => Err(CipherError::Truncated),
    }
}

/// Decrypts consecutive blocks. Returns their content and their salt.
pub(super) fn open_blocks(
    key: &Key,
    name: &str,
    first: u64,
    mut bytes: Vec<u8>,
) -> Result<(Vec<u8>, Option<Salt>), CipherError> {
    let (mut opener, mut filled) = (Opener::new(key, name), 0);
    for (number, start) in (first..).zip((0..bytes.len()).step_by(STORED_BLOCK_BYTES)) {
        let end = bytes.len().min(start + STORED_BLOCK_BYTES);
        let content = opener.open(number, &mut bytes[start..end])?.len();
        bytes.copy_within(end - content..end, filled);
        filled += content;
    }
    bytes.truncate(filled);
    Ok((bytes, opener.salt()))
}

/// Reads the blocks that hold a range of plain bytes, in a file of this stored length.
pub(super) fn read_blocks(
    plain: &Range<u64>,
    stored_bytes: u64,
    read_at: impl FnOnce(u64, &mut [u8]) -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    if plain.end > plain_len(stored_bytes) {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    let range = stored_range(plain.clone());
    let mut stored =
        vec![0; usize::try_from(range.end.min(stored_bytes) - range.start).map_err(io::Error::other)?];
    read_at(range.start, &mut stored).map(|()| stored)
}

/// The plain bytes of an encrypted source. Each read is one read of that source. An error may carry a [`CipherError`].
pub struct Decrypted<S> {
    source: S,
    key: Key,
    name: String,
    stored_bytes: u64,
}

impl<S: Source> Decrypted<S> {
    /// Asks the source for its size, and reads nothing.
    pub fn new(source: S, key: &Key, name: &str) -> io::Result<Self> {
        Ok(Self { stored_bytes: source.size()?, source, key: key.clone(), name: name.to_owned() })
    }
}

impl<S: Source> Source for Decrypted<S> {
    fn size(&self) -> io::Result<u64> {
        if self.stored_bytes.is_multiple_of(STORED) {
            return Err(CipherError::Truncated.into());
        }
        Ok(plain_len(self.stored_bytes))
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let plain = offset..offset.saturating_add(into.len() as u64);
        let stored = read_blocks(&plain, self.stored_bytes, |at, into| self.source.read_at(at, into))?;
        into.copy_from_slice(&decrypt_range(&self.key, &self.name, plain, stored)?);
        Ok(())
    }
}
