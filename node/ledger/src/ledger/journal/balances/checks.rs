//! Checks postings against the status and the limits of their accounts.
//!
//! Invariant: a check leaves every balance as it was.

use tercet_proto::canonical::{BusinessDate, Refused};

use super::Balances;
use super::terms::{Line, Totals, add, beyond, refusal_of_status};

impl Balances {
    /// Checks the status of the accounts. Returns the first posting that one refuses.
    pub(crate) fn refused_by_status(&self, lines: &[Line]) -> Option<Refused> {
        lines.iter().enumerate().find_map(|(at, line)| {
            let reason = refusal_of_status(self.terms(line.balance)?.status, line.is_debit)?;
            Some(Refused::at(reason, at))
        })
    }

    /// Checks the limits against the net of postings, booked or only held. Returns the first one whose account would move beyond its
    /// limit, and by how much. An account that is beyond it already may move back. `session` is where they lie.
    pub(crate) fn beyond_limit(
        &mut self,
        lines: &[Line],
        is_hold: bool,
        date: BusinessDate,
        session: u32,
    ) -> Option<(usize, u64)> {
        for line in lines {
            let terms = self.table.value_mut(line.balance as usize).terms.as_mut();
            if let Some(terms) = terms.filter(|terms| !terms.is_plain()) {
                add(&mut terms.pending, line);
            }
        }
        let mut refused = None;
        for (at, line) in lines.iter().enumerate() {
            let slot = self.table.value_mut(line.balance as usize);
            let Some(terms) = slot.terms.as_mut().filter(|terms| terms.pending != Totals::default()) else {
                continue;
            };
            // The first posting to an account stands for all of them.
            let change = std::mem::take(&mut terms.pending);
            let sums = (slot.totals, change);
            let over_cap = self.caps.beyond((line.balance, terms), sums, is_hold, (date, session));
            let short_by = beyond(terms, sums, is_hold, date).max(over_cap);
            refused = refused.or(short_by.map(|short_by| (at, short_by)));
        }
        refused
    }
}
