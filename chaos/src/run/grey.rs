//! Judges what a scenario expects during a grey failure: the rate that is kept, and a leadership that moves and stays.

use std::time::Duration;

use crate::history::FaultSpan;
use crate::report::{Acknowledgements, LeaderReport, end_of_effect, nanos, to_ms};
use crate::scenario::grey::Share;
use crate::scenario::timeline::SHORTEST_WINDOW;

/// Why the rate from the fault's beginning to `end` is not `least` of the rate without faults. `None` if it is.
pub(super) fn rate_unmet(
    least: Share,
    acknowledgements: &Acknowledgements,
    faults: &[FaultSpan],
    fault: &FaultSpan,
    end: u64,
) -> Option<String> {
    let (what, least) = (&fault.what, least.fraction());
    let (calm_from, calm_to) = calm_before(faults, fault.begin, acknowledgements.begin());
    // The outage of an earlier fault may outlast it, and would lower the rate to compare with.
    let calm_from = acknowledgements.first_from(calm_from).unwrap_or(calm_to);
    if calm_to.saturating_sub(calm_from) < nanos(SHORTEST_WINDOW) / 2 || end <= fault.begin {
        return Some(format!(
            "too few appends were acknowledged without a fault before {what:?}, to compare the rate with"
        ));
    }
    let rate = |from: u64, to: u64| {
        f64::from(u32::try_from(acknowledgements.between(from, to)).unwrap_or(u32::MAX)) / to_ms(to - from)
    };
    let share = rate(fault.begin, end) / rate(calm_from, calm_to);
    tracing::info!(fault = fault.fault, "{share:.2} of the rate was kept during {what:?}");
    (share < least)
        .then(|| format!("{share:.2} of the rate was kept during {what:?}; at least {least} was expected"))
}

/// The latest interval without any fault that ends at or before `t`. The workload began at `start`.
fn calm_before(faults: &[FaultSpan], mut t: u64, start: u64) -> (u64, u64) {
    while let Some(covering) = faults.iter().find(|fault| fault.begin < t && t < end_of_effect(fault)) {
        t = covering.begin;
    }
    (faults.iter().map(end_of_effect).filter(|ended| *ended <= t).max().unwrap_or(start), t)
}

/// Why leadership has not moved as expected. `None` if it has.
pub(super) fn move_unmet(
    within: Duration,
    leaders: &[LeaderReport],
    fault: &FaultSpan,
    run_end: u64,
) -> Option<String> {
    let (what, begin, end) = (&fault.what, fault.begin, fault.end.unwrap_or(run_end));
    (!has_moved(leaders, begin, begin.saturating_add(nanos(within)).min(end), end))
        .then(|| format!("leadership has not moved within {within:?} of {what:?}, or has not stayed"))
}

/// Whether another node leads at `limit` than at `begin`, and nobody is elected from then to `end`.
fn has_moved(leaders: &[LeaderReport], begin: u64, limit: u64, end: u64) -> bool {
    let at = |t: u64| leaders.iter().filter(|leader| leader.t <= t).max_by_key(|leader| leader.term);
    matches!([begin, limit, end].map(at), [Some(old), Some(new), Some(last)] if new.node != old.node && new.term == last.term)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_has_to_move_in_time_and_stay() {
        // The fault lasts from 10 to 40, and the limit is 20. Each case has the later leaders, with their times.
        type Later = &'static [(u64, &'static str)];
        let cases: [(Later, bool); 7] = [
            (&[(15, "a2")], true),
            (&[(12, "b1"), (45, "a1")], true),
            (&[(12, "b1"), (22, "a2")], false),
            (&[], false),
            (&[(25, "a2")], false),
            (&[(12, "b1"), (18, "a1")], false),
            (&[(15, "b1"), (30, "a1")], false),
        ];
        for (later, is_met) in cases {
            let all = (1..).zip([(0, "a1")].iter().chain(later));
            let leaders: Vec<_> =
                all.map(|(term, (t, node))| LeaderReport { t: *t, term, node: (*node).into() }).collect();
            assert_eq!(has_moved(&leaders, 10, 20, 40), is_met, "{later:?}");
        }
    }
}
