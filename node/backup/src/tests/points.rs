//! When a point is written, how long it stays, and how a lost one is found and made again.

use super::*;
use crate::View;

const SECOND: i64 = 1_000_000;

#[test]
fn a_prune_deletes_only_points_that_are_old_by_its_clock_and_by_the_newest_point() {
    for (case, times, keep, now, old) in [
        ("right clocks", &[5, 10, 20, 30, 40][..], 20, 40, 2),
        ("the backup has stopped", &[10, 20, 30, 40], 20, 999, 1),
        ("this clock is behind", &[10, 20, 30, 40], 20, 25, 0),
        ("nothing is to be kept", &[10, 20, 30, 40], 0, 25, 3),
        ("the newest is dated ahead", &[10, 20, 30, 999], 20, 40, 1),
        ("an old one is dated ahead", &[999, 10, 20, 30, 40], 20, 40, 2),
        ("one that may be young is dated ahead", &[10, 999, 30, 40], 20, 40, 1),
        ("a young one is dated back", &[30, 5, 40], 20, 40, 0),
    ] {
        let ((memory, store), mut history) = (Memory::store(), History::new());
        let mut writer = writer(&store).with_agreed_time();
        for time in times {
            let view = View { time_us: time * SECOND, ..history.view() };
            assert!(writer.round(&view, &mut history).unwrap().point.is_time_agreed());
        }
        let points = memory.names("/points/");
        open(&store).prune_keeping(keep * SECOND, now * SECOND, false).unwrap();
        assert_eq!(memory.names("/points/"), points[old..], "{case}");
    }
}

#[test]
fn a_round_writes_a_point_unless_it_is_unconfirmed_and_has_nothing_new() {
    for (is_confirmed, appended, is_repair, points) in
        [(true, 0, false, 4), (false, 1, false, 4), (false, 0, true, 4), (false, 0, false, 3)]
    {
        let (memory, store) = Memory::store();
        let mut history = fill(&store);
        history.append(0, appended);
        let write = if is_repair { Writer::repair } else { Writer::round };
        let round = write(&mut writer(&store), &View { is_confirmed, ..history.view() }, &mut history);
        assert!(!round.unwrap().point.is_time_agreed());
        assert_eq!(memory.names("/points/").len(), points, "{is_confirmed}, {appended}, {is_repair}");
    }
}

#[test]
fn a_point_whose_name_is_taken_counts_only_if_the_stored_one_is_the_same() {
    for appended in [0, 1] {
        let (memory, store) = Memory::store();
        let mut history = fill(&store);
        let (mut other, mut seen) = (writer(&store), history.clone());
        *memory.before_put.lock().unwrap() =
            Some(("/points/", Box::new(move || drop(round(&mut other, &mut seen).unwrap()))));
        history.append(0, appended);
        assert_eq!(round(&mut writer(&store), &mut history).is_ok(), appended == 0);
    }
}

#[test]
fn a_writer_stores_again_what_is_pruned_with_its_previous_point() {
    let (memory, store) = Memory::store();
    let mut history = fill(&store);
    let (beside, mut ahead) = (store.clone(), history.clone());
    let overtake = move || {
        ahead.cut(0);
        round(&mut writer(&beside), &mut ahead).unwrap();
        open(&beside).prune(i64::MAX, false).unwrap();
    };
    *memory.before_put.lock().unwrap() = Some(("/points/", Box::new(overtake)));
    history.view();
    let Round { point, repaired, .. } = round(&mut writer(&store), &mut history).unwrap();
    assert_eq!((open(&store).missing(&point).unwrap(), repaired.len()), (vec![], 1));
}

#[test]
fn a_running_writer_checks_the_store_after_an_hour_and_when_it_was_set_back() {
    for (seconds, is_set_back, is_mended) in [(10, false, false), (3_600, false, true), (10, true, true)] {
        let (memory, store) = Memory::store();
        let (mut history, mut writer) = (fill(&store), writer(&store));
        let last = round(&mut writer, &mut history).unwrap().point.name;
        memory.flip(&memory.names("/0/50-51")[0], 100);
        memory.objects().retain(|name, _| !(is_set_back && name.ends_with(&last.to_string())));
        let view = View { time_us: last.time_us + seconds * SECOND, ..history.view() };
        let warnings = writer.round(&view, &mut history).unwrap().warnings;
        assert_eq!((damaged(&store).is_empty(), !warnings.is_empty()), (is_mended, is_set_back), "{seconds}");
    }
}

#[test]
fn a_store_is_set_back_if_it_has_neither_the_reported_point_nor_a_later_one_of_the_present_epoch() {
    let ((_, store), mut history) = (Memory::store(), History::new());
    // The ended epoch's clocks were ahead.
    let newest = [90, 20].map(|time_us| {
        history.take_over([1, 1]);
        writer(&store).round(&View { time_us, ..history.view() }, &mut history).unwrap().point
    });
    let is_set_back = |reported_us| open(&store).is_set_back(&newest, history.epoch, reported_us).unwrap();
    assert_eq!([19, 20, 21, 90, 91].map(is_set_back), [false, false, true, false, true]);
}

#[test]
fn a_rebuilt_point_holds_all_records_of_its_epoch_and_none_of_another() {
    // A unit has 20 records. The last round ends with a unit if it cuts.
    for (kept, rounds, cuts) in [
        (None, &[1][..], false),
        (None, &[1, 0], true),
        (None, &[30], true),
        (Some(25), &[1], false),
        (Some(25), &[1, 1], true),
        (Some(25), &[1, 40], true),
        (Some(5), &[1, 20], true),
        (Some(52), &[1, 40], true),
    ] {
        let (memory, store) = Memory::store();
        let (mut history, mut histories) = (fill(&store), Vec::new());
        if let Some(kept) = kept {
            histories.push(history.clone());
            history.take_over([kept, 1]);
        }
        for (number, appended) in (1..).zip(rounds) {
            history.append(0, *appended);
            if cuts && number == rounds.len() {
                history.cut(0);
            }
            round(&mut writer(&store), &mut history).unwrap();
        }
        memory.objects().retain(|name, _| !name.contains(&format!("/points/{}/", history.epoch)));
        let repository = open(&store);
        assert_eq!(repository.epochs_without_point().unwrap(), [history.epoch]);
        for history in histories.iter().chain([&history]) {
            let point = repository.rebuild_point(history.epoch).unwrap();
            let read = point.numbered().map(|(group, of)| {
                Vec::from_iter(repository.records(&point, group, 0..=of.last.index).map(Result::unwrap))
            });
            assert!(read.eq(history.logs.clone()), "{kept:?}, {rounds:?}, {}", history.epoch);
        }
    }
}

#[test]
fn a_backup_of_only_units_is_rebuilt() {
    let ((memory, store), mut history) = (Memory::store(), History::new());
    (0..2).for_each(|group| history.cut(group));
    let lost = round(&mut writer(&store), &mut history).unwrap().point;
    memory.objects().retain(|name, _| !name.contains("/points/"));
    let units = |point: Point| Vec::from_iter(point.groups.iter().map(|of| of.unit));
    assert_eq!(units(open(&store).rebuild_point(history.epoch).unwrap()), units(lost));
}
