//! Lets background work on a journal yield to appends, in proportion to their rate.
//!
//! Invariant: the work has a whole core beside a trickle of appends, and a quarter of one under any load.

use std::time::Duration;

use tokio::time::Instant;

use crate::raft::group::Group;

/// Either of these rates counts as a full load.
const PROPOSALS_PER_SECOND: u32 = 500;
const ENTRIES_PER_SECOND: u32 = 10_000;

/// A step of such work that has begun.
pub(super) struct Step {
    began: Instant,
    proposals: u64,
    entries: u64,
}

impl Step {
    pub(super) fn begin(group: &Group) -> Self {
        let ledger = group.state().ledger();
        let proposals = ledger.applied().map_or(0, |(_, index)| index);
        Self { began: Instant::now(), proposals, entries: ledger.entry_count() }
    }

    /// Ends the step. Returns how long to pause before the next one.
    pub(super) fn end(self, group: &Group) -> Duration {
        let now = Self::begin(group);
        pause(
            now.began - self.began,
            now.proposals.saturating_sub(self.proposals),
            now.entries.saturating_sub(self.entries),
        )
    }
}

/// The pause after a step that `took` so long, while so many proposals and entries were applied. There is none up to a quarter of a full load.
fn pause(took: Duration, proposals: u64, entries: u64) -> Duration {
    let busy = Duration::from_secs(proposals) / PROPOSALS_PER_SECOND
        + Duration::from_secs(entries) / ENTRIES_PER_SECOND;
    (busy.min(took) * 4).saturating_sub(took)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn background_work_yields_only_to_real_load() {
        // Proposals and entries in a step of a second, and the pause in milliseconds.
        for (proposals, entries, expected) in [
            (0, 0, 0),
            (70, 70, 0),
            (1, 1_000, 0),
            (200, 1_000, 1_000),
            (900, 900, 3_000),
            (9, 70_000, 3_000),
        ] {
            assert_eq!(
                pause(Duration::from_secs(1), proposals, entries).as_millis(),
                expected,
                "{proposals}, {entries}"
            );
        }
    }
}
