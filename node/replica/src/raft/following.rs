//! Tells whether a quorum has followed this leader since some moment. Pure.
//!
//! openraft's own confirmation is not enough for a read. It credits an answer to every request that ends at the same entry, also to a
//! later one that only carries a commit (`drain_acked`). So answers that have waited in the sockets of a paused leader count as new.
//!
//! Invariant: an answer counts only with the term and the sending time of its own request.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

/// For each node, the term and sending time of the newest request that it has accepted as its leader's.
#[derive(Debug, Default)]
pub(super) struct Following(BTreeMap<u64, (u64, Instant)>);

impl Following {
    pub(super) fn note(&mut self, node: u64, request: (u64, Instant)) {
        let newest = self.0.entry(node).or_insert(request);
        *newest = request.max(*newest);
    }

    /// Whether a majority in each half of a membership has accepted a request of `term` that was not sent before `since`.
    pub(super) fn is_quorum(
        &self,
        leader: u64,
        halves: &[BTreeSet<u64>],
        (term, since): (u64, Instant),
    ) -> bool {
        let follows = |node: &&u64| {
            **node == leader || self.0.get(node).is_some_and(|(of, sent)| *of == term && *sent >= since)
        };
        halves.iter().all(|voters| 2 * voters.iter().filter(follows).count() > voters.len())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_new_requests_of_the_term_make_a_quorum_in_each_half() {
        let (old, mut following) = (Instant::now(), Following::default());
        let new = old + Duration::from_nanos(1);
        for (node, request) in [(2, (7, new)), (2, (7, old)), (3, (7, old)), (4, (6, new)), (5, (8, new))] {
            following.note(node, request);
        }
        let cases: [(&[&[u64]], bool); 6] = [
            (&[&[1]], true),
            (&[&[1, 2, 3]], true),
            (&[&[1, 2, 3, 6]], false),
            (&[&[1, 2, 3, 4, 5]], false),
            (&[&[1, 2, 3], &[1, 2, 4]], true),
            (&[&[1, 2, 3], &[2, 3, 4]], false),
        ];
        for (halves, expected) in cases {
            let sets: Vec<_> = halves.iter().map(|half| half.iter().copied().collect()).collect();
            assert_eq!(following.is_quorum(1, &sets, (7, new)), expected, "{halves:?}");
        }
    }
}
