//! Keys and marks in tables: what a start reads, odd keys, and pages that cannot be read.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_storage::table::PAGE_BYTES;

use super::support::{Replica, payment, request};
use crate::ledger::rules::odd_names::OddNames;
use crate::ledger::{
    CheckpointTurn, Ledger, NameKind, NamesInFlight, Outcome, PreparedCommand, Screened, listed_tables,
};

/// Appends the keys `k1`, `k2` ... two to a proposal, with a checkpoint after every four proposals.
fn grow(replica: &mut Replica, checkpoints: u64) {
    for _ in 0..checkpoints {
        for _ in 0..4 {
            let head = replica.ledger.entry_count();
            replica.append((1..=2).map(|more| payment(&format!("k{}", head + more), "AB", 1)).collect());
        }
        replica.checkpoint();
    }
}

fn assert_finds_all(replica: &Replica) {
    let ledger = &replica.ledger;
    for seq in 1..=ledger.entry_count() {
        let log_index = seq.div_ceil(2);
        assert_eq!(ledger.locate_key("j", &format!("k{seq}")), Ok(Some(seq)));
        assert_eq!(ledger.locate("j", seq).unwrap().map(|mark| mark.log_index), Some(log_index));
        assert_eq!(ledger.head_at("j", log_index).unwrap().map(|head| head.seq), Some(log_index * 2));
    }
    assert_eq!(ledger.locate_key("j", "k0"), Ok(None));
}

fn tags(replica: &Replica) -> Vec<u8> {
    let mut tags: Vec<u8> = replica.index.pairs().keys().map(|key| key[4]).collect();
    tags.dedup();
    tags
}

#[test]
fn the_index_has_no_key_or_mark() {
    let mut new = Replica::with_journal();
    grow(&mut new, 4);
    new.merge();
    new.restart();
    assert_eq!((tags(&new), new.index.files().0.paths().len()), (b"BJMTb".to_vec(), 3));
    let gets = new.index.gets.load(Ordering::Relaxed);
    assert_finds_all(&new);
    assert_eq!(new.index.gets.load(Ordering::Relaxed), gets, "no lookup asks the index");
}

#[test]
fn refusals_make_a_checkpoint_due_although_they_add_no_key() {
    let mut replica = Replica::with_journal();
    let large = |key| tercet_proto::v1::Entry { payload: vec![0; 60_000].into(), ..payment(key, "AB", 1) };
    let mut builder = replica.builder();
    builder.push_prepared(&PreparedCommand::append(&request("none", vec![large("a")])).unwrap());
    let refused = builder.finish();
    let due_after = (1..).find(|_| {
        assert!(matches!(replica.apply(Some(refused.clone()))[..], [Outcome::Refused(_)]));
        replica.ledger.is_checkpoint_due(CheckpointTurn::default())
    });
    assert_eq!(due_after, Some((64_usize << 20).div_ceil(refused.len())));
    replica.checkpoint();
    assert!(!replica.ledger.is_checkpoint_due(CheckpointTurn::default()));
}

#[test]
fn a_key_that_looks_like_an_odd_one_is_refused_when_only_tables_have_that() {
    let mut replica = Replica::with_journal();
    for key in ["one ", "other "] {
        replica.append(vec![payment(key, "AB", 1)]);
        replica.checkpoint();
        replica.restart();
    }
    for key in ["one", "other"] {
        let command = PreparedCommand::append(&request("j", vec![payment(key, "AB", 1)])).unwrap();
        let screened = NamesInFlight::default().screen(&replica.ledger, &command);
        assert!(
            matches!(&screened, Screened::Refuse(told) if told.reason == Reason::KeyInvalid),
            "{screened:?}"
        );
    }
}

#[test]
fn the_rows_of_odd_keys_are_bounded_and_keep_the_newest() {
    let (index, mut names) = (Replica::new().index, OddNames::default());
    for number in 0..200_250 {
        names.note_key(0, &format!("{number} "));
        if number % 70_001 == 0 || number == 200_249 {
            let mut rows: Vec<_> =
                names.take_rows(0).into_iter().map(|(key, value)| (key, Some(value))).collect();
            rows.sort();
            index.commit(rows);
        }
    }
    let mut restored = OddNames::default();
    restored.load_rows(0, index.as_ref()).unwrap();
    let has = |number: u32| restored.find(0, NameKind::Key, &number.to_string()).is_some();
    assert_eq!(([299, 300, 200_249].map(has), index.pairs().len()), ([false, true, true], 2_000));
}

#[test]
fn a_page_that_cannot_be_read_never_means_a_new_key() {
    let mut replica = Replica::with_journal();
    grow(&mut replica, 1);
    let (folder, files) = replica.index.files().clone();
    let path = folder.paths().remove(0);
    folder.damage(&path, |bytes| bytes[PAGE_BYTES / 2] ^= 1).unwrap();
    replica.restart();
    assert_eq!(replica.ledger.tables().lost(), None, "a start reads only the head");

    let mut builder = replica.builder();
    builder.push_prepared(&PreparedCommand::append(&request("j", vec![payment("k1", "AB", 2)])).unwrap());
    let error = replica.try_apply(Some(builder.finish())).unwrap_err();
    assert!(error.to_string().contains(&path), "{error}");
    assert_eq!(folder.paths(), [format!("{path}.bad")]);
    assert!(files.lost(0).is_some_and(|why| why.contains(&path)));
    assert!(replica.ledger.begin_checkpoint().is_none());
    let refused = Refusal::from(replica.ledger.head_at("j", u64::MAX).unwrap_err());
    assert_eq!(refused.reason, Reason::Recovering, "what is half-applied is not shown");

    files.clear_loss(0);
    let mut restored = Ledger::restore(0, replica.index.clone()).unwrap();
    assert!(restored.tables().lost().is_some(), "the next start sees the damage");
    assert!(restored.locate_key("j", "k0").is_err() && restored.apply_other(1, 5).is_err());
}

/// A restart leaves the filters on disk, so each proposal asks them in one batch.
#[test]
fn a_key_that_the_filters_have_denied_is_known_once_it_is_in_a_table() {
    let mut replica = Replica::with_journal();
    for _ in 0..3 {
        grow(&mut replica, 1);
        assert_finds_all(&replica);
        replica.restart();
    }
    let batch = |keys: [&str; 3]| keys.map(|key| payment(key, "AB", 1)).to_vec();
    replica.append_all(&[batch(["k1", "new", "k24"]), batch(["new", "k9", "newer"])]);
    assert_eq!(replica.ledger.entry_count(), 26);
}

#[test]
fn a_damaged_list_of_tables_is_refused() {
    let mut replica = Replica::with_journal();
    grow(&mut replica, 1);
    assert_eq!(listed_tables(0, replica.index.as_ref()).unwrap().len(), 1);
    for (key, value) in replica.index.pairs().into_iter().filter(|(key, _)| key[4] == b'T') {
        let is_seed = key.len() == 5;
        let damaged = [Some(value[1..].to_vec()), Some([value.as_slice(), &[0]].concat())];
        for damaged in damaged.into_iter().chain(is_seed.then_some(None)) {
            replica.index.commit(vec![(key.clone(), damaged)]);
            assert!(Ledger::restore(0, Arc::clone(&replica.index) as _).is_err(), "{key:?}");
        }
        replica.index.commit(vec![(key, Some(value))]);
    }
}
