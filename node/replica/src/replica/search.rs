//! The search index: which entries of a journal may have a reference or an account. This file knows which journals have one.
//!
//! | file | purpose |
//! |---|---|
//! | `rows` | a row, and the rows of some entries in memory |
//! | `run` | a file of sorted rows |
//! | `index` | the runs and the newest rows of one journal, and look-ups in them |
//! | `builder` | writes, merges and removes the runs of one journal |
//! | `dates` | the business dates, from the entries that end them |
//!
//! Invariants: the index is a private cache, so whatever it lacks or cannot read is scanned; it holds only placed entries of this node's
//! history; a journal that nobody has searched at any voter has none.

mod builder;
mod dates;
mod index;
mod rows;
mod run;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tercet_proto::canonical::{Hash, check_journal_name};
use tercet_proto::refusal::Refusal;
use tercet_storage::cipher::{self, Key};
use tercet_storage::folder::{DirFolder, Folder};
use tokio::time::Instant;

pub(super) use self::builder::{Builder, Progress};
pub use self::dates::{FrozenDate, frozen_dates};
use self::index::History;
pub use self::index::{Index, Lead};
pub(super) use self::rows::CHUNK_ENTRIES;
use self::rows::Rows;
use super::cursor::{self, Cursor};
use super::days::{Dates, Era};
use crate::raft::group::Group;
use crate::raft::runtime::random_fraction;

/// A journal is indexed for this long after the last sign of a search. That outlasts the longest holidays.
const INDEXED_FOR: Duration = Duration::from_secs(14 * 86_400);
/// For this long after a search, the node tells the other voters of it.
const ANNOUNCED_FOR: Duration = Duration::from_secs(86_400);
/// Maximum number of journals that the answer to one probe names.
const ANNOUNCED_AT_ONCE: usize = 8;
/// The number of journals, searched last, whose newest rows stay in memory.
const JOURNALS_IN_MEMORY: usize = 32;
/// Maximum number of runs that stay open for reading. They count among the node's spare descriptors.
const OPEN_FILES: usize = 2;

/// A journal's entries on this node.
#[derive(Clone, Copy)]
pub struct Entries<'a> {
    /// The journal's group.
    pub group: &'a Group,
    /// The journal's name.
    pub journal: &'a str,
    /// The newest one that is placed.
    pub head: u64,
}

impl History for Entries<'_> {
    fn head(&self) -> u64 {
        self.head
    }

    fn read(&self, seqs: RangeInclusive<u64>, into: &mut Rows) -> Result<(), Refusal> {
        let read = Cursor::new(self.group, self.journal).each(seqs, |stored| {
            into.add_entry(stored);
            true
        });
        read.map(drop)
    }

    fn hash_through(&self, seq: u64) -> Result<Hash, Refusal> {
        cursor::history_through(self.group, self.journal, seq)
    }

    fn is_local(&self, seq: u64) -> bool {
        cursor::mark(self.group, self.journal, seq).is_ok_and(|mark| !self.group.is_offloaded(mark.log_index))
    }
}

struct Indexed {
    era: Era,
    index: Arc<Index>,
    wanted_at: Instant,
    searched_here_at: Option<Instant>,
}

impl Default for Indexed {
    fn default() -> Self {
        Self { era: Era::default(), index: Arc::default(), wanted_at: Instant::now(), searched_here_at: None }
    }
}

/// The search indexes of a node.
#[derive(Default)]
pub struct Indexes {
    folder: OnceLock<Arc<dyn Folder>>,
    journals: Mutex<BTreeMap<String, Indexed>>,
}

impl Indexes {
    pub(super) fn keep_in(&self, dir: &Path, key: Option<&Key>) {
        self.folder.get_or_init(|| cipher::folder(DirFolder::with_readers(dir, OPEN_FILES), key));
    }

    /// None: only the newest rows are kept, in memory.
    pub(super) fn folder(&self) -> Option<&Arc<dyn Folder>> {
        self.folder.get()
    }

    /// Has a journal indexed from now on.
    pub(super) fn want(&self, journal: &str) {
        // The name may come from another node, and becomes that of a folder.
        if check_journal_name(journal, "").is_ok() {
            self.journals.lock().entry(journal.to_owned()).or_default().wanted_at = Instant::now();
        }
    }

    /// The index for a caller's search.
    pub fn for_search(&self, journal: &str, dates: &Dates) -> Arc<Index> {
        let index = self.of(journal, dates);
        if let Some(indexed) = self.journals.lock().get_mut(journal) {
            (indexed.wanted_at, indexed.searched_here_at) = (Instant::now(), Some(Instant::now()));
        }
        index
    }

    /// A journal's index. After a takeover it is empty until the runs are compared with the history, which may be another one.
    pub(super) fn of(&self, journal: &str, dates: &Dates) -> Arc<Index> {
        let mut journals = self.journals.lock();
        let indexed = journals.entry(journal.to_owned()).or_default();
        if indexed.era < dates.epoch {
            (indexed.era, indexed.index) = (dates.epoch, Arc::default());
        }
        if indexed.era == dates.epoch { indexed.index.clone() } else { Arc::default() }
    }

    /// The journals that are still to be indexed. Frees the memory of those that were not searched lately.
    pub(super) fn wanted(&self) -> Vec<String> {
        let mut journals = self.journals.lock();
        journals.retain(|_, indexed| indexed.wanted_at.elapsed() < INDEXED_FOR);
        let mut by_search: Vec<&Indexed> = journals.values().collect();
        by_search.sort_by_key(|indexed| std::cmp::Reverse(indexed.searched_here_at));
        by_search.iter().skip(JOURNALS_IN_MEMORY).for_each(|indexed| indexed.index.free_memory());
        journals.keys().cloned().collect()
    }

    /// Journals that callers have searched at this node lately. If there are many, each call names other ones.
    pub(super) fn some_searched_here(&self) -> Vec<String> {
        let journals = self.journals.lock();
        let is_recent =
            |indexed: &Indexed| indexed.searched_here_at.is_some_and(|at| at.elapsed() < ANNOUNCED_FOR);
        let mut names: Vec<&String> =
            journals.iter().filter(|(_, indexed)| is_recent(indexed)).map(|(name, _)| name).collect();
        if names.len() > ANNOUNCED_AT_ONCE {
            names.sort_by_cached_key(|_| random_fraction().to_bits());
        }
        names.into_iter().take(ANNOUNCED_AT_ONCE).cloned().collect()
    }
}
