//! Final logs and answers that contradict the journal's rules.

use tercet_proto::canonical::{EntryResult, Refused};
use tercet_proto::limits::NO_FLOOR;
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{AccountRule, Amendment, Entry, Limit};

use super::*;
use crate::checker::forge::entry;
use crate::history::PositionRow;

/// Sets the debit cap of `payer`.
fn cap(floor: i64) -> Entry {
    let limits = vec![Limit { currency: "CZK".into(), floor: Some(floor), ceiling: None }];
    let rule = AccountRule {
        account: "payer".into(),
        role: Role::Internal.into(),
        limits,
        ..AccountRule::default()
    };
    let body = Some(Body::Account(Box::new(rule)));
    Entry { kind: Kind::Account.into(), postings: Vec::new(), body, ..entry("cap", 1) }
}

fn short_by(amount: u64) -> EntryResult {
    EntryResult::recorded(Refused::at(Reason::LimitExceeded, 0).with(amount)).unwrap()
}

/// Commits entries that clients have sent and that were never answered.
fn log(entries: &[(Entry, u32, EntryResult)]) -> Forge {
    let mut forge = Forge::new();
    for (op, (entry, session, result)) in (1..).zip(entries) {
        let content = Hash32(tercet_proto::canonical::EntryHasher::of(entry).unwrap().content_hash());
        let entries = vec![crate::history::Sent { key: entry.key.clone(), content }];
        forge.invoke(op, op, Call::Append { entries, class: None, records: true });
        forge.commit_as(entry, *session, *result);
    }
    forge
}

#[test]
fn a_payment_beyond_a_debit_cap_must_be_refused() {
    let cap = (cap(-5), 1, EntryResult::BOOKED);
    let beyond = |result| log(&[cap.clone(), (entry("k", 6), 1, result)]);
    assert!(beyond(short_by(1)).judge().pass);
    assert_eq!(violated(&beyond(short_by(2))), ["rules"]);
    assert_eq!(violated(&beyond(EntryResult::BOOKED)), ["rules", "limits"]);
}

fn all_rules(key: &str) -> Entry {
    let body = Some(Body::Amendment(Box::new(Amendment { all_rules: true, ..Amendment::default() })));
    Entry { kind: Kind::Amendment.into(), postings: Vec::new(), body, ..entry(key, 1) }
}

/// Declares an account, or changes it if the role is unspecified.
fn account(name: &str, role: Role, [floor, ceiling]: [Option<i64>; 2]) -> (Entry, u32, EntryResult) {
    let limits = Vec::from_iter(floor.or(ceiling).map(|_| Limit { currency: "CZK".into(), floor, ceiling }));
    let participant = if role == Role::Position { name } else { "" }.into();
    let rule = AccountRule {
        account: name.into(),
        role: role.into(),
        participant,
        limits,
        ..AccountRule::default()
    };
    let body = Some(Body::Account(Box::new(rule)));
    (Entry { key: format!("{name}-{role:?}"), body, ..cap(0) }, 1, EntryResult::BOOKED)
}

/// What is violated if the payment of 6 has this result, after these entries in a journal with every rule.
fn violated_after(accounts: &[(Entry, u32, EntryResult)], result: EntryResult) -> Vec<&'static str> {
    let rules = [(all_rules("tercet-rules"), 1, EntryResult::BOOKED)];
    violated(&log(&[&rules[..], accounts, &[(entry("k", 6), 1, result)]].concat()))
}

#[test]
fn with_every_rule_an_account_has_the_floor_0_until_another_is_set() {
    let (booked, payee) = (EntryResult::BOOKED, account("payee", Role::Internal, [None; 2]));
    for (role, floor, result) in [
        (Role::Internal, None, short_by(6)),
        (Role::Customer, None, short_by(6)),
        (Role::Position, Some(-5), short_by(1)),
        (Role::Customer, Some(NO_FLOOR), booked),
        (Role::Transit, None, booked),
    ] {
        let accounts = [account("payer", role, [floor, None]), payee.clone()];
        assert_eq!(violated_after(&accounts, result), [""; 0], "{role:?} {floor:?}");
        let wrong = if result == booked { short_by(6) } else { booked };
        assert!(violated_after(&accounts, wrong).contains(&"rules"), "{role:?} {floor:?}");
    }
}

#[test]
fn with_every_rule_a_new_floor_leaves_the_ceiling() {
    let accounts = [
        account("payer", Role::Transit, [None; 2]),
        account("payee", Role::Internal, [None, Some(5)]),
        account("payee", Role::Unspecified, [Some(-1), None]),
    ];
    assert_eq!(violated_after(&accounts, EntryResult::BOOKED), ["rules", "limits"]);
}

#[test]
fn a_wallet_that_pays_a_bank_is_caught() {
    let wallet = account("payer", Role::Customer, [Some(NO_FLOOR), None]);
    let to = |role| violated_after(&[wallet.clone(), account("payee", role, [None; 2])], EntryResult::BOOKED);
    assert_eq!(to(Role::Customer), [""; 0]);
    assert_eq!(to(Role::Position), ["rules"]);
}

#[test]
fn the_cluster_gives_a_journal_its_rules_once() {
    let mut forge = truth();
    forge.commit_as(&all_rules("tercet-rules"), 1, EntryResult::BOOKED);
    assert!(!violated(&forge).contains(&"phantom"));
    forge.commit_as(&all_rules("tercet-rules-2"), 1, EntryResult::BOOKED);
    assert!(violated(&forge).contains(&"phantom"));
}

#[test]
fn a_payment_that_the_rules_allow_must_be_booked_in_its_session() {
    assert!(log(&[(entry("k", 6), 1, EntryResult::BOOKED)]).judge().pass);
    assert_eq!(violated(&log(&[(entry("k", 6), 1, short_by(1))])), ["rules"]);
    assert_eq!(violated(&log(&[(entry("k", 6), 2, EntryResult::BOOKED)])), ["rules"]);
}

#[test]
fn a_position_that_is_not_the_sum_of_its_entries_is_caught() {
    let mut forge = log(&[(entry("k", 6), 1, EntryResult::BOOKED)]);
    let position = |position: &str| {
        vec![PositionRow {
            session: 1,
            participant: String::new(),
            currency: "CZK".into(),
            position: position.into(),
        }]
    };
    forge.log.positions = position("0");
    assert!(forge.judge().pass);
    forge.log.positions = position("6");
    assert_eq!(violated(&forge), ["rules"]);
}

#[test]
fn a_receipt_with_another_session_or_result_is_caught() {
    let tamper: [fn(&mut crate::history::ReceiptSeen); 2] =
        [|receipt| receipt.session = 2, |receipt| short_by(1).encode(&mut receipt.refused.0)];
    for tamper in tamper {
        let mut forge = truth();
        let Outcome::Appended { receipts } = forge.outcome(3) else { panic!() };
        tamper(&mut receipts[0]);
        assert_eq!(violated(&forge), ["acknowledged"]);
    }
}

#[test]
fn a_refusal_that_had_to_be_recorded_or_contradicts_a_receipt_is_caught() {
    let refused = |key: &str, records: bool| {
        let mut forge = truth();
        forge.invoke(20, 200, Call::Append { entries: vec![sent(key, 1)], class: None, records });
        let outcome = Outcome::Refused { reason: "TARGET_NOT_FOUND".into(), message: String::new() };
        forge.returns(20, 210, outcome);
        forge
    };
    assert!(refused("new", false).judge().pass);
    assert_eq!(violated(&refused("new", true)), ["answers"]);
    assert_eq!(violated(&refused("k1", false)), ["answers"]);
}

/// Regression: only refusals by the journal's rules were judged, so a retry could be told that its key belongs to another entry.
#[test]
fn a_key_conflict_without_other_content_is_caught() {
    let refused = |key: &str, amount: i64| {
        let mut forge = truth();
        let entries = vec![sent(key, amount)];
        forge.invoke(20, 200, Call::Append { entries, class: None, records: true });
        let outcome = Outcome::Refused { reason: "KEY_CONFLICT".into(), message: String::new() };
        forge.returns(20, 210, outcome);
        forge
    };
    assert!(refused("k1", 2).judge().pass, "other content");
    assert_eq!(violated(&refused("k1", 1)), ["answers"], "a retry of what was acknowledged");
    assert_eq!(violated(&refused("never answered", 1)), ["answers"], "a retry without an earlier answer");
    let mut twice = refused("k1", 2);
    twice.invoke(21, 220, Call::Append { entries: vec![sent("k1", 1)], class: None, records: false });
    let outcome = Outcome::Refused { reason: "KEY_CONFLICT".into(), message: String::new() };
    twice.returns(21, 230, outcome);
    assert_eq!(violated(&twice), ["answers"], "the key was acknowledged with this content");
}
