//! The rows of the search index. A row says that an entry has a term: 40 bits of the term's hash, and the lowest 24 bits of the seq.
//!
//! Invariant: the rows that are kept together lie in one [`Span`], whose entries share all higher bits. So sorted rows are sorted by term and
//! then by seq, and merging changes no row.

use std::ops::RangeInclusive;

use tercet_proto::canonical::BodyView;
use tercet_proto::v1::entry::Kind;

use super::dates::Closing;
use crate::ledger::{Term, Unhashed};

/// The entries of the smallest span, a *chunk*.
pub(crate) const CHUNK_ENTRIES: u64 = 1 << 14;
/// The number of spans that make the next larger one.
pub(super) const FAN_OUT: u64 = 8;
/// The entries of the largest span.
const SPAN_ENTRIES_MAX: u64 = CHUNK_ENTRIES * FAN_OUT.pow(3);
const SEQ_MASK: u64 = (1 << 24) - 1;
const _: () = assert!(SPAN_ENTRIES_MAX <= SEQ_MASK);

pub(super) const fn row(term: Term, seq: u64) -> u64 {
    term.bits() & !SEQ_MASK | seq & SEQ_MASK
}

/// The seq of a row in the span that also has the entry `neighbour`.
pub(super) const fn seq_of(row: u64, neighbour: u64) -> u64 {
    neighbour & !SEQ_MASK | row & SEQ_MASK
}

/// Consecutive entries. `first` is a multiple of `count`; the first span counts the seq 0, which no entry has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) first: u64,
    pub(super) count: u64,
}

impl Span {
    pub(super) const fn chunk_of(seq: u64) -> Self {
        Self { first: seq - seq % CHUNK_ENTRIES, count: CHUNK_ENTRIES }
    }

    /// The next larger span that contains it.
    pub(super) fn parent(self) -> Option<Self> {
        let count = self.count * FAN_OUT;
        (count <= SPAN_ENTRIES_MAX).then(|| Self { first: self.first - self.first % count, count })
    }

    pub(super) const fn last(self) -> u64 {
        self.first + (self.count - 1)
    }

    pub(super) fn seqs(self) -> RangeInclusive<u64> {
        self.first.max(1)..=self.last()
    }

    pub(super) fn file_name(self) -> String {
        format!("{}-{}.run", self.first, self.last())
    }

    pub(super) fn of_file(name: &str) -> Option<Self> {
        let chunk = Self::chunk_of(name.split_once('-')?.0.parse().ok()?);
        std::iter::successors(Some(chunk), |span| span.parent()).find(|span| span.file_name() == name)
    }
}

/// The rows of consecutive entries of one chunk, by seq.
#[derive(Debug)]
pub struct Rows {
    pub(super) first_seq: u64,
    pub(super) next_seq: u64,
    pub(super) rows: Vec<u64>,
    pub(super) closings: Vec<Closing>,
}

impl Rows {
    pub(super) const fn starting_at(seq: u64) -> Self {
        Self { first_seq: seq, next_seq: seq, rows: Vec::new(), closings: Vec::new() }
    }

    /// Adds the next entry, with the terms by which a day file would find it.
    pub(super) fn add_entry(&mut self, stored: &Unhashed<'_>) {
        let Unhashed { seq, entry, booking, result, .. } = stored;
        self.rows.extend(Term::references_of(entry).map(|text| row(Term::reference(text), *seq)));
        if result.is_booked() && entry.kind().moves_balances() {
            self.rows.extend(entry.postings().map(|posting| row(Term::account(posting.account), *seq)));
        }
        if result.is_booked() && matches!(entry.kind(), Kind::Cutoff | Kind::Session) {
            let next = match entry.extras().body {
                Some(BodyView::Cutoff { next, .. }) => Some(next),
                _ => None,
            };
            let date = booking.date.filter(|_| next.is_none()).unwrap_or(entry.business_date());
            self.closings.push(Closing { seq: *seq, date, next });
        }
    }

    /// The entries among `seqs` that may have one of the terms, which are sorted.
    pub(super) fn find(&self, terms: &[Term], seqs: &RangeInclusive<u64>) -> Vec<u64> {
        let has_term =
            |own: &&u64| terms.binary_search_by_key(&(**own & !SEQ_MASK), |term| row(*term, 0)).is_ok();
        let found = self.rows.iter().filter(has_term).map(|row| seq_of(*row, self.first_seq));
        let mut found: Vec<u64> = found.filter(|seq| seqs.contains(seq)).collect();
        found.dedup();
        found
    }
}
