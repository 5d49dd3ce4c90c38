//! Sums of postings, and what restricts a balance: the status and limits of its account, and what is held on it.
//!
//! Invariants: an entry is refused only if it moves a balance towards the limit that it breaks; expired holds reserve nothing, whether or not
//! their records are gone.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use tercet_proto::canonical::{AccountLimit, BusinessDate};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::{Role, Status};

use super::BalanceRow;

/// The sums of one account in one currency, in minor units. 2^64 entries of 2^63 fit into 128 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Totals {
    /// Sum of the debits.
    pub debits: u128,
    /// Sum of the credits.
    pub credits: u128,
}

impl Totals {
    /// Credits minus debits.
    #[must_use]
    pub fn balance(&self) -> i128 {
        signed(self.credits) - signed(self.debits)
    }

    fn less(self, other: Self) -> Self {
        Self {
            debits: self.debits.saturating_sub(other.debits),
            credits: self.credits.saturating_sub(other.credits),
        }
    }
}

/// Sums of 63-bit amounts reach 127 bits after 2^64 entries.
pub(super) fn signed(sum: u128) -> i128 {
    i128::try_from(sum).unwrap_or(i128::MAX)
}

/// The number of one balance, and what a posting would add to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) balance: u32,
    /// The currency's position among the journal's.
    pub(crate) currency: u8,
    pub(crate) is_debit: bool,
    pub(crate) amount: u64,
}

/// What open holds reserve on a balance. However many expiry dates they have, a posting costs the same.
#[derive(Debug, Clone, Default)]
pub(super) struct Held {
    /// Everything that was not dropped yet.
    sums: Totals,
    /// The part of it that expires, by expiry date.
    expiring: BTreeMap<BusinessDate, Totals>,
}

impl Held {
    /// What is reserved on a date: expired holds reserve nothing, whether or not their records are gone.
    #[inline]
    pub(super) fn on(&self, date: BusinessDate) -> Totals {
        if self.expiring.is_empty() {
            return self.sums;
        }
        let expired = self.expiring.range(..date);
        expired.fold(self.sums, |sums, (_, gone)| sums.less(*gone))
    }

    /// Drops what has expired before a date.
    fn expire(&mut self, date: BusinessDate) {
        while let Some(first) = self.expiring.first_entry().filter(|first| *first.key() < date) {
            self.sums = self.sums.less(first.remove());
        }
    }

    pub(super) fn add(&mut self, line: &Line, expires_on: Option<BusinessDate>) {
        add(&mut self.sums, line);
        if let Some(expires_on) = expires_on {
            add(self.expiring.entry(expires_on).or_default(), line);
        }
    }

    /// Takes back what was added. Nothing if that has expired and was dropped.
    pub(super) fn subtract(&mut self, line: &Line, expires_on: Option<BusinessDate>) {
        if let Some(expires_on) = expires_on {
            let Entry::Occupied(mut sums) = self.expiring.entry(expires_on) else { return };
            subtract(sums.get_mut(), line);
            if *sums.get() == Totals::default() {
                sums.remove();
            }
        }
        subtract(&mut self.sums, line);
    }
}

/// What a balance has that is not final yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Open {
    pub(super) held: Held,
    /// Under session caps: the sums of its net debits and of its net credits in sessions that are not settled.
    pub(super) unsettled: Totals,
}

/// What restricts a balance. It lies beside the balance's sums, so it is kept small.
#[derive(Debug, Clone, Default)]
pub(crate) struct Terms {
    /// Unspecified: the account was not declared.
    pub(crate) status: Status,
    pub(crate) role: Role,
    pub(crate) limit: AccountLimit,
    /// The number of the participant whose position the balance belongs to. 0: nobody's.
    pub(crate) participant: u32,
    /// None: it has never had a hold or a net. Few of a million wallets have.
    open: Option<Box<Open>>,
}

impl Terms {
    /// Reads something of each field, so that the processor's cache has them. They span several of its lines.
    #[inline]
    pub(super) fn prefetch(&self) {
        let open = self.open.as_ref().map(|open| (open.held.expiring.len(), open.unsettled.debits == 0));
        std::hint::black_box((open, self.limit.floor.is_some(), self.participant));
    }

    #[inline]
    pub(super) fn held(&self, date: BusinessDate) -> Totals {
        self.open.as_ref().map_or_else(Totals::default, |open| open.held.on(date))
    }

    #[inline]
    pub(super) fn unsettled(&self) -> Totals {
        self.open.as_ref().map_or_else(Totals::default, |open| open.unsettled)
    }

    pub(super) fn open_mut(&mut self) -> &mut Open {
        self.open.get_or_insert_default()
    }

    /// Drops the holds that have expired before a date.
    #[inline]
    pub(super) fn expire(&mut self, date: BusinessDate) {
        if let Some(open) = &mut self.open {
            open.held.expire(date);
        }
    }

    /// Forgets what an account's rule has set.
    pub(crate) fn clear_rule(&mut self) {
        (self.status, self.limit, self.participant) = (Status::Unspecified, AccountLimit::default(), 0);
        self.role = Role::Unspecified;
    }

    pub(super) fn is_plain(&self) -> bool {
        self.limit.floor.is_none() && self.limit.ceiling.is_none()
    }
}

/// A balance as a reader is shown it.
#[derive(Debug, Clone, Copy)]
pub(super) struct State {
    pub(super) totals: Totals,
    pub(super) held: Totals,
    pub(super) floor: Option<i64>,
    pub(super) status: Status,
    /// None: session caps do not concern it.
    pub(super) capped: Option<Capped>,
}

/// A balance as session caps count it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Capped {
    /// The net credit of the open session, less `debts`.
    pub(super) spendable: i128,
    /// The sum of the net debits of all unsettled sessions. None: it is from a checkpoint below level 4.
    pub(super) debts: Option<i128>,
}

/// How much may still be debited to a balance. None: no floor limits it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Available {
    /// By a payment.
    pub to_pay: Option<i128>,
    /// By a hold; never negative.
    pub to_hold: Option<i128>,
}

/// How far a balance is above its floor. The rule for entries and the figures for readers both use it.
fn room_above_floor(totals: Totals, held: Totals, floor: i64) -> i128 {
    totals.balance() - signed(held.debits) - i128::from(floor)
}

/// The room under session caps: how much more an account with these debts may owe.
pub(super) fn room_below_cap(debts: i128, held: Totals, floor: i64) -> i128 {
    -i128::from(floor.min(0)) - debts - signed(held.debits)
}

/// Why an account with this status refuses a debit or a credit.
pub(crate) const fn refusal_of_status(status: Status, is_debit: bool) -> Option<Reason> {
    match status {
        Status::Unspecified | Status::Open => None,
        Status::NoDebit if !is_debit => None,
        Status::NoCredit if is_debit => None,
        Status::NoDebit | Status::NoCredit | Status::Frozen => Some(Reason::AccountFrozen),
        Status::Closed => Some(Reason::AccountClosed),
    }
}

impl State {
    pub(super) fn available(&self) -> Available {
        let Some(floor) = self.floor else { return Available::default() };
        let by_floor = room_above_floor(self.totals, self.held, floor);
        let with_cap = |debts| room_below_cap(debts, self.held, floor).min(by_floor);
        let to_hold = match self.capped {
            _ if refusal_of_status(self.status, true).is_some() => Some(0),
            Some(capped) => capped.debts.map(with_cap),
            None => Some(by_floor),
        };
        let to_pay = self.capped.map_or(by_floor, |capped| with_cap(-capped.spendable));
        Available { to_pay: Some(to_pay), to_hold: to_hold.map(|room| room.max(0)) }
    }

    /// The row that a reader is shown. None: nothing was posted, nothing is held, and no floor says how much could be.
    pub(super) fn row(&self, account: &str, currency: &str) -> Option<BalanceRow> {
        let Self { totals, held, floor, .. } = *self;
        let row = || BalanceRow { account: account.into(), currency: currency.into(), totals, held, floor };
        (totals != Totals::default() || held != Totals::default() || floor.is_some()).then(row)
    }
}

pub(super) fn add(sums: &mut Totals, line: &Line) {
    let sum = if line.is_debit { &mut sums.debits } else { &mut sums.credits };
    *sum = sum.saturating_add(u128::from(line.amount));
}

pub(super) fn subtract(sums: &mut Totals, line: &Line) {
    let sum = if line.is_debit { &mut sums.debits } else { &mut sums.credits };
    *sum = sum.saturating_sub(u128::from(line.amount));
}

/// By how much a change would move a balance beyond a limit that it moves towards. None: it may happen.
pub(super) fn beyond(
    terms: &Terms,
    (totals, change): (Totals, Totals),
    is_hold: bool,
    date: BusinessDate,
) -> Option<u64> {
    let held = terms.held(date);
    let (debits, credits) = (signed(change.debits), signed(change.credits));
    // A hold may be posted in parts, so its debits and credits do not offset each other.
    let (fall, rise) = if is_hold { (debits, credits) } else { (debits - credits, credits - debits) };
    let excess = |moved: i128, room: i128| (moved > 0 && moved > room).then(|| moved - room);
    let highest = totals.balance() + signed(held.credits);
    let under = terms.limit.floor.and_then(|floor| excess(fall, room_above_floor(totals, held, floor)));
    let short_by = under.or_else(|| excess(rise, i128::from(terms.limit.ceiling?) - highest))?;
    Some(u64::try_from(short_by).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: every posting looked at all expiry dates of a balance. With 16,384 of them, a legal request silenced the cluster for 47 s.
    #[test]
    fn holds_reserve_until_their_date_has_passed() {
        let date = |day: u32| BusinessDate::from_number(20_260_100 + day).expect("a date");
        let line = |amount| Line { balance: 0, currency: 0, is_debit: true, amount };
        let mut held = Held::default();
        held.add(&line(1_000), None);
        (1..=31).for_each(|day| held.add(&line(u64::from(day)), Some(date(day))));
        let on = |held: &Held, day| held.on(date(day)).debits;
        assert_eq!((on(&held, 1), on(&held, 31)), (1_000 + 31 * 32 / 2, 1_031));
        held.subtract(&line(30), Some(date(30)));
        held.expire(date(30));
        assert_eq!((held.expiring.len(), on(&held, 30), on(&held, 31)), (1, 1_031, 1_031));
        // It has expired, and is not taken back twice.
        held.subtract(&line(5), Some(date(5)));
        held.subtract(&line(1_000), None);
        assert_eq!(on(&held, 31), 31);
    }
}
