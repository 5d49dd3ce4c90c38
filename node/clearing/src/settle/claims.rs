//! The accounts and entries of a cover and of a repayment.
//!
//! | a cover by | debits | credits |
//! |---|---|---|
//! | a survivor | `claim:DEFAULTER` | `share:SURVIVOR` |
//! | collateral or a fund | `claim:DEFAULTER`, and that account | `cover:cash`, and `drawn:ACCOUNT` |
//!
//! A repayment has the opposite sides.
//!
//! Invariants: all these accounts are INTERNAL, so nothing counts in a position; a claim's debit balance is what its bank still owes.

use std::collections::BTreeMap;

use tercet_iso20022::write::derived_id;
use tercet_proto::limits::MAX_ACCOUNT_BYTES;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;

use super::books::{Books, balance_of, participant_of};
use super::record::{Deed, Step, numbered, payload};
use super::waterfall::{Part, Tier};
use crate::amounts::minor_units;
use crate::failure::Failure;
use crate::records::{CASH, CLAIM, DRAWN, SHARE};

pub(super) fn claim_account(bank: &str) -> String {
    format!("{CLAIM}{bank}")
}

fn drawn_account(source: &str) -> String {
    let fits = DRAWN.len() + source.len() <= MAX_ACCOUNT_BYTES;
    format!("{DRAWN}{}", if fits { source.to_owned() } else { derived_id(&[source.as_bytes()]) })
}

/// Whether covers keep their own books in an account.
pub(super) fn is_own(account: &str) -> bool {
    account == CASH || [CLAIM, SHARE, DRAWN].iter().any(|prefix| account.starts_with(prefix))
}

/// Who is told of postings to an account.
pub(super) fn owner_of<'a>(books: &'a Books<'_>, account: &str) -> Option<&'a str> {
    let internal = || books.internal.get(account).map(participant_of).filter(|owner| *owner != books.house());
    books.banks.get(account).map(participant_of).or_else(internal).filter(|owner| !owner.is_empty())
}

/// What was covered for a bank and is not repaid, in all sessions: an amount and its currency for each.
pub(super) fn covered_debts<'a>(books: &'a Books<'_>, bank: &str) -> Result<Vec<(i128, &'a str)>, Failure> {
    let Some(claim) = books.internal.get(&claim_account(bank)) else { return Ok(Vec::new()) };
    let mut debts = Vec::new();
    for currency in books.journal.currencies.iter().map(|currency| currency.code.as_str()) {
        let balance = balance_of(claim, currency).map_or(Ok(0), |row| minor_units(&row.balance))?;
        debts.extend((balance < 0).then_some((-balance, currency)));
    }
    Ok(debts)
}

/// The ADJUSTMENT entries of a step.
pub(super) async fn postings_of(books: &Books<'_>, step: &Step) -> Result<Vec<v1::StoredEntry>, Failure> {
    numbered(books.client, &books.journal.name, &format!("{}-part", step.key())).await
}

/// A NOTE of today.
pub(super) fn note(books: &Books<'_>, key: String) -> v1::Entry {
    v1::Entry {
        key,
        kind: Kind::Note.into(),
        business_date: books.journal.business_date.clone(),
        ..Default::default()
    }
}

/// The request of a cover or a repayment. It declares what is missing, freezes defaulters, and ends with the NOTE that has `key`.
pub(super) fn entries(
    books: &Books<'_>,
    currency: &str,
    key: &str,
    deed: &Deed,
) -> Result<Vec<v1::Entry>, Failure> {
    let (owed, sides, reference): (Vec<(&str, &[Part])>, _, _) = match deed {
        Deed::Cover(cover) => (
            cover.shortfalls.iter().map(|one| (one.bank.as_str(), one.parts.as_slice())).collect(),
            [Side::Debit, Side::Credit],
            None,
        ),
        Deed::Repay(repay) => {
            (vec![(&repay.bank, &repay.parts)], [Side::Credit, Side::Debit], Some(&repay.reference))
        }
        Deed::Retracted(_) | Deed::Corrected(_) => return Ok(Vec::new()),
    };
    let (mut needed, mut rules, mut adjustments) = (BTreeMap::new(), Vec::new(), Vec::new());
    for (bank, parts) in owed {
        let claim = claim_account(bank);
        needed.insert(claim.clone(), bank);
        for part in parts {
            let pairs = if part.tier == Tier::Share {
                needed.insert(format!("{SHARE}{}", part.name), &part.name);
                vec![[claim.clone(), format!("{SHARE}{}", part.name)]]
            } else {
                needed.insert(CASH.to_owned(), "");
                needed.insert(
                    drawn_account(&part.name),
                    books.internal.get(&part.name).map_or("", participant_of),
                );
                vec![[claim.clone(), CASH.to_owned()], [part.name.clone(), drawn_account(&part.name)]]
            };
            let posting = |(account, side): (String, Side)| v1::Posting {
                account,
                side: side.into(),
                amount: part.amount,
                currency: currency.to_owned(),
            };
            adjustments.push(v1::Entry {
                kind: Kind::Adjustment.into(),
                postings: pairs
                    .into_iter()
                    .flat_map(|pair| pair.into_iter().zip(sides))
                    .map(posting)
                    .collect(),
                references: reference
                    .map(|text| v1::References { end_to_end_id: text.clone(), ..Default::default() }),
                ..note(books, format!("{key}-part-{}", adjustments.len() + 1))
            });
        }
        let open = books.accounts_of(bank).filter_map(|account| account.rule.as_ref());
        for rule in open
            .filter(|rule| reference.is_none() && !matches!(rule.status(), Status::Frozen | Status::Closed))
        {
            rules.push(v1::AccountRule {
                account: rule.account.clone(),
                status: Status::Frozen.into(),
                ..Default::default()
            });
        }
    }
    for (account, owner) in needed.into_iter().filter(|(account, _)| !books.internal.contains_key(account)) {
        rules.push(v1::AccountRule {
            account,
            participant: owner.to_owned(),
            role: Role::Internal.into(),
            ..Default::default()
        });
    }
    let declare = |(at, rule): (usize, v1::AccountRule)| v1::Entry {
        kind: Kind::Account.into(),
        body: Some(Body::Account(Box::new(rule))),
        ..note(books, format!("{key}-account-{}", at + 1))
    };
    let last = v1::Entry { payload: payload(deed)?, ..note(books, key.to_owned()) };
    Ok(rules.into_iter().enumerate().map(declare).chain(adjustments).chain([last]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_with_any_name_has_an_account_for_what_is_drawn() {
        assert_eq!(drawn_account(&"f".repeat(58)), format!("drawn:{}", "f".repeat(58)));
        assert!(drawn_account(&"f".repeat(59)).len() <= MAX_ACCOUNT_BYTES);
    }
}
