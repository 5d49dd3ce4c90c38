//! The scrubber: searches for rot while the node runs, by slowly reading the sealed segments again and again.
//!
//! Invariant: it uses little of the disk's time; damage is repaired from memory where possible. Otherwise the records count as
//! lost, and the group is out of service until the peers have restored them (`repair`).

use std::sync::Arc;
use std::time::Duration;

use tercet_storage::Scrubber;

use super::Replica;
use crate::raft::runtime;

/// Bytes per read.
const STEP_BYTES: u64 = 512 << 10;
/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(10);

/// Damage is found within this time, so that it rarely meets damage of the same record on another node.
const ROUND_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The scrubber's results since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// Bytes read.
    pub bytes: u64,
    /// Rounds through all sealed segments.
    pub rounds: u64,
    /// Number of damaged places found.
    pub findings: u64,
    /// The last of them, as text.
    pub last_finding: Option<String>,
}

/// The pause after each step that results in `mib_per_second`, or in more if a round through a large log would take longer than
/// [`ROUND_MAX`]. None: the scrubber is off.
fn step_pause(mib_per_second: u32, log_bytes: u64) -> Option<Duration> {
    let bytes_per_second = (u64::from(mib_per_second) << 20).max(log_bytes / ROUND_MAX.as_secs());
    (mib_per_second > 0).then(|| Duration::from_micros(STEP_BYTES * 1_000_000 / bytes_per_second))
}

/// Scrubs until the future is dropped, and publishes the results.
pub(super) async fn scrub(replica: Arc<Replica>) {
    let storage = &replica.topology.storage;
    let mut scrubber: Scrubber = replica.log().scrubber();
    loop {
        let log_bytes = (replica.log().stats().segments * u64::from(storage.segment_mib)) << 20;
        let Some(pause) = step_pause(storage.scrub_mib_per_second, log_bytes) else { return };
        let stepped = runtime::run_blocking(move || {
            let progress = scrubber.step(STEP_BYTES);
            (scrubber, progress)
        });
        let Ok((back, progress)) = stepped.await else { return };
        scrubber = back;
        let progress = match progress {
            Ok(progress) => progress,
            Err(error) => {
                tracing::warn!(%error, "the scrubber cannot read the log");
                tokio::time::sleep(ROUND_PAUSE).await;
                continue;
            }
        };
        for found in &progress.findings {
            let finding = &found.finding;
            let what = format!(
                "node {}: segment {} block {}: {}: {}; {} entries lost, {} written anew",
                replica.name,
                finding.segment,
                finding.block,
                finding.verdict,
                finding.detail,
                found.lost.len(),
                found.rewritten.len()
            );
            replica.scrubbed.send_modify(|scrubbed| {
                scrubbed.findings += 1;
                scrubbed.last_finding = Some(what.clone());
            });
            replica.event(0, "scrub_finding", what);
        }
        replica.scrubbed.send_modify(|scrubbed| {
            scrubbed.bytes += progress.bytes;
            scrubbed.rounds += u64::from(progress.is_round_over);
        });
        tokio::time::sleep(if progress.is_round_over { ROUND_PAUSE } else { pause }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_through_a_large_log_still_ends_within_a_week() {
        assert_eq!(step_pause(0, 1 << 40), None);
        assert_eq!(step_pause(4, 1 << 40), Some(Duration::from_millis(125)));
        let pause = step_pause(4, 10 << 40).expect("it is on");
        let round = pause * u32::try_from((10_u64 << 40) / STEP_BYTES).expect("so many steps");
        assert!(round <= ROUND_MAX && round > ROUND_MAX * 9 / 10, "{round:?}");
    }
}
