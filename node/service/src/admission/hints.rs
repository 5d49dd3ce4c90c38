//! Rations the searches for a name that was probably meant. Each takes about a millisecond, in which nothing is applied.
//!
//! Invariant: a person gets every hint, and a program that repeats its mistake takes a small share of one core.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// After a burst of this many searches, one is allowed in each interval.
const BURST: u32 = 32;
const INTERVAL: Duration = Duration::from_millis(50);

/// The time at which a whole burst is allowed again.
#[derive(Default)]
pub(crate) struct HintBudget(Mutex<Option<Instant>>);

impl HintBudget {
    /// Whether a search may be made now.
    pub(crate) fn take(&self, now: Instant) -> bool {
        let mut full_at = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let next = full_at.map_or(now, |at| at.max(now)) + INTERVAL;
        let is_allowed = next <= now + INTERVAL * BURST;
        if is_allowed {
            *full_at = Some(next);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_gets_few_hints_and_a_pause_restores_them() {
        let budget = HintBudget::default();
        let origin = Instant::now();
        let flood =
            |seconds| (0..1_000).filter(|_| budget.take(origin + Duration::from_secs(seconds))).count();
        assert_eq!([0, 0, 1, 3_600].map(flood), [32, 0, 20, 32]);
    }
}
