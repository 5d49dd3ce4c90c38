//! Who should bear each loss, and who should get each late payment, by the rules of `docs/clearing/settlement.md#when-a-bank-does-not-pay`. Pure, and naive on purpose:
//! it shares no code with `tercet-clearing`, and computes every answer from the first cover on.
//!
//! It relies on the script: there is one fund and no collateral, a session has defaults in one currency, all covers come before the first
//! late payment, and only a session's newest late payment is corrected.

use std::collections::BTreeMap;

use crate::sim::cluster::Unmet;

/// Amounts by bank. None is zero.
pub(super) type Amounts = BTreeMap<String, i64>;

/// A pay-in that has failed, with the cover that the house has booked for it.
#[derive(Debug, Clone)]
pub(super) struct Loss {
    pub(super) session: u32,
    pub(super) currency: String,
    pub(super) defaulter: String,
    pub(super) amount: i64,
    /// The seq of the cover.
    pub(super) seq: u64,
    /// The highest seq of the covers that had ended when this one began.
    pub(super) begun_after: u64,
    /// What the survivors were instructed to pay in.
    pub(super) shares: Amounts,
}

/// A late payment, as an operator has typed it.
#[derive(Debug)]
pub(super) struct LatePayment {
    pub(super) session: u32,
    pub(super) defaulter: String,
    pub(super) amount: i64,
    pub(super) reference: String,
}

/// What is still owed of a loss.
struct Debt<'a> {
    loss: &'a Loss,
    to_fund: i64,
    to_survivors: Amounts,
}

impl Debt<'_> {
    fn total(&self) -> i64 {
        self.to_fund + self.to_survivors.values().sum::<i64>()
    }
}

/// The state after all late payments.
struct Outcome<'a> {
    debts: Vec<Debt<'a>>,
    /// What the survivors have got back, by session.
    repaid: BTreeMap<u32, Amounts>,
}

impl Outcome<'_> {
    /// Lowers a bank's debt in a session by up to `amount`. Returns the rest of the amount.
    fn pay_off(&mut self, session: u32, bank: &str, amount: i64) -> i64 {
        let own =
            self.debts.iter_mut().find(|debt| debt.loss.session == session && debt.loss.defaulter == bank);
        let Some(debt) = own else { return amount };
        let for_survivors = amount.min(debt.to_survivors.values().sum());
        let for_fund = (amount - for_survivors).min(debt.to_fund);
        let parts = apportion(for_survivors, &debt.to_survivors);
        debt.to_fund -= for_fund;
        for (survivor, part) in &parts {
            add(&mut debt.to_survivors, survivor, -part);
        }
        for (survivor, part) in parts {
            let after_set_off = self.pay_off(session, &survivor, part);
            add(self.repaid.entry(session).or_default(), &survivor, after_set_off);
        }
        amount - for_survivors - for_fund
    }
}

#[derive(Default)]
pub(super) struct Waterfall {
    /// What the fund holds at first, in each currency.
    fund: i64,
    weights: Amounts,
    /// Sorted by seq.
    losses: Vec<Loss>,
    late_payments: Vec<LatePayment>,
}

pub(super) fn add(amounts: &mut Amounts, bank: &str, amount: i64) {
    *amounts.entry(bank.to_owned()).or_default() += amount;
    amounts.retain(|_, sum| *sum != 0);
}

/// Divides by the largest remainder method. Among equal remainders, the first name wins.
fn apportion(amount: i64, weights: &Amounts) -> Amounts {
    let total: i64 = weights.values().sum();
    let mut parts = Amounts::new();
    let mut remainders = Vec::new();
    for (bank, weight) in weights {
        add(&mut parts, bank, amount * weight / total);
        remainders.push((-(amount * weight % total), bank));
    }
    remainders.sort_unstable();
    for (_, bank) in remainders {
        if parts.values().sum::<i64>() < amount {
            add(&mut parts, bank, 1);
        }
    }
    parts
}

impl Waterfall {
    pub(super) fn new(fund: i64, weights: Amounts) -> Self {
        Self { fund, weights, ..Self::default() }
    }

    /// The seq of the newest cover, or 0.
    pub(super) fn last_seq(&self) -> u64 {
        self.losses.last().map_or(0, |loss| loss.seq)
    }

    pub(super) fn record_loss(&mut self, loss: Loss) {
        self.losses.push(loss);
        self.losses.sort_by_key(|loss| loss.seq);
    }

    /// Records a late payment, or its correction. A reference repays only the session for which it was quoted first.
    pub(super) fn record_late_payment(&mut self, payment: LatePayment) {
        match self.late_payments.iter_mut().find(|known| known.reference == payment.reference) {
            Some(known) if known.session == payment.session => *known = payment,
            Some(_) => {}
            None => self.late_payments.push(payment),
        }
    }

    /// What the fund gives for a loss: all that the earlier losses have left, if that is needed.
    fn drawn_for(&self, loss: &Loss) -> i64 {
        let earlier =
            self.losses.iter().filter(|other| other.seq < loss.seq && other.currency == loss.currency);
        (self.fund - earlier.map(|other| other.amount).sum::<i64>()).clamp(0, loss.amount)
    }

    /// The survivors' shares of a loss, if the defaulters of `earlier` take none.
    fn shares_of(&self, loss: &Loss, earlier: &[Loss]) -> Amounts {
        let mut survivors = self.weights.clone();
        survivors.retain(|bank, _| {
            *bank != loss.defaulter && earlier.iter().all(|other| other.defaulter != *bank)
        });
        apportion(loss.amount - self.drawn_for(loss), &survivors)
    }

    /// Checks the shares of every cover, once all have ended.
    pub(super) fn check_shares(&self) -> Result<(), Unmet> {
        for (at, loss) in self.losses.iter().enumerate() {
            let earlier = &self.losses[..at];
            // A cover may miss a default that is booked while it runs. That bank must still get no share.
            let ended = earlier.partition_point(|other| other.seq <= loss.begun_after);
            let is_explained = (ended..=at).any(|seen| self.shares_of(loss, &earlier[..seen]) == loss.shares);
            let charges_defaulter = earlier.iter().any(|other| loss.shares.contains_key(&other.defaulter));
            if !is_explained || charges_defaulter {
                return Err(format!(
                    "waterfall: {loss:?} should have the shares {:?}",
                    self.shares_of(loss, earlier)
                ));
            }
        }
        Ok(())
    }

    /// The number of covers whose shares leave out a defaulter of another session.
    pub(super) fn covers_sparing_a_defaulter(&self) -> usize {
        let spares = |loss: &&Loss| {
            let own: Vec<Loss> = self
                .losses
                .iter()
                .filter(|other| other.session == loss.session && other.seq < loss.seq)
                .cloned()
                .collect();
            self.shares_of(loss, &own) != loss.shares
        };
        self.losses.iter().filter(spares).count()
    }

    fn outcome(&self) -> Outcome<'_> {
        let debts = self.losses.iter().map(|loss| Debt {
            loss,
            to_fund: self.drawn_for(loss),
            to_survivors: loss.shares.clone(),
        });
        let mut outcome = Outcome { debts: debts.collect(), repaid: BTreeMap::new() };
        for payment in &self.late_payments {
            outcome.pay_off(payment.session, &payment.defaulter, payment.amount);
        }
        outcome
    }

    /// What each survivor of a session should have got back by now.
    pub(super) fn repaid_in(&self, session: u32) -> Amounts {
        self.outcome().repaid.remove(&session).unwrap_or_default()
    }

    /// What a bank should still owe, over all sessions.
    pub(super) fn debt_of(&self, bank: &str, currency: &str) -> i64 {
        let debts = self.outcome().debts;
        debts
            .iter()
            .filter(|debt| debt.loss.defaulter == bank && debt.loss.currency == currency)
            .map(Debt::total)
            .sum()
    }

    /// What the fund should hold.
    pub(super) fn fund_in(&self, currency: &str) -> i64 {
        let debts = self.outcome().debts;
        self.fund
            - debts.iter().filter(|debt| debt.loss.currency == currency).map(|debt| debt.to_fund).sum::<i64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amounts(pairs: &[(&str, i64)]) -> Amounts {
        pairs.iter().map(|&(bank, amount)| (bank.to_owned(), amount)).collect()
    }

    fn loss(seq: u64, defaulter: &str, amount: i64, shares: &[(&str, i64)]) -> Loss {
        Loss {
            session: 1,
            currency: "CNY".into(),
            defaulter: defaulter.into(),
            amount,
            seq,
            begun_after: seq - 1,
            shares: amounts(shares),
        }
    }

    fn late(session: u32, amount: i64) -> LatePayment {
        LatePayment { session, defaulter: "A".into(), amount, reference: "RTGS-4790".into() }
    }

    fn after_default_of_a() -> Waterfall {
        let mut waterfall = Waterfall::new(0, amounts(&[("A", 1), ("B", 1), ("C", 1)]));
        waterfall.record_loss(loss(1, "A", 100, &[("B", 50), ("C", 50)]));
        waterfall
    }

    #[test]
    fn it_finds_the_figures_of_the_manual() {
        let mut waterfall = Waterfall::new(30_000, amounts(&[("A", 3), ("B", 2), ("C", 1)]));
        waterfall.record_loss(loss(1, "A", 50_000, &[("B", 13_333), ("C", 6_667)]));
        assert_eq!(waterfall.check_shares(), Ok(()));
        waterfall.record_late_payment(late(1, 25_000));
        assert_eq!(waterfall.repaid_in(1), amounts(&[("B", 13_333), ("C", 6_667)]));
        assert_eq!(waterfall.fund_in("CNY"), 5_000);
        waterfall.record_late_payment(late(1, 2_500));
        assert_eq!(waterfall.repaid_in(1), amounts(&[("B", 1_667), ("C", 833)]));
        assert_eq!(waterfall.fund_in("CNY"), 0);
    }

    #[test]
    fn an_unpaid_share_is_set_off_and_a_payment_repays_one_session() {
        let mut waterfall = after_default_of_a();
        waterfall.record_loss(loss(2, "B", 50, &[("C", 50)]));
        waterfall.record_loss(Loss { session: 2, ..loss(3, "A", 300, &[("C", 300)]) });
        waterfall.record_late_payment(late(1, 100));
        waterfall.record_late_payment(late(2, 100));
        assert_eq!(waterfall.repaid_in(1), amounts(&[("C", 100)]));
        assert_eq!(waterfall.repaid_in(2), Amounts::new());
        assert_eq!(["A", "B"].map(|bank| waterfall.debt_of(bank, "CNY")), [300, 0]);
    }

    #[test]
    fn a_defaulter_gets_no_share_even_from_a_concurrent_cover() {
        for begun_after in [0, 1] {
            for (shares, is_allowed) in [(&[("A", 6), ("C", 5)][..], false), (&[("C", 11)], true)] {
                let mut waterfall = after_default_of_a();
                waterfall.record_loss(Loss { session: 2, begun_after, ..loss(2, "B", 11, shares) });
                assert_eq!(waterfall.check_shares().is_ok(), is_allowed, "{shares:?} {begun_after}");
            }
        }
    }
}
