//! Random logs with checkpoints and restarts at random moments, against a naive model that keeps whole entries.
//!
//! The seed is fixed, so every run finds the same faults. `PROPTEST_RNG_SEED` and `PROPTEST_CASES` search further.

mod caps;
mod clearing;
mod net;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tercet_proto::canonical::{
    BusinessDate, EntryHasher, EntryView, JournalRules, JournalSettings, Refused, chain, encode_entry, sha256,
};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{
    AccountRule, AppendRequest, Cutoff, DurabilityClass, Entry, Limit, Link, Posting, SessionClose,
};
use tercet_testbed::oracle::{Oracle, Verdict};

use super::support::{Replica, agreed, register, request, settings};
use crate::ledger::{
    CheckpointTurn, Command, EntryOutcome, Outcome, PreparedCommand, ProposalBuilder, ProposalHeader,
    entries_of,
};

const JOURNALS: [&str; 3] = ["alpha", "beta", "gamma"];
const CURRENCIES: [&str; 2] = ["CZK", "EUR"];

/// One entry of a random request: few keys and few contents, so that replays and conflicts are common.
#[derive(Debug, Clone)]
struct Draft {
    key: u16,
    kind: u8,
    amount: i64,
    account: u8,
    /// The key that its link names.
    target: u8,
    fault: u8,
    limit: i64,
    /// The currencies of its postings or limits.
    currencies: &'static [&'static str],
}

#[derive(Debug, Clone)]
enum Step {
    Append { journal: usize, drafts: Vec<Draft>, records: bool },
    Clear { journal: usize, draft: clearing::Clearing, records: bool },
    Net { journal: usize, drafts: Vec<Draft> },
    Create { journal: usize, other_settings: bool },
    Map { journal: usize },
    Form { groups: u32 },
    Register { node: u64, incarnation: u64 },
}

#[derive(Debug, Clone)]
enum Event {
    Proposal { clock_us: i64, steps: Vec<Step> },
    Blank,
    BeginCheckpoint,
    FinishCheckpoint,
    Restart,
}

/// Mostly amounts near the small limits. The others overflow 64 bits together, or are no floats.
fn amount() -> impl Strategy<Value = i64> {
    let extremes = vec![(1 << 53) + 1, 1 << 62, i64::MAX - 1, i64::MAX];
    prop_oneof![12 => 1..4_i64, 2 => 4..1_000_i64, 2 => prop::sample::select(extremes), 1 => 1..=i64::MAX]
}

fn draft() -> impl Strategy<Value = Draft> {
    let currencies =
        prop::sample::select(vec![&CURRENCIES[..1], &CURRENCIES[..1], &CURRENCIES[1..], &CURRENCIES[..]]);
    (0..90_u16, 0..40_u8, amount(), 0..6_u8, 0..40_u8, 0..60_u8, -6..6_i64, currencies).prop_map(
        |(key, kind, amount, account, target, fault, limit, currencies)| Draft {
            key,
            kind,
            amount,
            account,
            target,
            fault,
            limit,
            currencies,
        },
    )
}

/// A hold, post or void on one account, with a key of its own. What is freed twice shows only where another hold is open beside it.
fn hold_draft() -> impl Strategy<Value = Draft> {
    let kinds = prop::sample::select(vec![18, 18, 18, 22, 22, 25, 25]);
    (draft(), 1_000..u16::MAX, kinds, 15..60_u8).prop_map(|(draft, key, kind, fault)| Draft {
        key,
        kind,
        fault,
        account: 0,
        ..draft
    })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..3_usize, prop::collection::vec(draft(), 1..6), prop::bool::weighted(0.3))
            .prop_map(|(journal, drafts, records)| Step::Append { journal, drafts, records }),
        4 => (prop_oneof![3 => Just(0), 1 => 1..3_usize], prop::collection::vec(hold_draft(), 1..3), any::<bool>())
            .prop_map(|(journal, drafts, records)| Step::Append { journal, drafts, records }),
        2 => (0..3_usize).prop_flat_map(net::step),
        2 => (0..3_usize, prop::bool::weighted(0.2))
            .prop_map(|(journal, other_settings)| Step::Create { journal, other_settings }),
        1 => (0..3_usize).prop_map(|journal| Step::Map { journal }),
        1 => (1..4_u32).prop_map(|groups| Step::Form { groups }),
        1 => (1..4_u64, 1..4_u64).prop_map(|(node, incarnation)| Step::Register { node, incarnation }),
    ]
}

fn event(step: impl Strategy<Value = Step> + 'static) -> impl Strategy<Value = Event> {
    prop_oneof![
        10 => (0..1_000_i64, prop::collection::vec(step, 1..5))
            .prop_map(|(clock_us, steps)| Event::Proposal { clock_us, steps }),
        1 => Just(Event::Blank),
        2 => Just(Event::BeginCheckpoint),
        2 => Just(Event::FinishCheckpoint),
        1 => Just(Event::Restart),
    ]
}

/// The rules of the journals: none, all, and some.
fn settings_of(journal: &str) -> JournalSettings {
    let rules = match journal {
        "beta" => JournalRules { declared_accounts: true, rolls_late: true, has_sessions: true },
        "gamma" => JournalRules { has_sessions: true, ..Default::default() },
        _ => JournalRules::default(),
    };
    let class = if journal == "gamma" { DurabilityClass::Geo } else { DurabilityClass::City };
    JournalSettings { rules, class, ..settings(journal) }
}

fn account(number: u8) -> String {
    format!("ACC{}", number % 6)
}

/// The entry that a draft is about: mostly one of a kind that it can be about. `pending` are entries of the same proposal, which the leader has
/// not applied when it proposes.
fn target<'e>(
    draft: &Draft,
    journal: &'e ModelJournal,
    pending: &'e [Entry],
    kinds: &[Kind],
) -> Option<&'e Entry> {
    let all: Vec<&Entry> = journal.entries.iter().map(|known| &known.entry).chain(pending).collect();
    let fitting: Vec<&Entry> = all.iter().filter(|entry| kinds.contains(&entry.kind())).copied().collect();
    let from = if draft.fault == 14 || fitting.is_empty() { all } else { fitting };
    // The newest ones more often, so that some are undone more than once.
    from.iter().rev().nth(usize::from(draft.target) % from.len().clamp(1, 4)).copied()
}

/// Makes the entry of a draft. What it says of dates, sessions and other entries is mostly right.
fn entry(draft: &Draft, journal: &ModelJournal, pending: &[Entry]) -> Entry {
    let oracle = &journal.oracle;
    let date = match draft.fault {
        0 => "2026-03-01".to_owned(),
        1 => "2026-04-01".to_owned(),
        2..12 => journal.date_before.to_string(),
        _ => oracle.date().to_string(),
    };
    let currencies = if draft.fault == 12 { &["USD"] } else { draft.currencies };
    let posting = |number: u8, side: Side, currency: &str| Posting {
        account: account(number),
        side: side.into(),
        amount: draft.amount,
        currency: currency.into(),
    };
    let postings = |from: u8, to: u8| {
        let pair =
            |currency: &&str| [posting(from, Side::Debit, currency), posting(to, Side::Credit, currency)];
        currencies.iter().flat_map(pair).collect()
    };
    let (from, to) = (draft.account, draft.account + draft.target % 5 + 1);
    let mut entry = Entry {
        key: format!("key-{}", draft.key),
        business_date: date.clone(),
        postings: postings(from, to),
        ..Default::default()
    };
    let kinds: &[Kind] = match draft.kind {
        18..26 => &[Kind::Hold],
        _ => &[Kind::Payment, Kind::Adjustment, Kind::Post],
    };
    let target = target(draft, journal, pending, kinds);
    let link = |relation: Relation| {
        let hash = target.map(|known| EntryHasher::of(known).unwrap().content_hash());
        let hash = hash.filter(|_| draft.fault != 13).unwrap_or([7; 32]);
        let key = target.map_or_else(|| "nothing".to_owned(), |known| known.key.clone());
        Some(Box::new(Link { relation: relation.into(), key, content_hash: hash.to_vec().into() }))
    };
    let kind = match draft.kind {
        0..14 => Kind::Payment,
        14..17 => Kind::Adjustment,
        17 => Kind::Note,
        18..22 => Kind::Hold,
        22..25 => Kind::Post,
        25 => Kind::Void,
        26..31 => Kind::Reversal,
        31..38 => Kind::Account,
        38 => Kind::Cutoff,
        _ => Kind::Session,
    };
    entry.kind = kind.into();
    if matches!(kind, Kind::Note | Kind::Void | Kind::Account | Kind::Cutoff | Kind::Session) {
        entry.postings.clear();
    }
    match kind {
        Kind::Hold if draft.fault.is_multiple_of(2) => entry.expires_on = date,
        Kind::Void => entry.link = link(Relation::Voids),
        Kind::Post => {
            entry.link = link(Relation::Posts);
            // Mostly what was held, or a part of it.
            if let Some(known) = target.filter(|known| !known.postings.is_empty()) {
                entry.postings.clone_from(&known.postings);
                entry
                    .postings
                    .iter_mut()
                    .for_each(|posting| posting.amount = posting.amount.min(draft.amount));
            }
        }
        Kind::Reversal => {
            let returns = draft.fault.is_multiple_of(3);
            entry.link = link(if returns { Relation::Returns } else { Relation::Reverses });
            if let Some(known) = target.filter(|known| !known.postings.is_empty()) {
                entry.postings.clone_from(&known.postings);
                for posting in &mut entry.postings {
                    posting.side =
                        if posting.side() == Side::Debit { Side::Credit } else { Side::Debit }.into();
                    posting.amount = if returns { posting.amount.min(draft.amount) } else { posting.amount };
                }
            }
        }
        Kind::Account => {
            let is_position = draft.account.is_multiple_of(2);
            // Only the first ACCOUNT entry of an account names a role.
            let declares = oracle.is_declared(&account(draft.account)) == draft.fault.is_multiple_of(5);
            let role = if is_position { Role::Position } else { Role::Internal };
            // The currencies get different limits, and some get the extremes.
            let limit = |(currency, shift): (&&str, i64)| Limit {
                currency: (*currency).into(),
                floor: (draft.limit < 3).then_some((draft.limit - 5 - shift).saturating_sub(draft.amount)),
                ceiling: (draft.limit > 0).then_some((draft.limit + 3 + shift).saturating_add(draft.amount)),
            };
            let limits = currencies.iter().zip([0, 2]).map(limit).collect();
            entry.body = Some(Body::Account(Box::new(AccountRule {
                account: account(draft.account),
                normal_side: 0,
                participant: if is_position { format!("BANK{}", draft.account / 2) } else { String::new() },
                role: if declares { role } else { Role::Unspecified }.into(),
                status: [0, 0, 0, 0, 0, 0, 1, 1, 2, 3, 4, 5][usize::from(draft.fault) % 12],
                limits: if draft.fault.is_multiple_of(4) { Vec::new() } else { limits },
            })));
        }
        Kind::Cutoff => {
            let today = BusinessDate::parse(&date).unwrap().number();
            let (year, month) = (today / 10_000, today / 100 % 100);
            let first = (year + month / 12) * 10_000 + (month % 12 + 1) * 100 + 1;
            let next = BusinessDate::from_number(today + 1).or(BusinessDate::from_number(first));
            let next = next.unwrap().to_string();
            entry.body = Some(Body::Cutoff(Box::new(Cutoff { closing: date, next, session: 0 })));
        }
        Kind::Session => {
            let number =
                u32::try_from(journal.sessions).unwrap().saturating_sub(u32::from(draft.target % 3)).max(1);
            entry.body = Some(Body::Session(Box::new(SessionClose { number })));
        }
        _ => {}
    }
    entry
}

fn client_part(entry: &Entry) -> Vec<u8> {
    let mut client = Vec::new();
    encode_entry(entry, &mut client).unwrap();
    client
}

/// An entry as the model expects it.
struct Known {
    entry: Entry,
    log_index: u64,
    recorded_at_us: i64,
    session: u32,
    date: Option<BusinessDate>,
    refused: Option<Refused>,
}

/// The expected state of a journal.
struct ModelJournal {
    entries: Vec<Known>,
    oracle: Oracle,
    /// The business date before the last cut-off.
    date_before: BusinessDate,
    /// About how many sessions there have been.
    sessions: usize,
}

impl ModelJournal {
    fn new(name: &str) -> Self {
        let settings = settings_of(name);
        let date_before = settings.business_date;
        Self { entries: Vec::new(), oracle: Oracle::new(settings), date_before, sessions: 1 }
    }
}

#[derive(Default)]
struct Model {
    journals: HashMap<&'static str, ModelJournal>,
    recorded_at_us: i64,
    /// What became of the first entries of requests: their kinds, with the reason if they were refused.
    verdicts: BTreeSet<(Kind, Option<Reason>)>,
}

/// The expected result of an append.
#[derive(Debug, PartialEq)]
enum Expected {
    Entries(Vec<Told>),
    Refused(Reason),
    Unwitnessed,
}

/// The expected result of an entry, with the sequence number of the one that has its key.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Told {
    New(u64, u32, Option<Refused>),
    Replayed(u64),
    Conflict(u64),
}

/// A request as it is proposed.
struct Sent {
    journal: &'static str,
    entries: Vec<Entry>,
    records: bool,
    net_limits: bool,
    /// The keys of the entries whose contents the leader has added.
    witnessed: Vec<String>,
}

impl Model {
    fn append(&mut self, sent: &Sent, log_index: u64) -> Expected {
        let recorded_at_us = self.recorded_at_us;
        let Some(journal) = self.journals.get_mut(sent.journal) else {
            return Expected::Refused(Reason::JournalNotFound);
        };
        let (before, oracle) = (journal.entries.len(), journal.oracle.clone());
        let (mut told, mut conflict, mut other) = (Vec::new(), false, None);
        let records = sent.records && !sent.entries[0].kind().needs_level_two();
        if sent.net_limits {
            journal.oracle.begin_net();
        }
        for entry in &sent.entries {
            let known = journal.entries.iter().position(|known| known.entry.key == entry.key);
            match known {
                Some(at) if journal.entries[at].entry == *entry => {
                    if journal.entries[at].refused.is_some() && !records {
                        other = other.or(Some(Expected::Refused(Reason::EntryRefused)));
                    }
                    told.push(Told::Replayed(at as u64 + 1));
                }
                Some(at) if at >= before => other = other.or(Some(Expected::Refused(Reason::KeyRepeated))),
                Some(at) if records => told.push(Told::Conflict(at as u64 + 1)),
                Some(_) => conflict = true,
                None => {
                    let seq = journal.entries.len() as u64 + 1;
                    let open = journal.oracle.open();
                    let mut known = Known {
                        entry: entry.clone(),
                        log_index,
                        recorded_at_us,
                        session: open.0,
                        date: open.1,
                        refused: None,
                    };
                    if other.is_none() {
                        let witnessed = |key: &str| sent.witnessed.iter().any(|known| known == key);
                        match journal.oracle.take(seq, entry, before as u64, witnessed) {
                            Verdict::Booked(session, date) => (known.session, known.date) = (session, date),
                            Verdict::Refused(refused) if records => known.refused = Some(refused),
                            Verdict::Refused(refused) => other = Some(Expected::Refused(refused.reason)),
                            Verdict::Unwitnessed => other = Some(Expected::Unwitnessed),
                        }
                    }
                    told.push(Told::New(seq, known.session, known.refused));
                    journal.entries.push(known);
                }
            }
        }
        let other = other.or(journal.oracle.end_net().err().map(|refused| Expected::Refused(refused.reason)));
        let other = other.or_else(|| Some(Expected::Refused(journal.oracle.end_request().err()?.reason)));
        if !conflict && other.is_none() {
            if journal.oracle.date() != oracle.date() {
                journal.date_before = oracle.date();
            }
            journal.sessions = journal.oracle.session_count();
            return Expected::Entries(told);
        }
        journal.entries.truncate(before);
        journal.oracle = oracle;
        if conflict { Expected::Refused(Reason::KeyConflict) } else { other.unwrap() }
    }
}

fn seen(outcome: &Outcome) -> Expected {
    match outcome {
        Outcome::Refused(refusal) => Expected::Refused(refusal.reason),
        Outcome::Unwitnessed => Expected::Unwitnessed,
        Outcome::Appended { entries, .. } => {
            let told = |entry: &EntryOutcome| match entry {
                EntryOutcome::New { seq, booking, result, .. } => {
                    Told::New(*seq, booking.session, result.refused())
                }
                EntryOutcome::Replayed { seq } => Told::Replayed(*seq),
                EntryOutcome::Conflict { seq } | EntryOutcome::Doubt { seq } => Told::Conflict(*seq),
            };
            Expected::Entries(entries.iter().map(told).collect())
        }
        other => panic!("{other:?}"),
    }
}

/// The request of a step, as a leader proposes it that has applied what the model has.
fn sent(
    model: &Model,
    (journal, pending): (&'static str, &[Entry]),
    drafts: &[Draft],
    records: bool,
) -> Sent {
    let fresh = ModelJournal::new(journal);
    let known = model.journals.get(journal).unwrap_or(&fresh);
    let mut entries: Vec<Entry> = drafts.iter().map(|draft| entry(draft, known, pending)).collect();
    // What ends a session comes alone.
    let ends = |entry: &Entry| matches!(entry.kind(), Kind::Cutoff | Kind::Session);
    if ends(&entries[0]) {
        entries.truncate(1);
    }
    let mut first = true;
    entries.retain(|entry| std::mem::take(&mut first) || !ends(entry));
    let links = entries.iter().filter_map(|entry| Some(entry.link.as_ref()?.key.clone()));
    let is_known = |key: &String| known.entries.iter().any(|known| known.entry.key == *key);
    Sent { journal, witnessed: links.filter(is_known).collect(), entries, records, net_limits: false }
}

fn command_of(model: &Model, sent: &Sent) -> PreparedCommand {
    let request = request(sent.journal, sent.entries.clone());
    let command = PreparedCommand::append(&AppendRequest {
        on_refusal: i32::from(sent.records),
        net_limits: sent.net_limits,
        ..request
    });
    let command = command.unwrap_or_else(|refusal| panic!("{refusal}: {:?}", sent.entries));
    let content = |entry: &Entry| {
        let known = model.journals.get(sent.journal)?.entries.iter();
        let target = known.clone().find(|known| known.entry.key == entry.link.as_ref().unwrap().key)?;
        Some(EntryView::parse(&client_part(&target.entry)).unwrap().0.content())
    };
    let linked = sent.entries.iter().enumerate().filter(|(_, entry)| entry.link.is_some());
    let witnesses: Vec<(u32, Vec<u8>)> =
        linked.filter_map(|(at, entry)| Some((u32::try_from(at).unwrap(), content(entry)?))).collect();
    command.with_witnesses(&witnesses).unwrap()
}

/// Applies a proposal to replica and model and compares the outcomes.
fn apply(replica: &mut Replica, model: &mut Model, clock_us: i64, steps: &[Step]) {
    let mut builder =
        ProposalBuilder::new(ProposalHeader { leader_clock_us: clock_us, ..Default::default() });
    let mut all = Vec::new();
    for step in steps {
        match step {
            Step::Clear { journal, draft, records } => {
                let (journal, records) = (JOURNALS[*journal], *records);
                let entries = draft.entries(&model.journals[journal].oracle);
                let sent = Sent { journal, entries, records, net_limits: false, witnessed: Vec::new() };
                builder.push_prepared(&command_of(model, &sent));
                all.push(Some(sent));
                continue;
            }
            Step::Append { journal, drafts, records } => {
                let journal = JOURNALS[*journal];
                let before = all.iter().flatten().filter(|sent: &&Sent| sent.journal == journal);
                let pending: Vec<Entry> = before.flat_map(|sent| sent.entries.clone()).collect();
                let sent = sent(model, (journal, &pending), drafts, *records);
                builder.push_prepared(&command_of(model, &sent));
                all.push(Some(sent));
                continue;
            }
            Step::Net { journal, drafts } => {
                let sent = Sent { net_limits: true, ..sent(model, (JOURNALS[*journal], &[]), drafts, false) };
                builder.push_prepared(&command_of(model, &sent));
                all.push(Some(sent));
                continue;
            }
            Step::Create { journal, other_settings } => {
                let mut settings = settings_of(JOURNALS[*journal]);
                settings.currencies.truncate(if *other_settings { 1 } else { 2 });
                builder.push(&Command::CreateJournal(settings)).unwrap();
            }
            Step::Map { journal } => {
                builder.push(&Command::MapJournal { name: JOURNALS[*journal].into() }).unwrap()
            }
            Step::Form { groups } => {
                builder
                    .push(&Command::FormCluster { cluster_id: [1; 16], topology: agreed(*groups) })
                    .unwrap();
            }
            Step::Register { node, incarnation } => {
                builder.push(&register(*node, *incarnation)).unwrap();
            }
        }
        all.push(None);
    }
    let log_index = replica.log.len() as u64;
    model.recorded_at_us = model.recorded_at_us.max(clock_us);
    let outcomes = replica.apply(Some(builder.finish()));
    assert_eq!(outcomes.len(), steps.len());
    for ((step, sent), outcome) in steps.iter().zip(&all).zip(&outcomes) {
        if let Some(sent) = sent {
            let expected = model.append(sent, log_index);
            assert_eq!(seen(outcome), expected, "{:#?}", sent.entries);
            let reason = match expected {
                Expected::Refused(reason) => Some(Some(reason)),
                Expected::Entries(told) if matches!(told[0], Told::New(.., None)) => Some(None),
                _ => None,
            };
            model.verdicts.extend(reason.map(|reason| (sent.entries[0].kind(), reason)));
        }
        if let Step::Create { journal, .. } = step {
            let name = JOURNALS[*journal];
            let known = model.journals.contains_key(name);
            assert_eq!(matches!(outcome, Outcome::JournalCreated { .. }), !known, "{outcome:?}");
            model.journals.entry(name).or_insert_with(|| ModelJournal::new(name));
        }
    }
}

/// Compares everything that can be read with the model: entries from the log, the chain, keys, balances, positions, heads.
fn check(replica: &Replica, model: &Model) {
    for (name, expected) in &model.journals {
        let journal = replica.ledger.journal(name).unwrap();
        assert_eq!(journal.head().seq, expected.entries.len() as u64);
        let mut previous = sha256(journal.creation_bytes());
        for (at, known) in expected.entries.iter().enumerate() {
            let seq = at as u64 + 1;
            let mark = replica.ledger.locate(name, seq).unwrap().unwrap();
            assert_eq!(mark.log_index, known.log_index);
            let payload = replica.log[usize::try_from(known.log_index).unwrap()].as_ref().unwrap();
            let stored: Vec<_> = entries_of(&mark, payload, name).unwrap().map(Result::unwrap).collect();
            let indexed = crate::ledger::IndexedEntries::new(&mark, payload.clone(), name).unwrap();
            for one in stored.iter().rev() {
                let found = indexed.stored(one.seq).unwrap();
                assert_eq!((found.to_proto(), found.asked), (one.to_proto(), one.asked));
            }
            assert_eq!(stored.len(), usize::try_from(mark.count).unwrap());
            let view = stored[usize::try_from(seq - mark.first_seq).unwrap()];
            assert_eq!(
                (
                    view.seq,
                    view.recorded_at_us,
                    view.result.refused(),
                    view.booking.session,
                    view.booking.date
                ),
                (seq, known.recorded_at_us, known.refused, known.session, known.date)
            );
            assert_eq!(view.entry.client_part(), client_part(&known.entry));
            previous = chain(&previous, &view.entry_hash);
            assert_eq!(view.chain_hash, previous);
            assert_eq!(replica.ledger.locate_key(name, &known.entry.key).unwrap(), Some(seq));
            let head = replica.ledger.head_at(name, known.log_index).unwrap().unwrap();
            assert_eq!(head.seq, mark.last_seq());
            assert_eq!(head.chain_hash, stored.last().unwrap().chain_hash);
        }
        assert_eq!(journal.head().chain_hash, previous);
        assert_eq!(journal.business_date(), expected.oracle.date());
        check_balances(replica, name, &expected.oracle);
        check_shown(replica, (name, expected), &expected.oracle, u64::MAX);
        assert_eq!(journal.currencies(), expected.oracle.currencies());
        let sealed = journal.last_sealed().map(|date| date.to_string());
        assert_eq!(sealed, expected.oracle.last_seal().map(|seal| seal.date.clone()));
        for session in 1..=u32::try_from(expected.oracle.session_count()).unwrap() {
            let settlements = replica.ledger.settlements(name, session).unwrap();
            assert_eq!(settlements, expected.oracle.settlements(session), "session {session}");
        }
    }
}

/// Compares what is available, and the fates of holds, as of the log index `shown`, after which the model was `oracle`.
fn check_shown(replica: &Replica, (name, expected): (&str, &ModelJournal), oracle: &Oracle, shown: u64) {
    let journal = replica.ledger.journal(name).unwrap();
    // Floors, caps and the open session are always the newest ones.
    let sets_terms = |kind| matches!(kind, Kind::Account | Kind::Amendment | Kind::Session | Kind::Cutoff);
    let later = expected.entries.iter().filter(|known| known.log_index > shown && known.refused.is_none());
    let has_same_terms = !later.clone().any(|known| sets_terms(known.entry.kind()));
    // The ledger keeps one date before the newest.
    if later.filter(|known| known.entry.kind() == Kind::Cutoff).count() > 1 {
        return;
    }
    for row in journal.balances(None, None, usize::MAX, shown).into_iter().filter(|_| has_same_terms) {
        let available = oracle.available(&(row.account.clone(), row.currency.clone()));
        assert_eq!(journal.available(&row, shown), available, "{name} as of {shown}: {row:?}");
        let to_hold = journal.all_available(&row, shown).to_hold;
        let expected = oracle.available_to_hold(&(row.account.clone(), row.currency.clone()));
        assert_eq!(to_hold, expected, "{name} as of {shown}: {row:?}");
    }
    for (seq, known) in (1..).zip(&expected.entries) {
        if let Some(fate) = oracle.fate(&known.entry.key) {
            assert_eq!(
                replica.ledger.fate(name, seq, shown).unwrap(),
                fate,
                "{name} as of {shown}: seq {seq}"
            );
        }
    }
}

fn check_balances(replica: &Replica, name: &str, oracle: &Oracle) {
    let journal = replica.ledger.journal(name).unwrap();
    let rows = journal.balances(None, None, usize::MAX, u64::MAX);
    for currency in ["CZK", "EUR", "USD"] {
        for account in (0..6).map(account) {
            let row = rows.iter().find(|row| row.account == account && row.currency == currency);
            let (row, place) = (row.cloned().unwrap_or_default(), (account, currency.to_owned()));
            assert_eq!(
                row.totals.balance(),
                oracle.balances().get(&place).copied().unwrap_or(0),
                "{place:?}"
            );
            let held = (i128::try_from(row.held.debits).unwrap(), i128::try_from(row.held.credits).unwrap());
            assert_eq!(held, oracle.held(&place), "{place:?}");
        }
        let sum: i128 =
            rows.iter().filter(|row| row.currency == currency).map(|row| row.totals.balance()).sum();
        assert_eq!(sum, 0, "debits equal credits");
    }
    let posted = rows.iter().filter(|row| row.totals.debits > 0 || row.totals.credits > 0);
    assert_eq!(posted.count(), oracle.balances().len());
    if !settings_of(name).rules.has_sessions {
        return;
    }
    let mut positions: BTreeMap<(u32, String, String), i128> = BTreeMap::new();
    for number in 1..=u32::try_from(oracle.session_count()).unwrap() {
        let record = replica.ledger.session(name, number).unwrap().unwrap();
        assert_eq!(record.positions.iter().map(|row| row.totals.balance()).sum::<i128>(), 0);
        positions.extend(record.positions.iter().map(|row| {
            let currency = String::from_utf8(row.currency.to_vec()).unwrap();
            ((number, row.participant.to_string(), currency), row.totals.balance())
        }));
    }
    assert_eq!(&positions, oracle.positions());
}

/// Most logs begin with all journals, and with declared accounts where that is needed.
fn prelude() -> Vec<Vec<Step>> {
    let create = (0..JOURNALS.len()).map(|journal| Step::Create { journal, other_settings: false });
    let declare = |account: u8| Draft {
        key: 100 + u16::from(account),
        kind: 31,
        amount: 1,
        account,
        target: 0,
        // No status, and limits.
        fault: 25,
        limit: i64::from(account) - 3,
        currencies: &CURRENCIES,
    };
    let drafts = (0..6).map(declare).collect();
    vec![create.collect(), vec![Step::Append { journal: 1, drafts, records: false }]]
}

/// Applies the events to a replica that never stops and to one that restarts, and compares both with the model. Returns the model. The second
/// one merges its tables between the events, and in some runs goes on from the single rows of an older level.
fn run(prelude: &[Vec<Step>], events: &[Event]) -> Result<Model, TestCaseError> {
    let mut steady = Replica::new();
    let mut restarted = Replica::new();
    let (mut model, mut again) = (Model::default(), Model::default());
    for steps in prelude {
        apply(&mut steady, &mut model, 1, steps);
        apply(&mut restarted, &mut again, 1, steps);
    }
    let mut writing = None;
    // The journal of class `geo` after each proposal. None of them is placed, so each can still be shown.
    let mut unplaced = Vec::new();
    for (number, event) in events.iter().enumerate() {
        if number == events.len() / 3 && events.len().is_multiple_of(2) && writing.is_none() {
            super::legacy::restart_with_single_rows(&mut restarted);
        }
        if number >= events.len() / 2 && restarted.ledger.is_checkpoint_due(CheckpointTurn::default()) {
            restarted.checkpoint();
        }
        restarted.merge();
        match event {
            Event::Proposal { clock_us, steps } => {
                apply(&mut steady, &mut model, *clock_us, steps);
                apply(&mut restarted, &mut again, *clock_us, steps);
                // A later void or cut-off may hide what is wrong here.
                for (name, expected) in &model.journals {
                    check_balances(&steady, name, &expected.oracle);
                    check_shown(&steady, (name, expected), &expected.oracle, u64::MAX);
                }
                unplaced.push((steady.log.len() as u64 - 1, model.journals["gamma"].oracle.clone()));
            }
            Event::Blank => {
                steady.apply(None);
                restarted.apply(None);
            }
            Event::BeginCheckpoint => {
                if writing.is_none() {
                    writing = restarted.ledger.begin_checkpoint();
                }
            }
            Event::FinishCheckpoint => {
                if let Some(mut checkpoint) = writing.take() {
                    // What was applied since it began does not belong to it.
                    while restarted.ledger.fill_checkpoint(&mut checkpoint) {}
                    checkpoint.write_table().unwrap();
                    restarted.index.commit(checkpoint.to_writes());
                    restarted.ledger.finish_checkpoint();
                }
            }
            Event::Restart => {
                // A checkpoint that was being written is lost.
                writing = None;
                restarted.restart();
            }
        }
        prop_assert_eq!(steady.ledger.digest().unwrap(), restarted.ledger.digest().unwrap());
    }
    let check_unplaced = |replica: &Replica| {
        for (shown, oracle) in unplaced.iter().filter(|(shown, _)| *shown >= replica.ledger.shown_from()) {
            check_shown(replica, ("gamma", &model.journals["gamma"]), oracle, *shown);
        }
    };
    check(&steady, &model);
    check_unplaced(&steady);
    check(&restarted, &model);
    restarted.restart();
    check(&restarted, &model);
    restarted.checkpoint();
    restarted.restart();
    prop_assert_eq!(steady.ledger.digest().unwrap(), restarted.ledger.digest().unwrap());
    check(&restarted, &model);
    check_unplaced(&restarted);
    Ok(model)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn random_logs_agree_with_the_model_and_restarts_change_nothing(
        events in prop::collection::vec(event(step()), 1..40)
    ) {
        run(&prelude(), &events)?;
    }
}
