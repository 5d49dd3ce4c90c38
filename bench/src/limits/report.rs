//! The figures of `limits`, and their verdicts.
//!
//! Invariant: time and memory are the medians of the rounds, but a slow payment or a change of leader counts in any round and at either size.

use std::fmt;
use std::ops::Range;
use std::time::Instant;

use serde::Serialize;

use super::Case;
use super::measure::Figures;
use crate::report::{median, table};
use crate::settings::Setup;

const MAX_GROWTH: f64 = 15.0;
const SLOW_PAYMENT_MS: f64 = 1_000.0;
/// Smaller figures at the tenth count as these, because one flush or one buffer can change them severalfold.
const NOISE_MS: f64 = 50.0;
const NOISE_MIB: f64 = 16.0;

#[derive(Debug, Clone, Copy)]
enum Target {
    Time,
    Memory,
    SlowestPayment,
    LeaderChanges,
}

impl Target {
    fn is_met(self, tenth: f64, full: f64) -> bool {
        match self {
            Self::Time => full <= MAX_GROWTH * tenth.max(NOISE_MS),
            Self::Memory => full <= MAX_GROWTH * tenth.max(NOISE_MIB),
            Self::SlowestPayment => tenth < SLOW_PAYMENT_MS && full < SLOW_PAYMENT_MS,
            Self::LeaderChanges => tenth + full == 0.0,
        }
    }
}

#[derive(Serialize)]
struct Row {
    what: String,
    tenth: f64,
    full: f64,
    ratio: Option<f64>,
    /// The verdict, if the case has targets.
    met: Option<bool>,
    /// The nodes' CPU time and the slowest payment during a step, at both sizes.
    cpu_ms: Option<[f64; 2]>,
    slowest_payment_ms: Option<[f64; 2]>,
}

#[derive(Serialize)]
pub(super) struct CaseReport {
    name: String,
    limit: usize,
    sizes: [usize; 2],
    rows: Vec<Row>,
}

fn millis(span: &Range<Instant>) -> f64 {
    (span.end - span.start).as_secs_f64() * 1e3
}

fn highest(values: impl Iterator<Item = f64>) -> f64 {
    values.fold(0.0, f64::max)
}

fn slowest_during(run: &Figures, step: &Range<Instant>) -> f64 {
    highest(
        run.payments
            .iter()
            .filter(|payment| payment.start < step.end && step.start < payment.end)
            .map(millis),
    )
}

impl CaseReport {
    /// Summarises the rounds at the tenth and at the full size.
    pub(super) fn new(case: Case, sizes: [usize; 2], runs: &[Vec<Figures>; 2]) -> Self {
        let medians = |figure: &dyn Fn(&Figures) -> f64| {
            runs.each_ref().map(|runs| median(runs.iter().map(figure).collect()))
        };
        let worst =
            |figure: &dyn Fn(&Figures) -> f64| runs.each_ref().map(|runs| highest(runs.iter().map(figure)));
        let row = |what: &str, target: Target, [tenth, full]: [f64; 2]| {
            let ratio = (tenth > 0.0).then(|| full / tenth);
            let met = case.has_targets().then(|| target.is_met(tenth, full));
            Row { what: what.to_owned(), tenth, full, ratio, met, cpu_ms: None, slowest_payment_ms: None }
        };
        let steps = runs[0][0].steps.iter().enumerate().map(|(at, step)| {
            assert!(
                runs.iter().flatten().all(|run| run.steps[at].name == step.name),
                "the runs' steps differ"
            );
            Row {
                cpu_ms: Some(medians(&|run| run.steps[at].cpu_ms / run.steps[at].passes)),
                slowest_payment_ms: Some(worst(&|run| slowest_during(run, &run.steps[at].span))),
                ..row(
                    &format!("{}, ms", step.name),
                    Target::Time,
                    medians(&|run| millis(&run.steps[at].span) / run.steps[at].passes),
                )
            }
        });
        let slowest = worst(&|run| highest(run.payments.iter().map(millis)));
        let totals = [
            row("a node's added peak memory, MiB", Target::Memory, medians(&|run| run.added_mib)),
            row("slowest payment, ms", Target::SlowestPayment, slowest),
            row("changes of leader", Target::LeaderChanges, worst(&|run| run.leader_changes as f64)),
        ];
        Self { name: case.name(), limit: case.limit(), sizes, rows: steps.chain(totals).collect() }
    }
}

#[derive(Serialize)]
pub(super) struct Report {
    pub(super) cases: Vec<CaseReport>,
    #[serde(flatten)]
    pub(super) setup: Setup,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let both = |pair: Option<[f64; 2]>| {
            pair.map(|[tenth, full]| format!("{tenth:.0} / {full:.0}")).unwrap_or_default()
        };
        write!(f, "{}", self.setup)?;
        for CaseReport { name, limit, sizes, rows } in &self.cases {
            let [tenth, full] = sizes.map(|size| format!("at {size}"));
            let mut table =
                table(&[name, &tenth, &full, "ratio", "target", "nodes' CPU, ms", "slowest payment, ms"]);
            for row in rows {
                table.add_row([
                    row.what.clone(),
                    format!("{:.0}", row.tenth),
                    format!("{:.0}", row.full),
                    row.ratio.map(|ratio| format!("{ratio:.1}")).unwrap_or_default(),
                    row.met.map_or("none", |met| if met { "met" } else { "MISSED" }).to_owned(),
                    both(row.cpu_ms),
                    both(row.slowest_payment_ms),
                ]);
            }
            write!(f, "\n{table}")?;
            if sizes[1] < *limit {
                write!(f, "\n{name}: run up to {} of {limit}; --{name} raises that", sizes[1])?;
            }
        }
        write!(
            f,
            "\nthe last two columns have both sizes; the size of an entry is its postings\n\
             targets: at most {MAX_GROWTH} times the first figure, which counts as at least {NOISE_MS} ms or {NOISE_MIB} MiB; payments under {SLOW_PAYMENT_MS} ms; no change of leader"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::Target::{LeaderChanges, Memory, SlowestPayment, Time};

    #[test]
    fn targets_allow_for_noise_only_in_small_figures() {
        for (target, tenth, full, is_met) in [
            (Time, 100.0, 1_500.0, true),
            (Time, 100.0, 1_501.0, false),
            (Time, 1.0, 750.0, true),
            (Time, 1.0, 751.0, false),
            (Memory, 20.0, 300.0, true),
            (Memory, 20.0, 301.0, false),
            (Memory, 0.0, 240.0, true),
            (Memory, 0.0, 241.0, false),
            (SlowestPayment, 1.0, 999.0, true),
            (SlowestPayment, 999.0, 1_000.0, false),
            (SlowestPayment, 1_000.0, 1.0, false),
            (LeaderChanges, 0.0, 0.0, true),
            (LeaderChanges, 0.0, 1.0, false),
            (LeaderChanges, 1.0, 0.0, false),
        ] {
            assert_eq!(target.is_met(tenth, full), is_met, "{target:?}: {tenth}, {full}");
        }
    }
}
