//! Checkpoints of earlier levels: their conversion, and what is refused. The releases' own directories are tested in `node/tests`.

use std::collections::BTreeMap;

use tercet_proto::reason::Reason;
use tercet_storage::table::RECORD_BYTES;

use super::facts::{answers, house, live};
use super::support::{Replica, payment, request};
use crate::ledger::checkpoint::balance_pair;
use crate::ledger::checkpoint::hold_codec::hold_pair;
use crate::ledger::storage::facts::{self, Fact};
use crate::ledger::storage::store::{self, TAG_KEY, TAG_MARK};
use crate::ledger::{
    CommandView, Conversion, Ledger, LedgerError, NamesInFlight, PreparedCommand, ProposalView, Screened,
    needs_conversion,
};

type Rows = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Replaces the rows that have one of these tags.
fn replace(replica: &Replica, tags: &[u8], new: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) {
    let old = replica.index.pairs().into_keys().filter(|key| tags.contains(&key[4]));
    let rows: Rows =
        old.map(|key| (key, None)).chain(new.into_iter().map(|(key, value)| (key, Some(value)))).collect();
    replica.index.commit(rows.into_iter().collect());
}

/// Restarts from a checkpoint that has a row for each balance and for each open hold, as those below level 3 have.
pub(super) fn restart_with_single_rows(replica: &mut Replica) {
    replica.checkpoint();
    let mut rows = Vec::new();
    for journal in replica.ledger.journals(None) {
        rows.extend(journal.balances.iter().map(|(key, totals)| balance_pair(0, journal.id, key, totals)));
        rows.extend(journal.holds.after(0).map(|(seq, hold)| hold_pair(journal, seq, hold)));
    }
    replace(replica, b"BbH", rows);
    replica.restart();
}

/// A block of one key of journal 0.
fn block(run: u64, key: &str, record: [u8; RECORD_BYTES]) -> (Vec<u8>, Vec<u8>) {
    let text = [&[0; 4], key.as_bytes()].concat();
    let value = [&[0, u8::try_from(text.len()).unwrap()], &text[..], &[8], &record].concat();
    ([&store::prefix(0, TAG_KEY)[..], &run.to_be_bytes(), &text].concat(), value)
}

/// Rewrites the checkpoint of a ledger with one journal as level 1 has stored it: without tables, and with two keys in each run.
fn store_as_level_1(replica: &mut Replica) {
    restart_with_single_rows(replica);
    let (keys, mut rows, mut records) = (&replica.ledger.keys, Vec::new(), BTreeMap::new());
    for proposal in replica.log.iter().flatten() {
        for command in ProposalView::parse(proposal).unwrap().commands() {
            let CommandView::Append(append) = command.unwrap() else { continue };
            for key in append.entries().map(|entry| entry.unwrap().key()) {
                records.extend(
                    keys.find(&keys.journal_key(0, key).unwrap()).unwrap().map(|record| (key, record)),
                );
            }
        }
    }
    rows.extend((2..).zip(records).map(|(at, (key, record))| block(at / 2, key, record.to_bytes())));
    let fact_row = |fact: Fact| (fact.key(0), keys.fact(fact).unwrap().unwrap());
    keys.tables.each_record(&mut |record| rows.extend(Fact::of_record(&record).map(fact_row))).unwrap();
    let marks = keys.tables.each_mark(&mut |mark| {
        if !facts::is_long_value(&mark) {
            rows.push((store::journal_key(0, TAG_MARK, 0, &mark.first_seq.to_be_bytes()), mark.value));
        }
    });
    marks.unwrap();
    replace(replica, b"TY", rows);
    replica.index.files().1.remove_all_but(0, &[]);
}

/// Makes up to so many commits, and writes the table of the next one. Returns how many it has made.
fn convert(replica: &Replica, most: usize) -> usize {
    let Some(mut conversion) = Conversion::begin(0, replica.index.as_ref()).unwrap() else { return 0 };
    let commits = std::iter::from_fn(|| conversion.next_commit().unwrap());
    commits.zip(0..most).map(|((writes, _), _)| replica.index.commit(writes)).count()
}

#[test]
fn a_conversion_that_is_stopped_before_any_commit_goes_on_and_changes_no_answer() {
    let mut steady = house();
    (0..3).for_each(|day| live(&mut steady, day));
    let before = answers(&steady);
    live(&mut steady, 3);
    for stop in 0.. {
        let mut replica = house();
        (0..3).for_each(|day| live(&mut replica, day));
        store_as_level_1(&mut replica);
        let is_finished = convert(&replica, stop) < stop;
        if needs_conversion(0, replica.index.as_ref()).unwrap() {
            assert_eq!(Ledger::restore(0, replica.index.clone()).err(), Some(LedgerError::Unconverted));
        }
        convert(&replica, usize::MAX);
        assert!(!replica.index.pairs().keys().any(|key| b"KPDFVZ".contains(&key[4])), "stopped after {stop}");
        replica.restart();
        assert_eq!(answers(&replica), before, "stopped after {stop}");
        live(&mut replica, 3);
        replica.restart();
        assert_eq!(answers(&replica), answers(&steady), "stopped after {stop}");
        if is_finished {
            assert!(stop > 20, "only {stop} commits");
            break;
        }
    }
}

#[test]
fn a_conversion_knows_beforehand_how_much_it_moves() {
    let mut replica = Replica::with_journal();
    replica.append((0..5_000).map(|at| payment(&format!("k{at}"), "AB", 1)).collect());
    store_as_level_1(&mut replica);
    let size = Conversion::begin(0, replica.index.as_ref()).unwrap().unwrap().size();
    assert_eq!(size.items, 5_001, "the keys and their mark");
    assert!(
        size.table_bytes >= 5_000 * (16 + RECORD_BYTES as u64),
        "a hash and a record for each key: {size:?}"
    );
}

#[test]
fn a_key_that_looks_like_an_odd_one_of_level_1_is_refused_after_the_conversion() {
    for stop in [0, 1, 2] {
        let mut replica = Replica::with_journal();
        replica.append(vec![payment("before ", "AB", 1)]);
        store_as_level_1(&mut replica);
        convert(&replica, stop);
        convert(&replica, usize::MAX);
        replica.restart();
        let command = PreparedCommand::append(&request("j", vec![payment("before", "AB", 1)])).unwrap();
        let screened = NamesInFlight::default().screen(&replica.ledger, &command);
        assert!(
            matches!(&screened, Screened::Refuse(told) if told.reason == Reason::KeyInvalid),
            "{screened:?}"
        );
    }
}

#[test]
fn a_missing_run_a_torn_block_and_a_lost_seed_are_damage() {
    let mut replica = Replica::with_journal();
    replica.append(vec![payment("k", "AB", 1)]);
    replica.checkpoint();
    let refusal = |replica: &Replica| Conversion::begin(0, replica.index.as_ref()).err();
    replica.index.commit(vec![(store::prefix(0, store::TAG_TABLE), None)]);
    assert_eq!(refusal(&replica), Some(LedgerError::Corrupt("the seed of the tables is missing")));
    replace(&replica, b"T", []);
    let run = |number| block(number, "k", [1; RECORD_BYTES]);
    let torn = (run(1).0, run(1).1[..9].to_vec());
    for rows in [vec![run(1), run(3)], vec![run(2)], vec![torn], vec![(run(1).0, Vec::new())]] {
        replace(&replica, b"K", rows);
        assert_eq!(refusal(&replica), Some(LedgerError::Corrupt("run of keys")));
    }
}
