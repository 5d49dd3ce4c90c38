//! Customers' wallets, and what a writer may do with them.

use tercet_proto::canonical::{EntryHasher, JournalRules};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{Entry, Link, Posting};

use super::clearing_rules::send;
use super::conversion::{convert, declare};
use super::production::{BEYOND_FLOOR, BOOKED, House, RULES, floor, pay, play, production, status};
use super::support::is_reserved_by_default;

const DENIED: Option<Reason> = Some(Reason::PermissionDenied);
const UNFUNDED: Option<Reason> = Some(Reason::Unbalanced);

/// Credits are positive.
fn moving(amounts: &[(&str, i64)]) -> Entry {
    let posting = |&(account, amount): &(&str, i64)| Posting {
        account: account.into(),
        side: if amount < 0 { Side::Debit } else { Side::Credit }.into(),
        amount: amount.abs(),
        currency: "CZK".into(),
    };
    Entry { postings: amounts.iter().map(posting).collect(), ..pay("", "", 1, "CZK") }
}

/// The bank B keeps the wallets.
fn open(house: &mut House) {
    let entries = [
        declare("older", Role::Transit, "B"),
        production(),
        convert(&[]),
        declare("pool", Role::Transit, "B"),
        declare("pool2", Role::Transit, "B"),
        declare("court", Role::Transit, ""),
        declare("collateral", Role::Internal, "B"),
        declare("w1", Role::Customer, ""),
        declare("w2", Role::Customer, ""),
    ];
    house.expect(entries.map(|entry| (entry, BOOKED)));
}

#[test]
fn a_payment_between_a_wallet_and_a_bank_is_funded_or_refused() {
    play(RULES, |house| {
        open(house);
        let mut crossed = moving(&[("w1", -5), ("B", 5), ("SENDER", -5), ("pool", 5)]);
        crossed.postings[2..].iter_mut().for_each(|posting| posting.currency = "EUR".into());
        house.expect([
            (pay("w1", "w2", 1, "CZK"), BEYOND_FLOOR),
            (pay("SENDER", "w1", 50, "CZK"), UNFUNDED),
            (moving(&[("SENDER", -50), ("B", 50), ("pool", -50), ("w1", 50)]), BOOKED),
            (pay("w1", "SENDER", 10, "CZK"), UNFUNDED),
            (crossed, UNFUNDED),
            (moving(&[("w1", -11), ("pool", 10), ("B", -10), ("SENDER", 11)]), UNFUNDED),
            (moving(&[("w1", -51), ("pool", 51), ("B", -51), ("SENDER", 51)]), BEYOND_FLOOR),
            (moving(&[("w1", -10), ("pool", 10), ("B", -10), ("SENDER", 10)]), BOOKED),
            (pay("w1", "w2", 40, "CZK"), BOOKED),
            (pay("w1", "w2", 1, "EUR"), BEYOND_FLOOR),
        ]);
    });
}

#[test]
fn a_part_of_a_wallets_payment_is_funded_too() {
    play(RULES, |house| {
        open(house);
        let paid =
            Entry { key: "paid".into(), ..moving(&[("w1", -9), ("court", 9), ("B", -9), ("SENDER", 9)]) };
        house.expect([(floor("w1", "CZK", Some(-9)), BOOKED), (paid.clone(), BOOKED)]);
        let content_hash = EntryHasher::of(&paid).unwrap().content_hash().to_vec().into();
        let link = Link { relation: Relation::Returns.into(), key: paid.key.clone(), content_hash };
        for (amounts, expected) in
            [([("court", -5), ("B", 5)], UNFUNDED), ([("court", -5), ("w1", 5)], BOOKED)]
        {
            let back =
                Entry { kind: Kind::Reversal.into(), link: Some(Box::new(link.clone())), ..moving(&amounts) };
            let request = house.request(back);
            assert_eq!(send(&mut house.replica, &request, Some(&paid)), expected, "{amounts:?}");
        }
    });
}

#[test]
fn a_wallets_payment_is_posted_and_returned_in_both_halves() {
    for (kind, relation, sign) in [(Kind::Hold, Relation::Posts, 1), (Kind::Payment, Relation::Returns, -1)] {
        play(RULES, |house| {
            open(house);
            let postings = [("w1", -10), ("pool", 9), ("w2", 1), ("B", -9), ("SENDER", 9)];
            let target = Entry { key: "target".into(), kind: kind.into(), ..moving(&postings) };
            house.expect([(floor("w1", "CZK", Some(-10)), BOOKED), (target.clone(), BOOKED)]);
            let content_hash = EntryHasher::of(&target).unwrap().content_hash().to_vec().into();
            let link = Link { relation: relation.into(), key: target.key.clone(), content_hash };
            for (amounts, expected) in [
                (&[("B", -5), ("SENDER", 5)][..], UNFUNDED),
                (&[("w1", -5), ("pool", 5)], UNFUNDED),
                (&[("w1", -1), ("pool", 1), ("B", -5), ("SENDER", 5)], UNFUNDED),
                (&[("w1", -5), ("pool", 5), ("B", -5), ("SENDER", 5)], BOOKED),
                (&[("w1", -1), ("w2", 1)], BOOKED),
            ] {
                let mut part =
                    moving(&Vec::from_iter(amounts.iter().map(|(name, amount)| (*name, sign * amount))));
                part.set_kind(if kind == Kind::Hold { Kind::Post } else { Kind::Reversal });
                let request = house.request(Entry { link: Some(Box::new(link.clone())), ..part });
                assert_eq!(
                    send(&mut house.replica, &request, Some(&target)),
                    expected,
                    "{kind:?} {amounts:?}"
                );
            }
        });
    }
}

#[test]
fn a_writer_gives_no_wallet_the_name_of_a_bank() {
    play(RULES, |house| {
        open(house);
        house.expect([
            (declare("position-of-a", Role::Position, "AAAACNBJ"), BOOKED),
            (declare("alias:102100099996", Role::Internal, "AAAACNBJ"), BOOKED),
        ]);
        for (name, expected) in [
            ("AAAACNBJ", DENIED),
            ("aaaacnbj", DENIED),
            ("AAAACNBJXXX", DENIED),
            ("AAAACNBJ001", DENIED),
            ("102100099996", DENIED),
            ("WALLET01", BOOKED),
        ] {
            assert_eq!(house.append_as_writer(declare(name, Role::Customer, "")), expected, "{name}");
        }
    });
}

#[test]
fn a_freeze_stays_when_its_account_becomes_a_wallet() {
    play(JournalRules::default(), |house| {
        let steps = [
            pay("B", "w", 5, "CZK"),
            convert(&[]),
            status("w", Status::Frozen),
            declare("w", Role::Customer, ""),
        ];
        house.expect(steps.map(|entry| (entry, BOOKED)));
        assert_eq!(house.append_as_writer(status("w", Status::Open)), DENIED);
    });
}

#[test]
fn a_writer_moves_a_pool_only_together_with_its_bank() {
    play(RULES, |house| {
        open(house);
        let journal = house.replica.ledger.journal("j").unwrap();
        for (amounts, is_allowed) in [
            (&[("w1", -5), ("w2", 5)][..], true),
            (&[("SENDER", -5), ("B", 5), ("pool", -5), ("w1", 5)], true),
            (&[("w1", -6), ("w2", 1), ("pool", 5), ("B", -5), ("SENDER", 5)], true),
            (&[("pool", -5), ("w1", 5)], false),
            (&[("pool", -5), ("B", 5)], false),
            (&[("SENDER", -5), ("B", 5), ("pool", -6), ("w1", 6)], false),
            (&[("B", -5), ("SENDER", 5), ("pool", -5), ("w1", 5)], false),
            (&[("SENDER", -5), ("B", 5), ("pool", -5), ("pool2", -5), ("w1", 10)], false),
            (&[("SENDER", -5), ("B", 5), ("collateral", -5), ("w1", 5)], false),
            (&[("SENDER", -5), ("B", 5), ("older", -5), ("w1", 5)], false),
            (&[("court", -5), ("w1", 5)], false),
        ] {
            assert_eq!(is_reserved_by_default(journal, moving(amounts)), !is_allowed, "{amounts:?}");
        }
    });
}

#[test]
fn a_writer_keeps_wallets_and_lifts_nothing_that_protects_money() {
    let (writer, operator) = (true, false);
    play(RULES, |house| {
        open(house);
        let steps = [
            (writer, declare("w3", Role::Customer, ""), BOOKED),
            (writer, declare("w4", Role::Customer, "B"), DENIED),
            (writer, declare("tercet-fees:court", Role::Customer, ""), DENIED),
            (writer, declare("fund", Role::Transit, ""), DENIED),
            (writer, declare("B", Role::Customer, ""), DENIED),
            (writer, status("B", Status::Frozen), DENIED),
            (writer, status("nobody", Status::Frozen), Some(Reason::AccountUnknown)),
            (writer, floor("w3", "CZK", Some(-1)), DENIED),
            (operator, floor("w3", "CZK", Some(-9)), BOOKED),
            (writer, floor("w3", "CZK", Some(-9)), BOOKED),
            (writer, floor("w3", "CZK", Some(-5)), BOOKED),
            (writer, floor("w3", "CZK", Some(-6)), DENIED),
            (writer, status("w3", Status::Frozen), BOOKED),
            (writer, status("w3", Status::Open), BOOKED),
            (operator, status("w3", Status::NoDebit), BOOKED),
            (writer, status("w3", Status::Open), DENIED),
            (writer, status("w3", Status::Frozen), BOOKED),
            (writer, status("w3", Status::NoCredit), DENIED),
            (writer, floor("w3", "EUR", Some(0)), BOOKED),
            (writer, status("w3", Status::NoDebit), BOOKED),
            (operator, status("w3", Status::NoCredit), BOOKED),
            (writer, status("w3", Status::NoDebit), DENIED),
            (operator, status("w3", Status::Open), BOOKED),
            (writer, status("w3", Status::Closed), BOOKED),
            (writer, status("w3", Status::Open), BOOKED),
            (operator, declare("reserved:w3", Role::Internal, ""), BOOKED),
            (writer, status("w3", Status::Closed), DENIED),
        ];
        for (at, (is_writer, entry, expected)) in steps.into_iter().enumerate() {
            let refused = if is_writer { house.append_as_writer(entry) } else { house.append(entry) };
            assert_eq!(refused, expected, "step {at}");
        }
    });
}
