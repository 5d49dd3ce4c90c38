//! Finds where two histories of a journal part, by their chain hashes. Pure.
//!
//! Histories part only between proposals, and a chain hash stands for all entries before it.

use tercet_proto::canonical::Hash;

/// A journal's chain hash after an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) seq: u64,
    pub(super) chain_hash: Hash,
}

/// The number of entries, at most `last`, that both histories begin with. `link_before` gives one history's last end of a proposal at or
/// before a seq, and `is_shared` tells whether the other passes through it. The search begins at the end, where forks usually are.
pub(super) fn common_entries<E>(
    last: u64,
    link_before: impl Fn(u64) -> Result<Link, E>,
    is_shared: impl Fn(Link) -> Result<bool, E>,
) -> Result<u64, E> {
    // The links from `low` through `high` are undecided.
    let (mut common, mut low, mut high, mut step) = (0, 1, last, 0u64);
    while low <= high {
        let seq = high.saturating_sub(step).max(low.midpoint(high));
        let link = link_before(seq)?;
        if link.seq <= common || is_shared(link)? {
            (common, low) = (link.seq, seq + 1);
        } else {
            high = link.seq - 1;
        }
        step = step.saturating_mul(2).max(1);
    }
    Ok(common)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn every_fork_is_found_with_few_requests() {
        for proposal in [1, 3, 100] {
            for fork in (0..=300).filter(|seq| seq % proposal == 0) {
                let requests = Cell::new(0);
                let link_before = |seq| Ok::<_, ()>(Link { seq: seq - seq % proposal, chain_hash: [0; 32] });
                let is_shared = |link: Link| {
                    requests.set(requests.get() + 1);
                    Ok(link.seq <= fork)
                };
                assert_eq!(common_entries(300, link_before, is_shared), Ok(fork));
                assert!(requests.get() <= if fork == 300 { 1 } else { 20 }, "{proposal}, {fork}");
            }
        }
    }
}
