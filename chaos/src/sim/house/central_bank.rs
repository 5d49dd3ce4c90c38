//! The central bank: it executes each instruction once, and keeps everybody's cash.
//!
//! Invariants: one UETR is one transfer; the house never overdraws its account; nobody is repaid more than they gave; the cash agrees with
//! the ledger; shares, repayments, debts and the fund agree with the waterfall.

use std::collections::BTreeMap;
use std::path::Path;

use tercet_clearing::records::{CLAIM, SHARE};
use tercet_iso20022::read::read_xml;
use tercet_proto::v1;

use super::FUND;
use super::banks::Banks;
use super::opening::HOUSE;
use super::script::{BANKS, Script, weights};
use super::waterfall::{Amounts, LatePayment, Loss, Waterfall, add};
use crate::sim::cluster::Unmet;
use crate::sim::gateway::files_in;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum Purpose {
    Settlement,
    Cover,
    Repayment,
}

/// A transfer between a bank and the house.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::sim) struct Transfer {
    pub(super) purpose: Purpose,
    pub(in crate::sim) session: u32,
    pub(super) currency: String,
    pub(in crate::sim) bank: String,
    /// Below 0 the bank pays.
    pub(super) amount: i64,
}

#[derive(Default)]
pub(in crate::sim) struct CentralBank {
    /// By UETR.
    instructed: BTreeMap<String, Transfer>,
    waiting: Vec<Transfer>,
    executed: Vec<Transfer>,
    /// By holder and currency. The banks begin with nothing, and have credit.
    cash: BTreeMap<(String, String), i64>,
    /// The shares that are instructed, and not yet assigned to a loss, by session.
    new_shares: BTreeMap<u32, Amounts>,
    pub(super) waterfall: Waterfall,
}

fn transfers_in(name: &str, path: &Path) -> Option<Vec<(String, Transfer)>> {
    let session = name.split('-').nth(1)?.parse().ok()?;
    let named = [("cover", Purpose::Cover), ("repay", Purpose::Repayment)]
        .into_iter()
        .find(|(word, _)| name.contains(word));
    let purpose = named.map_or(Purpose::Settlement, |(_, purpose)| purpose);
    let (messages, mut transfers) = (read_xml(std::fs::read(path).ok()?).ok()?, Vec::new());
    for one in messages.iter().flat_map(|message| message.transactions()) {
        let (bank, amount) = match [one.debited_agent, one.credited_agent] {
            [HOUSE, bank] => (bank, one.amount?.minor_units),
            [bank, HOUSE] => (bank, -one.amount?.minor_units),
            _ => return None,
        };
        let (currency, bank) = (one.currency.to_owned(), bank.to_owned());
        transfers.push((one.uetr.to_owned(), Transfer { purpose, session, currency, bank, amount }));
    }
    Some(transfers)
}

fn balance_of(accounts: &[v1::Account], name: &str, currency: &str) -> i64 {
    let named =
        accounts.iter().filter(|account| account.rule.as_ref().is_some_and(|rule| rule.account == name));
    let rows = named.flat_map(|account| &account.balances).filter(|row| row.currency == currency);
    rows.map(|row| row.balance.parse().unwrap_or(i64::MAX)).sum()
}

impl CentralBank {
    pub(super) fn new(script: &Script) -> Self {
        let fund = |currency: &&str| ((HOUSE.to_owned(), (*currency).to_owned()), script.fund);
        let waterfall = Waterfall::new(script.fund, weights().collect());
        Self { cash: script.currencies.iter().map(fund).collect(), waterfall, ..Self::default() }
    }

    /// Takes the instructions in an operator's folder.
    pub(in crate::sim) fn receive(&mut self, folder: &Path) -> Result<(), Unmet> {
        for (name, path) in files_in(folder).into_iter().filter(|(name, _)| name.ends_with(".xml")) {
            for (uetr, transfer) in
                transfers_in(&name, &path).ok_or_else(|| format!("cash: {name} cannot be read"))?
            {
                self.instruct(uetr, transfer)?;
            }
        }
        Ok(())
    }

    pub(super) fn instruct(&mut self, uetr: String, transfer: Transfer) -> Result<(), Unmet> {
        if !BANKS.contains(&transfer.bank.as_str()) {
            return Err(format!("cash: {transfer:?} names no participant"));
        }
        match self.instructed.insert(uetr, transfer.clone()) {
            None => {
                if transfer.purpose == Purpose::Cover {
                    add(
                        self.new_shares.entry(transfer.session).or_default(),
                        &transfer.bank,
                        -transfer.amount,
                    );
                }
                self.waiting.push(transfer);
            }
            Some(earlier) if earlier == transfer => {}
            Some(earlier) => return Err(format!("cash: one UETR instructs {earlier:?} and {transfer:?}")),
        }
        Ok(())
    }

    /// Checks that the waiting pay-ins of each session and currency equal its pay-outs.
    pub(super) fn check_funded(&self) -> Result<(), Unmet> {
        let mut excesses = BTreeMap::<(u32, &str), i64>::new();
        for one in self.waiting.iter().filter(|one| one.purpose == Purpose::Settlement) {
            *excesses.entry((one.session, &one.currency)).or_default() += one.amount;
        }
        match excesses.into_iter().find(|(_, excess)| *excess != 0) {
            Some((place, excess)) => {
                Err(format!("cash: the pay-outs of {place:?} exceed its pay-ins by {excess}"))
            }
            None => Ok(()),
        }
    }

    /// The largest of some waiting pay-ins fails for good. Returns it.
    pub(in crate::sim) fn fail_largest(&mut self, is_meant: impl Fn(&Transfer) -> bool) -> Option<Transfer> {
        let pay_ins = self.waiting.iter().enumerate().filter(|(_, one)| one.amount < 0 && is_meant(one));
        let (at, _) = pay_ins.min_by_key(|(_, one)| one.amount)?;
        Some(self.waiting.remove(at))
    }

    /// What a bank has paid in for a session, with the pay-ins that it is about to make.
    pub(in crate::sim) fn paid_by(&self, failed: &Transfer) -> i64 {
        let all = self.executed.iter().chain(&self.waiting);
        all.filter(|one| one.amount < 0 && one.is_beside(failed)).map(|one| -one.amount).sum()
    }

    /// Records that a failed pay-in is covered, by the shares that were instructed since its session's last cover.
    pub(super) fn record_cover(&mut self, failed: &Transfer, seq: u64, begun_after: u64) {
        let shares = self.new_shares.remove(&failed.session).unwrap_or_default();
        self.waterfall.record_loss(Loss {
            session: failed.session,
            currency: failed.currency.clone(),
            defaulter: failed.bank.clone(),
            amount: -failed.amount,
            seq,
            begun_after,
            shares,
        });
    }

    /// Records a late payment, and compares its session's executed repayments with the waterfall.
    pub(super) fn check_repayment(&mut self, payment: LatePayment) -> Result<(), Unmet> {
        let session = payment.session;
        self.waterfall.record_late_payment(payment);
        let mut repaid = Amounts::new();
        for one in
            self.executed.iter().filter(|one| one.purpose == Purpose::Repayment && one.session == session)
        {
            add(&mut repaid, &one.bank, one.amount);
        }
        let due = self.waterfall.repaid_in(session);
        if repaid != due {
            return Err(format!("waterfall: session {session} has repaid {repaid:?} instead of {due:?}"));
        }
        Ok(())
    }

    /// Moves money from the house to a bank, or the other way if `amount` is below 0.
    pub(super) fn pay(&mut self, bank: &str, currency: &str, amount: i64) {
        for (holder, change) in [(bank, amount), (HOUSE, -amount)] {
            *self.cash.entry((holder.to_owned(), currency.to_owned())).or_default() += change;
        }
    }

    /// Transfers the difference between what a session's settlement has instructed for a bank and its position. Returns whether there is one.
    pub(in crate::sim) fn correct(
        &mut self,
        session: u32,
        bank: &str,
        currency: &str,
        position: i64,
    ) -> bool {
        let (bank, currency) = (bank.to_owned(), currency.to_owned());
        let mut difference =
            Transfer { purpose: Purpose::Settlement, session, currency, bank, amount: position };
        let settling = self.instructed.values().filter(|one| one.purpose == Purpose::Settlement);
        difference.amount -=
            settling.filter(|one| one.is_beside(&difference)).map(|one| one.amount).sum::<i64>();
        self.pay(&difference.bank, &difference.currency, difference.amount);
        let has_difference = difference.amount != 0;
        self.instructed.insert(format!("correction {}", self.instructed.len()), difference);
        has_difference
    }

    /// Executes everything that waits.
    pub(in crate::sim) fn execute(&mut self) -> Result<(), Unmet> {
        for transfer in std::mem::take(&mut self.waiting) {
            self.pay(&transfer.bank, &transfer.currency, transfer.amount);
            self.executed.push(transfer);
        }
        for repaid in self.executed.iter().filter(|one| one.purpose == Purpose::Repayment) {
            let of_defaults = self
                .executed
                .iter()
                .filter(|one| one.purpose != Purpose::Settlement && one.is_beside(repaid));
            let gain: i64 = of_defaults.map(|one| one.amount).sum();
            if gain > 0 {
                return Err(format!("repaid: with {repaid:?} the bank gets {gain} more than it gave"));
            }
        }
        Ok(())
    }

    fn cash_of(&self, holder: &str, currency: &str) -> i64 {
        self.cash.get(&(holder.to_owned(), currency.to_owned())).copied().unwrap_or(0)
    }

    /// Compares a bank's cash with `net`, which is what it is paid less what it pays, once every session is settled.
    pub(in crate::sim) fn check_bank(
        &self,
        bank: &str,
        currency: &str,
        net: i64,
        accounts: &[v1::Account],
    ) -> Result<(), Unmet> {
        // A bank still has what it owes, and lacks what it is owed.
        let open: i64 =
            [CLAIM, SHARE].iter().map(|kind| balance_of(accounts, &format!("{kind}{bank}"), currency)).sum();
        let cash = self.cash_of(bank, currency);
        if cash != net - open {
            return Err(format!(
                "cash: {bank} has {cash} {currency}; its payments come to {net}, and the ledger says that it is owed {open}"
            ));
        }
        Ok(())
    }

    /// Compares the cash with the accepted payments and with the ledger's accounts, once every session is settled.
    pub(super) fn check(
        &self,
        script: &Script,
        banks: &Banks,
        accounts: &[v1::Account],
    ) -> Result<(), Unmet> {
        for currency in script.currencies {
            let (cash, balance) =
                (|holder| self.cash_of(holder, currency), |name: &str| balance_of(accounts, name, currency));
            if cash(HOUSE) != balance(FUND) || cash(HOUSE) < 0 {
                return Err(format!(
                    "cash: the house has {} {currency}, and its fund shows {}",
                    cash(HOUSE),
                    balance(FUND)
                ));
            }
            let claims =
                BANKS.map(|bank| (format!("{CLAIM}{bank}"), -self.waterfall.debt_of(bank, currency)));
            for (account, due) in
                claims.into_iter().chain([(FUND.to_owned(), self.waterfall.fund_in(currency))])
            {
                let shown = balance(&account);
                if shown != due {
                    return Err(format!("waterfall: {account} shows {shown} {currency} instead of {due}"));
                }
            }
            for bank in BANKS {
                self.check_bank(bank, currency, banks.net_of(bank, currency), accounts)?;
                if let Some(account) =
                    script.accounts_of(bank).into_iter().find(|account| balance(account) != 0)
                {
                    return Err(format!(
                        "cash: all is settled, and {account} shows {} {currency}",
                        balance(&account)
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Transfer {
    /// Whether both are of one bank, session and currency.
    fn is_beside(&self, other: &Self) -> bool {
        (&self.bank, self.session, &self.currency) == (&other.bank, other.session, &other.currency)
    }
}
