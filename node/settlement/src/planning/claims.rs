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

use tercet_interbank::derived_id;
use tercet_proto::limits::MAX_ACCOUNT_BYTES;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;

use super::books::{Books, participant_of};
use super::deed::{Deed, Movement};
use super::record::payload;
use super::waterfall::Tier;
use crate::failure::Failure;
use crate::records::{CASH, CLAIM, DRAWN, SHARE};

pub fn claim_account(bank: &str) -> String {
    format!("{CLAIM}{bank}")
}

fn drawn_account(source: &str) -> String {
    let fits = DRAWN.len() + source.len() <= MAX_ACCOUNT_BYTES;
    format!("{DRAWN}{}", if fits { source.to_owned() } else { derived_id(&[source.as_bytes()]) })
}

/// Whether covers keep their own books in an account.
pub fn is_own(account: &str) -> bool {
    account == CASH || [CLAIM, SHARE, DRAWN].iter().any(|prefix| account.starts_with(prefix))
}

/// Who is told of postings to an account.
pub fn owner_of<'a>(books: &'a Books<'_>, account: &str) -> Option<&'a str> {
    let internal = || books.internal.get(account).map(participant_of).filter(|owner| *owner != books.house());
    books.banks.get(account).map(participant_of).or_else(internal).filter(|owner| !owner.is_empty())
}

/// A NOTE of today.
pub fn note(books: &Books<'_>, key: String) -> v1::Entry {
    v1::Entry {
        key,
        kind: Kind::Note.into(),
        business_date: books.journal.business_date.clone(),
        ..Default::default()
    }
}

/// The postings of a movement.
pub(super) fn postings_of(Movement { bank, part, raises }: Movement<'_>, currency: &str) -> Vec<v1::Posting> {
    let accounts = if part.tier == Tier::Share {
        vec![claim_account(bank), format!("{SHARE}{}", part.name)]
    } else {
        vec![claim_account(bank), CASH.to_owned(), part.name.clone(), drawn_account(&part.name)]
    };
    let sides = if raises { [Side::Debit, Side::Credit] } else { [Side::Credit, Side::Debit] };
    let posting = |(account, side): (String, Side)| v1::Posting {
        account,
        side: side.into(),
        amount: part.amount,
        currency: currency.to_owned(),
    };
    accounts.into_iter().zip(sides.into_iter().cycle()).map(posting).collect()
}

/// The request of a cover, a repayment or a reissue. It declares what is missing, freezes defaulters, and ends with the NOTE that has `key`.
pub fn entries(books: &Books<'_>, currency: &str, key: &str, deed: &Deed) -> Result<Vec<v1::Entry>, Failure> {
    let (defaulters, reference) = match deed {
        Deed::Cover(cover) => (&cover.shortfalls[..], None),
        Deed::Repay(repay) => (&[][..], Some(&repay.reference)),
        Deed::Reissue(_) => (&[][..], None),
        Deed::Retracted(_) | Deed::Corrected(_) => return Ok(Vec::new()),
    };
    let (mut needed, mut adjustments) = (BTreeMap::new(), Vec::new());
    for movement @ Movement { bank, part, .. } in deed.movements() {
        needed.insert(claim_account(bank), bank);
        if part.tier == Tier::Share {
            needed.insert(format!("{SHARE}{}", part.name), &part.name);
        } else {
            needed.insert(CASH.to_owned(), "");
            needed
                .insert(drawn_account(&part.name), books.internal.get(&part.name).map_or("", participant_of));
        }
        adjustments.push(v1::Entry {
            kind: Kind::Adjustment.into(),
            postings: postings_of(movement, currency),
            references: reference
                .map(|text| v1::References { end_to_end_id: text.clone(), ..Default::default() }),
            ..note(books, format!("{key}-part-{}", adjustments.len() + 1))
        });
    }
    let mut by_bank = BTreeMap::<_, Vec<&v1::AccountRule>>::new();
    for account in books.banks.values() {
        by_bank.entry(books.names.participant(participant_of(account))).or_default().extend(&account.rule);
    }
    let accounts = defaulters
        .iter()
        .filter_map(|defaulter| by_bank.remove(&*books.names.participant(&defaulter.bank)))
        .flatten();
    let freeze = |rule: &v1::AccountRule| v1::AccountRule {
        account: rule.account.clone(),
        status: Status::Frozen.into(),
        ..Default::default()
    };
    let mut rules: Vec<_> = accounts
        .filter(|rule| !matches!(rule.status(), Status::Frozen | Status::Closed))
        .map(freeze)
        .collect();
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
