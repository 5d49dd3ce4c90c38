//! The session of docs/clearing/settlement.md#when-a-bank-does-not-pay without a cluster: A owes 1,000 and D 300; B gets 900 and C 400.

use std::path::Path;

use tercet_proto::canonical::encode_entry;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Status;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::settlement::Stage;
use tercet_settlement::planning::books::{Books, name_of, stage_in};
use tercet_settlement::planning::claims::{entries, owner_of};
use tercet_settlement::planning::deed::{Deed, Repay};
use tercet_settlement::planning::doubts::{of_payouts, of_value_date, usual_date};
use tercet_settlement::planning::examples::{cover, session};
use tercet_settlement::planning::exposure::{Exposure, Settlement};
use tercet_settlement::planning::findings::Findings;
use tercet_settlement::planning::funding::{may_lack_funds, unfunded_payers};
use tercet_settlement::planning::instructions::{Out, instructions, last_value_date, to_cancel};
use tercet_settlement::planning::plan::{Nets, credit_of};
use tercet_settlement::planning::record::{Record, Terms};
use tercet_settlement::planning::waterfall::{Part, Shortfall, Source, draw, give_back};

use super::files::File;
use super::reissue::{Choice, ReissueOrder, choose};
use super::sent::Sent;
use super::shares::shares;
use super::sources::{cover_two, sources};

const POSITIONS: [(&str, i128); 4] = [("A", -1_000), ("B", 900), ("C", 400), ("D", -300)];

fn account(name: &str, participant: &str, balance: i64) -> v1::Account {
    let rule =
        v1::AccountRule { account: name.into(), participant: participant.into(), ..Default::default() };
    let (currency, balance, held_debits) = ("CNY".into(), balance.to_string(), "0".into());
    let balances = vec![v1::Balance { currency, balance, held_debits, ..Default::default() }];
    v1::Account { rule: Some(rule), balances, ..Default::default() }
}

fn named(account: v1::Account) -> (String, v1::Account) {
    (name_of(&account).into(), account)
}

fn position(bank: &str, currency: &str, net: i128) -> v1::Position {
    let [position, debits, credits] = [net, (-net).max(0), net.max(0)].map(|amount| amount.to_string());
    let (participant, currency) = (bank.into(), currency.into());
    v1::Position { participant, currency, position, debits, credits }
}

fn books(positions: &[(&str, i128)]) -> Books<'static> {
    let mut books = Books::example(positions.iter().map(|(bank, net)| position(bank, "CNY", *net)).collect());
    books.banks = positions.iter().map(|(bank, _)| named(account(bank, bank, 0))).collect();
    let internal =
        [("of-A", "A", 200), ("fund", "TERCET", 250), ("policy", "INSURER", 50), ("cover:cash", "", 0)];
    books.internal = internal.map(|(name, owner, balance)| named(account(name, owner, balance))).into();
    books
}

fn nets(nets: &[(&str, i128)]) -> Nets {
    nets.iter().map(|(name, net)| ((*name).into(), *net)).collect()
}

fn from(books: &Books<'_>, names: &str) -> Option<Vec<Source>> {
    sources(books, "CNY", &names.split(',').map(Into::into).collect::<Vec<_>>()).ok()
}

pub(super) fn repay(bank: &str, parts: Vec<Part>) -> Deed {
    let (value_date, amount) = ("2026-01-07".into(), parts.iter().map(|part| part.amount).sum());
    Deed::Repay(Repay {
        value_date,
        bank: bank.into(),
        amount,
        reference: "LATE".into(),
        parts,
        set_off: Vec::new(),
        replaces: None,
    })
}

/// A pays 300 in time, and `late` after the cover.
fn default_of_a(books: &Books<'_>, late: i64) -> [Deed; 2] {
    let shares = [("B".into(), 2), ("C".into(), 1)].into();
    let parts = draw("A", 700, &mut from(books, "fund,policy,of-A").unwrap(), &shares).unwrap();
    [cover("A", 300, parts.clone()), repay("A", give_back(late, &parts).unwrap())]
}

fn instructed(books: &Books<'_>, record: &Record) -> Vec<String> {
    let mut told = Vec::new();
    for message in instructions(books, "CNY", record).unwrap() {
        let all =
            message.transfers.iter().map(|one| format!("{}>{} {}", one.debtor, one.creditor, one.amount));
        told.push(format!("{}: {}", message.which.label(), all.collect::<Vec<_>>().join(", ")));
    }
    told
}

fn write(books: &Books<'_>, record: &Record, folder: &Path) {
    for one in instructions(books, "CNY", record).unwrap() {
        File::of(books, "CNY", &one, Out { folder, envelope: false, names_instructing_agent: false })
            .unwrap()
            .write()
            .unwrap();
    }
}

#[test]
fn a_default_instructs_those_who_hold_the_money_and_cancels_what_is_unpaid() {
    let books = books(&POSITIONS);
    let [cover, repay] = default_of_a(&books, 230);
    let record = Record::default().with(cover).with(repay);
    let due = [
        "pay-in: A>TERCET 1000, D>TERCET 300",
        "pay-out: TERCET>B 900, TERCET>C 400",
        "cover-1: B>TERCET 133, C>TERCET 67, INSURER>TERCET 50",
        "repay-1: TERCET>B 133, TERCET>C 67, TERCET>INSURER 30",
    ];
    assert_eq!(instructed(&books, &record), due);

    // Here B is a debtor, too. Its money counts for its pay-in first, then for its share.
    let all = instructions(&self::books(&[("A", -1_000), ("B", -10)]), "CNY", &record).unwrap();
    for (paid, unpaid) in [(4, &[(10, 4), (133, 0)][..]), (10, &[(133, 0)]), (15, &[(133, 5)])] {
        let shortfalls = [Shortfall { bank: "B".into(), owed: 143, paid, parts: Vec::new() }];
        let found = to_cancel(&all, &shortfalls).into_iter().map(|(_, one, paid)| (one.amount, paid));
        assert_eq!(found.collect::<Vec<_>>(), unpaid);
    }
}

#[test]
fn a_cover_freezes_the_defaulter_and_books_a_claim_that_late_money_undoes() {
    let (mut books, mut balances) = (books(&POSITIONS), Nets::new());
    let [cover, repay] = default_of_a(&books, 700);
    let mut book = |deed: &Deed, reference: Option<&str>| {
        let (mut rules, request) = (Vec::new(), entries(&books, "CNY", "step", deed).unwrap());
        for entry in &request {
            encode_entry(entry, &mut Vec::new()).unwrap();
            if let Some(Body::Account(rule)) = &entry.body {
                rules.push(
                    format!("{} ({}) {:?} {:?}", rule.account, rule.participant, rule.role(), rule.status())
                        .replace(" Unspecified", ""),
                );
                books.internal.extend([named(account(&rule.account, &rule.participant, 0))]);
            }
        }
        for (number, entry) in (1..).zip(request.iter().filter(|entry| !entry.postings.is_empty())) {
            assert_eq!(entry.key, format!("step-part-{number}"));
            assert_eq!(entry.references.as_ref().map(|all| all.end_to_end_id.as_str()), reference);
            entry
                .postings
                .iter()
                .for_each(|one| *balances.entry(one.account.clone()).or_default() += credit_of(one));
        }
        assert_eq!(serde_json::from_slice::<Deed>(&request.last().unwrap().payload).unwrap(), *deed);
        balances.retain(|_, balance| *balance != 0);
        (rules.join(", "), balances.clone())
    };
    let rules = "A () Frozen, claim:A (A) Internal, drawn:fund (TERCET) Internal, drawn:of-A (A) Internal, \
                 drawn:policy (INSURER) Internal, share:B (B) Internal, share:C (C) Internal";
    let claim = [("claim:A", -700), ("cover:cash", 500), ("share:B", 133), ("share:C", 67)];
    let taken = [("of-A", -200), ("fund", -250), ("policy", -50)];
    let drawn = [("drawn:of-A", 200), ("drawn:fund", 250), ("drawn:policy", 50)];
    assert_eq!(book(&cover, None), (rules.into(), nets(&[&claim[..], &taken, &drawn].concat())));
    assert_eq!(book(&repay, Some("LATE")), (String::new(), Nets::new()));
    let told = ["B", "policy", "fund", "cover:cash"].map(|account| owner_of(&books, account));
    assert_eq!(told, [Some("B"), Some("INSURER"), None, None]);
}

#[test]
fn a_source_gives_what_it_holds_above_its_floor_and_only_once() {
    let mut books = books(&POSITIONS);
    books.internal.extend([named(account("share:B", "B", 133))]);
    for names in ["fund,of-A,fund", "typo", "A", "cover:cash", "share:B"] {
        assert_eq!(from(&books, names), None, "{names}");
    }
    for (currency, floor, holds) in
        [("CNY", 40, 203), ("CNY", 300, 0), ("USD", 40, 243), ("CNY", i64::MIN, 243)]
    {
        let fund = books.internal.get_mut("fund").unwrap();
        let limit = v1::Limit { currency: currency.into(), floor: Some(floor), ceiling: None };
        (fund.rule.as_mut().unwrap().limits, fund.balances[0].held_debits) = (vec![limit], "7".into());
        assert_eq!(from(&books, "fund").unwrap()[0].holds, holds);
    }
}

#[test]
fn a_dry_run_tells_what_the_funds_lack_for_the_two_largest_debtors() {
    let books = books(&POSITIONS);
    let told = cover_two(&books, "CNY", &from(&books, "of-A,fund,policy").unwrap()).unwrap();
    assert_eq!(told.short_by(), 800);
}

#[test]
fn a_table_of_shares_is_taken_whole_or_refused() {
    let (books, file) = (books(&POSITIONS), tempfile::NamedTempFile::new().unwrap());
    for (row, weights) in [("C,0", Some(vec![20_000, 0])), ("C,-1", None), ("B,1", None), ("X,1", None)] {
        std::fs::write(&file, format!("participant,share\nB,2\n{row}\n")).unwrap();
        assert_eq!(
            shares(&books, file.path(), &Default::default()).ok().map(|(all, _)| all.into_values().collect()),
            weights,
            "{row}"
        );
    }
}

#[test]
fn after_a_restore_only_the_difference_from_the_sent_files_is_instructed() {
    // The reader drops the XXX of a main office, and of no other name.
    let before = [("AAAACNBJXXX", -1_000), ("B", 900), ("bank-of-XXX", 100)];
    let restored = books(&[("AAAACNBJXXX", -950), ("B", 950)]);
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let [first, both, other] = folders.each_ref().map(|folder| folder.path().to_owned());
    write(&books(&before), &Record::default(), &first);
    let sent = Sent::read(&restored, &[first.clone(), first.clone()]).unwrap();
    assert_eq!(sent.currencies().collect::<Vec<_>>(), ["CNY"]);
    let read = sent.legs("CNY").next().unwrap().1;
    assert_eq!(read.date.as_deref(), Some("2026-01-05"));
    let terms =
        Terms { sent: sent.rounds(&restored, "CNY").unwrap(), created_us: Some(7_000_000), value_date: None };
    assert_eq!(terms.sent, [nets(&before)]);
    let record = Record::planned(terms);
    let due = [
        "difference-1-pay-in: bank-of-XXX>TERCET 100",
        "difference-1-pay-out: TERCET>AAAACNBJXXX 50, TERCET>B 50",
    ];
    assert_eq!(instructed(&restored, &record)[2..], due);

    write(&restored, &record, &both);
    let (all, due) =
        (Sent::read_own(&restored, Some(&both)).unwrap(), instructions(&restored, "CNY", &record).unwrap());
    assert_eq!(all.legs("CNY").next().unwrap().1.created_us, Some(7_000_000));
    let differs = |files: &Sent, due| files.difference(&restored, "CNY", due, |_| true).is_some();
    assert_eq!([differs(&all, &due), differs(&sent, &due), differs(&all, &due[..2])], [false, true, true]);

    let is_refused =
        |folders: &[_]| Sent::read(&restored, folders).unwrap().rounds(&restored, "CNY").is_err();
    write(&books(&[&before[..], &[("C", 30), ("D", -30)]].concat()), &Record::default(), &other);
    assert!(is_refused(&[first.clone(), other]), "two versions");
    let names = ["j-2-CNY-pay-in.pacs009.xml", "j-2-CNY-pay-out.pacs009.xml"];
    names.iter().for_each(|name| std::fs::remove_file(both.join(name)).unwrap());
    assert!(is_refused(&[both]), "the first round is missing");
    let text = std::fs::read_to_string(first.join(names[1])).unwrap();
    std::fs::write(first.join(names[1]), text.replace("<NbOfTxs>2", "<NbOfTxs>3")).unwrap();
    assert!(is_refused(&[first]), "a transfer is missing");
}

#[test]
fn a_payout_to_a_bank_with_covered_or_overdue_debt_needs_anyway() {
    for (claim, status, net, due, (risks, remarks)) in [
        (0, Status::Open, -1, None, (0, 0)),
        (-1, Status::Open, 1, None, (1, 0)),
        (0, Status::Open, -1, Some("2026-01-04"), (1, 0)),
        (0, Status::Open, 1, Some("2026-01-04"), (0, 0)),
        (0, Status::Open, -1, Some("2026-01-05"), (0, 1)),
        (0, Status::Frozen, -1, None, (1, 0)),
        (0, Status::Frozen, 1, None, (1, 0)),
    ] {
        let (mut books, mut found) = (books(&POSITIONS), Findings::default());
        books.banks.get_mut("B").unwrap().rule.as_mut().unwrap().set_status(status);
        let earlier = session(1, &[Stage::Prepared][..usize::from(due.is_some())]);
        let terms = Terms { value_date: due.map(str::to_owned), ..Terms::default() };
        let record = Record { settlement: earlier.settlements.first().cloned(), ..Record::planned(terms) };
        let unsettled =
            Settlement { session: earlier, currency: "CNY".into(), positions: nets(&[("B", net)]), record };
        let parts = draw("B", -claim, &mut [], &[("C".into(), 1)].into()).unwrap();
        let record = Record::default().with(cover("B", 0, parts));
        let covered =
            Settlement { session: session(3, &[]), currency: "USD".into(), positions: Nets::new(), record };
        let exposure = Exposure::of(&books.names, &[unsettled, covered]);
        of_payouts(&books, &exposure, (["B"].into_iter(), "CNY", "2026-01-05"), &mut found);
        assert_eq!((found.risks.0.len(), found.remarks.len()), (risks, remarks), "{found:?}");
    }
}

#[test]
fn a_value_date_before_the_session_or_over_14_days_ahead_needs_anyway() {
    let books = books(&[]);
    assert_eq!(usual_date(&books, &Record::default()), "2026-01-06");
    for (date, risks) in [("2026-01-04", 1), ("2026-01-05", 0), ("2026-01-20", 0), ("2026-01-21", 1)] {
        let mut found = Findings::default();
        of_value_date(&books, &[], date, false, &mut found);
        assert!(found.risks.0.is_empty(), "{date}");
        of_value_date(&books, &[], date, true, &mut found);
        assert_eq!(found.risks.0.len(), risks, "{date}");
    }
}

#[test]
fn a_session_is_settled_in_each_currency_in_which_banks_have_paid() {
    for net in [-5, 5] {
        let mut books =
            Books::example(vec![position("A", "USD", net), position("A", "CNY", 0), position("", "CNY", 9)]);
        assert_eq!(books.currency(None).unwrap(), "USD");
        assert_eq!(books.currency(Some(&"CNY".into())).unwrap(), "CNY");
        assert!(books.currency(Some(&"EUR".into())).is_err());
        assert_eq!(books.by_participant("CNY").unwrap(), Nets::new());
        books.session = session(2, &[Stage::Final]);
        assert_eq!(
            ["CNY", "USD"].map(|code| stage_in(&books.session, code)),
            [Stage::Final, Stage::Unspecified]
        );
        assert!(books.currency(None).is_err());
    }
}

#[test]
fn only_deposits_and_accounts_that_hold_the_money_fund_a_payout() {
    use v1::entry::Kind::{Adjustment, Payment};
    let mut books = books(&POSITIONS);
    books.transit.extend([("deposits".into(), true), ("open".into(), false)]);
    let posting = |(account, credit): &(&str, i64)| v1::Posting {
        account: (*account).into(),
        side: if *credit < 0 { v1::posting::Side::Debit } else { v1::posting::Side::Credit }.into(),
        amount: credit.abs(),
        currency: "CNY".into(),
    };
    for (kind, postings, expected) in [
        (Payment, &[("deposits", -5), ("B", 5)][..], false),
        (Adjustment, &[("open", -5), ("B", 5)], false),
        (Payment, &[("open", -5), ("B", 5)], true),
        (Adjustment, &[("fund", -5), ("B", 5)], true),
        (Payment, &[("wallet", -5), ("pool", 5), ("A", -5), ("B", 5)], false),
    ] {
        let entry = v1::Entry {
            kind: kind.into(),
            postings: postings.iter().map(posting).collect(),
            ..Default::default()
        };
        assert_eq!(may_lack_funds(&books, &entry, postings[0].0, "CNY"), expected, "{postings:?}");
    }
    let paid = nets(&[("fund", -5), ("of-A", 3), ("undeclared", -9)]);
    assert_eq!(unfunded_payers(&books, "CNY", &paid, 250), [("undeclared", 9)]);
    assert_eq!(unfunded_payers(&books, "CNY", &paid, 251), [("undeclared", 9), ("fund", 5)]);
    books.internal.extend([named(account("equity", "", -1))]);
    assert_eq!(unfunded_payers(&books, "CNY", &paid, 0).len(), 2);
    books.internal.extend([named(account("tercet-fees:fund", "", 0))]);
    assert_eq!(unfunded_payers(&books, "CNY", &paid, 0).len(), 1);
    for (from_wallets, payers) in [(250, 1), (251, 2)] {
        books.from_wallets.insert("CNY".into(), from_wallets);
        assert_eq!(unfunded_payers(&books, "CNY", &paid, 0).len(), payers, "{from_wallets}");
    }
}

#[test]
fn a_reissue_keeps_the_ids_omits_what_is_cancelled_and_is_not_repeated() {
    let books = books(&POSITIONS);
    let [cover, _] = default_of_a(&books, 1);
    let record = Record::default().with(cover);
    let ask = |record: &Record, names: &[&str], date: &str| {
        let args = ReissueOrder {
            unexecuted: names.iter().map(|&name| name.into()).collect(),
            reason: "closed".into(),
        };
        choose(&instructions(&books, "CNY", record).unwrap(), record, &args, date).ok()
    };
    let both = ["pay-in", "pay-out"];
    let Some(Choice::New(first)) = ask(&record, &both, "2026-01-07") else { panic!("it is new") };
    let once = record.with(Deed::Reissue(first.clone()));
    assert_eq!(
        instructed(&books, &once)[3..],
        ["reissue-1-pay-in: D>TERCET 300", "reissue-1-pay-out: TERCET>B 900, TERCET>C 400"]
    );
    let all = instructions(&books, "CNY", &once).unwrap();
    assert_eq!(all[4].transfers[0].uetr, all[1].transfers[0].uetr);
    assert_eq!(ask(&once, &both, "2026-01-07"), Some(Choice::Repeats(1, first)));
    assert_eq!(once.due_date(&books.session), "2026-01-07");

    let (of_a, to_b) = (&all[0].transfers[0].uetr, &all[1].transfers[0].uetr);
    for (names, date) in [([&**of_a], "2026-01-08"), (["repay-1"], "2026-01-08"), (["cover-1"], "2026-01-06")]
    {
        assert_eq!(ask(&once, &names, date), None, "{names:?}");
    }
    let Some(Choice::New(second)) = ask(&once, &[to_b], "2026-01-08") else { panic!("it is new") };
    let twice = once.with(Deed::Reissue(second));
    assert_eq!(instructed(&books, &twice)[5..], ["reissue-2-pay-out: TERCET>B 900"]);
    assert_eq!(last_value_date(&books, "CNY", &twice).unwrap(), "2026-01-08");
    assert_eq!(ask(&twice, &both, "2026-01-07"), None, "it is replaced");
    let settled = Record { settlement: session(2, &[Stage::Final]).settlements.pop(), ..twice.clone() };
    assert_eq!(ask(&settled, &both, "2026-01-09"), None);

    // After a restore, a reissue alone does not show what was sent.
    let folder = tempfile::tempdir().unwrap();
    write(&books, &twice, folder.path());
    let rounds = || Sent::read(&books, &[folder.path().to_owned()]).unwrap().rounds(&books, "CNY").ok();
    assert_eq!(rounds(), Some(vec![nets(&POSITIONS)]));
    std::fs::remove_file(folder.path().join("j-2-CNY-pay-out.pacs009.xml")).unwrap();
    assert_eq!(rounds(), None);
}
