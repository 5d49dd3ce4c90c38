//! Decides which targets a drill could not have missed. Pure.
//!
//! Invariant: a target that was missed counts as tested.

use super::{Report, StepReport};
use crate::common::drills::plan::{Drill, Span, Step};
use crate::common::drills::untested::NotTested;
use crate::common::output::counted;

const NO_FAULT: &str = "no fault or switchover took place";

pub(super) fn not_tested(drill: &Drill, report: &Report) -> NotTested {
    let happened = |(step, seen): &(&Step, &StepReport)| match step {
        Step::Wait { .. } | Step::Takeover { .. } => false,
        Step::External(_) => seen.external.as_ref().is_some_and(|seen| !seen.stages.is_empty()),
        Step::Fault { .. } | Step::Switchover { .. } => true,
    };
    let faults: Vec<_> = drill.steps.iter().zip(&report.steps).filter(happened).collect();
    NotTested { rto: rto(drill, report, &faults), rpo: rpo(drill.targets.rpo, report, !faults.is_empty()) }
}

fn ms(span: Span) -> f64 {
    span.0.as_secs_f64() * 1e3
}

fn rto(drill: &Drill, report: &Report, faults: &[(&Step, &StepReport)]) -> Option<String> {
    if report.rto_ms.is_some_and(|took_ms| took_ms > ms(drill.targets.rto)) {
        return None;
    }
    if !report.aborted.is_empty() {
        return Some("the drill was aborted before the target could be judged".into());
    }
    // One step that tests the target is enough.
    let reasons: Vec<String> =
        faults.iter().map(|(step, seen)| rto_of_step(drill, step, seen)).collect::<Option<_>>()?;
    Some(reasons.into_iter().next().unwrap_or_else(|| NO_FAULT.into()))
}

fn rto_of_step(drill: &Drill, step: &Step, seen: &StepReport) -> Option<String> {
    let target = drill.targets.rto;
    let limit = step.external().map_or(drill.max_gap, |step| {
        if step.takeover { step.within } else { step.within.min(drill.max_gap) }
    });
    if limit <= target {
        return Some(format!(
            "the drill would have ended after a wait of {limit}, and the target is {target}"
        ));
    }
    let fault_ms = match step {
        Step::Fault { r#for, .. } => ms(*r#for).min(seen.lasts_ms),
        // The first stage ends when the nodes are gone, and the second when they are back.
        Step::External(step) if !step.takeover => seen.external.as_ref()?.stages.get(1)?.lasts_ms,
        _ => return None,
    };
    (fault_ms <= ms(target))
        .then(|| format!("the fault ended within the target of {target}, so meeting it needed no failover"))
}

fn rpo(target: u64, report: &Report, had_fault: bool) -> Option<String> {
    let probed = match &report.probed {
        Some(probed) if probed.missing > target => return None,
        _ if !had_fault => return Some(NO_FAULT.into()),
        Some(probed) => probed,
        None => return Some("the missing entries were not counted".into()),
    };
    // In a takeover, any other loss fails the drill whatever the target is.
    let (at_risk, which) = match report.takeover.as_ref().and_then(|takeover| takeover.loss) {
        Some(loss) => (loss.city_acknowledged, " in class city before the fault"),
        None => (probed.acknowledged, ""),
    };
    (at_risk <= target).then(|| {
        format!(
            "it allows {}, and only {} acknowledged{which}",
            counted(target, "missing entry", "missing entries"),
            counted(at_risk, "was", "were")
        )
    })
}
