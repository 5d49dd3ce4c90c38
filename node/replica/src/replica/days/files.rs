//! Stores day files as `days/JOURNAL/DATE.day`, and reads their parts. With a key they are encrypted, and the folder has a keyed hash of the
//! journal's name.
//!
//! Invariants: a file that is missing, cut short or damaged is reported as that, never read as something else; a file that cannot be written
//! is kept in memory, so a full disk does not stop reads.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use rustix::io::Errno;
use tercet_proto::canonical::{BusinessDate, DayRow};
use tercet_storage::archive::Source as Stored;
use tercet_storage::cipher::{CipherError, Decrypted, Key, encrypt};
use tercet_storage::files;

use crate::data_dir::hex;
use crate::ledger::{DayBlock, DayHeader, DayPage, Part, Term};

/// Why a day file has not given an answer.
#[derive(Debug)]
pub enum Unread {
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

const TEMPORARY: &str = "new";

type InMemory = BTreeMap<(String, BusinessDate), Arc<[u8]>>;

/// The day files of a node. Names of journals are safe as names of folders.
#[derive(Default)]
pub(crate) struct Files {
    place: OnceLock<Place>,
    in_memory: Mutex<InMemory>,
}

struct Place {
    dir: PathBuf,
    key: Option<Key>,
}

impl Place {
    fn folder_of(&self, journal: &str) -> String {
        let hashed = |key: &Key| hex(&key.derive("tercet day folder", journal.as_bytes())[..16]);
        self.key.as_ref().map_or_else(|| journal.to_owned(), hashed)
    }

    fn name_of(&self, journal: &str, date: BusinessDate) -> String {
        format!("{}/{date}.day", self.folder_of(journal))
    }

    fn write(&self, journal: &str, name: &str, bytes: &[u8]) -> io::Result<()> {
        let encrypted = self.key.as_ref().map(|key| encrypt(key, name, bytes)).transpose()?;
        files::make_dir(&self.dir.join(self.folder_of(journal)))?;
        files::replace(&self.dir.join(name), &self.dir.join(TEMPORARY), encrypted.as_deref().unwrap_or(bytes))
    }

    fn open(&self, name: &str) -> io::Result<Source> {
        let file = OnDisk(File::open(self.dir.join(name))?);
        let file: Box<dyn Stored + Send + Sync> = match &self.key {
            Some(key) => Box::new(Encrypted {
                file: Decrypted::new(file, key, name)?,
                key: key.clone(),
                name: name.into(),
            }),
            None => Box::new(file),
        };
        Ok(Source::Disk { length: file.size()?, file })
    }
}

struct OnDisk(File);

impl Stored for OnDisk {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(into, offset)
    }
}

/// Reports tampering.
struct Encrypted {
    file: Decrypted<OnDisk>,
    key: Key,
    name: String,
}

impl Stored for Encrypted {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, into).inspect_err(|error| {
            if let Some(CipherError::Tampered { block }) = CipherError::within(error) {
                self.key.report_tampering(&format!("days/{}, block {block}", self.name));
            }
        })
    }
}

impl Files {
    /// The folder is made with its first file.
    pub(crate) fn keep_in(&self, dir: PathBuf, key: Option<Key>) {
        self.place.get_or_init(|| Place { dir, key });
    }

    /// The name of a journal's folder. None: nothing is stored.
    pub(crate) fn folder_of(&self, journal: &str) -> Option<String> {
        self.place.get().map(|place| place.folder_of(journal))
    }

    fn in_memory(&self) -> MutexGuard<'_, InMemory> {
        self.in_memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces a file. Without `has_room`, the disk is left alone.
    pub(crate) fn store(&self, journal: &str, date: BusinessDate, bytes: Vec<u8>, has_room: bool) {
        if let Some(place) = self.place.get().filter(|_| has_room) {
            let name = place.name_of(journal, date);
            let (path, temporary) = (place.dir.join(&name), place.dir.join(TEMPORARY));
            match place.write(journal, &name, &bytes) {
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
        let source = match (in_memory, self.place.get()) {
            (Some(bytes), _) => Source::Memory(bytes),
            (None, Some(place)) => place.open(&place.name_of(journal, date))?,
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
    Disk { file: Box<dyn Stored + Send + Sync>, length: u64 },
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
                file.read_at(offset, &mut bytes)?;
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
pub struct DayFile {
    /// What the file says of its date.
    pub header: DayHeader,
    source: Source,
    parts_at: u64,
}

impl DayFile {
    fn part(&self, part: &Part) -> Result<Vec<u8>, Unread> {
        self.source.read(self.parts_at.saturating_add(part.offset), part.length as usize)
    }

    /// The rows of one page.
    pub fn rows(&self, page: &DayPage) -> Result<Vec<DayRow>, Unread> {
        page.decode(&self.part(&page.rows)?).ok_or(Unread::Damaged)
    }

    /// The rows of one account.
    pub fn rows_of(&self, account: &str) -> Result<Vec<DayRow>, Unread> {
        let mut found = Vec::new();
        for page in self.header.pages_of(account) {
            found.extend(self.rows(page)?.into_iter().filter(|row| row.account == account));
        }
        Ok(found)
    }

    /// False: no entry of the block has one of these terms.
    pub fn may_have(&self, block: &DayBlock, terms: &[Term]) -> Result<bool, Unread> {
        block.may_have(&self.part(&block.filter)?, terms).ok_or(Unread::Damaged)
    }
}
