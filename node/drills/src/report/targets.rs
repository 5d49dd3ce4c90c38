//! Decides which targets a drill could not have missed. Pure.
//!
//! Invariants: a target that was missed counts as tested; a target that was met counts as tested only if the probe's group changed its
//! leader because of a step.

use tercet_clearing::text::counted;

use super::{Report, StepReport};
use crate::leadership::{Leader, Leadership};
use crate::plan::{Drill, Lines, Span, Step};
use crate::untested::NotTested;

const NO_FAULT: &str = "no fault took place";
const ABORTED: &str = "the drill was aborted before the target could be judged";

/// Notes in the report which steps did not test the recovery time, and which targets no step has tested.
pub(super) fn mark(drill: &Drill, report: &mut Report) {
    let has_takeover = report.takeover.is_some();
    for (step, seen) in drill.steps.iter().zip(&mut report.steps) {
        if has_happened(step, seen) {
            seen.rto_not_tested = rto_of_step(drill, step, seen, has_takeover);
        }
    }
    // A planned switchover cannot stand in for the failover that a drill's faults were to cause.
    let is_fault = |step: &Step| matches!(step, Step::Fault { .. } | Step::External(_));
    let has_fault = drill.steps.iter().any(is_fault);
    let counts =
        |(step, seen): &(&Step, &StepReport)| has_happened(step, seen) && is_fault(step) == has_fault;
    let steps: Vec<_> = drill.steps.iter().zip(&report.steps).filter(counts).collect();
    report.not_tested =
        NotTested { rto: rto(drill, report, &steps), rpo: rpo(drill.targets.rpo, report, &steps) };
}

fn has_happened(step: &Step, seen: &StepReport) -> bool {
    match step {
        Step::Wait { .. } | Step::Takeover { .. } => false,
        Step::External(_) => seen.external.as_ref().is_some_and(|seen| !seen.stages.is_empty()),
        Step::Fault { .. } | Step::Switchover { .. } => true,
    }
}

fn ms(span: Span) -> f64 {
    span.0.as_secs_f64() * 1e3
}

/// The first step's reason, if every step has one. One step that tests a target is enough.
fn common_reason(reasons: impl Iterator<Item = Option<String>>) -> Option<String> {
    let reasons: Vec<String> = reasons.collect::<Option<_>>()?;
    Some(reasons.into_iter().next().unwrap_or_else(|| NO_FAULT.into()))
}

fn rto(drill: &Drill, report: &Report, steps: &[(&Step, &StepReport)]) -> Option<String> {
    if report.rto_ms.is_some_and(|took_ms| took_ms > ms(drill.targets.rto)) {
        return None;
    }
    if !report.aborted.is_empty() {
        return Some(ABORTED.into());
    }
    // Steps with a failover come first, because the reason of any other would deny that there was one.
    let mut steps = steps.to_vec();
    steps.sort_by_key(|(step, seen)| no_failover(step, seen, report.takeover.is_some()).is_some());
    common_reason(steps.iter().map(|(_, seen)| seen.rto_not_tested.clone()))
}

fn rto_of_step(drill: &Drill, step: &Step, seen: &StepReport, has_takeover: bool) -> Option<String> {
    let target = drill.targets.rto;
    if seen.rto_ms.is_some_and(|took_ms| took_ms > ms(target)) {
        return None;
    }
    if let Some(why) = no_failover(step, seen, has_takeover) {
        return Some(why);
    }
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
        Step::External(step) if !step.takeover => match seen.external.as_ref()?.stages.as_slice() {
            [_, fault, ..] => fault.lasts_ms,
            [waiting] => seen.lasts_ms - waiting.lasts_ms,
            [] => 0.0,
        },
        _ => return None,
    };
    (fault_ms <= ms(target))
        .then(|| format!("the fault ended within the target of {target}, so meeting it needed no failover"))
}

/// Why a step did not move the leadership of the probe's group. None: it did.
fn no_failover(step: &Step, seen: &StepReport, has_takeover: bool) -> Option<String> {
    // After a failback, the first leader may lead again.
    if step.external().is_some_and(|step| step.takeover) {
        return (!has_takeover).then(|| "no takeover took place".into());
    }
    let what = if matches!(step, Step::Switchover { .. }) { "switchover" } else { "failover" };
    let Some(Leadership { before: Some(before), after: Some(after), .. }) = &seen.leadership else {
        return Some(format!("no {what} was seen to complete"));
    };
    if !reaches(step, before) {
        return Some(format!("no failover took place, because the fault missed the leader, {before}"));
    }
    (before == after).then(|| format!("no {what} took place, because {before} stayed the leader"))
}

/// Whether a step can cost this node its leadership. If not, an election during the step had another cause.
fn reaches(step: &Step, leader: &Leader) -> bool {
    let step = step.with_leader_in(&leader.zone);
    match step.lines() {
        Ok(Some(Lines::OfZone(zone))) => zone == leader.zone,
        Ok(Some(Lines::Between(zones))) => zones.contains(&leader.zone),
        // Cutting a site off also cuts the other site off.
        _ => step.external().is_none_or(|step| step.names(&leader.to_info())),
    }
}

fn rpo(target: u64, report: &Report, steps: &[(&Step, &StepReport)]) -> Option<String> {
    let probed = match &report.probed {
        Some(probed) if probed.missing > target => return None,
        _ if steps.is_empty() => return Some(NO_FAULT.into()),
        Some(probed) => probed,
        None => return Some("the missing entries were not counted".into()),
    };
    // A leader that stays cannot lack an entry that it has acknowledged.
    let has_takeover = report.takeover.is_some();
    if let Some(why) = common_reason(steps.iter().map(|(step, seen)| no_failover(step, seen, has_takeover))) {
        return Some(why);
    }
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
