//! Goes through the entries of some business dates that may have a term. The search index names them. Where it has a gap, the filters
//! of a day file do, and without those every entry is read.
//!
//! Invariants: entries come by date and then by seq, each once; none that has a term is left out.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use tercet_proto::canonical::BusinessDate;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::asker::Asker;
use crate::ledger::{DaySummary, Term, Unhashed};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::replica::cursor::{Cursor, Ranges, ranges_of};
use crate::replica::days::{Dates, DayFile, Days, Unread};
use crate::replica::search::{Entries, FrozenDate, Index, Lead, frozen_dates};

/// The entries that one step reads at most.
const STEP_ENTRIES: u64 = 32_768;
/// The entries that are skipped between two others count, too, up to this number: their proposal is read as a whole.
const JUMP_ENTRIES: u64 = 256;
/// Maximum number of frozen dates whose day files a search does without. A statement adds up their postings for its opening balance.
const UNBUILT_DATES_MAX: usize = 4;

/// A journal on this node, at one moment.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) days: Arc<Days>,
    pub(super) group: Arc<Group>,
    pub(super) journal: String,
    pub(super) dates: Dates,
}

/// A business date.
#[derive(Clone)]
pub(super) enum Day {
    Frozen(Arc<DaySummary>),
    /// It is open, or its file is not built yet. Its entries are among these.
    Open(BusinessDate, RangeInclusive<u64>),
}

impl Day {
    pub(super) fn date(&self) -> BusinessDate {
        match self {
            Self::Frozen(day) => day.record.date,
            Self::Open(date, _) => *date,
        }
    }

    pub(super) fn seqs(&self) -> RangeInclusive<u64> {
        match self {
            Self::Frozen(day) => day.record.first_seq..=day.record.frozen_seq,
            Self::Open(_, seqs) => seqs.clone(),
        }
    }
}

/// A date in a request. None: the field is empty.
pub(super) fn optional_date(field: &str, text: &str) -> Result<Option<BusinessDate>, Refusal> {
    (!text.is_empty()).then(|| BusinessDate::of_field(field, text)).transpose()
}

impl Source {
    /// The journal as this node shows it now.
    pub(super) async fn here(
        replica: &Replica,
        asker: &Asker,
        group: Arc<Group>,
        journal: &str,
    ) -> Result<Self, Refusal> {
        let (days, journal) = (replica.days.clone(), journal.to_owned());
        asker.work(move || Ok(Self { dates: Dates::of(&group, &journal)?, days, group, journal })).await
    }

    pub(super) async fn frozen(&self, through: BusinessDate) -> Result<Vec<Arc<DaySummary>>, Refusal> {
        self.days.frozen((self.group.id(), &self.journal), &self.dates, through).await
    }

    /// The frozen dates through `date`, which is the last of them.
    pub(super) async fn frozen_through(
        &self,
        field: &str,
        date: BusinessDate,
    ) -> Result<Vec<Arc<DaySummary>>, Refusal> {
        let (first_open, newest) = (self.dates.first_open, self.dates.newest);
        let open = |cause, why: &str| {
            Err(Refusal::new(Reason::DayOpen, field, format!("{date} is not frozen: {why}")).because(cause))
        };
        if date == newest {
            return open(Cause::NotCutOff, "it is not cut off");
        }
        if date == first_open {
            return open(Cause::LateSessionOpen, "its late session is open");
        }
        let days = if date < first_open { self.frozen(date).await? } else { Vec::new() };
        if days.last().is_none_or(|last| last.record.date != date) {
            let why = format!(
                "{date} is not a business date of journal {}, which is at {newest}",
                quote(&self.journal)
            );
            return Err(Refusal::new(Reason::DayNotFound, field, why));
        }
        Ok(days)
    }

    fn entries(&self) -> Entries<'_> {
        Entries { group: &self.group, journal: &self.journal, head: self.dates.head }
    }

    /// The frozen dates behind `built`, through `to`. None: the index cannot tell them.
    fn unbuilt(
        &self,
        index: &Index,
        built: Option<&DaySummary>,
        to: BusinessDate,
    ) -> Result<Option<Vec<FrozenDate>>, Refusal> {
        let first_seq = built.map_or(0, |day| day.record.cutoff_seq) + 1;
        let Some(closings) = index.closings(&self.entries(), first_seq)? else { return Ok(None) };
        let mut dates = frozen_dates(first_seq, &closings, self.dates.has_sessions);
        // Otherwise the entry that has frozen the last date is not placed yet.
        let is_complete = dates.last().is_some_and(|last| last.next_date == self.dates.first_open);
        dates.retain(|day| day.date <= to);
        Ok((is_complete && dates.len() <= UNBUILT_DATES_MAX).then_some(dates))
    }

    /// The frozen dates through `to`, and the last one's cut-off. It waits for their files only if the index cannot stand in for them.
    async fn closed(
        &self,
        asker: &Asker,
        index: &Arc<Index>,
        to: BusinessDate,
    ) -> Result<(Vec<Day>, u64), Refusal> {
        if let Some(built) = self.days.before_unbuilt(&self.journal, &self.dates, to) {
            let (source, index, last) = (self.clone(), index.clone(), built.last().cloned());
            if let Some(unbuilt) = asker.work(move || source.unbuilt(&index, last.as_deref(), to)).await?
                && let Some(cutoff_seq) = unbuilt.last().map(|day| day.cutoff_seq)
            {
                let unbuilt = unbuilt.into_iter().map(|day| Day::Open(day.date, day.seqs));
                return Ok((built.into_iter().map(Day::Frozen).chain(unbuilt).collect(), cutoff_seq));
            }
        }
        let built = self.frozen(to).await?;
        let cutoff_seq = built.last().map_or(0, |day| day.record.cutoff_seq);
        Ok((built.into_iter().map(Day::Frozen).collect(), cutoff_seq))
    }

    /// The journal's business dates from its first one through `to_date`, the position of the first one in the period, and the period. Without
    /// `from_date`, that has the last `default_dates` of them, or only `to_date` if that is none.
    pub(super) async fn period(
        &self,
        asker: &Asker,
        index: &Arc<Index>,
        (from, to): (&str, &str),
        default_dates: Option<usize>,
    ) -> Result<(Vec<Day>, usize, v1::Period), Refusal> {
        let Dates { first_open, newest, head, .. } = self.dates;
        let (from, to) = (optional_date("from_date", from)?, optional_date("to_date", to)?);
        if let Some((from, to)) = from.zip(to).filter(|(from, to)| from > to) {
            return Err(Refusal::new(Reason::RangeInvalid, "from_date", format!("{from} is after {to}")));
        }
        if let Some(from) = from.filter(|from| *from > newest) {
            let why = format!("{from} has not begun: the journal's business date is {newest}");
            return Err(Refusal::new(Reason::DayNotFound, "from_date", why));
        }
        let to = to.map_or(newest, |to| to.min(newest));
        let (mut days, cutoff_seq) = self.closed(asker, index, to).await?;
        let as_of_seq = head.max(days.last().map_or(0, |last| *last.seqs().end()));
        let rest = cutoff_seq + 1..=as_of_seq;
        let open = std::iter::once(first_open).chain((newest > first_open).then_some(newest));
        let open = open.filter(|date| *date <= to).map(|date| Day::Open(date, rest.clone()));
        days.extend(open);
        let by_default =
            default_dates.and_then(|count| days.get(days.len().saturating_sub(count))).map(Day::date);
        let from = from.or(by_default).unwrap_or(to);
        let first = days.partition_point(|day| day.date() < from);
        let period = v1::Period {
            from_date: from.to_string(),
            to_date: to.to_string(),
            dates: days[first..].iter().map(|day| day.date().to_string()).collect(),
            frozen: to < first_open,
            as_of_seq,
        };
        Ok((days, first, period))
    }
}

/// What a scan looks for: entries with one of some terms or sequence numbers. Both are sorted.
pub(super) struct Wanted {
    terms: Vec<Term>,
    seqs: Vec<u64>,
    /// The account, if that is the only term.
    account: Option<String>,
}

impl Wanted {
    /// The booked postings of an account.
    pub(super) fn account(name: &str) -> Self {
        Self { terms: vec![Term::account(name)], seqs: Vec::new(), account: Some(name.to_owned()) }
    }

    pub(super) fn entries(mut terms: Vec<Term>, mut seqs: Vec<u64>) -> Self {
        terms.sort_unstable();
        seqs.sort_unstable();
        Self { terms, seqs, account: None }
    }

    /// The entries `within` a range that the filters of a day file do not rule out.
    fn ranges_in(&self, file: &DayFile, within: &RangeInclusive<u64>) -> Result<Ranges, Unread> {
        let mut ranges = Ranges::new();
        if let Some(name) = &self.account
            && file.rows_of(name)?.iter().all(|row| row.debits == 0 && row.credits == 0)
        {
            return Ok(ranges);
        }
        for block in &file.header.blocks {
            let clipped =
                block.runs.iter().map(|run| *run.start().max(within.start())..=*run.end().min(within.end()));
            let mut clipped = clipped.filter(|run| !run.is_empty()).peekable();
            if clipped.peek().is_some()
                && (self.seqs.iter().any(|seq| block.contains(*seq)) || file.may_have(block, &self.terms)?)
            {
                ranges.extend(clipped);
            }
        }
        Ok(ranges)
    }

    /// The index's candidates `within` a range, and the entries there that are wanted by their seqs.
    fn with_candidates(&self, mut candidates: Vec<u64>, within: &RangeInclusive<u64>) -> Ranges {
        candidates.extend(self.seqs.iter().filter(|seq| within.contains(seq)));
        candidates.sort_unstable();
        candidates.dedup();
        ranges_of(candidates)
    }
}

/// A scan that is under way.
pub(super) struct Scan {
    pub(super) source: Source,
    index: Arc<Index>,
    wanted: Wanted,
    /// The dates that are not finished.
    days: VecDeque<Day>,
    /// The entries of the first of them that are read next.
    ranges: Ranges,
    /// The seq from which that date's further entries are still to be chosen.
    chosen_before: u64,
    /// Only the entries from the first through the last are looked at.
    first_seq: u64,
    last_seq: u64,
}

impl Scan {
    pub(super) fn new(source: Source, index: Arc<Index>, wanted: Wanted, days: Vec<Day>) -> Self {
        Self {
            source,
            index,
            wanted,
            days: days.into(),
            ranges: Ranges::new(),
            chosen_before: 0,
            first_seq: 0,
            last_seq: u64::MAX,
        }
    }

    /// Leaves out the entries of all dates that lie before `first_seq`.
    pub(super) fn beginning_at(self, first_seq: u64) -> Self {
        Self { first_seq, ..self }
    }

    /// Leaves out the entries behind `last_seq`.
    pub(super) fn ending_at(self, last_seq: u64) -> Self {
        Self { last_seq, ..self }
    }

    /// Makes a new scan begin at the entry `seq` of `date`, and leave out all entries behind `last_seq`.
    pub(super) fn resume(&mut self, date: BusinessDate, seq: u64, last_seq: u64) {
        self.days.retain(|day| day.date() >= date);
        (self.chosen_before, self.last_seq) = (seq, last_seq);
    }

    /// The date of the next step. None: the scan is complete.
    pub(super) fn date(&self) -> Option<BusinessDate> {
        self.days.front().map(Day::date)
    }

    /// Chooses the next entries of a date to read. False: the date is finished.
    fn choose(&mut self, day: &Day) -> Result<bool, Refusal> {
        let (Self { source, index, wanted, .. }, seqs) = (&*self, day.seqs());
        let rest = self.chosen_before.max(self.first_seq).max(*seqs.start())..=self.last_seq.min(*seqs.end());
        if rest.is_empty() {
            return Ok(false);
        }
        let Lead { through, candidates } = match day {
            Day::Frozen(_) => index.look_up_stored(&wanted.terms, &rest),
            Day::Open(..) => index.look_up(&source.entries(), &wanted.terms, &rest)?,
        };
        let within = *rest.start()..=through;
        self.ranges = match (candidates, day) {
            (Some(candidates), _) => wanted.with_candidates(candidates, &within),
            (None, Day::Frozen(day)) => {
                source.days.read(&source.journal, day, |file| wanted.ranges_in(file, &within))?
            }
            (None, Day::Open(..)) => [within].into(),
        };
        self.chosen_before = through + 1;
        Ok(true)
    }

    /// Passes some entries of one date to `take`, until it returns false, which means that it wants no more in this step.
    pub(super) fn step(&mut self, mut take: impl FnMut(&Unhashed<'_>) -> bool) -> Result<(), Refusal> {
        let Some(day) = self.days.front().cloned() else { return Ok(()) };
        let (date, mut left, mut previous) = (day.date(), STEP_ENTRIES, 0);
        while left > 0 {
            if self.ranges.is_empty() && !self.choose(&day)? {
                self.days.pop_front();
                self.chosen_before = 0;
                break;
            }
            Cursor::new(&self.source.group, &self.source.journal).each_of(&mut self.ranges, |stored| {
                let is_of_date = stored.booking.date.is_none_or(|booked| booked == date);
                let cost = (stored.seq - std::mem::replace(&mut previous, stored.seq)).min(JUMP_ENTRIES);
                left = if is_of_date && !take(stored) { 0 } else { left.saturating_sub(cost) };
                left > 0
            })?;
            // A look-up reads a page for each term.
            left = left.saturating_sub(self.wanted.terms.len() as u64);
        }
        Ok(())
    }
}
