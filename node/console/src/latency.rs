//! How long the appends of the last seconds have taken, from the counts that nodes tell. Pure.
//!
//! Invariant: only counts of one process are compared, so a restart shows no appends that never were.

use std::collections::VecDeque;

use tercet_proto::v1;

use crate::figures::SECOND;

/// How far a latency looks back.
const WINDOW_US: i64 = 10 * SECOND;
/// The upper bound of the first count of `NodeStatus.append_latency_counts`. Each further one is twice as high.
const FIRST_BOUND_US: u64 = 250;

/// Numbers of appends by how long they took.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Histogram(Vec<u64>);

impl Histogram {
    pub(crate) fn plus(mut self, other: Self) -> Self {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(other.0).for_each(|(sum, count)| *sum = sum.saturating_add(count));
        self
    }

    /// The time within which so many percent of the appends were answered, interpolated within its bucket as Prometheus does. None: there
    /// were no appends.
    pub(crate) fn percentile_us(&self, percent: u8) -> Option<u64> {
        let all: u128 = self.0.iter().copied().map(u128::from).sum();
        // In hundredths of an append.
        let mut rank = all * u128::from(percent);
        let (mut from, mut to) = (0, FIRST_BOUND_US);
        for (at, count) in self.0.iter().map(|count| u128::from(*count) * 100).enumerate() {
            if count > 0 && rank <= count {
                // The last bucket has no upper bound.
                let width = if at + 1 == self.0.len() { 0 } else { to - from };
                return u64::try_from(u128::from(from) + u128::from(width).saturating_mul(rank) / count).ok();
            }
            (rank, from, to) = (rank - count, to, to.saturating_mul(2));
        }
        None
    }
}

/// One node's counts of the last seconds, the oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct Window {
    /// The start of the node that they are from.
    start: u64,
    counts: VecDeque<(i64, Vec<u64>)>,
}

impl Window {
    pub(crate) fn add(&mut self, now_us: i64, status: &v1::NodeStatus) {
        self.counts
            .retain(|(at_us, _)| self.start == status.start && (now_us - WINDOW_US..=now_us).contains(at_us));
        self.start = status.start;
        self.counts.push_back((now_us, status.append_latency_counts.clone()));
    }

    /// The appends between the node's first and last answer in the window.
    pub(crate) fn recent(&self, now_us: i64) -> Histogram {
        let mut recent = self.counts.iter().filter(|(at_us, _)| *at_us >= now_us - WINDOW_US);
        let Some(((_, first), (_, last))) = recent.next().zip(recent.next_back()) else {
            return Histogram::default();
        };
        Histogram(last.iter().zip(first).map(|(last, first)| last.saturating_sub(*first)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_lies_in_the_bucket_of_its_rank() {
        let of = |counts: &[u64], percent| Histogram(counts.into()).percentile_us(percent);
        assert_eq!([of(&[], 50), of(&[0, 0, 0], 50)], [None, None]);
        assert_eq!([of(&[0, 0, 10, 0], 50), of(&[0, 0, 10, 0], 99)], [Some(750), Some(995)]);
        assert_eq!([of(&[98, 0, 0, 2, 0], 49), of(&[98, 0, 0, 2, 0], 99)], [Some(125), Some(1_500)]);
        assert_eq!(of(&[0, 0, 7], 99), Some(500), "beyond the last bound");
    }

    #[test]
    fn only_recent_appends_of_one_process_count() {
        let mut window = Window::default();
        let mut add = |second: i64, start, count| {
            let status = v1::NodeStatus { start, append_latency_counts: vec![count], ..Default::default() };
            window.add(second * SECOND, &status);
            window.recent(second * SECOND).0
        };
        assert_eq!([add(0, 1, 500), add(5, 1, 507), add(12, 1, 509)], [vec![], vec![7], vec![2]]);
        assert_eq!([add(13, 2, 600), add(14, 2, 601)], [vec![], vec![1]]);
        assert_eq!(window.recent(60 * SECOND), Histogram::default(), "the node has fallen silent");
    }
}
