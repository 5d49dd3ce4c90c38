//! Decides which nodes a takeover rests on, from the nodes that answer. Pure.
//!
//! Invariants: only nodes that answer count towards a majority; where an intact copy answers and no majority does, a takeover is possible, and it
//! rests on every intact copy; `left_out` is empty only if all voters of one site survive, because each receipt of class `geo` rests on one of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::placement::{Electorate, Voter};

/// The state of a node's logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// Every log is copied and whole.
    Intact,
    /// A log has lost entries.
    Damaged,
    /// A log is empty or still being copied.
    Partial,
}

/// What a takeover is chosen from.
pub(super) struct Situation<'a> {
    /// The node that is asked to take over.
    pub(super) own: u64,
    /// Where all nodes are.
    pub(super) places: &'a [Voter],
    /// The voters of each group. Empty if the nodes are fenced: no majority of them can go on by itself.
    pub(super) electorates: &'a [Electorate],
    /// The nodes of this history that answer, `own` included.
    pub(super) answering: &'a BTreeMap<u64, Condition>,
    /// The nodes that the operator gives up.
    pub(super) without: &'a BTreeSet<u64>,
}

/// Why there is no takeover at this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NoTakeover {
    /// These voters answer, and need none.
    Majority(BTreeSet<u64>),
    /// This voter of the remote site does not answer, and the operator has not given it up.
    Silent(u64),
    /// This node's logs are not intact, and those of these nodes are.
    AskAnother(BTreeSet<u64>),
    /// This node holds no whole log, and no other one that answers does.
    NoCopy,
}

/// The nodes that go on, and the voters that are missed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) survivors: BTreeSet<u64>,
    pub(super) left_out: BTreeSet<u64>,
}

impl Situation<'_> {
    fn site_of(&self, node: u64) -> Option<&str> {
        self.places.iter().find(|place| place.node_id == node).map(|place| place.site.as_str())
    }

    /// Chooses the survivors. The voters of a site without a majority of its own may take over from a city that answers: they ask for that plan
    /// in every drill.
    pub(super) fn select(&self) -> Result<Selection, NoTakeover> {
        let voters: BTreeSet<u64> = self.electorates.iter().flat_map(Electorate::everybody).collect();
        let beside = |node: u64| -> BTreeSet<u64> {
            voters.iter().copied().filter(|voter| self.site_of(*voter) == self.site_of(node)).collect()
        };
        let intact = self.answering.iter().filter(|(_, condition)| **condition == Condition::Intact);
        let intact: BTreeSet<u64> =
            intact.map(|(node, _)| *node).filter(|node| !self.without.contains(node)).collect();
        let has_majority = !self.electorates.is_empty()
            && self.electorates.iter().all(|voters| voters.majority(|node| intact.contains(&node)));
        let site = beside(self.own);
        let is_remote = site.contains(&self.own) && site.len() * 2 <= voters.len();
        let mut survivors = if is_remote { &site - self.without } else { [self.own].into() };
        if let Some(silent) = survivors.iter().find(|node| !self.answering.contains_key(node)) {
            return Err(NoTakeover::Silent(*silent));
        }
        let are_partial = |nodes: &BTreeSet<u64>| {
            nodes.iter().all(|node| self.answering.get(node) == Some(&Condition::Partial))
        };
        if has_majority && (!is_remote || are_partial(&survivors)) {
            return Err(NoTakeover::Majority(&intact & &voters));
        }
        if !has_majority {
            if survivors.is_disjoint(&intact) && !intact.is_empty() {
                return Err(NoTakeover::AskAnother(intact));
            }
            survivors.extend(intact);
        }
        if are_partial(&survivors) {
            return Err(NoTakeover::NoCopy);
        }
        let has_site = survivors.intersection(&voters).any(|voter| beside(*voter).is_subset(&survivors));
        let missing = &voters - &survivors;
        let neighbours: BTreeSet<u64> = survivors.iter().flat_map(|node| &beside(*node) & &missing).collect();
        let left_out = match has_site {
            true => BTreeSet::new(),
            false if neighbours.is_empty() => missing,
            false => neighbours,
        };
        Ok(Selection { survivors, left_out })
    }
}

#[cfg(test)]
mod tests {
    use super::Condition::{Damaged, Intact, Partial};
    use super::*;

    /// a1, a2, b1 and b2 in the east, c1 and c2 in the west.
    fn places() -> Vec<Voter> {
        let place = |(id, zone)| Voter::new(id, zone, if zone == "c" { "west" } else { "east" });
        (1..).zip(["a", "a", "b", "b", "c", "c"]).map(place).collect()
    }

    fn select(
        own: u64,
        voters: &[u64],
        answering: &BTreeMap<u64, Condition>,
        without: &[u64],
    ) -> Result<Selection, NoTakeover> {
        let electorates =
            if voters.is_empty() { Vec::new() } else { vec![Electorate::first(voters.iter().copied())] };
        let without = without.iter().copied().collect();
        Situation { own, places: &places(), electorates: &electorates, answering, without: &without }.select()
    }

    #[test]
    fn a_takeover_rests_on_the_nodes_that_answer() {
        let set = |nodes: &[u64]| nodes.iter().copied().collect::<BTreeSet<u64>>();
        let go_on = |survivors: &[u64], left_out: &[u64]| {
            Ok(Selection { survivors: set(survivors), left_out: set(left_out) })
        };
        let (five, six): (&[u64], &[u64]) = (&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5, 6]);
        type Row<'r> = (&'r str, u64, &'r [u64], &'r [u64], &'r [u64], Result<Selection, NoTakeover>);
        // what, the node that is asked, the voters, who answers, who is given up
        let rows: [Row<'_>; 11] = [
            ("the city is lost", 5, five, &[5], &[], go_on(&[5], &[])),
            ("a drill", 5, five, five, &[], go_on(&[5], &[])),
            ("the city needs none", 3, five, &[2, 3, 4], &[], Err(NoTakeover::Majority(set(&[2, 3, 4])))),
            ("one zone of the city is left", 3, five, &[3, 4], &[], go_on(&[3, 4], &[1, 2])),
            ("b2 and c1 are left", 5, five, &[4, 5], &[], go_on(&[4, 5], &[])),
            ("b2 is given up", 5, five, &[4, 5], &[4], go_on(&[5], &[])),
            ("c2 is silent", 5, six, &[5], &[], Err(NoTakeover::Silent(6))),
            ("c2 is given up", 5, six, &[5], &[6], go_on(&[5], &[6])),
            ("only learners are left", 1, &[5], &[1, 2, 3, 4], &[], go_on(&[1, 2, 3, 4], &[5])),
            ("the only voter needs none", 1, &[5], five, &[], Err(NoTakeover::Majority(set(&[5])))),
            ("only fenced nodes are left", 1, &[], &[1, 2, 3, 4], &[], go_on(&[1, 2, 3, 4], &[])),
        ];
        for (what, own, voters, answering, without, expected) in rows {
            let answering = answering.iter().map(|node| (*node, Intact)).collect();
            assert_eq!(select(own, voters, &answering, without), expected, "{what}");
        }
    }

    /// Follows the refusals' advice as an operator does.
    fn follow_advice(
        mut own: u64,
        voters: &[u64],
        answering: &BTreeMap<u64, Condition>,
    ) -> Result<Selection, NoTakeover> {
        let mut without = Vec::new();
        for _ in 0..4 {
            match select(own, voters, answering, &without) {
                Err(NoTakeover::Silent(node)) => without.push(node),
                Err(NoTakeover::AskAnother(nodes)) => own = *nodes.first().expect("a node"),
                decided => return decided,
            }
        }
        panic!("the advice goes in a circle: {voters:?}, {answering:?}");
    }

    /// Every set of nodes in every condition, as voters, learners and fenced nodes, asked at each of them.
    #[test]
    fn wherever_an_intact_copy_answers_there_is_a_way_on() {
        let memberships: [&[u64]; 7] =
            [&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5, 6], &[5], &[5, 6], &[1, 3, 5], &[1, 2, 3, 4], &[]];
        for (voters, code) in
            memberships.into_iter().flat_map(|voters| (0..1_usize << 12).map(move |code| (voters, code)))
        {
            let condition =
                |node: u64| [None, Some(Intact), Some(Damaged), Some(Partial)][code >> (2 * (node - 1)) & 3];
            let answering: BTreeMap<u64, Condition> =
                (1..=6).filter_map(|node| Some((node, condition(node)?))).collect();
            let intact: BTreeSet<u64> = (1..=6).filter(|node| condition(*node) == Some(Intact)).collect();
            let has_majority =
                voters.iter().filter(|voter| intact.contains(voter)).count() * 2 > voters.len();
            for own in answering.keys() {
                let case = || format!("asked {own}, voters {voters:?}, {answering:?}");
                match follow_advice(*own, voters, &answering) {
                    Err(NoTakeover::Majority(_)) => assert!(has_majority, "{}", case()),
                    Err(_) => assert!(intact.is_empty(), "{}", case()),
                    Ok(Selection { survivors, left_out }) => {
                        assert!(has_majority || intact.is_subset(&survivors), "{}", case());
                        assert!(survivors.iter().all(|node| answering.contains_key(node)), "{}", case());
                        let is_whole = |site: &[u64]| {
                            let mut there = voters.iter().filter(|voter| site.contains(voter)).peekable();
                            there.peek().is_some() && there.all(|voter| survivors.contains(voter))
                        };
                        let holds_geo = is_whole(&[1, 2, 3, 4]) || is_whole(&[5, 6]);
                        assert_eq!(left_out.is_empty(), holds_geo || voters.is_empty(), "{}", case());
                    }
                }
            }
        }
    }
}
