//! A folder whose files are encrypted below it: its users see plain bytes and plain lengths.
//!
//! Files are renamed and linked, and a unit's name is known only when it is written. So no path is authenticated here. Each kind of file
//! names itself in its content, which is authenticated, and its reader compares that with the path.
//!
//! Invariants: damage is an [`ErrorKind::InvalidData`] of the reads that touch it, and of no others; a writer holds back less than one
//! block, until it is flushed, synced or dropped; writing on after that replaces the last block, with a new nonce, and a crash may then
//! lose that block.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use super::block::{HEADER_BYTES, PLAIN, STORED, STORED_BLOCK_BYTES, Salt, Sealer, plain_len, stored_range};
use super::error::CipherError;
use super::file::{Encryptor, decrypt, decrypt_range, open_blocks, read_blocks};
use super::key::Key;
use crate::folder::{Folder, Listed, Writer};

/// The name that all files of a folder are encrypted under.
const NAME: &str = "";
/// So many blocks are decrypted at once when a file is read from its beginning.
const STREAM_BLOCKS: u64 = 64;

/// `inner` itself without a key, and otherwise an [`EncryptedFolder`] over it.
pub fn folder(inner: impl Folder + 'static, key: Option<&Key>) -> Arc<dyn Folder> {
    match key {
        Some(key) => Arc::new(EncryptedFolder::new(Arc::new(inner), key)),
        None => Arc::new(inner),
    }
}

/// Encrypts every file of another folder.
pub struct EncryptedFolder {
    inner: Arc<dyn Folder>,
    key: Key,
}

/// Reports tampering, and makes the error that a reader gets.
fn failed(key: &Key, path: &str, error: CipherError) -> io::Error {
    if let CipherError::Tampered { block } = error {
        key.report_tampering(&format!("{path}, block {block}"));
    }
    error.into()
}

impl EncryptedFolder {
    /// Touches nothing.
    pub fn new(inner: Arc<dyn Folder>, key: &Key) -> Self {
        Self { inner, key: key.clone() }
    }

    /// The content and salt of the block with this number, in a file of this stored length.
    fn block(&self, path: &str, number: u64, stored_bytes: u64) -> io::Result<(Vec<u8>, Option<Salt>)> {
        let bytes = stored_bytes.saturating_sub(number * STORED).min(STORED);
        let mut stored = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
        self.inner.read_at(path, number * STORED, &mut stored)?;
        open_blocks(&self.key, NAME, number, stored).map_err(|error| failed(&self.key, path, error))
    }

    fn writer(&self, path: &str, out: Box<dyn Writer>, sealer: Sealer, rest: Vec<u8>) -> Box<dyn Writer> {
        let (folder, path) = (self.inner.clone(), path.to_owned());
        Box::new(FileWriter {
            folder,
            path,
            encryptor: Encryptor::behind(out, sealer, rest),
            is_ended: false,
        })
    }
}

impl Folder for EncryptedFolder {
    fn list(&self, dir: &str) -> io::Result<Vec<Listed>> {
        let plain = |listed: Listed| Listed { bytes: listed.bytes.map(plain_len), ..listed };
        Ok(self.inner.list(dir)?.into_iter().map(plain).collect())
    }

    fn create(&self, path: &str) -> io::Result<Box<dyn Writer>> {
        let sealer = Sealer::new(&self.key, NAME, None, 0)?;
        Ok(self.writer(path, self.inner.create(path)?, sealer, Vec::new()))
    }

    fn create_uncached(&self, path: &str) -> io::Result<Box<dyn Writer>> {
        let sealer = Sealer::new(&self.key, NAME, None, 0)?;
        Ok(self.writer(path, self.inner.create_uncached(path)?, sealer, Vec::new()))
    }

    fn resume(&self, path: &str, keep: u64) -> io::Result<Box<dyn Writer>> {
        let stored_bytes = self.inner.len(path)?;
        if keep > plain_len(stored_bytes) {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let (mut rest, salt) = match keep.checked_sub(1) {
            Some(last) => self.block(path, last / PLAIN, stored_bytes)?,
            None => (Vec::new(), None),
        };
        rest.truncate(usize::try_from(keep % PLAIN).map_err(io::Error::other)?);
        let sealer = Sealer::new(&self.key, NAME, salt, keep / PLAIN)?;
        Ok(self.writer(path, self.inner.resume(path, keep / PLAIN * STORED)?, sealer, rest))
    }

    fn len(&self, path: &str) -> io::Result<u64> {
        let stored_bytes = self.inner.len(path)?;
        // No read touches a last block without content, so it is checked here.
        if (1..=HEADER_BYTES as u64).contains(&(stored_bytes % STORED)) {
            self.block(path, stored_bytes / STORED, stored_bytes)?;
        }
        Ok(plain_len(stored_bytes))
    }

    fn read_at(&self, path: &str, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let plain = offset..offset.saturating_add(into.len() as u64);
        let read =
            |stored_bytes| read_blocks(&plain, stored_bytes, |at, into| self.inner.read_at(path, at, into));
        // Only a read of the last block needs the file's length.
        let stored = match read(u64::MAX) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => read(self.inner.len(path)?)?,
            stored => stored?,
        };
        let bytes = decrypt_range(&self.key, NAME, plain, stored);
        into.copy_from_slice(&bytes.map_err(|error| failed(&self.key, path, error))?);
        Ok(())
    }

    fn will_read(&self, path: &str, ranges: &[std::ops::Range<u64>]) {
        self.inner.will_read(path, &ranges.iter().cloned().map(stored_range).collect::<Vec<_>>());
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        decrypt(&self.key, NAME, self.inner.read(path)?).map_err(|error| failed(&self.key, path, error))
    }

    fn read_uncached(&self, path: &str) -> io::Result<Box<dyn Read + Send>> {
        let (file, key, path) = (self.inner.read_uncached(path)?, self.key.clone(), path.to_owned());
        Ok(Box::new(Stream {
            file,
            key,
            path,
            next_block: Some(0),
            salt: None,
            plain: io::Cursor::default(),
        }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.link(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.inner.remove(path)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }

    fn drop_cached(&self, path: &str) {
        self.inner.drop_cached(path);
    }

    fn free_bytes(&self) -> Option<u64> {
        self.inner.free_bytes()
    }
}

struct FileWriter {
    folder: Arc<dyn Folder>,
    path: String,
    encryptor: Encryptor<Box<dyn Writer>>,
    /// Whether the file has its last block.
    is_ended: bool,
}

impl FileWriter {
    fn end(&mut self) -> io::Result<()> {
        if !self.is_ended {
            self.encryptor.end()?;
            self.is_ended = true;
        }
        Ok(())
    }
}

impl Write for FileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_ended {
            self.encryptor.out = self.folder.resume(&self.path, self.encryptor.full_bytes())?;
            self.is_ended = false;
        }
        self.encryptor.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.end().and_then(|()| self.encryptor.out.flush())
    }
}

impl Writer for FileWriter {
    fn sync(&mut self) -> io::Result<()> {
        self.end().and_then(|()| self.encryptor.out.sync())
    }

    fn write_back(&mut self) -> io::Result<()> {
        self.encryptor.out.write_back()
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        // Nothing was promised of what is not synced.
        let _ = self.end();
    }
}

/// Reads a file from its beginning to its end.
struct Stream {
    file: Box<dyn Read + Send>,
    key: Key,
    path: String,
    /// `None` behind the last block.
    next_block: Option<u64>,
    salt: Option<Salt>,
    plain: io::Cursor<Vec<u8>>,
}

impl Stream {
    fn fill(&mut self, first: u64) -> io::Result<()> {
        let mut stored = std::mem::take(&mut self.plain).into_inner();
        stored.clear();
        self.file.by_ref().take(STREAM_BLOCKS * STORED).read_to_end(&mut stored)?;
        let is_last = (stored.len() as u64) < STREAM_BLOCKS * STORED;
        let is_cut = is_last && stored.len().is_multiple_of(STORED_BLOCK_BYTES);
        let opened = open_blocks(&self.key, NAME, first, stored).and_then(|(plain, salt)| match salt {
            _ if is_cut => Err(CipherError::Truncated),
            Some(salt) if *self.salt.get_or_insert(salt) != salt => {
                Err(CipherError::Tampered { block: first })
            }
            _ => Ok(plain),
        });
        self.plain = io::Cursor::new(opened.map_err(|error| failed(&self.key, &self.path, error))?);
        self.next_block = (!is_last).then_some(first + STREAM_BLOCKS);
        Ok(())
    }
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Some(first) = self.next_block
            && self.plain.position() == self.plain.get_ref().len() as u64
        {
            self.fill(first)?;
        }
        self.plain.read(into)
    }
}
