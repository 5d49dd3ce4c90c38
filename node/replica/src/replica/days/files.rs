//! Stores day files as `days/JOURNAL/DATE.day`, and reads their parts.
//!
//! Invariants: a file that is missing, cut short or damaged is reported as that, never read as something else; a file that cannot be written
//! is kept in memory, so a full disk does not stop reads.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use rustix::io::Errno;
use tercet_proto::canonical::{BusinessDate, DayRow};
use tercet_storage::files;

use crate::ledger::{DayBlock, DayHeader, DayPage, Part, Term};

/// Why a day file has not given an answer.
#[derive(Debug)]
pub(crate) enum Unread {
    /// It has to be built again.
    Damaged,
    /// The process is short of descriptors or memory.
    Shortage(io::Error),
}

impl From<io::Error> for Unread {
    fn from(error: io::Error) -> Self {
        match Errno::from_io_error(&error) {
            Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) => Self::Shortage(error),
            _ => Self::Damaged,
        }
    }
}

type InMemory = BTreeMap<(String, BusinessDate), Arc<[u8]>>;

/// The day files of a node. Names of journals are safe as names of folders.
#[derive(Default)]
pub(crate) struct Files {
    dir: OnceLock<PathBuf>,
    in_memory: Mutex<InMemory>,
}

fn path_in(dir: &Path, journal: &str, date: BusinessDate) -> PathBuf {
    dir.join(journal).join(format!("{date}.day"))
}

impl Files {
    /// The folder is made with its first file.
    pub(crate) fn keep_in(&self, dir: PathBuf) {
        self.dir.get_or_init(|| dir);
    }

    fn in_memory(&self) -> MutexGuard<'_, InMemory> {
        self.in_memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces a file. Without `has_room`, the disk is left alone.
    pub(crate) fn store(&self, journal: &str, date: BusinessDate, bytes: Vec<u8>, has_room: bool) {
        if let Some(dir) = self.dir.get().filter(|_| has_room) {
            let (path, temporary) = (path_in(dir, journal, date), dir.join("new"));
            let written =
                files::make_dir(&dir.join(journal)).and_then(|()| files::replace(&path, &temporary, &bytes));
            match written {
                Ok(()) => return drop(self.in_memory().remove(&(journal.to_owned(), date))),
                Err(error) => tracing::warn!(path = %path.display(), %error, "a day file stays in memory"),
            }
            drop(std::fs::remove_file(temporary));
        }
        self.in_memory().insert((journal.to_owned(), date), bytes.into());
    }

    /// Opens a file, and reads its header.
    pub(crate) fn open(&self, journal: &str, date: BusinessDate) -> Result<DayFile, Unread> {
        let in_memory = self.in_memory().get(&(journal.to_owned(), date)).cloned();
        let source = match (in_memory, self.dir.get()) {
            (Some(bytes), _) => Source::Memory(bytes),
            (None, Some(dir)) => {
                let file = File::open(path_in(dir, journal, date))?;
                Source::Disk { length: file.metadata()?.len(), file }
            }
            (None, None) => return Err(Unread::Damaged),
        };
        let prefix = source.read(0, DayHeader::PREFIX_BYTES)?;
        let length = DayHeader::length(&prefix).ok_or(Unread::Damaged)?;
        let header = source.read(prefix.len() as u64, length as usize)?;
        let parts_at = (prefix.len() + header.len()) as u64;
        Ok(DayFile { header: DayHeader::decode(&prefix, &header).ok_or(Unread::Damaged)?, source, parts_at })
    }
}

enum Source {
    Disk { file: File, length: u64 },
    Memory(Arc<[u8]>),
}

impl Source {
    fn read(&self, offset: u64, count: usize) -> Result<Vec<u8>, Unread> {
        match self {
            // Compared first, because a damaged length must not be allocated.
            Self::Disk { length, .. } if offset.saturating_add(count as u64) > *length => {
                Err(Unread::Damaged)
            }
            Self::Disk { file, .. } => {
                let mut bytes = vec![0; count];
                file.read_exact_at(&mut bytes, offset)?;
                Ok(bytes)
            }
            Self::Memory(bytes) => {
                let part = usize::try_from(offset).ok().and_then(|offset| bytes.get(offset..)?.get(..count));
                part.map(<[u8]>::to_vec).ok_or(Unread::Damaged)
            }
        }
    }
}

/// A day file that is open.
pub(crate) struct DayFile {
    pub(crate) header: DayHeader,
    source: Source,
    parts_at: u64,
}

impl DayFile {
    fn part(&self, part: &Part) -> Result<Vec<u8>, Unread> {
        self.source.read(self.parts_at.saturating_add(part.offset), part.length as usize)
    }

    pub(crate) fn rows(&self, page: &DayPage) -> Result<Vec<DayRow>, Unread> {
        page.decode(&self.part(&page.rows)?).ok_or(Unread::Damaged)
    }

    pub(crate) fn rows_of(&self, account: &str) -> Result<Vec<DayRow>, Unread> {
        let mut found = Vec::new();
        for page in self.header.pages_of(account) {
            found.extend(self.rows(page)?.into_iter().filter(|row| row.account == account));
        }
        Ok(found)
    }

    /// False: no entry of the block has one of these terms.
    pub(crate) fn may_have(&self, block: &DayBlock, terms: &[Term]) -> Result<bool, Unread> {
        block.may_have(&self.part(&block.filter)?, terms).ok_or(Unread::Damaged)
    }
}
