//! Checks across the steps of a scenario: their order, and whether their expectations have enough time to be judged.
//!
//! Invariant: whatever passes here can begin when it is written to, as far as the file alone shows.

use std::time::Duration;

use super::grey::Grey;
use super::{Expectations, ScenarioError, Step, When, Writes, invalid};
use crate::blow::Blow;

/// Acknowledgements in this first part of a fault may belong to appends from before it, so `writes` ignores them.
pub(crate) const IN_FLIGHT: Duration = Duration::from_secs(1);
/// The shortest time in which a rate, or the absence of acknowledgements, means anything.
pub(crate) const SHORTEST_WINDOW: Duration = Duration::from_millis(500);
/// The effects of a fault that is never undone are attributed to it for at least this long.
pub(crate) const AFTERMATH: Duration = Duration::from_secs(3);

/// The indexes of the steps in the order in which they begin. Consecutive `at` steps are sorted by time; an `after` step keeps its place.
pub(crate) fn order(steps: &[Step]) -> Vec<usize> {
    let at = |index: &usize| match steps[*index].when {
        When::At(at) => Some(at),
        When::AfterRecovery(_) => None,
    };
    let mut order: Vec<usize> = (0..steps.len()).collect();
    for timed in order.split_mut(|index| at(index).is_none()) {
        timed.sort_by_key(at);
    }
    order
}

/// Refuses steps that cannot happen as written, and expectations that could not be evaluated.
pub(super) fn check(steps: &[Step], greys: &[Grey], expect: &Expectations) -> Result<(), ScenarioError> {
    check_times(steps)?;
    check_takeover(steps)?;
    for (index, (step, grey)) in steps.iter().zip(greys).enumerate() {
        check_windows(&format!("steps[{index}]"), step, grey)?;
    }
    let is_looser = |step: &Step| {
        step.gap_at_most.zip(expect.rto_at_most).is_some_and(|(own, general)| own > Duration::from(general))
    };
    if !steps.is_empty() && steps.iter().all(is_looser) {
        return invalid("expect.rto_at_most", "applies to no step, because each has a larger `gap_at_most`");
    }
    Ok(())
}

fn check_times(steps: &[Step]) -> Result<(), ScenarioError> {
    // The earliest times at which the latest step can have begun, and at which all steps so far can be over.
    let (mut begun, mut over) = (Duration::ZERO, Duration::ZERO);
    for index in order(steps) {
        let step = &steps[index];
        begun = match step.when {
            When::At(at) if at < begun => {
                return invalid(
                    format!("steps[{index}].at"),
                    format!(
                        "{at:?} is too early: it follows a step with `after` that cannot begin before {begun:?}"
                    ),
                );
            }
            When::At(at) => at,
            When::AfterRecovery(pause) => over.saturating_add(pause),
        };
        over = over.max(begun.saturating_add(step.lasts.unwrap_or_default()));
    }
    Ok(())
}

fn check_takeover(steps: &[Step]) -> Result<(), ScenarioError> {
    let mut previous = None;
    for index in order(steps) {
        let blow = steps[index].blow;
        let why = match (blow, previous) {
            (Blow::TakeOver, None) | (Blow::Rejoin, Some(Blow::TakeOver)) => {
                previous = Some(blow);
                continue;
            }
            (Blow::TakeOver, _) => "a scenario can have only one takeover",
            (Blow::Rejoin, _) => "no takeover has left any node out",
            _ => continue,
        };
        return invalid(format!("steps[{index}].fault"), why);
    }
    Ok(())
}

fn check_windows(field: &str, step: &Step, grey: &Grey) -> Result<(), ScenarioError> {
    let lasts = step.lasts.unwrap_or(AFTERMATH);
    let too_short = match step.writes {
        Some(Writes::Stop) if lasts < IN_FLIGHT + SHORTEST_WINDOW => {
            Some(format!("at least {:?}", IN_FLIGHT + SHORTEST_WINDOW))
        }
        Some(Writes::GoOn) if lasts <= IN_FLIGHT => Some(format!("more than {IN_FLIGHT:?}")),
        _ => None,
    };
    if let Some(needed) = too_short {
        return invalid(
            format!("{field}.writes"),
            format!(
                "cannot be judged: the first {IN_FLIGHT:?} of a fault does not count, so `for` must be {needed}"
            ),
        );
    }
    let (When::At(before) | When::AfterRecovery(before)) = step.when;
    if grey.rate_at_least.is_some() && before.min(lasts) < SHORTEST_WINDOW {
        return invalid(
            format!("{field}.rate_at_least"),
            format!(
                "cannot be judged: a rate needs at least {SHORTEST_WINDOW:?} before the fault and during it"
            ),
        );
    }
    Ok(())
}
