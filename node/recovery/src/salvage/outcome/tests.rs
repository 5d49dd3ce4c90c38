//! The verdicts on entries that the two histories have treated differently.

use tercet_clearing::import::{Fate, tombstone_note};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use super::*;
use crate::salvage::decide::{Action, Decisions};
use crate::salvage::leave::Flags;
use crate::salvage::sent::SentOut;
use crate::salvage::survey::Line;
use crate::salvage::tombstones;

const TODAY: &str = "2026-01-05";

/// A payment of a message.
fn pay(key: &str, message: &str, amount: i64) -> v1::Entry {
    let posting = |(account, side): (&str, Side)| v1::Posting {
        account: account.into(),
        side: side.into(),
        amount,
        currency: "CNY".into(),
    };
    v1::Entry {
        key: key.into(),
        kind: Kind::Payment.into(),
        business_date: TODAY.into(),
        postings: [("A", Side::Debit), ("B", Side::Credit)].map(posting).into(),
        references: Some(v1::References { message_id: message.into(), ..Default::default() }),
        ..Default::default()
    }
}

fn reversal(key: &str, target: &v1::Entry) -> v1::Entry {
    let (relation, content_hash) = (Relation::Reverses.into(), content_hash(target).unwrap());
    let link = Some(Box::new(v1::Link { relation, key: target.key.clone(), content_hash }));
    v1::Entry { kind: Kind::Reversal.into(), link, ..pay(key, "R", 5) }
}

fn booked(entry: v1::Entry) -> v1::StoredEntry {
    let (content_hash, accounting_date) = (content_hash(&entry).unwrap(), TODAY.into());
    v1::StoredEntry { entry: Some(entry), content_hash, session: 1, accounting_date, ..Default::default() }
}

fn refused(entry: v1::Entry) -> v1::StoredEntry {
    let refusal = v1::Refusal { reason: "LIMIT_EXCEEDED".into(), ..Default::default() };
    v1::StoredEntry { refused: Some(refusal), ..booked(entry) }
}

fn old(stored: &v1::StoredEntry) -> Old {
    let salvaged = Salvaged {
        journal: "j".into(),
        seq: None,
        had_conditions: false,
        why: None,
        repeats_references_of: Vec::new(),
        not_repeated: false,
        entry_hash: None,
        content_hash: hex(&stored.content_hash),
        recorded_at: String::new(),
        class: String::new(),
        evidence: Evidence::Acknowledged,
        now: Now::New,
        now_seq: None,
        now_entry_hash: None,
        outcomes: None,
        rebook: None,
        net_request: None,
    };
    Old {
        entry: stored.entry.clone().unwrap(),
        salvaged,
        then: outcome_of(stored).result,
        refusal: stored.refused.clone(),
        may_be_shown: false,
        is_by_writer: false,
        request: None,
        is_behind_gap: false,
        is_unlikely: false,
        recorded_at_us: 0,
    }
}

/// The verdicts on the entries of the lost city that are listed.
fn verdicts(then: &[v1::StoredEntry], now: &[v1::StoredEntry], open: &str) -> Vec<Verdict> {
    let (mut judge, dates) = (Judge::default(), Dates { open: open.into(), ..Dates::default() });
    let find = |key: &str| now.iter().find(|stored| outcome_of(stored).key == key).cloned().map(as_refusal);
    then.iter().for_each(|stored| judge.foresee(&old(stored)));
    let decide = |old: Old| {
        let attempts = attempt_keys(&old.entry.key).map_while(|key| find(&key)).collect();
        judge.decide(
            &old,
            Some(&dates),
            &Holders { own: find(&old.entry.key), attempts, ..Holders::default() },
        )
    };
    then.iter().map(old).filter_map(decide).collect()
}

#[test]
fn an_imported_payment_is_a_conflict_until_it_is_booked_as_often_as_its_bank_was_told() {
    let (m, n) = (|key| pay(key, "M", 5), |key| pay(key, "N", 5));
    let (first, second, third) = ("iso:ab", "iso:ab:2", "iso:ab:3");
    let saved_again = v1::Entry { payload: "<a/>".into(), ..m(first) };
    let undone = Some(v1::Undone { by_seq: 9, left: Vec::new() });
    let partly = Some(v1::Undone { by_seq: 9, left: pay("", "", 1).postings });
    let resent = vec![refused(m(first)), booked(n(second))];
    // What the city had, what the journal has, and the listed verdict with the key that stands in.
    for (then, now, expected) in [
        (vec![booked(m(first))], vec![booked(m(first))], Some((Now::Present, ""))),
        (vec![booked(m(first))], vec![refused(m(first))], Some((Now::Conflict, second))),
        (vec![booked(m(first))], vec![refused(saved_again)], Some((Now::Conflict, second))),
        (vec![booked(m(first))], vec![refused(m(first)), refused(n(second))], Some((Now::Conflict, third))),
        (vec![booked(m(first))], vec![refused(m(first)), booked(m(second))], Some((Now::Present, second))),
        (vec![booked(m(first))], resent.clone(), Some((Now::Present, second))),
        (
            vec![booked(m(first))],
            vec![refused(m(first)), booked(pay(second, "N", 4))],
            Some((Now::Conflict, "")),
        ),
        (vec![refused(m(first))], vec![], Some((Now::New, ""))),
        (vec![refused(m(first))], vec![refused(m(first))], None),
        (vec![refused(m(first))], vec![booked(m(first))], Some((Now::Conflict, ""))),
        (vec![refused(m(first))], vec![booked(n(first))], None),
        (vec![refused(m(first))], vec![v1::StoredEntry { undone, ..booked(m(first)) }], None),
        (
            vec![refused(m(first))],
            vec![v1::StoredEntry { undone: partly, ..booked(m(first)) }],
            Some((Now::Conflict, "")),
        ),
        (resent.clone(), vec![booked(m(first))], Some((Now::ImportAgain, ""))),
        (resent.clone(), vec![refused(n(first))], Some((Now::Conflict, second))),
        (resent.clone(), vec![refused(m(first)), refused(n(second))], Some((Now::Conflict, third))),
        (resent, vec![refused(m(first))], Some((Now::ImportAgain, ""))),
    ] {
        let verdicts = verdicts(&then, &now, TODAY);
        let found: Vec<_> =
            verdicts.iter().map(|it| (it.now, it.rebook.as_ref().map_or("", |entry| &entry.key))).collect();
        assert_eq!(found, expected.as_slice(), "{then:?}\n{now:?}");
    }
}

const MESSAGE: &str = "iso:8.20260105.0000abcd.ab";

fn rejection(key: &str, why: &'static str) -> v1::StoredEntry {
    let (kind, business_date) = (Kind::Note.into(), TODAY.into());
    booked(v1::Entry { key: key.into(), kind, business_date, payload: why.into(), ..Default::default() })
}

#[test]
fn a_rejection_comes_back_and_is_never_taken_for_its_payment() {
    let second = format!("{MESSAGE}:2");
    let (paid, lifted) = (booked(pay(MESSAGE, "M", 5)), booked(pay(&second, "M", 5)));
    let (rejected, again) = (rejection(MESSAGE, "AM05"), rejection(MESSAGE, "RC01"));
    let undone = v1::StoredEntry { undone: Some(v1::Undone { by_seq: 9, left: Vec::new() }), ..paid.clone() };
    let after_cut_off = refused(rejected.entry.clone().unwrap());
    for (then, now, expected) in [
        (vec![&rejected], vec![], "New".to_owned()),
        (vec![&after_cut_off], vec![], "New".into()),
        (vec![&after_cut_off], vec![&paid], "Conflict".into()),
        (vec![&after_cut_off], vec![&undone], String::new()),
        (vec![&rejected], vec![&rejected], "Present".into()),
        (vec![&rejected], vec![&again], "moot".into()),
        (vec![&rejected], vec![&paid], "Conflict".into()),
        (vec![&rejected], vec![&undone], "moot".into()),
        (vec![&paid], vec![&rejected], format!("Conflict {second}")),
        (vec![&paid], vec![&rejected, &lifted], format!("Present {second}")),
        (vec![&rejected, &lifted], vec![], "New, ImportAgain".into()),
        (vec![&rejected, &lifted], vec![&rejected], "Present, New".into()),
        (vec![&rejected, &lifted], vec![&paid], "moot, moot".into()),
    ] {
        let [then, now] = [then, now].map(|all| Vec::from_iter(all.into_iter().cloned()));
        let words = verdicts(&then, &now, TODAY).into_iter().map(|it| match it.rebook {
            _ if it.is_moot => "moot".to_owned(),
            Some(instead) => format!("{:?} {}", it.now, instead.key),
            None => format!("{:?}", it.now),
        });
        assert_eq!(words.collect::<Vec<_>>().join(", "), expected, "{then:?}\n{now:?}");
    }
    for open in ["2026-01-04", "2026-01-06"] {
        let moved = verdicts(std::slice::from_ref(&rejected), &[], open).remove(0);
        assert_eq!((moved.now, moved.rebook.map(|it| it.business_date)), (Now::New, Some(open.into())));
    }
}

#[test]
fn a_rebooked_entry_keeps_its_label_and_an_imported_return_its_key() {
    let (fee, payment) = (pay("tercet-fee:1", "M", 5), pay(MESSAGE, "M", 5));
    let back = reversal("iso:4.20260105.0000abcd.cd", &payment);
    let then = [&fee, &payment, &back].map(|it| booked(it.clone()));
    let listed = verdicts(&then, &[refused(fee), refused(payment)], TODAY);
    let [fee, payment, returned] = [0, 1, 2].map(|at| listed[at].rebook.clone().unwrap());
    assert_eq!(
        (Label::of(&fee.key), transaction_of(&fee.key)),
        (Some(Label::Fee), transaction_of("tercet-fee:1"))
    );
    assert_eq!(returned, reversal(&back.key, &payment));
}

#[test]
fn what_links_to_a_conflict_is_rebooked_with_it_or_imported_again() {
    let payment = pay("p", "M", 5);
    let then = [payment.clone(), reversal("r", &payment), reversal("iso:cd", &payment)].map(booked);
    let mut now = vec![refused(payment)];
    let listed = verdicts(&then, &now, "2026-01-06");
    assert_eq!(
        listed.iter().map(|it| it.now).collect::<Vec<_>>(),
        [Now::Conflict, Now::Conflict, Now::ImportAgain]
    );
    let [payment, back] = [0, 1].map(|at| listed[at].rebook.clone().unwrap());
    // The hash is the beginning of the SHA-256 of "p".
    assert_eq!(
        (&*payment.key, &*payment.business_date),
        ("rebooked:148de9c5a7a44d19e56cd9ae1a554bf6:2", "2026-01-06")
    );
    assert_eq!((&*back.key, &back.link), ("r", &reversal("r", &payment).link));

    now.extend([payment, back].map(booked));
    let again = verdicts(&then, &now, "2026-01-07");
    assert_eq!(
        again.iter().map(|it| it.now).collect::<Vec<_>>(),
        [Now::Present, Now::Present, Now::ImportAgain]
    );
}

#[test]
fn another_session_is_a_conflict_only_if_one_of_the_two_has_instructions() {
    let in_session = |session| v1::StoredEntry { session, ..booked(pay("p", "M", 5)) };
    for (now, settled, currency, expected) in [
        (2, 2, "CNY", Now::Present),
        (1, 2, "CNY", Now::Conflict),
        (1, 1, "CNY", Now::Conflict),
        (1, 3, "CNY", Now::Present),
        (1, 2, "USD", Now::Present),
    ] {
        let lost = v1::Settlement { session: settled, currency: currency.into(), ..Default::default() };
        let mut settlement = booked(pay("s", "", 1));
        settlement.entry.as_mut().unwrap().body = Some(Body::Settlement(Box::new(lost)));
        let verdict = verdicts(&[in_session(2), settlement], &[in_session(now)], TODAY).remove(0);
        assert_eq!(
            (verdict.now, verdict.outcomes.is_some()),
            (expected, now != 2),
            "{now} {settled} {currency}"
        );
    }
}

fn hold() -> v1::Entry {
    v1::Entry { kind: Kind::Hold.into(), ..pay("hold", "M", 5) }
}

fn of_hold(kind: Kind, relation: Relation, entry: v1::Entry) -> v1::Entry {
    let link =
        v1::Link { relation: relation.into(), key: hold().key, content_hash: content_hash(&hold()).unwrap() };
    v1::Entry { kind: kind.into(), link: Some(Box::new(link)), ..entry }
}

/// The verdicts on consecutive lost entries.
fn judged(then: &[&v1::Entry], holders: impl Fn(&v1::Entry) -> Holders) -> Vec<Option<Verdict>> {
    let (mut judge, dates) = (Judge::default(), Dates { open: TODAY.into(), ..Dates::default() });
    let mut lost: Vec<Old> = then.iter().map(|entry| old(&booked((*entry).clone()))).collect();
    for (seq, old) in (1..).zip(&mut lost) {
        old.salvaged.seq = Some(seq);
        judge.foresee(old);
    }
    lost.iter().map(|old| judge.decide(old, Some(&dates), &holders(&old.entry))).collect()
}

#[test]
fn a_time_out_is_repeated_unless_its_hold_is_dropped_or_times_out_by_itself() {
    let key = tercet_ledger::records::timeout_key(&content_hash(&hold()).unwrap());
    let void = of_hold(Kind::Void, Relation::Voids, v1::Entry { postings: Vec::new(), ..pay(&key, "M", 1) });
    let (held, part, payment) =
        (hold(), of_hold(Kind::Post, Relation::Posts, pay("part", "M", 2)), pay("p", "N", 5));
    // The lost entries, the hold's state now, whether its time is running, and what becomes of each entry.
    for (then, state, is_target_timing_out, expected) in [
        (vec![&held, &void, &payment], None, false, "moot skipped new"),
        (vec![&held, &part, &void], None, false, "new new new"),
        (vec![&payment, &void], Some(State::Open), false, "new new"),
        (vec![&void, &payment], Some(State::Open), false, "new new"),
        (vec![&void, &payment], Some(State::Open), true, "skipped new"),
        (vec![&part, &void, &payment], Some(State::Voided), false, "conflict skipped new"),
        (vec![&void], Some(State::Posted), false, "conflict"),
    ] {
        let verdicts = judged(&then, |entry| {
            let fate = entry
                .link
                .as_ref()
                .and(state)
                .map(|state| v1::Fate { state: state.into(), ..Default::default() });
            let target = fate.map(|fate| v1::StoredEntry { fate: Some(fate), ..booked(hold()) });
            Holders { target, is_target_timing_out, ..Holders::default() }
        });
        let words = verdicts.into_iter().map(|verdict| match verdict {
            None => "skipped".to_owned(),
            Some(verdict) if verdict.is_moot => "moot".to_owned(),
            Some(verdict) => format!("{:?}", verdict.now).to_lowercase(),
        });
        assert_eq!(words.collect::<Vec<_>>().join(" "), expected, "{state:?}");
    }
}

#[test]
fn a_lost_amendment_releases_no_holds_and_overrides_no_newer_time_out() {
    let amend = |hold_timeout_seconds, release_inherited_holds, session_caps| {
        let amendment = v1::Amendment {
            hold_timeout_seconds,
            release_inherited_holds,
            session_caps,
            ..Default::default()
        };
        v1::Entry {
            key: "rule".into(),
            kind: Kind::Amendment.into(),
            business_date: TODAY.into(),
            body: Some(Body::Amendment(Box::new(amendment))),
            ..Default::default()
        }
    };
    for (lost, has_newer, expected) in [
        (amend(Some(5), false, false), false, Some(amend(Some(5), false, false))),
        (amend(Some(0), false, false), true, None),
        (amend(None, true, false), false, None),
        (amend(Some(5), true, false), false, Some(amend(Some(5), false, false))),
        (amend(Some(5), true, true), true, Some(amend(None, false, true))),
    ] {
        let judge = |own: Option<v1::Entry>| {
            let others = Vec::from_iter(has_newer.then(|| booked(amend(Some(9), false, false))));
            let verdicts = judged(&[&lost], |_| Holders {
                own: own.clone().map(booked),
                others: others.clone(),
                ..Holders::default()
            });
            verdicts.into_iter().flatten().next().unwrap()
        };
        assert_eq!(judge(None).offer(&old(&booked(lost.clone()))), expected);
        let again = judge(expected);
        assert!(again.is_moot || again.now == Now::Present, "{again:?}");
    }
}

/// What `--book` does about a lost entry if the journal has `own` under its key.
fn action_on(mut old: Old, own: Option<v1::StoredEntry>, decisions: &Decisions) -> String {
    let own = own.map(as_refusal);
    let attempts = Vec::from_iter(own.clone().filter(|own| own.refused.is_some()));
    let (dates, holders) =
        (Dates { open: TODAY.into(), ..Dates::default() }, Holders { own, attempts, ..Holders::default() });
    let Some(verdict) = Judge::default().decide(&old, Some(&dates), &holders) else {
        return "nothing".into();
    };
    let verdict = SentOut::default().review(&old, verdict);
    if old.refusal.is_some() {
        old.salvaged.evidence = Evidence::Refused;
    }
    let request = [Line { old, verdict }];
    let action = decisions.of_request(&request).remove(0);
    let tombstone = tombstones::due(&request[0], &action).first().and_then(Tombstone::read);
    match (tombstone, action) {
        (Some(tombstone), _) => tombstone.outcome,
        (_, Action::Book(entry)) => format!("book {:.8}", entry.key),
        (_, Action::Ask(pending)) => format!("ask {}", pending.flag),
        (_, other) => format!("{other:?}"),
    }
}

#[test]
fn what_must_not_be_booked_uses_up_its_key_and_only_its_name_takes_that_back() {
    let entry = pay("p", "M", 5);
    let (paid, denied) = (booked(entry.clone()), refused(entry.clone()));
    let tombstone = |fate| booked(tombstone_note(&entry, fate, TODAY));
    let (left, barred) =
        (tombstone(Fate::LeftOut), tombstone(Fate::Refused(denied.refused.as_ref().unwrap())));
    let leave = |name: &str| Decisions {
        leave: vec![v1::salvage_report::Left { entries: vec![name.into()], ..Default::default() }],
        ..Decisions::default()
    };
    let flags = |name: &str| Flags { accept: vec![name.into()], leave: Vec::new() };
    let accept = |name: &str| Decisions { flags: flags(name), rebook: true, ..Decisions::default() };
    let both = |left: &str, accepted: &str| Decisions {
        flags: Flags { leave: leave(left).leave, ..flags(accepted) },
        ..leave(left)
    };
    let undone = v1::StoredEntry { undone: Some(v1::Undone { by_seq: 9, left: Vec::new() }), ..paid.clone() };
    let dropped = || Decisions { is_dropped: true, ..leave("j:*") };
    for (then, now, decisions, expected) in [
        (&denied, None, Decisions::default(), "LIMIT_EXCEEDED"),
        (&denied, None, dropped(), "LIMIT_EXCEEDED"),
        (&denied, Some(&barred), Decisions::default(), "nothing"),
        (&paid, Some(&barred), Decisions::default(), "ask --rebook"),
        (&paid, None, leave("j:p"), "LEFT_OUT"),
        (&paid, Some(&left), leave("j:p"), "Leave"),
        (&paid, Some(&left), accept("j:*"), "ask --accept"),
        (&paid, Some(&left), accept("j:p"), "book rebooked"),
        (&paid, Some(&paid), leave("j:p"), "ask --accept"),
        (&paid, Some(&paid), leave("j:*"), "ask --accept"),
        (&paid, Some(&undone), leave("j:*"), "Present"),
        (&paid, Some(&paid), Decisions { flags: flags("j:*"), ..leave("j:p") }, "Present"),
        (&paid, Some(&paid), both("j:p*", "j:p*"), "Present"),
        (&paid, Some(&paid), both("j:p*", "j:*"), "ask --accept"),
        (&paid, None, both("j:p*", "j:p*"), "LEFT_OUT"),
        (&denied, Some(&paid), leave("j:p"), "Leave"),
        (&denied, Some(&paid), leave("j:*"), "ask "),
        // A second disaster has lost the tombstone.
        (&left, None, dropped(), "book p"),
        (&left, Some(&paid), Decisions::default(), "ask "),
        (&left, Some(&paid), Decisions { flags: flags("j:p"), ..leave("j:p") }, "Leave"),
        // The restored backup is older than the takeover, and has the payment that was left out after it.
        (&left, Some(&paid), Decisions { inherited: leave("j:p").leave, ..leave("j:p") }, "ask "),
        // That --leave may only have said that the journal has the payment in another session.
        (&paid, None, Decisions { inherited: leave("j:p").leave, ..leave("j:p") }, "ask --accept"),
        // Another epoch has a line with this name, for which the `--accept` is meant.
        (&denied, Some(&paid), Decisions { flags: flags("j:p"), ..leave("j:p") }, "Leave"),
        (&paid, Some(&paid), Decisions { of_earlier: leave("j:p").leave, ..leave("j:p") }, "Present"),
    ] {
        assert_eq!(
            action_on(old(then), now.cloned(), &decisions),
            expected,
            "{then:?}\n{now:?}\n{decisions:?}"
        );
    }
}

#[test]
fn a_waiting_payment_is_shown_only_in_a_journal_of_class_city() {
    let mut old = old(&booked(pay("p", "M", 5)));
    (old.salvaged.evidence, old.salvaged.seq) = (Evidence::NotAcknowledged, Some(1));
    for (of_class_city, class, expected) in [("j", "geo", true), ("j", "city", false), ("k", "geo", false)] {
        old.salvaged.class = class.into();
        let sent = SentOut::new([of_class_city.to_owned()].into_iter());
        assert_eq!(sent.review(&old, Verdict::new(Now::New, None)).was_sent_out, expected);
    }
}

#[test]
fn an_entry_without_a_receipt_counts_only_if_it_may_have_been_shown() {
    let entry = pay("p", "M", 5);
    for (then, unseen, shown) in [
        (booked(entry.clone()), "Ignore", "ask --accept"),
        (refused(entry), "nothing", "LIMIT_EXCEEDED"),
        (rejection(MESSAGE, "AM05"), "Ignore", "book iso:8.20"),
    ] {
        let actions = [false, true].map(|may_be_shown| {
            let mut old = Old { may_be_shown, ..old(&then) };
            (old.salvaged.evidence, old.salvaged.seq) = (Evidence::NotAcknowledged, Some(1));
            action_on(old, None, &Decisions::default())
        });
        assert_eq!(actions, [unseen, shown]);
    }
}
