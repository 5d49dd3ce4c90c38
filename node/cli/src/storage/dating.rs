//! Reads the nodes' clocks.

use std::ops::RangeInclusive;

use tercet_backup::now_us;

/// By how much a node's clock is at least ahead of this one, or behind it. `ask` gives the range in which it was while it answered.
pub(crate) async fn offset_us(ask: impl Future<Output = Option<RangeInclusive<i64>>>) -> Option<i64> {
    let (asked_us, read) = (now_us(), ask.await?);
    Some(read.start().saturating_sub(now_us()).max(0) + read.end().saturating_sub(asked_us).min(0))
}
