//! Decides whether the replicas of a group hold the same entries, and which replica has to stop if they do not.
//!
//! Every replica asks the others what they held after they had applied some entry, and judges only itself. No node tells another
//! one to stop: if two halves each took themselves for the majority, both would be stopped.
//!
//! | the voters that hold what this replica holds | those that hold something else | this replica |
//! |---|---|---|
//! | | none is known | [`Agreement::Whole`]: continues |
//! | a majority | | [`Agreement::Others`]: continues, and names the others |
//! | fewer | a majority with equal content | [`Agreement::Outvoted`]: stops |
//! | fewer | fewer, or with different contents | [`Agreement::Disputed`]: reports it, and serves nothing |
//!
//! A voter that does not answer is counted according to the voters that have heard it. A voter that two sides claim counts for
//! neither: its id may run twice, once in each half. Such a twin stops when it stands alone against a majority that includes the
//! other process with its id.
//!
//! Invariants: a replica that has not been compared counts for nothing; of two replicas that differ, at most one gets
//! [`Agreement::Others`].

use std::collections::{BTreeMap, BTreeSet};

use super::Electorate;

/// What a replica held after it had applied an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held {
    /// The entry's index.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
    /// The tally after that entry. None: it is too old.
    pub tally: Option<u64>,
}

impl Held {
    /// Whether two replicas held the same. None: it cannot be determined.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> Option<bool> {
        if self.index != other.index {
            return None;
        }
        if self.term != other.term {
            return Some(false);
        }
        Some(self.tally? == other.tally?)
    }
}

/// Another replica's answer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answered {
    /// Whether it holds the same as the asking replica. None: they could not be compared.
    pub is_same: Option<bool>,
    /// The voters that hold the same as it does, according to its own comparisons.
    pub agree: BTreeSet<u64>,
}

/// The result of the comparison; see the module's description. The sets contain the nodes that hold something else than this
/// replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Agreement {
    /// No node is known to hold something else.
    #[default]
    Whole,
    /// A majority holds the same as this replica; these nodes do not.
    Others(BTreeSet<u64>),
    /// A majority, which includes these nodes, holds something else.
    Outvoted(BTreeSet<u64>),
    /// These nodes hold something else, and no majority holds the same.
    Disputed(BTreeSet<u64>),
}

/// Judges the replica `own` by the others' answers.
#[must_use]
pub fn agreement(own: u64, voters: &Electorate, answers: &BTreeMap<u64, Answered>) -> Agreement {
    let those = |same: bool| {
        answers.iter().filter(move |(_, answer)| answer.is_same == Some(same)).map(|(node, _)| *node)
    };
    let others: BTreeSet<u64> = those(false).collect();
    if others.is_empty() {
        return Agreement::Whole;
    }
    let claimed_by = |node: u64| -> BTreeSet<u64> {
        let heard = answers.get(&node).into_iter().flat_map(|answer| answer.agree.iter().copied());
        heard.chain([node]).collect()
    };
    // A direct comparison with a node is worth more than what others have heard of it.
    let ours = those(true).flat_map(claimed_by).filter(|node| !others.contains(node));
    let ours: BTreeSet<u64> = ours.chain([own]).collect();
    let theirs: Vec<BTreeSet<u64>> = others.iter().map(|node| claimed_by(*node)).collect();
    let is_theirs = |node: u64| node != own && theirs.iter().any(|side| side.contains(&node));
    if voters.majority(|node| ours.contains(&node) && !is_theirs(node)) {
        return Agreement::Others(others);
    }
    // The majority may include another process with this node's id. If this process is alone against it, its own claim to the id
    // does not count.
    let is_alone = ours.len() == 1;
    let majority = theirs
        .into_iter()
        .find(|side| voters.majority(|node| side.contains(&node) && (is_alone || !ours.contains(&node))));
    let Some(mut majority) = majority else { return Agreement::Disputed(others) };
    majority.remove(&own);
    Agreement::Outvoted(majority)
}

/// The voters that hold the same as the replica `own`. This is its answer to other replicas.
#[must_use]
pub fn who_agrees(own: u64, answers: &BTreeMap<u64, Answered>) -> BTreeSet<u64> {
    let same = answers.iter().filter(|(_, answer)| answer.is_same == Some(true)).map(|(node, _)| *node);
    same.chain([own]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(nodes: &[u64]) -> BTreeSet<u64> {
        nodes.iter().copied().collect()
    }

    /// The answer of each node: (node, whether it holds the same, which nodes agree with it).
    fn judged(own: u64, said: &[(u64, Option<bool>, &[u64])]) -> Agreement {
        let answers = said
            .iter()
            .map(|(node, is_same, agree)| (*node, Answered { is_same: *is_same, agree: set(agree) }));
        agreement(own, &Electorate::first(1..=5), &answers.collect())
    }

    #[test]
    fn who_differs_from_a_majority_stops_and_nobody_else() {
        let (same, other, unknown) = (Some(true), Some(false), None);
        let most: &[u64] = &[1, 2, 3, 4];
        type Row<'a> = (&'a str, u64, &'a [(u64, Option<bool>, &'a [u64])], Agreement);
        let rows: [Row<'_>; 14] = [
            ("nobody answers", 1, &[], Agreement::Whole),
            ("all hold the same", 1, &[(2, same, most), (3, same, most)], Agreement::Whole),
            (
                "who cannot be compared is not accused",
                1,
                &[(2, unknown, &[2]), (3, same, &[3])],
                Agreement::Whole,
            ),
            (
                "one of five differs, seen by another",
                1,
                &[(2, same, most), (3, same, most), (4, same, most), (5, other, &[5])],
                Agreement::Others(set(&[5])),
            ),
            (
                "and by itself",
                5,
                &[(1, other, most), (2, other, most), (3, other, most), (4, other, most)],
                Agreement::Outvoted(set(most)),
            ),
            (
                "three against two, one of the three out of reach of this one, but not of the others",
                1,
                &[(2, same, &[1, 2, 3]), (4, other, &[4, 5]), (5, other, &[4, 5])],
                Agreement::Others(set(&[4, 5])),
            ),
            (
                "the same, seen by one of the two",
                4,
                &[(1, other, &[1, 2, 3]), (2, other, &[1, 2, 3]), (5, same, &[4, 5])],
                Agreement::Outvoted(set(&[1, 2, 3])),
            ),
            (
                "node 3 runs twice, once for each side",
                4,
                &[
                    (1, other, &[1, 2, 3]),
                    (2, other, &[1, 2, 3]),
                    (3, same, &[3, 4, 5]),
                    (5, same, &[3, 4, 5]),
                ],
                Agreement::Disputed(set(&[1, 2])),
            ),
            (
                "node 3 runs twice, and this is the one that is left alone",
                3,
                &[(4, other, &[3, 4, 5]), (5, other, &[3, 4, 5])],
                Agreement::Outvoted(set(&[4, 5])),
            ),
            (
                "two against two",
                1,
                &[(2, same, &[1, 2]), (4, other, &[4, 5]), (5, other, &[4, 5])],
                Agreement::Disputed(set(&[4, 5])),
            ),
            (
                "one against one while three are away: nobody guesses",
                1,
                &[(2, other, &[2])],
                Agreement::Disputed(set(&[2])),
            ),
            (
                "all differ from each other",
                1,
                &[(2, other, &[2]), (3, other, &[3]), (4, other, &[4]), (5, other, &[5])],
                Agreement::Disputed(set(&[2, 3, 4, 5])),
            ),
            (
                "what another one heard of this one before it differed is old",
                5,
                &[(1, other, &[1, 2, 3, 4, 5]), (2, other, &[1, 2, 3, 4, 5])],
                Agreement::Outvoted(set(most)),
            ),
            (
                "a replica without a vote judges itself, too",
                6,
                &[(1, other, &[1, 2, 3]), (2, other, &[1, 2, 3]), (3, other, &[1, 2, 3])],
                Agreement::Outvoted(set(&[1, 2, 3])),
            ),
        ];
        for (what, own, said, expected) in rows {
            assert_eq!(judged(own, said), expected, "{what}");
        }
    }

    /// Checks all combinations of what five nodes hold and which nodes hear each other: two that differ never both continue, and no
    /// node stops for a minority.
    #[test]
    fn at_most_one_state_is_taken_for_the_majoritys() {
        for states in 0..3_u32.pow(5) {
            let state = |node: u64| states / 3_u32.pow(u32::try_from(node - 1).unwrap()) % 3;
            for away in 0..=5 {
                let hears = |node: u64, other: u64| node != other && other != away && node != away;
                let round = |node: u64, agree: &dyn Fn(u64) -> BTreeSet<u64>| -> BTreeMap<u64, Answered> {
                    let heard = (1..=5).filter(|other| hears(node, *other));
                    heard
                        .map(|other| {
                            let is_same = Some(state(node) == state(other));
                            (other, Answered { is_same, agree: agree(other) })
                        })
                        .collect()
                };
                let first = |node| who_agrees(node, &round(node, &|_| BTreeSet::new()));
                for node in (1..=5).filter(|node| *node != away) {
                    let count = |of: u32| (1..=5).filter(|node| *node != away && state(*node) == of).count();
                    let is_whole = count(state(node)) == if away == 0 { 5 } else { 4 };
                    let majority = (0..3).find(|state| count(*state) >= 3);
                    let found = agreement(node, &Electorate::first(1..=5), &round(node, &first));
                    let fits = match &found {
                        Agreement::Whole => is_whole,
                        Agreement::Others(_) => majority == Some(state(node)) && !is_whole,
                        Agreement::Outvoted(_) => majority.is_some_and(|majority| majority != state(node)),
                        Agreement::Disputed(_) => majority.is_none(),
                    };
                    assert!(fits, "states {states}, {away} away, {node}: {found:?}");
                }
            }
        }
    }

    #[test]
    fn only_the_same_entry_is_compared() {
        let held = |index, term, tally| Held { index, term, tally };
        assert_eq!(held(7, 2, Some(5)).is_same(&held(7, 2, Some(5))), Some(true));
        assert_eq!(held(7, 2, Some(5)).is_same(&held(7, 2, Some(6))), Some(false));
        assert_eq!(held(7, 2, Some(5)).is_same(&held(8, 2, Some(5))), None);
        assert_eq!(held(7, 2, None).is_same(&held(7, 2, Some(5))), None);
        assert_eq!(held(7, 2, None).is_same(&held(7, 3, Some(5))), Some(false), "another leader's entry");
    }
}
