//! The rule that keeps customers' wallets and the banks' positions apart.
//!
//! Invariants: no entry moves money between a wallet and a bank's position, because the central bank would have nobody to collect it from;
//! a wallet's payment is posted or returned in both its halves, the banks' and the pool's.

use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::posting::Side;

use super::booking::Target;
use crate::ledger::journal::Journal;
use crate::ledger::journal::balances::Line;

impl Journal {
    /// Whether an entry or its target posts to a CUSTOMER account, and the entry's postings to POSITION accounts do not net to zero in a currency,
    /// or it takes only one half of its target.
    #[inline]
    pub(crate) fn is_wallet_unfunded(&self, lines: &[Line], target: Option<&Target<'_>>) -> bool {
        if !self.accounts.may_have_wallets {
            return false;
        }
        let has_role =
            |line: &Line, role| self.balances.terms(line.balance).is_some_and(|it| it.role == role);
        let is_wallet = |name| self.account(name).is_some_and(|account| account.role() == Role::Customer);
        let positions = || lines.iter().filter(|line| has_role(line, Role::Position));
        let signed = |line: &Line| i128::from(line.amount) * if line.is_debit { -1 } else { 1 };
        let net = |currency| positions().filter(|line| line.currency == currency).map(signed).sum::<i128>();
        let of_wallet = target.filter(|it| {
            self.has_all_rules() && it.entry.postings().any(|posting| is_wallet(posting.account))
        });
        let is_unbalanced = || positions().any(|line| net(line.currency) != 0);
        match of_wallet {
            Some(target) => is_unbalanced() || self.takes_one_half(lines, target),
            None => lines.iter().any(|line| has_role(line, Role::Customer)) && is_unbalanced(),
        }
    }

    /// Whether a target moves a pool together with its bank, and the entry that posts or returns it does not.
    fn takes_one_half(&self, lines: &[Line], target: &Target<'_>) -> bool {
        let signed = |amount: u64, is_debit| i128::from(amount) * if is_debit { -1 } else { 1 };
        target.entry.postings().any(|pool| {
            let Some(owner) = self.account(pool.account).and_then(|it| self.pool_owner(it)) else {
                return false;
            };
            let counts = |(name, currency): (&str, &[u8])| {
                currency == pool.currency
                    && self.account(name).is_some_and(|it| self.is_bank_or_pool_of(it, owner))
            };
            let of_target = target.entry.postings().filter(|it| counts((it.account, &it.currency)));
            let of_entry = lines.iter().filter(|line| {
                let (name, currency) = self.balances.name(line.balance);
                counts((name, currency.as_bytes()))
            });
            of_target.map(|it| signed(it.amount, it.side == Side::Debit)).sum::<i128>() == 0
                && of_entry.map(|line| signed(line.amount, line.is_debit)).sum::<i128>() != 0
        })
    }
}
