//! Who covers a shortfall, and who gets late money. Pure.
//!
//! Invariants: the parts of a shortfall add up to it, and those of a repayment to the money; no source gives more than it holds, and nobody
//! gets back more than they gave; a bank's collateral serves only its own default.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// In the order in which they are drawn. Late money takes the opposite one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tier {
    Collateral,
    Fund,
    Share,
}

/// What one source or survivor gives, or gets back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub tier: Tier,
    /// The account, or the survivor.
    pub name: String,
    /// Of a fund with an account of its own at the central bank: its participant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeper: Option<String>,
    pub amount: i64,
}

/// What a bank has not paid in a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    pub bank: String,
    pub owed: i64,
    pub paid: i64,
    pub parts: Vec<Part>,
}

/// An account from which a shortfall may be taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub account: String,
    /// The bank whose collateral it is. None: it is a fund.
    pub pledged_by: Option<String>,
    pub keeper: Option<String>,
    pub holds: i64,
}

/// By participant. None is negative.
pub type Weights = BTreeMap<String, i64>;

impl Tier {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Collateral => "collateral",
            Self::Fund => "fund",
            Self::Share => "share",
        }
    }
}

impl Part {
    /// Whose account at the central bank moves. None: the clearing house holds the money.
    pub fn agent(&self) -> Option<&str> {
        if self.tier == Tier::Share { Some(&self.name) } else { self.keeper.as_deref() }
    }
}

impl Shortfall {
    pub const fn amount(&self) -> i64 {
        self.owed.saturating_sub(self.paid)
    }
}

/// Splits by largest remainders; among equal ones the earlier weight wins. All zero: nobody gets anything.
fn split(amount: i64, weights: &[i64]) -> Vec<i64> {
    let total = weights.iter().copied().map(i128::from).sum::<i128>().max(1);
    let exact = |at: usize| i128::from(amount) * i128::from(weights[at]);
    let mut parts: Vec<i64> =
        (0..weights.len()).map(|at| i64::try_from(exact(at) / total).unwrap_or(0)).collect();
    let mut order: Vec<usize> = (0..weights.len()).filter(|at| weights[*at] > 0).collect();
    order.sort_by_key(|at| Reverse(exact(*at) % total));
    let left = usize::try_from(amount - parts.iter().sum::<i64>()).unwrap_or(0);
    order.into_iter().take(left).for_each(|at| parts[at] += 1);
    parts
}

/// Takes a bank's shortfall from its collateral, then from the funds in their order, then from the survivors. The sources keep what is
/// left. Err: what nobody covers.
pub fn draw(bank: &str, mut left: i64, sources: &mut [Source], shares: &Weights) -> Result<Vec<Part>, i64> {
    let mut parts = Vec::new();
    for (tier, owner) in [(Tier::Collateral, Some(bank)), (Tier::Fund, None)] {
        for source in sources.iter_mut().filter(|source| source.pledged_by.as_deref() == owner) {
            let amount = left.min(source.holds);
            (left, source.holds) = (left - amount, source.holds - amount);
            parts.push(Part { tier, name: source.account.clone(), keeper: source.keeper.clone(), amount });
        }
    }
    for (name, amount) in shares.keys().zip(split(left, &shares.values().copied().collect::<Vec<_>>())) {
        left -= amount;
        parts.push(Part { tier: Tier::Share, name: name.clone(), keeper: None, amount });
    }
    parts.retain(|part| part.amount > 0);
    if left == 0 { Ok(parts) } else { Err(left) }
}

/// Gives late money to the survivors by what they are owed, then to the sources from the last to the first. None: it is too much.
pub fn give_back(mut left: i64, outstanding: &[Part]) -> Option<Vec<Part>> {
    let (shares, sources): (Vec<&Part>, Vec<&Part>) =
        outstanding.iter().partition(|part| part.tier == Tier::Share);
    let owed: Vec<i64> = shares.iter().map(|part| part.amount).collect();
    let to_survivors = left.min(owed.iter().copied().fold(0, i64::saturating_add));
    left -= to_survivors;
    let back = |(part, amount): (&Part, i64)| Part { amount, ..part.clone() };
    let mut parts: Vec<Part> = shares.into_iter().zip(split(to_survivors, &owed)).map(back).collect();
    for source in sources.into_iter().rev() {
        let amount = left.min(source.amount);
        left -= amount;
        parts.push(back((source, amount)));
    }
    parts.retain(|part| part.amount > 0);
    (left == 0).then_some(parts)
}

/// The two debtors that would need most beyond their own collateral: each with its debt and that collateral.
pub fn two_largest(
    debts: impl Iterator<Item = (String, i128)>,
    sources: &[Source],
) -> Vec<(String, i128, i128)> {
    let with_collateral = |(bank, debt): (String, i128)| {
        let own = sources.iter().filter(|source| source.pledged_by.as_ref() == Some(&bank));
        let collateral = own.map(|source| i128::from(source.holds)).sum();
        (bank, debt, collateral)
    };
    let mut all: Vec<_> = debts.map(with_collateral).collect();
    all.sort_by_key(|(_, debt, collateral)| Reverse(debt - collateral));
    all.truncate(2);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources() -> Vec<Source> {
        let source = |(account, bank, holds): (&str, Option<&str>, i64)| Source {
            account: account.into(),
            pledged_by: bank.map(Into::into),
            keeper: None,
            holds,
        };
        [("fund", None, 50), ("of-B", Some("B"), 900), ("of-A", Some("A"), 20), ("reserve", None, 5)]
            .map(source)
            .into()
    }

    fn told(parts: &[Part]) -> String {
        parts.iter().map(|part| format!("{} {}", part.name, part.amount)).collect::<Vec<_>>().join(", ")
    }

    fn shares() -> Weights {
        [("C", 1), ("D", 1), ("E", 0), ("F", 1)].map(|(bank, weight)| (bank.into(), weight)).into()
    }

    #[test]
    fn a_shortfall_takes_own_collateral_then_funds_then_shares() {
        for (amount, parts) in [
            (20, "of-A 20"),
            (72, "of-A 20, fund 50, reserve 2"),
            (76, "of-A 20, fund 50, reserve 5, C 1"),
            (176, "of-A 20, fund 50, reserve 5, C 34, D 34, F 33"),
        ] {
            assert_eq!(told(&draw("A", amount, &mut sources(), &shares()).unwrap()), parts);
        }
        assert_eq!(draw("A", 80, &mut sources(), &Weights::new()), Err(5));
        assert_eq!(draw("A", 80, &mut sources(), &[("E".into(), 0)].into()), Err(5));
        let mut left = sources();
        draw("A", 60, &mut left, &shares()).unwrap();
        assert_eq!(told(&draw("G", 16, &mut left, &shares()).unwrap()), "fund 10, reserve 5, C 1");
    }

    #[test]
    fn the_largest_remainders_get_the_last_units() {
        assert_eq!(split(10, &[1, 2, 4]), [1, 3, 6]);
        assert_eq!(split(200, &[2, 1]), [133, 67]);
        assert_eq!(split(i64::MAX, &[i64::MAX, i64::MAX]), [i64::MAX / 2 + 1, i64::MAX / 2]);
    }

    #[test]
    fn late_money_in_any_instalments_returns_exactly_what_was_given() {
        let given = draw("A", 176, &mut sources(), &shares()).unwrap();
        assert_eq!(told(&give_back(110, &given).unwrap()), "C 34, D 34, F 33, reserve 5, fund 4");
        assert_eq!(give_back(177, &given), None);
        for instalment in [1, 2, 7, 100, 176] {
            let (mut owed, mut left) = (given.clone(), 176);
            while left > 0 {
                let amount = left.min(instalment);
                for back in give_back(amount, &owed).unwrap() {
                    owed.iter_mut().find(|part| part.name == back.name).unwrap().amount -= back.amount;
                }
                left -= amount;
            }
            assert!(owed.iter().all(|part| part.amount == 0), "{instalment}: {owed:?}");
        }
    }

    #[test]
    fn the_largest_debtors_are_those_with_most_beyond_their_collateral() {
        let debts = [("A", 100), ("B", 910), ("C", 11)].map(|(bank, debt)| (bank.to_owned(), debt));
        assert_eq!(two_largest(debts.into_iter(), &sources()), [("A".into(), 100, 20), ("C".into(), 11, 0)]);
    }
}
