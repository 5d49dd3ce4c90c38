//! Tells whether applying keeps a node busy. Every replica applies the same entries, so followers that are busy would lead no better.
//! Small requests are quickly applied, but each costs its leader a call, so they count with that cost.
//!
//! Invariant: it counts the time that passes, including waits for a core, and concerns only who leads.

use std::time::Duration;

use tokio::time::Instant;

/// A node is busy if applying takes at least `APPLYING_MIN` of one period.
const PERIOD: Duration = Duration::from_secs(2);
const APPLYING_MIN: Duration = Duration::from_millis(300);
/// What a leader spends on receiving and answering one request.
const CALL: Duration = Duration::from_micros(30);
/// For how long it counts as busy afterwards. By then the late probes are forgotten.
const MEMORY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Workload {
    period_began: Option<Instant>,
    applying: Duration,
    busy_at: Option<Instant>,
}

impl Workload {
    /// Notes that a proposal of so many requests was applied.
    pub(super) fn note(&mut self, began: Instant, ended: Instant, requests: usize) {
        if self.period_began.is_none_or(|at| began - at >= PERIOD) {
            self.period_began = Some(began);
            self.applying = Duration::ZERO;
        }
        self.applying += ended - began + CALL * u32::try_from(requests).unwrap_or(u32::MAX);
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
        // The share of the time that applying takes, the requests a second, and when the node is asked.
        for (percent, rate, asked_at, is_busy) in [
            (10, 10, 60_000, false),
            (20, 10, 60_000, true),
            (20, 10, 71_000, false),
            (1, 2_000, 60_000, false),
            (5, 15_000, 60_000, true),
        ] {
            let mut workload = Workload::default();
            (0..60_000).step_by(100).for_each(|ms| workload.note(at(ms), at(ms + percent), rate / 10));
            assert_eq!(workload.is_busy(at(asked_at)), is_busy, "{percent} %, {rate}/s, at {asked_at} ms");
        }
    }
}
