//! Finds the proposal that holds an entry, and reads runs of entries without their hashes. Call it on a blocking thread.
//!
//! Invariants: this is the only module that fetches a journal's proposals from the log; the caller decides how far it may read.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::Bytes;
use tercet_proto::canonical::Hash;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;

use super::not_read;
use crate::ledger::{Mark, Unhashed, entries_of};
use crate::raft::group::Group;

pub(crate) fn internal(why: impl std::fmt::Display) -> Refusal {
    Refusal::new(Reason::Internal, "", why.to_string())
}

/// The proposal that holds the entry `seq`.
fn proposal(group: &Group, journal: &str, seq: u64) -> Result<(Mark, Bytes), Refusal> {
    proposal_at(group, mark(group, journal, seq)?)
}

/// Where the entry `seq` lies.
pub(crate) fn mark(group: &Group, journal: &str, seq: u64) -> Result<Mark, Refusal> {
    let mark = group.state().ledger().locate(journal, seq)?;
    mark.ok_or_else(|| {
        let why = format!("journal {} has no entry {seq}", quote(journal));
        Refusal::new(Reason::EntryNotFound, "seq", why)
    })
}

/// The proposal of a mark. It may wait for a store.
pub(crate) fn proposal_at(group: &Group, mark: Mark) -> Result<(Mark, Bytes), Refusal> {
    let bytes = group.proposal_bytes(mark.log_index).map_err(|error| not_read(&error))?;
    let bytes = bytes.ok_or_else(|| internal(format!("the log lacks index {}", mark.log_index)))?;
    Ok((mark, bytes))
}

/// The chain hash after the entry `seq`, which is not 0.
pub(crate) fn chain_hash(group: &Group, journal: &str, seq: u64) -> Result<Hash, Refusal> {
    let (mark, bytes) = proposal(group, journal, seq)?;
    let mut entries = entries_of(&mark, &bytes, journal).map_err(internal)?;
    let found =
        entries.find(|stored| stored.as_ref().is_ok_and(|stored| stored.seq == seq)).and_then(Result::ok);
    found.map(|stored| stored.chain_hash).ok_or_else(|| lacks(&mark, seq))
}

/// The chain hash at the end of the proposal that holds the entry `seq`. It names the history up to there, and needs no read of the log.
pub(crate) fn history_through(group: &Group, journal: &str, seq: u64) -> Result<Hash, Refusal> {
    let log_index = mark(group, journal, seq)?.log_index;
    let head = group.state().ledger().head_at(journal, log_index)?;
    head.map(|head| head.chain_hash).ok_or_else(|| internal("the journal is gone"))
}

/// Ascending ranges of entries that do not overlap. None is empty.
pub(crate) type Ranges = VecDeque<RangeInclusive<u64>>;

/// The ranges of single entries.
pub(crate) fn ranges_of(seqs: impl IntoIterator<Item = u64>) -> Ranges {
    seqs.into_iter().map(|seq| seq..=seq).collect()
}

fn lacks(mark: &Mark, seq: u64) -> Refusal {
    internal(format!("the proposal at index {} lacks entry {seq}", mark.log_index))
}

/// Reads runs of one journal's entries. Runs in the same proposal cost one read of the log.
pub(crate) struct Cursor<'a> {
    group: &'a Group,
    journal: &'a str,
    opened: Option<(Mark, Bytes)>,
}

impl<'a> Cursor<'a> {
    pub(crate) const fn new(group: &'a Group, journal: &'a str) -> Self {
        Self { group, journal, opened: None }
    }

    /// Passes the entries of a run to `take` until it returns false, which means that it wants no more. Returns the seq after the last one.
    pub(crate) fn each(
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
    pub(crate) fn each_of(
        &mut self,
        ranges: &mut Ranges,
        take: impl FnMut(&Unhashed<'_>) -> bool,
    ) -> Result<(), Refusal> {
        let Self { group, journal, opened } = self;
        let fetch = |seq| {
            let known = opened.take().filter(|(mark, _)| (mark.first_seq..=mark.last_seq()).contains(&seq));
            Ok(opened.insert(known.map_or_else(|| proposal(group, journal, seq), Ok)?).clone())
        };
        each_fetched(journal, ranges, fetch, take)
    }
}

/// [`Cursor::each_of`] with the caller's way to `fetch` the proposal of an entry. Each proposal is fetched and walked once.
pub(crate) fn each_fetched(
    journal: &str,
    ranges: &mut Ranges,
    mut fetch: impl FnMut(u64) -> Result<(Mark, Bytes), Refusal>,
    mut take: impl FnMut(&Unhashed<'_>) -> bool,
) -> Result<(), Refusal> {
    while let Some(first) = ranges.front() {
        let (mark, bytes) = fetch(*first.start())?;
        let mut entries = entries_of(&mark, &bytes, journal).map_err(internal)?;
        while let Some(range) = ranges.front_mut().filter(|range| *range.start() <= mark.last_seq()) {
            let stored = entries.unhashed_at(*range.start()).map_err(internal)?;
            *range = stored.seq + 1..=*range.end();
            ranges.pop_front_if(|range| range.start() > range.end());
            if !take(&stored) {
                return Ok(());
            }
        }
    }
    Ok(())
}
