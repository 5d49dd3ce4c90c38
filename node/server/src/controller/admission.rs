//! Decides whether a node with an empty log may take part: its id must not belong to another data directory. Pure: no clock, no
//! I/O.
//!
//! The registry of node ids is replicated in group 0. So it is enough to hear voters of group 0 that include a member of every
//! majority that may have registered the id. This must hold even if this node was itself part of that majority and has lost its
//! memory of it. The answers also name the current voters: `role` in the topology only describes how the cluster began. One of the
//! voters heard has the registration in its log, but may not have applied it yet. So some node must have applied as much as any of
//! them held when they were heard together.
//!
//! If no answering node knows the cluster's id, none of them has heard of any registration, and the cluster is being formed. That
//! takes an answer from each of the first voters, because a missing one may know of a cluster.

use std::collections::BTreeMap;

use tercet_proto::v1;

use crate::placement::Electorate;
use crate::raft::electorate;

/// The answer of another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Said {
    /// Whether it has applied the forming of the cluster.
    pub knows_cluster: bool,
    /// The incarnation to which it knows the asker's id to be bound. 0: none.
    pub registered: u64,
    /// The voters of group 0 that it knows.
    pub members: Electorate,
    /// The index through which it has applied group 0.
    pub applied: u64,
    /// The last index of its log of group 0.
    pub last: u64,
}

impl From<&v1::HelloResponse> for Said {
    fn from(answer: &v1::HelloResponse) -> Self {
        Self {
            knows_cluster: answer.header.as_ref().is_some_and(|header| !header.cluster_id.is_empty()),
            registered: answer.registered_incarnation,
            members: electorate::from_wire(answer.members.as_ref()),
            applied: answer.applied_index,
            last: answer.last_index,
        }
    }
}

impl Said {
    /// The answer as it counts for a node whose log a restore has ended at `end`. Such nodes know the cluster's id from the start, so
    /// only one that holds more shows that the cluster has run.
    pub(super) fn after_restore(self, end: Option<u64>) -> Self {
        Self { knows_cluster: end.map_or(self.knows_cluster, |end| self.last > end), ..self }
    }
}

/// The decision about the asking node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    /// Its id is free, or bound to its own directory.
    Granted,
    /// Too few nodes have answered.
    NotYet,
    /// Its id is bound to another directory.
    Wiped {
        /// That directory's number.
        registered: u64,
    },
}

/// Decides as the module's description says. `first` are the voters that the cluster begins with. `goal` is kept between the calls:
/// the index that some node must have applied, once enough nodes have been heard.
pub(super) fn may_take_part(
    own: u64,
    incarnation: u64,
    first: &Electorate,
    said: &BTreeMap<u64, Said>,
    goal: &mut Option<u64>,
) -> Admission {
    if let Some(registered) = registered_by(said.values()).filter(|known| *known != incarnation) {
        return Admission::Wiped { registered };
    }
    let members = said.values().map(|said| said.members.clone()).fold(first.clone(), Electorate::newest);
    let is_heard = |node| said.contains_key(&node);
    if said.values().all(|said| !said.knows_cluster) {
        // A missing node may know of a cluster: a node whose volume is not mounted looks like a new one.
        let enough = members.everybody().into_iter().all(|node| node == own || is_heard(node));
        return if enough { Admission::Granted } else { Admission::NotYet };
    }
    if goal.is_none() && members.meets_every_majority_without(own, is_heard) {
        *goal = said.values().map(|said| said.last).max();
    }
    let is_known = goal.is_some_and(|goal| said.values().any(|said| said.applied >= goal));
    if is_known { Admission::Granted } else { Admission::NotYet }
}

/// The directory that the id is bound to, according to the node that has applied most. None: the id is free. A node that is behind
/// may not know yet that the id was unbound from a lost directory.
pub(super) fn registered_by<'s>(said: impl Iterator<Item = &'s Said>) -> Option<u64> {
    said.max_by_key(|said| said.applied).map(|said| said.registered).filter(|known| *known != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN_INCARNATION: u64 = 77;

    fn formed(halves: &[&[u64]]) -> Electorate {
        let halves = halves.iter().map(|half| half.iter().copied().collect()).collect();
        Electorate { at: (2, 9), halves }
    }

    fn says(registered: u64, members: &Electorate) -> Said {
        Said { knows_cluster: members.at.1 > 1, registered, members: members.clone(), applied: 9, last: 9 }
    }

    #[test]
    fn who_is_behind_does_not_know_that_an_id_was_loosed() {
        let said = |applied, registered| Said { applied, ..says(registered, &formed(&[&[1, 2, 4]])) };
        let of = |said: &[Said]| registered_by(said.iter());
        assert_eq!(of(&[said(7, 5), said(9, 0), said(8, 5)]), None);
        assert_eq!(of(&[said(7, 5), said(9, 6)]), Some(6), "and given away again");
        assert_eq!(of(&[]), None);
    }

    #[test]
    fn restored_nodes_wait_for_every_voter_until_their_cluster_has_run() {
        let five = formed(&[&[1, 2, 3, 4, 5]]);
        let judged = |ends: &[u64]| {
            let said =
                |last: &u64| Said { applied: *last, last: *last, ..says(0, &five) }.after_restore(Some(10));
            may_take_part(5, OWN_INCARNATION, &five, &(1..).zip(ends.iter().map(said)).collect(), &mut None)
        };
        assert_eq!(judged(&[10, 10, 10]), Admission::NotYet, "the missing one may hold entries");
        assert_eq!(judged(&[10, 10, 10, 10]), Admission::Granted);
        assert_eq!(judged(&[10, 12, 12]), Admission::Granted);
    }

    #[test]
    fn those_who_must_know_are_heard_first() {
        let (nobody, first) = (Electorate::default(), Electorate::first(1..=5));
        let (as_begun, moved) = (formed(&[&[1, 2, 3, 4, 5]]), formed(&[&[1, 2, 6, 7, 8]]));
        let forming = Electorate { at: (0, 0), ..first.clone() };
        let joint = formed(&[&[1, 2, 3], &[1, 2, 3, 6]]);
        let wiped = Admission::Wiped { registered: 5 };
        let (yes, wait) = (Admission::Granted, Admission::NotYet);
        type Row<'r> = (&'r str, u64, &'r [u64], &'r Electorate, u64, Admission);
        let rows: [Row<'_>; 12] = [
            ("a new cluster is formed by all", 3, &[1, 2, 4, 5], &nobody, 0, yes),
            ("who is missing may know of an old one", 3, &[1, 2, 4], &nobody, 0, wait),
            ("it is being formed, and nothing is committed", 3, &[1, 2, 4, 5], &forming, 0, yes),
            (
                "a formed cluster: two others may not know what 3 and two more once did",
                3,
                &[1, 2],
                &as_begun,
                0,
                wait,
            ),
            ("three others must", 3, &[1, 2, 4], &as_begun, 0, yes),
            ("its own directory", 3, &[1, 2, 4], &as_begun, OWN_INCARNATION, yes),
            ("another directory", 3, &[1], &as_begun, 5, wiped),
            ("most first voters have left since: they are no majority", 3, &[1, 2, 4, 5], &moved, 0, wait),
            ("those who vote now", 3, &[1, 2, 6], &moved, 0, yes),
            ("a voter of now needs three others, too", 6, &[1, 2, 3, 4, 5], &moved, 0, wait),
            ("members change: the new half counts", 6, &[1, 2], &joint, 0, yes),
            ("members change: and so does the old one", 6, &[1, 9], &joint, 0, wait),
        ];
        for (what, own, heard, members, registered, expected) in rows {
            let said = heard.iter().map(|node| (*node, says(registered, members))).collect();
            assert_eq!(may_take_part(own, OWN_INCARNATION, &first, &said, &mut None), expected, "{what}");
        }
    }

    #[test]
    fn what_is_in_a_log_is_waited_for_until_somebody_has_applied_it() {
        let as_begun = formed(&[&[1, 2, 3, 4, 5]]);
        let mut goal = None;
        let mut ask = |heard: &[(u64, u64, u64, u64)]| {
            let said = heard.iter().map(|&(node, applied, last, registered)| {
                (node, Said { applied, last, ..says(registered, &as_begun) })
            });
            may_take_part(3, OWN_INCARNATION, &Electorate::first(1..=5), &said.collect(), &mut goal)
        };
        assert_eq!(ask(&[(1, 9, 9, 0), (2, 9, 9, 0)]), Admission::NotYet, "too few, whatever they know");
        assert_eq!(ask(&[(1, 9, 9, 0), (2, 9, 12, 0), (4, 8, 10, 0)]), Admission::NotYet, "12 may be ours");
        assert_eq!(ask(&[(1, 11, 15, 0)]), Admission::NotYet);
        assert_eq!(ask(&[(1, 13, 19, 5)]), Admission::Wiped { registered: 5 });
        assert_eq!(ask(&[(1, 12, 19, 0)]), Admission::Granted, "what came later cannot be of the lost one");
    }
}
