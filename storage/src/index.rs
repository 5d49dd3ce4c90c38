//! The index: a sorted map on disk that holds only data that can be rebuilt from the log.
//!
//! This is the only module that uses sled. It has one tree, and one writer at a time. What sled's source (1.0.0-alpha.124) shows:
//! - `flush` fsyncs the heap files, then appends one checksummed frame of metadata and fsyncs it. So after a crash, everything
//!   since the last flush becomes visible together. The background flusher is switched off, so one [`Index::commit`] is atomic, although it
//!   is applied in portions, so that readers need not wait long.
//! - Dropping an iterator flushes, too, and waits for a flush that is running. So iterators are kept until a commit has ended.
//! - A batch that runs at the same time as an iterator or a merge may deadlock (its own list of known bugs says so). So readers and
//!   the batch exclude each other here; sled's handle is not `Sync` anyway. Flushing does not need this.
//! - Damaged files make sled return errors or panic. Both are caught, here and in [`Index::open`]. With damaged metadata sled may
//!   continue with an incomplete tree and search for ever: [`precheck`] looks for such damage first.
//! - Opening runs the `sync` command (sled's documentation says so), and this cannot be switched off. [`syncing`] keeps it short.
//! - A leaf that was written is never dropped from memory again, whatever the cache's size ("need to remove max_unflushed_epoch
//!   after flushing it", says its own list). Only leaves that a handle has read from disk are dropped. So the handle is closed and
//!   reopened each time that enough has been written. That takes about 80 ms, during which readers wait.
//! - After one failed read or write a handle returns that error for every operation. A flush after a failed one waits for ever, and
//!   so does the flush in its `drop`. So a commit for which the disk has no space, or for which no descriptors are left (sled may
//!   continue its log of metadata in a new file), is refused before it reaches sled. A failed handle is never used or dropped
//!   again: its memory and its lock on the directory remain until the process ends, and the next process reopens the index.
//!
//! Invariants: an index is moved aside only if it is damaged, never because the system had no descriptor, memory, space or
//! permission for it. After [`Index::commit`] has returned without an error, its changes are durable. After an error, a later
//! opening finds all of them or none.

mod encrypted;
mod exchange;
mod faults;
mod precheck;
mod scans;
mod stored;
mod syncing;
mod tables;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use self::encrypted::RowCipher;
pub use self::faults::IndexError;
use self::faults::{guarded, not_opened, panicked, reading_leaves};
use self::syncing::Syncing;
pub use self::tables::{FilterLease, TableOptions, Tables};
use crate::cipher::Key;
use crate::folder::Folder;
use crate::types::StoreId;

/// Maximum memory for sled's pages, in bytes.
const CACHE_BYTES: usize = 16 << 20;
/// Number of entries in a sled leaf. Most values are blocks of some KiB, and a leaf is read and written as a whole.
const LEAF_FANOUT: usize = 32;

/// Negative levels are faster. Most of the data are hashes of keys, which cannot be compressed.
const ZSTD_LEVEL: i32 = -50;

/// Sled is reopened after this many bytes of keys and values, because it would keep all of them in memory.
const REOPEN_BYTES: usize = 16 << 20;
/// So many changes of a commit are applied while readers wait. They may all lie in pages that have to be read first.
const CHANGES_AT_ONCE: usize = 1_024;
/// Free space that a commit leaves, beyond the space that it may need itself: for opening, and for other writers.
const SPARE_BYTES: u64 = 16 << 20;
/// The space that a commit may need, as a multiple of its bytes: a leaf is written as a whole, into a slot of sled's next larger
/// size.
const GROWTH: u64 = 4;
/// Number of files that a commit may open temporarily: sled's next log and snapshot of metadata, and the note.
const DESCRIPTORS_OF_A_COMMIT: usize = 8;
/// How long the old handle's lock on the directory may remain after the handle is closed.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);
/// How long reopening is tried while the system refuses it.
const REOPEN_PATIENCE: Duration = Duration::from_secs(5);
/// How long a commit waits for `sync` before the handle is reopened. Only other commits wait with it. Longer than a busy disk takes: memory
/// grows until the handle is reopened.
const SYNC_PATIENCE: Duration = Duration::from_secs(30);

/// Maximum number of descriptors that the index keeps open: sled has one for each of its 78 slot sizes, two for directories, one
/// for its log of metadata, and opens some more temporarily. The number does not grow with the index.
pub const INDEX_DESCRIPTORS: u64 = 78 + 3 + 5;

type Db = sled::Db<LEAF_FANOUT>;
type Iter = sled::Iter<LEAF_FANOUT>;

/// Changes in the order of their keys: a value, or `None` to remove the key.
pub type SortedChanges = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// A key and its value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// The index. A commit blocks readers only for a small part of it at a time, and its flush blocks none. So readers may see a part of a commit.
pub struct Index {
    store: Store,
    cipher: Option<RowCipher>,
    moved_aside: Option<PathBuf>,
    tables: RwLock<Option<Arc<Tables>>>,
}

enum Store {
    Sled(Box<SledStore>),
    Memory(RwLock<BTreeMap<Vec<u8>, Vec<u8>>>),
}

struct SledStore {
    dir: PathBuf,
    /// The handle may move between threads, but only one may use it at a time. A clone of it may be used at the same time.
    handle: Mutex<Handle>,
    /// Held by the commit that is under way. A flush makes everything durable that was applied before it, so it must not meet a part of another
    /// commit.
    committing: Mutex<()>,
    /// Iterators that are no longer needed, while a commit is under way: sled flushes when one is dropped. That would make a part of the commit
    /// durable, and would keep the reader waiting for the commit's own flush, which takes seconds. None: they can be dropped.
    spent: Mutex<Option<Vec<Iter>>>,
    /// The free space that commits leave.
    spare_bytes: AtomicU64,
    /// Bytes committed since it was opened.
    written_bytes: AtomicUsize,
    /// Removals that are not noted yet.
    removals: AtomicU64,
    syncing: Syncing,
}

enum Handle {
    Open(Box<Db>),
    /// It could not be reopened. The next operation tries again.
    Closed,
    /// Sled has failed.
    Failed(String),
}

impl Index {
    /// Opens the index in a directory, or creates it. A damaged index is moved aside (`<name>.damaged-<n>`) and replaced by an
    /// empty one; [`Index::moved_aside`] reports this.
    pub fn open(dir: &Path) -> Result<Index, IndexError> {
        Index::open_keyed(dir, None)
    }

    /// Like [`Index::open`]. With a key, a new index encrypts its values and hides the names in its keys. An encrypted index is refused
    /// without its own key, and left as it is. One that is not encrypted counts as damaged if a key is given.
    pub fn open_keyed(dir: &Path, key: Option<&Key>) -> Result<Index, IndexError> {
        let cipher = key.map(RowCipher::new);
        let stored = Index::open_stored(dir, cipher.as_ref())?;
        Ok(Index { cipher, ..stored })
    }

    /// Opens an index that has this cipher, and shows its rows as they are stored.
    fn open_stored(dir: &Path, cipher: Option<&RowCipher>) -> Result<Index, IndexError> {
        let open = || encrypted::claim(dir, cipher).and_then(|()| open_sled(dir));
        let first = match open() {
            Ok(db) => return Ok(Index::over(db, dir, None)),
            Err(error) => error,
        };
        // Only damage justifies a new index. A refusal of the system may pass, and the index is intact.
        if !dir.exists() || !matches!(first, IndexError::Damaged { .. }) {
            return Err(first);
        }
        let aside = move_aside(dir, "damaged")?;
        tracing::warn!(error = %first, aside = %aside.display(), "the index cannot be opened: moved aside, starting empty");
        Ok(Index::over(open()?, dir, Some(aside)))
    }

    /// Like [`Index::open`], for the log with this id. An index that does not name this log is moved aside (`<name>.other-<n>`),
    /// because its content belongs to another log. After many removals it is exchanged for a fresh copy.
    pub fn open_of(dir: &Path, store: StoreId) -> Result<Index, IndexError> {
        Index::open_of_keyed(dir, store, None)
    }

    /// Like [`Index::open_of`], with a key as in [`Index::open_keyed`].
    pub fn open_of_keyed(dir: &Path, store: StoreId, key: Option<&Key>) -> Result<Index, IndexError> {
        let io = |error: std::io::Error| IndexError::Io { operation: "open", message: error.to_string() };
        let mut other = None;
        if !precheck::is_of(dir, store).map_err(io)? {
            let aside = move_aside(dir, "other")?;
            tracing::warn!(aside = %aside.display(), "the index is not this log's: moved aside, starting empty");
            other = Some(aside);
        }
        precheck::note_store(dir, store).map_err(io)?;
        let cipher = key.map(RowCipher::new);
        let stored = Index::open_stored(dir, cipher.as_ref())?;
        let mut index = exchange::if_due(stored, dir, store, cipher.as_ref())?;
        index.cipher = cipher;
        if index.moved_aside.is_some() {
            precheck::note_store(dir, store).map_err(io)?;
        } else {
            index.moved_aside = other;
        }
        Ok(index)
    }

    /// An index in memory, with its tables, for the simulation.
    pub fn in_memory() -> Index {
        let tables = Tables::new(Arc::new(crate::folder::SimFolder::new(0)), TableOptions::default());
        Index {
            store: Store::Memory(RwLock::default()),
            cipher: None,
            moved_aside: None,
            tables: RwLock::new(Some(Arc::new(tables))),
        }
    }

    fn over(db: Db, dir: &Path, moved_aside: Option<PathBuf>) -> Index {
        let store = SledStore {
            dir: dir.to_path_buf(),
            handle: Mutex::new(Handle::Open(Box::new(db))),
            committing: Mutex::default(),
            spent: Mutex::default(),
            spare_bytes: AtomicU64::new(SPARE_BYTES),
            written_bytes: AtomicUsize::new(0),
            removals: AtomicU64::new(0),
            syncing: Syncing::new(syncing::sync, SYNC_PATIENCE),
        };
        Index { store: Store::Sled(Box::new(store)), cipher: None, moved_aside, tables: RwLock::default() }
    }

    /// Gives the index a folder for the tables that it lists, in place of any other. It touches no file.
    pub fn attach(&self, folder: Arc<dyn Folder>, options: TableOptions) -> Arc<Tables> {
        let tables = Arc::new(Tables::new(folder, options));
        *self.tables.write().unwrap_or_else(PoisonError::into_inner) = Some(tables.clone());
        tables
    }

    /// What [`Index::attach`] has attached.
    pub fn tables(&self) -> Option<Arc<Tables>> {
        reading(&self.tables).clone()
    }

    /// The path to which a damaged index, or that of another log, was moved when this one was opened.
    pub fn moved_aside(&self) -> Option<&Path> {
        self.moved_aside.as_deref()
    }

    /// Sets how much free space commits leave, beyond the space that they may need themselves. The default is 16 MiB.
    pub fn leave_free(&self, bytes: u64) {
        if let Store::Sled(store) = &self.store {
            store.spare_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    /// Whether a search would have to wait now, for a part of a commit or until the index is opened anew.
    pub fn is_busy(&self) -> bool {
        match &self.store {
            Store::Memory(_) => false,
            Store::Sled(store) => store.handle.try_lock().is_err(),
        }
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, IndexError> {
        match &self.cipher {
            Some(cipher) => cipher.get(&self.store, key),
            None => self.store.get(key),
        }
    }

    /// Calls `each` with every key that begins with `prefix`, in order, until it returns `false`. Commits and other readers go on meanwhile.
    pub fn scan_prefix(
        &self,
        prefix: &[u8],
        each: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), IndexError> {
        self.scan_from(prefix, prefix, each)
    }

    /// Applies changes as one atomic batch, which is durable when this returns. The keys must be in strictly ascending order, which
    /// makes sled several times faster. [`IndexError::Full`] changes nothing, and the same changes may be committed later. After
    /// any other error the next process finds all of the changes or none.
    pub fn commit(&self, sorted: SortedChanges) -> Result<(), IndexError> {
        if !sorted.is_sorted_by(|(one, _), (two, _)| one < two) {
            return Err(IndexError::Unsorted);
        }
        match &self.cipher {
            Some(cipher) => cipher.commit(&self.store, sorted),
            None => self.store.commit(sorted),
        }
    }
}

impl SledStore {
    fn handle(&self) -> MutexGuard<'_, Handle> {
        self.handle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read<T>(
        &self,
        operation: &'static str,
        work: impl FnOnce(&Db) -> std::io::Result<T>,
    ) -> Result<T, IndexError> {
        let mut handle = self.handle();
        let db = self.opened(&mut handle)?;
        reading_leaves(operation, || work(db)).inspect_err(|error| self.give_up(&mut handle, error))
    }

    /// Uses an iterator, and drops it when that harms nobody.
    fn iterate<T>(&self, mut iter: Iter, work: impl FnOnce(&mut Iter) -> T) -> T {
        let result = work(&mut iter);
        match &mut *self.spent.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(spent) => spent.push(iter),
            None => drop(iter),
        }
        result
    }

    /// Keeps iterators from being dropped, or ends that and returns them.
    fn keep_spent(&self, keeps: bool) -> Option<Vec<Iter>> {
        let next = keeps.then(Vec::new);
        std::mem::replace(&mut *self.spent.lock().unwrap_or_else(PoisonError::into_inner), next)
    }

    fn commit(&self, sorted: SortedChanges) -> Result<(), IndexError> {
        let _one = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes: usize =
            sorted.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len)).sum();
        find_room(free_bytes(&self.dir), bytes as u64, self.spare_bytes.load(Ordering::Relaxed))?;
        find_descriptors(&self.dir, DESCRIPTORS_OF_A_COMMIT)?;
        let removals = sorted.iter().filter(|(_, value)| value.is_none()).count() as u64;
        self.keep_spent(true);
        let written = self.write(sorted);
        let spent = self.keep_spent(false);
        if written.is_err() {
            // Sled has failed, and must not flush any more.
            spent.into_iter().flatten().for_each(std::mem::forget);
            return written;
        }
        drop(spent);
        // An older note is also valid: it only demands less.
        if let Err(error) = precheck::note_committed(&self.dir) {
            tracing::warn!(%error, "how far the index reaches is not noted");
        }
        let removals = self.removals.fetch_add(removals, Ordering::Relaxed) + removals;
        if removals >= exchange::NOTED_AT_ONCE && exchange::note_removals(&self.dir, removals).is_ok() {
            self.removals.store(0, Ordering::Relaxed);
        }
        // Closing frees more descriptors than opening needs, but another thread may take them first.
        let is_due = self.written_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes >= REOPEN_BYTES;
        if is_due
            && find_descriptors(&self.dir, DESCRIPTORS_OF_A_COMMIT).is_ok()
            && self.syncing.ends_in_time()
        {
            let mut handle = self.handle();
            *handle = Handle::Closed;
            // The commit is durable. If reopening fails, the next operation tries again.
            if let Err(error) = self.opened(&mut handle) {
                tracing::warn!(%error, "the index could not be opened anew");
            }
        }
        Ok(())
    }

    /// Applies the changes in portions, then flushes them together. Sled writes in one step what was applied since its last flush, and nothing else
    /// flushes it.
    fn write(&self, sorted: SortedChanges) -> Result<(), IndexError> {
        let flushing = self.opened(&mut self.handle())?.clone();
        let mut rest = sorted.into_iter();
        while rest.len() > 0 {
            let mut batch = sled::Batch::default();
            for (key, value) in rest.by_ref().take(CHANGES_AT_ONCE) {
                match value {
                    Some(value) => batch.insert(key, value),
                    None => batch.remove(key),
                }
            }
            let mut handle = self.handle();
            let applied =
                self.opened(&mut handle).and_then(|db| reading_leaves("apply", || db.apply_batch(batch)));
            if let Err(error) = applied {
                std::mem::forget(flushing);
                self.give_up(&mut handle, &error);
                return Err(error);
            }
        }
        if let Err(error) = guarded("flush", || flushing.flush().map(drop)) {
            std::mem::forget(flushing);
            abandon(&mut self.handle(), &error);
            return Err(error);
        }
        Ok(())
    }

    /// Abandons a handle that could not read or change the tree. If the files are damaged, the next start replaces them.
    fn give_up(&self, handle: &mut Handle, error: &IndexError) {
        if matches!((&*handle, error), (Handle::Open(_), IndexError::Damaged { .. })) {
            match precheck::note_damage(&self.dir, &error.to_string()) {
                Ok(()) => {
                    tracing::error!(dir = %self.dir.display(), "the next start rebuilds the index from the log")
                }
                Err(error) => {
                    tracing::error!(%error, dir = %self.dir.display(), "the damage cannot be noted: remove the index before the next start");
                }
            }
        }
        abandon(handle, error);
    }

    /// Returns the handle, and reopens it if it is closed. Only reopening makes sled release its memory.
    fn opened<'a>(&self, handle: &'a mut Handle) -> Result<&'a Db, IndexError> {
        if let Handle::Closed = handle
            && self.dir.join("metadata").try_exists().is_ok_and(|exists| !exists)
        {
            // Sled would make an empty index, in which everything reads as absent.
            *handle = Handle::Failed("its files were removed while the node ran".to_owned());
        }
        if let Handle::Closed = handle {
            let begun = Instant::now();
            let db = loop {
                match open_sled(&self.dir) {
                    Err(IndexError::Io { .. } | IndexError::NoResources { .. })
                        if begun.elapsed() < REOPEN_PATIENCE =>
                    {
                        std::thread::sleep(Duration::from_millis(5));
                    }
                    opened => break opened?,
                }
            };
            self.written_bytes.store(0, Ordering::Relaxed);
            tracing::debug!(ms = begun.elapsed().as_millis(), "the index has been opened anew");
            *handle = Handle::Open(Box::new(db));
        }
        match handle {
            Handle::Open(db) => Ok(db),
            Handle::Failed(message) => Err(IndexError::Failed { message: message.clone() }),
            Handle::Closed => Err(IndexError::Failed { message: "it is closed".to_owned() }),
        }
    }
}

/// Keeps a failed handle without dropping it.
fn abandon(handle: &mut Handle, error: &IndexError) {
    if let Handle::Open(_) = handle {
        tracing::error!(%error, "the index has failed; the next start opens it anew");
        if let Handle::Open(db) = std::mem::replace(handle, Handle::Failed(error.to_string())) {
            std::mem::forget(db);
        }
    }
}

/// The free bytes on the directory's file system, if the system reports them.
fn free_bytes(dir: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(dir).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

/// The free space that a commit of so many bytes needs, if it is to leave `spare_bytes`.
pub const fn room_for_commit(bytes: u64, spare_bytes: u64) -> u64 {
    bytes.saturating_mul(GROWTH).saturating_add(spare_bytes)
}

/// Checks that there is space for a commit of this size. If the free space is unknown, sled has to find out.
fn find_room(free_bytes: Option<u64>, bytes: u64, spare_bytes: u64) -> Result<(), IndexError> {
    let wanted_bytes = room_for_commit(bytes, spare_bytes);
    match free_bytes {
        Some(free_bytes) if free_bytes < wanted_bytes => Err(IndexError::Full { free_bytes, wanted_bytes }),
        _ => Ok(()),
    }
}

/// Checks that `count` files can be opened now.
fn find_descriptors(dir: &Path, count: usize) -> Result<(), IndexError> {
    let opened: std::io::Result<Vec<_>> = (0..count).map(|_| std::fs::File::open(dir)).collect();
    match opened {
        Err(error) if crate::disk::is_shortage(&error) => Err(IndexError::NoResources {
            operation: "commit",
            message: format!("{}: {error}", dir.display()),
        }),
        _ => Ok(()),
    }
}

fn reading<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

/// Waits until a handle that was closed has released the directory. Its locks outlast it for a moment: in sled's own thread, and in every
/// child process that another thread is starting, such as `sync`. If they stay, this returns false, and sled says so.
fn wait_for_locks(dir: &Path) -> bool {
    let begun = Instant::now();
    for locked in [dir.to_path_buf(), dir.join("metadata")] {
        let Ok(file) = std::fs::File::open(locked) else { continue };
        while matches!(file.try_lock(), Err(std::fs::TryLockError::WouldBlock))
            && begun.elapsed() < LOCK_PATIENCE
        {
            std::thread::sleep(Duration::from_millis(5));
        }
        // Closing would leave this lock to a child, too.
        drop(file.unlock());
    }
    begun.elapsed() < LOCK_PATIENCE
}

fn open_sled(dir: &Path) -> Result<Db, IndexError> {
    let config = sled::Config::new()
        .path(dir)
        .cache_capacity_bytes(CACHE_BYTES)
        .flush_every_ms(None)
        .zstd_compression_level(ZSTD_LEVEL);
    wait_for_locks(dir);
    let damage = precheck::find_damage(dir).map_err(|error| not_opened(dir, &error))?;
    if let Some(message) = damage {
        return Err(IndexError::Damaged { operation: "open", message });
    }
    // Sled does not name the file whose opening failed, and leaves incomplete files behind. So its files are opened here first.
    precheck::try_files(dir).map_err(|error| not_opened(dir, &error))?;
    precheck::begin_log(dir).map_err(|error| not_opened(dir, &error))?;
    find_descriptors(dir, usize::try_from(INDEX_DESCRIPTORS).unwrap_or(usize::MAX))?;
    match std::panic::catch_unwind(AssertUnwindSafe(|| config.open())) {
        // Any other error than a refusal of the system is caused by the content of the files.
        Ok(opened) => opened.map_err(|error| not_opened(dir, &error)),
        Err(panic) => Err(panicked("open", panic)),
    }
}

/// Renames the directory to the first free `<name>.<why>-<n>`.
fn move_aside(dir: &Path, why: &str) -> Result<PathBuf, IndexError> {
    let failed = |message: String| IndexError::Io { operation: "move the index aside", message };
    let name =
        dir.file_name().ok_or_else(|| failed("it has no name".to_owned()))?.to_string_lossy().into_owned();
    for number in 1..10_000 {
        let aside = dir.with_file_name(format!("{name}.{why}-{number}"));
        if !aside.exists() {
            tercet_base::durable::rename(dir, &aside).map_err(|error| failed(error.to_string()))?;
            return Ok(aside);
        }
    }
    Err(failed("too many are there already".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, value: &str) -> (Vec<u8>, Option<Vec<u8>>) {
        (key.into(), Some(value.into()))
    }

    fn both(check: impl Fn(Index)) {
        check(Index::in_memory());
        let dir = tempfile::tempdir().unwrap();
        check(Index::open(&dir.path().join("index")).unwrap());
    }

    #[test]
    fn both_kinds_find_scan_and_remove_alike() {
        both(|index| {
            index.commit(vec![put("a1", "1"), put("a3", "3"), put("b1", "x")]).unwrap();
            assert_eq!(index.get(b"a1").unwrap(), Some(b"1".to_vec()));
            assert_eq!(index.get(b"a2").unwrap(), None);
            let mut seen = Vec::new();
            index
                .scan_prefix(b"a", &mut |key, _| {
                    seen.push(key.to_vec());
                    true
                })
                .unwrap();
            assert_eq!(seen, vec![b"a1".to_vec(), b"a3".to_vec()]);
            let mut first = 0;
            index
                .scan_prefix(b"", &mut |_, _| {
                    first += 1;
                    false
                })
                .unwrap();
            assert_eq!(first, 1);
            index.commit(vec![(b"a1".to_vec(), None), put("a3", "4")]).unwrap();
            assert_eq!(index.get(b"a1").unwrap(), None);
            assert_eq!(index.get(b"a3").unwrap(), Some(b"4".to_vec()));
            assert_eq!(index.commit(vec![put("b", "1"), put("a", "2")]), Err(IndexError::Unsorted));
            assert_eq!(index.commit(vec![put("a", "1"), put("a", "2")]), Err(IndexError::Unsorted));
        });
    }

    #[test]
    fn a_committed_batch_is_there_after_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("index");
        let many: Vec<_> = (0..5_000).map(|number| put(&format!("k{number:05}"), "v")).collect();
        {
            let index = Index::open(&path).unwrap();
            index.commit(many).unwrap();
        }
        let index = Index::open(&path).unwrap();
        assert!(index.moved_aside().is_none());
        let mut count = 0;
        index
            .scan_prefix(b"k", &mut |_, _| {
                count += 1;
                true
            })
            .unwrap();
        assert_eq!(count, 5_000);
    }

    #[test]
    fn what_was_written_is_there_after_the_handle_was_opened_anew() {
        let dir = tempfile::tempdir().unwrap();
        let mut index = Index::open(&dir.path().join("index")).unwrap();
        let Store::Sled(store) = &mut index.store else { panic!("not in memory") };
        // A machine whose disks are busy puts it off.
        store.syncing = Syncing::new(|| (), Duration::from_secs(3_600));
        let value = vec![b'v'; 1 << 20];
        for number in 0..60 {
            index.commit(vec![(format!("k{number:02}").into_bytes(), Some(value.clone()))]).unwrap();
        }
        let Store::Sled(store) = &index.store else { panic!("not in memory") };
        let written = store.written_bytes.load(Ordering::Relaxed);
        assert!((10 << 20..20 << 20).contains(&written), "opened anew once: {written} bytes since");
        let mut count = 0;
        index
            .scan_prefix(b"k", &mut |_, found| {
                assert_eq!(found.len(), value.len());
                count += 1;
                true
            })
            .unwrap();
        assert_eq!(count, 60);
        *store.handle() = Handle::Closed;
        assert_eq!(
            index.get(b"k00").unwrap(),
            Some(value.clone()),
            "a handle that is missing is opened anew"
        );
        drop(index);
        assert_eq!(Index::open(&dir.path().join("index")).unwrap().get(b"k59").unwrap(), Some(value));
    }

    /// An index that is removed under a running node does not go on as an empty one.
    #[test]
    fn a_removed_index_is_not_opened_anew() {
        let dir = tempfile::tempdir().unwrap();
        let index = Index::open(&dir.path().join("index")).unwrap();
        index.commit(vec![(b"k".to_vec(), Some(b"v".to_vec()))]).unwrap();
        let Store::Sled(store) = &index.store else { panic!("not in memory") };
        *store.handle() = Handle::Closed;
        std::fs::rename(dir.path().join("index"), dir.path().join("removed")).unwrap();
        assert!(matches!(index.get(b"k"), Err(IndexError::Failed { .. })));
    }

    /// Regression: sled waits for every file system of the machine when it opens an index. A network mount whose server had gone held up every
    /// search, and with them the ledger, as soon as the index was opened anew.
    #[test]
    fn a_file_system_that_hangs_holds_up_no_reader() {
        let dir = tempfile::tempdir().unwrap();
        let mut index = Index::open(&dir.path().join("index")).unwrap();
        let (release, held) = std::sync::mpsc::channel::<()>();
        let held = Mutex::new(held);
        let hangs = move || {
            let _ = held.lock().unwrap().recv();
        };
        let Store::Sled(store) = &mut index.store else { panic!("not in memory") };
        store.syncing = Syncing::new(hangs, Duration::from_millis(1));
        let value = vec![b'v'; REOPEN_BYTES];
        for key in ["a", "b"] {
            index.commit(vec![(key.into(), Some(value.clone()))]).unwrap();
            assert_eq!(index.get(key.as_bytes()).unwrap().as_ref(), Some(&value));
        }
        let written = |index: &Index| {
            let Store::Sled(store) = &index.store else { panic!("not in memory") };
            store.written_bytes.load(Ordering::Relaxed)
        };
        assert!(written(&index) > 2 * REOPEN_BYTES, "it was not opened anew");
        drop(release);
        while written(&index) > 2 * REOPEN_BYTES {
            index.commit(vec![put("c", "1")]).unwrap();
        }
    }

    /// Heap files that are still empty, prepared so that every write fails as on a full disk.
    struct FullSlabs(Vec<PathBuf>);

    impl FullSlabs {
        fn of(index: &Path) -> FullSlabs {
            let mut files = Vec::new();
            for file in std::fs::read_dir(index.join("slabs")).unwrap() {
                let file = file.unwrap();
                if file.metadata().unwrap().len() == 0 {
                    std::fs::remove_file(file.path()).unwrap();
                    std::os::unix::fs::symlink("/dev/full", file.path()).unwrap();
                    files.push(file.path());
                }
            }
            FullSlabs(files)
        }

        fn have_room_again(self) {
            self.0.iter().for_each(|file| std::fs::remove_file(file).unwrap());
        }
    }

    #[test]
    fn a_write_that_fails_ends_the_index_and_hangs_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("index");
        Index::open(&path).unwrap().commit(vec![put("a", "1"), put("b", "1")]).unwrap();
        let slabs = FullSlabs::of(&path);
        let index = Index::open(&path).unwrap();
        let large = "2".repeat(100_000);
        let refused = index.commit(vec![put("b", "2"), put("c", &large)]).unwrap_err();
        assert!(matches!(&refused, IndexError::Io { operation: "flush", .. }), "{refused}");
        assert!(matches!(index.get(b"a"), Err(IndexError::Failed { .. })));
        assert!(matches!(index.commit(vec![put("c", "2")]), Err(IndexError::Failed { .. })));
        drop(index);
        slabs.have_room_again();
        // Another process would open the same directory, but this process still holds the lock on it.
        let copy = dir.path().join("copy");
        assert!(std::process::Command::new("cp").arg("-r").args([&path, &copy]).status().unwrap().success());
        let index = Index::open(&copy).unwrap();
        assert!(index.moved_aside().is_none());
        let found = ["a", "b", "c"].map(|key| index.get(key.as_bytes()).unwrap());
        assert_eq!(found, [Some(b"1".to_vec()), Some(b"1".to_vec()), None]);
    }

    #[test]
    fn a_commit_is_refused_before_the_disk_is_full_and_can_be_made_later() {
        assert_eq!(find_room(None, 1 << 40, 1), Ok(()));
        assert_eq!(find_room(Some(1_400), 100, 1_000), Ok(()));
        let full = IndexError::Full { free_bytes: 1_399, wanted_bytes: 1_400 };
        assert_eq!(find_room(Some(1_399), 100, 1_000), Err(full));
        let dir = tempfile::tempdir().unwrap();
        let index = Index::open(&dir.path().join("index")).unwrap();
        index.commit(vec![put("a", "1")]).unwrap();
        index.leave_free(u64::MAX);
        assert!(matches!(index.commit(vec![put("a", "2")]), Err(IndexError::Full { .. })));
        assert_eq!(index.get(b"a").unwrap(), Some(b"1".to_vec()));
        index.leave_free(SPARE_BYTES);
        index.commit(vec![put("a", "2")]).unwrap();
        assert_eq!(index.get(b"a").unwrap(), Some(b"2".to_vec()));
    }

    /// What another process would find now.
    fn found_after_a_crash(dir: &Path, key: &[u8]) -> Option<Vec<u8>> {
        fn copy(from: &Path, to: &Path) {
            std::fs::create_dir_all(to).unwrap();
            for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
                let to = to.join(entry.file_name());
                if entry.path().is_dir() {
                    copy(&entry.path(), &to)
                } else {
                    let _ = std::fs::copy(entry.path(), to).unwrap();
                }
            }
        }
        let scratch = tempfile::tempdir().unwrap();
        copy(dir, &scratch.path().join("index"));
        Index::open(&scratch.path().join("index")).unwrap().get(key).unwrap()
    }

    /// Regression: sled flushes when an iterator is dropped. So every search for a neighbour waited until the flush of a commit had ended, and with
    /// a million accounts the whole node stood still for 7 s. It would also make a part of a commit durable.
    #[test]
    fn a_search_during_a_commit_flushes_nothing() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("index");
        let index = Index::open(&dir).unwrap();
        index.commit(vec![put("a1", "whole")]).unwrap();
        let Store::Sled(store) = &index.store else { unreachable!("it has a directory") };
        store.keep_spent(true);
        let mut part = sled::Batch::default();
        part.insert(b"a2", b"part");
        store.opened(&mut store.handle()).unwrap().apply_batch(part).unwrap();
        assert_eq!(index.get(b"a2").unwrap(), Some(b"part".to_vec()));
        index.scan_prefix(b"a", &mut |_, _| true).unwrap();
        assert_eq!(found_after_a_crash(&dir, b"a1"), Some(b"whole".to_vec()));
        assert_eq!(found_after_a_crash(&dir, b"a2"), None);
        drop(store.keep_spent(false));
        assert_eq!(found_after_a_crash(&dir, b"a2"), Some(b"part".to_vec()));
    }

    /// Regression: a start with too few descriptors moved an intact index aside as damaged. Sled reports this only as text.
    #[test]
    fn what_the_system_refuses_is_no_damage() {
        let sleds = |code| {
            let told = std::io::Error::from_raw_os_error(code);
            std::io::Error::new(told.kind(), format!("sled:heap.rs:792 -> {told}"))
        };
        let dir = Path::new("/data/index");
        for code in [24, 23, 12] {
            let told = not_opened(dir, &sleds(code));
            assert!(matches!(&told, IndexError::NoResources { .. }), "{told}");
            assert!(told.to_string().contains("/data/index"), "{told}");
            let panic: Box<dyn std::any::Any + Send> =
                Box::new(format!("cannot: {:?}", std::io::Error::from_raw_os_error(code)));
            assert!(matches!(panicked("open", panic), IndexError::NoResources { .. }));
        }
        for code in [13, 28, 30] {
            assert!(matches!(not_opened(dir, &sleds(code)), IndexError::Io { .. }), "{code}");
        }
        let damage = std::io::Error::new(std::io::ErrorKind::InvalidData, "corrupt");
        assert!(matches!(not_opened(dir, &damage), IndexError::Damaged { .. }));
    }

    #[test]
    fn a_damaged_index_is_moved_aside() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("index");
        drop(Index::open(&path).unwrap());
        std::fs::write(path.join("settings.toml"), b"nonsense").ok();
        for entry in std::fs::read_dir(&path).unwrap() {
            let file = entry.unwrap().path();
            if file.is_file() {
                std::fs::write(&file, b"nonsense").unwrap();
            }
        }
        let index = Index::open(&path).unwrap();
        let aside = index.moved_aside().unwrap().to_path_buf();
        assert_eq!(aside, dir.path().join("index.damaged-1"));
        assert!(aside.exists());
        index.commit(vec![put("a", "1")]).unwrap();
        assert_eq!(index.get(b"a").unwrap(), Some(b"1".to_vec()));
    }
}
