//! The rule that keeps customers' wallets and the banks' positions apart.
//!
//! Invariant: no entry moves money between a wallet and a bank's position, because the central bank would have nobody to collect it from.

use tercet_proto::v1::account_rule::Role;

use super::balances::Line;
use super::booking::Target;
use super::journal::Journal;

impl Journal {
    /// Whether an entry or its target posts to a CUSTOMER account, and the entry's postings to POSITION accounts do not net to zero in a currency.
    #[inline]
    pub(super) fn is_wallet_unfunded(&self, lines: &[Line], target: Option<&Target<'_>>) -> bool {
        let has_role =
            |line: &Line, role| self.balances.terms(line.balance).is_some_and(|it| it.role == role);
        let is_wallet = |name| self.account(name).is_some_and(|account| account.role() == Role::Customer);
        let positions = || lines.iter().filter(|line| has_role(line, Role::Position));
        let signed = |line: &Line| i128::from(line.amount) * if line.is_debit { -1 } else { 1 };
        let net = |currency| positions().filter(|line| line.currency == currency).map(signed).sum::<i128>();
        let is_about_wallet =
            || target.is_some_and(|it| it.entry.postings().any(|posting| is_wallet(posting.account)));
        let is_unbalanced = || positions().any(|line| net(line.currency) != 0);
        if lines.iter().any(|line| has_role(line, Role::Customer)) {
            is_unbalanced()
        } else {
            target.is_some() && is_unbalanced() && is_about_wallet()
        }
    }
}
