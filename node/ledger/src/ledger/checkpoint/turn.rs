//! Decides when a replica writes a checkpoint: each at its own turn, so that a quorum is seldom busy with it.
//!
//! A checkpoint takes tenths of a second of a core. Replicas apply the same entries, so if all counted alike, all would write it
//! at the same moment, and appends would wait for them. Therefore the number of all entries decides, and a replica's node id shifts
//! its turn.
//!
//! Invariants: turns depend on the ledger's size and the node id only, so they stay apart over restarts; a checkpoint that is due
//! holds at least half a step of entries and at most one and a half.

/// The number of entries between two checkpoints. They are kept in memory until then, and applied again after a crash.
const STEP: u64 = 50_000;

/// A replica's share of a step, in 2^-32, by which its turn comes earlier.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CheckpointTurn(u32);

impl CheckpointTurn {
    /// The turn of a node. Multiples of the golden ratio lie far apart for any few successive ids (Knuth, The Art of Computer
    /// Programming, volume 3, 6.4).
    #[must_use]
    pub const fn of_node(node_id: u64) -> Self {
        #[expect(clippy::cast_possible_truncation, reason = "the fraction is what counts")]
        Self((node_id as u32).wrapping_mul(0x9E37_79B9))
    }

    /// Whether a checkpoint is due in a ledger with `entries` entries, `waiting` of which are in no checkpoint yet.
    pub(crate) fn is_due(self, entries: u64, waiting: u64) -> bool {
        let shift = (STEP * u64::from(self.0)) >> u32::BITS;
        // Both are counted from this replica's last turn. A turn soon after a checkpoint is left out.
        let since = (entries + shift) % STEP;
        waiting.saturating_sub(since) >= STEP / 2
    }

    /// Whether a checkpoint is due after so many bytes of proposals, because a start would apply them again: between three quarters of `limit`
    /// and all of it.
    pub(crate) fn is_due_by_bytes(self, bytes: u64, limit: u64) -> bool {
        let earlier = (u128::from(limit / 4) * u128::from(self.0)) >> u32::BITS;
        bytes > 0 && u128::from(bytes) + earlier >= u128::from(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of the ledger at which a node writes checkpoints, until `end`. It has written one at `begin`.
    fn checkpoints(node_id: u64, begin: u64, end: u64) -> Vec<u64> {
        let (turn, mut last) = (CheckpointTurn::of_node(node_id), begin);
        let due = |entries: &u64| {
            let is_due = turn.is_due(*entries, entries - last);
            if is_due {
                last = *entries;
            }
            is_due
        };
        (begin..end).step_by(100).filter(due).collect()
    }

    #[test]
    fn replicas_write_checkpoints_at_different_times() {
        let end = 2_000_000;
        let mut all: Vec<u64> = (1..=5).flat_map(|node| checkpoints(node, 0, end)).collect();
        all.sort_unstable();
        assert!(all.len() as u64 >= 5 * (end / STEP - 1));
        assert!(all.windows(2).all(|pair| pair[1] - pair[0] >= STEP / 8), "{all:?}");
    }

    #[test]
    fn a_stop_does_not_change_a_replicas_turn() {
        // A node that stops writes a checkpoint wherever it is.
        let usual = checkpoints(3, 0, 1_000_000);
        for stopped_at in (100_000..150_000).step_by(1_000) {
            let after = checkpoints(3, stopped_at, 1_000_000);
            assert!(
                after.len() >= 16 && after.iter().all(|entries| usual.contains(entries)),
                "{stopped_at}: {after:?}"
            );
        }
    }
}
