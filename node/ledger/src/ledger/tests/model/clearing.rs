//! Random logs in which sessions end often, and are settled in any order, among amendments and seals.

use std::cell::RefCell;
use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{AccountRule, Amendment, Currency, DaySeal, Entry, Limit, Posting, Settlement};
use tercet_testbed::oracle::Oracle;

use super::{Draft, Event, JOURNALS, Step, account, draft, event, hold_draft, run};

/// The last one is unknown until an amendment adds it.
const CURRENCIES: [&str; 3] = ["CZK", "EUR", "USD"];
/// The POSITION accounts and their participants. The first bank has two.
const BANKS: [(u8, &str); 4] = [(0, "BANK0"), (1, "BANK0"), (2, "BANK1"), (4, "BANK2")];
const SETTLEMENT: u8 = 3;
const INTERNAL: u8 = 5;

/// One request of the kinds that need level 2, or the one that declares their accounts.
#[derive(Debug, Clone)]
pub(super) enum Clearing {
    Declare,
    Amend { key: u16, session_caps: bool, added: Added },
    Settle { key: u16, stages: Vec<StageDraft> },
    Seal { key: u16, fault: u8 },
}

/// The currencies of an amendment.
#[derive(Debug, Clone, Copy)]
pub(super) enum Added {
    None,
    Dollar,
    /// One that ISO 4217 gives no digits.
    Gold {
        digits: u32,
    },
    /// With the dollar and gold, that is one too many.
    Thirteen,
}

/// One stage of one session and currency. `pick` chooses those.
#[derive(Debug, Clone, Copy)]
pub(super) struct StageDraft {
    stage: Stage,
    pick: usize,
    fault: u8,
}

impl Clearing {
    pub(super) fn entries(&self, oracle: &Oracle) -> Vec<Entry> {
        let (key, mut entries) = match self {
            Self::Declare => (0, declarations(oracle)),
            Self::Amend { key, session_caps, added } => (*key, vec![amendment(*session_caps, *added)]),
            Self::Settle { key, stages } => {
                (*key, stages.iter().flat_map(|one| one.entries(oracle)).collect())
            }
            Self::Seal { key, fault } => (*key, vec![seal(*fault, oracle)]),
        };
        for (at, entry) in entries.iter_mut().enumerate() {
            entry.key = format!("clearing-{key}-{at}");
            // The date does not matter.
            entry.business_date = if key % 2 == 0 { oracle.date().to_string() } else { date(key.into()) };
        }
        entries
    }
}

fn control(kind: Kind, body: Body) -> Entry {
    Entry { kind: kind.into(), body: Some(body), ..Entry::default() }
}

/// The journals' dates follow each other from this one on.
fn date(number: usize) -> String {
    format!("2026-03-{:02}", 2 + number % 30)
}

/// Caps of 0 to 8 in the first currency and 6 in the second, and a floor above zero.
fn declarations(oracle: &Oracle) -> Vec<Entry> {
    let declare = |number: u8, participant: &str, role: Role| {
        let floors = [2 * i64::from(number) - 8, if number == 2 { 1 } else { -6 }];
        let limit = |(currency, floor): (&str, i64)| Limit {
            currency: currency.into(),
            floor: Some(floor),
            ceiling: None,
        };
        let limits = CURRENCIES.into_iter().zip(floors).map(limit).filter(|_| number != INTERNAL).collect();
        let (account, participant) = (account(number), participant.into());
        let rule = AccountRule { account, participant, role: role.into(), limits, ..AccountRule::default() };
        (!oracle.is_declared(&rule.account)).then(|| control(Kind::Account, Body::Account(Box::new(rule))))
    };
    let banks = BANKS.map(|(number, participant)| declare(number, participant, Role::Position));
    let others = [declare(SETTLEMENT, "", Role::Settlement), declare(INTERNAL, "", Role::Internal)];
    banks.into_iter().chain(others).flatten().collect()
}

fn amendment(session_caps: bool, added: Added) -> Entry {
    let currency = |code: &str, digits| Currency { code: code.into(), digits: Some(digits) };
    let add_currencies = match added {
        Added::None => Vec::new(),
        Added::Dollar => vec![currency("USD", 2), currency("CZK", 2)],
        Added::Gold { digits } => vec![currency("XAU", digits)],
        Added::Thirteen => ('A'..='M').map(|letter| currency(&format!("QZ{letter}"), 1)).collect(),
    };
    let session_caps = session_caps || add_currencies.is_empty();
    control(
        Kind::Amendment,
        Body::Amendment(Box::new(Amendment { add_currencies, session_caps, ..Amendment::default() })),
    )
}

/// Mostly the seal of the date after the last one. Its hash is the date's number, from 1.
fn seal(fault: u8, oracle: &Oracle) -> Entry {
    let sealed = oracle.last_seal().map_or(0, |last| last.day_hash[0]);
    let (number, previous) = match fault {
        0 => (sealed.max(1), sealed),
        1 => (sealed.max(1), sealed.saturating_sub(1)),
        2 => (sealed + 1, sealed + 1),
        3 => (sealed + 2, sealed),
        _ => (sealed + 1, sealed),
    };
    let [day_hash, previous_day_hash] = [number, previous].map(|byte| vec![byte; 32].into());
    let body = DaySeal { date: date(usize::from(number) - 1), day_hash, previous_day_hash };
    control(Kind::DaySeal, Body::DaySeal(Box::new(body)))
}

impl StageDraft {
    /// Mostly a session and currency that is ready for the stage, and has positions.
    fn subject(self, oracle: &Oracle) -> (u32, &'static str) {
        let sessions = 1..=u32::try_from(oracle.session_count()).unwrap() + 1;
        let all: Vec<(u32, &str)> =
            sessions.flat_map(|session| CURRENCIES.map(|code| (session, code))).collect();
        let is_ready = |(session, code): &&(u32, &str)| {
            let reached = oracle.settlements(*session).into_iter().find(|one| one.currency == *code);
            match reached.map(|reached| reached.stage()) {
                None => {
                    self.stage == Stage::Prepared
                        && *session != oracle.open().0
                        && !oracle.nets(*session, code).is_empty()
                }
                Some(reached) if self.stage.is_correction() => reached == Stage::Final || self.fault == 2,
                Some(reached) => {
                    self.stage == Stage::Final && (reached == Stage::Prepared || self.fault == 2)
                }
            }
        };
        let ready: Vec<_> = all.iter().filter(is_ready).copied().collect();
        let from = if self.fault < 2 || ready.is_empty() { all } else { ready };
        from[self.pick % from.len()]
    }

    fn entries(self, oracle: &Oracle) -> Vec<Entry> {
        let (session, currency) = self.subject(oracle);
        let entry = |reference: &str, postings| {
            let (currency, reference) = (currency.into(), reference.into());
            let body = Settlement { session, currency, stage: self.stage.into(), reference };
            Entry { postings, ..control(Kind::Settlement, Body::Settlement(Box::new(body))) }
        };
        let mut nets = oracle.nets(session, currency);
        let has_postings = matches!(self.stage, Stage::Final | Stage::Retracted);
        nets.retain(|name, _| has_postings && oracle.role(name) == Role::Position);
        let sign = if self.stage == Stage::Retracted { -1 } else { 1 };
        let mut moves: Vec<(String, i128)> = nets.into_iter().map(|(name, net)| (name, sign * net)).collect();
        match (self.fault, moves.first_mut()) {
            (3, Some((_, net))) => *net += 1,
            (4, Some(_)) => drop(moves.pop()),
            // Another account of the same bank will do; one of another bank will not.
            (5..10, Some((name, _))) => *name = account(1),
            _ => {}
        }
        let against = account(if self.fault == 10 { INTERNAL } else { SETTLEMENT });
        let mut entries = Vec::new();
        for (name, mut net) in moves {
            // A position may exceed the largest amount.
            while net != 0 {
                let amount = i64::try_from(net.abs()).unwrap_or(i64::MAX);
                let posting = |account: &str, side: Side| Posting {
                    account: account.into(),
                    side: side.into(),
                    amount,
                    currency: currency.into(),
                };
                let (from, to) = if net > 0 { (&name, &against) } else { (&against, &name) };
                let reference = if self.fault == 11 && entries.len() == 1 { "other" } else { "RTGS" };
                entries.push(entry(reference, vec![posting(from, Side::Debit), posting(to, Side::Credit)]));
                net -= net.signum() * i128::from(amount);
            }
        }
        if entries.is_empty() {
            entries.push(entry(
                if self.stage == Stage::Corrected && self.fault > 20 { "new" } else { "RTGS" },
                Vec::new(),
            ));
        }
        entries
    }
}

fn clearing(stages: &[Stage]) -> impl Strategy<Value = Clearing> + use<> {
    // A few keys come again.
    let key = || prop_oneof![1 => 1..4_u16, 8 => 4..u16::MAX];
    let added = prop_oneof![
        4 => Just(Added::None),
        3 => Just(Added::Dollar),
        2 => (3..5_u32).prop_map(|digits| Added::Gold { digits }),
        1 => Just(Added::Thirteen),
    ];
    let stage = (prop::sample::select(stages.to_vec()), 0..1_000_usize, 0..30_u8)
        .prop_map(|(stage, pick, fault)| StageDraft { stage, pick, fault });
    let stages =
        prop_oneof![4 => prop::collection::vec(stage.clone(), 1), 1 => prop::collection::vec(stage, 2..4)];
    prop_oneof![
        3 => (key(), prop::bool::weighted(0.2), added)
            .prop_map(|(key, session_caps, added)| Clearing::Amend { key, session_caps, added }),
        12 => (key(), stages).prop_map(|(key, stages)| Clearing::Settle { key, stages }),
        2 => (key(), 0..10_u8).prop_map(|(key, fault)| Clearing::Seal { key, fault }),
    ]
}

/// A draft of one of these kinds with a key of its own, mostly in the first currency.
fn draft_of(kinds: impl Strategy<Value = u8>) -> impl Strategy<Value = Draft> {
    let currencies =
        prop_oneof![8 => Just(&CURRENCIES[..1]), 2 => Just(&CURRENCIES[..2]), 1 => Just(&CURRENCIES[2..])];
    (draft(), 1_000..u16::MAX, kinds, currencies).prop_map(|(draft, key, kind, currencies)| Draft {
        key,
        kind,
        currencies,
        ..draft
    })
}

/// `journal` gets most of the steps.
fn step(journal: usize, stages: &[Stage]) -> impl Strategy<Value = Step> + use<> {
    let drafts = prop_oneof![
        12 => prop::collection::vec(draft_of(0..31_u8), 1..4),
        2 => prop::collection::vec(hold_draft(), 1..3),
        1 => prop::collection::vec(draft_of(31..38_u8), 1),
        5 => prop::collection::vec(draft_of(38..40_u8), 1),
    ];
    let journal = || prop_oneof![12 => Just(journal), 1 => 0..JOURNALS.len()];
    prop_oneof![
        5 => (journal(), drafts, prop::bool::weighted(0.7))
            .prop_map(|(journal, drafts, records)| Step::Append { journal, drafts, records }),
        1 => journal().prop_flat_map(super::net::step),
        3 => (journal(), clearing(stages), any::<bool>())
            .prop_map(|(journal, draft, records)| Step::Clear { journal, draft, records }),
    ]
}

fn prelude() -> [Vec<Step>; 2] {
    let journals = || 0..JOURNALS.len();
    [
        journals().map(|journal| Step::Create { journal, other_settings: false }).collect(),
        journals().map(|journal| Step::Clear { journal, draft: Clearing::Declare, records: false }).collect(),
    ]
}

/// Caps begin with an open session that has no postings, although the late one after it has some. Those count as earlier than the caps.
#[test]
fn caps_that_are_turned_on_beside_a_late_session_agree_with_the_model() {
    let append = |key, kind, account, fault| {
        let draft =
            Draft { key, kind, amount: 2, account, target: 0, fault, limit: 0, currencies: &CURRENCIES[..1] };
        Step::Append { journal: 1, drafts: vec![draft], records: false }
    };
    let (payment, adjustment, cutoff, today, day_before) = (0, 14, 38, 20, 2);
    let caps = Clearing::Amend { key: 1, session_caps: true, added: Added::None };
    let steps = [
        append(1, payment, 0, today),
        append(2, cutoff, 0, today),
        append(3, adjustment, 1, day_before),
        Step::Clear { journal: 1, draft: caps, records: false },
        append(4, adjustment, 0, day_before),
    ];
    let events = steps.map(|step| Event::Proposal { clock_us: 1, steps: vec![step] });
    let model = run(&prelude(), &events).unwrap();
    let oracle = &model.journals[JOURNALS[1]].oracle;
    assert_eq!((oracle.session_caps_from(), oracle.nets(3, "CZK").len()), (Some(2), 3));
}

#[test]
fn random_retractions_and_corrections_agree_with_the_model() {
    use Stage::*;
    let (prelude, stages) = (prelude(), [Prepared, Prepared, Final, Final, Retracted, Retracted, Corrected]);
    let logs = prop::collection::vec(event(step(1, &stages)), 40..70);
    let caps = Step::Clear {
        journal: 1,
        draft: Clearing::Amend { key: 1, session_caps: true, added: Added::None },
        records: false,
    };
    let config = ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() };
    let mut runner = TestRunner::new(proptest::test_runner::contextualize_config(config));
    let ran = runner.run(&(logs, any::<bool>()), |(mut events, has_caps)| {
        if has_caps {
            events.insert(0, Event::Proposal { clock_us: 1, steps: vec![caps.clone()] });
        }
        run(&prelude, &events).map(drop)
    });
    ran.unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn random_settlements_amendments_and_seals_agree_with_the_model() {
    let prelude = prelude();
    let events =
        |journal| prop::collection::vec(event(step(journal, &[Stage::Prepared, Stage::Final])), 1..70);
    let logs = prop_oneof![1 => events(0), 5 => events(1), 5 => events(2)];
    let config = ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() };
    let verdicts = RefCell::new(BTreeSet::new());
    let ran = TestRunner::new(proptest::test_runner::contextualize_config(config)).run(&logs, |events| {
        verdicts.borrow_mut().extend(run(&prelude, &events)?.verdicts);
        Ok(())
    });
    ran.unwrap_or_else(|error| panic!("{error}"));
    // The logs reach every rule.
    use Reason::*;
    let settling = [
        SessionsUnused,
        CurrencyUnknown,
        SessionNotFound,
        SessionOpen,
        SettledAlready,
        NotPrepared,
        SettlementMismatch,
    ];
    for (kind, reasons) in [
        (Kind::Settlement, &settling[..]),
        (Kind::Amendment, &[SessionsUnused, CurrencyConflict]),
        (Kind::DaySeal, &[DayOpen, SealConflict]),
    ] {
        for reason in reasons.iter().copied().map(Some).chain([None, Some(KeyConflict)]) {
            assert!(verdicts.borrow().contains(&(kind, reason)), "no {kind:?} has met {reason:?}");
        }
    }
}
