//! What repeats a payment in a journal with every rule. Each story also runs with restarts.

use tercet_proto::canonical::EntryHasher;
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::{AccountRule, AppendRequest, Entry, Link, References};

use super::clearing_rules::send;
use super::conversion::{convert, declare};
use super::production::{BOOKED, House, RULES, account, floor, pay, play, production, status};
use super::support::request;
use crate::left_out::mark;
use crate::records::fee_marking;

const DUPLICATE: Option<Reason> = Some(Reason::KeyConflict);
const DOUBT: Option<Reason> = Some(Reason::ConditionFailed);

fn story(steps: impl Fn(&mut House)) {
    play(RULES, |house| {
        house.expect([(production(), BOOKED), (convert(&[]), BOOKED)]);
        for bank in ["A", "C", "D"] {
            let position = declare(bank, Role::Position, bank);
            house.expect([(position, BOOKED), (floor(bank, "CZK", Some(-1_000_000)), BOOKED)]);
        }
        steps(house);
    });
}

/// `words` are the key, the payer, the payee, the amount, and then references such as `T1`, `E1` and `U1`.
fn paid(words: &str) -> Entry {
    let words = Vec::from_iter(words.split(' '));
    let id = |letter| words[4..].iter().find(|it| it.starts_with(letter)).map(|it| (*it).to_owned());
    let uetr = id('U').map(|it| format!("7e2ce700-0000-4000-8000-{:0>12}", &it[1..])).unwrap_or_default();
    let [transaction_id, end_to_end_id, instruction_id] =
        ['T', 'E', 'I'].map(|it| id(it).unwrap_or_default());
    let references = References { uetr, transaction_id, end_to_end_id, instruction_id, ..Default::default() };
    Entry {
        key: words[0].into(),
        references: Some(references),
        ..pay(words[1], words[2], words[3].parse().unwrap(), "CZK")
    }
}

fn held(words: &str) -> Entry {
    Entry { kind: Kind::Hold.into(), ..paid(words) }
}

fn linking(relation: Relation, target: &Entry, words: &str) -> Entry {
    let content_hash = EntryHasher::of(target).unwrap().content_hash().to_vec().into();
    let link = Some(Box::new(Link { relation: relation.into(), key: target.key.clone(), content_hash }));
    match relation {
        Relation::Posts => Entry { kind: Kind::Post.into(), link, ..paid(words) },
        Relation::Voids => Entry { kind: Kind::Void.into(), link, postings: Vec::new(), ..paid(words) },
        _ => Entry { kind: Kind::Reversal.into(), link, ..paid(words) },
    }
}

fn linked(house: &mut House, relation: Relation, target: &Entry, words: &str) -> Option<Reason> {
    send(&mut house.replica, &request("j", vec![linking(relation, target, words)]), Some(target))
}

fn each(house: &mut House, steps: &[(&str, Option<Reason>)]) {
    for (words, expected) in steps {
        assert_eq!(house.append(paid(words)), *expected, "{words}");
    }
}

fn together(words: &[&str]) -> AppendRequest {
    request("j", words.iter().map(|it| paid(it)).collect())
}

fn head(house: &House) -> u64 {
    house.replica.ledger.journal("j").unwrap().head().seq
}

#[test]
fn a_uetr_is_paid_once_and_received_once_whatever_an_account_is_marked_for() {
    story(|house| {
        let mark =
            AccountRule { role: Role::Internal.into(), status: Status::Frozen.into(), ..Default::default() };
        assert_eq!(house.append(account(&fee_marking("C"), mark)), BOOKED);
        each(house, &[("first A C 9 U1", BOOKED)]);
        let first = head(house);
        each(
            house,
            &[
                ("again A D 8 U1", DUPLICATE),
                ("sponsor D C 9 U1", DOUBT),
                ("onward C D 9 U1", BOOKED),
                ("tercet-fee:1 A C 1 U1", BOOKED),
                ("tercet-fee:2 A C 2 U1", DUPLICATE),
                ("tercet-fee:3 D C 1 U1", BOOKED),
                ("tercet-cover:1 A B 9 U1", BOOKED),
                ("tercet-cover:2 A B 9 U1", DUPLICATE),
            ],
        );
        let confirmed = |words| AppendRequest { not_repeated: true, ..together(&[words]) };
        assert_eq!(house.send(&confirmed("again A C 9 U1")), DUPLICATE);
        assert_eq!(house.send(&confirmed("sponsor D C 9 U1")), BOOKED);
        let users = |payer| {
            house.replica.ledger.users_of_uetr("j", "7e2ce700-0000-4000-8000-000000000001", payer).unwrap()
        };
        assert_eq!((users(None).first(), users(None).len()), (Some(&first), 4));
        assert_eq!((users(Some("C")), users(Some("nobody"))), ([first + 1].into(), [].into()));
    });
}

#[test]
fn a_uetr_is_paid_once_also_beside_an_entry_without_references() {
    story(|house| {
        let beside_plain = |key: &str, words| {
            request("j", vec![Entry { key: key.into(), ..pay("A", "C", 1, "CZK") }, paid(words)])
        };
        assert_eq!(house.send(&beside_plain("plain", "first A C 9 U1")), BOOKED);
        each(house, &[("again A C 9 U1", DUPLICATE)]);
        assert_eq!(house.send(&beside_plain("other", "again A C 9 U1")), DUPLICATE);
    });
}

#[test]
fn a_hold_stays_open_until_each_of_its_payees_has_its_share() {
    story(|house| {
        let mut hold = held("hold A C 9");
        hold.postings.extend(paid("more A D 5").postings.into_iter().filter(|it| it.account == "D"));
        hold.postings.iter_mut().filter(|it| it.account == "A").for_each(|it| it.amount = 14);
        assert_eq!(house.append(hold.clone()), BOOKED);
        assert_eq!(linked(house, Relation::Posts, &hold, "one A C 9"), BOOKED);
        assert_eq!(linked(house, Relation::Posts, &hold, "two A D 5"), BOOKED);
        assert_ne!(linked(house, Relation::Posts, &hold, "three A D 1"), BOOKED);
    });
}

#[test]
fn a_row_whose_id_has_lost_its_zeros_in_a_spreadsheet_is_not_paid_again_unasked() {
    story(|house| {
        for (words, id, expected) in [
            ("iso:r.20260105.00000001.a A C 5", "0007", BOOKED),
            ("iso:r.20260105.00000001.b A C 5", "7", DOUBT),
            ("iso:r.20260105.00000001.c A C 6", "07", BOOKED),
            ("iso:r.20260105.00000001.d A C 5", "70", BOOKED),
            ("iso:r.20260105.00000001.e A C 5 U1", "007", BOOKED),
            ("iso:8.20260105.00000001.f A C 5", "00007", BOOKED),
        ] {
            let mut entry = paid(words);
            entry.references.get_or_insert_default().transaction_id = id.into();
            assert_eq!(house.append(entry), expected, "{id}");
        }
    });
}

#[test]
fn entries_of_one_request_share_a_reference_only_as_parts() {
    story(|house| {
        for (words, expected) in [
            (["a A C 9 U1", "b A D 8 U1"], DUPLICATE),
            (["a A C 9 T1", "b A C 9 T1"], DUPLICATE),
            (["a A C 9 U1", "b D C 9 U1"], DOUBT),
            (["tercet-part:a A C 6 U1", "b A C 4 U1"], DUPLICATE),
            (["tercet-part:a A C 6 T1 U1", "tercet-part:b A C 4 T1 U1"], BOOKED),
            (["tercet-part:c A C 3 U1", "tercet-part:d A C 7 U1"], DUPLICATE),
            (["whole A C 10 T1", "other A C 1 T2"], DUPLICATE),
        ] {
            assert_eq!(house.send(&together(&words)), expected, "{words:?}");
        }
        let parts = together(&["tercet-part:e A C 6 U2", "tercet-part:f A C 4 U2"]);
        assert_eq!(house.send(&AppendRequest { on_refusal: OnRefusal::Record.into(), ..parts }), DUPLICATE);
    });
}

#[test]
fn a_tx_id_is_found_behind_any_number_of_other_payments_that_share_it() {
    story(|house| {
        let all = Vec::from_iter((0..40).map(|at| format!("k-{at} A C 5 T1 E{at}")));
        assert_eq!(house.send(&together(&Vec::from_iter(all.iter().map(String::as_str)))), BOOKED);
        each(
            house,
            &[
                ("x A C 5 T1 E0 U7", DUPLICATE),
                ("x A C 5 T1 E1", DUPLICATE),
                ("x A C 5 T1", DUPLICATE),
                ("x A C 5 T1 E40", BOOKED),
                ("other-amount A C 6 T1", BOOKED),
                ("other-payee A D 5 T1", BOOKED),
                ("other-payer D C 5 T1", BOOKED),
                ("u1 A C 5 T2 U1", BOOKED),
                ("u2 A C 5 T2 U2", BOOKED),
                ("y A C 5 T2", DUPLICATE),
            ],
        );
    });
}

#[test]
fn so_is_one_without_an_end_to_end_id() {
    story(|house| {
        let earlier = (0..12).map(|at| format!("iso:8.20250101.{at:08}.a A C 5 T1 E{at}"));
        let mut all = Vec::from_iter(earlier);
        all.insert(1, "unnamed A C 5 T1".to_owned());
        let request = together(&Vec::from_iter(all.iter().map(String::as_str)));
        assert_eq!(house.send(&AppendRequest { not_repeated: true, ..request }), BOOKED);
        each(house, &[("x A C 5 T1 E99", DUPLICATE)]);
    });
}

#[test]
fn a_doubt_is_confirmed_by_the_newest_entry_that_it_names() {
    story(|house| {
        let monthly = |month| format!("iso:8.20250{month}01.00000001.ab A C 5 T1");
        each(house, &[(&monthly(1), BOOKED)]);
        for month in 2..5 {
            let naming =
                |seq| AppendRequest { repeats_references_of: vec![seq], ..together(&[&monthly(month)]) };
            let newest = head(house);
            assert_eq!(
                [house.send(&naming(newest - 1)), house.send(&naming(newest))],
                [DOUBT, BOOKED],
                "{month}"
            );
        }
    });
}

#[test]
fn files_have_rules_that_programs_do_not_have() {
    story(|house| {
        each(
            house,
            &[
                ("iso:8.20260302.00000001.a A C 5 T1", BOOKED),
                ("iso:8.20260302.00000001.b A D 6 T1 U1", DUPLICATE),
                ("iso:8.20260302.00000002.c A D 7 T1", BOOKED),
                ("iso:9.20260302.00000001.d A D 8 T1", BOOKED),
                ("iso:8.20260301.00000001.e A D 9 T1", BOOKED),
                ("iso:r.20260302.00000001.f A C 5 T2 U2", BOOKED),
                ("iso:r.20260302.00000001.g A C 6 T2 U2", DOUBT),
                ("by-program A C 5 E1", BOOKED),
                ("instalment A C 5 E1", BOOKED),
                ("iso:8.20260302.00000001.h A C 5 E1", DOUBT),
                ("iso:8.20260302.00000001.i A C 5 E2", BOOKED),
                ("after-file A C 5 E2 T3", DOUBT),
            ],
        );
    });
}

#[test]
fn a_hold_counts_until_it_has_ended_unpaid() {
    story(|house| {
        for at in 0..12 {
            let hold = held(&format!("try{at} A C 9 T1 U1"));
            assert_eq!([house.append(hold.clone()), house.append(paid("x A C 9 T1"))], [BOOKED, DUPLICATE]);
            assert_eq!(linked(house, Relation::Voids, &hold, &format!("void{at} A C 9")), BOOKED);
        }
        let hold = held("last A C 9 T1 U1");
        assert_eq!(house.append(hold.clone()), BOOKED);
        assert_eq!(linked(house, Relation::Posts, &hold, "post A C 6"), BOOKED);
        assert_eq!(linked(house, Relation::Voids, &hold, "rest A C 3"), BOOKED);
        each(house, &[("x A D 1 U1", DUPLICATE), ("x A C 9 T1", DUPLICATE), ("x A C 6 T1", DUPLICATE)]);
    });
}

#[test]
fn a_return_s_id_always_counts_and_a_file_s_return_may_repeat_one_without() {
    story(|house| {
        let payment = paid("payment A C 90 I1 U1");
        assert_eq!(house.append(payment.clone()), BOOKED);
        for (words, expected) in [
            ("copied C A 5 I1", BOOKED),
            ("again C A 6 I1", DUPLICATE),
            ("iso:4.20260302.00000001.a C A 5 I2", DOUBT),
            ("iso:4.20260302.00000001.b C A 7 I2", BOOKED),
            ("iso:4.20260302.00000001.c C A 7 I3", BOOKED),
            ("iso:4.20260302.00000001.d C A 7", DOUBT),
            ("unnamed C A 7", BOOKED),
        ] {
            assert_eq!(linked(house, Relation::Returns, &payment, words), expected, "{words}");
        }
    });
}

#[test]
fn what_an_indirect_member_has_paid_is_in_doubt_once_it_is_a_direct_one() {
    story(|house| {
        let (participant, role) = ("A".into(), Role::Internal.into());
        let alias = AccountRule { participant, role, status: Status::Frozen.into(), ..Default::default() };
        house.expect([
            (account("alias:E", alias), BOOKED),
            (paid("for-e A C 5 T1"), BOOKED),
            (paid("to-e C A 5 T1"), BOOKED),
            (status("alias:E", Status::Closed), BOOKED),
            (declare("E", Role::Position, "E"), BOOKED),
            (floor("E", "CZK", Some(-100)), BOOKED),
        ]);
        each(
            house,
            &[("x E C 5 T1", DOUBT), ("x C E 5 T1", DOUBT), ("own A C 5 T2", BOOKED), ("x E C 5 T2", BOOKED)],
        );
    });
}

#[test]
fn what_a_bank_has_paid_is_not_paid_again_once_it_is_an_alias_of_another() {
    story(|house| {
        each(house, &[("by-uetr D A 5 U1", BOOKED), ("by-id D A 6 T1", BOOKED), ("to-d A D 11 T2", BOOKED)]);
        let (participant, role) = ("C".into(), Role::Internal.into());
        let alias = AccountRule { participant, role, status: Status::Frozen.into(), ..Default::default() };
        assert_eq!(house.append(account("alias:D", alias)), BOOKED);
        each(house, &[("x C A 5 U1", DUPLICATE), ("x C A 6 T1", DUPLICATE), ("x A C 11 T2", DUPLICATE)]);
    });
}

#[test]
fn what_a_recovery_has_left_out_is_in_doubt_and_never_a_duplicate() {
    story(|house| {
        let (payment, hold) = (paid("payment A C 90 U9"), held("hold A C 8 T3 U3"));
        house.expect([(payment.clone(), BOOKED), (hold.clone(), BOOKED)]);
        for (entry, related) in [
            (paid("left A C 5 T1 U1"), None),
            (held("left-hold A C 6 T2"), None),
            (linking(Relation::Posts, &hold, "left-post A C 7"), Some(hold.clone())),
            (paid("tercet-part:left A C 1 T4"), Some(paid("tercet-part:left A C 10 T4"))),
            (linking(Relation::Returns, &payment, "left-return C A 4 I1"), Some(payment.clone())),
        ] {
            assert_eq!(house.append(mark(&entry, related.as_slice(), &entry.business_date).unwrap()), BOOKED);
        }
        assert_eq!(linked(house, Relation::Voids, &hold, "void A C 8"), BOOKED);
        for words in ["x A D 1 U1", "x A C 5 T1", "x A C 6 T2", "x A D 1 U3", "x A C 7 T3", "x A C 10 T4"] {
            assert_eq!(house.append(paid(words)), DOUBT, "{words}");
        }
        let returns =
            ["x C A 3 I1", "x C A 4 I2"].map(|words| linked(house, Relation::Returns, &payment, words));
        assert_eq!(returns, [DOUBT, BOOKED]);
        let uetr = "7e2ce700-0000-4000-8000-000000000001";
        assert!(house.replica.ledger.users_of_uetr("j", uetr, None).unwrap().is_empty());
        assert_eq!(
            house.send(&AppendRequest { not_repeated: true, ..together(&["meant A C 5 T1 U1"]) }),
            BOOKED
        );
        each(house, &[("y A C 5 T1 U1", DUPLICATE), ("other A C 6 T1", BOOKED)]);
    });
}
