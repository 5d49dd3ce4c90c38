//! `holds.bin`: the hold of each booked POST of a date, which may lie in an earlier date.
//!
//! Invariant: a hold counts only if it has the content hash in its POST's link, so the day hash covers it.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tercet_base::durable::{Access, create};
use tercet_proto::canonical::{EntryHasher, EntryView, sha256};
use tercet_proto::v1;

use super::format::{HOLDS, MAX_CONTENT_BYTES, PackError, VERSION, VERSION_WITH_HOLDS, ensure};
use crate::hashed::Hashed;

const LENGTH_BYTES: usize = 4;

fn failed(error: io::Error) -> PackError {
    PackError::of_io(HOLDS, error)
}

/// Writes the file.
pub(super) struct HoldsWriter {
    path: PathBuf,
    file: BufWriter<File>,
    adds_references: bool,
}

impl HoldsWriter {
    pub(super) fn create(dir: &Path) -> Result<Self, PackError> {
        let path = dir.join(HOLDS);
        let file = BufWriter::new(create(&path, Access::Ordinary).map_err(failed)?);
        Ok(Self { path, file, adds_references: false })
    }

    pub(super) fn add(&mut self, post: &v1::Entry, hold: &v1::Entry) -> Result<(), PackError> {
        if !self.adds_references {
            let own = post.references.clone().unwrap_or_default();
            let mut filled = own.clone();
            filled.fill_from(hold.references.clone().unwrap_or_default());
            self.adds_references = filled != own;
        }
        let content = EntryHasher::of(hold).map_err(|error| PackError::wrong(HOLDS, error))?.into_content();
        let length = u32::try_from(content.len()).map_err(|error| PackError::wrong(HOLDS, error))?;
        self.file
            .write_all(&length.to_le_bytes())
            .and_then(|()| self.file.write_all(&content))
            .map_err(failed)
    }

    /// Returns the pack's version, given the one that its seal asks for. Version 2 is 1, without the file, if the holds change no statement.
    pub(super) fn finish(mut self, asked: u32) -> Result<u32, PackError> {
        self.file.flush().map_err(failed)?;
        drop(self.file);
        if self.adds_references || asked > VERSION_WITH_HOLDS {
            return Ok(asked);
        }
        std::fs::remove_file(&self.path).map_err(failed)?;
        Ok(VERSION)
    }
}

/// Checks the file in order, and then finds the holds in it.
#[derive(Debug)]
pub(super) struct Holds {
    file: BufReader<File>,
    /// The seq of each POST, and the offset at which its hold ends.
    ends: Vec<(u64, u64)>,
}

impl Holds {
    pub(super) fn open(dir: &Path) -> Result<Self, PackError> {
        Ok(Self { file: BufReader::new(File::open(dir.join(HOLDS)).map_err(failed)?), ends: Vec::new() })
    }

    /// Checks the next hold against the date's next booked POST.
    pub(super) fn check_next(&mut self, post: &Hashed<'_>) -> Result<(), PackError> {
        let mut length = [0; LENGTH_BYTES];
        self.file.read_exact(&mut length).map_err(failed)?;
        let length = u32::from_le_bytes(length) as usize;
        ensure(length <= MAX_CONTENT_BYTES, HOLDS, "no entry is that long")?;
        let mut content = vec![0; length];
        self.file.read_exact(&mut content).map_err(failed)?;
        if post.entry.extras().link.is_none_or(|link| link.content_hash != sha256(&content)) {
            return Err(PackError::wrong(HOLDS, format!("it lacks the hold of seq {}", post.seq)));
        }
        self.ends.push((post.seq, self.start(self.ends.len()) + (LENGTH_BYTES + length) as u64));
        Ok(())
    }

    pub(super) fn check_end(&mut self) -> Result<(), PackError> {
        ensure(
            self.file.fill_buf().map_err(failed)?.is_empty(),
            HOLDS,
            "it goes on after the hold of the last POST",
        )
    }

    fn start(&self, at: usize) -> u64 {
        self.ends[..at].last().map_or(0, |(_, end)| *end)
    }

    /// Gives the line of a POST the references that only its hold has.
    pub(super) fn fill(&self, line: &mut v1::StatementLine) -> Result<(), PackError> {
        let Ok(at) = self.ends.binary_search_by_key(&line.seq, |(seq, _)| *seq) else { return Ok(()) };
        let offset = self.start(at) + LENGTH_BYTES as u64;
        let length =
            usize::try_from(self.ends[at].1 - offset).map_err(|error| PackError::wrong(HOLDS, error))?;
        let mut content = vec![0; length];
        self.file.get_ref().read_exact_at(&mut content, offset).map_err(failed)?;
        let hold = EntryView::of_content(&content).map_err(|error| PackError::wrong(HOLDS, error))?;
        line.references.get_or_insert_default().fill_from(hold.to_proto().references.unwrap_or_default());
        Ok(())
    }
}
