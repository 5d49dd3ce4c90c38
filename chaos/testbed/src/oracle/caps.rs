//! Session caps: what a POSITION account owes if every session in which it is a creditor is paid out first.
//!
//! Invariant: nothing is kept here; each figure is summed anew from the account's sessions.

use tercet_proto::v1::Entry;
use tercet_proto::v1::account_rule::{Role, Status};

use super::{Account, Oracle, account};

impl Oracle {
    /// How much may still be debited. None: no floor limits the account.
    #[must_use]
    pub fn available(&self, place: &Account) -> Option<i128> {
        let by_floor = self.balance(place) - self.held(place).0 - self.floor(place)?;
        let Some(excess) = self.excess(place) else { return Some(by_floor) };
        let in_open = self.nets.get(place).and_then(|nets| nets.get(&self.open().0));
        Some(by_floor.min(in_open.map_or(0, |net| (*net).max(0)) - excess))
    }

    /// The largest debit of a new hold. None: no floor limits the account.
    #[must_use]
    pub fn available_to_hold(&self, place: &Account) -> Option<i128> {
        let by_floor = self.balance(place) - self.held(place).0 - self.floor(place)?;
        if matches!(self.accounts.get(&place.0)?.status(), Status::NoDebit | Status::Frozen | Status::Closed)
        {
            return Some(0);
        }
        Some(self.excess(place).map_or(by_floor, |excess| by_floor.min(-excess)).max(0))
    }

    /// The excess of each posting's account.
    pub(super) fn excesses(&self, entry: &Entry) -> Vec<Option<i128>> {
        entry.postings.iter().map(|posting| self.excess(&account(posting))).collect()
    }

    /// What an account owes, less its cap. None: no session cap holds for it.
    fn excess(&self, place: &Account) -> Option<i128> {
        let from = self.caps_from.filter(|from| self.open().0 >= *from)?;
        self.accounts.get(&place.0).filter(|rule| rule.role() == Role::Position)?;
        let cap = (-self.floor(place)?).max(0);
        let nets = self.nets.get(place).into_iter().flatten();
        let unsettled = nets.filter(|(session, _)| **session >= from && !self.is_final(**session, &place.1));
        let before = |session| self.nets_before_caps.get(place).and_then(|nets| nets.get(session));
        let nets: Vec<i128> = unsettled.map(|(session, net)| net - before(session).unwrap_or(&0)).collect();
        let base = self.balance(place) - nets.iter().sum::<i128>();
        let debts: i128 = nets.iter().chain([&base]).map(|net| (-net).max(0)).sum();
        Some(debts + self.held(place).0 - cap)
    }
}
