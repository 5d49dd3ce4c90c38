//! How long ago a journal's entries were placed, at least. Pure.
//!
//! Invariants: an entry is never taken for older than it is; the memory does not grow with the number of entries or with the time-out.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The number of moments into which the remembered time is divided.
const MOMENTS_MAX: u32 = 8_192;

/// Moments, each with the head that was placed by then. Both ascend.
#[derive(Debug, Default)]
pub(super) struct Ages(VecDeque<(Instant, u64)>);

impl Ages {
    /// The entries through `head` are placed now. Nobody asks for an age above `longest`.
    pub(super) fn note(&mut self, now: Instant, head: u64, longest: Duration) {
        if self.0.back().is_none_or(|(at, known)| head > *known && now - *at >= longest / MOMENTS_MAX) {
            self.0.push_back((now, head));
        }
        while self.0.get(1).is_some_and(|(at, _)| now - *at >= longest) {
            self.0.pop_front();
        }
    }

    /// The newest entry that has this age for certain. 0: none has.
    pub(super) fn older_than(&self, now: Instant, age: Duration) -> u64 {
        let count = self.0.partition_point(|(at, _)| now - *at >= age);
        count.checked_sub(1).map_or(0, |last| self.0[last].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One entry is placed in each second, for two days.
    #[test]
    fn an_entry_is_due_never_early_and_hardly_late_in_bounded_memory() {
        for (seconds, late_by_at_most) in [(1, 0), (30, 0), (86_400, 11)] {
            let (began, age, mut ages) = (Instant::now(), Duration::from_secs(seconds), Ages::default());
            for second in 1..172_800 {
                let now = began + Duration::from_secs(second);
                ages.note(now, second, age);
                let (due, truly_due) = (ages.older_than(now, age), second.saturating_sub(seconds));
                assert!(
                    (due..=due + late_by_at_most).contains(&truly_due),
                    "{seconds} s, at {second}: {due}"
                );
                assert!(ages.0.len() <= MOMENTS_MAX as usize + 2);
            }
        }
    }
}
