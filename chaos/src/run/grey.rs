//! Judges what a scenario expects during a grey failure: the rate that is kept, and a leadership that moves and stays.

use crate::report::{Acknowledgements, FaultReport, LeaderReport, to_ms};
use crate::scenario::grey::Grey;

use super::nanos;

/// The expectations that were not met. `greys` has those of each step.
pub(super) fn unmet(
    greys: &[Grey],
    acknowledgements: &Acknowledgements,
    faults: &[FaultReport],
    leaders: &[LeaderReport],
) -> Vec<String> {
    let mut unmet = Vec::new();
    for (fault, grey) in faults.iter().zip(greys) {
        let (what, begin) = (&fault.span.what, fault.span.begin);
        let end = fault.span.end.unwrap_or(acknowledgements.end());
        if let Some(least) = grey.rate_at_least {
            let ended = faults.iter().filter_map(|other| other.span.end).filter(|ended| *ended <= begin);
            let calm = ended.max().unwrap_or(acknowledgements.begin());
            let rate = |from: u64, to: u64| {
                let count = u32::try_from(acknowledgements.between(from, to)).unwrap_or(u32::MAX);
                f64::from(count) / to_ms(to.saturating_sub(from))
            };
            let share = rate(begin, end) / rate(calm, begin);
            tracing::info!(fault = fault.span.fault, "{share:.2} of the rate was kept during {what:?}");
            if !share.is_finite() {
                unmet.push(format!(
                    "no append was acknowledged just before {what:?}, to compare the rate with"
                ));
            } else if share < least {
                unmet.push(format!(
                    "{share:.2} of the rate was kept during {what:?}; at least {least} was expected"
                ));
            }
        }
        if let Some(within) = grey.leader_moves_within
            && !has_moved(leaders, begin, begin.saturating_add(nanos(within)).min(end), end)
        {
            unmet.push(format!("leadership has not moved within {within:?} of {what:?}, or has not stayed"));
        }
    }
    unmet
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
