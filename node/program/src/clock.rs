//! The wall clock, for recorded times and messages to people. Nothing else depends on it.
//!
//! Invariant: no safety decision reads it (docs/contributors/design-replication.md).

use std::sync::{Arc, LazyLock};

/// A clock: returns microseconds since 1970, UTC. The proposer ensures that recorded times never decrease.
pub type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// An environment variable for tests: the number of milliseconds by which this process' wall clock is wrong. Only recorded times
/// and events use the wall clock, so a skew is never unsafe (docs/contributors/design-replication.md).
const TEST_CLOCK_SKEW: &str = "TERCET_TEST_CLOCK_SKEW_MS";

/// Microseconds since 1970, UTC.
#[must_use]
pub fn now_us() -> i64 {
    static SKEW_US: LazyLock<i64> = LazyLock::new(test_clock_skew_us);
    tercet_base::clock::now_us().saturating_add(*SKEW_US)
}

fn test_clock_skew_us() -> i64 {
    let Ok(text) = std::env::var(TEST_CLOCK_SKEW) else { return 0 };
    let skew_us = text.parse::<i64>().ok().and_then(|ms| ms.checked_mul(1_000));
    tracing::warn!(TEST_CLOCK_SKEW, text, applied = skew_us.is_some(), "the wall clock is skewed for a test");
    skew_us.unwrap_or(0)
}
