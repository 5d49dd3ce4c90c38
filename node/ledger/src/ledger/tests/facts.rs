//! Facts in tables: the index stays as small as what is live, and every answer is that of a ledger without checkpoints.

use std::collections::BTreeSet;

use tercet_proto::canonical::{
    BusinessDate, EntryHasher, EntryView, JournalRules, JournalSettings, encode_entry,
};
use tercet_proto::reason::Reason;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::fate::State;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{AppendRequest, Cutoff, DaySeal, Entry, Link, SessionClose, Settlement};
use tercet_storage::table::PAGE_BYTES;

use super::support::{Replica, payment, request, settings};
use crate::ledger::{Command, EntryOutcome, Outcome, PreparedCommand};

/// The amount of the first payment, of which every day returns 1.
const LARGE: i64 = 1_000;

/// Day 0 is the journal's first date.
fn date(day: usize) -> String {
    format!("{}-{:02}-{:02}", 2026 + (day + 57) / 336, 1 + (day + 57) / 28 % 12, 1 + (day + 57) % 28)
}

fn entry(kind: Kind, key: &str, day: usize, amount: i64) -> Entry {
    Entry { kind: kind.into(), business_date: date(day), ..payment(&format!("{key}-{day}"), "AB", amount) }
}

fn control(kind: Kind, key: &str, day: usize, body: Body) -> Entry {
    Entry { body: Some(body), postings: Vec::new(), ..entry(kind, key, day, 1) }
}

/// Appends an entry, with refusals recorded. Returns why it is refused.
fn append(replica: &mut Replica, entry: Entry, target: Option<&Entry>) -> Option<Reason> {
    let on_refusal = OnRefusal::Record.into();
    let command =
        PreparedCommand::append(&AppendRequest { on_refusal, ..request("j", vec![entry]) }).unwrap();
    let mut builder = replica.builder();
    match target {
        None => builder.push_prepared(&command),
        Some(target) => {
            let mut bytes = Vec::new();
            encode_entry(target, &mut bytes).unwrap();
            let content = EntryView::parse(&bytes).unwrap().0.content();
            builder.push_prepared(&command.with_witnesses(&[(0, content)]).unwrap())
        }
    };
    match replica.apply(Some(builder.finish())).pop().unwrap() {
        Outcome::Appended { entries, .. } => match entries[0] {
            EntryOutcome::New { result, .. } => result.refused().map(|refused| refused.reason),
            other => panic!("{other:?}"),
        },
        Outcome::Refused(refusal) => Some(refusal.reason),
        other => panic!("{other:?}"),
    }
}

/// Posts, voids, returns or reverses an amount of `target`.
fn link(
    replica: &mut Replica,
    relation: Relation,
    target: &Entry,
    (day, amount): (usize, i64),
) -> Option<Reason> {
    let kind = match relation {
        Relation::Posts => Kind::Post,
        Relation::Voids => Kind::Void,
        _ => Kind::Reversal,
    };
    let mut new = entry(kind, &format!("about{}", replica.log.len()), day, amount);
    match kind {
        Kind::Void => new.postings.clear(),
        Kind::Reversal => new.postings.iter_mut().for_each(|posting| posting.side = 3 - posting.side),
        _ => {}
    }
    let content_hash = EntryHasher::of(target).unwrap().content_hash().to_vec().into();
    new.link = Some(Box::new(Link { relation: relation.into(), key: target.key.clone(), content_hash }));
    append(replica, new, Some(target))
}

fn settle(replica: &mut Replica, day: usize, session: u32, stage: Stage) -> Option<Reason> {
    let reference = if stage == Stage::Final { "RTGS".into() } else { String::new() };
    let body = Settlement { session, currency: "CZK".into(), stage: stage.into(), reference };
    let key = format!("settle{}", replica.log.len());
    append(replica, control(Kind::Settlement, &key, day, Body::Settlement(Box::new(body))), None)
}

/// The session that is open on a day.
fn session_of(day: usize) -> u32 {
    u32::try_from(2 * day).unwrap().max(1)
}

pub(super) fn house() -> Replica {
    let mut replica = Replica::new();
    let rules = JournalRules { has_sessions: true, ..Default::default() };
    replica.command(&Command::CreateJournal(JournalSettings { rules, ..settings("j") }));
    assert_eq!(append(&mut replica, entry(Kind::Payment, "large", 0, LARGE), None), None);
    replica
}

/// One business day, with a checkpoint at its end. It makes or changes facts of all kinds, and tries again what the day before has finished.
pub(super) fn live(replica: &mut Replica, day: usize) {
    let hold = |key, day| entry(Kind::Hold, key, day, 5);
    let paid = |day| entry(Kind::Payment, "paid", day, 7);
    for new in [hold("instant", day), hold("night", day), hold("dropped", day), paid(day)] {
        assert_eq!(append(replica, new, None), None);
    }
    let mut links = vec![
        (Relation::Posts, hold("instant", day), 5, None),
        (Relation::Reverses, paid(day), 7, None),
        (Relation::Returns, entry(Kind::Payment, "large", 0, LARGE), 1, None),
    ];
    let left = LARGE - 1 - i64::try_from(day).unwrap();
    links.push((Relation::Returns, links[2].1.clone(), left + 1, Some(Reason::ReversalExceeds)));
    if let Some(before) = day.checked_sub(1) {
        links.extend([
            (Relation::Posts, hold("night", before), 5, None),
            (Relation::Voids, hold("dropped", before), 1, None),
            (Relation::Posts, hold("instant", before), 5, Some(Reason::HoldResolved)),
            (Relation::Reverses, paid(before), 7, Some(Reason::ReversedAlready)),
        ]);
        assert_eq!(settle(replica, day, session_of(before), Stage::Prepared), None);
    }
    for (relation, target, amount, refused) in links {
        assert_eq!(link(replica, relation, &target, (day, amount)), refused, "day {day}: {}", target.key);
    }
    if let Some(frozen) = day.checked_sub(2) {
        assert_eq!(settle(replica, day, session_of(frozen), Stage::Final), None);
        let hash = |number: usize| [u8::try_from(number).unwrap(); 32].to_vec().into();
        let seal =
            DaySeal { date: date(frozen), day_hash: hash(frozen + 1), previous_day_hash: hash(frozen) };
        assert_eq!(
            append(replica, control(Kind::DaySeal, "seal", day, Body::DaySeal(seal.into())), None),
            None
        );
    }
    if day > 2 {
        assert_eq!(settle(replica, day, 1, Stage::Final), Some(Reason::SettledAlready));
    }
    let cut = Cutoff { closing: date(day), next: date(day + 1), session: 0 };
    assert_eq!(append(replica, control(Kind::Cutoff, "cut", day, Body::Cutoff(cut.into())), None), None);
    replica.checkpoint();
}

#[test]
fn closed_sessions_do_not_pile_up_in_the_memory_of_a_quiet_ledger() {
    let mut replica = house();
    let due_after = (1..1_000).find(|&number| {
        let close = control(Kind::Session, "close", 0, Body::Session(SessionClose { number }.into()));
        assert_eq!(append(&mut replica, Entry { key: format!("close-{number}"), ..close }, None), None);
        replica.ledger.is_checkpoint_due(crate::ledger::CheckpointTurn::default())
    });
    assert_eq!(due_after, Some(256));
}

/// All that a reader is told of facts.
pub(super) fn answers(replica: &Replica) -> Vec<String> {
    let ledger = &replica.ledger;
    let answer = |number: u32| {
        let (seq, day) = (number.into(), BusinessDate::parse(&date(number as usize)).unwrap());
        let of_entry = (ledger.fate("j", seq, u64::MAX).unwrap(), ledger.undone("j", seq).unwrap());
        let of_session = (ledger.session("j", number).unwrap(), ledger.settlements("j", number).unwrap());
        format!("{of_entry:?} {of_session:?} {:?}", ledger.seal("j", day).unwrap())
    };
    let digest = format!("{:?}", ledger.digest().unwrap());
    (0..=u32::try_from(ledger.entry_count()).unwrap()).map(answer).chain([digest]).collect()
}

/// The tags of the index's rows, without the list of tables.
fn rows(replica: &Replica) -> String {
    replica.index.pairs().keys().map(|key| char::from(key[4])).filter(|tag| *tag != 'T').collect()
}

#[test]
fn the_index_has_only_what_is_live_and_the_tables_answer_as_the_memory_does() {
    let mut new = house();
    let mut keys_of_holds = BTreeSet::new();
    for day in 0..40 {
        live(&mut new, day);
        new.merge();
        if day % 7 == 6 {
            new.restart();
        }
        keys_of_holds.extend(new.index.pairs().into_keys().filter(|key| key[4] == b'H'));
        if day > 3 {
            assert_eq!(rows(&new).replace(['H', 'b'], ""), "BJMOSS", "day {day}");
        }
    }
    assert!(keys_of_holds.len() <= 4, "the holds of two nights; no leaf of the index is left behind");
    let mut in_memory = Replica { log: new.log.clone(), ..Replica::new() };
    in_memory.restart();
    assert_eq!(answers(&new), answers(&in_memory));
    assert_eq!(new.ledger.fate("j", 2, u64::MAX).unwrap().state(), State::Posted);
    assert_eq!(new.ledger.keys_in_tables(), new.ledger.entry_count());
}

#[test]
fn a_page_that_cannot_be_read_never_means_that_nothing_is_undone() {
    for page in 0.. {
        let mut replica = house();
        live(&mut replica, 0);
        let (undone, (folder, _)) = (replica.ledger.undone("j", 1).unwrap(), replica.index.files().clone());
        let path = folder.paths().remove(0);
        let mut is_within = false;
        let flip = |bytes: &mut Vec<u8>| {
            is_within = bytes.get_mut(page * PAGE_BYTES).map(|byte| *byte ^= 1).is_some();
        };
        folder.damage(&path, flip).unwrap();
        if !is_within {
            assert!(undone.is_some() && page >= 4, "rows, filter, marks and head");
            break;
        }
        replica.restart();
        assert!(replica.ledger.undone("j", 1).is_err(), "page {page}");
    }
}

#[test]
fn a_checkpoint_that_cannot_read_the_former_edition_writes_no_table() {
    let mut replica = house();
    live(&mut replica, 0);
    let large = entry(Kind::Payment, "large", 0, LARGE);
    assert_eq!(link(&mut replica, Relation::Returns, &large, (1, 1)), None);
    let folder = replica.index.files().0.clone();
    folder.damage(&folder.paths()[0], |bytes| bytes[0] ^= 1).unwrap();
    assert!(replica.ledger.whole_checkpoint().unwrap().write_table().is_err());
}
