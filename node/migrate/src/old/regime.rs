//! The budget for class `geo` without the remote site, as commit 0160162 applied it.
//!
//! It differs from today's in two ways that decide which appends are in a journal: its seconds are counted by the recorded times, and
//! the first append that would exceed it ends it for smaller ones, too.

use std::collections::VecDeque;

use tercet_ledger::ledger::Command;
use tercet_ledger::placement::{Budget, Cost};

const MICROS: i64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Regime {
    degraded: Option<Degraded>,
    /// Appends of class `geo` above the watermark, with their log indexes.
    waiting: VecDeque<(u64, Cost)>,
}

#[derive(Debug)]
struct Degraded {
    since_index: u64,
    since_us: i64,
    budget: Budget,
    spent: Cost,
    is_exhausted: bool,
}

impl Regime {
    pub(super) fn on_watermark(&mut self, geo_watermark: u64) {
        while self.waiting.front().is_some_and(|(index, _)| *index <= geo_watermark) {
            self.waiting.pop_front();
        }
    }

    /// Charges the new entries of an append of class `geo` that nothing else refuses. False: it was refused.
    pub(super) fn try_charge(&mut self, log_index: u64, now_us: i64, cost: Cost) -> bool {
        if let Some(degraded) = &mut self.degraded {
            let mut spent = degraded.spent.clone();
            spent.add(&cost);
            let seconds = u64::try_from(now_us.saturating_sub(degraded.since_us) / MICROS).unwrap_or(0);
            degraded.is_exhausted |= is_exceeded(&degraded.budget, &spent, seconds);
            if degraded.is_exhausted {
                return false;
            }
            degraded.spent = spent;
        }
        self.waiting.push_back((log_index, cost));
        true
    }

    /// Applies a regime record. False: it has no effect, because the regime is so already, or because what waits exceeds its budget.
    pub(super) fn on_record(&mut self, log_index: u64, now_us: i64, degraded: Option<Budget>) -> bool {
        let Some(budget) = degraded else { return self.degraded.take().is_some() };
        let mut spent = Cost::default();
        self.waiting.iter().for_each(|(_, cost)| spent.add(cost));
        if self.degraded.is_some() || is_exceeded(&budget, &spent, 0) {
            return false;
        }
        self.degraded =
            Some(Degraded { since_index: log_index, since_us: now_us, budget, spent, is_exhausted: false });
        true
    }

    /// Today's command that states how much of the budget's time has passed. None: the regime is not degraded.
    pub(super) fn time_spent(&self, now_us: i64) -> Option<Command> {
        let Degraded { since_index, since_us, .. } = *self.degraded.as_ref()?;
        let elapsed_ms = u64::try_from(now_us.saturating_sub(since_us) / 1_000).unwrap_or(0);
        Some(Command::DegradedFor { since_index, elapsed_ms })
    }
}

fn is_exceeded(budget: &Budget, spent: &Cost, seconds: u64) -> bool {
    let is_over = |(currency, most)| spent.amounts.get(currency).is_some_and(|sum| sum > most);
    spent.entries > budget.entries || seconds >= budget.seconds || budget.amounts.iter().any(is_over)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cost(entries: u64, amount: u128) -> Cost {
        Cost { entries, amounts: [(*b"CZK", amount)].into() }
    }

    fn budget() -> Option<Budget> {
        Some(Budget { entries: 5, seconds: 10, amounts: [(*b"CZK", 100)].into() })
    }

    #[test]
    fn the_first_append_beyond_the_budget_ends_it_until_the_site_is_back() {
        let beyond = [(0, cost(3, 1)), (0, cost(1, 98)), (10 * MICROS, cost(1, 1))];
        for (now_us, cost_beyond) in beyond {
            let mut regime = Regime::default();
            assert!(regime.try_charge(1, 0, cost(9, 900)) && regime.try_charge(2, 0, cost(2, 2)));
            regime.on_watermark(1);
            assert!(regime.on_record(3, 0, budget()));
            assert!(regime.try_charge(4, 10 * MICROS - 1, cost(1, 1)));
            assert!(!regime.try_charge(5, now_us, cost_beyond));
            assert!(!regime.on_record(6, 0, budget()));
            assert_eq!(
                regime.time_spent(2 * MICROS),
                Some(Command::DegradedFor { since_index: 3, elapsed_ms: 2_000 })
            );
            assert!(!regime.try_charge(7, 0, cost(1, 1)), "though it would fit");
            assert!(regime.on_record(8, 0, None) && regime.time_spent(0).is_none());
            assert!(regime.try_charge(9, 0, cost(9, 900)));
        }
    }

    #[test]
    fn a_record_whose_budget_is_exceeded_already_changes_nothing() {
        let mut regime = Regime::default();
        assert!(regime.try_charge(1, 0, cost(6, 1)));
        assert!(!regime.on_record(2, 0, budget()));
        assert!(regime.try_charge(3, 0, cost(6, 1)));
    }
}
