//! The file that carries a group's rows of the index: for each, the lengths of key and value as `u32`, then both.
//!
//! Invariant: no row is taken from a file whose CRC differs from the offer's.

use std::io::{self, Write};

use tercet_datadir::rows::decode;
use tercet_storage::folder::Folder;

/// Writes rows, and computes the file's CRC.
pub(super) struct RowWriter<W> {
    out: W,
    crc: crc32fast::Hasher,
}

impl<W: Write> RowWriter<W> {
    pub(super) fn new(out: W) -> Self {
        Self { out, crc: crc32fast::Hasher::new() }
    }

    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let length =
            |bytes: &[u8]| u32::try_from(bytes.len()).map(u32::to_le_bytes).map_err(io::Error::other);
        for bytes in [length(key)?.as_slice(), length(value)?.as_slice(), key, value] {
            self.out.write_all(bytes)?;
            self.crc.update(bytes);
        }
        Ok(())
    }

    /// Returns the CRC.
    pub(super) fn finish(mut self) -> io::Result<u32> {
        self.out.flush()?;
        Ok(self.crc.finalize())
    }
}

fn damaged(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{path} is damaged"))
}

/// Reads the whole file, if it has this CRC. It is no larger than the state that the group keeps in memory and in the index.
pub(super) fn read_checked(folder: &dyn Folder, path: &str, crc: u32) -> io::Result<Vec<u8>> {
    Some(folder.read(path)?).filter(|bytes| crc32fast::hash(bytes) == crc).ok_or_else(|| damaged(path))
}

/// Reads the rows.
pub(super) fn read(folder: &dyn Folder, path: &str, crc: u32) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    decode(&read_checked(folder, path, crc)?).ok_or_else(|| damaged(path))
}

#[cfg(test)]
mod tests {
    use tercet_storage::folder::SimFolder;

    use super::*;

    #[test]
    fn rows_come_back_whole_or_not_at_all() {
        let folder = SimFolder::new(1);
        let mut writer = RowWriter::new(folder.create("rows").unwrap());
        writer.push(b"k", b"value").unwrap();
        writer.push(b"empty", b"").unwrap();
        let crc = writer.finish().unwrap();
        let bytes = folder.read("rows").unwrap();
        assert_eq!(bytes, b"\x01\0\0\0\x05\0\0\0kvalue\x05\0\0\0\0\0\0\0empty");
        let rows = [(b"k".to_vec(), b"value".to_vec()), (b"empty".to_vec(), Vec::new())];
        assert_eq!(read(&folder, "rows", crc).unwrap(), rows);
        assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
        folder.damage("rows", |bytes| bytes.truncate(14)).unwrap();
        assert!(read(&folder, "rows", crc).is_err(), "a file that ends between two rows");
    }
}
