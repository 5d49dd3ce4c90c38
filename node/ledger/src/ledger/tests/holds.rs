//! Which holds time out, what is told of their end, and how much may be held.

use tercet_proto::canonical::{BusinessDate, EntryHasher};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::{AccountRule, Amendment, Cutoff, Entry, HoldTerms, Limit, Link, SessionClose};

use super::clearing_rules::{append, control, declare, house, link, paid, send};
use super::support::{Replica, payment, request, settings, takeover};
use crate::epoch::Epoch;
use crate::ledger::journal::fates::Fate;
use crate::ledger::storage::kept::Stored;
use crate::ledger::{Command, DueHolds, HoldSurvey};
use crate::records::{salvaged_hold_key, timeout_key};

fn amend(replica: &mut Replica, amendment: Amendment) {
    let entry = control(
        &format!("amend{}", replica.log.len()),
        Kind::Amendment,
        Body::Amendment(Box::new(amendment)),
    );
    assert_eq!(append(replica, &entry), None);
}

fn set_timeout(replica: &mut Replica, seconds: u32) {
    amend(replica, Amendment { hold_timeout_seconds: Some(seconds), ..Default::default() });
}

fn hold(replica: &mut Replica, key: &str, expires_on: &str) -> Entry {
    let uetr = u8::try_from(replica.log.len()).unwrap();
    let entry = Entry { kind: Kind::Hold.into(), expires_on: expires_on.into(), ..paid(key, "C", uetr) };
    assert_eq!(append(replica, &entry), None);
    entry
}

fn restart(replica: &mut Replica) {
    replica.checkpoint();
    replica.restart();
}

/// The keys of the holds that may be voided so many seconds after the newest entry, by the wall clock.
fn due(replica: &Replica, seconds: i64, is_recovering: bool) -> Vec<String> {
    let (ledger, mut keys) = (&replica.ledger, Vec::new());
    for (journal, period) in ledger.timeout_periods() {
        let now_us = ledger.recorded_at_us() + seconds * 1_000_000;
        let due = DueHolds { through: *period.seqs.end(), now_us, regardless_through: 0 };
        let seqs =
            ledger.timed_holds(journal, is_recovering).unwrap().next_due(&mut { *period.seqs.start() }, due);
        keys.extend(seqs.unwrap().into_iter().map(|seq| journal.hold(seq).unwrap().key));
    }
    keys
}

#[test]
fn a_hold_keeps_the_timeout_that_it_was_booked_with() {
    let mut replica = house();
    hold(&mut replica, "before", "");
    for (seconds, key) in [(600, "slow"), (0, "never"), (60, "quick")] {
        set_timeout(&mut replica, seconds);
        hold(&mut replica, key, "");
    }
    hold(&mut replica, "dated", "2026-03-09");
    (1..=20).for_each(|seconds| set_timeout(&mut replica, seconds));
    restart(&mut replica);
    assert!(due(&replica, 30, false).is_empty());
    assert_eq!(due(&replica, 60, false), ["quick"]);
    assert_eq!(due(&replica, 86_400, false), ["slow", "quick"]);
}

#[test]
fn an_own_timeout_needs_a_permit_replaces_the_journals_and_waits_for_a_recovery() {
    let mut replica = house();
    let timed = |timeout_seconds| Entry {
        kind: Kind::Hold.into(),
        body: Some(Body::Hold(Box::new(HoldTerms { timeout_seconds }))),
        ..paid("own", "C", 1)
    };
    set_timeout(&mut replica, 5);
    assert_eq!(append(&mut replica, &timed(60)), Some(Reason::KindInvalid));
    amend(&mut replica, Amendment { own_hold_timeouts: true, ..Default::default() });
    restart(&mut replica);
    assert_eq!(append(&mut replica, &timed(60)), None);
    let due_us = replica.ledger.recorded_at_us() + 60_000_000;
    assert_eq!(append(&mut replica, &timed(59)), Some(Reason::KeyConflict));
    replica.command(&Command::OpenEpoch(Box::new(takeover(Epoch::FIRST))));
    restart(&mut replica);
    assert!(due(&replica, 600, false).is_empty());
    let journal = replica.ledger.journal("j").unwrap();
    let seq = replica.ledger.locate_key("j", "own").unwrap().unwrap();
    for (now_us, is_recovering, is_due) in
        [(due_us - 1, false, false), (due_us, false, true), (due_us, true, false)]
    {
        let holds = replica.ledger.timed_holds(journal, is_recovering).unwrap();
        assert_eq!(holds.is_due(seq, now_us).unwrap(), is_due);
        assert_eq!(holds.suspended_through() >= seq, is_recovering);
    }
}

#[test]
fn inherited_and_salvaged_holds_wait_for_the_recovery_or_for_a_release_after_the_newest_takeover() {
    let (mut replica, mut epoch) = (house(), Epoch::FIRST);
    let limits = vec![Limit { currency: "CZK".into(), floor: Some(-1_000), ceiling: None }];
    declare(&mut replica, AccountRule { account: "C".into(), limits, ..Default::default() });
    set_timeout(&mut replica, 5);
    hold(&mut replica, "inherited", "");
    for (round, suspended) in [(1, 2), (2, 4)] {
        let record = takeover(epoch);
        epoch = record.epoch();
        replica.command(&Command::OpenEpoch(Box::new(record)));
        let [salvaged, new] = ["salvaged", "new"].map(|name| format!("{name}{round}"));
        let note = Entry {
            kind: Kind::Note.into(),
            postings: Vec::new(),
            ..payment(&salvaged_hold_key(&salvaged), "B", 1)
        };
        assert_eq!(append(&mut replica, &note), None);
        hold(&mut replica, &salvaged, "");
        hold(&mut replica, &new, "");
        restart(&mut replica);
        assert_eq!(due(&replica, 9, true), [new]);
        assert_eq!(due(&replica, 9, false).len(), suspended + 1);
        let (ledger, mut survey) = (&replica.ledger, HoldSurvey::default());
        assert!(
            !ledger.timed_holds(ledger.journal("j").unwrap(), true).unwrap().survey(&mut survey).unwrap()
        );
        assert_eq!(
            (survey.suspended, survey.suspended_permille),
            (suspended as u64, 100 * suspended as u128)
        );
        amend(&mut replica, Amendment { release_inherited_holds: true, ..Default::default() });
        restart(&mut replica);
        assert_eq!(due(&replica, 9, true).len(), suspended + 1);
    }
}

#[test]
fn a_fate_tells_of_a_timeout_and_of_a_partial_payment() {
    let mut replica = house();
    let [voided, timed] = ["voided", "timed"].map(|key| hold(&mut replica, key, ""));
    let [_, part] = ["expired", "part"].map(|key| hold(&mut replica, key, "2026-03-02"));
    let linked = |key: Option<&str>, kind: Kind, relation: Relation, target: &Entry, postings| {
        let content_hash = EntryHasher::of(target).unwrap().content_hash();
        let link = Link {
            relation: relation.into(),
            key: target.key.clone(),
            content_hash: content_hash.to_vec().into(),
        };
        let key = key.map_or(timeout_key(&content_hash), str::to_owned);
        request(
            "j",
            vec![Entry { kind: kind.into(), link: Some(Box::new(link)), postings, ..payment(&key, "B", 1) }],
        )
    };
    let mut half = part.postings.clone();
    half.iter_mut().for_each(|posting| posting.amount = 50);
    assert_eq!(
        send(&mut replica, &linked(Some("half"), Kind::Post, Relation::Posts, &part, half), Some(&part)),
        None
    );
    assert_eq!(link(&mut replica, Relation::Voids, &voided, ""), None);
    assert_eq!(link(&mut replica, Relation::Posts, &timed, ""), None);
    assert_eq!(
        send(&mut replica, &linked(None, Kind::Void, Relation::Voids, &timed, Vec::new()), Some(&timed)),
        None
    );
    let cutoff = Cutoff { closing: "2026-03-02".into(), next: "2026-03-03".into(), session: 0 };
    assert_eq!(append(&mut replica, &control("cut", Kind::Cutoff, Body::Cutoff(Box::new(cutoff)))), None);
    let sweeping =
        Entry { kind: Kind::Hold.into(), business_date: "2026-03-03".into(), ..payment("next", "B", 1) };
    assert_eq!(append(&mut replica, &sweeping), None);
    restart(&mut replica);
    for (key, state, timed_out, partly_posted) in [
        ("voided", State::Voided, false, false),
        ("timed", State::Voided, true, true),
        ("expired", State::Expired, false, false),
        ("part", State::Expired, false, true),
    ] {
        let seq = replica.ledger.locate_key("j", key).unwrap().unwrap();
        let fate = replica.ledger.detailed_fate("j", seq, 200, u64::MAX).unwrap();
        let expected = (state, timed_out, Some(partly_posted));
        assert_eq!((fate.state(), fate.timed_out, fate.partly_posted), expected, "{key}");
    }
    let date = BusinessDate::parse("2026-03-02").unwrap();
    assert_eq!(Fate::Expired(date, Some(0x0102)).encode(), [5, 0xce, 0x25, 0x35, 0x01, 2, 1]);
    for fate in [0, 255, 256, u128::MAX].map(|left| Fate::Expired(date, Some(left))) {
        assert_eq!(Fate::decode(&fate.encode()).unwrap(), fate);
    }
}

#[test]
fn exactly_what_is_available_to_hold_can_be_held() {
    // The floor, and the account's nets in a closed session and in the open one.
    let cases = [
        (-1_000, 0, 500),
        (-1_000, -400, 500),
        (-1_000, 700, -300),
        (-1_000, -1_000, 500),
        (0, 0, 500),
        (100, 300, 0),
    ];
    for ((floor, closed, open), session_caps) in
        cases.into_iter().flat_map(|case| [(case, false), (case, true)])
    {
        let (mut replica, mut settings) = (Replica::new(), settings("j"));
        settings.rules.has_sessions = true;
        replica.command(&Command::CreateJournal(settings));
        amend(&mut replica, Amendment { session_caps, hold_timeout_seconds: Some(0), ..Default::default() });
        let limits = vec![Limit { currency: "CZK".into(), floor: Some(floor), ceiling: None }];
        let (account, participant, role) = ("A".into(), "A".into(), Role::Position.into());
        declare(&mut replica, AccountRule { account, participant, role, limits, ..Default::default() });
        let credit = |key: &str, kind: Kind, amount: i64| {
            let mut entry = Entry { kind: kind.into(), ..payment(key, "A", amount.abs()) };
            entry
                .postings
                .iter_mut()
                .filter(|_| amount < 0)
                .for_each(|posting| posting.side = 3 - posting.side);
            (amount != 0).then_some(entry)
        };
        let end = control("end", Kind::Session, Body::Session(Box::new(SessionClose { number: 1 })));
        for entry in [credit("closed", Kind::Payment, closed), Some(end), credit("open", Kind::Payment, open)]
            .iter()
            .flatten()
        {
            assert_eq!(append(&mut replica, entry), None);
        }
        let journal = replica.ledger.journal("j").unwrap();
        let row = journal.balances(Some("A"), None, 1, u64::MAX).remove(0);
        let most = i64::try_from(journal.all_available(&row, u64::MAX).to_hold.unwrap()).unwrap();
        let outcomes =
            [most + 1, most].map(|amount| append(&mut replica, &credit("hold", Kind::Hold, -amount)?));
        assert_eq!(
            outcomes,
            [Some(Reason::LimitExceeded), None],
            "{floor}, {closed}, {open}, {session_caps}: {most}"
        );
    }
}

/// The POST of an inherited or a salvaged hold may be among the lost entries, so a VOID could free money that was paid.
#[test]
fn an_open_recovery_suspends_the_own_timeouts_of_inherited_and_salvaged_holds() {
    const KEYS: [&str; 3] = ["inherited", "salvaged", "new"];
    let timed = |key| Entry {
        kind: Kind::Hold.into(),
        body: Some(Body::Hold(Box::new(HoldTerms { timeout_seconds: 60 }))),
        ..payment(key, "B", 1)
    };
    let note = Entry {
        kind: Kind::Note.into(),
        postings: Vec::new(),
        ..payment(&salvaged_hold_key("salvaged"), "B", 1)
    };
    // Whether the recovery is open, whether an operator has released the holds, the seconds since they were booked, and the due ones.
    for (is_recovering, is_released, seconds, expected) in [
        (true, false, 59, &[][..]),
        (true, false, 60, &["new"]),
        (true, false, 86_400, &["new"]),
        (true, true, 59, &[]),
        (true, true, 60, &KEYS),
        (false, false, 59, &[]),
        (false, false, 60, &KEYS),
    ] {
        let mut replica = house();
        amend(&mut replica, Amendment { own_hold_timeouts: true, ..Default::default() });
        assert_eq!(append(&mut replica, &timed("inherited")), None);
        replica.command(&Command::OpenEpoch(Box::new(takeover(Epoch::FIRST))));
        for entry in [&note, &timed("salvaged"), &timed("new")] {
            assert_eq!(append(&mut replica, entry), None);
        }
        let now_us = replica.ledger.recorded_at_us() + seconds * 1_000_000;
        if is_released {
            amend(&mut replica, Amendment { release_inherited_holds: true, ..Default::default() });
        }
        restart(&mut replica);
        let ledger = &replica.ledger;
        let holds = ledger.timed_holds(ledger.journal("j").unwrap(), is_recovering).unwrap();
        let is_due =
            |key: &&str| holds.is_due(ledger.locate_key("j", key).unwrap().unwrap(), now_us).unwrap();
        let due = Vec::from_iter(KEYS.into_iter().filter(is_due));
        assert_eq!(due, expected, "recovering: {is_recovering}, released: {is_released}, after {seconds} s");
    }
}
