//! The figures of `commands`, with the worst case first.
//!
//! Invariants: a figure is the median of the rounds; a ratio divides two turns of one round.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::machine::Machine;
use crate::plot::grouped;
use crate::report::{median, table};
use crate::settings::Setup;

/// What a command or a client has used for so many payments.
#[derive(Default)]
pub(super) struct Spent {
    pub(super) payments: usize,
    pub(super) took: Duration,
    pub(super) cpu_seconds: f64,
    /// None for work in the benchmark's own process.
    pub(super) peak_mib: Option<f64>,
}

/// The figures of a case. CPU times are for one payment.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Cost {
    pub(super) payments: f64,
    command_cpu_us: f64,
    nodes_cpu_us: f64,
    seconds: f64,
    peak_mib: Option<f64>,
    node_peak_mib: f64,
}

impl Cost {
    pub(super) fn new(spent: &Spent, nodes_cpu_seconds: f64, node_peak_mib: f64) -> Self {
        let payments = spent.payments as f64;
        // Rounding can make a difference of equal times negative.
        Self {
            payments,
            command_cpu_us: spent.cpu_seconds.max(0.0) * 1e6 / payments,
            nodes_cpu_us: nodes_cpu_seconds.max(0.0) * 1e6 / payments,
            seconds: spent.took.as_secs_f64(),
            peak_mib: spent.peak_mib,
            node_peak_mib,
        }
    }

    fn cpu_us(&self) -> f64 {
        self.command_cpu_us + self.nodes_cpu_us
    }

    /// None without a round.
    fn median(rounds: &[Self]) -> Option<Self> {
        let middle = |figure: fn(&Self) -> f64| median(rounds.iter().map(figure).collect());
        Some(Self {
            payments: middle(|cost| cost.payments),
            command_cpu_us: middle(|cost| cost.command_cpu_us),
            nodes_cpu_us: middle(|cost| cost.nodes_cpu_us),
            seconds: middle(|cost| cost.seconds),
            peak_mib: rounds.first()?.peak_mib.map(|_| middle(|cost| cost.peak_mib.unwrap_or_default())),
            node_peak_mib: middle(|cost| cost.node_peak_mib),
        })
    }
}

/// One turn of a case.
pub(super) struct Sample {
    pub(super) case: &'static str,
    pub(super) size: usize,
    /// Whether the program is that of `--with-tercet`.
    pub(super) is_other: bool,
    pub(super) cost: Cost,
}

#[derive(Serialize)]
pub(super) struct Case {
    name: &'static str,
    /// The usual size, and then the large one.
    sizes: Vec<Size>,
}

#[derive(Serialize)]
struct Size {
    #[serde(flatten)]
    cost: Cost,
    other: Option<Cost>,
    /// The CPU time of command and nodes, divided by that with the other program.
    cpu_over_other: Option<f64>,
}

/// The cases by their CPU time for a payment at the last size, in the command and the nodes together.
pub(super) fn worst_first(samples: &[Sample]) -> Vec<Case> {
    let mut turns: BTreeMap<_, BTreeMap<_, [Vec<Cost>; 2]>> = BTreeMap::new();
    for Sample { case, size, is_other, cost } in samples {
        turns.entry(*case).or_default().entry(size).or_default()[usize::from(*is_other)].push(*cost);
    }
    let size = |[own, other]: &[Vec<Cost>; 2]| {
        let ratios = own.iter().zip(other).map(|(own, other)| own.cpu_us() / other.cpu_us());
        let cpu_over_other = Some(median(ratios.collect())).filter(|ratio| ratio.is_finite());
        Some(Size { cost: Cost::median(own)?, other: Cost::median(other), cpu_over_other })
    };
    let mut cases = Vec::from_iter(
        turns.iter().map(|(name, sizes)| Case { name, sizes: sizes.values().filter_map(size).collect() }),
    );
    let cpu_us = |case: &Case| case.sizes.last().map_or(0.0, |size| size.cost.cpu_us());
    cases.sort_by(|one, other| cpu_us(other).total_cmp(&cpu_us(one)));
    cases
}

#[derive(Serialize)]
pub(super) struct Report {
    pub(super) machine: Machine,
    pub(super) cases: Vec<Case>,
    /// The cases whose client cannot start, and why.
    pub(super) not_measured: BTreeMap<&'static str, String>,
    #[serde(flatten)]
    pub(super) setup: Setup,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut header =
            vec!["case", "payments", "CPU us", "nodes' CPU us", "seconds", "peak MiB", "a node's MiB"];
        let has_other = self.cases.iter().flat_map(|case| &case.sizes).any(|size| size.other.is_some());
        header.extend(has_other.then_some("CPU / other's"));
        let mut table = table(&header);
        let mut add = |title: &str, cost: &Cost, ratio: Option<f64>| {
            let Cost { payments, command_cpu_us, nodes_cpu_us, seconds, peak_mib, node_peak_mib } = *cost;
            let times = [payments, command_cpu_us, nodes_cpu_us, seconds].map(grouped);
            let memory = [peak_mib, Some(node_peak_mib)].map(|mib| mib.map(grouped).unwrap_or_default());
            let cells = [title.to_owned()].into_iter().chain(times).chain(memory);
            table.add_row(Vec::from_iter(cells.chain(ratio.map(|ratio| format!("{ratio:.2}")))));
        };
        for Case { name, sizes } in &self.cases {
            for Size { cost, other, cpu_over_other } in sizes {
                add(name, cost, *cpu_over_other);
                if let Some(other) = other {
                    add("  the other program", other, None);
                }
            }
        }
        writeln!(f, "{}\n{}", self.machine, self.setup)?;
        write!(f, "five nodes, a default journal of class geo; CPU times are for one payment\n{table}")?;
        self.not_measured.iter().try_for_each(|(name, why)| write!(f, "\nnot measured: {name}: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_large_size_decides_the_order_and_rounds_are_paired() {
        let turns = [
            ("flat", 1, false, 90.0),
            ("flat", 10, false, 5.0),
            ("growing", 1, false, 1.0),
            ("growing", 10, false, 10.0),
            ("growing", 10, true, 40.0),
            ("growing", 10, true, 40.0),
            ("growing", 10, false, 30.0),
        ];
        let cases = worst_first(&turns.map(|(case, size, is_other, nodes_cpu_us)| Sample {
            case,
            size,
            is_other,
            cost: Cost { nodes_cpu_us, ..Cost::default() },
        }));
        assert_eq!([cases[0].name, cases[1].name], ["growing", "flat"]);
        let large = &cases[0].sizes[1];
        assert_eq!((large.cost.cpu_us(), large.cpu_over_other), (20.0, Some(0.5)));
    }
}
