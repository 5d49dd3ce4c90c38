//! Where the bytes of a unit come from: memory, or a file of a folder.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::folder::Folder;

/// Bytes that can be read at any offset.
pub trait Source {
    /// How many there are.
    fn size(&self) -> io::Result<u64>;
    /// Fills `into`. [`io::ErrorKind::UnexpectedEof`] if they end before that.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()>;
}

impl Source for [u8] {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let found = usize::try_from(offset).ok().and_then(|from| self.get(from..)?.get(..into.len()));
        into.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

impl Source for Vec<u8> {
    fn size(&self) -> io::Result<u64> {
        self[..].size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self[..].read_at(offset, into)
    }
}

impl Source for Bytes {
    fn size(&self) -> io::Result<u64> {
        self[..].size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self[..].read_at(offset, into)
    }
}

/// A file of a folder.
#[derive(Clone)]
pub struct InFolder {
    /// The folder.
    pub folder: Arc<dyn Folder>,
    /// The file's path in it.
    pub path: String,
}

impl Source for InFolder {
    fn size(&self) -> io::Result<u64> {
        self.folder.len(&self.path)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.folder.read_at(&self.path, offset, into)
    }
}
