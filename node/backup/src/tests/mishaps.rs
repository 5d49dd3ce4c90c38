//! Pruning and rebuilding after something else has gone wrong: a hole, or a takeover.

use super::*;

#[test]
fn prune_spares_a_tail_that_has_what_its_unit_has_lost() {
    let (memory, store) = Memory::store();
    let mut history = fill(&store);
    history.store_checkpoint(&open(&store), 0).unwrap();
    memory.objects().retain(|name, _| !name.contains("/units/0/40-"));
    history.lost = Some(history.units(0)[2]);
    let point = writer(&store).repair(&history.view(), &mut history).unwrap().point;
    assert!(open(&store).prune(i64::MAX, false).unwrap().tails > 0);
    let repository = Repository::combine(&[store], CLUSTER, &keys(&[1])).unwrap();
    assert_eq!(repository.records(&point, 0, 40..=48).flatten().count(), 9);
}

#[test]
fn prune_spares_the_checkpoint_from_which_a_takeover_goes_on() {
    let (_, store) = Memory::store();
    let mut history = fill(&store);
    history.store_checkpoint(&open(&store), 0).unwrap();
    history.append(0, 5);
    round(&mut writer(&store), &mut history).unwrap();
    history.store_checkpoint(&open(&store), 0).unwrap();
    history.take_over([54, 1]);
    let point = round(&mut writer(&store), &mut history).unwrap().point;
    open(&store).prune(i64::MAX, false).unwrap();
    assert_eq!(open(&store).checkpoints_before(&point, 0).unwrap().len(), 1);
}

#[test]
fn a_rebuilt_point_has_nothing_of_an_ended_epoch_that_is_given_up_or_damaged() {
    for (appended, is_given_up) in [(1, true), (10, true), (40, true), (1, false)] {
        let (memory, store) = Memory::store();
        let mut history = fill(&store);
        let ended = history.epoch;
        history.take_over([45, 1]);
        history.append(0, appended);
        let stored = round(&mut writer(&store), &mut history).unwrap().point;
        if is_given_up {
            memory.objects().retain(|name, _| !name.contains(&format!("/{ended}/")));
        } else {
            memory.flip(&memory.names("/units/0/40-")[0], 100);
        }
        let repository = open(&store);
        let records = |point: &Point| -> Vec<_> {
            repository.records(point, 0, 0..=point.groups[0].last.index).map(Result::unwrap).collect()
        };
        assert_eq!(
            records(&repository.rebuild_point(history.epoch).unwrap()),
            records(&stored),
            "{appended}"
        );
        assert_eq!(repository.records_beyond(&stored).unwrap(), 0, "{appended}");
    }
}
