//! Journals of earlier releases get every rule. Each story runs without a restart, and with restarts from the log and from checkpoints.

use tercet_proto::canonical::{EntryView, JournalRules, encode_entry};
use tercet_proto::limits::{NO_CEILING, NO_FLOOR};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::{AccountRule, Amendment, Currency, DurabilityClass, Entry, Limit, References};

use super::clearing_rules::{link, paid};
use super::production::{
    BEYOND_FLOOR, BOOKED, House, RULES, account, amend, floor, note, pay, play, production,
};
use super::support::is_reserved_by_default;
use crate::conversion::{Choice, Question, amendment};
use crate::ledger::{Adoptee, Adoption, AdoptionBatch, Command};
use crate::placement::Class;

const WITHOUT_FLAGS: JournalRules =
    JournalRules { declared_accounts: false, rolls_late: false, has_sessions: false };
const UNKNOWN: Option<Reason> = Some(Reason::AccountUnknown);
const CONFLICT: Option<Reason> = Some(Reason::AccountConflict);

pub(super) fn convert(choices: &[Choice]) -> Entry {
    amend(amendment(choices))
}

pub(super) fn declare(name: &str, role: Role, participant: &str) -> Entry {
    account(name, AccountRule { role: role.into(), participant: participant.into(), ..Default::default() })
}

fn decisions(house: &House) -> Result<Vec<Choice>, Question> {
    let ledger = &house.replica.ledger;
    ledger.decisions(ledger.journal("j").unwrap(), false).unwrap()
}

/// These bytes and keys are stored, so they never change.
#[test]
fn the_amendment_and_the_decisions_have_one_encoding() {
    let encoded = |entry: Entry| {
        let mut bytes = Vec::new();
        encode_entry(&Entry { key: "k".into(), ..entry }, &mut bytes).map(|()| bytes)
    };
    let mut bytes = encoded(convert(&[Choice::KeepUnlimited, Choice::RaiseClass])).unwrap();
    assert!(bytes.ends_with(&[3, 0, 0x80, 0, 7, 0, 0, 0, 0]), "{bytes:x?}");
    assert_eq!(encoded(EntryView::parse(&bytes).unwrap().0.to_proto()).unwrap(), bytes);
    let rules_at = bytes.len() - 7;
    for (rules, more) in [(0x80, 0), (0x80, 2), (0x80, 6), (0x80, 9), (0x81, 1)] {
        (bytes[rules_at], bytes[rules_at + 2]) = (rules, more);
        assert!(EntryView::parse(&bytes).is_err(), "{rules:#x}, {more}");
    }
    for invalid in [
        Amendment { keeps_unlimited: true, ..Default::default() },
        Amendment { all_rules: true, session_caps: true, ..Default::default() },
        Amendment { default_class: DurabilityClass::City.into(), ..Default::default() },
    ] {
        assert!(encoded(amend(invalid.clone())).is_err(), "{invalid:?}");
    }
    assert_eq!(Choice::ZeroFloors.key(1), "tercet-waiver-1c8514ecc21eae975d2160043c1ce8dd");
}

#[test]
fn a_journal_without_flags_keeps_its_accounts_and_opens_no_new_one() {
    for (choice, beyond_zero) in [(Choice::ZeroFloors, BEYOND_FLOOR), (Choice::KeepUnlimited, BOOKED)] {
        play(WITHOUT_FLAGS, |house| {
            let hold = Entry { kind: Kind::Hold.into(), ..paid("hold", "holder", 1) };
            let add_currencies = vec![Currency { code: "USD".into(), digits: Some(2) }];
            house.expect([
                (pay("cash", "w1", 50, "CZK"), BOOKED),
                (pay("cash", "tercet-fees:w1", 1, "CZK"), BOOKED),
                (hold.clone(), BOOKED),
                (declare("w2", Role::Customer, ""), Some(Reason::AccountRuleInvalid)),
                (convert(&[choice]), BOOKED),
                (pay("w1", "mistyped", 1, "CZK"), UNKNOWN),
                (pay("w1", "cash", 20, "CZK"), BOOKED),
                (pay("w1", "B", 31, "CZK"), beyond_zero),
                (pay("cash", "w1", 1, "CZK"), beyond_zero),
                (pay("w1", "cash", 1, "EUR"), beyond_zero),
                (pay("SENDER", "B", 101, "CZK"), BEYOND_FLOOR),
                (paid("first", "SENDER", 2), BOOKED),
                (paid("second", "SENDER", 2), Some(Reason::KeyConflict)),
                (amend(Amendment { add_currencies, ..Default::default() }), BOOKED),
                (pay("cash", "w1", 1, "USD"), BEYOND_FLOOR),
                // A second conversion lifts no floor.
                (convert(&[Choice::KeepUnlimited]), BOOKED),
                (pay("cash", "w1", 1, "USD"), BEYOND_FLOOR),
                // Whoever states a role gets its floor.
                (declare("cash", Role::Internal, ""), BOOKED),
                (pay("cash", "w1", 1, "CZK"), BEYOND_FLOOR),
                (declare("cash", Role::Customer, ""), CONFLICT),
            ]);
            assert_eq!(link(&mut house.replica, Relation::Posts, &hold, ""), BOOKED, "open work is finished");
            let journal = house.replica.ledger.journal("j").unwrap();
            assert!(journal.accounts.fees().is_empty(), "a name alone marks nothing");
        });
    }
}

#[test]
fn a_conversion_takes_none_of_the_room_for_accounts() {
    play(WITHOUT_FLAGS, |house| {
        house.expect([(pay("cash", "w1", 50, "CZK"), BOOKED)]);
        let before = house.replica.ledger.account_count();
        house.expect([(convert(&[Choice::KeepUnlimited]), BOOKED), (floor("w1", "CZK", Some(0)), BOOKED)]);
        assert_eq!(house.replica.ledger.account_count(), before);
        house.expect([(declare("w1", Role::Customer, ""), BOOKED)]);
        assert_eq!(house.replica.ledger.account_count(), before + 1);
    });
}

#[test]
fn an_account_without_a_floor_keeps_its_ceiling() {
    for (choice, beyond_zero) in [(Choice::ZeroFloors, BEYOND_FLOOR), (Choice::KeepUnlimited, BOOKED)] {
        play(RULES, |house| {
            let limits = vec![Limit { currency: "CZK".into(), floor: None, ceiling: Some(10) }];
            house.expect([
                (declare("fund", Role::Internal, ""), BOOKED),
                (account("fund", AccountRule { limits, ..Default::default() }), BOOKED),
                (convert(&[choice]), BOOKED),
                (pay("SENDER", "fund", 11, "CZK"), Some(Reason::LimitExceeded)),
                (pay("SENDER", "fund", 10, "CZK"), BOOKED),
                (pay("fund", "B", 11, "CZK"), beyond_zero),
            ]);
        });
    }
}

#[test]
fn writers_keep_the_accounts_that_they_could_use() {
    for was_production in [false, true] {
        play(RULES, |house| {
            assert_eq!(house.append(declare("old", Role::Transit, "B")), BOOKED);
            if was_production {
                assert_eq!(house.append(production()), BOOKED);
            }
            house.expect([(convert(&[]), BOOKED), (declare("new", Role::Transit, ""), BOOKED)]);
            let journal = house.replica.ledger.journal("j").unwrap();
            let is_reserved = |name| is_reserved_by_default(journal, pay(name, "B", 1, "CZK"));
            assert_eq!([is_reserved("old"), is_reserved("new")], [was_production, true]);
        });
    }
}

#[test]
fn the_conversion_waits_for_each_decision_and_takes_the_last() {
    use Choice::{AcceptRules, KeepCity, KeepUnlimited, RaiseClass, ZeroFloors};
    play(RULES, |house| {
        assert_eq!(decisions(house), Err(Question::Rules));
        let steps = [
            (note(&AcceptRules.key(1)), Err(Question::Class)),
            (note(&KeepCity.key(1)), Ok(vec![AcceptRules, KeepCity])),
            (declare("house", Role::Settlement, "H"), Ok(vec![AcceptRules, KeepCity])),
            (declare("reserved:fund", Role::Internal, ""), Ok(vec![AcceptRules, KeepCity])),
            (declare("fund", Role::Internal, ""), Err(Question::Floors)),
            (floor("fund", "CZK", Some(NO_FLOOR)), Err(Question::Floors)),
            (floor("fund", "EUR", Some(0)), Ok(vec![AcceptRules, KeepCity])),
            (note(&RaiseClass.key(2)), Ok(vec![AcceptRules, RaiseClass])),
            (note(&ZeroFloors.key(1)), Ok(vec![AcceptRules, ZeroFloors, RaiseClass])),
            (note(&KeepUnlimited.key(1)), Ok(vec![AcceptRules, ZeroFloors, RaiseClass])),
            (note(&KeepUnlimited.key(2)), Ok(vec![AcceptRules, KeepUnlimited, RaiseClass])),
        ];
        for (at, (entry, expected)) in steps.into_iter().enumerate() {
            assert_eq!((house.append(entry), decisions(house)), (BOOKED, expected), "step {at}");
        }
    });
    play(WITHOUT_FLAGS, |house| {
        house.expect(
            [note(&AcceptRules.key(1)), note(&KeepCity.key(1)), pay("B", "new", 1, "CZK")]
                .map(|it| (it, BOOKED)),
        );
        assert_eq!(decisions(house), Err(Question::Floors));
    });
}

#[test]
fn every_account_has_a_floor_and_an_absent_limit_stays() {
    let limit = |floor, ceiling| {
        account(
            "fund",
            AccountRule {
                limits: vec![Limit { currency: "CZK".into(), floor, ceiling }],
                ..Default::default()
            },
        )
    };
    play(RULES, |house| {
        house.expect([
            (convert(&[]), BOOKED),
            (declare("fund", Role::Internal, ""), BOOKED),
            (declare("way", Role::Transit, ""), BOOKED),
            (declare("house", Role::Settlement, "H"), BOOKED),
            (declare("claim:B", Role::Internal, "B"), BOOKED),
            (pay("fund", "way", 1, "CZK"), BEYOND_FLOOR),
            (pay("claim:B", "house", 5, "CZK"), BOOKED),
            (pay("house", "way", 9, "CZK"), BOOKED),
            (limit(None, Some(100)), BOOKED),
            (limit(Some(-10), None), BOOKED),
            (pay("way", "fund", 101, "CZK"), BEYOND_FLOOR),
            (limit(Some(101), None), CONFLICT),
            (limit(None, None), CONFLICT),
            (limit(None, Some(NO_CEILING)), BOOKED),
            (pay("fund", "way", 11, "CZK"), BEYOND_FLOOR),
            (pay("way", "fund", 101, "CZK"), BOOKED),
            (limit(Some(NO_FLOOR), None), BOOKED),
            (pay("fund", "way", i64::MAX, "CZK"), BOOKED),
            (pay("fund", "way", i64::MAX, "CZK"), BOOKED),
            (pay("fund", "way", 1, "EUR"), BEYOND_FLOOR),
            // A program of the recipes asks for what is on already.
            (production(), BOOKED),
        ]);
    });
}

#[test]
fn a_raised_class_begins_behind_its_amendment() {
    let raise = || amend(Amendment { default_class: DurabilityClass::Geo.into(), ..Default::default() });
    play(RULES, |house| {
        house.expect([
            (raise(), Some(Reason::ClassInvalid)),
            (convert(&[]), BOOKED),
            (pay("SENDER", "B", 1, "CZK"), BOOKED),
            (raise(), BOOKED),
        ]);
        let raised_at = house.replica.log.len() as u64 - 1;
        house.expect([(pay("SENDER", "B", 2, "CZK"), BOOKED), (raise(), BOOKED)]);
        let journal = house.replica.ledger.journal("j").unwrap();
        assert_eq!(
            [raised_at, raised_at + 1].map(|index| journal.classes().at(index)),
            [Class::City, Class::Geo]
        );
        let credits = |shown| journal.balances(Some("B"), None, 1, shown)[0].totals.credits;
        assert_eq!([credits(raised_at), credits(u64::MAX)], [1, 3]);
        assert_eq!(house.replica.ledger.needed_level(), 6);
    });
}

/// Returns how far the adoption is afterwards.
fn adopt(house: &mut House, [after, through]: [u64; 2], entries: &[(u64, &Entry)]) -> Option<Adoption> {
    let adoptee = |&(seq, entry): &(u64, &Entry)| {
        let mut bytes = Vec::new();
        encode_entry(entry, &mut bytes).unwrap();
        Adoptee {
            seq,
            content: EntryView::parse(&bytes).unwrap().0.content(),
            target: entry.payload.to_vec(),
            held_name: None,
        }
    };
    let batch =
        AdoptionBatch { journal: "j".into(), after, through, entries: entries.iter().map(adoptee).collect() };
    house.replica.command(&Command::AdoptEntries(Box::new(batch)));
    house.replica.ledger.journal("j").unwrap().adoption()
}

#[test]
fn entries_from_before_the_conversion_are_not_paid_again() {
    let by_id = |key: &str, id: &str| Entry {
        key: key.into(),
        references: Some(References { transaction_id: id.into(), ..Default::default() }),
        ..pay("SENDER", "B", 10, "CZK")
    };
    let hold = |id| Entry { kind: Kind::Hold.into(), ..by_id(id, id) };
    play(WITHOUT_FLAGS, |house| {
        let [old, posted, voided] = [by_id("old", "old"), hold("posted"), hold("voided")];
        let left_out = |id| crate::left_out::mark(&by_id(id, id), &[], &old.business_date).unwrap();
        house.expect(
            [&left_out("left"), &old, &posted, &voided, &by_id("", "skipped")].map(|it| (it.clone(), BOOKED)),
        );
        let until = house.replica.ledger.journal("j").unwrap().head().seq;
        assert_eq!(adopt(house, [0, 0], &[]), Some(Adoption { through: 0, until }));
        // The old rules hold until the amendment.
        house.expect([
            (by_id("", "new"), BOOKED),
            (by_id("", "new"), BOOKED),
            (left_out("left-later"), BOOKED),
        ]);
        assert_eq!(link(&mut house.replica, Relation::Posts, &posted, ""), BOOKED);
        assert_eq!(link(&mut house.replica, Relation::Voids, &voided, ""), BOOKED);
        let entries = [(until - 4, &left_out("left")), (until - 3, &old), (until - 1, &voided)];
        assert_eq!(adopt(house, [0, until - 1], &entries), Some(Adoption { through: until - 1, until }));
        let stale = adopt(house, [0, until], &[(until, &by_id("k", "skipped"))]);
        assert_eq!(stale, Some(Adoption { through: until - 1, until }));
        house.expect([(convert(&[]), BOOKED), (by_id("", "skipped"), BOOKED), (by_id("", "voided"), BOOKED)]);
        house.expect(["old", "new", "posted"].map(|id| (by_id("", id), Some(Reason::KeyConflict))));
        house.expect(["left", "left-later"].map(|id| (by_id("", id), Some(Reason::ConditionFailed))));
    });
}
