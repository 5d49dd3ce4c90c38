//! Tables of who pays whom, and the bytes of names.

use super::*;

/// Postings such as `A-5030 B+5000 fees+30`. An account's bank is its capital letter; `fees` is declared to collect fees.
fn entry(postings: &str) -> v1::Entry {
    let posting = |text: &str| {
        let (account, amount) = text.split_once(['-', '+']).unwrap();
        let side = if text.contains('-') { Side::Debit } else { Side::Credit };
        v1::Posting {
            account: account.into(),
            side: side.into(),
            amount: amount.parse().unwrap(),
            currency: "CNY".into(),
        }
    };
    v1::Entry { postings: postings.split(' ').map(posting).collect(), ..Default::default() }
}

fn parties(entry: &v1::Entry) -> Parties<'_> {
    Parties::of_entry(entry, |account| match account {
        "fees" => (account, Purpose::Fees),
        _ if account.starts_with(char::is_uppercase) => (&account[..1], Purpose::Bank),
        _ => (account, Purpose::Other),
    })
}

/// Each payee with the banks that may have paid it, and a question mark if the entry does not tell.
fn transfers(entry: &v1::Entry) -> String {
    let parties = parties(entry);
    let transfer = |payee: &Party<'_>| {
        let (payers, is_certain) = parties.payers_of(payee);
        let payers = String::from_iter(payers.iter().map(|payer| payer.bank));
        format!("{payers}>{}{}", payee.bank, if is_certain { "" } else { "?" })
    };
    let mut transfers = Vec::from_iter(parties.payees.iter().map(transfer));
    transfers.sort();
    transfers.join(" ")
}

#[test]
fn a_fee_never_changes_who_pays_whom_in_any_order_of_the_postings() {
    for (postings, expected) in [
        ("A-100 B+100", "A>B"),
        ("A-103 B+100 fees+3", "A>B"),
        ("A-103 B+100 income+3", "A>B"),
        ("A-100 B+100 B-3 fees+3", "A>B"),
        ("A-100 B+100 B2-3 fees+3", "A>B"),
        ("A-102 B+100 B-1 fees+3", "A>B"),
        ("A-1 B+1 B-3 fees+3", "A>B"),
        ("A-103 A2+100 fees+3", "A>A"),
        ("A-100 fees-3 B+103", "A>B"),
        ("A-3 fees+3", "A>fees"),
        ("deposits-100 B+100 B-3 fees+3", "deposits>B"),
        // A POSITION account that is not declared to collect fees is a payee.
        ("A-103 B+100 S+3", "A>B A>S"),
        ("A-100 B+100 B-3 S+3", "A>B ??>S?"),
        ("A-60 C-40 B+100", "??>B"),
        ("A-100 B+100 C-50 D+50", "??>B? ??>D?"),
        ("A-100 A2+100 C-50 D+50", "??>A? ??>D?"),
        ("A-100 B+100 deposits-50 D+50", "A>B? A>D?"),
    ] {
        let mut entry = entry(postings);
        for _ in 0..entry.postings.len() {
            entry.postings.rotate_left(1);
            let blurred = |it: &str| match it.split_once('>').unwrap() {
                (payers, payee) if payers.len() == 2 => format!("??>{payee}"),
                _ => it.to_owned(),
            };
            let (mut found, mut expected) = (
                Vec::from_iter(transfers(&entry).split(' ').map(blurred)),
                Vec::from_iter(expected.split(' ')),
            );
            found.sort();
            expected.sort_unstable();
            assert_eq!(found, expected, "{postings}");
        }
    }
}

#[test]
fn entries_have_the_same_effect_whichever_accounts_and_fees_they_use() {
    let effect = |postings, link| parties(&entry(postings)).effect(link);
    for (postings, link, is_same) in [
        ("A2-100 B+60 B2+40", "", true),
        ("A-103 B+100 fees+3", "", true),
        ("A-99 B+99", "", false),
        ("A-100 C+100", "", false),
        ("A-100 B+100", "post-2", false),
    ] {
        assert_eq!(effect(postings, link) == effect("A-100 B+100", ""), is_same, "{postings}");
    }
}

/// The ledger stores names, so they never change.
#[test]
fn names_keep_their_bytes() {
    const UETR: &str = "7e2ce700-0000-4000-8000-000000000001";
    let ids = |uetr: &str| v1::References {
        uetr: uetr.into(),
        transaction_id: "T1".into(),
        instruction_id: "I1".into(),
        ..Default::default()
    };
    let hex = |name: Name| format!("{:032x}", u128::from_be_bytes(name));
    assert_eq!(hex(payment_name(UETR, false)), UETR.replace('-', ""));
    assert_eq!(hex(payment_name(UETR, true)), "918540609126d87e34b94648e2dfc72e");
    assert_eq!(hex(return_name("R1", "h1", &ids(UETR))), "c78bea8b42d85aa01afb643e184140f5");
    assert_eq!(hex(return_name("R1", "h1", &ids(""))), "4fc2ca1421da79ac9157b8899bfada73");
}

#[test]
fn a_return_has_no_id_that_it_has_copied_from_its_post_or_hold() {
    let ids =
        ["R1", "of-post", "of-hold", "", "NOTPROVIDED"].map(|id| return_id(id, &["of-post", "of-hold"]));
    assert_eq!(ids, [Some("R1"), None, None, None, None]);
}

#[test]
fn a_fee_hides_no_repetition_of_an_amount() {
    for (postings, is_alike) in [
        ("A-103 B+100 fees+3", true),
        ("A-100 B+97 fees+3", true),
        ("A-100 B+100 fees-3 B+3", true),
        ("A-103 B+100 B+3", true),
        ("A-103 B+103", false),
        ("A-100 C+100", false),
        ("A-150 B+50 C+100", false),
    ] {
        let [one, plain] = [postings, "A-100 B+100"].map(entry);
        let [one, plain] = [&one, &plain].map(parties);
        assert_eq!([one.pays_like(&plain), plain.pays_like(&one)], [is_alike; 2], "{postings}");
    }
}

#[test]
fn money_that_passes_through_another_account_is_no_fee() {
    let mut exchange = entry("A-700 yuan+700 dollars-100 A+100");
    exchange.postings[2..].iter_mut().for_each(|posting| posting.currency = "USD".into());
    for entry in [entry("A-100 transit+100 transit-100 B+99 A+1"), exchange] {
        assert_eq!(only_bank(&parties(&entry).payers), Some("A"), "{entry:?}");
    }
}

#[test]
fn the_amount_is_what_the_payees_get() {
    for (postings, expected) in [
        ("A-50 B+50", 50),
        ("A-51 B+50 fees+1", 50),
        ("A-50 B+50 B-1 fees+1", 50),
        ("A-1 fees+1", 1),
        ("A-80 B+50 C+30", 80),
        ("wallet-50 pool+50 A-50 B+50", 50),
        ("B-50 A+50 pool-50 wallet+50", 50),
        ("wallet-51 pool+51 pool-51 other+50 fees+1", 50),
        ("wallet-50 other+50 other-1 fees+1", 50),
        ("wallet-50 wallet+50", 50),
    ] {
        assert_eq!(parties(&entry(postings)).amount(), [(*b"CNY", expected)].into(), "{postings}");
    }
}
