//! An encrypted index against a plain one, and against wrong keys and changed rows.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::index::{Index, KeyValue};
use crate::types::StoreId;

const STORE: StoreId = StoreId([3; 16]);
const ACCOUNT: &[u8] = b"\0\0\0\x01B\0\0\0\x02planted-account";

fn key(byte: u8) -> Key {
    Key::from_bytes([byte; 32])
}

fn in_memory() -> Index {
    Index { cipher: Some(RowCipher::new(&key(1))), ..Index::in_memory() }
}

fn scanned(index: &Index, prefix: &[u8], from: &[u8], most: usize) -> Vec<KeyValue> {
    let mut pairs = Vec::new();
    let mut each = |key: &[u8], value: &[u8]| {
        pairs.push((key.to_vec(), value.to_vec()));
        pairs.len() < most
    };
    index.scan_from(prefix, from, &mut each).unwrap();
    pairs
}

fn stored(index: &Index) -> Vec<KeyValue> {
    let mut pairs = Vec::new();
    let mut each = |key: &[u8], value: &[u8]| {
        pairs.push((key.to_vec(), value.to_vec()));
        true
    };
    index.store.scan_from(&[], &[], &mut each).unwrap();
    pairs
}

/// Keys that share much, and end before, at and behind the end of the readable part.
fn random_key(rng: &mut StdRng, tags: &[u8]) -> Vec<u8> {
    let mut key = vec![0, 0, 0, rng.random_range(0..2), tags[rng.random_range(0..tags.len())]];
    key.resize(clear_bytes(&[key.as_slice(), &[0; 32]].concat()).max(6) - 1, 0);
    key.extend((0..rng.random_range(0..5)).map(|_| [0, 1, 255][rng.random_range(0..3)]));
    if rng.random_bool(0.15) {
        key.truncate(rng.random_range(0..=key.len()));
    }
    key
}

fn compare(encrypted: &Index, seed: u64, tags: &[u8], commits: usize) {
    let (plain, rng) = (Index::in_memory(), &mut StdRng::seed_from_u64(seed));
    for _ in 0..commits {
        let (mut changes, removes) = (BTreeMap::new(), rng.random_range(0.0..0.9));
        for _ in 0..rng.random_range(0..60) {
            let value = vec![rng.random(); rng.random_range(0..4)];
            changes.insert(random_key(rng, tags), (!rng.random_bool(removes)).then_some(value));
        }
        for index in [&plain, encrypted] {
            index.commit(changes.clone().into_iter().collect()).unwrap();
        }
        for _ in 0..30 {
            let (key, other) = (random_key(rng, tags), random_key(rng, tags));
            let source = if rng.random_bool(0.7) { &key } else { &other };
            let prefix = &source[..rng.random_range(0..=source.len())];
            let (most, context) = (rng.random_range(1..40), format!("seed {seed}: {prefix:?}, {key:?}"));
            assert_eq!(encrypted.get(&key), plain.get(&key), "{context}");
            assert_eq!(
                scanned(encrypted, prefix, &key, most),
                scanned(&plain, prefix, &key, most),
                "{context}"
            );
        }
        assert_eq!(scanned(encrypted, &[], &[], usize::MAX), scanned(&plain, &[], &[], usize::MAX));
    }
}

#[test]
fn it_answers_like_a_plain_index_for_every_tag() {
    for tag in b'@'..=b'Z' {
        compare(&in_memory(), tag.into(), &[tag, tag + 1], 10);
    }
    let dir = tempfile::tempdir().unwrap();
    compare(&Index::open_keyed(&dir.path().join("index"), Some(&key(1))).unwrap(), 0, b"BKNP", 10);
}

fn holds(dir: &Path, text: &[u8]) -> bool {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).any(|path| {
        if path.is_dir() {
            return holds(&path, text);
        }
        std::fs::read(path).is_ok_and(|bytes| bytes.windows(text.len()).any(|window| window == text))
    })
}

#[test]
fn no_file_has_a_name_or_a_value() {
    let names = [
        &b"\0\0\0\0N"[..],
        b"\0\0\0\0K\0\0\0\0\0\0\0\x01\0\0\0\0",
        b"\0\0\0\0U\0\0\0\0\0\0\0\0",
        b"\0\0\0\0?",
    ];
    let keys = names.map(|numbers| [numbers, &b"planted"[..]].concat());
    let keys = keys.into_iter().chain([ACCOUNT.to_vec(), b"\0\0\0\0M".to_vec()]);
    let rows: BTreeMap<_, _> = keys.map(|key| (key, Some(b"secret value".to_vec()))).collect();
    for key in [None, Some(key(1))] {
        let dir = tempfile::tempdir().unwrap();
        let index = Index::open_keyed(&dir.path().join("index"), key.as_ref()).unwrap();
        index.commit(rows.clone().into_iter().collect()).unwrap();
        for text in [&b"planted"[..], b"secret"] {
            assert_eq!(holds(dir.path(), text), key.is_none());
        }
    }
}

#[test]
fn rows_byte_by_byte() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let index = in_memory();
    let value = || Some(b"abc".to_vec());
    index.commit(vec![(ACCOUNT.to_vec(), value()), (b"\0\0\0\x01M".to_vec(), value())]).unwrap();
    let rows: Vec<String> = stored(&index).iter().flat_map(|(key, value)| [hex(key), hex(value)]).collect();
    let expected = [
        "000000014200000002c58b1594ae0ecfdd2a94ab3cac6b0b56",
        "e28ccb417bc9cb6afd50f1b40701e6c6a61ad36bf03366f6bb9a24966f8633ee70af90f47f4f",
        "000000014d",
        "5a59a9fb00d3a1c22d538c57d64d18c0054bcd4f7cd076",
    ];
    assert_eq!(rows, expected);
    assert_eq!(hex(&RowCipher::new(&key(1)).check), "d802f752a0ea2d69daac84d70a2e9617");
}

/// A wrong key is refused and changes nothing. A changed row is damage: it is not returned, and the next start begins anew.
#[test]
fn a_wrong_key_is_no_damage_but_a_changed_row_is() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("index");
    let open = |key: Option<Key>| Index::open_of_keyed(&dir, STORE, key.as_ref());
    let other = [ACCOUNT, &b"2"[..]].concat();
    let rows = vec![(ACCOUNT.to_vec(), Some(b"1".to_vec())), (other, Some(b"2".to_vec()))];
    open(Some(key(1))).unwrap().commit(rows).unwrap();
    for wrong in [None, Some(key(2))] {
        assert!(matches!(open(wrong), Err(IndexError::Io { .. })));
    }
    let index = open(Some(key(1))).unwrap();
    assert_eq!((index.moved_aside(), index.get(ACCOUNT)), (None, Ok(Some(b"1".to_vec()))));

    let [(one, first), (two, second)]: [KeyValue; 2] = stored(&index).try_into().unwrap();
    index.store.commit(vec![(one, Some(second)), (two, Some(first))]).unwrap();
    let error = index.get(ACCOUNT).unwrap_err();
    assert!(
        matches!(error, IndexError::Damaged { .. }) && error.to_string().contains("tampering"),
        "{error}"
    );
    assert!(crate::index::precheck::find_damage(&dir).unwrap().is_some());
}

#[test]
fn an_index_whose_note_is_damaged_or_lost_begins_anew() {
    for note in [Some(&[7; 20][..]), None] {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("index");
        let open = || Index::open_of_keyed(&dir, STORE, Some(&key(1))).unwrap();
        open().commit(vec![(ACCOUNT.to_vec(), Some(Vec::new()))]).unwrap();
        match note {
            Some(note) => std::fs::write(dir.join(NOTE), note).unwrap(),
            None => std::fs::remove_file(dir.join(NOTE)).unwrap(),
        }
        let index = open();
        assert!(index.moved_aside().is_some() && index.get(ACCOUNT) == Ok(None));
        assert_eq!(claim(&dir, index.cipher.as_ref()), Ok(()));
    }
}

#[test]
fn the_fresh_copy_of_an_encrypted_index_is_encrypted() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("index");
    let open = || Index::open_of_keyed(&dir, STORE, Some(&key(1))).unwrap();
    let removals = (0..5_000_u32).map(|number| ([ACCOUNT, &number.to_be_bytes()[..]].concat(), None));
    open()
        .commit([(ACCOUNT.to_vec(), Some(b"kept".to_vec()))].into_iter().chain(removals).collect())
        .unwrap();
    assert!(dir.join("removed").exists());
    let index = open();
    assert!(!dir.join("removed").exists() && index.moved_aside().is_none(), "it is exchanged");
    assert_eq!(scanned(&index, &[], &[], 9), [(ACCOUNT.to_vec(), b"kept".to_vec())]);
    assert!(!holds(&dir, b"planted"));
}
