//! Writes and reads a large file from its beginning to its end, past the page cache. Filling that cache costs several times the CPU
//! of the transfer, and would push out the pages that lookups need.
//!
//! Invariant: where the file system refuses direct I/O, the same calls work through the cache.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

use super::Writer;
use crate::disk::{AlignedBuffer, BLOCK_BYTES};

const BUFFER_BYTES: usize = 1 << 20;

/// A file with a window of aligned bytes.
pub(super) struct Direct {
    file: File,
    buffer: AlignedBuffer,
    /// Where in the file the buffer begins.
    offset: u64,
    /// How much of the buffer is filled.
    filled: usize,
    /// How much of that has been given to the reader.
    taken: usize,
}

fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, is_direct);
    Ok(fcntl_setfl(file, flags)?)
}

/// Some file systems take the flag, and refuse the transfer.
fn transfer<T>(file: &File, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    match attempt() {
        Err(error) if error.kind() == ErrorKind::InvalidInput => {
            set_direct(file, false).and_then(|()| attempt())
        }
        done => done,
    }
}

impl Direct {
    pub(super) fn new(file: File) -> Self {
        // If this is refused, the cache is used.
        let _ = set_direct(&file, true);
        let mut buffer = AlignedBuffer::with_capacity(BUFFER_BYTES);
        buffer.set_len(BUFFER_BYTES);
        Self { file, buffer, offset: 0, filled: 0, taken: 0 }
    }
}

impl io::Write for Direct {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.filled == BUFFER_BYTES {
            self.flush()?;
        }
        let count = bytes.len().min(BUFFER_BYTES - self.filled);
        self.buffer.as_mut_slice()[self.filled..][..count].copy_from_slice(&bytes[..count]);
        self.filled += count;
        Ok(count)
    }

    /// A last block that is not full is padded and cut off again. It stays in the buffer, and is written anew with what follows.
    fn flush(&mut self) -> io::Result<()> {
        let (padded, rest) = (self.filled.next_multiple_of(BLOCK_BYTES), self.filled % BLOCK_BYTES);
        let buffer = self.buffer.as_mut_slice();
        buffer[self.filled..padded].fill(0);
        transfer(&self.file, || self.file.write_all_at(&buffer[..padded], self.offset))?;
        if rest > 0 {
            self.file.set_len(self.offset + self.filled as u64)?;
        }
        buffer.copy_within(self.filled - rest..self.filled, 0);
        (self.offset, self.filled) = (self.offset + (self.filled - rest) as u64, rest);
        Ok(())
    }
}

impl Writer for Direct {
    fn sync(&mut self) -> io::Result<()> {
        io::Write::flush(self)?;
        self.file.sync_data()
    }
}

impl io::Read for Direct {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.taken == self.filled {
            let (offset, buffer) = (self.offset + self.filled as u64, self.buffer.as_mut_slice());
            let filled = transfer(&self.file, || self.file.read_at(buffer, offset))?;
            (self.offset, self.filled, self.taken) = (offset, filled, 0);
        }
        let count = into.len().min(self.filled - self.taken);
        into[..count].copy_from_slice(&self.buffer.as_slice()[self.taken..][..count]);
        self.taken += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[test]
    fn pieces_of_any_length_are_read_as_they_were_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let (mut file, mut written) = (Direct::new(File::create(&path).unwrap()), Vec::new());
        for length in [0, 76, BLOCK_BYTES - 76, BUFFER_BYTES, 1, 2 * BUFFER_BYTES + 5_000] {
            let piece: Vec<u8> = (1..=251).cycle().skip(written.len() % 251).take(length).collect();
            file.write_all(&piece).unwrap();
            file.sync().unwrap();
            written.extend(piece);
            let mut read = Vec::new();
            Direct::new(File::open(&path).unwrap()).read_to_end(&mut read).unwrap();
            assert!(read == written && std::fs::read(&path).unwrap() == written, "after {length} bytes");
        }
    }
}
