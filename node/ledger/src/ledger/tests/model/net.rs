//! Requests with net limits: random ones for the model, and what a clearing house relies on.

use proptest::prelude::*;
use tercet_proto::reason::Reason;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::{AppendRequest, Entry};

use super::caps::{Action, House, transfer};
use super::{Draft, Step, draft, request};
use crate::ledger::{EntryOutcome, Outcome, PreparedCommand};

/// Payments in a ring, of about the same amount, which is mostly beyond the limits.
pub(super) fn step(journal: usize) -> impl Strategy<Value = Step> {
    let ring = move |(drafts, base): (Vec<Draft>, i64)| {
        let (count, currencies) = (u8::try_from(drafts.len()).unwrap(), drafts[0].currencies);
        let leg = |(account, draft): (u8, Draft)| Draft {
            // Some are known already, or come twice.
            key: if draft.fault < 20 { draft.key } else { 2_000 + draft.key * 60 + u16::from(draft.fault) },
            kind: 0,
            amount: base + draft.limit.max(0),
            account,
            target: if account + 1 == count { 6 - count } else { 0 },
            fault: draft.fault.max(11),
            currencies,
            ..draft
        };
        Step::Net { journal, drafts: (0..).zip(drafts).map(leg).collect() }
    };
    (prop::collection::vec(draft(), 2..5), prop_oneof![1..30_i64, Just(i64::MAX - 6)]).prop_map(ring)
}

/// A has no cap, B 5, C 10 and D 20.
const B: usize = 1;
const C: usize = 2;
const D: usize = 3;

/// B pays C, C pays D, and D pays B.
fn ring(house: &House, amounts: [i64; 3]) -> AppendRequest {
    let payment = |((from, to), amount)| {
        let entry = house.entry(Kind::Payment, transfer(from, to, amount).to_vec());
        Entry { key: format!("{}{from}", entry.key), ..entry }
    };
    let entries = [("B", "C"), ("C", "D"), ("D", "B")].into_iter().zip(amounts).map(payment).collect();
    AppendRequest { net_limits: true, ..request("j", entries) }
}

/// How many entries are new, or the refusal's field and shortfall.
fn send(house: &mut House, request: &AppendRequest) -> Result<usize, String> {
    let mut builder = house.replica.builder();
    builder.push_prepared(&PreparedCommand::append(request).unwrap());
    match house.replica.apply(Some(builder.finish())).remove(0) {
        Outcome::Appended { entries, .. } => {
            house.check();
            Ok(entries.iter().filter(|entry| matches!(entry, EntryOutcome::New { .. })).count())
        }
        Outcome::Refused(refusal) => Err(format!("{} {}", refusal.field, refusal.metadata["short_by"])),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_gridlock_is_booked_once_and_needs_level_three_from_then_on() {
    let mut house = House::new();
    let ring = ring(&house, [100; 3]);
    let one_by_one = AppendRequest { net_limits: false, ..ring.clone() };
    assert_eq!(send(&mut house, &one_by_one), Err("entries[0].postings[0].account 95".into()));
    assert_eq!(house.replica.ledger.needed_level(), 2);
    assert_eq!(send(&mut house, &ring), Ok(3));
    house.replica.checkpoint();
    house.replica.restart();
    assert_eq!((send(&mut house, &ring), house.replica.ledger.needed_level()), (Ok(0), 3));
}

#[test]
fn the_net_meets_held_debits_and_other_sessions_and_no_held_credit() {
    let moved = |kind, from, to, amount| Action::Move { kind, from, to, amount };
    let (hold, close) = (|from, to, amount| moved(Kind::Hold, from, to, amount), Action::Close { pick: 0 });
    // What came before, and by how much C may pay more than it gets.
    let rows = [
        (vec![], 10),
        (vec![hold(C, D, 4)], 6),
        (vec![hold(D, C, 4)], 10),
        (vec![moved(Kind::Payment, C, B, 3), close.clone()], 7),
        (vec![moved(Kind::Payment, D, C, 3), close], 10),
        (vec![moved(Kind::Payment, D, C, 3)], 13),
    ];
    for (before, room) in rows {
        let mut house = House::new();
        before.iter().for_each(|action| house.act(action));
        let too_much = ring(&house, [100, 101 + room, 100]);
        assert_eq!(send(&mut house, &too_much), Err("entries[0].postings[1].account 1".into()), "{before:?}");
        let enough = ring(&house, [100, 100 + room, 100]);
        assert_eq!(send(&mut house, &enough), Ok(3), "{before:?}");
    }
}

#[test]
fn a_payment_that_is_booked_already_funds_nothing_a_second_time() {
    let mut house = House::new();
    let mut ring = ring(&house, [5, 20, 5]);
    assert_eq!(send(&mut house, &request("j", ring.entries[..1].to_vec())), Ok(1));
    assert_eq!(send(&mut house, &ring), Err("entries[1].postings[0].account 5".into()));
    ring.entries[1].postings = transfer("C", "D", 15).to_vec();
    assert_eq!(send(&mut house, &ring), Ok(2));
}

#[test]
fn only_payments_are_netted_and_only_all_or_nothing() {
    let mut ring = ring(&House::new(), [1; 3]);
    let refused = |request: &AppendRequest| {
        PreparedCommand::append(request).map(drop).map_err(|refusal| (refusal.reason, refusal.field))
    };
    let recording = AppendRequest { on_refusal: OnRefusal::Record.into(), ..ring.clone() };
    assert_eq!(refused(&recording), Err((Reason::RequestMalformed, "on_refusal".into())));
    ring.entries[2].set_kind(Kind::Hold);
    assert_eq!(refused(&ring), Err((Reason::KindInvalid, "entries[2].kind".into())));
}
