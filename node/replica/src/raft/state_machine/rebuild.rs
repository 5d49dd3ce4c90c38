//! Decides when to report the progress of a start that applies many entries.

use std::time::Duration;

use tercet_storage::LogPoint;
use tokio::time::Instant;

use super::GroupState;

/// How often a start tells how far it has applied the log.
pub(super) const TELL_REBUILD: Duration = Duration::from_secs(5);

/// Tells how far a start has come that applies many entries: without an index, all of them. The node serves nothing until that is done.
pub(super) struct Rebuild {
    /// The last entry that is known to be committed.
    pub(super) goal: u64,
    pub(super) told: Instant,
}

impl Rebuild {
    pub(super) fn new(state: &GroupState) -> Self {
        let held = state.log.state(state.group);
        let index = |point: Option<LogPoint>| point.map_or(0, |point| point.index);
        Self { goal: index(held.committed).min(index(held.last)), told: Instant::now() }
    }

    /// Whether to tell now that the state is rebuilt through `applied`.
    pub(super) fn is_due(&mut self, applied: u64, now: Instant) -> bool {
        let is_due = applied < self.goal && now >= self.told + TELL_REBUILD;
        if is_due {
            self.told = now;
        }
        is_due
    }
}
