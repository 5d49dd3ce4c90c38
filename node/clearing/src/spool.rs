//! Records that grow with a statement, and are read again later. Beyond the first MiB they lie in a temporary file without a name.
//!
//! Invariant: adding never fails. Without a folder for temporary files, or without room there, the records stay in memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use crate::failure::Failure;

const HELD_BYTES: usize = 1 << 20;

/// Where a record lies in its spool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Place {
    offset: u64,
    length: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Spool {
    file: Option<File>,
    /// So many bytes are in the file, and `held` follows them.
    filed: u64,
    held: Vec<u8>,
    has_failed: bool,
}

impl Spool {
    pub(crate) fn add(&mut self, record: &[u8]) -> Place {
        if self.held.len() >= HELD_BYTES && !self.has_failed {
            self.has_failed = self.write_out().is_err();
        }
        let offset = self.filed + self.held.len() as u64;
        self.held.extend(record);
        Place { offset, length: record.len() }
    }

    fn write_out(&mut self) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(tempfile::tempfile()?),
        };
        file.write_all_at(&self.held, self.filed)?;
        self.filed += self.held.len() as u64;
        self.held.clear();
        Ok(())
    }

    /// The record that [`Self::add`] has given this place.
    pub(crate) fn get(&self, Place { offset, length }: Place) -> Result<Vec<u8>, Failure> {
        if let Some(file) = self.file.as_ref().filter(|_| offset < self.filed) {
            let mut record = vec![0; length];
            return file.read_exact_at(&mut record, offset).map(|()| record).map_err(unreadable);
        }
        let start = usize::try_from(offset - self.filed).map_err(unreadable)?;
        Ok(self.held[start..][..length].to_vec())
    }
}

pub(crate) fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("a temporary file cannot be read again: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_come_back_from_the_file_or_from_memory_if_that_cannot_be_written() {
        let records = Vec::from_iter((0..50_u8).map(|number| vec![number; usize::from(number % 5) * 50_000]));
        let read_only = File::open("/dev/null").unwrap();
        for (file, is_bounded) in [(None, true), (Some(read_only), false)] {
            let mut spool = Spool { file, ..Spool::default() };
            let places = Vec::from_iter(records.iter().map(|record| spool.add(record)));
            assert!(places.into_iter().map(|place| spool.get(place).unwrap()).eq(records.iter().cloned()));
            assert_eq!(spool.held.len() < 2 * HELD_BYTES, is_bounded);
        }
    }
}
