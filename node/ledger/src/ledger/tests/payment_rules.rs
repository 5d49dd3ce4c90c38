//! The rules that unique references have from level 5 on.

use tercet_proto::canonical::EntryHasher;
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::{AccountRule, Amendment, Entry, Link};

use super::clearing_rules::{append, control, declare, house, link, paid, send};
use super::support::{Replica, request};
use crate::ledger::{Outcome, PreparedCommand};
use crate::records::fee_marking;

const BOOKED: Option<Reason> = None;
const DUPLICATE: Option<Reason> = Some(Reason::KeyConflict);

/// Amends the journal as a leader at level 5 does.
fn add_payment_rules(replica: &mut Replica) {
    let amendment = Amendment { unique_references: true, ..Default::default() };
    let entry = control("payment-rules", Kind::Amendment, Body::Amendment(Box::new(amendment)));
    let command = PreparedCommand::append(&request("j", vec![entry])).unwrap();
    let mut builder = replica.builder();
    builder.push_prepared(&command.with_payment_rules().unwrap());
    assert!(matches!(replica.apply(Some(builder.finish()))[..], [Outcome::Appended { .. }]));
}

fn to_c(mut entry: Entry) -> Entry {
    entry.postings.iter_mut().filter(|it| it.account == "B").for_each(|it| it.account = "C".into());
    entry
}

#[test]
fn a_request_has_a_transfer_once_from_the_amendment_on_and_after_a_restart() {
    let mut replica = house();
    let twice = |uetr| {
        request("j", vec![paid(&format!("a{uetr}"), "A1", uetr), paid(&format!("b{uetr}"), "A2", uetr)])
    };
    assert_eq!(send(&mut replica, &twice(1), None), BOOKED, "a log of level 4 replays as it was applied");
    add_payment_rules(&mut replica);
    for uetr in 2..5 {
        let head = replica.ledger.journal("j").unwrap().head.seq;
        assert_eq!(send(&mut replica, &twice(uetr), None), DUPLICATE, "{uetr}");
        assert_eq!(replica.ledger.journal("j").unwrap().head.seq, head);
        if uetr == 3 {
            replica.checkpoint();
        }
        replica.restart();
    }
    let two_payees = request("j", vec![paid("to-b", "A1", 2), to_c(paid("to-c", "A1", 2))]);
    assert_eq!(send(&mut replica, &two_payees, None), BOOKED);
}

#[test]
fn what_was_claimed_before_the_amendment_stays_claimed() {
    let mut replica = house();
    let payment = paid("first", "A1", 1);
    assert_eq!(append(&mut replica, &payment), BOOKED);
    assert_eq!(link(&mut replica, Relation::Returns, &payment, "R1"), BOOKED);
    add_payment_rules(&mut replica);
    assert_eq!(append(&mut replica, &paid("second", "A2", 1)), DUPLICATE);
    for (id, expected) in [("R1", DUPLICATE), ("R2", BOOKED), ("R2", DUPLICATE)] {
        assert_eq!(link(&mut replica, Relation::Returns, &payment, id), expected, "{id}");
    }
}

#[test]
fn holds_that_share_a_uetr_keep_it_until_the_last_one_is_voided() {
    for order in [[0, 1], [1, 0]] {
        let mut replica = house();
        add_payment_rules(&mut replica);
        let holds = [paid("to-b", "A1", 1), to_c(paid("to-c", "A1", 1))];
        let holds = holds.map(|entry| Entry { kind: Kind::Hold.into(), ..entry });
        assert_eq!(send(&mut replica, &request("j", holds.to_vec()), None), BOOKED);
        for (voided, afterwards) in order.into_iter().zip([DUPLICATE, BOOKED]) {
            assert_eq!(link(&mut replica, Relation::Voids, &holds[voided], ""), BOOKED);
            assert_eq!(append(&mut replica, &paid("payment", "A1", 1)), afterwards, "{order:?}");
        }
    }
}

#[test]
fn a_fee_from_before_its_account_was_marked_is_not_booked_again() {
    let mut replica = house();
    add_payment_rules(&mut replica);
    assert_eq!(append(&mut replica, &to_c(paid("fee", "A1", 1))), BOOKED);
    let (role, status) = (Role::Internal.into(), Status::Frozen.into());
    declare(&mut replica, AccountRule { account: fee_marking("C"), role, status, ..Default::default() });
    assert_eq!(append(&mut replica, &to_c(paid("again", "A1", 1))), DUPLICATE);

    assert_eq!(append(&mut replica, &paid("payment", "A1", 2)), BOOKED);
    assert_eq!(append(&mut replica, &to_c(paid("its fee", "A1", 2))), BOOKED);
}

/// Neither a VOID that is taken back nor a permission to repeat lets a later request pass an open hold.
#[test]
fn a_payment_that_was_tried_often_is_still_paid_once() {
    let mut replica = house();
    let hold = |number: usize| Entry { kind: Kind::Hold.into(), ..paid(&format!("try{number}"), "A1", 1) };
    for number in 0..20 {
        assert_eq!(append(&mut replica, &hold(number)), BOOKED);
        assert_eq!(link(&mut replica, Relation::Voids, &hold(number), ""), BOOKED);
    }
    let open = hold(20);
    assert_eq!(append(&mut replica, &open), BOOKED);
    let repeats_references_of = vec![replica.ledger.journal("j").unwrap().head().seq];
    for number in 21..24 {
        let mut repeated = request("j", vec![hold(number)]);
        repeated.repeats_references_of.clone_from(&repeats_references_of);
        assert_eq!(send(&mut replica, &repeated, None), BOOKED);
        assert_eq!(link(&mut replica, Relation::Voids, &hold(number), ""), BOOKED);
    }
    let payment = paid("payment", "A1", 1);
    assert_eq!(append(&mut replica, &payment), DUPLICATE);

    let content_hash = EntryHasher::of(&open).unwrap().content_hash().to_vec().into();
    let link = Some(Box::new(Link { relation: Relation::Voids.into(), key: open.key.clone(), content_hash }));
    let void = Entry { kind: Kind::Void.into(), link, postings: Vec::new(), ..paid("void", "A1", 1) };
    let late = Entry { business_date: "2026-03-01".into(), ..paid("late", "A1", 2) };
    let mut instead = request("j", vec![void, payment.clone(), late]);
    assert_eq!(send(&mut replica, &instead, Some(&open)), Some(Reason::BusinessDateClosed));
    assert_eq!(append(&mut replica, &payment), DUPLICATE);
    instead.entries.pop();
    assert_eq!(send(&mut replica, &instead, Some(&open)), BOOKED);
    assert_eq!(append(&mut replica, &paid("again", "A1", 1)), DUPLICATE);
}
