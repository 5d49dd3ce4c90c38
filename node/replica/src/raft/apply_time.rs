//! Counts the CPU time that this process spends applying proposals.
//!
//! A group applies one proposal at a time, so more cores do not speed this work up. The count uses the thread's CPU clock, and so leaves
//! out waits for a core or a disk. Nothing in the node depends on it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

static NANOSECONDS: AtomicU64 = AtomicU64::new(0);

/// Runs `apply`, and adds its CPU time to the total.
pub(super) fn counted<T>(apply: impl FnOnce() -> T) -> T {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let before = now();
    let result = apply();
    let used = now().saturating_sub(before);
    NANOSECONDS.fetch_add(u64::try_from(used.as_nanos()).unwrap_or(0), Ordering::Relaxed);
    result
}

/// The total of all groups since the process started, in microseconds.
#[must_use]
pub fn total_us() -> u64 {
    NANOSECONDS.load(Ordering::Relaxed) / 1_000
}
