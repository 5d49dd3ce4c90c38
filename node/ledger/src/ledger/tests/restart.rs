//! Tests of checkpoints: their content, and what restoring refuses.

use std::sync::Arc;

use super::support::{MapIndex, Replica, agreed, payment, register, writes_of};
use crate::ledger::{CheckpointTurn, Ledger, LedgerError};

#[test]
fn a_checkpoint_holds_only_what_changed() {
    let mut replica = Replica::with_journal();
    replica.append((0..100).map(|at| payment(&format!("k{at}"), &format!("A{at}"), 1)).collect());
    assert_eq!(replica.ledger.entries_since_checkpoint(), 100);
    let first = replica.ledger.whole_checkpoint().unwrap();
    assert_eq!(first.applied, (1, 1));
    let writes = writes_of(first);
    // meta, journal, the balances' header, totals and names, the seed, the table
    assert_eq!(writes.len(), 7);
    assert!(replica.ledger.begin_checkpoint().is_none(), "one at a time");
    replica.index.commit(writes);
    replica.ledger.finish_checkpoint();
    assert!(replica.ledger.begin_checkpoint().is_none(), "nothing changed");
    replica.append(vec![payment("k3", "A3", 1), payment("n", "A3", 5)]);
    // meta, journal, the balances' header and totals, the table
    assert_eq!(writes_of(replica.ledger.whole_checkpoint().unwrap()).len(), 5);
}

#[test]
fn a_checkpoint_is_due_by_the_number_of_all_entries() {
    let turn = CheckpointTurn::default();
    let mut replica = Replica::with_journal();
    let mut number = 0;
    let mut append = |replica: &mut Replica, count: u32| {
        for _ in 0..count / 5_000 {
            replica.append((0..5_000).map(|at| payment(&format!("k{number}-{at}"), "A", 1)).collect());
            number += 1;
        }
    };
    append(&mut replica, 45_000);
    assert!(!replica.ledger.is_checkpoint_due(turn));
    append(&mut replica, 5_000);
    assert!(replica.ledger.is_checkpoint_due(turn));
    append(&mut replica, 10_000);
    replica.checkpoint();
    // The next turn is at 100,000 entries, not 50,000 after the last checkpoint; a restart does not change that.
    replica.restart();
    append(&mut replica, 35_000);
    assert!(!replica.ledger.is_checkpoint_due(turn));
    append(&mut replica, 5_000);
    assert!(replica.ledger.is_checkpoint_due(turn));
    // Regression: if the next turn came while a checkpoint was being written, each proposal started a thread that waited to write another one.
    let checkpoint = replica.ledger.whole_checkpoint().unwrap();
    append(&mut replica, 50_000);
    assert!(!replica.ledger.is_checkpoint_due(turn));
    replica.index.commit(writes_of(checkpoint));
    replica.ledger.finish_checkpoint();
    assert!(replica.ledger.is_checkpoint_due(turn), "it is due when the other one has ended");
}

#[test]
fn a_node_that_was_replaced_between_two_checkpoints_is_written_once() {
    let mut replica = Replica::of_group(0);
    for incarnation in [7, 0, 8] {
        replica.command(&register(4, incarnation));
    }
    let writes = writes_of(replica.ledger.whole_checkpoint().unwrap());
    assert!(writes.is_sorted_by(|one, other| one.0 < other.0), "the index takes no key twice");
    replica.index.commit(writes);
    replica.ledger.finish_checkpoint();
    replica.restart();
    assert_eq!(replica.ledger.registered_incarnation(4), Some(8));
}

#[test]
fn keys_and_marks_stay_findable_while_a_checkpoint_is_written() {
    let mut replica = Replica::with_journal();
    replica.append(vec![payment("a", "AB", 1)]);
    let digest = replica.ledger.digest().unwrap();
    let mut checkpoint = replica.ledger.begin_checkpoint().unwrap();
    assert_eq!(replica.ledger.digest().unwrap(), digest);
    assert_eq!(replica.ledger.locate_key("j", "a").unwrap(), Some(1));
    assert_eq!(replica.ledger.locate("j", 1).unwrap().unwrap().log_index, 1);
    replica.append(vec![payment("a", "AB", 1), payment("b", "AB", 1)]);
    let digest = replica.ledger.digest().unwrap();
    while replica.ledger.fill_checkpoint(&mut checkpoint) {}
    replica.index.commit(writes_of(checkpoint));
    assert_eq!(replica.ledger.digest().unwrap(), digest);
    replica.ledger.finish_checkpoint();
    assert_eq!(replica.ledger.digest().unwrap(), digest);
    assert_eq!(replica.ledger.locate_key("j", "a").unwrap(), Some(1));
    assert_eq!(replica.ledger.locate_key("j", "b").unwrap(), Some(2));
    replica.restart();
    assert_eq!(replica.ledger.digest().unwrap(), digest);
}

#[test]
fn groups_share_an_index_without_mixing() {
    let mut one = Replica::of_group(1);
    let mut two = Replica::of_group(2);
    two.index = one.index.clone();
    two.ledger = Ledger::new(2, two.index.clone());
    for (replica, key) in [(&mut one, "x"), (&mut two, "y")] {
        replica.command(&crate::ledger::Command::CreateJournal(super::support::settings("j")));
        replica.append(vec![payment(key, "AB", 1)]);
        replica.checkpoint();
    }
    for (replica, known, unknown) in [(&mut one, "x", "y"), (&mut two, "y", "x")] {
        let digest = replica.ledger.digest().unwrap();
        replica.restart();
        assert_eq!(replica.ledger.digest().unwrap(), digest);
        assert_eq!(replica.ledger.locate_key("j", known).unwrap(), Some(1));
        assert_eq!(replica.ledger.locate_key("j", unknown).unwrap(), None);
    }
}

#[test]
fn an_empty_index_is_an_empty_log() {
    let ledger = Ledger::restore(0, Arc::new(MapIndex::default())).unwrap();
    assert_eq!(ledger.applied(), None);
    assert_eq!(ledger.journal_count(), 0);
}

/// The rest of such a value may have any layout.
#[test]
fn a_checkpoint_of_another_version_is_called_that() {
    let mut replica = Replica::with_journal();
    replica.checkpoint();
    for (key, value) in replica.index.pairs().iter().filter(|(key, _)| b"MJ".contains(&key[4])) {
        replica.index.commit(vec![(key.clone(), Some(vec![99]))]);
        let error = Ledger::restore(0, replica.index.clone()).err();
        assert!(matches!(error, Some(LedgerError::Version(_))), "{key:?}: {error:?}");
        replica.index.commit(vec![(key.clone(), Some(value.clone()))]);
    }
}

/// Each value is shortened or lengthened, or the meta record is missing. The result is an error, never a panic or a wrong state.
#[test]
fn a_damaged_checkpoint_is_refused() {
    let mut replica = Replica::with_journal();
    replica.append(vec![payment("a", "AB", 1)]);
    replica.append(vec![payment("a", "AB", 1), payment("b", "AB", 1)]);
    replica.command(&crate::ledger::Command::FormCluster { cluster_id: [1; 16], topology: agreed(1) });
    replica.command(&crate::ledger::Command::MapJournal { name: "j".into() });
    replica.command(&register(1, 1));
    replica.checkpoint();
    let pairs = replica.index.pairs();
    for (key, value) in &pairs {
        let longer = [value.as_slice(), &[0]].concat();
        for damaged in [Some(value[..value.len() - 1].to_vec()), Some(longer), Some(Vec::new())] {
            replica.index.commit(vec![(key.clone(), damaged)]);
            let error = Ledger::restore(0, replica.index.clone()).err();
            assert!(matches!(error, Some(LedgerError::Corrupt(_))), "{key:?}: {error:?}");
        }
        replica.index.commit(vec![(key.clone(), Some(value.clone()))]);
    }
    let meta = pairs.keys().find(|key| key[4] == b'M').unwrap().clone();
    replica.index.commit(vec![(meta, None)]);
    assert!(matches!(Ledger::restore(0, replica.index.clone()), Err(LedgerError::Corrupt(_))));
}

/// Two replicas of one log: one writes checkpoints and restarts from them, the other one never stops.
#[test]
fn the_tally_knows_no_checkpoints() {
    let (mut steady, mut restless) = (Replica::with_journal(), Replica::with_journal());
    for turn in 0..40_u32 {
        for replica in [&mut steady, &mut restless] {
            // Some of these keys are known already, and some entries are refused.
            let entries =
                (0..3).map(|at| payment(&format!("k{}", turn * 2 + at), "AB", 1 + i64::from(turn % 2)));
            replica.append(entries.collect());
            replica.command(&register(4, 7));
            replica.apply(None);
        }
        if turn % 3 == 0 {
            restless.checkpoint();
        }
        if turn % 5 == 0 {
            restless.restart();
        }
        let last = steady.log.len() as u64 - 1;
        assert!(steady.ledger.tally_at(last).is_some());
        assert_eq!(restless.ledger.tally_at(last), steady.ledger.tally_at(last), "entry {last}");
    }
}

/// A flipped bit in one replica's balance: the chain hashes stay equal for ever, but the sums differ.
#[test]
fn a_wrong_balance_shows_in_the_tally_when_its_account_is_used() {
    let (mut right, mut wrong) = (Replica::with_journal(), Replica::with_journal());
    let both = |right: &mut Replica, wrong: &mut Replica, key: &str, account: &str| {
        for replica in [&mut *right, &mut *wrong] {
            replica.append(vec![payment(key, account, 5)]);
        }
        let last = right.log.len() as u64 - 1;
        right.ledger.tally_at(last) == wrong.ledger.tally_at(last)
    };
    assert!(both(&mut right, &mut wrong, "a", "AB"));
    super::legacy::restart_with_single_rows(&mut wrong);
    let (key, mut value) = wrong.index.pairs().into_iter().find(|(key, _)| key[4] == b'B').unwrap();
    value[3] ^= 1;
    wrong.index.commit(vec![(key, Some(value))]);
    wrong.restart();
    let heads = [&right, &wrong].map(|replica| replica.ledger.journal("j").unwrap().head());
    assert_eq!(heads[0], heads[1]);
    assert!(!both(&mut right, &mut wrong, "b", "AB"));
    assert!(!both(&mut right, &mut wrong, "c", "CD"), "and never agrees again");
}
