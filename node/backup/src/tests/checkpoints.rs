//! Checkpoints, and the holes that they let a restore pass.

use bytes::Bytes;
use tercet_storage::archive::TermSpan;
use tercet_storage::table::TableId;

use super::doubles::table;
use super::*;

/// Adds points and checkpoints after the records 52, 53 and 54. They share one table.
fn fill_with_checkpoints(store: &Store) -> History {
    let mut history = fill(store);
    for _ in 0..3 {
        history.append(0, 1);
        round(&mut writer(store), &mut history).unwrap();
        history.store_checkpoint(&open(store), 0).unwrap();
    }
    history
}

fn indexes(store: &Store, history: &History) -> Vec<u64> {
    open(store).checkpoints(history.epoch, 0).unwrap().iter().map(|name| name.index).collect()
}

#[test]
fn a_prune_spares_the_checkpoints_that_points_need_and_one_that_is_being_stored() {
    let (memory, store) = Memory::store();
    let (mut history, repository) = (fill_with_checkpoints(&store), open(&store));
    let before_us = repository.points(history.epoch).unwrap()[4].time_us;
    let before = memory.objects().clone();
    repository.prune(i64::MAX, true).unwrap();
    assert_eq!(*memory.objects(), before);
    // Each has its rows and a table beside the shared one. The rows of one that was replaced stay until there is a later one.
    for (appended, kept, files) in [(0, vec![53, 54], 6), (1, vec![53, 54, 55], 8)] {
        let beside = repository.clone();
        *memory.before_put.lock().unwrap() =
            Some(("/checkpoints/", Box::new(move || drop(beside.prune(before_us, false).unwrap()))));
        history.append(0, appended);
        history.store_checkpoint(&repository, 0).unwrap();
        assert_eq!((indexes(&store, &history), damaged(&store)), (kept, vec![]));
        assert_eq!(memory.names("/state/").len(), files);
    }
}

#[test]
fn a_damaged_checkpoint_replaces_no_other_and_a_repair_deletes_it_alone() {
    for part in ["/state/", "/checkpoints/"] {
        let (memory, store) = Memory::store();
        let mut history = fill_with_checkpoints(&store);
        let name = memory.names(part).pop().unwrap();
        memory.flip(&name, 50);
        assert_eq!(open(&store).prune(i64::MAX, false).unwrap().damage[0].object, name);
        assert_eq!(damaged(&store), [name]);
        writer(&store).repair(&history.view(), &mut history).unwrap();
        assert_eq!((indexes(&store, &history), damaged(&store)), (vec![52, 53], vec![]));
    }
}

#[test]
fn a_checkpoint_is_stored_only_with_intact_files_also_over_those_of_a_failed_attempt() {
    let (memory, store) = Memory::store();
    let (history, repository) = (fill_with_checkpoints(&store), open(&store));
    let checkpoint = repository.newest_checkpoint(history.epoch, 0).unwrap().unwrap();
    memory.objects().retain(|name, _| !name.contains("/checkpoints/"));
    // Whether the node damages its tables or else its rows.
    for damages_tables in [Some(true), Some(false), None] {
        memory.names("/state/").into_iter().for_each(|name| drop(memory.objects().insert(name, "x".into())));
        let mut read = |id: Option<TableId>, offset| {
            let mut file = id.map_or_else(|| b"the rows".to_vec(), table);
            file[0] ^= u8::from(damages_tables == Some(id.is_some()));
            Ok(Bytes::from_iter(file.into_iter().skip(usize::try_from(offset).unwrap()).take(1_000)))
        };
        let stored =
            repository.store_checkpoint(checkpoint.clone(), (None, crc32fast::hash(b"the rows")), &mut read);
        assert_eq!([stored.is_ok(), indexes(&store, &history) == [54]], [damages_tables.is_none(); 2]);
    }
    assert_eq!(damaged(&store), [""; 0]);
}

#[test]
#[expect(clippy::single_range_in_vec_init, reason = "it is a list of ranges")]
fn a_point_with_a_hole_is_whole_only_with_a_checkpoint_behind_it() {
    for (index, is_whole) in [(38, false), (39, true), (40, true)] {
        let ((_, store), mut history) = (Memory::store(), History::new());
        let mut writer = writer(&store);
        round(&mut writer, &mut history).unwrap();
        history.append(0, index);
        history.store_checkpoint(&open(&store), 0).unwrap();
        history.append(0, 5);
        history.lost = Some(history.units(0)[1]);
        let written = round(&mut writer, &mut history).unwrap();
        let (verified, pruned) =
            (open(&store).verify(&mut |_| {}).unwrap(), open(&store).prune(i64::MAX, false).unwrap());
        assert_eq!((written.is_whole, &verified.holes[0].lost[..]), (is_whole, &[20..=39][..]), "{index}");
        assert_eq!([writer.unbridged(), &verified.damage(), &pruned.damage], [&written.damage; 3], "{index}");
    }
}

#[test]
fn a_backup_begins_while_the_last_record_is_lost_and_goes_on_when_it_is_back() {
    let ((_, store), mut history) = (Memory::store(), History::new());
    let mut writer = writer(&store);
    history.append(0, 39);
    history.lost = Some(history.units(0)[1]);
    assert_eq!(round(&mut writer, &mut history).unwrap().point.groups[0].last.index, 39);
    history.lost = None;
    history.append(0, 5);
    assert_eq!(round(&mut writer, &mut history).unwrap().point.groups[0].last.index, 44);
}

#[test]
fn a_repair_keeps_the_object_that_a_hole_replaces_and_fills_the_hole_when_the_nodes_can() {
    let (memory, store) = Memory::store();
    let mut history = fill_with_checkpoints(&store);
    let name = memory.names("/units/0/20-").remove(0);
    memory.flip(&name, 100);
    let replaced = memory.objects()[&name].clone();
    for lost in [Some(history.units(0)[1]), None] {
        history.lost = lost;
        let Round { point, repaired, damage, .. } =
            writer(&store).repair(&history.view(), &mut history).unwrap();
        assert_eq!((repaired, damage), (vec![name.clone()], vec![]));
        assert_eq!(open(&store).holes(&point).unwrap().pop().map(|holes| holes.unit), lost);
        assert_eq!(memory.objects()[&format!("{name}.damaged")], replaced);
    }
}

#[test]
#[expect(clippy::single_range_in_vec_init, reason = "it is a list of ranges")]
fn a_lost_unit_before_a_checkpoint_is_rescued_as_a_hole_of_exactly_its_records() {
    let (memory, store) = Memory::store();
    let (mut history, repository) = (fill(&store), open(&store));
    history.take_over([52, 1]);
    history.store_checkpoint(&repository, 0).unwrap();
    let checkpoint = repository.newest_checkpoint(history.epoch, 0).unwrap().unwrap();
    memory.objects().retain(|name, _| !name.contains("/units/0/20-"));
    let holes = [0, 1, 2].map(|number| repository.rescue_unit(&checkpoint, number).unwrap().1.holes());
    assert_eq!(holes, [vec![], vec![20..=39], vec![]]);
    assert_eq!(
        repository.rescue_unit(&checkpoint, 1).unwrap().1.terms,
        [TermSpan { term: 1, first: 20, last: 39 }]
    );
}
