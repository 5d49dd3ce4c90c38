//! Judges a scenario's expectations against the history of its run.
//!
//! Invariant: every expectation is either met by what the history shows, or yields a message. A history that shows too little to tell
//! does not meet it.

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::grey;
use crate::history::{Call, History, Outcome, is_by_rules};
use crate::report::{Acknowledgements, FaultReport, leaders, nanos, terms_led};
use crate::scenario::timeline::{IN_FLIGHT, SHORTEST_WINDOW};
use crate::scenario::{Scenario, Step, Writes};

/// The expectations that were not met. `is_complete`: the run went on to its end.
pub(super) fn unmet(
    scenario: &Scenario,
    history: &History,
    acknowledgements: &Acknowledgements,
    is_complete: bool,
) -> Vec<String> {
    let led = terms_led(history);
    let (faults, leaders) = (acknowledgements.around(&history.faults, &led), leaders(history));
    let mut unmet = Vec::new();
    let (payments, wanted) =
        (acknowledgements.between(0, u64::MAX) as u64, scenario.expect.acknowledged_at_least);
    if is_complete && payments < wanted {
        unmet.push(format!("{payments} appends were acknowledged; at least {wanted} were expected"));
    }
    let rto_at_most = scenario.expect.rto_at_most.map(Duration::from);
    if scenario.steps().is_empty() {
        unmet.extend(
            rto_at_most.and_then(|most| gap_unmet(acknowledgements.rto_ms(), most, "in the whole run")),
        );
    }
    for (number, (step, grey)) in (1_u64..).zip(scenario.steps().iter().zip(&scenario.greys)) {
        let Some(fault) = faults.iter().find(|fault| fault.span.fault == number) else {
            unmet.push(format!("fault {number} has never begun"));
            continue;
        };
        let (what, begin) = (&fault.span.what, fault.span.begin);
        // Undoing a fault may take longer than the fault itself, because nodes start one by one.
        let planned_end = step.lasts.map_or(u64::MAX, |lasts| begin.saturating_add(nanos(lasts)));
        let end = fault.span.end.unwrap_or(acknowledgements.end()).min(planned_end);
        unmet.extend(
            step.writes.and_then(|writes| writes_unmet(writes, history, acknowledgements, fault, end)),
        );
        if let Some(most) = step.leader_changes_at_most {
            if fault.leader_changes > most {
                let changes = fault.leader_changes;
                unmet.push(format!(
                    "the leader changed {changes} times around {what:?}; at most {most} was expected"
                ));
            } else if led.values().all(|t| *t > begin) {
                unmet.push(format!(
                    "no leader was observed before {what:?}, so its changes cannot be counted"
                ));
            }
        }
        if let Some(most) = gap_limit(step, rto_at_most) {
            let settled = end.min(begin.saturating_add(nanos(IN_FLIGHT)));
            let over = if step.lasts.is_some() { end } else { settled };
            // A gap that is still open at the end of the run has no known length.
            let is_open = acknowledgements.first_from(over).is_none();
            unmet.extend(gap_unmet(fault.rto_ms, most, &format!("around {what:?}")).or_else(|| {
                is_open.then(|| format!("no append was acknowledged after {what:?}, so its RTO is not known"))
            }));
        }
        unmet.extend(
            grey.rate_at_least.and_then(|least| {
                grey::rate_unmet(least, acknowledgements, &history.faults, &fault.span, end)
            }),
        );
        unmet.extend(
            grey.leader_moves_within
                .and_then(|within| grey::move_unmet(within, &leaders, &fault.span, acknowledgements.end())),
        );
    }
    unmet
}

/// The longest gap between acknowledgements that a step allows. A fault that is to stop writes adds its own length.
pub(super) fn gap_limit(step: &Step, rto_at_most: Option<Duration>) -> Option<Duration> {
    let stopped = step.lasts.filter(|_| step.writes == Some(Writes::Stop)).unwrap_or_default();
    step.gap_at_most.or(rto_at_most).map(|most| most.saturating_add(stopped))
}

fn gap_unmet(rto_ms: f64, most: Duration, when: &str) -> Option<String> {
    (rto_ms > most.as_secs_f64() * 1e3)
        .then(|| format!("RTO of {rto_ms:.0} ms {when}; at most {most:?} was expected"))
}

fn writes_unmet(
    writes: Writes,
    history: &History,
    acknowledgements: &Acknowledgements,
    fault: &FaultReport,
    end: u64,
) -> Option<String> {
    let what = &fault.span.what;
    let settled = fault.span.begin.saturating_add(nanos(IN_FLIGHT));
    let window = end.saturating_sub(settled);
    match writes {
        Writes::GoOn => (acknowledgements.between(settled.saturating_add(window / 2), end) == 0)
            .then(|| format!("no append was acknowledged in the second half of {what:?}")),
        Writes::Stop => match acknowledgements.all_between(settled, end) {
            0 if window >= nanos(SHORTEST_WINDOW) && was_held_up(history, settled, end) => None,
            0 => Some(format!(
                "no append was seen to fail during {what:?}, so writes are not known to have stopped"
            )),
            count => Some(format!("{count} appends were acknowledged during {what:?}")),
        },
    }
}

/// Whether the cluster failed an append in `from..to` that it could have taken, or left one unanswered for a whole window.
fn was_held_up(history: &History, from: u64, to: u64) -> bool {
    let mut appends =
        history.operations.iter().filter(|operation| matches!(operation.call, Call::Append { .. }));
    appends.any(|append| {
        let (returned, has_failed) = match &append.returned {
            None => (u64::MAX, true),
            Some((t, Outcome::Refused { reason, .. })) => {
                (*t, reason != "KEY_CONFLICT" && !is_by_rules(reason))
            }
            Some((t, outcome)) => (*t, matches!(outcome, Outcome::Unknown { .. })),
        };
        let has_waited = returned.min(to).saturating_sub(append.invoked) >= nanos(SHORTEST_WINDOW);
        append.invoked < to && returned >= from && (has_failed || has_waited)
    })
}
