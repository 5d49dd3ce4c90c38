//! Tests of the balances' form.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::legacy::restart_with_single_rows;
use super::support::{Replica, payment, writes_of};
use crate::ledger::{Ledger, LedgerError};

fn pay(replica: &mut Replica, accounts: impl IntoIterator<Item = usize>, amount: i64) {
    let round = replica.log.len();
    let to = |account| payment(&format!("{round}-{account}"), &format!("A{account}"), amount);
    replica.append(accounts.into_iter().map(to).collect());
}

fn is_of_balances(key: &[u8]) -> bool {
    b"Bb".contains(&key[4])
}

/// The rows of the balances, without their group and journal.
pub(super) fn rows(replica: &Replica) -> Vec<(Vec<u8>, Vec<u8>)> {
    let pairs = replica.index.pairs().into_iter().filter(|(key, _)| is_of_balances(key));
    pairs.map(|(key, value)| ([&key[4..5], &key[9..]].concat(), value)).collect()
}

#[test]
fn the_stored_bytes_stay_as_they_are() {
    let mut replica = Replica::with_journal();
    pay(&mut replica, [7], 0x0102);
    replica.checkpoint();
    let expected: [(&[u8], &[u8]); 3] = [
        (b"B", &[2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1]),
        (b"b\0\0\0\0\0", &[0, 0, 0, 0, 2, 2, 1, 0, 1, 0, 0, 0, 0, 2, 2, 1]),
        (b"b\x02\0\0\0\0", b"\x0aSENDER\0CZK\x06A7\0CZK"),
    ];
    assert_eq!(rows(&replica), expected.map(|(key, value)| (key.to_vec(), value.to_vec())));
}

/// The single rows of an older level disappear, and then neither a checkpoint nor the index grows with the history.
#[test]
fn a_checkpoint_costs_what_has_changed() {
    let mut replica = Replica::with_journal();
    pay(&mut replica, 0..3_000, 1);
    restart_with_single_rows(&mut replica);
    for round in 0..120 {
        pay(&mut replica, (0..100).map(|at| (round + at * 29) % 3_000), 1);
        let writes = writes_of(replica.ledger.whole_checkpoint().unwrap());
        let own = writes.iter().filter(|(key, _)| is_of_balances(key));
        let bytes: usize = own.flat_map(|(_, value)| value).map(Vec::len).sum();
        assert!(round == 0 || bytes < 100 * 20, "{bytes} bytes in round {round}");
        replica.index.commit(writes);
        replica.ledger.finish_checkpoint();
        if round == 10 {
            replica.restart();
        }
    }
    assert!(rows(&replica).len() < 80, "{} rows", rows(&replica).len());
}

#[test]
fn a_missing_or_damaged_row_is_refused() {
    let mut replica = Replica::with_journal();
    for accounts in [0..300, 0..5] {
        pay(&mut replica, accounts, 1);
        replica.checkpoint();
    }
    for (key, value) in replica.index.pairs().into_iter().filter(|(key, _)| is_of_balances(key)) {
        let longer = [&value[..], &[0]].concat();
        for damaged in [Some(value[..value.len() - 1].to_vec()), Some(longer), Some(Vec::new()), None] {
            replica.index.commit(vec![(key.clone(), damaged)]);
            let error = Ledger::restore(0, replica.index.clone()).err();
            assert!(matches!(error, Some(LedgerError::Corrupt(_))), "{key:?}: {error:?}");
        }
        replica.index.commit(vec![(key, Some(value))]);
    }
}

/// The first account, the number of accounts, and the amount.
fn payments() -> impl Strategy<Value = (usize, usize, i64)> {
    (0..1_200_usize, prop_oneof![1..5_usize, 1..400_usize], prop_oneof![1..300_i64, Just(i64::MAX)])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Payments go on while a checkpoint is filled, and the node may die before or after each commit, also within the conversion.
    #[test]
    fn a_checkpoint_has_the_balances_of_its_moment(
        upgraded_at in 0..4_usize,
        rounds in prop::collection::vec((payments(), payments(), 0..6), 16),
    ) {
        let mut replica = Replica::with_journal();
        for (round, (before, meanwhile, fate)) in rounds.into_iter().enumerate() {
            if round == upgraded_at {
                restart_with_single_rows(&mut replica);
            }
            pay(&mut replica, before.0..before.0 + before.1, before.2);
            let digest = replica.ledger.digest().unwrap();
            let mut checkpoint = replica.ledger.begin_checkpoint().unwrap();
            if round % 2 == 0 {
                replica.ledger.fill_checkpoint(&mut checkpoint);
            }
            pay(&mut replica, meanwhile.0..meanwhile.0 + meanwhile.1, meanwhile.2);
            while replica.ledger.fill_checkpoint(&mut checkpoint) {}
            if fate != 0 {
                replica.index.commit(writes_of(checkpoint));
                replica.ledger.finish_checkpoint();
                prop_assert_eq!(Ledger::restore(0, replica.index.clone()).unwrap().digest().unwrap(), digest);
            }
            if fate < 2 {
                replica.restart();
            }
        }
    }
}
