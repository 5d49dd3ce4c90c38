//! Tells the time from the clocks of several machines, and whether a point's time can be true.
//!
//! Invariants: one wrong clock among three or more changes nothing; of two that differ the earlier counts, so a point claims too little.

use std::ops::RangeInclusive;

use crate::point::Point;
use crate::repository::now_us;

/// Clocks that differ by no more are taken to agree.
const TOLERANCE_US: i64 = 2_000_000;

/// What to add to this machine's clock. `others_us` says by how much each other machine's clock is ahead of it.
pub fn correction_us(others_us: &[i64]) -> i64 {
    let mut all = [others_us, &[0]].concat();
    all.sort_unstable();
    let middle = all[others_us.len() / 2];
    if (-TOLERANCE_US..=TOLERANCE_US).contains(&middle) { 0 } else { middle }
}

impl Point {
    /// When its round began. Its name is later if the point before it was dated ahead.
    pub fn time_us(&self) -> i64 {
        self.agreed_us.unwrap_or(self.name.time_us)
    }

    /// Whether that time was taken from several clocks.
    pub fn is_time_agreed(&self) -> bool {
        self.agreed_us.is_some()
    }

    /// Whether that time has not come yet, so that it or `now_us` is wrong.
    pub fn is_dated_after(&self, now_us: i64) -> bool {
        self.time_us() > now_us.saturating_add(TOLERANCE_US)
    }
}

/// By how much a node's clock is at least ahead of this one, or behind it. `ask` gives the range in which it was while it answered.
pub async fn offset_us(ask: impl Future<Output = Option<RangeInclusive<i64>>>) -> Option<i64> {
    let (asked_us, read) = (now_us(), ask.await?);
    Some(read.start().saturating_sub(now_us()).max(0) + read.end().saturating_sub(asked_us).min(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_clock_is_outvoted() {
        const HOUR: i64 = 3_600_000_000;
        for (case, others, correction) in [
            ("alone", &[][..], 0),
            ("all agree", &[900, -40_000, 7], 0),
            ("all agree within a second", &[-900_000, -40_000], 0),
            ("this one is ahead", &[-HOUR, -HOUR], -HOUR),
            ("this one is behind", &[HOUR, HOUR, HOUR], HOUR),
            ("a node is ahead", &[HOUR, 0], 0),
            ("a node is behind", &[-HOUR, 0, 0], 0),
            ("of two, this one is earlier", &[HOUR], 0),
            ("of two, the node is earlier", &[-HOUR], -HOUR),
        ] {
            assert_eq!(correction_us(others), correction, "{case}");
        }
    }
}
