//! What disturbed a step, so that its figures may be worse than the machine is.

use super::run::{Measured, Outcome, Run, Step};
use crate::report::{median, shown};

/// The disk was slower than in the other steps if its durable write took this many times as long.
const SLOWER: f64 = 1.5;

/// A sentence for each step that was disturbed.
pub(super) fn steps(run: &Run) -> Vec<String> {
    let sentence = |step: &Step| {
        let Outcome::Measured(measured) = &step.outcome else { return None };
        let seen = by(run, measured);
        (!seen.is_empty()).then(|| format!("{}: {}.", step.kind.title(), seen.join("; ")))
    };
    run.steps.iter().filter_map(sentence).collect()
}

/// What disturbed this step of the run, in words; empty if nothing did.
pub(super) fn by(run: &Run, measured: &Measured) -> Vec<String> {
    let mut seen = measured.neighbours.disturbances();
    let floor_us = measured.floor.latency.p50_us;
    let others = run.steps.iter().filter_map(|step| match &step.outcome {
        Outcome::Measured(other) if !std::ptr::eq(&**other, measured) => Some(other.floor.latency.p50_us),
        _ => None,
    });
    let usual_us = median(others.collect());
    if floor_us > usual_us * SLOWER {
        seen.push(format!(
            "the disk needed {} for a durable write right before, and {} before most other steps",
            shown(floor_us),
            shown(usual_us)
        ));
    }
    seen
}
