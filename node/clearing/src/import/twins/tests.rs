//! Tables of what repeats a transaction, and of what only resembles it.

use tercet_iso20022::message::MessageType::{Pacs004, Pacs008, Pacs009};
use tercet_iso20022::message::{Amount, Transaction};
use tercet_proto::canonical::BusinessDate;

use super::super::Order;
use super::super::claims::void;
use super::super::entries::{example_draft as draft, example_return, example_terms, marks_of_program};
use super::super::input::{Rules, example, example_instruction, example_under};
use super::*;
use crate::participants::example_banks;

fn stored(entry: v1::Entry, is_refused: bool) -> v1::StoredEntry {
    v1::StoredEntry { entry: Some(entry), refused: is_refused.then(Default::default), ..Default::default() }
}

/// The finding that a draft may be sent with this suffix, and is akin to one entry in these ways.
fn free(attempt: u8, kin: &[Kinship]) -> Finding {
    Finding::Free(attempt, kin.iter().map(|kinship| (*kinship, 0)).collect())
}

#[test]
fn only_a_refused_entry_of_another_message_leaves_the_next_suffix() {
    let (same, other, next_suffix) = (Some(true), Some(false), None);
    type Change = fn(&mut v1::Entry);
    let saved_again: Change = |entry| entry.payload = "<a/>".into();
    let other_account: Change = |entry| entry.postings[1].account = "b-1".into();
    let other_bank: Change = |entry| entry.postings[1].account = "c".into();
    let other_amount: Change = |entry| entry.postings.iter_mut().for_each(|posting| posting.amount += 1);
    let other_date: Change = |entry| entry.business_date = "2026-01-04".into();
    // Our message and theirs, how their entry differs, and what it is if it is booked and if it is refused.
    for (ours, theirs, change, expected) in [
        ("M", "M", saved_again, [same, same]),
        ("M", "M", other_account, [same, same]),
        ("M", "M", other_bank, [other, other]),
        ("M", "M", other_amount, [other, other]),
        ("M", "M", other_date, [other, next_suffix]),
        ("M", "N", saved_again, [other, next_suffix]),
        ("", "M", saved_again, [other, next_suffix]),
        ("", "", other_amount, [other, next_suffix]),
    ] {
        let [ours, Draft { mut entry, .. }] = [ours, theirs].map(|id| draft(Pacs008, id, example()));
        change(&mut entry);
        let found = [false, true]
            .map(|is_refused| by_holder(&ours, &stored(entry.clone(), is_refused)).map(|it| it.is_known));
        assert_eq!(found, expected, "{entry:?}");
    }
}

#[test]
fn a_booked_payment_repeats_by_its_uetr_or_its_date_and_tx_id() {
    let booked = draft(
        Pacs008,
        "M",
        Transaction { uetr: "u", end_to_end_id: "E", xml: "<CdtTrfTxInf/>", ..example() },
    );
    for (kind, debited_agent, uetr, tx_id, day, repeats) in [
        (Pacs008, "AAAACNBJ", "", "T1", 5, true),
        (Pacs008, "AAAACNBJ002", "u", "T2", 6, true),
        (Pacs008, "1001", "", "T1", 5, true),
        (Pacs008, "AAAACNBJ", "v", "T2", 5, false),
        (Pacs008, "AAAACNBJ", "", "T1", 6, false),
        (Pacs008, "AAAACNBJ001", "u", "T1", 5, false),
        (Pacs008, "CCCCCNGZ", "u", "T1", 5, false),
        (Pacs009, "AAAACNBJ", "u", "T1", 5, true),
        (Pacs009, "1001", "u", "T1", 5, true),
        (Pacs009, "AAAACNBJ", "v", "T1", 5, false),
    ] {
        let date = BusinessDate::parse(&format!("2026-01-0{day}"));
        let ours = draft(
            kind,
            "N",
            Transaction {
                debited_agent,
                uetr,
                tx_id,
                date,
                end_to_end_id: "E",
                xml: "<CdtTrfTxInf/>",
                ..example()
            },
        );
        let is_free = |is_refused| {
            matches!(judge(&ours, &[&stored(booked.entry.clone(), is_refused)]), Finding::Free(1, _))
        };
        assert_eq!((is_free(false), is_free(true)), (!repeats, true), "{ours:?}");
        assert!(!repeats || ours.marks().any(|mark| booked.marks().any(|other| other == mark)), "{ours:?}");
    }
}

#[test]
fn another_uetr_or_branch_may_use_a_tx_id_for_another_payment() {
    let booked = stored(draft(Pacs008, "M", Transaction { uetr: "u", ..example() }).entry, false);
    // Its bank, UETR and payee, and the findings without and with the operator's word.
    for (debited_agent, uetr, credited_agent, expected) in [
        ("AAAACNBJ", "v", "CCCCCNGZ", [free(1, &[Kinship::SharesTxId]), free(1, &[Kinship::SharesTxId])]),
        (
            "AAAACNBJ",
            "v",
            "BBBBCNSH",
            [Finding::Duplicate(Cause::TwinOrBranch), free(1, &[Kinship::Doubtful])],
        ),
        ("AAAACNBJ002", "", "CCCCCNGZ", [free(1, &[Kinship::SharesTxId]), free(1, &[Kinship::SharesTxId])]),
        (
            "AAAACNBJ002",
            "",
            "BBBBCNSH",
            [Finding::Duplicate(Cause::TwinOrBranch), free(1, &[Kinship::Doubtful])],
        ),
        ("AAAACNBJ002", "u", "CCCCCNGZ", [Finding::Duplicate(Cause::Twin), Finding::Duplicate(Cause::Twin)]),
        ("AAAACNBJ", "", "CCCCCNGZ", [Finding::Duplicate(Cause::Twin), Finding::Duplicate(Cause::Twin)]),
    ] {
        let ours = Transaction { debited_agent, uetr, credited_agent, ..example() };
        let found = [Vec::new(), vec!["f".to_owned()]].map(|not_repeated| {
            let rules =
                Rules { order: Order { not_repeated, ..Order::default() }.into(), ..Rules::default() };
            let it = example_under(rules, Pacs008, "N", ours.clone());
            judge(&Draft::of_payment(&it, example_terms(&it)).unwrap(), &[&booked])
        });
        assert_eq!(found, expected, "{ours:?}");
    }
    // Each message type has its own TxIds, as 0.3.0 knew, too.
    let mut cover = draft(Pacs009, "N", Transaction { uetr: "v", ..example() });
    cover.entry.postings.iter_mut().for_each(|posting| posting.amount += 1);
    assert_eq!(judge(&cover, &[&booked]), free(1, &[]));
}

#[test]
fn a_first_answer_stays_and_a_rejected_payment_can_be_resent_eight_times() {
    let sent = |id, attempt, is_refused| {
        let mut draft = draft(Pacs008, id, example());
        draft.set_attempt(attempt);
        stored(draft.entry, is_refused)
    };
    let ours = draft(Pacs008, "M", example());
    let rejected: Vec<_> = (1..=9).map(|attempt| sent("N", attempt, true)).collect();
    let resent = [sent("M", 1, true), sent("N", 2, false)];
    for (entries, expected) in [
        (&resent[..], Finding::Known(Outcome::known(&ours, &resent[0]))),
        (&resent[1..], Finding::Duplicate(Cause::KeyTaken)),
        (&[stored(void((ours.key, 1), ours.date), false)], free(2, &[])),
        (&rejected[..8], free(9, &[])),
        (&rejected, Finding::Duplicate(Cause::KeysUsedUp)),
    ] {
        assert_eq!(judge(&ours, &Vec::from_iter(entries)), expected);
    }
}

#[test]
fn a_return_without_an_id_repeats_one_of_the_same_payment_and_amount() {
    let back = |message_id, return_id, key: &str, minor_units| {
        let amount = example().amount.map(|amount| Amount { minor_units, ..amount });
        let back = example_instruction(Pacs004, message_id, Transaction { return_id, amount, ..example() });
        let paid = Paid { key: key.into(), debited: "a-1".into(), credited: "b-1".into(), ..Paid::default() };
        example_return(back, paid, minor_units)
    };
    let booked = stored(back("M", "R1", "p", 30).entry, false);
    for (ours, expected) in [
        (back("M", "R1", "p", 30), Finding::Known(Outcome::known(&back("M", "R1", "p", 30), &booked))),
        (back("N", "R1", "p", 30), Finding::Duplicate(Cause::KeyTaken)),
        (back("N", "", "p", 30), Finding::Duplicate(Cause::ReturnedAlike)),
        (back("N", "R2", "p", 30), free(1, &[])),
        (back("N", "", "q", 30), free(1, &[])),
        (back("N", "", "p", 31), free(1, &[])),
    ] {
        assert_eq!(judge(&ours, &[&booked]), expected, "{ours:?}");
    }
}

#[test]
fn a_transfer_between_banks_shares_a_uetr_only_as_a_cover() {
    let (plain, cover) = ("<CdtTrfTxInf/>", "<CdtTrfTxInf><UndrlygCstmrCdtTrf/></CdtTrfTxInf>");
    let payment = draft(Pacs008, "M", Transaction { uetr: "u", xml: plain, ..example() });
    for (xml, credited_agent, expected) in [
        (plain, "BBBBCNSH", Kinship::Twin),
        (cover, "BBBBCNSH", Kinship::Cover),
        (plain, "CCCCCNGZ", Kinship::Cover),
    ] {
        let transfer = draft(Pacs009, "N", Transaction { uetr: "u", xml, credited_agent, ..example() });
        // It does not matter which of the two comes first.
        for (first, second) in [(&payment, &transfer), (&transfer, &payment)] {
            assert_eq!(kinship(second, &stored(first.entry.clone(), false)), expected, "{second:?}");
        }
    }
}

#[test]
fn a_payment_of_a_program_is_known_by_its_uetr_and_by_a_tx_id_only_with_payee_and_amount() {
    // The file's UETR; the program's UETR, TxId, debited account and amount.
    for (ours, (uetr, tx_id, payer, amount), expected) in [
        ("u", ("u", "", "a-2", 7), Kinship::Twin),
        ("u", ("u", "", "1002", 100), Kinship::Twin),
        ("u", ("u", "T1", "c", 100), Kinship::None),
        ("u", ("v", "T1", "a-1", 100), Kinship::Similar),
        ("u", ("v", "T1", "a-1", 101), Kinship::None),
        ("u", ("", "T1", "a-1", 100), Kinship::Twin),
        ("", ("", "T1", "a-1", 101), Kinship::Similar),
        ("", ("", "T2", "a-1", 100), Kinship::None),
    ] {
        let draft = draft(Pacs008, "M", Transaction { uetr: ours, ..example() });
        let ids = v1::References { uetr: uetr.into(), transaction_id: tx_id.into(), ..Default::default() };
        let mut entry = v1::Entry { key: "own".into(), references: Some(ids), ..draft.entry.clone() };
        entry.postings[0].account = payer.into();
        entry.postings.iter_mut().for_each(|posting| posting.amount = amount);
        let marks = marks_of_program(&entry, &example_banks());
        let shares_a_mark = draft.marks().any(|ours| marks.contains(&ours));
        assert_eq!(kinship(&draft, &stored(entry.clone(), false)), expected, "{entry:?}");
        assert!(shares_a_mark || expected == Kinship::None, "{entry:?}");
    }
}
