//! Goes through the entries of some business dates that may have a term: through the filters of a frozen date, and one by one otherwise.
//!
//! Invariants: entries come by date and then by seq, each once; none that has a term is left out.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use tercet_proto::canonical::BusinessDate;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::asker::Asker;
use crate::ledger::{DaySummary, Term, Unhashed};
use crate::raft::group::Group;
use crate::replica::Replica;
use crate::replica::cursor::Cursor;
use crate::replica::days::{Dates, DayFile, Days, Unread};

/// The entries that one step reads at most.
const STEP_ENTRIES: u64 = 32_768;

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
    /// Its entries are among these.
    Open(BusinessDate, RangeInclusive<u64>),
}

impl Day {
    pub(super) fn date(&self) -> BusinessDate {
        match self {
            Self::Frozen(day) => day.record.date,
            Self::Open(date, _) => *date,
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
        let open =
            |why: String| Err(Refusal::new(Reason::DayOpen, field, format!("{date} is not frozen: {why}")));
        if date == newest {
            return open("it is not cut off".to_owned());
        }
        if date == first_open {
            return open("its late session is open".to_owned());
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

    /// The journal's business dates from its first one through `to_date`, the position of the first one in the period, and the period. Without
    /// `from_date`, that has the last `default_dates` of them, or only `to_date` if that is none.
    pub(super) async fn period(
        &self,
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
        let frozen = self.frozen(to).await?;
        let last = frozen.last().map(|last| &last.record);
        let as_of_seq = head.max(last.map_or(0, |last| last.frozen_seq));
        let rest = last.map_or(0, |last| last.cutoff_seq) + 1..=as_of_seq;
        let open = std::iter::once(first_open).chain((newest > first_open).then_some(newest));
        let open = open.filter(|date| *date <= to).map(|date| Day::Open(date, rest.clone()));
        let days: Vec<Day> = frozen.iter().cloned().map(Day::Frozen).chain(open).collect();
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

/// What a scan looks for.
pub(super) enum Wanted {
    /// The booked postings of an account.
    Account(String),
    /// Entries with one of these terms or sequence numbers.
    Entries(Vec<Term>, Vec<u64>),
}

impl Wanted {
    fn runs_in(&self, file: &DayFile) -> Result<VecDeque<RangeInclusive<u64>>, Unread> {
        let (terms, seqs) = match self {
            Self::Account(name)
                if file.rows_of(name)?.iter().all(|row| row.debits == 0 && row.credits == 0) =>
            {
                return Ok(VecDeque::new());
            }
            Self::Account(name) => (&[Term::account(name)][..], &[][..]),
            Self::Entries(terms, seqs) => (&terms[..], &seqs[..]),
        };
        let mut runs = VecDeque::new();
        for block in &file.header.blocks {
            if seqs.iter().any(|seq| block.contains(*seq)) || file.may_have(block, terms)? {
                runs.extend(block.runs.iter().cloned());
            }
        }
        Ok(runs)
    }
}

/// A scan that is under way.
pub(super) struct Scan {
    pub(super) source: Source,
    wanted: Wanted,
    /// The dates that are not finished.
    days: VecDeque<Day>,
    /// What is left of the first of them. None: it is not begun.
    runs: Option<VecDeque<RangeInclusive<u64>>>,
}

impl Scan {
    pub(super) fn new(source: Source, wanted: Wanted, days: impl IntoIterator<Item = Day>) -> Self {
        Self { source, wanted, days: days.into_iter().collect(), runs: None }
    }

    /// The date of the next step. None: the scan is complete.
    pub(super) fn date(&self) -> Option<BusinessDate> {
        self.days.front().map(Day::date)
    }

    /// Passes some entries of one date to `take`, until it returns false, which means that it wants no more in this step.
    pub(super) fn step(&mut self, mut take: impl FnMut(&Unhashed<'_>) -> bool) -> Result<(), Refusal> {
        let (Some(day), Source { days, group, journal, .. }) = (self.days.front(), &self.source) else {
            return Ok(());
        };
        let mut runs = match (self.runs.take(), day) {
            (Some(runs), _) => runs,
            (None, Day::Frozen(day)) => days.read(journal, day, |file| self.wanted.runs_in(file))?,
            (None, Day::Open(_, seqs)) => [seqs.clone()].into(),
        };
        let (mut cursor, date, mut left) = (Cursor::new(group, journal), day.date(), STEP_ENTRIES);
        while let Some(run) = runs.pop_front_if(|_| left > 0) {
            let next = cursor.each(run.clone(), |stored| {
                let is_of_date = stored.booking.date.is_none_or(|booked| booked == date);
                left = if is_of_date && !take(stored) { 0 } else { left - 1 };
                left > 0
            })?;
            if next <= *run.end() {
                runs.push_front(next..=*run.end());
            }
        }
        if runs.is_empty() {
            self.days.pop_front();
        } else {
            self.runs = Some(runs);
        }
        Ok(())
    }
}
