//! Finds the proposal that holds an entry, and reads runs of entries without their hashes. Call it on a blocking thread.
//!
//! Invariants: this is the only module that fetches a journal's proposals from the log; the caller decides how far it may read.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use tercet_datadir::log::not_read;
use tercet_proto::canonical::Hash;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;

use crate::ledger::{IndexedEntries, LedgerError, Mark, Unhashed, entries_of};
use crate::raft::group::Group;

/// A reader of at most one in so many entries of a proposal gets them by their positions.
const SPARSE: u64 = 64;
/// The same for a proposal of at least [`LARGE_BYTES`]. A few large payloads cost as much to fetch and hash as many small entries.
const SPARSE_IF_LARGE: u64 = 4;
const LARGE_BYTES: usize = 32 << 10;

/// INTERNAL, for this reason.
pub fn internal(why: impl std::fmt::Display) -> Refusal {
    Refusal::new(Reason::Internal, "", why.to_string())
}

/// The proposal that holds the entry `seq`.
fn proposal(group: &Group, journal: &str, seq: u64) -> Result<(Mark, Bytes), Refusal> {
    proposal_at(group, mark(group, journal, seq)?)
}

/// Where the entry `seq` lies.
pub fn mark(group: &Group, journal: &str, seq: u64) -> Result<Mark, Refusal> {
    let mark = group.state().ledger().locate(journal, seq)?;
    mark.ok_or_else(|| {
        let why = format!("journal {} has no entry {seq}", quote(journal));
        Refusal::new(Reason::EntryNotFound, "seq", why)
    })
}

/// The proposal of a mark. It may wait for a store.
pub fn proposal_at(group: &Group, mark: Mark) -> Result<(Mark, Bytes), Refusal> {
    let bytes = group.proposal_bytes(mark.log_index).map_err(|error| not_read(&error))?;
    let bytes = bytes.ok_or_else(|| internal(format!("the log lacks index {}", mark.log_index)))?;
    Ok((mark, bytes))
}

/// A proposal in the form that suits its reader.
pub enum Opened {
    /// For random access. It stays in memory for the next reader.
    Indexed(Arc<IndexedEntries>),
    /// For one walk from its beginning.
    Whole(Mark, Bytes),
}

/// Whether a proposal of `count` entries and this size is indexed for a reader of `wanted` entries.
const fn is_worth_indexing(wanted: u64, count: u64, bytes: usize) -> bool {
    wanted * if bytes < LARGE_BYTES { SPARSE } else { SPARSE_IF_LARGE } <= count
}

/// Opens a proposal of which so many entries are `wanted`. It may wait for a store.
pub fn open(group: &Group, journal: &str, mark: Mark, wanted: u64) -> Result<Opened, Refusal> {
    let count = u64::from(mark.count);
    if is_worth_indexing(wanted, count, usize::MAX)
        && let Some(known) = group.recent.get(&mark)
    {
        return Ok(Opened::Indexed(known));
    }
    let (mark, bytes) = proposal_at(group, mark)?;
    if !is_worth_indexing(wanted, count, bytes.len()) {
        return Ok(Opened::Whole(mark, bytes));
    }
    let entries = IndexedEntries::new(&mark, bytes, journal).map_err(internal)?;
    let seqs = mark.first_seq..=mark.last_seq();
    let has_open_holds =
        group.state().ledger().journal(journal).is_some_and(|journal| journal.has_holds_among(seqs));
    Ok(Opened::Indexed(group.recent.insert(&mark, entries, has_open_holds)))
}

/// The chain hash after the entry `seq`, which is not 0.
pub fn chain_hash(group: &Group, journal: &str, seq: u64) -> Result<Hash, Refusal> {
    let (mark, bytes) = proposal(group, journal, seq)?;
    let mut entries = entries_of(&mark, &bytes, journal).map_err(internal)?;
    let found =
        entries.find(|stored| stored.as_ref().is_ok_and(|stored| stored.seq == seq)).and_then(Result::ok);
    found.map(|stored| stored.chain_hash).ok_or_else(|| lacks(&mark, seq))
}

/// The chain hash at the end of the proposal that holds the entry `seq`. It names the history up to there, and needs no read of the log.
pub fn history_through(group: &Group, journal: &str, seq: u64) -> Result<Hash, Refusal> {
    let log_index = mark(group, journal, seq)?.log_index;
    let head = group.state().ledger().head_at(journal, log_index)?;
    head.map(|head| head.chain_hash).ok_or_else(|| internal("the journal is gone"))
}

/// Ascending ranges of entries that do not overlap. None is empty.
pub type Ranges = VecDeque<RangeInclusive<u64>>;

/// The ranges of single entries.
pub fn ranges_of(seqs: impl IntoIterator<Item = u64>) -> Ranges {
    seqs.into_iter().map(|seq| seq..=seq).collect()
}

fn lacks(mark: &Mark, seq: u64) -> Refusal {
    internal(format!("the proposal at index {} lacks entry {seq}", mark.log_index))
}

/// Reads runs of one journal's entries. Runs in the same proposal cost one read of the log.
pub struct Cursor<'a> {
    group: &'a Group,
    journal: &'a str,
    opened: Option<(Mark, Bytes)>,
}

impl<'a> Cursor<'a> {
    /// A cursor that has read nothing yet.
    pub const fn new(group: &'a Group, journal: &'a str) -> Self {
        Self { group, journal, opened: None }
    }

    /// Passes the entries of a run to `take` until it returns false, which means that it wants no more. Returns the seq after the last one.
    pub fn each(
        &mut self,
        run: RangeInclusive<u64>,
        mut take: impl FnMut(&Unhashed<'_>) -> bool,
    ) -> Result<u64, Refusal> {
        let mut next = *run.start();
        self.each_of(&mut Ranges::from_iter((!run.is_empty()).then_some(run)), |stored| {
            next += 1;
            take(stored)
        })?;
        Ok(next)
    }

    /// Like [`Cursor::each`]. The entries that were passed are removed from `ranges`, also if a later one cannot be read.
    pub fn each_of(
        &mut self,
        ranges: &mut Ranges,
        take: impl FnMut(&Unhashed<'_>) -> bool,
    ) -> Result<(), Refusal> {
        let Self { group, journal, .. } = *self;
        self.each_located(ranges, |seq| mark(group, journal, seq), take)
    }

    /// [`Cursor::each_of`] with the caller's way to `locate` an entry. Each proposal is fetched and walked once at most.
    pub fn each_located(
        &mut self,
        ranges: &mut Ranges,
        locate: impl Fn(u64) -> Result<Mark, Refusal>,
        mut take: impl FnMut(&Unhashed<'_>) -> bool,
    ) -> Result<(), Refusal> {
        let mut wants_more = true;
        while let Some(seq) = ranges.front().map(|first| *first.start()).filter(|_| wants_more) {
            let opened = match self.opened.take() {
                Some((mark, bytes)) if (mark.first_seq..=mark.last_seq()).contains(&seq) => (mark, bytes),
                _ => {
                    let mark = locate(seq)?;
                    match open(self.group, self.journal, mark.clone(), count_within(ranges, &mark))? {
                        Opened::Whole(mark, bytes) => (mark, bytes),
                        Opened::Indexed(entries) => {
                            wants_more = pass_on(ranges, &mark, |seq| entries.unhashed(seq), &mut take)?;
                            continue;
                        }
                    }
                }
            };
            let (mark, bytes) = &*self.opened.insert(opened);
            let mut entries = entries_of(mark, bytes, self.journal).map_err(internal)?;
            wants_more = pass_on(ranges, mark, |seq| entries.unhashed_at(seq), &mut take)?;
        }
        Ok(())
    }
}

/// How many entries the ranges have that begin within a mark. A run that goes on behind it counts whole, up to the size of the mark.
fn count_within(ranges: &Ranges, mark: &Mark) -> u64 {
    let within = ranges.iter().take_while(|range| *range.start() <= mark.last_seq());
    within.map(|range| (range.end() - range.start()).min(mark.count.into()) + 1).sum()
}

/// Passes the entries of `ranges` that lie within a mark to `take`, and removes them. Returns whether `take` wants more.
fn pass_on<'p>(
    ranges: &mut Ranges,
    mark: &Mark,
    mut read: impl FnMut(u64) -> Result<Unhashed<'p>, LedgerError>,
    take: &mut impl FnMut(&Unhashed<'_>) -> bool,
) -> Result<bool, Refusal> {
    while let Some(range) = ranges.front_mut().filter(|range| *range.start() <= mark.last_seq()) {
        let stored = read(*range.start()).map_err(internal)?;
        *range = stored.seq + 1..=*range.end();
        ranges.pop_front_if(|range| range.start() > range.end());
        if !take(&stored) {
            return Ok(false);
        }
    }
    Ok(true)
}
