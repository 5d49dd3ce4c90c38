//! Finds what the alarms need in this node's ledgers.
//!
//! Invariants: a ledger is locked only for a moment at a time; a journal without a new entry is not read again; of a closed session only
//! its positions and its end are remembered, since a settlement can be retracted.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tercet_calendar::Calendar;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_proto::v1::settlement::Stage;
use tokio::sync::watch;

use super::delivery::{Entries, Progress};
use super::readings::{Facts, FullestCap, Surveyed, TimedHolds};
use crate::ledger::{Booking, Head, HoldSurvey, JOURNALS_AT_ONCE, Journal, LedgerError, Session};
use crate::raft::group::Group;
use crate::replica::Replica;

const BALANCES_AT_ONCE: usize = 4_096;
/// So many journals have alarms and gauges: first those of the calendar, then those with the fullest caps.
const JOURNALS_MAX: usize = 1_000;

/// A closed session in which participants pay or get something.
struct Owing {
    session: Session,
    currencies: Vec<[u8; 3]>,
    ended_us: Option<i64>,
}

/// What is remembered of a journal.
#[derive(Default)]
struct Known {
    /// The head and the epoch of `facts`.
    seen: Option<(Head, u64)>,
    /// Whether a recovery was open then.
    was_recovering: bool,
    facts: Option<Facts>,
    /// The sessions up to this number were read, except for the open ones.
    read_through: u32,
    open: Vec<u32>,
    owing: BTreeMap<u32, Owing>,
    progress: Progress,
}

pub(super) struct Survey {
    known: HashMap<Arc<str>, Known>,
    stopping: watch::Receiver<bool>,
}

/// One journal while it is read.
struct Reader<'a> {
    group: &'a Group,
    name: &'a str,
    head: Head,
    stopping: &'a watch::Receiver<bool>,
}

impl Survey {
    pub(super) fn new(stopping: watch::Receiver<bool>) -> Self {
        Self { known: HashMap::new(), stopping }
    }

    pub(super) fn round(
        &mut self,
        replica: &Replica,
        calendar: Option<Result<Calendar, String>>,
    ) -> Surveyed {
        let (mut before, groups) = (std::mem::take(&mut self.known), replica.groups.running());
        let is_recovering = replica.is_recovery_open();
        for group in &groups {
            let mut after: Option<Arc<str>> = None;
            while !*self.stopping.borrow() {
                let (page, epoch) = {
                    let ledger = group.state().ledger();
                    let journals = ledger.journals(after.as_deref()).take(JOURNALS_AT_ONCE);
                    (journals.map(|it| (it.name().clone(), it.head())).collect::<Vec<_>>(), ledger.epoch())
                };
                let Some((last, _)) = page.last() else { break };
                after = Some(last.clone());
                for (name, head) in
                    page.into_iter().filter(|(name, _)| !name.starts_with(RESERVED_JOURNAL_PREFIX))
                {
                    let continues = |known: &Known| {
                        known.seen.is_some_and(|(old, of)| of == epoch && old.seq <= head.seq)
                    };
                    let mut known = before.remove(&name).filter(continues).unwrap_or_default();
                    if known.seen != Some((head, epoch)) || known.was_recovering != is_recovering {
                        known.was_recovering = is_recovering;
                        let reader = Reader { group, name: &name, head, stopping: &self.stopping };
                        match reader.facts(&mut known) {
                            Ok(facts) => (known.facts, known.seen) = (facts, Some((head, epoch))),
                            // Damage has alarms of its own. The journal is read again in the next round.
                            Err(error) => tracing::debug!(%error, journal = &*name, "no survey"),
                        }
                    }
                    let entries = Entries { group, journal: &name };
                    if let Err(error) = known.progress.follow(&entries, head.seq, || !*self.stopping.borrow())
                    {
                        tracing::debug!(%error, journal = &*name, "no survey of the delivery");
                    }
                    if let Some(facts) = &mut known.facts {
                        facts.delivery = known.progress.delivery();
                    }
                    self.known.insert(name, known);
                }
            }
        }
        let named = calendar.iter().flatten().flat_map(Calendar::journals).map(String::as_str);
        let named: Vec<&str> = named.collect();
        let has_all = groups.len() == replica.groups.count() as usize;
        let missing = named.iter().filter(|name| has_all && !self.known.contains_key(**name));
        let missing = missing.map(|name| (*name).into()).collect();
        let is_watched = |it: &&Facts| {
            it.round.is_some()
                || it.cap.is_some()
                || it.holds.is_some()
                || it.delivery.is_some()
                || named.contains(&&*it.name)
        };
        let mut journals: Vec<Facts> = self
            .known
            .values()
            .filter_map(|known| known.facts.as_ref())
            .filter(is_watched)
            .cloned()
            .collect();
        journals.sort_by_cached_key(|it| {
            let used = it.cap.as_ref().map(|cap| cap.permille);
            (!named.contains(&&*it.name), std::cmp::Reverse(used), it.name.clone())
        });
        journals.truncate(JOURNALS_MAX);
        Surveyed { calendar, journals, missing }
    }
}

impl Reader<'_> {
    fn journal<T>(&self, read: impl FnOnce(&Journal) -> T) -> Option<T> {
        self.group.state().ledger().journal(self.name).map(read)
    }

    fn goes_on(&self) -> bool {
        !*self.stopping.borrow()
    }

    fn facts(&self, known: &mut Known) -> Result<Option<Facts>, LedgerError> {
        let (mut facts, balances, open) = {
            let ledger = self.group.state().ledger();
            let Some(journal) = ledger.journal(self.name) else { return Ok(None) };
            let open = ledger.session_header(self.name, 0)?;
            let facts = Facts {
                name: journal.name().clone(),
                date: journal.business_date(),
                date_began: ledger.last_cut_at(journal)?.unwrap_or(journal.creation().created_at_us)
                    / 1_000_000,
                round: open.map(|open| open.round),
                cap: None,
                unsettled: None,
                holds: None,
                delivery: None,
            };
            (facts, journal.balance_count(), open)
        };
        let pieces = (0..balances).step_by(BALANCES_AT_ONCE).take_while(|_| self.goes_on());
        let fullest = |journal: &Journal, from: usize| {
            let (used, account, currency) = journal.fullest_cap(from..from + BALANCES_AT_ONCE)?;
            let permille = i64::try_from(used).unwrap_or(i64::MAX);
            Some(FullestCap { permille, account: account.into(), currency: currency.into() })
        };
        let caps = pieces.filter_map(|from| self.journal(|journal| fullest(journal, from))?);
        facts.cap = caps.max_by_key(|cap| cap.permille);
        facts.holds = self.timed_holds(known.was_recovering)?;
        if let Some(open) = open {
            self.read_sessions(known, open.number)?;
            facts.unsettled = self.oldest_unsettled(known, &facts)?;
        }
        Ok(Some(facts))
    }

    fn timed_holds(&self, is_recovering: bool) -> Result<Option<TimedHolds>, LedgerError> {
        let mut survey = HoldSurvey::default();
        while self.goes_on() {
            let ledger = self.group.state().ledger();
            let Some(journal) = ledger.journal(self.name).filter(|journal| journal.has_hold_timeouts())
            else {
                return Ok(None);
            };
            if !ledger.timed_holds(journal, is_recovering)?.survey(&mut survey)? {
                break;
            }
        }
        Ok(Some(TimedHolds {
            next_due: survey.next_due.map(|(at_us, seq)| (at_us / 1_000_000, seq)),
            suspended: survey.suspended.try_into().unwrap_or(i64::MAX),
            suspended_permille: survey.suspended_permille.try_into().unwrap_or(i64::MAX),
        }))
    }

    /// Notes the sessions that have closed. A late session may have the number after the open one.
    fn read_sessions(&self, known: &mut Known, open: u32) -> Result<(), LedgerError> {
        let numbers = known.open.clone().into_iter().chain(known.read_through + 1..=open.saturating_add(1));
        for number in numbers.take_while(|_| self.goes_on()) {
            if self.group.state().ledger().session_header(self.name, number)?.is_none() {
                break;
            }
            known.read_through = known.read_through.max(number);
            known.open.retain(|open| *open != number);
            let Some(record) = self.group.state().ledger().closed_session(self.name, number)? else {
                known.open.push(number);
                continue;
            };
            let owed = record
                .positions
                .iter()
                .filter(|row| !row.participant.is_empty() && row.totals.balance() != 0);
            let mut currencies: Vec<_> = owed.map(|row| row.currency).collect();
            currencies.sort_unstable();
            currencies.dedup();
            currencies.shrink_to_fit();
            if !currencies.is_empty() {
                known.owing.insert(number, Owing { session: record.session, currencies, ended_us: None });
            }
        }
        Ok(())
    }

    /// Its number, and when it has ended. Sessions end in the order of their numbers, except for the late ones.
    fn oldest_unsettled(&self, known: &mut Known, facts: &Facts) -> Result<Option<(u32, i64)>, LedgerError> {
        let mut unsettled = Vec::new();
        for (number, owing) in known.owing.iter_mut().take_while(|_| self.goes_on()) {
            let stages = self.group.state().ledger().settlements(self.name, *number)?;
            let is_final = |code: &[u8; 3]| {
                stages.iter().any(|it| it.currency.as_bytes() == code && it.stage() == Stage::Final)
            };
            if owing.currencies.iter().all(is_final) {
                continue;
            }
            if owing.ended_us.is_none() {
                owing.ended_us = self.end_of(&owing.session, facts.date)?;
            }
            unsettled.push((*number, owing.ended_us.map_or(facts.date_began, |at_us| at_us / 1_000_000)));
            if owing.session.round > 0 {
                break;
            }
        }
        Ok(unsettled.into_iter().min_by_key(|(_, ended)| *ended))
    }

    /// None: a program has closed the late session of the date before `today`, under a key of its own.
    fn end_of(&self, session: &Session, today: BusinessDate) -> Result<Option<i64>, LedgerError> {
        let number = session.number;
        if session.round > 0 {
            return self.last_time(|booking| booking.session <= number);
        }
        let next_date = {
            let ledger = self.group.state().ledger();
            if let Some(seq) = ledger.locate_key(self.name, &format!("session-{number}-ends"))?
                && let Some((booking, _, at_us)) = ledger.booked_at(self.name, seq)?
                && booking.session == number
            {
                return Ok(Some(at_us));
            }
            ledger.session_header(self.name, number.saturating_sub(1))?.map(|first| first.date)
        };
        // The next cut-off has closed it.
        match next_date.filter(|date| *date < today) {
            Some(date) => self.last_time(|booking| booking.date <= Some(date)),
            None => Ok(None),
        }
    }

    /// The time of the last entry that `is_early`, by bisection. Entries of late sessions lie among later ones, and are passed over.
    fn last_time(&self, is_early: impl Fn(&Booking) -> bool) -> Result<Option<i64>, LedgerError> {
        let head = self.journal(Journal::head).unwrap_or(self.head);
        let (mut low, mut high, mut found) = (0, head.seq, None);
        while low < high {
            let (middle, mut next) = (low + (high - low).div_ceil(2), None);
            for seq in (middle..=high).take_while(|_| self.goes_on()) {
                if let Some((booking, false, at_us)) =
                    self.group.state().ledger().booked_at(self.name, seq)?
                {
                    next = is_early(&booking).then_some((seq, at_us));
                    break;
                }
            }
            match next {
                Some((seq, at_us)) => (low, found) = (seq, Some(at_us)),
                None => high = middle - 1,
            }
        }
        Ok(found)
    }
}
