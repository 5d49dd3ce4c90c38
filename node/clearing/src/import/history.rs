//! Finds the entries that share a mark with a draft, without a look-up for each.
//!
//! An import searches the open dates until reading them once would be cheaper. Both fill one index, which then follows the journal. Frozen
//! dates are only searched. A search costs the same however large a date is.
//!
//! Invariants: after [`History::gather`], the index has every entry up to `head` that shares a mark with those drafts and lies in their
//! dates; it takes 8 bytes for a mark, and nothing for a frozen date but what was found.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use futures::{StreamExt, TryStreamExt, stream};
use tercet_calendar::plus_days;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::ClientError;
use tercet_proto::limits::MAX_FIND_REFERENCES;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_storage::mutants::Mutant;

use super::books::{Books, Dates};
use super::calendar::date_text;
use super::claims::{Claims, WantedMarks};
use super::entries::{self, Draft};
use super::keys::{Key, Mark, has_only_position, is_given};
use super::payload::asked_date;
use super::rejections::{self, Rejections};
use super::repetitions;
use super::summary::EarlierClaims;
use crate::failure::Failure;
use crate::holds::linking_to;
use crate::once;
use crate::participants::Banks;

/// This many searches are made however small the open dates are.
const MIN_SEARCHES: u64 = 16;
/// A search in the nodes' index takes about as long as reading this many entries.
const ENTRIES_PER_SEARCH: u64 = 2_000;
/// All banks may use the same references if those are this short. So the first search asks for few of them, and a later one for as many as
/// are likely to find `FOUND_ENTRIES`.
const SHORT_REFERENCE_BYTES: usize = 8;
const SHORT_REFERENCES: usize = 64;
const FOUND_ENTRIES: usize = 8_192;
/// A payment of a frozen date is looked for in so many days after it, to which it may have been rolled.
const ROLLED_DAYS: i32 = 10;
/// One read takes in so many unwanted entries in a row, and so many in all.
const READ_GAP: u64 = 16;
const READ_ENTRIES: u64 = 256;
const READS_IN_FLIGHT: usize = 16;

/// Seqs by mark. A mark's first 16 bits choose a bucket, and the others stand above the seq.
#[derive(Debug, Default)]
struct Index(Vec<Vec<u64>>);

impl Index {
    const SEQ_BITS: u32 = 40;

    fn place(mark: Mark) -> (usize, u64) {
        let [first, second, rest @ ..] = mark.0;
        let rest = u32::from_be_bytes([0, rest[0], rest[1], rest[2]]);
        (u16::from_be_bytes([first, second]).into(), rest.into())
    }

    fn insert(&mut self, mark: Mark, seq: u64) {
        self.0.resize_with(1 << 16, Vec::new);
        let (bucket, rest) = Self::place(mark);
        let bucket = &mut self.0[bucket];
        if bucket.len() == bucket.capacity() {
            bucket.reserve_exact(2 + bucket.len() / 8);
        }
        bucket.push((rest << Self::SEQ_BITS) | seq);
    }

    fn seqs(&self, mark: Mark) -> impl Iterator<Item = u64> {
        let (bucket, rest) = Self::place(mark);
        let found = self.0.get(bucket).into_iter().flatten().filter(move |it| **it >> Self::SEQ_BITS == rest);
        found.map(|it| it & ((1 << Self::SEQ_BITS) - 1))
    }
}

/// What an import knows of its journal's entries.
pub(super) struct History<'b> {
    books: &'b Books<'b>,
    index: Index,
    pub(super) claims: Claims,
    pub(super) rejections: Rejections,
    /// The dates of the transactions whose rejections were looked for.
    rejections_of: BTreeSet<BusinessDate>,
    /// The keys of payments that something else than an import has undone.
    pub(super) reversed: HashSet<Key>,
    /// All entries from `first` to `head` have been seen.
    first: u64,
    pub(super) head: u64,
    /// Whether that includes all of the previous date, and of today.
    has_read: [bool; 2],
    /// The searches of the open dates so far, and the number that the announced transactions will bring them to.
    searches: u64,
    expected_searches: u64,
    /// Of the previous date and of today, once they were needed.
    earlier_claims: [Option<EarlierClaims>; 2],
    gathered: usize,
    /// The participants that this import has seen under another name.
    renamed: HashSet<String>,
    /// The MsgId, account and date of the entry that was seen last.
    last_message: [String; 3],
}

impl<'b> History<'b> {
    pub(super) fn new(books: &'b Books<'b>) -> Self {
        Self {
            books,
            index: Index::default(),
            claims: Claims::default(),
            rejections: Rejections::default(),
            rejections_of: BTreeSet::new(),
            reversed: HashSet::new(),
            first: books.head_seq + 1,
            head: books.head_seq,
            has_read: [false; 2],
            searches: 0,
            expected_searches: 0,
            earlier_claims: [None, None],
            gathered: 0,
            renamed: HashSet::new(),
            last_message: Default::default(),
        }
    }

    /// So many transactions come next. If they would use up the searches, none is made in vain.
    pub(super) fn expect(&mut self, transactions: usize) {
        self.expected_searches = self.searches + transactions.div_ceil(MAX_FIND_REFERENCES) as u64;
    }

    /// The number of searches that cost as much as reading the open dates.
    fn searches_per_read(&self, with_previous: bool) -> u64 {
        let Books { calendar, head_seq, .. } = self.books;
        let first = calendar.first_seqs.map_or(1, |seqs| seqs[usize::from(!with_previous)]);
        (head_seq.saturating_sub(first) / ENTRIES_PER_SEARCH).max(MIN_SEARCHES)
    }

    /// Looks for the twins of drafts. If they `are_refused`, it does not matter what only makes them look repeated.
    pub(super) async fn gather(&mut self, drafts: &[&Draft<'_>], are_refused: bool) -> Result<(), Failure> {
        let (banks, calendar) = (&self.books.banks, self.books.calendar);
        self.gathered += drafts.len();
        for draft in drafts.iter().filter(|draft| !banks.is_own_name(draft.it.debited_agent)) {
            self.renamed.insert(banks.participant(draft.it.debited_agent).into_owned());
        }
        let (mut recent, mut older, mut dated) = (Vec::new(), Vec::new(), BTreeMap::<_, Vec<_>>::new());
        let (mut marks, mut with_previous) = (HashSet::new(), false);
        for draft in drafts.iter().filter(|draft| draft.marks().next().is_some()) {
            let (of_date, of_all_dates) = match &draft.entry.link {
                Some(link) => ("", link.key.as_str()),
                None => (draft.it.tx_id, draft.it.uetr),
            };
            let looks_back = is_given(of_all_dates)
                && (draft.entry.link.is_some()
                    || banks.has_aliases(draft.it.debited_agent)
                    || self.renamed.contains(&*banks.participant(draft.it.debited_agent)));
            with_previous |= looks_back || Some(draft.date) < calendar.today;
            marks.extend(draft.marks());
            recent.extend([of_date, of_all_dates].into_iter().filter(|it| is_given(it)));
            // A program may have booked the UETR under any key, and on any date.
            older.extend(Some(of_all_dates).filter(|it| is_given(it)));
            if calendar.is_closed(draft.date) && is_given(of_date) {
                dated.entry(draft.date).or_default().push(of_date);
            }
        }
        // What only makes a payment look repeated is searched for, too.
        let payments = drafts.iter().filter(|draft| draft.entry.link.is_none()).map(|draft| draft.it);
        for it in payments.filter(|it| !are_refused && !it.part.id.is_empty()) {
            let references = [
                is_given(it.instruction_id).then_some(it.end_to_end_id),
                it.is_date_of_creation.then(|| repetitions::reference_in_message(it.tx_id, it.end_to_end_id)),
            ];
            for reference in references.into_iter().flatten().filter(|reference| is_given(reference)) {
                recent.push(reference);
                older.push(reference);
            }
        }
        if marks.is_empty() && recent.is_empty() {
            return Ok(());
        }
        let marks = WantedMarks::new(marks);
        self.open_earlier_claims(with_previous, &marks).await?;
        self.search_or_read(&recent, with_previous, &marks).await?;
        // What is left of the dates before today.
        let last = calendar.previous.filter(|_| !with_previous);
        let Some(last) = last.or_else(|| plus_days(calendar.previous.or(calendar.today)?, -1)) else {
            return Ok(());
        };
        if calendar.previous.is_some() || calendar.first_seqs.is_none() {
            self.search(&older, (None, Some(last)), &marks, None).await?;
        }
        for (date, references) in dated {
            let to = plus_days(date, ROLLED_DAYS).min(Some(last));
            self.search(&references, (Some(date), to), &marks, None).await?;
        }
        Ok(())
    }

    /// Looks for the rejections that earlier imports have recorded for transactions of these dates.
    pub(super) async fn find_rejections(
        &mut self,
        dates: impl Iterator<Item = BusinessDate>,
    ) -> Result<(), Failure> {
        let new =
            dates.filter(|date| self.books.records_rejections(*date) && self.rejections_of.insert(*date));
        let references = Vec::from_iter(new.map(rejections::reference));
        for references in references.chunks(MAX_FIND_REFERENCES) {
            let found = self.books.find(references, (None, None), 0).await?;
            found.entries.iter().flat_map(|it| &it.entry).for_each(|entry| self.rejections.observe(entry));
        }
        Ok(())
    }

    /// Opens the claims on `marks` from before this import. A search has to follow, which finds the entries that have closed them.
    async fn open_earlier_claims(
        &mut self,
        with_previous: bool,
        marks: &WantedMarks,
    ) -> Result<(), ClientError> {
        let calendar = self.books.calendar;
        for (at, date) in
            [calendar.previous.filter(|_| with_previous), calendar.today].into_iter().enumerate()
        {
            let Some(date) = date else { continue };
            let earlier = match self.earlier_claims[at].take() {
                Some(earlier) => earlier,
                None => EarlierClaims::read(self.books, date).await?,
            };
            let first = self.first;
            for note in earlier.notes.iter().filter(|note| note.seq < first) {
                self.learn(note, Some(marks));
            }
            self.earlier_claims[at] = Some(earlier);
        }
        Ok(())
    }

    /// Appends the summaries of claims that are due.
    pub(super) async fn summarise_claims(&self, today: BusinessDate) -> Result<(), ClientError> {
        for earlier in self.earlier_claims.iter().flatten() {
            earlier.summarise(self.books, self.first..=self.head, &self.claims, self.gathered, today).await?;
        }
        Ok(())
    }

    /// Completes `reversed` for some payments, each given by its seq and key. None of them lies before `since`.
    pub(super) async fn find_reversals(
        &mut self,
        payments: &[(u64, &str)],
        since: Option<BusinessDate>,
    ) -> Result<(), ClientError> {
        let unread = payments.iter().filter(|(seq, _)| *seq < self.first).map(|(_, key)| (*key).to_owned());
        let (keys, from) = (unread.collect(), date_text(since));
        for stored in linking_to(self.books.client, &self.books.journal, &keys, (&from, "")).await? {
            self.learn(&stored, None);
        }
        Ok(())
    }

    /// Gets today's entries with these references, and the claims on `marks`.
    pub(super) async fn search_or_read(
        &mut self,
        references: &[&str],
        with_previous: bool,
        marks: &WantedMarks,
    ) -> Result<(), Failure> {
        let calendar = self.books.calendar;
        if self.has_read[usize::from(!with_previous)] {
            return Ok(());
        }
        let from = calendar.previous.filter(|_| with_previous).or(calendar.today);
        let budget = Some(self.searches_per_read(with_previous));
        if !self.search(references, (from, None), marks, budget).await? {
            self.read_dates(with_previous).await?;
        }
        Ok(())
    }

    /// Gets all of today's entries.
    pub(super) async fn read_dates(&mut self, with_previous: bool) -> Result<(), Failure> {
        let (books, at) = (self.books, usize::from(!with_previous));
        if self.has_read[at] {
            return Ok(());
        }
        let first = match books.calendar.first_seqs {
            Some(first_seqs) => first_seqs[at],
            None => {
                let is_cutoff = |stored: &v1::StoredEntry| {
                    stored.seq <= books.head_seq
                        && stored.entry.iter().any(|entry| entry.kind() == Kind::Cutoff)
                };
                once::newest(books.client, &books.journal, is_cutoff).await?.map_or(1, |cutoff| cutoff.seq)
            }
        };
        if first < self.first {
            self.read(first, self.first - 1).await?;
            self.first = first;
        }
        self.has_read[at..].fill(true);
        Ok(())
    }

    /// Follows the journal up to an entry, or to its end. Returns whether there was anything to read.
    pub(super) async fn catch_up(&mut self, to_seq: Option<u64>) -> Result<bool, ClientError> {
        let before = self.head;
        if to_seq.is_none_or(|seq| seq > before) {
            self.head = self.read(before + 1, to_seq.unwrap_or(0)).await?.max(before);
        }
        Ok(self.head > before)
    }

    /// Takes in an entry of this import, unless others lie before it that have to be read.
    pub(super) fn appended(&mut self, seq: u64, entry: &v1::Entry, marks: [Option<Mark>; 2]) {
        if seq == self.head + 1 {
            self.head = seq;
            self.insert(seq, entry, marks);
        }
    }

    /// The seqs of the entries that may have a mark.
    pub(super) fn seqs(&self, mark: Mark) -> impl Iterator<Item = u64> {
        self.index.seqs(mark)
    }

    /// Passes on these entries, in their order. Those of one earlier file lie close together, and few reads get them all.
    pub(super) async fn each(
        &self,
        seqs: &BTreeSet<u64>,
        mut take: impl FnMut(v1::StoredEntry),
    ) -> Result<(), ClientError> {
        let mut runs: Vec<(u64, u64)> = Vec::new();
        for seq in seqs.iter().copied() {
            match runs.last_mut() {
                Some((from, to)) if seq - *to <= READ_GAP && seq - *from < READ_ENTRIES => *to = seq,
                _ => runs.push((seq, seq)),
            }
        }
        let reads = stream::iter(runs).map(|(from, to)| self.books.read(from, to).try_collect::<Vec<_>>());
        let mut reads = reads.buffered(READS_IN_FLIGHT);
        while let Some(entries) = reads.try_next().await? {
            entries.into_iter().filter(|stored| seqs.contains(&stored.seq)).for_each(&mut take);
        }
        Ok(())
    }

    /// Returns the last seq that it has read.
    async fn read(&mut self, from_seq: u64, to_seq: u64) -> Result<u64, ClientError> {
        let (mut entries, mut last) = (self.books.read(from_seq, to_seq), 0);
        while let Some(stored) = entries.try_next().await? {
            self.learn(&stored, None);
            last = stored.seq;
        }
        Ok(last)
    }

    /// Returns false if it has stopped early, because the searches of the open dates would exceed `budget`.
    async fn search(
        &mut self,
        references: &[&str],
        dates: Dates,
        marks: &WantedMarks,
        budget: Option<u64>,
    ) -> Result<bool, ClientError> {
        let mut batches = Batches::new(references);
        while !batches.rest.is_empty() {
            let needed = self.searches + batches.rest.len().div_ceil(MAX_FIND_REFERENCES) as u64;
            if budget.is_some_and(|budget| needed.max(self.expected_searches) > budget) {
                return Ok(false);
            }
            let batch = batches.take();
            let found = self.books.find(batch, dates, 0).await?;
            batches.adapt(batch, found.entries.len());
            found.entries.iter().for_each(|stored| self.learn(stored, Some(marks)));
            self.searches += u64::from(budget.is_some());
        }
        Ok(true)
    }

    fn learn(&mut self, stored: &v1::StoredEntry, wanted: Option<&WantedMarks>) {
        let Some(entry) = &stored.entry else { return };
        if Key::parse(&entry.key).is_some() {
            self.insert(stored.seq, entry, entries::marks(entry, &self.books.banks));
        } else if stored.refused.is_none() {
            if !Mutant::ProgramsUnseen.is_planted() {
                entries::marks_of_program(entry, &self.books.banks)
                    .into_iter()
                    .for_each(|mark| self.index.insert(mark, stored.seq));
            }
            self.claims.open(stored.seq, entry, wanted);
            self.rejections.observe(entry);
            self.reversed.extend(entry.link.iter().filter_map(|link| Some(Key::parse(&link.key)?.0)));
        }
    }

    fn insert(&mut self, seq: u64, entry: &v1::Entry, marks: [Option<Mark>; 2]) {
        Key::parse(&entry.key).into_iter().for_each(|claimed| self.claims.close(claimed));
        let message = mark_by_message(entry, &self.books.banks, &mut self.last_message);
        let prints = repetitions::of_entry(entry, &self.books.banks).map(|print| Some(print?.mark()));
        for mark in marks.into_iter().chain([message]).chain(prints).flatten() {
            self.index.insert(mark, seq);
        }
    }
}

/// Divides references among searches.
struct Batches<'r> {
    rest: &'r [&'r str],
    most_short: usize,
}

fn is_short(reference: &str) -> bool {
    reference.len() <= SHORT_REFERENCE_BYTES
}

impl<'r> Batches<'r> {
    fn new(references: &'r [&'r str]) -> Self {
        Self { rest: references, most_short: SHORT_REFERENCES }
    }

    fn take(&mut self) -> &'r [&'r str] {
        let mut short = 0;
        let fits = |reference: &&&str| {
            short += usize::from(is_short(reference));
            short <= self.most_short
        };
        let batch;
        (batch, self.rest) =
            self.rest.split_at(self.rest.iter().take(MAX_FIND_REFERENCES).take_while(fits).count());
        batch
    }

    fn adapt(&mut self, asked: &[&str], found: usize) {
        let short = asked.iter().filter(|reference| is_short(reference)).count();
        self.most_short = (short * FOUND_ENTRIES / found.max(1)).max(SHORT_REFERENCES);
    }
}

pub(super) fn message_mark(family: &str, date: BusinessDate, message_id: &str, by_position: bool) -> Mark {
    Mark::of(&[if by_position { "position" } else { "message" }, family, &date.to_string(), message_id])
}

/// The mark by which a payment is found with its message. Of those that have references, one in a row will do: `last` tells.
fn mark_by_message(entry: &v1::Entry, banks: &Banks, last: &mut [String; 3]) -> Option<Mark> {
    let ids = entry.references.as_ref().filter(|ids| entry.link.is_none() && !ids.message_id.is_empty())?;
    let (account, by_position) =
        (&entry.postings.first()?.account, has_only_position(&ids.transaction_id, &ids.uetr));
    let message = [&ids.message_id, account, &entry.business_date];
    if !by_position {
        if last.iter().eq(message) {
            return None;
        }
        *last = message.map(String::clone);
    }
    Some(message_mark(&banks.family(account), asked_date(entry)?, &ids.message_id, by_position))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each search passes over the open date, so few are made, unless their answers would be large. Every reference is asked for once.
    #[test]
    fn short_references_take_many_searches_only_if_many_banks_use_them() {
        let texts: Vec<String> = (0..1_000).flat_map(|n| [format!("T{n}"), format!("{n:036}")]).collect();
        let references: Vec<&str> = texts.iter().map(String::as_str).collect();
        for (banks, searches) in [(0, 3), (1, 3), (50, 7), (500, 16)] {
            let (mut batches, mut asked) = (Batches::new(&references), Vec::new());
            while !batches.rest.is_empty() {
                let batch = batches.take();
                batches.adapt(batch, banks * batch.len() / 2);
                asked.push(batch);
            }
            assert_eq!(asked.len(), searches, "{banks} banks");
            assert_eq!(asked.concat(), references);
        }
    }
}
