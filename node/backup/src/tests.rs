//! Whole backups, in a store that fails and loses objects.

mod checkpoints;
mod doubles;
mod mishaps;
mod model;
mod points;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tercet_storage::LogRecord;
use tercet_storage::archive::Head;
use tercet_storage::cipher::{self, Key, WrappingKeys};

use self::doubles::{CLUSTER, CUTS, History, Memory, SECRET, tally};
use crate::error::sift;
use crate::point::Piece;
use crate::{BackupError, Fault, Point, Repository, Round, Settings, Store, Writer, rewrap};

fn keys(secrets: &[u8]) -> WrappingKeys {
    secrets.iter().map(|byte| Key::from_bytes([*byte; 32])).collect::<Vec<_>>().into()
}

fn writer(store: &Store) -> Writer {
    Writer::new(store.clone(), keys(&[1]), CUTS)
}

fn open(store: &Store) -> Repository {
    Repository::open(store, CLUSTER, &keys(&[1])).unwrap()
}

fn round(writer: &mut Writer, history: &mut History) -> Result<Round, BackupError> {
    writer.round(&history.view(), history)
}

fn damaged(store: &Store) -> Vec<String> {
    match Repository::open(store, CLUSTER, &keys(&[1])) {
        Ok(opened) => {
            opened.verify(&mut |_| {}).unwrap().damage().into_iter().map(|found| found.object).collect()
        }
        Err(BackupError::Damaged(damage)) => vec![damage.object],
        Err(error) => panic!("{error}"),
    }
}

/// The point gives a prefix of this history's log, with its tally.
fn assert_restores(repository: &Repository, point: &Point, history: &History) {
    for (group, of) in point.numbered() {
        let records: Vec<LogRecord> =
            repository.records(point, group, 0..=of.last.index).map(Result::unwrap).collect();
        assert!(history.logs[group as usize].starts_with(&records), "{}, group {group}", point.name);
        assert_eq!((records.last().unwrap().point(), tally(&records)), (of.last, of.tally));
    }
}

/// Three points of one epoch, with three units in one group and tails in both.
fn fill(store: &Store) -> History {
    let (mut history, mut writer) = (History::new(), writer(store));
    for appended in [3, 45, 2] {
        history.append(0, appended);
        round(&mut writer, &mut history).unwrap();
        if appended == 45 {
            history.cut(0);
        }
    }
    history
}

#[test]
fn every_point_restores_to_a_prefix_of_its_epoch_whatever_fails() {
    for seed in 0..5 {
        let (mut random, (memory, store)) = (StdRng::seed_from_u64(seed), Memory::store());
        let (mut history, mut ended) = (History::new(), BTreeMap::new());
        let mut writers = [writer(&store), writer(&store)];
        round(&mut writers[0], &mut history).unwrap();
        for _ in 0..70 {
            let (one, group) = (random.random_range(0..2), random.random_range(0..2));
            history.append(group, random.random_range(0..12));
            history.has_archived = random.random();
            *memory.fails_after.lock().unwrap() = random.random_bool(0.3).then(|| random.random_range(0..4));
            match random.random_range(0..20) {
                0 | 1 => history.cut(group),
                2 | 3 => writers[one] = writer(&store),
                4 | 5 => drop(
                    open(&store).prune(history.view().time_us - random.random_range(0..60_000_000), false),
                ),
                6 => {
                    ended.insert(history.epoch, history.clone());
                    history.take_over([0, 1].map(|group| random.random_range(1..=history.logs[group].len())));
                }
                _ => match round(&mut writers[one], &mut history) {
                    Ok(Round { point, damage, .. }) => {
                        assert_eq!(damage, [], "seed {seed}");
                        assert_eq!(point.groups[group].last.index + 1, history.logs[group].len() as u64);
                    }
                    Err(error) => assert!(matches!(error, BackupError::Store(_)), "seed {seed}: {error}"),
                },
            }
            let repository = open(&store);
            for epoch in repository.epochs().unwrap() {
                let point = repository.newest_point(epoch).unwrap();
                assert_eq!(repository.missing(&point).unwrap(), [], "seed {seed}");
            }
        }
        ended.insert(history.epoch, history);
        let repository = open(&store);
        for (epoch, history) in &ended {
            for name in repository.points(*epoch).unwrap() {
                assert_restores(&repository, &repository.point(name).unwrap(), history);
            }
        }
        assert_eq!(damaged(&store), [""; 0], "seed {seed}");
    }
}

#[test]
fn units_have_the_nodes_ids_and_no_object_shows_a_payload_or_shares_a_salt() {
    let (memory, store) = Memory::store();
    let history = fill(&store);
    let units = history.units(0);
    let names: BTreeSet<_> = units.iter().map(|unit| format!("{CLUSTER}/{}", unit.name(0))).collect();
    assert_eq!((units.len(), BTreeSet::from_iter(memory.names("/units/"))), (3, names));
    assert_eq!(Head::read(&open(&store).open_unit(0, &units[1]).unwrap()).unwrap().id, units[1].id);
    let objects = memory.objects();
    assert!(objects.values().all(|bytes| !bytes.windows(SECRET.len()).any(|part| part == SECRET.as_bytes())));
    assert_eq!(objects.values().map(|bytes| &bytes[20..36]).collect::<BTreeSet<_>>().len(), objects.len());
}

#[test]
fn verification_names_every_flipped_byte_and_lost_object_and_a_repair_mends_it() {
    let (memory, store) = Memory::store();
    let mut history = fill(&store);
    let points = memory.names("/points/");
    let intact = memory.objects().clone();
    for (name, bytes) in &intact {
        for flipped in [Some(0), Some(15), Some(50), Some(bytes.len() - 1), None] {
            memory.objects().clone_from(&intact);
            match flipped {
                Some(at) => memory.flip(name, at),
                // The oldest point looks pruned, and the newest unwritten.
                None if [&points[0], &points[2]].contains(&name) => continue,
                None => drop(memory.objects().remove(name)),
            }
            assert_eq!(damaged(&store), std::slice::from_ref(name), "{flipped:?}");
            let repaired = writer(&store).repair(&history.view(), &mut history);
            if name.contains("/keys/") {
                assert!(
                    matches!(repaired, Err(BackupError::Damaged(_))) && memory.names("/keys/").len() <= 1
                );
            } else {
                assert_eq!(
                    (repaired.unwrap().damage, damaged(&store)),
                    (vec![], vec![]),
                    "{name} {flipped:?}"
                );
            }
        }
    }
}

#[test]
fn a_start_mends_each_object_of_its_point_that_is_missing_or_has_a_wrong_size() {
    let (memory, store) = Memory::store();
    let mut history = fill(&store);
    let (repository, intact) = (open(&store), memory.objects().clone());
    let point = repository.newest_point(history.epoch).unwrap();
    let tails: Vec<_> = point.tails().map(|tail| repository.path(tail.name())).collect();
    for name in memory.names("/units/").iter().chain(&tails) {
        let bytes = intact[name].to_vec();
        let mut faults = vec![
            None,
            Some(vec![]),
            Some(bytes[..bytes.len() - 1].to_vec()),
            Some([&bytes[..], b"x"].concat()),
        ];
        faults.extend(tails.contains(name).then(|| Some(vec![0; bytes.len()])));
        for fault in faults {
            memory.objects().clone_from(&intact);
            memory.objects().remove(name);
            memory.objects().extend(fault.map(|bytes| (name.clone(), bytes::Bytes::from(bytes))));
            let Round { repaired, damage, .. } = round(&mut writer(&store), &mut history).unwrap();
            assert_eq!((repaired, damage, damaged(&store)), (vec![name.clone()], vec![], vec![]));
        }
    }
}

#[test]
fn the_ends_of_an_object_of_several_blocks_show_every_wrong_size() {
    let (memory, store) = Memory::store();
    let piece = Piece::Unit(0, fill(&store).units(0)[0]);
    let (repository, plain) = (open(&store), vec![7; 2 * cipher::PLAIN_BLOCK_BYTES + 100]);
    let path = repository.path(piece.name());
    let mut stored = cipher::encrypt(&repository.own_keys()[0], &path, &plain).unwrap();
    let (whole, block) = (stored.len(), cipher::PLAIN_BLOCK_BYTES + 64);
    stored.resize(4 * block, 0);
    for size in [
        0,
        63,
        64,
        block - 1,
        block,
        block + 1,
        block + 64,
        2 * block,
        whole - 1,
        whole,
        whole + 1,
        3 * block + 70,
    ] {
        memory.objects().insert(path.clone(), stored[..size].to_vec().into());
        assert_eq!(
            sift(repository.check_ends(&piece)).unwrap().ok(),
            (size == whole).then_some(whole as u64),
            "{size}"
        );
    }
}

#[test]
fn a_new_backup_is_announced_once_and_a_repair_adds_no_key() {
    let ((memory, store), mut history) = (Memory::store(), History::new());
    let warnings = round(&mut writer(&store), &mut history).unwrap().warnings;
    assert!(
        warnings[0].contains("a new backup begins") && warnings[1].contains("only the key"),
        "{warnings:?}"
    );
    let warnings = Writer::new(store.clone(), keys(&[1, 2]), CUTS)
        .repair(&history.view(), &mut history)
        .unwrap()
        .warnings;
    assert!(matches!(&warnings[..], [only] if only.contains("keys rewrap")), "{warnings:?}");
    assert_eq!(memory.names("/keys/").len(), 1);
}

#[test]
fn a_lost_point_shows_whether_its_round_wrote_a_unit_or_a_tail() {
    for grow in [History::cut, |history: &mut History, group| history.append(group, 1)] {
        let (memory, store) = Memory::store();
        let mut history = fill(&store);
        grow(&mut history, 0);
        let lost = round(&mut writer(&store), &mut history).unwrap().point;
        assert_eq!(open(&store).records_beyond(&lost), Ok(0));
        memory.objects().remove(&format!("{CLUSTER}/{}", lost.name));
        let (repository, verified) = (open(&store), open(&store).verify(&mut |_| {}).unwrap());
        assert_eq!(
            (verified.unnamed_records, repository.records_beyond(&verified.newest[0]).unwrap()),
            (1, 1)
        );
    }
}

#[test]
fn an_object_under_another_name_is_damaged() {
    let (memory, store) = Memory::store();
    fill(&store);
    let points = memory.names("/points/");
    let older = memory.objects()[&points[0]].clone();
    memory.objects().insert(points[2].clone(), older);
    assert_eq!(damaged(&store), points[2..]);
}

#[test]
fn a_writer_fills_a_store_that_has_lost_everything() {
    let (memory, store) = Memory::store();
    let (mut history, mut writer) = (fill(&store), writer(&store));
    let former = round(&mut writer, &mut history).unwrap().key_id;
    memory.objects().clear();
    let Round { point, damage, key_id, .. } = round(&mut writer, &mut history).unwrap();
    assert_eq!((damage, damaged(&store), key_id), (vec![], vec![], former));
    assert_restores(&open(&store), &point, &history);
}

#[test]
fn a_lost_unit_is_not_mistaken_for_its_twin_of_another_epoch() {
    let (memory, store) = Memory::store();
    let (mut history, mut writer) = (History::new(), writer(&store));
    let mut points = Vec::new();
    for _ in 0..2 {
        history.take_over([1, 1]);
        history.append(0, 50);
        points.push((round(&mut writer, &mut history).unwrap().point, history.units(0)));
    }
    let (old, lost) = (&points[0].0, format!("{CLUSTER}/{}", points[0].1[0].name(0)));
    assert_eq!(points[0].1[0].last, points[1].1[0].last);
    memory.objects().remove(&lost);
    let read = open(&store).records(old, 0, 0..=3).next().unwrap();
    assert!(matches!(read, Err(BackupError::Damaged(damage)) if damage.object == lost));
    let left = writer.repair(&history.view(), &mut history).unwrap().damage;
    assert_eq!(
        left.iter().map(|damage| (&damage.object, damage.fault)).collect::<Vec<_>>(),
        [(&lost, Fault::Missing)]
    );
    // Every start names it, and backs up the new epoch all the same, until the old one is given up.
    let Round { damage, is_whole, .. } = round(&mut self::writer(&store), &mut history).unwrap();
    assert_eq!((damage, is_whole), (left, true));
    memory.objects().retain(|name, _| !name.contains(&format!("/{}/", old.name.epoch)));
    assert_eq!(
        (round(&mut self::writer(&store), &mut history).unwrap().damage, damaged(&store)),
        (vec![], vec![])
    );
}

#[test]
fn a_lost_tail_is_not_written_again_with_the_records_of_another_epoch() {
    let (memory, store) = Memory::store();
    let mut history = fill(&store);
    let lost = memory.names("/0/50-51");
    memory.objects().remove(&lost[0]);
    history.take_over([51, 1]);
    writer(&store).repair(&history.view(), &mut history).unwrap();
    assert_eq!(damaged(&store), lost);
}

#[test]
fn a_round_is_not_whole_while_it_lacks_objects_that_the_nodes_cannot_give_and_names_each() {
    let (memory, store) = Memory::store();
    let mut history = fill(&store);
    let lost = [memory.names("/0/50-51"), memory.names("/units/0/40-")].concat();
    memory.objects().retain(|name, _| !lost.contains(name));
    history.lost = Some(crate::Unit { last: 50, ..history.units(0)[2] });
    let Round { damage, is_whole, .. } = round(&mut writer(&store), &mut history).unwrap();
    assert_eq!((Vec::from_iter(damage.into_iter().map(|found| found.object)), is_whole), (lost, false));
}

#[test]
fn a_wrong_or_missing_key_changes_nothing() {
    let (memory, store) = Memory::store();
    let mut history = fill(&store);
    let before = memory.objects().clone();
    for wrong in [keys(&[2]), keys(&[])] {
        let written = round(&mut Writer::new(store.clone(), wrong.clone(), CUTS), &mut history);
        assert!(matches!(written, Err(BackupError::WrongKey(_))));
        assert!(matches!(rewrap(&store, CLUSTER, &wrong, &keys(&[3])), Err(BackupError::WrongKey(_))));
    }
    assert_eq!(*memory.objects(), before);
}

#[test]
fn of_writers_that_begin_at_once_only_those_go_on_that_can_read_each_other() {
    for (second, goes_on) in [(1, true), (2, false)] {
        let ((memory, store), mut history) = (Memory::store(), History::new());
        let first = store.clone();
        *memory.before_put.lock().unwrap() = Some(("/keys/", Box::new(move || drop(fill(&first)))));
        history.append(0, 48);
        history.cut(0);
        history.append(0, 9);
        let written = round(&mut Writer::new(store.clone(), keys(&[second]), CUTS), &mut history);
        assert_eq!((written.is_ok(), memory.names("/keys/").len()), (goes_on, 1 + usize::from(goes_on)));
        assert_eq!(damaged(&store), [""; 0]);
    }
}

#[test]
fn a_new_backup_opens_only_with_the_keys_that_its_writer_has() {
    let ((_, store), restored) = (Memory::store(), crate::ClusterId([2; 16]));
    Writer::new(store.clone(), keys(&[1, 2, 3]), CUTS).prepare(CLUSTER).unwrap();
    let mut writer = writer(&store);
    writer.prepare(CLUSTER).unwrap();
    writer.prepare(restored).unwrap();
    let with = |secret| Repository::open(&store, restored, &keys(&[secret]));
    assert_eq!([1, 2, 3].map(|secret| with(secret).is_ok()), [true, false, false]);
    assert_ne!(with(1).unwrap().key_ids(), open(&store).key_ids());
}

#[test]
fn an_interrupted_rewrap_leaves_a_key_that_opens_and_can_be_repeated() {
    for changes in 0..3 {
        let (memory, store) = Memory::store();
        fill(&store);
        let opens = |secret| Repository::open(&store, CLUSTER, &keys(&[secret])).is_ok();
        *memory.fails_after.lock().unwrap() = Some(changes);
        assert!(rewrap(&store, CLUSTER, &keys(&[1]), &keys(&[2, 3])).is_err());
        assert!(opens(1) || (opens(2) && opens(3)));
        rewrap(&store, CLUSTER, &keys(&[1]), &keys(&[2, 3])).unwrap();
        assert_eq!([1, 2, 3].map(opens), [false, true, true]);
    }
}

#[test]
fn the_loss_of_a_spare_key_or_of_an_epochs_only_point_is_named() {
    let (memory, store) = Memory::store();
    let mut history = fill(&store);
    rewrap(&store, CLUSTER, &keys(&[1]), &keys(&[1, 2])).unwrap();
    history.take_over([9, 1]);
    round(&mut writer(&store), &mut history).unwrap();
    let spare = memory.names(&Key::from_bytes([2; 32]).id().to_string()).remove(0);
    memory.flip(&spare, 100);
    assert_eq!(damaged(&store), std::slice::from_ref(&spare));
    assert_eq!(round(&mut writer(&store), &mut history).unwrap().damage[0].object, spare);
    memory
        .objects()
        .retain(|name, _| *name != spare && !name.contains(&format!("/points/{}/", history.epoch)));
    assert_eq!(damaged(&store), [spare, format!("{CLUSTER}/points/{}", history.epoch)]);
    assert!(matches!(Repository::open(&store, CLUSTER, &keys(&[2])), Err(BackupError::Damaged(_))));
    Writer::new(store.clone(), keys(&[1, 2]), CUTS).repair(&history.view(), &mut history).unwrap();
    assert_eq!(damaged(&store), [""; 0]);
    rewrap(&store, CLUSTER, &keys(&[1]), &keys(&[1])).unwrap();
    assert_eq!((damaged(&store), memory.names("/keys/").len()), (vec![], 1));
}

#[test]
fn an_equal_last_record_does_not_hide_another_history() {
    let ((_, store), mut history) = (Memory::store(), History::new());
    history.append(0, 3);
    history.cut(0);
    history.append(1, 3);
    let point = round(&mut writer(&store), &mut history).unwrap().point;
    // Group 0 differs within a unit, and group 1 within a tail.
    for (group, found_at) in [(0u32, 4), (1, 1)] {
        history.append(group as usize, 1);
        assert_eq!(open(&store).difference(&point, group, &mut history), Ok(None));
        history.logs[group as usize][1].payload = "another payment".into();
        assert_eq!(open(&store).difference(&point, group, &mut history), Ok(Some(found_at)));
    }
    assert!(matches!(round(&mut writer(&store), &mut history), Err(BackupError::Refused(_))));
}

#[test]
fn a_node_that_does_not_know_the_leaders_of_past_terms_has_the_same_history() {
    let ((_, store), mut history) = (Memory::store(), History::new());
    history.append(0, 3);
    history.cut(0);
    history.append(1, 3);
    // A new leader's empty record ends the point, so a writer has to compare the records before it.
    history.logs[1][3].tag = 0;
    history.logs[1][3].payload.clear();
    history.has_archived = false;
    let point = round(&mut writer(&store), &mut history).unwrap().point;
    history.logs.iter_mut().flatten().for_each(|record| record.leader = 0);
    history.append(1, 1);
    round(&mut writer(&store), &mut history).unwrap();
    for group in 0..2 {
        assert_eq!(open(&store).difference(&point, group, &mut history), Ok(None));
    }
}

#[test]
fn a_writer_that_needs_an_existing_backup_writes_nothing_into_an_empty_store() {
    let (memory, store) = Memory::store();
    let (mut history, mut running, mut restarted) = (fill(&store), writer(&store), writer(&store));
    running.need_existing(true);
    restarted.need_existing(true);
    round(&mut running, &mut history).unwrap();
    let disk = std::mem::take(&mut *memory.objects());
    history.append(0, 2);
    assert!(matches!(round(&mut running, &mut history), Err(BackupError::Store(_))));
    assert!(matches!(round(&mut restarted, &mut history), Err(BackupError::Refused(_))));
    assert!(memory.objects().is_empty());
    *memory.objects() = disk;
    let point = round(&mut running, &mut history).unwrap().point;
    assert_restores(&open(&store), &point, &history);
}

#[test]
fn a_cluster_that_does_not_continue_the_backup_adds_nothing() {
    let (memory, store) = Memory::store();
    let mut history = fill(&store);
    let (mut behind, mut diverged, mut old_city) = (history.clone(), history.clone(), history.clone());
    behind.logs[0].pop();
    diverged.logs[0].pop();
    diverged.cut(0);
    let refusal = |source: &mut History| {
        let before = memory.objects().clone();
        let error = round(&mut writer(&store), source).unwrap_err();
        assert_eq!(*memory.objects(), before);
        error
    };
    assert!(matches!(refusal(&mut behind), BackupError::Source(_)));
    assert!(matches!(refusal(&mut diverged), BackupError::Refused(_)));
    history.take_over([9, 1]);
    round(&mut writer(&store), &mut history).unwrap();
    assert!(refusal(&mut old_city).to_string().contains("a takeover to epoch 2"));
}

#[test]
fn a_prune_spares_a_writer_and_a_reader_and_leaves_only_what_the_newest_point_names() {
    let (memory, store) = Memory::store();
    let (mut history, mut writer) = (fill(&store), writer(&store));
    let (repository, old) = (open(&store), round(&mut writer, &mut history).unwrap().point);
    for _ in 0..40 {
        history.append(0, 3);
        history.append(1, 1);
        let beside = repository.clone();
        *memory.before_put.lock().unwrap() =
            Some(("/points/", Box::new(move || drop(beside.prune(i64::MAX, false).unwrap()))));
        let Round { point, repaired, .. } = round(&mut writer, &mut history).unwrap();
        assert_eq!((repository.missing(&point).unwrap(), repaired), (vec![], vec![]));
    }
    let planned = repository.prune(i64::MAX, true).unwrap();
    assert_eq!((repository.prune(i64::MAX, false).unwrap(), planned.kept_points), (planned, 1));
    let named: BTreeSet<_> = repository
        .newest_point(history.epoch)
        .unwrap()
        .tails()
        .map(|tail| repository.path(tail.name()))
        .collect();
    assert_eq!(BTreeSet::from_iter(memory.names("/tails/")), named);
    assert_eq!(repository.missing(&old).unwrap().len(), 2);
    assert_restores(&repository, &old, &history);
}

#[test]
fn tails_stay_while_an_object_that_replaces_them_is_damaged() {
    for part in ["/units/0/0-", "/0/50-51"] {
        let (memory, store) = Memory::store();
        fill(&store);
        let name = memory.names(part).remove(0);
        memory.flip(&name, 100);
        let before = memory.objects().clone();
        assert_eq!(open(&store).prune(i64::MAX, false).unwrap().damage[0].object, name);
        assert_eq!(*memory.objects(), before);
    }
}

/// `golden/` is a backup of the first release, and is never written again. Every later one reads it, and writes the same content.
#[test]
fn the_golden_backup_is_read_and_written_alike() {
    let scratch = tempfile::tempdir().unwrap();
    let [golden, fresh] = [Path::new(env!("CARGO_MANIFEST_DIR")).join("golden"), scratch.path().join("a/b")]
        .map(|dir| Store::open(dir.to_str().unwrap(), &Settings::default()).unwrap());
    let history = fill(&fresh);
    let [golden, mut fresh] = [&golden, &fresh].map(|store| {
        let (repository, verified) = (open(store), open(store).verify(&mut |_| {}).unwrap());
        assert_eq!((verified.objects, verified.damage()), (11, vec![]));
        assert_restores(&repository, &verified.newest[0], &history);
        verified.newest
    });
    // The sum depends on the compressor, and the golden points state none.
    assert!(std::mem::take(&mut fresh[0].groups[0].units_sum) != 0);
    assert_eq!(golden, fresh);
    let hex: String = fresh[0].encode().iter().map(|byte| format!("{byte:02x}")).collect();
    let page: String = include_str!("../FORMAT.md").split_whitespace().collect();
    assert!(page.contains(&hex) && page.contains(&fresh[0].name.to_string()), "{} {hex}", fresh[0].name);
}
