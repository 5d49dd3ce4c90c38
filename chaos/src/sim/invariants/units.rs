//! A unit holds committed entries only, continues the one before it, and is the same on all nodes of an epoch. A node does not deny
//! an entry of its units, readable or not.

use std::collections::BTreeMap;

use tercet_proto::v1;
use tercet_proto::v1::fetched_record::Held;
use tercet_storage::LogPoint;
use tercet_storage::archive::UnitId;

use super::electorates::{Disks, Electorates, holders};
use crate::sim::disk::Durable;

/// What the bytes of a unit say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) struct Unit {
    pub(in crate::sim) first: u64,
    pub(in crate::sim) last: LogPoint,
    pub(in crate::sim) previous: UnitId,
    pub(in crate::sim) id: UnitId,
}

/// The units that any node has made, by their first index.
#[derive(Default)]
pub(super) struct Units(BTreeMap<u64, Unit>);

impl Units {
    /// A takeover has happened. Up to `committed` the logs are known to be equal; later units of the city may be of another history.
    pub(super) fn take_over(&mut self, committed: u64) {
        self.0.retain(|_, unit| unit.last.index <= committed);
    }

    /// A unit has appeared in a node's archive.
    pub(super) fn on_unit(
        &mut self,
        node: u64,
        unit: Unit,
        disks: &Disks,
        electorates: &Electorates,
    ) -> Result<(), String> {
        let Unit { first, last, .. } = unit;
        let before = self.0.range(..=first).next_back().map(|(_, known)| *known);
        if let Some(known) = before.filter(|known| known.last.index >= first) {
            if known == unit {
                return Ok(());
            }
            return Err(format!("units: node {node} has {unit:?}, and there is {known:?} elsewhere"));
        }
        let (next, previous) = before.map_or((0, UnitId::NONE), |known| (known.last.index + 1, known.id));
        // After a takeover a node may repair or copy a unit that it made before, and that was forgotten here with the city's.
        if next == first && previous != unit.previous {
            return Err(format!("units: on node {node}, {unit:?} does not continue {before:?}"));
        }
        let on = holders(last, disks, electorates.began());
        if !electorates.had_majority(&on) {
            return Err(format!("units: node {node} has archived {last}, which is durable on {on:?} only"));
        }
        self.0.insert(first, unit);
        Ok(())
    }
}

/// A node whose log is purged through `purged` has answered which of the wanted entries it holds.
pub(super) fn check_answer(
    (node, purged): (u64, u64),
    wanted: &v1::FetchRecordsRequest,
    answer: &v1::FetchRecordsResponse,
    durable: &Durable,
) -> Result<(), String> {
    let denied = wanted.wanted.iter().zip(&answer.records).find(|(wanted, said)| {
        let archived = durable.terms.get(&wanted.index).filter(|_| wanted.index <= purged);
        said.held() == Held::Absent && archived.is_some_and(|own| wanted.term.is_none_or(|term| term == *own))
    });
    denied.map_or(Ok(()), |(wanted, _)| {
        Err(format!("units: node {node} denies entry {}, which it has archived", wanted.index))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tercet_ledger::placement::Voter;
    use tercet_storage::disk::SimDisk;

    use super::*;
    use crate::sim::disk::PacedDisk;
    use crate::sim::trace::Trace;

    fn through(last: u64) -> Durable {
        Durable { terms: (0..=last).map(|index| (index, 1)).collect(), ..Durable::default() }
    }

    fn unit(first: u64, index: u64, previous: u8, id: u8) -> Unit {
        let previous = if first == 0 { UnitId::NONE } else { UnitId([previous; 32]) };
        Unit { first, last: LogPoint { term: 1, index }, previous, id: UnitId([id; 32]) }
    }

    #[test]
    fn units_are_committed_chained_and_equal() {
        let places = [1, 2, 3].map(|node| Voter::new(node, "a", "x"));
        let electorates = Electorates::new(&places, [1, 2, 3].into());
        let trace = Arc::new(Trace::new(None).expect("no file"));
        let disk = |last| PacedDisk::new("n", SimDisk::new(0), through(last), 0, trace.clone());
        let disks = Disks { now: [(1, disk(30)), (2, disk(20)), (3, disk(0))].into(), wiped: Vec::new() };
        for (second, takeover, is_right, why) in [
            (unit(0, 9, 0, 1), None, true, "the same"),
            (unit(10, 20, 1, 2), None, true, "the next"),
            (unit(0, 9, 0, 2), None, false, "another id"),
            (unit(0, 8, 0, 1), None, false, "another end"),
            (unit(9, 20, 1, 2), None, false, "it overlaps"),
            (unit(10, 20, 3, 2), None, false, "another previous id"),
            (unit(10, 21, 1, 2), None, false, "on one node of three"),
            (unit(0, 9, 0, 2), Some(8), true, "in another epoch"),
            (unit(0, 9, 0, 2), Some(9), false, "of what both epochs share"),
        ] {
            let mut units = Units::default();
            units.on_unit(1, unit(0, 9, 0, 1), &disks, &electorates).unwrap();
            takeover.into_iter().for_each(|committed| units.take_over(committed));
            assert_eq!(units.on_unit(2, second, &disks, &electorates).is_ok(), is_right, "{why}");
        }
    }

    #[test]
    fn what_is_archived_is_not_denied() {
        let says = |index, term, held: Held| {
            let wanted = vec![v1::WantedRecord { index, term }];
            let records = vec![v1::FetchedRecord { held: held.into(), ..Default::default() }];
            let wanted = v1::FetchRecordsRequest { wanted, ..Default::default() };
            let answer = v1::FetchRecordsResponse { records, ..Default::default() };
            check_answer((1, 5), &wanted, &answer, &through(9)).is_ok()
        };
        assert!(says(5, Some(1), Held::Faulty));
        assert!(!says(5, Some(1), Held::Absent) && !says(5, None, Held::Absent));
        assert!(says(5, Some(2), Held::Absent), "it has another one");
        assert!(says(6, Some(1), Held::Absent), "a truncation may be on its way");
    }
}
