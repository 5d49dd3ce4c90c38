//! A scratch folder in which a checkpoint's tables seem to lie. Only the pieces that are read are fetched, each once.
//!
//! Invariants: the backup is only read; at most [`MEMORY_PIECES`] pieces stay in memory, and the others go into the scratch folder; why a
//! read has failed is kept, because a ledger only says that it has lost a table.

use std::collections::BTreeMap;
use std::io::{self, Read, Write as _};
use std::sync::{Arc, Mutex};

use tercet_storage::archive::Source as _;
use tercet_storage::cipher;
use tercet_storage::folder::{Folder, Listed, Writer};
use tercet_storage::table::{TableId, path_of};

use super::{Checkpoint, PART_BYTES, Part};
use crate::error::{BackupError, Damage, Result};
use crate::repository::{Repository, lock};

/// It divides a part.
const PIECE_BYTES: u64 = 512 << 10;
const MEMORY_PIECES: usize = 128;

struct Table {
    bytes: u64,
    parts: Vec<Part>,
    /// By their numbers. `None`: it lies in the scratch folder.
    pieces: BTreeMap<u64, Option<Vec<u8>>>,
}

#[derive(Default)]
struct State {
    /// By their paths.
    tables: BTreeMap<String, Table>,
    in_memory: usize,
    failure: Option<BackupError>,
}

/// See the module's description. Clones share everything.
#[derive(Clone)]
pub struct Lent {
    repository: Repository,
    own: Arc<dyn Folder>,
    state: Arc<Mutex<State>>,
}

impl Repository {
    fn read_piece(&self, part: &Part, offset: u64) -> Result<Vec<u8>> {
        let (path, range) = (self.path(&part.name), offset..part.bytes.min(offset + PIECE_BYTES));
        let read =
            self.store.get(&path, Some(cipher::stored_range(range.clone()))).and_then(|(stored, _)| {
                let plain =
                    cipher::decrypt_range(&self.key_for(&path, &stored)?, &path, range.clone(), stored);
                Ok(plain.map_err(|error| Damage::corrupt(&path, error))?)
            });
        match read {
            Err(BackupError::Damaged(_)) if self.copies.len() > 1 => {
                let mut piece = vec![0; usize::try_from(range.end - range.start).unwrap_or(0)];
                self.read_part(part)?
                    .read_at(offset, &mut piece)
                    .map_err(|error| Damage::corrupt(&path, error))?;
                Ok(piece)
            }
            read => read,
        }
    }
}

impl Lent {
    /// `own` takes whatever is written. It need not outlast the process.
    pub fn new(repository: &Repository, own: Arc<dyn Folder>) -> Self {
        Self { repository: repository.clone(), own, state: Arc::default() }
    }

    /// Shows this checkpoint's tables, in place of any other's. What was fetched of a table that both have stays.
    pub fn show(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        let state = &mut *lock(&self.state);
        let mut former = std::mem::take(&mut state.tables);
        for file in &checkpoint.tables {
            let (path, parts) =
                (path_of(checkpoint.name.group, TableId(file.id)), checkpoint.parts_of(file).collect());
            let new = Table { bytes: file.bytes, parts, pieces: BTreeMap::new() };
            let known = former.remove(&path).filter(|known| known.parts == new.parts);
            state.tables.insert(path, known.unwrap_or(new));
        }
        state.in_memory = state.tables.values().flat_map(|table| table.pieces.values().flatten()).count();
        state.failure = None;
        former.keys().try_for_each(|path| self.own.remove(&format!("lent/{path}")))
    }

    /// Why a table could not be read.
    pub fn failure(&self) -> Option<BackupError> {
        lock(&self.state).failure.clone()
    }

    /// Fills `into`, which ends within the piece that holds `offset`.
    fn read_within(&self, path: &str, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let State { tables, in_memory, failure } = &mut *lock(&self.state);
        let (table, number) = (tables.get_mut(path).ok_or(io::ErrorKind::NotFound)?, offset / PIECE_BYTES);
        let spilled = || format!("lent/{path}/{number}");
        if !table.pieces.contains_key(&number) {
            let part = usize::try_from(offset / PART_BYTES).ok().and_then(|part| table.parts.get(part));
            let part = part.filter(|_| offset < table.bytes).ok_or(io::ErrorKind::UnexpectedEof)?;
            let piece = self.repository.read_piece(part, number * PIECE_BYTES - part.offset);
            let piece = piece.map_err(|error| io::Error::other(failure.insert(error).clone()))?;
            let stays = *in_memory < MEMORY_PIECES;
            if !stays {
                let mut file = self.own.create(&spilled())?;
                file.write_all(&piece)?;
                file.sync()?;
            }
            *in_memory += usize::from(stays);
            table.pieces.insert(number, stays.then_some(piece));
        }
        match table.pieces.get(&number) {
            Some(Some(piece)) => piece.read_at(offset % PIECE_BYTES, into),
            _ => self.own.read_at(&spilled(), offset % PIECE_BYTES, into),
        }
    }

    fn length(&self, path: &str) -> Option<u64> {
        lock(&self.state).tables.get(path).map(|table| table.bytes)
    }
}

/// Reads a table from its beginning.
struct Reader(Lent, String, std::ops::Range<u64>);

impl Read for Reader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Self(folder, path, left) = self;
        let count = usize::try_from(left.end - left.start).map_or(into.len(), |left| left.min(into.len()));
        folder.read_at(path, left.start, &mut into[..count])?;
        left.start += count as u64;
        Ok(count)
    }
}

impl Folder for Lent {
    fn read_at(&self, path: &str, mut offset: u64, mut into: &mut [u8]) -> io::Result<()> {
        if self.length(path).is_none() {
            return self.own.read_at(path, offset, into);
        }
        while !into.is_empty() {
            let room = usize::try_from(PIECE_BYTES - offset % PIECE_BYTES).unwrap_or(usize::MAX);
            let (within, rest) = into.split_at_mut(room.min(into.len()));
            self.read_within(path, offset, within)?;
            (offset, into) = (offset + within.len() as u64, rest);
        }
        Ok(())
    }

    fn read_uncached(&self, path: &str) -> io::Result<Box<dyn Read + Send>> {
        match self.length(path) {
            Some(bytes) => Ok(Box::new(Reader(self.clone(), path.to_owned(), 0..bytes))),
            None => self.own.read_uncached(path),
        }
    }

    fn len(&self, path: &str) -> io::Result<u64> {
        self.length(path).map_or_else(|| self.own.len(path), Ok)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<Listed>> {
        self.own.list(dir)
    }

    fn create(&self, path: &str) -> io::Result<Box<dyn Writer>> {
        self.own.create(path)
    }

    fn resume(&self, path: &str, keep: u64) -> io::Result<Box<dyn Writer>> {
        self.own.resume(path, keep)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.own.rename(from, to)
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        self.own.link(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.own.remove(path)
    }

    fn sync_dir(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn drop_cached(&self, path: &str) {
        self.own.drop_cached(path);
    }

    fn free_bytes(&self) -> Option<u64> {
        self.own.free_bytes()
    }
}
