//! What the [tables](crate::table) of an index share: their folder, the memory for their filters, and which groups have lost one.
//!
//! Invariants: the filters in memory never exceed their cap; a group that has lost a table counts as lost until its rows are replaced.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use crate::folder::{Folder, parent};
use crate::table::{Seed, TableError, TableId, path_of};

/// How often a read is repeated while the process lacks descriptors, and the pause before each time.
const SHORTAGE_TRIES: u32 = 500;
const SHORTAGE_PAUSE: Duration = Duration::from_millis(10);

/// The limits of an index's tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableOptions {
    /// The memory for the filters of all groups.
    pub filter_bytes: u64,
    /// The seed of a group that has none yet. None: a random one.
    pub seed: Option<[u8; 16]>,
    /// A checkpoint is due after so many bytes of proposals, however few keys they have added.
    pub checkpoint_bytes: u64,
    /// How many keys, marks or facts the conversion of an older index moves into one table.
    pub converted_at_once: usize,
    /// How many pages one step of a merge, or of loading a filter, takes.
    pub step_pages: u64,
    /// The free space that a new table leaves.
    pub spare_bytes: u64,
}

impl Default for TableOptions {
    fn default() -> Self {
        Self {
            filter_bytes: 256 << 20,
            seed: None,
            checkpoint_bytes: 64 << 20,
            converted_at_once: 250_000,
            step_pages: 1_024,
            spare_bytes: 16 << 20,
        }
    }
}

/// A share of the memory for filters. Dropping it gives it back.
#[derive(Debug)]
pub struct FilterLease {
    bytes: u64,
    leased: Arc<AtomicU64>,
}

impl Drop for FilterLease {
    fn drop(&mut self) {
        self.leased.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct Losses {
    /// Why each of these groups counts as lost.
    groups: BTreeMap<u32, String>,
    count: u64,
    last: Option<String>,
}

/// See the module's description.
pub struct Tables {
    folder: Arc<dyn Folder>,
    options: TableOptions,
    leased: Arc<AtomicU64>,
    losses: Mutex<Losses>,
    on_loss: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Tables {
    pub(super) fn new(folder: Arc<dyn Folder>, options: TableOptions) -> Self {
        Self { folder, options, leased: Arc::default(), losses: Mutex::default(), on_loss: OnceLock::new() }
    }

    /// The folder that holds `tables/`.
    pub fn folder(&self) -> &Arc<dyn Folder> {
        &self.folder
    }

    /// The limits.
    pub fn options(&self) -> &TableOptions {
        &self.options
    }

    /// A seed for a group that has none yet.
    pub fn new_seed(&self) -> Seed {
        Seed(self.options.seed.unwrap_or_else(rand::random))
    }

    /// Checks that a table of this size leaves the spare space free.
    pub fn ensure_room(&self, path: &str, bytes: u64) -> Result<(), TableError> {
        let wanted = bytes.saturating_add(self.options.spare_bytes);
        let Some(free) = self.folder.free_bytes().filter(|free| *free < wanted) else { return Ok(()) };
        let why = format!("the disk is full: {free} bytes are free, and {wanted} are wanted");
        Err(TableError::Write { path: path.into(), source: io::Error::new(io::ErrorKind::StorageFull, why) })
    }

    /// Takes memory for a filter. None: that would exceed the cap.
    pub fn lease_filter(&self, bytes: u64) -> Option<FilterLease> {
        let add = |leased: u64| leased.checked_add(bytes).filter(|sum| *sum <= self.options.filter_bytes);
        self.leased.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(FilterLease { bytes, leased: self.leased.clone() })
    }

    /// The memory for filters that is not taken.
    pub fn free_filter_bytes(&self) -> u64 {
        self.options.filter_bytes.saturating_sub(self.leased.load(Ordering::Relaxed))
    }

    /// Repeats a read for some seconds while the process lacks descriptors. Whoever applies an entry cannot do without the answer.
    #[inline]
    pub fn retry_shortage<T>(mut read: impl FnMut() -> Result<T, TableError>) -> Result<T, TableError> {
        let mut tries = 0;
        loop {
            match read() {
                Err(TableError::Shortage { .. }) if tries < SHORTAGE_TRIES => tries += 1,
                result => return result,
            }
            std::thread::sleep(SHORTAGE_PAUSE);
        }
    }

    fn losses(&self) -> MutexGuard<'_, Losses> {
        self.losses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Why a group's index counts as lost. None: it does not.
    pub fn lost(&self, group: u32) -> Option<String> {
        self.losses().groups.get(&group).cloned()
    }

    /// How often a group has lost a table since these were attached, and why the last time.
    pub fn loss_count(&self) -> (u64, Option<String>) {
        let losses = self.losses();
        (losses.count, losses.last.clone())
    }

    /// Has `tell` called whenever a group loses a table. It must not block. Only the first call counts.
    pub fn on_loss(&self, tell: Box<dyn Fn() + Send + Sync>) {
        drop(self.on_loss.set(tell));
    }

    /// Notes that a group has lost a table, unless that is known.
    pub fn mark_lost(&self, group: u32, why: &str) {
        let mut losses = self.losses();
        if losses.groups.contains_key(&group) {
            return;
        }
        losses.groups.insert(group, why.to_owned());
        (losses.count, losses.last) = (losses.count + 1, Some(why.to_owned()));
        drop(losses);
        tracing::error!(group, why, "the group's index is lost: it is copied or rebuilt");
        if let Some(tell) = self.on_loss.get() {
            tell();
        }
    }

    /// Renames a bad table to `PATH.bad`. A start reads only a table's head, and would not see the damage otherwise.
    pub fn set_aside(&self, path: &str) {
        let renamed = self.folder.rename(path, &format!("{path}.bad"));
        match renamed.and_then(|()| self.folder.sync_dir(parent(path))) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(path, %error, "a bad table cannot be renamed");
            }
            _ => {}
        }
    }

    /// Notes that a group's rows were replaced.
    pub fn clear_loss(&self, group: u32) {
        self.losses().groups.remove(&group);
    }

    /// Removes a file that the index does not list. If that fails, the group's next start does it.
    pub fn remove(&self, path: &str) {
        if let Err(error) = self.folder.remove(path) {
            tracing::warn!(path, %error, "a file that is not needed cannot be removed");
        }
    }

    /// Removes all files of a group but these tables. Nobody may be writing one.
    pub fn remove_all_but(&self, group: u32, kept: &[TableId]) {
        let kept: Vec<String> = kept.iter().map(|id| path_of(group, *id)).collect();
        let any = path_of(group, TableId(0));
        let dir = parent(&any);
        match self.folder.list(dir) {
            Ok(files) => {
                let paths = files.iter().map(|file| format!("{dir}/{}", file.name));
                paths.filter(|path| !kept.contains(path)).for_each(|path| self.remove(&path));
            }
            Err(error) => tracing::warn!(dir, %error, "the tables cannot be listed"),
        }
    }
}
