//! A part: consecutive entries, in a file for each table and date.
//!
//! Invariant: its memory is bounded, whatever the number, sizes and dates of the entries.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::panic::resume_unwind;

use tercet_proto::canonical::{BusinessDate, Hash};
use tercet_proto::v1;

use crate::error::ExportError;
use crate::file::ParquetFile;
use crate::folder::{Folder, path_of};
use crate::manifest::Listed;
use crate::rows::{Digits, Table, accounting_date, body, entry_row, posting_rows};

const ENTRIES_MAX: u64 = 1_000_000;
/// Each file and each row group keeps its metadata in memory until the part ends.
const DATES_MAX: usize = 512;
const FLUSHES_MAX: usize = 512;
/// The rows of all files that may wait in memory.
const BUFFERED_BYTES_MAX: usize = 24 << 20;

/// The files of one date.
struct Dated {
    first_seq: u64,
    last_seq: u64,
    last_chain_hash: Hash,
    /// As in [`Table::ALL`].
    files: [ParquetFile; 2],
}

impl Dated {
    fn buffered_bytes(&self) -> usize {
        self.files.iter().map(ParquetFile::buffered_bytes).sum()
    }

    /// Encodes both files at the same time, if a thread can be had: nothing is read meanwhile.
    fn flush(&mut self) -> Result<(), ExportError> {
        let [entries, postings] = &mut self.files;
        std::thread::scope(|scope| {
            let beside = std::thread::Builder::new().spawn_scoped(scope, || postings.flush());
            entries.flush()?;
            beside.map_or(Ok(()), |beside| beside.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })?;
        postings.flush()
    }
}

#[derive(Default)]
pub(crate) struct Part {
    dates: BTreeMap<BusinessDate, Dated>,
    entries: u64,
    flushes: usize,
    buffered_bytes: usize,
}

impl Part {
    pub(crate) fn is_full(&self) -> bool {
        self.entries >= ENTRIES_MAX || self.dates.len() >= DATES_MAX || self.flushes >= FLUSHES_MAX
    }

    pub(crate) fn push(
        &mut self,
        folder: &Folder,
        stored: &v1::StoredEntry,
        entry: &v1::Entry,
        digits: &Digits,
    ) -> Result<(), ExportError> {
        let seq = stored.seq;
        let date = BusinessDate::parse(accounting_date(stored, entry));
        let (date, last_chain_hash) = date
            .zip(Hash::try_from(&*stored.chain_hash).ok())
            .ok_or(ExportError::BrokenChain { seq, why: "its accounting date is no date" })?;
        let dated = match self.dates.entry(date) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let create = |table: Table| {
                    ParquetFile::create(table, folder.unfinished(&format!(".{}-{seq}", table.name()))?)
                };
                let files = [create(Table::Entries)?, create(Table::Postings)?];
                new.insert(Dated { first_seq: seq, last_seq: seq, last_chain_hash, files })
            }
        };
        let before = dated.buffered_bytes();
        let [entries, postings] = &mut dated.files;
        entries.push(&entry_row(stored, entry, &body(entry)));
        posting_rows(stored, entry, digits).for_each(|row| postings.push(&row));
        (dated.last_seq, dated.last_chain_hash) = (seq, last_chain_hash);
        self.entries += 1;
        self.buffered_bytes += dated.buffered_bytes() - before;
        if self.buffered_bytes > BUFFERED_BYTES_MAX
            && let Some(largest) = self.dates.values_mut().max_by_key(|dated| dated.buffered_bytes())
        {
            self.flushes += 1;
            self.buffered_bytes -= largest.buffered_bytes();
            largest.flush()?;
        }
        Ok(())
    }

    /// Completes the files, and gives them their names. A date without postings gets an empty file, so both tables can always be read.
    pub(crate) fn finish(self, folder: &Folder) -> Result<Vec<Listed>, ExportError> {
        let mut finished = Vec::new();
        for (date, Dated { first_seq, last_seq, last_chain_hash, files }) in self.dates {
            for (table, file) in Table::ALL.into_iter().zip(files) {
                let (from, path) = (file.path().to_path_buf(), path_of(table, date, first_seq, last_seq));
                let written = file.finish()?;
                let (rows, bytes, sha256) = (written.rows, written.bytes, written.sha256);
                finished
                    .push((from, Listed { path, first_seq, last_seq, last_chain_hash, rows, bytes, sha256 }));
            }
        }
        finished.into_iter().map(|(from, file)| folder.publish(&from, &file.path).map(|()| file)).collect()
    }
}
