//! Computes a frozen business date from the date before it and from the entries behind that date's cut-off.
//!
//! Invariant: the result depends on nothing but those, so every replica gets the same day hash, whenever it computes it.

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;

use tercet_proto::canonical::{BodyView, BusinessDate, CreationRecord, DayRecord, DayRow, Hash, merkle};
use tercet_proto::v1::entry::Kind;

use super::day_file::{BLOCK_ENTRIES, DayBlock, DayHeader, DayPage, DaySummary, Part, Term};
use crate::ledger::journal::marks::Unhashed;
use crate::ledger::storage::filter::Filter;

/// A payment has up to five terms. One block in 400 is read in vain.
const BITS_PER_TERM: usize = 14;

/// A date while its entries are read.
pub struct DayBuilder {
    /// The seqs, counts and roots are filled in as they become known.
    record: DayRecord,
    has_sessions: bool,
    sessions: BTreeSet<u32>,
    /// The highest number of a session of the date before.
    sessions_before: u32,
    next_seq: u64,
    /// None: the cut-off has not come yet.
    next_date: Option<BusinessDate>,
    /// By account; the names in the rows are empty until the end.
    rows: HashMap<Box<str>, Vec<DayRow>>,
    leaves: Vec<Hash>,
    terms: Vec<Term>,
    runs: Vec<RangeInclusive<u64>>,
    blocks: Vec<DayBlock>,
    parts: Vec<u8>,
}

impl DayBuilder {
    /// Begins the date after `previous`, or the journal's first.
    #[must_use]
    pub fn new(creation: &CreationRecord, previous: Option<&DaySummary>) -> Self {
        let before = previous.map(|previous| &previous.record);
        let first_seq = before.map_or(0, |before| before.cutoff_seq) + 1;
        let unknown = Hash::default();
        let record = DayRecord {
            journal_hash: creation.chain_hash(),
            date: previous.map_or(creation.settings.business_date, |previous| previous.next_date),
            previous_day_hash: before.map(DayRecord::hash).unwrap_or_default(),
            booked: 0,
            refused: 0,
            rows: 0,
            entries_root: unknown,
            balances_root: unknown,
            first_seq,
            cutoff_seq: 0,
            frozen_seq: 0,
            chain_before: unknown,
            chain_after: unknown,
            sessions: Vec::new(),
        };
        Self {
            record,
            has_sessions: creation.settings.rules.has_sessions,
            sessions: BTreeSet::new(),
            sessions_before: before.and_then(|before| before.sessions.last().copied()).unwrap_or(0),
            next_seq: first_seq,
            next_date: None,
            rows: HashMap::new(),
            leaves: Vec::new(),
            terms: Vec::new(),
            runs: Vec::new(),
            blocks: Vec::new(),
            parts: Vec::new(),
        }
    }

    /// What is known of the date so far. `frozen_seq` is 0 until the last entry is taken.
    #[must_use]
    pub const fn record(&self) -> &DayRecord {
        &self.record
    }

    /// The entry that it needs next. None: the date is frozen.
    #[must_use]
    pub fn next_seq(&self) -> Option<u64> {
        (self.record.frozen_seq == 0).then_some(self.next_seq)
    }

    /// Takes a row of the date before.
    pub fn carry_over(&mut self, row: DayRow) {
        let opening = row.closing();
        if opening != 0 {
            let rows = self.rows.entry(row.account.into()).or_default();
            rows.push(DayRow { currency: row.currency, opening, ..DayRow::default() });
        }
    }

    /// Takes the entry with [`DayBuilder::next_seq`].
    pub fn take(&mut self, stored: &Unhashed<'_>) {
        assert!(
            self.next_seq() == Some(stored.seq),
            "entry {} where {:?} is due",
            stored.seq,
            self.next_seq()
        );
        self.next_seq += 1;
        let is_own = stored.booking.date.is_none_or(|date| date == self.record.date);
        if is_own {
            self.add(stored);
        }
        let is_cut_off = self.next_date.is_some();
        let freezes = match stored.entry.kind() {
            _ if !stored.result.is_booked() => false,
            // The next cut-off closes the late session, too.
            Kind::Cutoff if is_cut_off => true,
            Kind::Cutoff => {
                self.cut_off(stored);
                !self.has_sessions
            }
            Kind::Session => is_cut_off && is_own,
            _ => false,
        };
        if freezes {
            self.record.frozen_seq = stored.seq;
        }
    }

    fn cut_off(&mut self, stored: &Unhashed<'_>) {
        if let Some(BodyView::Cutoff { next, .. }) = stored.entry.extras().body {
            (self.record.cutoff_seq, self.next_date) = (stored.seq, Some(next));
        }
        if let Some(newest) = self.sessions.last() {
            // The next date's first session gets the next number, and the late session the one after it.
            self.sessions.insert(self.sessions_before.max(*newest) + 2);
        }
    }

    fn add(&mut self, stored: &Unhashed<'_>) {
        let entry = &stored.entry;
        if self.has_sessions {
            self.sessions.insert(stored.booking.session);
        }
        *(if stored.result.is_booked() { &mut self.record.booked } else { &mut self.record.refused }) += 1;
        if stored.result.is_booked() && entry.kind().moves_balances() {
            for posting in entry.postings() {
                self.terms.push(Term::account(posting.account));
                let post = |rows: &mut Vec<DayRow>| {
                    let at =
                        rows.iter().position(|row| row.currency == posting.currency).unwrap_or_else(|| {
                            rows.reserve_exact(1);
                            rows.push(DayRow { currency: posting.currency, ..DayRow::default() });
                            rows.len() - 1
                        });
                    rows[at].post(posting.side, posting.amount);
                };
                match self.rows.get_mut(posting.account) {
                    Some(rows) => post(rows),
                    None => post(self.rows.entry(posting.account.into()).or_default()),
                }
            }
        }
        self.terms.extend(Term::references_of(entry).map(Term::reference));
        self.leaves.push(merkle::leaf(&stored.entry_hash()));
        match self.runs.last_mut() {
            Some(run) if run.end() + 1 == stored.seq => *run = *run.start()..=stored.seq,
            _ => self.runs.push(stored.seq..=stored.seq),
        }
        if self.leaves.len() == BLOCK_ENTRIES {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        self.terms.sort_unstable();
        self.terms.dedup();
        let mut filter = Filter::new(self.terms.len(), BITS_PER_TERM);
        self.terms.drain(..).for_each(|term| filter.insert(term.0));
        let filter = Part::add(&mut self.parts, &filter.to_bytes());
        self.blocks.push(DayBlock {
            root: merkle::root(&self.leaves),
            filter,
            runs: std::mem::take(&mut self.runs),
        });
        self.leaves.clear();
    }

    /// The frozen date, and its file. `chain` has the chain hashes before its first entry and after the one that froze it. `name` fills in the
    /// participants of some rows.
    #[must_use]
    pub fn finish(mut self, chain: [Hash; 2], mut name: impl FnMut(&mut [DayRow])) -> (DaySummary, Vec<u8>) {
        assert!(self.next_seq().is_none(), "{} is not frozen", self.record.date);
        if !self.leaves.is_empty() {
            self.end_block();
        }
        let named = |(account, rows): (Box<str>, Vec<DayRow>)| {
            rows.into_iter().map(move |row| DayRow { account: account.as_ref().to_owned(), ..row })
        };
        let mut rows: Vec<DayRow> = self.rows.into_iter().flat_map(named).collect();
        rows.sort_unstable();
        let (mut pages, mut roots) = (Vec::new(), Vec::new());
        for rows in rows.chunks_mut(BLOCK_ENTRIES) {
            name(rows);
            let (mut bytes, mut leaves) = (Vec::new(), Vec::new());
            for row in &*rows {
                let start = bytes.len();
                row.encode(&mut bytes);
                leaves.push(merkle::leaf(&bytes[start..]));
            }
            roots.push(merkle::root(&leaves));
            pages.push(DayPage {
                first_account: rows[0].account.clone(),
                rows: Part::add(&mut self.parts, &bytes),
            });
        }
        let record = DayRecord {
            rows: rows.len() as u64,
            entries_root: merkle::root(&self.blocks.iter().map(|block| block.root).collect::<Vec<_>>()),
            balances_root: merkle::root(&roots),
            chain_before: chain[0],
            chain_after: chain[1],
            sessions: self.sessions.into_iter().collect(),
            ..self.record
        };
        let summary = DaySummary { next_date: self.next_date.unwrap_or(record.date), record };
        let header = DayHeader { summary, blocks: self.blocks, pages };
        let file = header.to_file(&self.parts);
        (header.summary, file)
    }
}
