//! Continues a recomputation behind entries that lie in a hole of the log.
//!
//! Invariant: one chain hash for each gap is taken on trust, and all other hashes are recomputed.

use std::ops::RangeInclusive;

use tercet_proto::canonical::Hash;

use super::Recomputed;
use crate::common::output::counted;

/// The number of entries in these gaps, and their ranges.
pub(crate) fn name_gaps(gaps: &[RangeInclusive<u64>]) -> String {
    let count = gaps.iter().map(|gap| gap.end() - gap.start() + 1).sum();
    let ranges: Vec<_> = gaps.iter().map(|gap| format!("{} to {}", gap.start(), gap.end())).collect();
    format!("{} (seq {})", counted(count, "entry", "entries"), ranges.join(", "))
}

impl Recomputed {
    /// Passes the lost entries through `seq`. Without the chain hash there, that of the next entry is taken as it is stated.
    pub(crate) fn skip_to(&mut self, seq: u64, chain_hash: Option<Hash>) {
        let adjacent = self.gaps.pop_if(|gap| *gap.end() == self.seq);
        self.gaps.push(adjacent.map_or(self.seq + 1, |gap| *gap.start())..=seq);
        self.seq = seq;
        self.is_in_gap = chain_hash.is_none();
        self.chain_hash = chain_hash.unwrap_or_default();
    }

    /// The entries that were passed, in order.
    pub(crate) fn gaps(&self) -> &[RangeInclusive<u64>] {
        &self.gaps
    }

    /// Whether [`Self::chain_hash`] is unknown.
    pub(crate) const fn is_in_gap(&self) -> bool {
        self.is_in_gap
    }
}
