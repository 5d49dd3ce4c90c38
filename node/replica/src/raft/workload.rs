//! Tells whether applying keeps a node busy. Every replica applies the same entries, so followers that are busy would lead no better.
//!
//! Invariant: it counts the time that passes, including waits for a core, and concerns only who leads.

use std::time::Duration;

use tokio::time::Instant;

/// A node is busy if applying takes at least `APPLYING_MIN` of one period.
const PERIOD: Duration = Duration::from_secs(2);
const APPLYING_MIN: Duration = Duration::from_millis(300);
/// For how long it counts as busy afterwards. By then the late probes are forgotten.
const MEMORY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Workload {
    period_began: Option<Instant>,
    applying: Duration,
    busy_at: Option<Instant>,
}

impl Workload {
    /// Notes that a proposal was applied.
    pub(super) fn note(&mut self, began: Instant, ended: Instant) {
        if self.period_began.is_none_or(|at| began - at >= PERIOD) {
            self.period_began = Some(began);
            self.applying = Duration::ZERO;
        }
        self.applying += ended - began;
        if self.applying >= APPLYING_MIN {
            self.busy_at = Some(ended);
        }
    }

    pub(super) fn is_busy(&self, now: Instant) -> bool {
        self.busy_at.is_some_and(|at| now - at < MEMORY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn light_work_never_adds_up_and_heavy_work_is_forgotten() {
        let origin = Instant::now();
        let at = |ms| origin + Duration::from_millis(ms);
        for (percent, asked_at, is_busy) in [(10, 60_000, false), (20, 60_000, true), (20, 71_000, false)] {
            let mut workload = Workload::default();
            (0..60_000).step_by(100).for_each(|ms| workload.note(at(ms), at(ms + percent)));
            assert_eq!(workload.is_busy(at(asked_at)), is_busy, "{percent} % at {asked_at} ms");
        }
    }
}
