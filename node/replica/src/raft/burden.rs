//! Tells a leader that works on large proposals from one that is gone.
//!
//! A proposal is decoded and applied in one piece, on the threads that also send and answer heartbeats. On busy cores, a few of the largest take
//! longer than the lease. An election would not help: the next leader gets the same work, and all repetitions on top of it. So after a large
//! proposal, followers wait longer for a silent leader, and a leader for its majority.
//!
//! Invariants: small proposals change no time; the extension is bounded, and is remembered for longer than it lasts; it concerns only who
//! leads, never what is committed or read.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Up to this size, a proposal is work of a few milliseconds.
const SMALL_BYTES: usize = 256 << 10;
/// The extension is a second for each further MiB, up to this. It stays below the time after which health checks report a lost quorum.
const EXTENSION_MAX: Duration = Duration::from_millis(1_500);
/// For how long a proposal counts.
const MEMORY: Duration = Duration::from_secs(4);

fn extension_for(proposal_bytes: usize) -> Duration {
    let micros = (proposal_bytes.saturating_sub(SMALL_BYTES) as u64).saturating_mul(1_000_000) >> 20;
    Duration::from_micros(micros).min(EXTENSION_MAX)
}

/// The largest proposal that a node has lately sent or received. Its groups share it, as they share its threads.
#[derive(Debug, Default)]
pub(crate) struct Burden(Mutex<Option<(Instant, Duration)>>);

impl Burden {
    fn lock(&self) -> MutexGuard<'_, Option<(Instant, Duration)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the sizes of the proposals in a message.
    pub(super) fn note(&self, sizes: impl Iterator<Item = usize>) {
        let extension = extension_for(sizes.max().unwrap_or(0));
        if extension.is_zero() {
            return;
        }
        let mut largest = self.lock();
        // A smaller one takes over early enough that the extension does not lapse in between.
        if largest.is_none_or(|(at, known)| extension >= known || at.elapsed() >= MEMORY / 2) {
            *largest = Some((Instant::now(), extension));
        }
    }

    /// By how much silence may exceed the lease now.
    pub(crate) fn extension(&self) -> Duration {
        self.lock().filter(|(at, _)| at.elapsed() < MEMORY).map_or(Duration::ZERO, |(_, extension)| extension)
    }
}

/// Whether a leader withholds its heartbeats. One that is heard but hears no majority would keep the others from electing. So it falls silent
/// for long enough that they can, and then tries again for as long.
pub(super) fn withholds_heartbeats(without_quorum: Duration, lease: Duration, extension: Duration) -> bool {
    let phase = (lease * 2 + extension).as_micros().max(1);
    without_quorum
        .checked_sub(lease + extension)
        .is_some_and(|over| (over.as_micros() / phase).is_multiple_of(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn only_a_recent_large_proposal_extends_the_lease() {
        let burden = Burden::default();
        // The pause, the proposals of one message in KiB, and the extension after it.
        let steps: [(u32, &[usize], u32); 8] = [
            (0, &[256; 20], 0),
            (0, &[1, 768], 500),
            (100, &[8_192], 1_500),
            (100, &[768], 1_500),
            (2_000, &[1_280], 1_000),
            (3_900, &[1], 1_000),
            (100, &[1], 0),
            (0, &[], 0),
        ];
        for (pause, sizes, extension) in steps {
            tokio::time::advance(MS * pause).await;
            burden.note(sizes.iter().map(|kib| kib << 10));
            assert_eq!(burden.extension(), MS * extension, "after {sizes:?}");
        }
    }

    #[test]
    fn a_leader_without_a_majority_is_silent_for_long_enough_and_tries_again() {
        for (extension, changes) in [(0, [200, 600, 1_000]), (1_000, [1_200, 2_600, 4_000])] {
            let withholds = |ms: u32| withholds_heartbeats(MS * ms, MS * 200, MS * extension);
            let found: Vec<u32> = (1..=changes[2]).filter(|ms| withholds(ms - 1) != withholds(*ms)).collect();
            assert_eq!((withholds(0), &found[..]), (false, &changes[..]));
        }
    }
}
