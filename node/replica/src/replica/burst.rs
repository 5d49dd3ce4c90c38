//! Tells whether a leader is busy with a burst of time-outs. On few cores its probes are late then, but a successor would get the same work.
//!
//! Invariant: a burst excuses a leader only for a bounded time, because a leader that is really slow makes holds time out, too.

use std::time::Duration;

use tokio::time::Instant;

/// A burst is over after this pause. By then the late probes are forgotten.
const PAUSE: Duration = Duration::from_secs(10);
/// For how long one burst excuses a leader at most.
const EXCUSED_MAX: Duration = Duration::from_secs(45);

/// When the last burst began, and when it last had work.
#[derive(Debug, Default)]
pub(super) struct Burst(Option<(Instant, Instant)>);

impl Burst {
    fn began(&self, now: Instant) -> Option<Instant> {
        self.0.filter(|(_, last)| now - *last < PAUSE).map(|(began, _)| began)
    }

    /// More holds are due than one proposal takes.
    pub(super) fn note(&mut self, now: Instant) {
        self.0 = Some((self.began(now).unwrap_or(now), now));
    }

    pub(super) fn excuses(&self, now: Instant) -> bool {
        self.began(now).is_some_and(|began| now - began < EXCUSED_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_excuses_a_leader_for_a_bounded_time() {
        for (seconds_of_work, asked_at, is_excused) in
            [(0, 1, false), (20, 25, true), (20, 30, false), (60, 60, false)]
        {
            let (began, mut burst) = (Instant::now(), Burst::default());
            (0..seconds_of_work).for_each(|second| burst.note(began + Duration::from_secs(second)));
            assert_eq!(
                burst.excuses(began + Duration::from_secs(asked_at)),
                is_excused,
                "{seconds_of_work}, {asked_at}"
            );
        }
    }
}
