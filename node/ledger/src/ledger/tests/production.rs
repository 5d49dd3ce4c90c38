//! The rules of a production journal. Each story runs without a restart, and with restarts from the log and from checkpoints.

use std::sync::Arc;

use tercet_proto::canonical::{EntryView, JournalRules, JournalSettings, encode_entry};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::condition::{self, BalanceAtLeast, SettlementAt};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{AccountRule, Amendment, AppendRequest, Condition, Currency, Entry, Limit};

use super::clearing_rules::{control, send};
use super::support::{Replica, payment, request, settings};
use crate::doubts::{Ending, Finding, Waiver};
use crate::ledger::{Command, NamesInFlight, Outcome, PreparedCommand, Screened};

pub(super) const BOOKED: Option<Reason> = None;
pub(super) const BEYOND_FLOOR: Option<Reason> = Some(Reason::LimitExceeded);
pub(super) const RULES: JournalRules =
    JournalRules { declared_accounts: true, rolls_late: false, has_sessions: true };

/// A journal in which SENDER and B have a floor of -100 in both currencies.
pub(super) struct House {
    pub(super) replica: Replica,
    after_request: fn(&mut Replica),
}

impl House {
    pub(super) fn send(&mut self, request: &AppendRequest) -> Option<Reason> {
        let refused = send(&mut self.replica, request, None);
        (self.after_request)(&mut self.replica);
        refused
    }

    /// As [`House::append`], by somebody who is no clearing operator.
    pub(super) fn append_as_writer(&mut self, entry: Entry) -> Option<Reason> {
        let mut builder = self.replica.builder();
        builder.push_prepared(&PreparedCommand::append(&self.request(entry)).unwrap().by_writer().unwrap());
        let outcome = self.replica.apply(Some(builder.finish())).pop();
        (self.after_request)(&mut self.replica);
        if let Some(Outcome::Refused(refusal)) = outcome { Some(refusal.reason) } else { None }
    }

    /// Appends each entry, and compares what becomes of it.
    pub(super) fn expect(&mut self, steps: impl IntoIterator<Item = (Entry, Option<Reason>)>) {
        for (at, (entry, expected)) in steps.into_iter().enumerate() {
            assert_eq!(self.append(entry), expected, "step {at}");
        }
    }

    /// An entry without a key gets a new one.
    pub(super) fn request(&self, mut entry: Entry) -> AppendRequest {
        if entry.key.is_empty() {
            entry.key = format!("k{}", self.replica.log.len());
        }
        request("j", vec![entry])
    }

    pub(super) fn append(&mut self, entry: Entry) -> Option<Reason> {
        self.send(&self.request(entry))
    }

    fn screen(&self, entry: Entry) -> Option<Reason> {
        let command = Arc::new(PreparedCommand::append(&self.request(entry)).unwrap());
        match NamesInFlight::default().screen(&self.replica.ledger, &command) {
            Screened::Refuse(refusal) => Some(refusal.reason),
            Screened::Pass => None,
            Screened::Wait => panic!("nothing is in flight"),
        }
    }

    fn waiver(&self, finding: &Finding) -> Waiver {
        let ledger = &self.replica.ledger;
        ledger.waiver(ledger.journal("j").unwrap(), finding).unwrap()
    }
}

fn restore(replica: &mut Replica) {
    replica.checkpoint();
    replica.restart();
}

pub(super) fn play(rules: JournalRules, story: impl Fn(&mut House)) {
    let ways: [fn(&mut Replica); 3] = [|_| {}, Replica::restart, restore];
    let digests = ways.map(|after_request| {
        let mut house = House { replica: Replica::new(), after_request };
        house.replica.command(&Command::CreateJournal(JournalSettings { rules, ..settings("j") }));
        for name in ["SENDER", "B"] {
            assert_eq!(house.append(bank(name)), BOOKED);
            for currency in ["CZK", "EUR"] {
                assert_eq!(house.append(floor(name, currency, Some(-100))), BOOKED);
            }
        }
        story(&mut house);
        house.replica.ledger.digest().unwrap()
    });
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
}

pub(super) fn amend(amendment: Amendment) -> Entry {
    control("", Kind::Amendment, Body::Amendment(Box::new(amendment)))
}

pub(super) fn production() -> Entry {
    amend(Amendment { production: true, ..Default::default() })
}

pub(super) fn account(name: &str, rule: AccountRule) -> Entry {
    control("", Kind::Account, Body::Account(Box::new(AccountRule { account: name.into(), ..rule })))
}

pub(super) fn bank(name: &str) -> Entry {
    account(name, AccountRule { participant: name.into(), role: Role::Position.into(), ..Default::default() })
}

pub(super) fn floor(name: &str, currency: &str, floor: Option<i64>) -> Entry {
    let limits = vec![Limit { currency: currency.into(), floor, ceiling: None }];
    account(name, AccountRule { limits, ..Default::default() })
}

pub(super) fn status(name: &str, status: Status) -> Entry {
    account(name, AccountRule { status: status.into(), ..Default::default() })
}

pub(super) fn pay(from: &str, to: &str, amount: i64, currency: &str) -> Entry {
    let mut entry = payment("", to, amount);
    entry.postings[0].account = from.into();
    entry.postings.iter_mut().for_each(|posting| posting.currency = currency.into());
    entry
}

pub(super) fn note(key: &str) -> Entry {
    Entry { kind: Kind::Note.into(), postings: Vec::new(), ..payment(key, "B", 1) }
}

/// These bytes are hashed, so they never change.
#[test]
fn the_amendment_has_one_encoding() {
    let mut bytes = Vec::new();
    encode_entry(&Entry { key: "k".into(), ..production() }, &mut bytes).unwrap();
    assert!(bytes.ends_with(&[4, 3, 0, 0x27, 0, 1, 0, 0, 0, 0]), "{bytes:x?}");
    let mut again = Vec::new();
    encode_entry(&EntryView::parse(&bytes).unwrap().0.to_proto(), &mut again).unwrap();
    assert_eq!(again, bytes);
    let rules_at = bytes.len() - 7;
    for (rules, edition) in [(0x27, 0), (0x27, 2), (0x26, 1), (0x25, 1), (0x23, 1), (0xa7, 1)] {
        bytes[rules_at] = rules;
        bytes[rules_at + 2] = edition;
        assert!(EntryView::parse(&bytes).is_err(), "{rules:#x}, edition {edition}");
    }
}

#[test]
fn the_amendment_needs_sessions_and_declared_accounts() {
    for (rules, expected) in [
        (JournalRules { has_sessions: false, ..RULES }, Some(Reason::SessionsUnused)),
        (JournalRules { declared_accounts: false, ..RULES }, Some(Reason::AccountConflict)),
        (RULES, BOOKED),
    ] {
        play(rules, |house| {
            assert_eq!(house.append(production()), expected);
            let journal = house.replica.ledger.journal("j").unwrap();
            let shown = journal.to_proto(journal.head(), u64::MAX);
            let seq = if expected.is_none() { 7 } else { 0 };
            assert_eq!(
                [shown.production_from, shown.payment_rules_from, shown.settle_by_account_from],
                [seq; 3]
            );
        });
    }
}

#[test]
fn no_bank_pays_without_a_floor() {
    play(RULES, |house| {
        let add_currencies = vec![Currency { code: "USD".into(), digits: Some(2) }];
        let internal = AccountRule { role: Role::Internal.into(), ..Default::default() };
        let steps = [
            // The amendment waits for every floor of an account that is not closed.
            (bank("OLD"), BOOKED),
            (pay("OLD", "B", 5, "CZK"), BOOKED),
            (pay("B", "OLD", 5, "CZK"), BOOKED),
            (floor("OLD", "EUR", Some(0)), BOOKED),
            (production(), Some(Reason::AccountConflict)),
            (status("OLD", Status::Closed), BOOKED),
            (production(), BOOKED),
            // A reopened account.
            (status("OLD", Status::Open), BOOKED),
            (pay("OLD", "B", 1, "CZK"), BEYOND_FLOOR),
            // A new bank pays what it has received.
            (bank("NEW"), BOOKED),
            (pay("NEW", "B", 1, "CZK"), BEYOND_FLOOR),
            (pay("SENDER", "NEW", 10, "CZK"), BOOKED),
            (pay("NEW", "B", 11, "CZK"), BEYOND_FLOOR),
            (pay("NEW", "B", 10, "CZK"), BOOKED),
            // A new currency.
            (amend(Amendment { add_currencies, ..Default::default() }), BOOKED),
            (pay("SENDER", "B", 1, "USD"), BEYOND_FLOOR),
            (floor("SENDER", "USD", Some(-1)), BOOKED),
            (pay("SENDER", "B", 1, "USD"), BOOKED),
            // A floor that is removed.
            (floor("SENDER", "CZK", None), BOOKED),
            (pay("SENDER", "B", 1, "CZK"), BEYOND_FLOOR),
            (pay("B", "SENDER", 1, "CZK"), BOOKED),
            // Other roles have no default floor.
            (account("fund", internal.clone()), BOOKED),
            (account("deposits", internal), BOOKED),
            (pay("deposits", "fund", 1_000, "CZK"), BOOKED),
        ];
        house.expect(steps);
    });
}

#[test]
fn a_condition_names_only_what_the_journal_has() {
    let at_least = |account: &str, currency: &str| {
        condition::Kind::BalanceAtLeast(BalanceAtLeast {
            account: account.into(),
            currency: currency.into(),
            amount: -1,
        })
    };
    let unsettled =
        |session| condition::Kind::SettlementAt(SettlementAt { session, currency: "CZK".into(), stage: 0 });
    for (kind, expected) in [
        (at_least("B", "EUR"), BOOKED),
        (at_least("b", "EUR"), Some(Reason::AccountUnknown)),
        (at_least("B", "USD"), Some(Reason::CurrencyUnknown)),
        (at_least("claim:B", "EUR"), BOOKED),
        (at_least("claim:b", "EUR"), Some(Reason::AccountUnknown)),
        (unsettled(1), BOOKED),
        (unsettled(9), Some(Reason::SessionNotFound)),
        (condition::Kind::KeyUnused("free".into()), BOOKED),
        (condition::Kind::KeyUnused("free ".into()), Some(Reason::KeyInvalid)),
    ] {
        let guarded = |key: &str| AppendRequest {
            conditions: vec![Condition { kind: Some(kind.clone()) }],
            on_refusal: OnRefusal::RefuseAllConditional.into(),
            ..request("j", vec![note(key)])
        };
        play(RULES, |house| {
            assert_eq!(house.send(&guarded("before")), BOOKED, "{kind:?}");
            assert_eq!(house.append(production()), BOOKED);
            assert_eq!(house.send(&guarded("after")), expected, "{kind:?}");
            assert_eq!(house.send(&guarded("before")), BOOKED, "a replay with {kind:?}");
        });
    }
}

#[test]
fn a_waiver_counts_only_if_it_is_booked_after_the_amendment() {
    let [finding, other] = [1, 2].map(|number| Ending::Session(number).recovery_finding("r").unwrap());
    let keys: Vec<String> = finding.waiver_keys().take(3).collect();
    assert_eq!(
        keys[0], "tercet-waiver-94c8809dd65319fe8dab71efa459a1c4",
        "waivers are stored, so their keys never change"
    );
    play(RULES, |house| {
        assert_eq!(house.append(note(&keys[0])), BOOKED);
        assert_eq!(house.append(production()), BOOKED);
        assert_eq!(house.waiver(&finding), Waiver::Missing(keys[1].clone()));
        let mut refused = house.request(payment(&keys[1], "B", 101));
        refused.set_on_refusal(OnRefusal::Record);
        assert_eq!(house.send(&refused), BEYOND_FLOOR);
        assert_eq!(house.waiver(&finding), Waiver::Missing(keys[2].clone()));
        assert_eq!(house.append(note(&keys[2])), BOOKED);
        assert_eq!(house.waiver(&finding), Waiver::Booked);
        assert_ne!(house.waiver(&other), Waiver::Booked);
    });
}

#[test]
fn new_names_are_plain_and_old_ones_block_no_command() {
    play(RULES, |house| {
        for entry in
            [bank("OLD "), status("OLD ", Status::Closed), note("old "), note("settle-1-CZK-step-1 ")]
        {
            assert_eq!(house.append(entry), BOOKED);
        }
        let table = [
            (note("new "), BOOKED, Some(Reason::KeyInvalid)),
            (payment("", "NEW ", 1), BOOKED, Some(Reason::AccountInvalid)),
            (note("old "), BOOKED, BOOKED),
            (status("OLD ", Status::Open), BOOKED, BOOKED),
            (note("old"), Some(Reason::KeyInvalid), Some(Reason::KeyInvalid)),
            (note("settle-1-CZK-step-1"), BOOKED, BOOKED),
        ];
        for (entry, before, _) in &table {
            assert_eq!(house.screen(entry.clone()), *before, "{entry:?}");
        }
        assert_eq!(house.append(production()), BOOKED);
        for (entry, _, after) in &table {
            assert_eq!(house.screen(entry.clone()), *after, "{entry:?}");
        }
    });
}
