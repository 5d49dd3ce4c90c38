//! Checks postings against the status and the limits of their accounts.

use smallvec::SmallVec;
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
        &self,
        lines: &[Line],
        is_hold: bool,
        date: BusinessDate,
        session: u32,
    ) -> Option<(usize, u64)> {
        let short_by = |balance: u32, change: Totals| {
            let slot = self.table.value(balance as usize);
            let (terms, sums) =
                (slot.terms.as_ref().filter(|terms| !terms.is_plain())?, (slot.totals, change));
            let over_cap = self.caps.beyond((balance, terms), sums, is_hold, (date, session));
            beyond(terms, sums, is_hold, date).max(over_cap)
        };
        // The first posting to an account stands for all of them.
        let judge = |places: &[usize]| {
            let mut change = Totals::default();
            places.iter().for_each(|at| add(&mut change, &lines[*at]));
            Some((places[0], short_by(lines[places[0]].balance, change)?))
        };
        if matches!(lines, [one, other] if one.balance != other.balance) {
            return judge(&[0]).or_else(|| judge(&[1]));
        }
        let mut places: SmallVec<usize, 8> = (0..lines.len()).collect();
        places.sort_unstable_by_key(|at| (lines[*at].balance, *at));
        places.chunk_by(|one, next| lines[*one].balance == lines[*next].balance).filter_map(judge).min()
    }
}
