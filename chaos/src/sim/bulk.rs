//! The time that G5 adds to a failover after a bulk load, by the rule of docs/contributors/design-replication.md.
//!
//! Invariant: it follows from the messages that the network has carried, never from the nodes' own leases.

use std::time::Duration;

use tokio::time::Instant;

/// Proposals up to this size lengthen no lease.
const SMALL_BYTES: usize = 256 << 10;
/// Each further MiB adds a second, up to this.
const EXTENSION_MAX: Duration = Duration::from_millis(1_500);
/// For how long a proposal counts.
const MEMORY: Duration = Duration::from_secs(4);

/// When each recent large proposal has arrived, and how much it adds.
#[derive(Debug, Default)]
pub(super) struct Bulk(Vec<(Instant, Duration)>);

impl Bulk {
    /// A proposal of this size has arrived at a node.
    pub(super) fn note(&mut self, bytes: usize) {
        if bytes > SMALL_BYTES {
            let extension = Duration::from_micros(((bytes - SMALL_BYTES) as u64 * 1_000_000) >> 20);
            self.0.retain(|(at, _)| at.elapsed() < MEMORY);
            self.0.push((Instant::now(), extension.min(EXTENSION_MAX)));
        }
    }

    pub(super) fn lease_extension(&self) -> Duration {
        let recent = self.0.iter().filter(|(at, _)| at.elapsed() < MEMORY);
        recent.map(|(_, extension)| *extension).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_recent_large_proposal_excuses_a_delay() {
        let mut bulk = Bulk::default();
        // seconds since the last proposal, KiB, milliseconds that are excused
        for (pause, kib, excused) in [(0, 256, 0), (0, 768, 500), (1, 4_096, 1_500), (3, 1, 1_500), (1, 1, 0)]
        {
            tokio::time::advance(Duration::from_secs(pause)).await;
            bulk.note(kib << 10);
            assert_eq!(bulk.lease_extension(), Duration::from_millis(excused), "after {kib} KiB");
        }
    }
}
