//! Tells when the open holds of a journal time out. The leader that voids them, the listing and the alarms all ask here.
//!
//! Invariant: while a recovery is open, a hold whose POST may be among the lost entries is *suspended*, unless an operator has released it.

use std::cell::Cell;
use std::collections::BTreeMap;

use tercet_proto::canonical::EntryView;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;

use crate::ledger::Ledger;
use crate::ledger::journal::Journal;
use crate::ledger::journal::holds::Hold;
use crate::ledger::journal::timeouts::TimeoutPeriod;
use crate::ledger::storage::store::LedgerError;
use crate::records::salvaged_hold_key;

/// Maximum number of holds that one call looks at. Applying waits meanwhile.
const HOLDS_AT_ONCE: usize = 512;

/// The open holds of one journal.
pub struct TimedHolds<'a> {
    ledger: &'a Ledger,
    journal: &'a Journal,
    /// The journal's head at the newest takeover or restore. None: no recovery is open.
    inherited_through: Option<u64>,
    /// The first and last seq and the time of the proposal that was located last. The next hold is often in it.
    located: Cell<Option<(u64, u64, i64)>>,
}

/// The holds that the leader may void now.
#[derive(Debug, Clone, Copy)]
pub struct DueHolds {
    /// The time-out of the holds through this seq has passed on the monotonic clock.
    pub through: u64,
    /// The wall clock, which must have reached a hold's time, too.
    pub now_us: i64,
    /// The holds through this seq wait for the wall clock no longer.
    pub regardless_through: u64,
}

/// What the alarms need to know of a journal's holds.
#[derive(Debug, Default)]
pub struct HoldSurvey {
    /// The hold that times out first: its time, and its seq.
    pub next_due: Option<(i64, u64)>,
    /// The number of suspended holds.
    pub suspended: u64,
    /// The largest share of a debit cap that they reserve, in thousandths.
    pub suspended_permille: u128,
    /// Their debits, by the number of the balance.
    suspended_debits: BTreeMap<u32, u128>,
    shortest_seconds: Option<u32>,
    after: u64,
}

#[allow(missing_docs)]
impl Journal {
    /// Whether its holds may state their own time-out.
    #[must_use]
    pub const fn has_own_timeouts(&self) -> bool {
        self.options.timeouts.own_from.is_some()
    }

    /// The refusal is never recorded: older verifiers could not read the entry.
    pub(crate) fn ensure_timeout_permitted(&self, hold: &EntryView<'_>) -> Result<(), Refusal> {
        if self.has_own_timeouts() || hold.extras().timeout_seconds().is_none() {
            return Ok(());
        }
        let why = "the journal must permit that first, by an amendment with own_hold_timeouts";
        Err(Refusal::new(Reason::KindInvalid, "hold.timeout_seconds", why).because(Cause::OwnTimeoutsOff))
    }

    /// The holds behind the seq `after`, each with its own time-out.
    pub fn own_timeouts(&self, after: u64) -> impl Iterator<Item = (u64, Option<u32>)> {
        self.holds.after(after).map(|(seq, hold)| (seq, hold.timeout_seconds))
    }

    /// The first hold behind `after`, and up to `through`, that has neither an expiry date nor its own time-out.
    #[must_use]
    pub fn first_plain_hold(&self, after: u64, through: u64) -> Option<u64> {
        let mut holds = self.holds.after(after).take_while(|(seq, _)| *seq <= through);
        holds.find(|(_, hold)| hold.follows_journal()).map(|(seq, _)| seq)
    }

    #[must_use]
    pub fn has_hold(&self, seq: u64) -> bool {
        self.holds.get(seq).is_some()
    }

    #[must_use]
    pub fn hold_count(&self) -> usize {
        self.holds.count()
    }
}

impl Ledger {
    /// The journals whose holds may state their own time-out.
    pub fn journals_with_own_timeouts(&self) -> impl Iterator<Item = &Journal> {
        self.journals.iter().filter(|journal| journal.has_own_timeouts())
    }

    /// The periods with a time-out that have open holds or can get some, each with its journal.
    pub fn timeout_periods(&self) -> impl Iterator<Item = (&Journal, TimeoutPeriod)> {
        self.journals.iter().flat_map(|journal| {
            let first_open = |period: &TimeoutPeriod| {
                journal.holds.after(*period.seqs.start()).next().map_or(u64::MAX, |(seq, _)| seq)
            };
            let periods = journal.options.timeouts.periods();
            periods
                .filter(move |period| period.seqs.contains(&first_open(period)))
                .map(move |period| (journal, period))
        })
    }

    /// `is_recovering`: whether the cluster has an abandoned history that is neither salvaged nor written off.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn timed_holds<'a>(
        &'a self,
        journal: &'a Journal,
        is_recovering: bool,
    ) -> Result<TimedHolds<'a>, LedgerError> {
        let break_index = self.catalog.newest_epoch().map(|opened| opened.index).max(self.reborn_at());
        let break_index = break_index.filter(|_| is_recovering);
        let head = break_index.map(|index| self.head_at(journal.name(), index)).transpose()?;
        Ok(TimedHolds {
            ledger: self,
            journal,
            inherited_through: head.map(|head| head.map_or(0, |head| head.seq)),
            located: Cell::new(None),
        })
    }
}

fn after_seconds(at_us: i64, seconds: u32) -> i64 {
    at_us.saturating_add(i64::from(seconds) * 1_000_000)
}

impl TimedHolds<'_> {
    fn seconds_of(&self, seq: u64, hold: &Hold) -> Option<u32> {
        if hold.follows_journal() {
            self.journal.options.timeouts.seconds_of(seq)
        } else {
            hold.timeout_seconds
        }
    }

    fn recorded_at_us(&self, seq: u64) -> Result<i64, LedgerError> {
        if let Some((first, last, at_us)) = self.located.get()
            && (first..=last).contains(&seq)
        {
            return Ok(at_us);
        }
        let mark = self.ledger.marks_of(self.journal).locate(seq)?;
        let mark = mark.ok_or(LedgerError::Corrupt("a mark is missing"))?;
        self.located.set(Some((mark.first_seq, mark.last_seq(), mark.recorded_at_us)));
        Ok(mark.recorded_at_us)
    }

    fn is_suspended(&self, seq: u64, hold: &Hold) -> Result<bool, LedgerError> {
        let Some(inherited) = self.inherited_through else { return Ok(false) };
        // A release from before the newest takeover or restore says nothing about what that has lost.
        if self.journal.options.timeouts.released_at > inherited.max(seq) {
            return Ok(false);
        }
        Ok(seq <= inherited
            || self.ledger.locate_key(self.journal.name(), &salvaged_hold_key(&hold.key))?.is_some())
    }

    /// All holds through this seq are suspended. Salvaged ones behind it may be, too.
    #[must_use]
    pub fn suspended_through(&self) -> u64 {
        self.inherited_through
            .filter(|inherited| self.journal.options.timeouts.released_at <= *inherited)
            .unwrap_or(0)
    }

    /// Adds the times to a listed hold.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn complete(&self, listed: &mut v1::Hold) -> Result<(), LedgerError> {
        listed.recorded_at_us = self.recorded_at_us(listed.seq)?;
        if let Some(hold) = self.journal.holds.get(listed.seq)
            && let Some(seconds) = self.seconds_of(listed.seq, hold)
        {
            listed.times_out_at_us = after_seconds(listed.recorded_at_us, seconds);
            listed.timeout_suspended = self.is_suspended(listed.seq, hold)?;
        }
        Ok(())
    }

    /// The due ones among some holds of one period behind the seq `after`, which is moved on. It ends at `due.through`.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn next_due(&self, after: &mut u64, due: DueHolds) -> Result<Vec<u64>, LedgerError> {
        let (mut found, holds) = (Vec::new(), self.journal.holds.after(*after));
        for (looked_at, (seq, hold)) in holds.take_while(|(seq, _)| *seq <= due.through).enumerate() {
            if looked_at == HOLDS_AT_ONCE {
                *after = seq - 1;
                return Ok(found);
            }
            let Some(seconds) = self.seconds_of(seq, hold).filter(|_| hold.follows_journal()) else {
                continue;
            };
            if self.is_suspended(seq, hold)? {
                continue;
            }
            if seq > due.regardless_through && after_seconds(self.recorded_at_us(seq)?, seconds) > due.now_us
            {
                break;
            }
            found.push(seq);
        }
        *after = due.through;
        Ok(found)
    }

    /// Whether a hold may be voided whose own time-out has passed on the monotonic clock. `now_us` is the wall clock.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn is_due(&self, seq: u64, now_us: i64) -> Result<bool, LedgerError> {
        let Some(hold) = self.journal.holds.get(seq) else { return Ok(false) };
        let Some(seconds) = hold.timeout_seconds else { return Ok(false) };
        Ok(!self.is_suspended(seq, hold)? && after_seconds(self.recorded_at_us(seq)?, seconds) <= now_us)
    }

    /// Adds some more holds to a survey. False: it is complete.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn survey(&self, survey: &mut HoldSurvey) -> Result<bool, LedgerError> {
        for (seq, hold) in self.journal.holds.after(survey.after).take(HOLDS_AT_ONCE) {
            survey.after = seq;
            let Some(seconds) = self.seconds_of(seq, hold) else { continue };
            if self.is_suspended(seq, hold)? {
                self.count_suspended(hold, survey);
            // Recorded times never fall, so a later hold can be due sooner only with a shorter time-out.
            } else if survey.shortest_seconds.is_none_or(|shortest| seconds < shortest) {
                let due = (after_seconds(self.recorded_at_us(seq)?, seconds), seq);
                survey.next_due = Some(survey.next_due.map_or(due, |earlier| earlier.min(due)));
                survey.shortest_seconds = Some(seconds);
            }
        }
        Ok(self.journal.holds.after(survey.after).next().is_some())
    }

    fn count_suspended(&self, hold: &Hold, survey: &mut HoldSurvey) {
        survey.suspended += 1;
        for line in hold.lines.iter().filter(|line| line.is_debit) {
            let floor = self.journal.balances.terms(line.balance).and_then(|terms| terms.limit.floor);
            let Some(cap) = floor.filter(|floor| *floor < 0).map(i64::unsigned_abs) else { continue };
            let debits = survey.suspended_debits.entry(line.balance).or_default();
            *debits += u128::from(line.amount);
            survey.suspended_permille = survey.suspended_permille.max(*debits * 1_000 / u128::from(cap));
        }
    }
}
