//! The search index of one journal: its runs, and in memory the rows of the newest entries. Call it on a blocking thread.
//!
//! Invariants: runs do not overlap; a run with a page that cannot be read is dropped, and its entries are reported as a gap.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;
use tercet_proto::canonical::Hash;
use tercet_proto::refusal::Refusal;
use tercet_storage::folder::is_shortage;

use super::dates::Closing;
use super::rows::{CHUNK_ENTRIES, Rows, Span};
use super::run::Run;
use crate::ledger::Term;

/// The number of chunks before the head's that count as new. Searches keep their rows in memory until they have a run.
const NEW_CHUNKS: u64 = 3;
/// A chunk with more rows, from entries with very many postings, is not kept in memory.
const KEPT_ROWS_MAX: usize = 1 << 17;
/// Maximum number of chunks without a run that are read to find the closings.
const READ_CHUNKS_MAX: u64 = 16;

/// The entries that are indexed.
pub trait History {
    /// The newest one that may be indexed.
    fn head(&self) -> u64;
    /// Adds the rows of some of them.
    fn read(&self, seqs: RangeInclusive<u64>, into: &mut Rows) -> Result<(), Refusal>;
    /// A hash that differs in any history with other entries through `seq`.
    fn hash_through(&self, seq: u64) -> Result<Hash, Refusal>;
    /// False: the entry would have to be fetched from a store.
    fn is_local(&self, seq: u64) -> bool;

    /// The first seq of the new chunks.
    fn new_from(&self) -> u64 {
        Span::chunk_of(self.head()).first.saturating_sub(NEW_CHUNKS * CHUNK_ENTRIES)
    }
}

/// What the index knows of the first entries of a range.
#[derive(Debug)]
pub struct Lead {
    /// The last of them.
    pub through: u64,
    /// Those that may have a term, ascending. None: they are a gap in the index, so any may.
    pub candidates: Option<Vec<u64>>,
}

/// Both maps are by the first seq of the span.
#[derive(Default)]
pub struct Index {
    runs: Mutex<BTreeMap<u64, Arc<Run>>>,
    new_rows: Mutex<BTreeMap<u64, Rows>>,
}

impl Index {
    /// By seq.
    pub(super) fn runs(&self) -> Vec<Arc<Run>> {
        self.runs.lock().values().cloned().collect()
    }

    pub(super) fn run_at(&self, seq: u64) -> Option<Arc<Run>> {
        self.runs
            .lock()
            .range(..=seq)
            .next_back()
            .map(|(_, run)| run.clone())
            .filter(|run| seq <= run.span.last())
    }

    /// Adds a run in place of those within its span.
    pub(super) fn insert(&self, run: Run) {
        let mut runs = self.runs.lock();
        runs.retain(|first, _| !(run.span.first..=run.span.last()).contains(first));
        runs.insert(run.span.first, Arc::new(run));
    }

    pub(super) fn forget_before(&self, seq: u64) {
        self.runs.lock().retain(|_, run| run.span.last() >= seq);
    }

    /// Drops a run that cannot be read, unless a merge has just replaced it, or the process is short of descriptors.
    pub(super) fn distrust(&self, run: &Arc<Run>, error: &io::Error) {
        let is_it = |_: &u64, listed: &mut Arc<Run>| Arc::ptr_eq(listed, run);
        if !is_shortage(error) && self.runs.lock().extract_if(.., is_it).count() > 0 {
            tracing::warn!(file = run.path, %error, "a file of the search index cannot be read, and is built again");
        }
    }

    pub(super) fn free_memory(&self) {
        if let Some(mut rows) = self.new_rows.try_lock() {
            rows.clear();
        }
    }

    /// The rows of a whole chunk, for its run.
    pub(super) fn take_rows(&self, history: &impl History, chunk: Span) -> Result<Rows, Refusal> {
        let known = self.new_rows.lock().remove(&chunk.first);
        completed(known, history, &chunk.seqs())
    }

    /// Looks at rows that cover `seqs`, which lie in one chunk. Concurrent searches wait, and then find the rows in memory.
    fn with_rows<T>(
        &self,
        history: &impl History,
        seqs: &RangeInclusive<u64>,
        look: impl FnOnce(&Rows) -> T,
    ) -> Result<T, Refusal> {
        let (mut kept, chunk) = (self.new_rows.lock(), Span::chunk_of(*seqs.start()));
        let rows = completed(kept.remove(&chunk.first), history, seqs)?;
        let seen = look(&rows);
        kept.insert(chunk.first, rows);
        kept.retain(|first, rows| {
            *first >= history.new_from() && rows.rows.len() <= KEPT_ROWS_MAX && self.run_at(*first).is_none()
        });
        Ok(seen)
    }

    /// Asks the runs for sorted terms. `seqs` is not empty.
    pub fn look_up_stored(&self, terms: &[Term], seqs: &RangeInclusive<u64>) -> Lead {
        // The second time for the run that a merge has put in the first one's place.
        for run in std::iter::from_fn(|| self.run_at(*seqs.start())).take(2) {
            match run.find(terms, seqs) {
                Ok((found, through)) => return Lead { through, candidates: Some(found) },
                Err(error) => self.distrust(&run, &error),
            }
        }
        let next_run =
            self.runs.lock().range(seqs.start() + 1..).next().map_or(u64::MAX, |(first, _)| *first);
        Lead { through: (next_run - 1).min(*seqs.end()), candidates: None }
    }

    /// Like [`Index::look_up_stored`], but reads the rows of new entries. A gap ends with its chunk, because the next may get a run meanwhile.
    pub fn look_up(
        &self,
        history: &impl History,
        terms: &[Term],
        seqs: &RangeInclusive<u64>,
    ) -> Result<Lead, Refusal> {
        let (from, stored) = (*seqs.start(), self.look_up_stored(terms, seqs));
        if stored.candidates.is_some() {
            return Ok(stored);
        }
        let through = stored.through.min(Span::chunk_of(from).last());
        let read = || self.with_rows(history, &(from..=through), |rows| rows.find(terms, &(from..=through)));
        Ok(Lead { through, candidates: (from >= history.new_from()).then(read).transpose()? })
    }

    /// All closings from the entry `from` through the head. None: too little of that is indexed.
    pub fn closings(&self, history: &impl History, from: u64) -> Result<Option<Vec<Closing>>, Refusal> {
        let (runs, head) = (self.runs(), history.head());
        let overlap =
            |run: &Arc<Run>| (run.span.last().min(head) + 1).saturating_sub(run.span.first.max(from));
        let indexed: u64 = runs.iter().map(overlap).sum();
        if indexed == 0 || head + 1 - from - indexed > READ_CHUNKS_MAX * CHUNK_ENTRIES {
            return Ok(None);
        }
        let (mut closings, mut next) = (Vec::new(), from);
        while next <= head {
            if let Some(run) = runs.iter().find(|run| run.span.seqs().contains(&next)) {
                closings.extend_from_slice(&run.closings);
                next = run.span.last() + 1;
            } else {
                let seqs = next..=Span::chunk_of(next).last().min(head);
                self.with_rows(history, &seqs, |rows| closings.extend_from_slice(&rows.closings))?;
                next = seqs.end() + 1;
            }
        }
        closings.retain(|closing| (from..=head).contains(&closing.seq));
        Ok(Some(closings))
    }
}

/// Rows that cover at least `seqs`.
fn completed(
    known: Option<Rows>,
    history: &impl History,
    seqs: &RangeInclusive<u64>,
) -> Result<Rows, Refusal> {
    let usable = known.filter(|rows| (rows.first_seq..=rows.next_seq).contains(seqs.start()));
    let mut rows = usable.unwrap_or(Rows::starting_at(*seqs.start()));
    if rows.next_seq <= *seqs.end() {
        history.read(rows.next_seq..=*seqs.end(), &mut rows)?;
        rows.next_seq = seqs.end() + 1;
    }
    Ok(rows)
}
