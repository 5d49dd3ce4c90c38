//! Which names a leader refuses, by what is applied, in flight, or in the same request.

use std::sync::Arc;

use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::{AccountRule, Entry, Link};

use super::support::{Replica, payment, request, settings};
use crate::conversion;
use crate::ledger::{Command, NamesInFlight, Outcome, PreparedCommand, Screened};

fn command(entries: &[Entry]) -> Arc<PreparedCommand> {
    Arc::new(PreparedCommand::append(&request("j", entries.to_vec())).unwrap())
}

/// The reason, field and character of the refusal. None: the request passes.
fn refusal(replica: &Replica, entries: &[Entry]) -> Option<(Reason, String, String)> {
    match NamesInFlight::default().screen(&replica.ledger, &command(entries)) {
        Screened::Refuse(told) => Some((told.reason, told.field, told.metadata["character"].clone())),
        Screened::Pass => None,
        Screened::Wait => panic!("nothing is in flight"),
    }
}

fn rule(key: &str, rule: AccountRule) -> Entry {
    let body = Some(Body::Account(Box::new(rule)));
    Entry { kind: Kind::Account.into(), postings: Vec::new(), body, ..payment(key, "", 1) }
}

fn declare(key: &str, account: &str, participant: &str) -> Entry {
    let (account, participant) = (account.into(), participant.into());
    rule(key, AccountRule { account, participant, role: Role::Position.into(), ..Default::default() })
}

/// Makes an entry with a name. Entries of different numbers differ in everything else.
type Make = fn(usize, &str) -> Entry;

const PLACES: [(Make, Reason, &str); 4] = [
    (|number, name| payment(name, &format!("A{number}"), 1), Reason::KeyInvalid, "key"),
    (|number, name| payment(&format!("k{number}"), name, 1), Reason::AccountInvalid, "postings[1].account"),
    (|number, name| declare(&format!("k{number}"), name, "P"), Reason::AccountInvalid, "account.account"),
    (
        |number, name| declare(&format!("k{number}"), &format!("A{number}"), name),
        Reason::AccountRuleInvalid,
        "account.participant",
    ),
];

/// Two spellings, and the character that is named for the second one.
const PAIRS: [(&str, &str, &str); 6] = [
    ("BANK A", "BANK A ", "U+0020"),
    ("BANK A", "BANK\u{a0}A", "U+00A0"),
    ("Cr\u{e9}dit", "Cre\u{301}dit", "U+0301"),
    ("BANK A\u{3000}", "BANK A", "U+3000"),
    ("Cre\u{301}dit", "Cr\u{e9}dit", "U+0301"),
    ("BANK A ", "\u{2009}BANK A", "U+2009"),
];

fn book(replica: &mut Replica, entries: &[Entry]) {
    let outcome = replica.append(entries.to_vec());
    assert!(matches!(outcome, Outcome::Appended { .. }), "{outcome:?}");
}

#[test]
fn a_second_spelling_is_refused_in_either_order_and_after_a_restart() {
    for (make, reason, field) in PLACES {
        for (first, second, character) in PAIRS {
            let told = |at: usize| Some((reason, format!("entries[{at}].{field}"), character.to_owned()));
            let (mut replica, both) = (Replica::with_journal(), [make(0, first), make(1, second)]);
            assert_eq!(refusal(&replica, &both), told(1), "{both:?}");
            assert_eq!(refusal(&replica, &both[..1]), None);
            book(&mut replica, &both[..1]);
            for _ in 0..2 {
                assert_eq!(refusal(&replica, &both[1..]), told(0), "{both:?}");
                assert_eq!(refusal(&replica, &[make(0, first), make(2, first), make(3, "BANK  A ")]), None);
                replica.checkpoint();
                replica.restart();
            }
        }
    }
}

/// Applying takes both, as it does for an old log.
#[test]
fn a_journal_that_has_both_spellings_keeps_both() {
    for (make, ..) in PLACES {
        for (first, second, _) in PAIRS {
            let mut replica = Replica::with_journal();
            book(&mut replica, &[make(0, first), make(1, second)]);
            assert_eq!(
                refusal(&replica, &[make(0, first), make(1, second), make(2, second), make(3, first)]),
                None
            );
        }
    }
}

#[test]
fn only_another_spelling_in_flight_makes_a_request_wait() {
    let replica = Replica::with_journal();
    for (make, ..) in PLACES {
        for (first, second, _) in PAIRS {
            let mut in_flight = NamesInFlight::default();
            in_flight.add(1, &command(&[make(0, first)]));
            let second = command(&[make(1, second)]);
            assert!(in_flight.concerns(&second));
            assert_eq!(in_flight.screen(&replica.ledger, &second), Screened::Wait);
            assert_eq!(
                in_flight.screen(&replica.ledger, &command(&[make(2, first), make(3, "B ")])),
                Screened::Pass
            );
            // It was refused, so its name is free.
            in_flight.remove(1);
            assert_eq!(in_flight.screen(&replica.ledger, &second), Screened::Pass);
        }
    }
    let mut in_flight = NamesInFlight::default();
    in_flight.add(1, &Arc::new(PreparedCommand::new(&Command::CreateJournal(settings("j"))).unwrap()));
    assert!(!in_flight.concerns(&command(&[payment("k", "工商银行", 1)])));
    assert_eq!(in_flight.screen(&Replica::new().ledger, &command(&[payment("k ", "A", 1)])), Screened::Wait);
}

#[test]
fn a_link_is_told_which_key_it_looks_like_and_a_refused_request_leaves_no_name() {
    let mut replica = Replica::with_journal();
    book(&mut replica, &[payment("k", "A", 1)]);
    let link = Link {
        relation: Relation::Reverses.into(),
        key: "\u{feff}k".into(),
        content_hash: vec![0; 32].into(),
    };
    let reversal = Entry { kind: Kind::Reversal.into(), link: Some(Box::new(link)), ..payment("r", "A", 1) };
    assert_eq!(
        refusal(&replica, &[reversal]),
        Some((Reason::LinkInvalid, "entries[0].link.key".into(), "U+FEFF".into()))
    );
    assert!(matches!(
        replica.append(vec![payment("x ", "B ", 1), payment("k", "A", 2)]),
        Outcome::Refused(_)
    ));
    assert!(!replica.ledger.has_odd_names());
}

#[test]
fn closing_an_odd_account_frees_its_plain_name_for_a_declaration_only() {
    let mut replica = Replica::with_journal();
    let close = AccountRule { account: "A ".into(), status: Status::Closed.into(), ..Default::default() };
    book(&mut replica, &[declare("slip", "A ", "P"), rule("close", close)]);
    assert!(refusal(&replica, &[payment("k", "A", 1)]).is_some());
    assert!(refusal(&replica, &[declare("again", " A", "P")]).is_some());
    assert_eq!(refusal(&replica, &[declare("right", "A", "P")]), None);
    book(&mut replica, &[declare("right", "A", "P")]);
    assert_eq!(refusal(&replica, &[payment("k", "A", 1)]), None);
}

#[test]
fn only_its_first_amendment_does_not_wait_for_a_journal_that_is_being_created() {
    let (replica, mut in_flight) = (Replica::new(), NamesInFlight::default());
    in_flight.add(1, &Arc::new(PreparedCommand::new(&Command::CreateJournal(settings("j"))).unwrap()));
    let body = Some(Body::Amendment(Box::new(conversion::amendment(&[]))));
    let key = conversion::amendment_key(1);
    let first = Entry { kind: Kind::Amendment.into(), body, postings: Vec::new(), ..payment(&key, "B", 1) };
    assert!(matches!(in_flight.screen(&replica.ledger, &command(&[first])), Screened::Pass));
    assert!(matches!(in_flight.screen(&replica.ledger, &command(&[payment("k", "B", 1)])), Screened::Wait));
}

#[test]
fn a_journal_with_plain_names_refuses_every_odd_one_for_good() {
    let mut replica = Replica::new();
    let create = Command::CreateJournalWithPlainNames(settings("j"));
    assert!(matches!(replica.command(&create), Outcome::JournalCreated { .. }));
    replica.checkpoint();
    replica.restart();
    for (make, reason, field) in PLACES {
        assert_eq!(
            refusal(&replica, &[make(0, "A ")]),
            Some((reason, format!("entries[0].{field}"), "U+0020".into()))
        );
        assert_eq!(refusal(&replica, &[make(0, "Cr\u{e9}dit 银行")]), None);
    }
    assert!(matches!(replica.command(&create), Outcome::JournalExisted { .. }));
    let without = replica.command(&Command::CreateJournal(settings("j")));
    assert!(matches!(&without, Outcome::Refused(told) if told.field == "plain_names"), "{without:?}");
}
