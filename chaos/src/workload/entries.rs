//! The clients' entries: balanced, of every kind, on accounts that many clients share.
//!
//! Invariants: every entry is valid; some break the journal's rules (a limit, a date that has ended, a payment that was reversed before), and
//! the checker knows which.

use rand::RngExt;
use rand::seq::IndexedRandom;
use tercet_proto::canonical::EntryHasher;
use tercet_proto::limits::{NO_CEILING, NO_FLOOR};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AccountRule, LateRule, Limit, Link};

use super::common::Common;
use super::dates::business_date;
use crate::history::{Hash32, Sent};

/// The journal's currencies and their digits.
const CURRENCIES: [(&str, u32); 2] = [("CNY", 2), ("JPY", 0)];

const ACCOUNTS: [&str; 14] = [
    "SENDER",
    "clearing",
    "招商银行",
    "中国银行",
    "AB",
    "CD",
    "EF",
    "GH",
    "KL",
    "MN",
    "suspense",
    "费用",
    "wallet-1",
    "钱包",
];
/// The first accounts are positions, each of its own participant.
const POSITIONS: usize = 8;
/// The accounts from this one on are wallets. They are declared while the clients work.
const WALLETS: usize = 12;
const LARGEST_AMOUNT: i64 = 1_000_000_000;
/// How far limits lie from zero at most: some payments reach them.
const LARGEST_LIMIT: i64 = 6 * LARGEST_AMOUNT;

/// The request that makes a journal for clients of the workload. Its late payments roll, and it has no account yet.
#[must_use]
pub fn journal(name: &str, class: v1::DurabilityClass) -> v1::CreateJournalRequest {
    let currencies =
        CURRENCIES.map(|(code, digits)| v1::Currency { code: code.to_owned(), digits: Some(digits) });
    v1::CreateJournalRequest {
        name: name.to_owned(),
        currencies: currencies.to_vec(),
        default_class: class.into(),
        business_date: business_date(0),
        late: LateRule::Roll.into(),
        ..Default::default()
    }
}

fn declaration(at: usize) -> AccountRule {
    let role = match at {
        ..POSITIONS => Role::Position,
        WALLETS.. => Role::Customer,
        _ if at.is_multiple_of(2) => Role::Transit,
        _ => Role::Internal,
    };
    AccountRule {
        account: ACCOUNTS[at].to_owned(),
        participant: if role == Role::Position { format!("BANK{at}") } else { String::new() },
        role: role.into(),
        ..AccountRule::default()
    }
}

/// The entries that declare all accounts but the wallets. The last position and the last INTERNAL account keep the floors of their roles.
pub(super) fn opening() -> Vec<v1::Entry> {
    let unlimited =
        CURRENCIES.map(|(code, _)| Limit { currency: code.to_owned(), floor: Some(NO_FLOOR), ceiling: None });
    let declare = |at: usize| {
        let mut rule = declaration(at);
        if rule.role() != Role::Transit && ![POSITIONS - 1, WALLETS - 1].contains(&at) {
            rule.limits = unlimited.to_vec();
        }
        v1::Entry {
            key: format!("{}{at}", super::OPENING),
            kind: Kind::Account.into(),
            business_date: business_date(0),
            body: Some(Body::Account(Box::new(rule))),
            ..Default::default()
        }
    };
    (0..WALLETS).map(declare).collect()
}

/// A valid entry under this key.
pub(super) fn entry(
    key: String,
    payload_bytes: usize,
    common: &Common,
    random: &mut impl RngExt,
) -> v1::Entry {
    let references = random
        .random_ratio(1, 4)
        .then(|| v1::References { end_to_end_id: format!("E2E/{key}"), ..v1::References::default() });
    let mut payload = vec![0; payload_bytes];
    random.fill(payload.as_mut_slice());
    // A few entries are late, and one in a hundred is early.
    let cuts = match random.random_range(0..100) {
        0 => common.cuts() + 1,
        1..10 => common.cuts().saturating_sub(1),
        _ => common.cuts(),
    };
    let mut entry = v1::Entry {
        key,
        business_date: business_date(cuts),
        references,
        payload: payload.into(),
        ..Default::default()
    };
    let kind = match random.random_range(0..40) {
        0 | 1 => Kind::Note,
        2..6 => Kind::Adjustment,
        6 | 7 => Kind::Hold,
        8 => Kind::Account,
        9..12 if is_about(&mut entry, Relation::Posts, common, random) => Kind::Post,
        12 if is_about(&mut entry, Relation::Voids, common, random) => Kind::Void,
        13 | 14 if is_about(&mut entry, Relation::Reverses, common, random) => Kind::Reversal,
        15 | 16 if is_about(&mut entry, Relation::Returns, common, random) => Kind::Reversal,
        _ => Kind::Payment,
    };
    entry.kind = kind.into();
    match kind {
        Kind::Account => entry.body = Some(Body::Account(Box::new(rule(common, random)))),
        Kind::Hold => {
            transfer(&mut entry.postings, common, random);
            entry.expires_on = match random.random_range(0..8) {
                0 => String::new(),
                1..5 => business_date(cuts + 1),
                _ => business_date(cuts),
            };
        }
        Kind::Payment | Kind::Adjustment => {
            transfer(&mut entry.postings, common, random);
            if random.random_ratio(1, 8) {
                transfer(&mut entry.postings, common, random);
            }
        }
        _ => {}
    }
    entry
}

/// Declares an account or changes it: its limits in one currency, or its status.
fn rule(common: &Common, random: &mut impl RngExt) -> AccountRule {
    let undeclared = (WALLETS..ACCOUNTS.len()).find(|at| !common.is_declared(ACCOUNTS[*at]));
    let mut rule = declaration(undeclared.unwrap_or_else(|| random.random_range(0..ACCOUNTS.len())));
    // Some declare an account again. That is refused, unless the first declaration was.
    if undeclared.is_none() && !random.random_ratio(1, if rule.role() == Role::Customer { 2 } else { 20 }) {
        rule.set_role(Role::Unspecified);
    }
    if random.random() {
        let statuses = [Status::Frozen, Status::NoDebit, Status::NoCredit, Status::Closed];
        // Most of them open accounts again, or too few would be open.
        let status = if random.random_ratio(1, 16) { statuses.choose(random).copied() } else { None };
        return AccountRule { status: status.unwrap_or(Status::Open).into(), ..rule };
    }
    let (currency, _) = CURRENCIES[random.random_range(0..CURRENCIES.len())];
    let [below, above] = [(); 2].map(|()| random.random_range(0..LARGEST_LIMIT));
    let floor = [Some(-below), Some(-below), Some(NO_FLOOR), None][random.random_range(0..4)];
    let ceiling = [Some(above), Some(NO_CEILING), Some(NO_CEILING), None][random.random_range(0..4)];
    AccountRule { limits: vec![Limit { currency: currency.to_owned(), floor, ceiling }], ..rule }
}

/// Makes an entry that is about one that was sent before: its link and postings. False: there is none that fits.
fn is_about(entry: &mut v1::Entry, relation: Relation, common: &Common, random: &mut impl RngExt) -> bool {
    let fits = |target: &v1::Entry| match relation {
        Relation::Posts | Relation::Voids => target.kind() == Kind::Hold,
        _ => matches!(target.kind(), Kind::Payment | Kind::Adjustment | Kind::Post),
    };
    let Some(target) = common.choose(random, fits) else { return false };
    // The clients made it, so it is valid.
    let Ok(hasher) = EntryHasher::of(&target) else { return false };
    let mut content_hash = hasher.content_hash();
    if random.random_ratio(1, 20) {
        // The client has another entry in mind. Its hash differs only in the last byte.
        content_hash[31] ^= 1;
    }
    let content_hash = content_hash.to_vec().into();
    entry.link = Some(Box::new(Link { relation: relation.into(), key: target.key, content_hash }));
    if relation == Relation::Voids {
        return true;
    }
    let is_part = relation != Relation::Reverses && random.random();
    entry.postings = target.postings;
    for posting in &mut entry.postings {
        if relation != Relation::Posts {
            posting.side = if posting.side() == Side::Debit { Side::Credit } else { Side::Debit }.into();
        }
        if is_part {
            posting.amount = (posting.amount / 2).max(1);
        }
    }
    true
}

fn transfer(postings: &mut Vec<v1::Posting>, common: &Common, random: &mut impl RngExt) {
    let amount = random.random_range(1..=LARGEST_AMOUNT);
    let (currency, _) = CURRENCIES[random.random_range(0..CURRENCIES.len())];
    let mut accounts = [(); 2].map(|()| random.random_range(0..ACCOUNTS.len()));
    // No bank funds a payment between a wallet and a position, so only a few are tried.
    if accounts.iter().any(|at| *at >= WALLETS) && !random.random_ratio(1, 10) {
        accounts = accounts.map(|at| if at < POSITIONS { POSITIONS } else { at });
    }
    for (side, at) in [Side::Debit, Side::Credit].into_iter().zip(accounts) {
        let is_usable = common.is_declared(ACCOUNTS[at]) || random.random_ratio(1, 20);
        let account = if is_usable { ACCOUNTS[at] } else { "suspense" }.to_owned();
        postings.push(v1::Posting { account, side: side.into(), amount, currency: currency.to_owned() });
    }
}

/// The entry as named in the history.
///
/// # Errors
/// The entry is not valid.
pub(crate) fn sent(entry: &v1::Entry) -> Result<Sent, Refusal> {
    Ok(Sent { key: entry.key.clone(), content: Hash32(EntryHasher::of(entry)?.content_hash()) })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::dates::end_of_session;
    use super::*;
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    #[test]
    fn every_entry_is_valid_and_of_its_own_content() {
        let (mut random, common) = (SmallRng::seed_from_u64(1), Common::new());
        let (mut contents, mut kinds) = (BTreeSet::new(), BTreeSet::new());
        common.note(&opening());
        assert!(opening().iter().all(|entry| sent(entry).is_ok()));
        for number in 0..2_000 {
            let entry = match number % 100 {
                0 => end_of_session(number / 100),
                _ => entry("same key".into(), 16, &common, &mut random),
            };
            contents
                .insert(sent(&entry).unwrap_or_else(|refusal| panic!("entry {number}: {refusal}")).content);
            kinds.insert(entry.kind);
            common.note(&[entry]);
        }
        assert_eq!(contents.len(), 2_000);
        assert_eq!(kinds.len(), 10, "{kinds:?}");
    }
}
