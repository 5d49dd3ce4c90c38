//! Tests of the open holds' form.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tercet_proto::canonical::EntryHasher;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::{Entry, Link};

use super::clearing_rules::send;
use super::legacy::restart_with_single_rows;
use super::support::{Replica, payment, request};
use crate::ledger::{Ledger, LedgerError};

fn hold(key: &str) -> Entry {
    Entry { kind: Kind::Hold.into(), ..payment(key, "B", 2) }
}

fn rows(replica: &Replica) -> Vec<(Vec<u8>, Vec<u8>)> {
    replica.index.pairs().into_iter().filter(|(key, value)| key[4] == b'H' && !value.is_empty()).collect()
}

#[test]
fn a_block_keeps_its_bytes_and_is_refused_if_damaged() {
    let mut replica = Replica::with_journal();
    replica.append(vec![hold("a")]);
    restart_with_single_rows(&mut replica);
    let single = rows(&replica).remove(0);
    replica.append(vec![hold("b")]);
    replica.checkpoint();
    let [(key, value)] = &rows(&replica)[..] else { panic!("the holds share no row") };
    let rest = b"\0\0\0\0\x02\x01\x02\0\0\0\0\0\0\0\x06SENDERCZK\0\x02\0\0\0\0\0\0\0\x01BCZK";
    let parts: [&[u8]; 5] =
        [b"\0\0\0\0\0\0\0\x80", b"\x01\x29\0\0\0\x01\0a", rest, b"\x02\x29\0\0\0\x01\0b", rest];
    assert_eq!(*value, parts.concat());

    let at_offset = |offset| [&value[..8], &[offset], &value[9..]].concat();
    let damaged = [value[..8].to_vec(), value[..value.len() - 1].to_vec(), at_offset(2), at_offset(16)];
    for (damaged_key, damaged) in damaged.map(|value| (key.clone(), value)).into_iter().chain([single]) {
        replica.index.commit(vec![(damaged_key, Some(damaged))]);
        assert_eq!(Ledger::restore(0, replica.index.clone()).err(), Some(LedgerError::Corrupt("hold")));
        replica.index.commit(vec![(key.clone(), Some(value.clone()))]);
    }
}

/// Posts half of every `step`-th open hold, and reserves `count` new ones.
fn change(replica: &mut Replica, (step, count): (usize, usize)) {
    let journal = replica.ledger.journal("j").unwrap();
    for held in
        Vec::from_iter(journal.holds_after(0).step_by(step).map(|seq| hold(&journal.hold(seq).unwrap().key)))
    {
        let content_hash = EntryHasher::of(&held).unwrap().content_hash().to_vec().into();
        let link = Link { relation: Relation::Posts.into(), key: held.key.clone(), content_hash };
        let post = Entry {
            kind: Kind::Post.into(),
            link: Some(Box::new(link)),
            ..payment(&replica.log.len().to_string(), "B", 1)
        };
        assert_eq!(send(replica, &request("j", vec![post]), Some(&held)), None);
    }
    let round = replica.log.len();
    replica.append((0..count).map(|at| hold(&format!("{round}-{at}"))).collect());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// Holds begin and end while a checkpoint waits, and the node may die before or after each commit, with rows of both forms.
    #[test]
    fn a_checkpoint_has_the_holds_of_its_moment(
        upgraded_at in 0..4_usize,
        rounds in prop::collection::vec(([(1..20_usize, 1..20_usize), (1..4_usize, 1..20_usize)], 0..4), 8),
    ) {
        let mut replica = Replica::with_journal();
        for (round, ([before, meanwhile], fate)) in rounds.into_iter().enumerate() {
            if round == upgraded_at {
                restart_with_single_rows(&mut replica);
            }
            change(&mut replica, before);
            let digest = replica.ledger.digest().unwrap();
            let mut checkpoint = replica.ledger.begin_checkpoint().unwrap();
            change(&mut replica, meanwhile);
            while replica.ledger.fill_checkpoint(&mut checkpoint) {}
            if fate != 0 {
                checkpoint.write_table().unwrap();
                replica.index.commit(checkpoint.to_writes());
                replica.ledger.finish_checkpoint();
                prop_assert_eq!(Ledger::restore(0, replica.index.clone()).unwrap().digest().unwrap(), digest);
            }
            if fate < 2 {
                replica.restart();
            }
        }
    }
}

/// Gives each hold in the index a row of its own, as releases before 0.5.0 stored it: in a slot, or under its sequence number.
fn split_blocks(replica: &Replica, in_slots: bool) {
    const MARK: u64 = 1 << 63;
    let blocks = rows(replica);
    replica.index.commit(blocks.iter().map(|(key, _)| (key.clone(), None)).collect());
    let mut slots = MARK..;
    for (key, value) in blocks {
        let (first_seq, mut rest) = value.split_first_chunk().unwrap();
        while let Some((&[offset, a, b, c, d], tail)) = rest.split_first_chunk() {
            let seq = u64::from_le_bytes(*first_seq) - MARK + u64::from(offset);
            let (hold, tail) = tail.split_at(u32::from_le_bytes([a, b, c, d]) as usize);
            let (row, value) = if in_slots {
                (slots.next().unwrap(), [&seq.to_le_bytes(), hold].concat())
            } else {
                (seq, hold.to_vec())
            };
            replica.index.commit(vec![([&key[..key.len() - 8], &row.to_be_bytes()].concat(), Some(value))]);
            rest = tail;
        }
    }
}

/// The holds 16 and 32 are the first ones of their blocks.
#[test]
fn posting_a_hold_leaves_all_other_holds_with_rows_of_their_own_open() {
    let keys = Vec::from_iter((1..=33).map(|seq| format!("hold-{seq}")));
    for (in_slots, posted) in
        [false, true].into_iter().flat_map(|form| keys.iter().map(move |key| (form, key)))
    {
        let mut replica = Replica::with_journal();
        replica.append(keys.iter().map(|key| hold(key)).collect());
        replica.checkpoint();
        split_blocks(&replica, in_slots);
        assert_eq!(rows(&replica).len(), keys.len());
        replica.restart();

        let content_hash = EntryHasher::of(&hold(posted)).unwrap().content_hash().to_vec().into();
        let link = Link { relation: Relation::Posts.into(), key: posted.clone(), content_hash };
        let post = Entry { kind: Kind::Post.into(), link: Some(Box::new(link)), ..payment("post", "B", 2) };
        assert_eq!(send(&mut replica, &request("j", vec![post]), Some(&hold(posted))), None);
        replica.checkpoint();
        replica.restart();

        let journal = replica.ledger.journal("j").unwrap();
        let open = Vec::from_iter(journal.holds_after(0).map(|seq| journal.hold(seq).unwrap().key));
        let others = Vec::from_iter(keys.iter().filter(|key| *key != posted).cloned());
        assert_eq!(open, others, "{posted} was posted; in slots: {in_slots}");
    }
}
