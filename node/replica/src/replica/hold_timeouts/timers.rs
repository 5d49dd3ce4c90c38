//! When the holds of one journal that state their own time-out are due, on this node's monotonic clock.
//!
//! Invariants: a timer starts after its hold was placed; the memory is bounded by the number of open holds; a round in which nothing has
//! happened looks at one timer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::ledger::Journal;

/// Maximum number of new holds that one round looks at. Applying waits meanwhile.
const STARTED_AT_ONCE: usize = 32_768;

#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The holds through this seq were looked at.
    seen: u64,
    by_seq: BTreeMap<u64, Instant>,
    /// Those behind `suspended_through`.
    by_time: BTreeSet<(Instant, u64)>,
    suspended_through: u64,
}

impl Timers {
    /// Starts the timers of the holds through the seq `placed`, and forgets some whose holds have ended.
    pub(super) fn advance(&mut self, journal: &Journal, placed: u64, suspended_through: u64, now: Instant) {
        if std::mem::replace(&mut self.suspended_through, suspended_through) != suspended_through {
            self.by_time =
                self.by_seq.range(suspended_through + 1..).map(|(seq, due)| (*due, *seq)).collect();
        }
        let new = journal.own_timeouts(self.seen).take_while(|(seq, _)| *seq <= placed);
        for (seq, seconds) in new.take(STARTED_AT_ONCE) {
            self.seen = seq;
            let Some(seconds) = seconds else { continue };
            let due = now + Duration::from_secs(seconds.into());
            self.by_seq.insert(seq, due);
            self.by_time.extend((seq > suspended_through).then_some((due, seq)));
        }
        while let Some(&(_, seq)) = self.by_time.first()
            && !journal.has_hold(seq)
        {
            self.by_time.pop_first();
            self.by_seq.remove(&seq);
        }
        if self.by_seq.len() > 2 * journal.hold_count() {
            self.by_seq.retain(|seq, _| journal.has_hold(*seq));
            self.by_time.retain(|(_, seq)| self.by_seq.contains_key(seq));
        }
    }

    /// The holds whose time has come. Some may have ended.
    pub(super) fn due(&self, now: Instant) -> impl Iterator<Item = u64> {
        self.by_time.range(..=(now, u64::MAX)).map(|(_, seq)| *seq)
    }

    /// For how long a hold has been due. None: it is not.
    pub(super) fn overdue(&self, seq: u64, now: Instant) -> Option<Duration> {
        now.checked_duration_since(*self.by_seq.get(&seq)?)
    }
}
