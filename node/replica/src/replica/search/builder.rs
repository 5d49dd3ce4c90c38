//! Writes, merges and removes the runs of one journal, in short steps. Call it on a blocking thread.
//!
//! Invariants: a file of an earlier process is used only if it ends in this node's history; the newest entries are indexed first, and do
//! not wait for a merge; only the business dates that a search covers by default are kept.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use tercet_proto::canonical::BusinessDate;
use tercet_proto::limits::DEFAULT_FIND_DATES;
use tercet_storage::folder::Folder;

use super::dates::Closing;
use super::index::{History, Index};
use super::rows::{FAN_OUT, Span};
use super::run::{PAGE_ROWS, Run, RunWriter};

/// The rows that one step of a merge writes.
const MERGED_AT_ONCE: usize = 512 * PAGE_ROWS;

/// What a step has done.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Nothing,
    /// Work that new entries have caused. It must keep up with them.
    Followed,
    /// Work on older entries, which can yield to appends.
    CaughtUp,
}

pub(crate) struct Builder {
    pub(crate) index: Arc<Index>,
    folder: Arc<dyn Folder>,
    dir: String,
    /// The files of an earlier process that reach beyond the head so far, the largest first. None: they were not listed yet.
    unloaded: Option<Vec<Span>>,
    merge: Option<Merge>,
    /// The entries before this one are not indexed for now, because some of them cannot be read.
    readable_from: u64,
    /// Where the new entries began when the index last had all of them. Later entries stay urgent, however far the head has gone on.
    followed_from: Option<u64>,
}

impl Builder {
    pub(crate) fn new(index: Arc<Index>, folder: Arc<dyn Folder>, dir: String) -> Self {
        Self { index, folder, dir, unloaded: None, merge: None, readable_from: 0, followed_from: None }
    }

    /// Tries again to index what could not be read.
    pub(crate) const fn retry(&mut self) {
        self.readable_from = 0;
    }

    /// The newest date of which the runs know that so many later dates were cut off.
    pub(crate) fn date_before_cutoffs(&self, count: usize) -> Option<BusinessDate> {
        cutoff_before(&self.index.runs(), count).map(|cutoff| cutoff.date)
    }

    /// Does the next piece of work. Without `has_room`, it writes nothing.
    pub(crate) fn step(&mut self, history: &impl History, has_room: bool) -> io::Result<Progress> {
        let has_loaded = self.load(history)?;
        let followed_from = *self.followed_from.get_or_insert(history.new_from());
        let urgent = self.next_gap(history).filter(|chunk| chunk.first >= followed_from);
        if urgent.is_none() {
            self.followed_from = Some(history.new_from());
        }
        let progress = match (self.merge.take(), urgent) {
            // A merge that is given up leaves a file to remove.
            (merge, _) if !has_room => Ok(merge.map_or(Progress::Nothing, |_| Progress::Followed)),
            (merge, Some(chunk)) => self.index_chunk(history, chunk).map(|()| {
                self.merge = merge;
                Progress::Followed
            }),
            (Some(merge), None) => merge.step(&self.index).map(|rest| {
                self.merge = rest;
                Progress::Followed
            }),
            (None, None) => self.begin_next(history),
        };
        if self.merge.is_none() && (has_loaded || !matches!(progress, Ok(Progress::Nothing))) {
            self.remove_unused()?;
        }
        progress
    }

    fn run_of(&self, history: &impl History, span: Span) -> io::Result<Run> {
        let hash = history.hash_through(span.last()).map_err(io::Error::other)?;
        Ok(Run::new(&self.folder, &self.dir, span, hash))
    }

    /// Takes the files of an earlier process that the head has reached. False: there were none.
    fn load(&mut self, history: &impl History) -> io::Result<bool> {
        if self.unloaded.is_none() {
            let mut spans: Vec<Span> =
                self.folder.list(&self.dir)?.iter().filter_map(|file| Span::of_file(&file.name)).collect();
            spans.sort_by_key(|span| std::cmp::Reverse(span.count));
            self.unloaded = Some(spans);
        }
        let unloaded = self.unloaded.get_or_insert_default();
        let reached: Vec<Span> = unloaded.extract_if(.., |span| span.last() <= history.head()).collect();
        for span in &reached {
            if self.index.run_at(span.first).is_none_or(|run| run.span.count < span.count)
                && let Ok(run) = self.run_of(history, *span).and_then(Run::load)
            {
                // Its result might lie within this run.
                self.merge = None;
                self.index.insert(run);
            }
        }
        Ok(!reached.is_empty())
    }

    fn remove_unused(&self) -> io::Result<()> {
        self.index.forget_before(kept_from(&self.index.runs()));
        let is_used = |span: Span| {
            self.index.run_at(span.first).is_some_and(|run| run.span == span)
                || self.unloaded.iter().flatten().any(|later| *later == span)
        };
        for file in self.folder.list(&self.dir)? {
            if Span::of_file(&file.name).is_some_and(|span| !is_used(span)) {
                self.folder.remove(&format!("{}/{}", self.dir, file.name))?;
            }
        }
        Ok(())
    }

    fn begin_next(&mut self, history: &impl History) -> io::Result<Progress> {
        let runs = self.index.runs();
        if let Some((parent, children)) = mergeable(&runs) {
            let closings = children.iter().flat_map(|run| run.closings.iter().copied()).collect();
            let input = |run: &Arc<Run>| Input { run: run.clone(), next_page: 0, rows: VecDeque::new() };
            let writer = RunWriter::create(self.run_of(history, parent)?, closings)?;
            self.merge = Some(Merge { inputs: children.iter().map(input).collect(), writer });
            return Ok(Progress::Followed);
        }
        let Some(chunk) = self.next_gap(history) else { return Ok(Progress::Nothing) };
        self.index_chunk(history, chunk).map(|()| Progress::CaughtUp)
    }

    fn next_gap(&self, history: &impl History) -> Option<Span> {
        let runs = self.index.runs();
        let from = kept_from(&runs).max(self.readable_from);
        newest_gap(&runs, history.head()).filter(|chunk| chunk.last() >= from)
    }

    /// Writes the run of a chunk, or notes that its entries cannot be read.
    fn index_chunk(&mut self, history: &impl History, chunk: Span) -> io::Result<()> {
        // Damage to the log is reported and repaired elsewhere.
        let rows = history.is_local(*chunk.seqs().start()).then(|| self.index.take_rows(history, chunk));
        let Some(Ok(mut rows)) = rows else {
            self.readable_from = chunk.last() + 1;
            return Ok(());
        };
        rows.rows.sort_unstable();
        rows.rows.dedup();
        let mut writer = RunWriter::create(self.run_of(history, chunk)?, rows.closings)?;
        writer.add(&rows.rows)?;
        self.index.insert(writer.finish()?);
        Ok(())
    }
}

/// The cut-off before the newest `count` ones.
fn cutoff_before(runs: &[Arc<Run>], count: usize) -> Option<&Closing> {
    runs.iter().flat_map(|run| &run.closings).rev().filter(|closing| closing.next.is_some()).nth(count)
}

/// The first entry that stays indexed.
fn kept_from(runs: &[Arc<Run>]) -> u64 {
    cutoff_before(runs, DEFAULT_FIND_DATES - 1).map_or(0, |cutoff| cutoff.seq)
}

/// Runs that fill the next larger span.
fn mergeable(runs: &[Arc<Run>]) -> Option<(Span, &[Arc<Run>])> {
    let families = runs.chunk_by(|one, next| one.span.parent() == next.span.parent());
    families
        .filter(|children| children.len() as u64 == FAN_OUT)
        .find_map(|children| Some((children[0].span.parent()?, children)))
}

/// The newest chunk without a run whose entries all exist.
fn newest_gap(runs: &[Arc<Run>], head: u64) -> Option<Span> {
    let mut end = Span::chunk_of(head + 1).first;
    for run in runs.iter().rev() {
        if run.span.last() + 1 >= end {
            end = end.min(run.span.first);
        }
    }
    end.checked_sub(1).map(Span::chunk_of)
}

struct Input {
    run: Arc<Run>,
    next_page: usize,
    rows: VecDeque<u64>,
}

struct Merge {
    inputs: Vec<Input>,
    writer: RunWriter,
}

impl Merge {
    /// Returns itself if more is left. Otherwise the index has the merged run.
    fn step(mut self, index: &Index) -> io::Result<Option<Self>> {
        let mut merged = Vec::with_capacity(MERGED_AT_ONCE);
        self.read_pages(index)?;
        while merged.len() < MERGED_AT_ONCE {
            let Some(lowest) = self.inputs.iter_mut().min_by_key(|input| input.rows[0]) else { break };
            merged.extend(lowest.rows.pop_front());
            if lowest.rows.is_empty() {
                self.read_pages(index)?;
            }
        }
        self.writer.add(&merged)?;
        if self.inputs.is_empty() {
            index.insert(self.writer.finish()?);
            return Ok(None);
        }
        self.writer.write_back()?;
        Ok(Some(self))
    }

    /// Afterwards every input has rows in memory.
    fn read_pages(&mut self, index: &Index) -> io::Result<()> {
        for input in self.inputs.iter_mut().filter(|input| input.rows.is_empty()) {
            input.rows = input
                .run
                .page(input.next_page)
                .inspect_err(|error| index.distrust(&input.run, error))?
                .into();
            input.next_page += 1;
        }
        self.inputs.retain(|input| !input.rows.is_empty());
        Ok(())
    }
}
