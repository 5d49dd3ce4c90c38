//! Decides which voters can be elected when some links between them are dead.
//!
//! A voter is elected by those that it reaches and whose logs are no longer than its own. It is not known in advance whose log will be
//! the longest. So a voter that reaches a majority is not enough: if the others of that majority do not reach each other, and one of
//! them has the longest log, nobody can be elected. An election is certain only if there is a set of voters each of which reaches a
//! majority within the set. Whichever of them has the longest log can win.
//!
//! Invariant: with all links working, an election is certain exactly if the remaining voters are enough.

use std::collections::BTreeSet;

/// The voters among `left` that may be elected, each with the voters that it reaches, itself included. Empty if the election is not
/// certain. `is_enough` says whether a leader can work with a set of voters.
#[must_use]
pub fn electable(
    left: &BTreeSet<u64>,
    reaches: impl Fn(u64, u64) -> bool,
    is_enough: impl Fn(&BTreeSet<u64>) -> bool,
) -> Vec<(u64, BTreeSet<u64>)> {
    let reached_by = |node: u64, among: &BTreeSet<u64>| -> BTreeSet<u64> {
        let is_reached = |other: &u64| *other == node || reaches(node, *other);
        among.iter().copied().filter(is_reached).collect()
    };
    let mut core = left.clone();
    while let Some(weak) = core.iter().copied().find(|node| !is_enough(&reached_by(*node, &core))) {
        core.remove(&weak);
    }
    if core.is_empty() {
        return Vec::new();
    }
    left.iter()
        .map(|node| (*node, reached_by(*node, left)))
        .filter(|(_, reached)| is_enough(reached))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders(nodes: &[u64]) -> Vec<Vec<u64>> {
        let beginning_with = |first: &u64| {
            let rest: Vec<u64> = nodes.iter().copied().filter(|node| node != first).collect();
            orders(&rest).into_iter().map(|order| [vec![*first], order].concat()).collect::<Vec<_>>()
        };
        if nodes.is_empty() { vec![Vec::new()] } else { nodes.iter().flat_map(beginning_with).collect() }
    }

    /// The oracle holds the election for every order of the logs' lengths, with every set of dead links between up to five voters.
    #[test]
    fn an_election_is_certain_exactly_if_some_voter_wins_whatever_the_logs_are() {
        let pairs: Vec<(u64, u64)> = (1..=5).flat_map(|a| (1..a).map(move |b| (a, b))).collect();
        for count in 2..=5 {
            let left: Vec<u64> = (1..=count).collect();
            let longest_first = orders(&left);
            for dead in 0_u32..1 << pairs.len() {
                let reaches = |a: u64, b: u64| {
                    pairs
                        .iter()
                        .position(|pair| *pair == (a.max(b), a.min(b)))
                        .is_some_and(|at| dead >> at & 1 == 0)
                };
                let has_winner = |order: &Vec<u64>| {
                    let votes = |at: usize| {
                        1 + order[at + 1..].iter().filter(|other| reaches(order[at], **other)).count()
                    };
                    (0..order.len()).any(|at| votes(at) >= 3)
                };
                let found = electable(&left.iter().copied().collect(), reaches, |voters| voters.len() >= 3);
                assert_eq!(
                    !found.is_empty(),
                    longest_first.iter().all(has_winner),
                    "{count} voters, {dead:b}"
                );
            }
        }
    }
}
