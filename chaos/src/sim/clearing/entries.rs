//! The entries of the clearing client.
//!
//! Invariant: an entry's key and content follow from what the client has read, so it repeats the same entry after a takeover has lost it.

use std::collections::BTreeMap;

use tercet_proto::limits::NO_FLOOR;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{
    AccountRule, Amendment, Currency, Day, DaySeal, Entry, Limit, Position, Posting, SessionClose, Settlement,
};

/// The currency that an amendment adds.
pub(super) const ADDED_CURRENCY: &str = "EUR";
/// The account against which positions are settled.
pub(super) const SETTLEMENT_ACCOUNT: &str = "settlement";
/// How the keys of FINAL entries, and those of seals, begin.
pub(super) const FINAL: &str = "final-";
pub(super) const SEAL: &str = "seal-";

/// The POSITION account of each participant.
pub(super) type Accounts = BTreeMap<String, String>;

/// These kinds lie in the open session whatever their date, so the date can stay the same when an entry is repeated.
const ANY_DATE: &str = "2026-01-05";

fn entry(key: String, kind: Kind, body: Body) -> Entry {
    Entry { key, kind: kind.into(), business_date: ANY_DATE.into(), body: Some(body), ..Entry::default() }
}

/// A credit of `amount`, or a debit if that is negative.
fn posting(account: &str, amount: i64, currency: &str) -> Posting {
    let side = if amount < 0 { Side::Debit } else { Side::Credit };
    Posting { account: account.into(), side: side.into(), amount: amount.abs(), currency: currency.into() }
}

pub(super) fn declare_settlement_account(date: &str) -> Entry {
    let rule = AccountRule {
        account: SETTLEMENT_ACCOUNT.into(),
        participant: "HOUSE".into(),
        role: Role::Settlement.into(),
        ..Default::default()
    };
    let entry = entry(format!("declare-{date}"), Kind::Account, Body::Account(Box::new(rule)));
    Entry { business_date: date.into(), ..entry }
}

/// A waiver, or a decision about the conversion.
pub(super) fn note(key: String, date: &str, reason: &str) -> Entry {
    let payload = serde_json::json!({ "reason": reason }).to_string().into();
    Entry { key, kind: Kind::Note.into(), business_date: date.into(), payload, ..Entry::default() }
}

/// Lets an account pay any amount in the added currency. The entry has no key yet.
pub(super) fn lift_floor(account: String, date: &str) -> Entry {
    let limits = vec![Limit { currency: ADDED_CURRENCY.into(), floor: Some(NO_FLOOR), ceiling: None }];
    let rule = AccountRule { account, limits, ..Default::default() };
    Entry { business_date: date.into(), ..entry(String::new(), Kind::Account, Body::Account(Box::new(rule))) }
}

pub(super) fn add_currency() -> Entry {
    let add_currencies = vec![Currency { code: ADDED_CURRENCY.into(), digits: Some(2) }];
    let amendment = Amendment { add_currencies, ..Amendment::default() };
    entry("amend-currency".into(), Kind::Amendment, Body::Amendment(Box::new(amendment)))
}

/// A payment in the added currency, which no other client uses.
pub(super) fn payment(key: String, date: &str, [from, to]: [&str; 2], amount: i64) -> Entry {
    let postings = vec![posting(from, -amount, ADDED_CURRENCY), posting(to, amount, ADDED_CURRENCY)];
    Entry { key, kind: Kind::Payment.into(), business_date: date.into(), postings, ..Entry::default() }
}

/// The payments by which each account pays the next one, and the last pays the first.
pub(super) fn ring(key: &str, date: &str, currency: &str, legs: &[(&str, i64)]) -> Vec<Entry> {
    let leg = |(at, &(from, amount)): (usize, &(&str, i64))| {
        let (to, _) = legs[(at + 1) % legs.len()];
        let postings = vec![posting(from, -amount, currency), posting(to, amount, currency)];
        Entry { postings, ..payment(format!("{key}-{at}"), date, [from, to], amount) }
    };
    legs.iter().enumerate().map(leg).collect()
}

pub(super) fn close_late(number: u32) -> Entry {
    entry(format!("close-late-{number}"), Kind::Session, Body::Session(Box::new(SessionClose { number })))
}

fn stage(key: String, session: u32, currency: &str, stage: Stage) -> Entry {
    let reference = if stage == Stage::Final { format!("RTGS-{session}") } else { String::new() };
    let body = Settlement { session, currency: currency.into(), stage: stage.into(), reference };
    entry(key, Kind::Settlement, Body::Settlement(Box::new(body)))
}

pub(super) fn prepared(session: u32, currency: &str) -> Entry {
    stage(format!("prepared-{session}-{currency}"), session, currency, Stage::Prepared)
}

/// The FINAL entries that cancel a session's positions in one currency, for one to four participants each. None: a position is no 64-bit
/// number, or its participant has no account.
pub(super) fn finals(
    session: u32,
    currency: &str,
    positions: &[Position],
    accounts: &Accounts,
) -> Option<Vec<Entry>> {
    let is_open =
        |one: &&Position| one.currency == currency && !one.participant.is_empty() && one.position != "0";
    let open = |one: &Position| Some((accounts.get(&one.participant)?, one.position.parse::<i64>().ok()?));
    let open: Vec<(&String, i64)> = positions.iter().filter(is_open).map(open).collect::<Option<_>>()?;
    let mut parts: Vec<&[(&String, i64)]> = open.chunks(1 + session as usize % 4).collect();
    if parts.is_empty() {
        parts.push(&[]);
    }
    let entry = |(at, part): (usize, &[(&String, i64)])| {
        let rest: i64 = part.iter().map(|(_, position)| position).sum();
        let cancelling = part.iter().map(|(account, position)| posting(account, -position, currency));
        let postings =
            cancelling.chain((rest != 0).then(|| posting(SETTLEMENT_ACCOUNT, rest, currency))).collect();
        let key = format!("{FINAL}{session}-{currency}-{at}");
        Entry { postings, ..stage(key, session, currency, Stage::Final) }
    };
    Some(parts.into_iter().enumerate().map(entry).collect())
}

pub(in crate::sim) fn seal(day: &Day) -> Entry {
    let Day { date, day_hash, previous_day_hash, .. } = day.clone();
    let key = format!("{SEAL}{date}");
    entry(key, Kind::DaySeal, Body::DaySeal(Box::new(DaySeal { date, day_hash, previous_day_hash })))
}
