//! When a leader's watermark rises, the entries below it are durable where their class demands, and the last of them is one of its
//! own term, unless a leader of that term has called it placed, too. An entry that was once called placed is the same in the log of
//! every later leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_ledger::placement::{Class, Watermarks};
use tercet_storage::LogPoint;
use tokio::time::Instant;

use super::electorates::{Disks, Electorates, holders};

/// For how long a leader may still count voters and data directories that have been replaced.
const LINGERS: Duration = Duration::from_millis(100);

/// How far any node has ever called entries placed, and which entry was there.
#[derive(Default)]
pub(super) struct Looked {
    known: Watermarks,
    /// With the term of the leader that was checked. A leader of an earlier term has been deposed and does not know it yet.
    placed: BTreeMap<Class, (u64, LogPoint)>,
    /// By class and term: how far the term's leader has rightly called its entries placed after a takeover had left it behind.
    left_behind: BTreeMap<(Class, u64), u64>,
}

impl Looked {
    /// A takeover has happened. Up to `committed` the logs are known to be equal; entries that the city placed after that may no
    /// longer belong to the ledger.
    pub(super) fn take_over(&mut self, committed: u64) {
        self.placed.retain(|_, (_, point)| point.index <= committed);
    }

    /// A node that does not lead has learnt that everything up to `known` is placed.
    pub(super) fn heard(&mut self, known: Watermarks) {
        self.known = self.known.max(known);
    }

    /// A leader that a takeover has left behind says that everything up to `known` is placed. It may be right, because answers that
    /// the survivors gave before their pledge still arrive. Its proposals carry the watermarks, and if its nodes take over later,
    /// their leader learns them from the log.
    pub(super) fn left_behind_says(
        &mut self,
        (term, voters): (u64, &BTreeSet<u64>),
        known: Watermarks,
        point_of: impl Fn(u64) -> Option<LogPoint>,
        disks: &Disks,
        electorates: &Electorates,
    ) {
        for class in Class::ALL {
            let Some(point) = point_of(known.of(class)).filter(|point| point.term == term) else { continue };
            if electorates.satisfies(class, voters, &holders(point, disks, Instant::now())) {
                self.left_behind.insert((class, term), point.index);
            }
        }
    }

    /// The leader of a term says that everything up to `known` is placed; `point_of` gives its entries.
    pub(super) fn says(
        &mut self,
        (node, term): (u64, u64),
        known: Watermarks,
        point_of: impl Fn(u64) -> Option<LogPoint>,
        disks: &Disks,
        electorates: &Electorates,
    ) -> Result<(), String> {
        let lately = Instant::now().checked_sub(LINGERS).unwrap_or_else(Instant::now);
        for class in Class::ALL {
            if let Some((since, placed)) = self.placed.get(&class)
                && *since <= term
                && let Some(there) = point_of(placed.index).filter(|there| there != placed)
            {
                return Err(format!(
                    "watermarks: {placed} was called placed as {class}; node {node}, which leads term {term}, has {there} in its place"
                ));
            }
            let index = known.of(class);
            let Some(point) = point_of(index).filter(|_| index > self.known.of(class)) else { continue };
            let by_its_leader = self.left_behind.get(&(class, point.term));
            if point.term < term && by_its_leader.is_none_or(|placed| *placed < index) {
                // A majority may hold it, and it can still be replaced (Raft, section 5.4.2).
                return Err(format!(
                    "watermarks: node {node}, which leads term {term}, is the first to call {point} placed as {class}"
                ));
            }
            let on = holders(point, disks, lately);
            if !electorates.is_placed(class, &on, lately) {
                return Err(format!(
                    "watermarks: node {node} says that {point} is placed as {class}; it is durable on {on:?} only"
                ));
            }
            self.placed.insert(class, (term, point));
        }
        self.heard(known);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tercet_ledger::placement::Voter;
    use tercet_storage::disk::SimDisk;

    use super::*;
    use crate::sim::disk::{Durable, PacedDisk};
    use crate::sim::trace::Trace;

    fn disk(holds: bool) -> PacedDisk {
        let terms = if holds { [(7, 2)].into() } else { [].into() };
        let trace = Arc::new(Trace::new(None).expect("no file"));
        PacedDisk::new("n", SimDisk::new(0), Durable { terms, ..Durable::default() }, 0, trace)
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_places_entries_of_its_own_term_that_are_durable_now() {
        let places = [(1, "a", "x"), (3, "b", "x"), (5, "c", "y")];
        let places = places.map(|(node, zone, site)| Voter::new(node, zone, site));
        let electorates = Electorates::new(&places, [1, 3, 5].into());
        let now = [(1, disk(true)), (3, disk(true)), (5, disk(false))].into();
        let mut disks = Disks { now, wiped: vec![(5, Instant::now(), disk(true))] };
        let known = Watermarks { city: 7, geo: 7 };
        let says = |mut looked: Looked, term, disks: &Disks| {
            let point_of = |index| Some(LogPoint { term: 2, index });
            looked.says((1, term), known, point_of, disks, &electorates)
        };
        assert!(says(Looked::default(), 2, &disks).is_ok(), "the former directory has just been counted");
        tokio::time::sleep(LINGERS * 2).await;
        assert!(says(Looked::default(), 2, &disks).is_err());
        disks.now.insert(5, disk(true));
        assert!(says(Looked::default(), 2, &disks).is_ok());
        assert!(says(Looked::default(), 3, &disks).is_err(), "an entry of an earlier term");
        let mut looked = Looked::default();
        looked.heard(known);
        assert!(says(looked, 3, &disks).is_ok(), "its own leader has placed it");
    }

    #[test]
    fn what_a_leader_rightly_placed_after_it_was_left_behind_may_be_learnt_from_the_log() {
        let places = [(1, "a", "x"), (3, "b", "x"), (5, "c", "y")];
        let places = places.map(|(node, zone, site)| Voter::new(node, zone, site));
        let voters = BTreeSet::from([1, 3, 5]);
        let on = |remote| Disks {
            now: [(1, disk(true)), (3, disk(true)), (5, disk(remote))].into(),
            wiped: Vec::new(),
        };
        let known = Watermarks { city: 7, geo: 7 };
        let point_of = |index| Some(LogPoint { term: 2, index });
        let may_repeat = |said: Option<(u64, Disks)>| {
            let (mut looked, mut electorates) =
                (Looked::default(), Electorates::new(&places, voters.clone()));
            electorates.take_over(&[5].into());
            if let Some((term, disks)) = said {
                looked.left_behind_says((term, &voters), known, point_of, &disks, &electorates);
            }
            electorates.take_over(&[1, 3].into());
            looked.says((1, 2002), known, point_of, &on(true), &electorates).is_ok()
        };
        assert!(may_repeat(Some((2, on(true)))));
        assert!(!may_repeat(None), "nobody has called it placed");
        assert!(!may_repeat(Some((2, on(false)))), "the remote site lacked it");
        assert!(!may_repeat(Some((3, on(true)))), "it was not of that leader's term");
    }

    #[test]
    fn what_was_called_placed_is_never_another_entry() {
        let places = [(1, "a", "x"), (3, "b", "x")].map(|(node, zone, site)| Voter::new(node, zone, site));
        let electorates = Electorates::new(&places, [1, 3].into());
        let disks = Disks { now: [(1, disk(true)), (3, disk(true))].into(), wiped: Vec::new() };
        let known = Watermarks { city: 7, geo: 0 };
        let mut looked = Looked::default();
        let mut says = |leader, term: u64| {
            looked.says(leader, known, |index| Some(LogPoint { term, index }), &disks, &electorates)
        };
        assert!(says((1, 2), 2).is_ok() && says((3, 3), 2).is_ok());
        assert!(says((3, 4), 3).is_err());
    }
}
