//! What can cover a default: the accounts of `--from`, and how far they reach.
//!
//! Invariant: a name that is not understood refuses the command; it never just leaves somebody out.

use tercet_proto::limits::NO_FLOOR;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;
use tercet_settlement::planning::books::{Books, balance_of, participant_of, refused, stated_floor};
use tercet_settlement::planning::claims::is_own;
use tercet_settlement::planning::waterfall::{Source, two_largest};

use crate::amounts::minor_units;
use crate::failure::Failure;

/// An account of a bank is its collateral. Any other is a fund; its participant, unless that is the clearing house, keeps the money.
pub(super) fn sources(books: &Books<'_>, currency: &str, names: &[String]) -> Result<Vec<Source>, Failure> {
    let mut sources: Vec<Source> = Vec::new();
    for name in names {
        let Some(account) = books.internal.get(name).filter(|_| !is_own(name)) else {
            let why =
                format!("--from: {} is no INTERNAL account that holds collateral or a fund", quote(name));
            return Err(refused(Reason::AccountUnknown, why));
        };
        if sources.iter().any(|source| source.account == *name) {
            return Err(Failure::input(format!("--from names {} twice", quote(name))));
        }
        let holds = balance_in(books, name, currency)? - i128::from(floor_of(books, name, currency));
        let owner = books.participant_named(participant_of(account));
        let owner = Some(owner.as_str()).filter(|owner| !owner.is_empty());
        let is_bank = owner.is_some_and(|owner| books.accounts_of(owner).next().is_some());
        sources.push(Source {
            account: name.clone(),
            pledged_by: owner.filter(|_| is_bank).map(str::to_owned),
            keeper: owner
                .filter(|owner| !is_bank && !books.is_same_bank(owner, books.house()))
                .map(str::to_owned),
            holds: i64::try_from(holds.max(0)).unwrap_or(i64::MAX),
        });
    }
    Ok(sources)
}

/// The balance that a source has to keep. An unlimited one gives only what it holds.
pub(super) fn floor_of(books: &Books<'_>, source: &str, currency: &str) -> i64 {
    let floor = books.internal.get(source).and_then(|account| stated_floor(account, currency));
    floor.filter(|floor| *floor != NO_FLOOR).unwrap_or(0)
}

/// What a source holds, without held debits.
pub(super) fn balance_in(books: &Books<'_>, source: &str, currency: &str) -> Result<i128, Failure> {
    let row = books.internal.get(source).and_then(|account| balance_of(account, currency));
    row.map_or(Ok(0), |row| Ok(minor_units(&row.balance)? - minor_units(&row.held_debits)?))
}

/// A bank that has to pay in. Amounts are in minor units.
#[derive(Debug)]
pub struct Debtor {
    pub participant: String,
    pub owes: i128,
    pub collateral: i128,
}

/// Whether the sources would cover the session's two largest debtors without any share.
#[derive(Debug)]
pub struct LargestDebtors {
    pub debtors: Vec<Debtor>,
    /// What they owe beyond their collateral.
    pub needed: i128,
    /// What the funds hold.
    pub fund: i128,
}

impl LargestDebtors {
    /// What the funds lack.
    #[must_use]
    pub fn short_by(&self) -> i128 {
        (self.needed - self.fund).max(0)
    }
}

pub(super) fn cover_two(
    books: &Books<'_>,
    currency: &str,
    sources: &[Source],
) -> Result<LargestDebtors, Failure> {
    let debts = books
        .by_participant(currency)?
        .into_iter()
        .filter(|(_, net)| *net < 0)
        .map(|(bank, net)| (bank, -net));
    let debtor = |(participant, owes, collateral)| Debtor { participant, owes, collateral };
    let debtors: Vec<Debtor> = two_largest(debts, sources).into_iter().map(debtor).collect();
    let funds = sources.iter().filter(|source| source.pledged_by.is_none());
    Ok(LargestDebtors {
        needed: debtors.iter().map(|one| (one.owes - one.collateral).max(0)).sum(),
        fund: funds.map(|source| i128::from(source.holds)).sum(),
        debtors,
    })
}
