//! The figures of `tercet-bench failover`: JSON for programs, tables for people.

use std::fmt;

use anyhow::{Result, bail};
use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{CellAlignment, Table};
use serde::{Deserialize, Serialize};

use super::cluster::Fault;
use crate::machine::Machine;
use crate::report::median;

/// One loss of the leader's zone.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Round {
    /// How it was lost.
    pub(crate) kind: Fault,
    /// The zone.
    pub(crate) zone: String,
    /// The leader before the fault.
    pub(crate) leader: String,
    /// The first leader after it, as a node reported it.
    pub(crate) new_leader: String,
    /// The longest pause between two acknowledgements.
    pub(crate) gap_ms: f64,
    /// From the fault until a node first reported a leader elsewhere.
    pub(crate) elected_ms: Option<f64>,
    /// Entries acknowledged since the previous round.
    pub(crate) acknowledged: usize,
    /// How many of these could not be read back.
    pub(crate) lost: usize,
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let elected = self.elected_ms.map_or("?".to_owned(), |ms| format!("{ms:.0}"));
        write!(
            f,
            "{} -> {}  gap {:>6.1} ms, leader after {elected:>4} ms, {} acknowledged, {} lost",
            self.leader, self.new_leader, self.gap_ms, self.acknowledged, self.lost
        )
    }
}

/// All figures of one run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The machine that it ran on.
    pub(crate) machine: Machine,
    /// Raft's timing.
    pub(crate) timing: String,
    /// Requests that ended without a receipt.
    pub(crate) failed_requests: u64,
    /// The rounds, in their order.
    pub(crate) rounds: Vec<Round>,
}

/// The value that this percentage of the values is at or below; `sorted` is not empty.
fn percentile(sorted: &[f64], percent: usize) -> f64 {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied().unwrap_or_default()
}

fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values
}

/// How long clients waited after one kind of fault, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Waits {
    /// After which fault.
    pub(crate) after: Fault,
    /// The median.
    pub(crate) median_ms: f64,
    /// The longest.
    pub(crate) longest_ms: f64,
}

impl Waits {
    /// Whether both are below their marks.
    pub(crate) fn are_short(&self) -> bool {
        let (median_ms, longest_ms) = self.after.marks_ms();
        self.median_ms < median_ms && self.longest_ms < longest_ms
    }
}

impl Report {
    /// Without any round yet.
    pub(super) fn new(timing: String) -> Self {
        Self { machine: Machine::this(), timing, failed_requests: 0, rounds: Vec::new() }
    }

    /// Entries that were acknowledged.
    pub(crate) fn acknowledged(&self) -> usize {
        self.rounds.iter().map(|round| round.acknowledged).sum()
    }

    /// How many of them could not be read back.
    pub(crate) fn lost(&self) -> usize {
        self.rounds.iter().map(|round| round.lost).sum()
    }

    /// An error if an acknowledged entry was lost.
    pub(crate) fn ensure_nothing_lost(&self) -> Result<()> {
        match self.lost() {
            0 => Ok(()),
            lost => bail!("{lost} of {} acknowledged payments were lost", self.acknowledged()),
        }
    }

    /// How long clients waited after each kind of fault that was tried.
    pub(crate) fn waits(&self) -> Vec<Waits> {
        let of = |after| {
            let rounds = self.rounds.iter().filter(|round| round.kind == after);
            let gaps = sorted(rounds.map(|round| round.gap_ms));
            let longest_ms = *gaps.last()?;
            Some(Waits { after, median_ms: median(gaps), longest_ms })
        };
        [Fault::Kill, Fault::Blackhole].into_iter().filter_map(of).collect()
    }

    fn row(&self, kind: Fault) -> Option<Vec<String>> {
        let rounds: Vec<&Round> = self.rounds.iter().filter(|round| round.kind == kind).collect();
        let gaps = sorted(rounds.iter().map(|round| round.gap_ms));
        let elected: Vec<f64> = rounds.iter().filter_map(|round| round.elected_ms).collect();
        let (least, most) = (gaps.first()?, gaps.last()?);
        let ms = |value: f64| format!("{value:.0} ms");
        let elected_ms = if elected.is_empty() { String::new() } else { ms(median(elected)) };
        Some(vec![
            kind.to_string(),
            rounds.len().to_string(),
            ms(*least),
            ms(median(gaps.clone())),
            ms(percentile(&gaps, 90)),
            ms(*most),
            elected_ms,
            rounds.iter().map(|round| round.acknowledged).sum::<usize>().to_string(),
            rounds.iter().map(|round| round.lost).sum::<usize>().to_string(),
        ])
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.machine)?;
        writeln!(f, "five nodes, one-way delays as half the declared round trips; {}", self.timing)?;
        let mut table = Table::new();
        table.load_style(UTF8_FULL_CONDENSED).set_header([
            "leader's zone lost by",
            "rounds",
            "gap min",
            "median",
            "p90",
            "max",
            "leader elected (median)",
            "acknowledged",
            "lost",
        ]);
        for column in table.column_iter_mut().skip(1) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        for row in [Fault::Kill, Fault::Blackhole].into_iter().filter_map(|kind| self.row(kind)) {
            table.add_row(row);
        }
        writeln!(f, "{table}")?;
        for kind in [Fault::Kill, Fault::Blackhole] {
            let gaps: Vec<String> = self
                .rounds
                .iter()
                .filter(|round| round.kind == kind)
                .map(|round| format!("{:.0}", round.gap_ms))
                .collect();
            if !gaps.is_empty() {
                writeln!(f, "{kind}, ms: {}", gaps.join(" "))?;
            }
        }
        for Waits { after, .. } in self.waits().iter().filter(|waits| !waits.are_short()) {
            let (median_ms, longest_ms) = after.marks_ms();
            writeln!(
                f,
                "{after} took longer than it should: median below {median_ms} ms, maximum below {longest_ms} ms"
            )?;
        }
        write!(f, "requests that ended without a receipt: {}", self.failed_requests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_values_that_were_measured() {
        let values = sorted([5.0, 1.0, 3.0, 2.0, 4.0].into_iter());
        assert_eq!([1, 50, 90, 100].map(|percent| percentile(&values, percent)), [1.0, 3.0, 5.0, 5.0]);
        assert_eq!(percentile(&[7.0], 50), 7.0);
    }

    /// Regression: of two losses the shorter wait was called the median, so a run of few rounds looked better than it was, and `diff` gave
    /// another number for the same file.
    #[test]
    fn the_median_of_two_losses_lies_between_them() {
        let round = |gap_ms| Round {
            kind: Fault::Kill,
            zone: "a".into(),
            leader: "a1".into(),
            new_leader: "b1".into(),
            gap_ms,
            elected_ms: Some(gap_ms),
            acknowledged: 1,
            lost: 0,
        };
        let mut report = Report::new(String::new());
        report.rounds = vec![round(300.0), round(100.0)];
        assert_eq!(report.waits()[0].median_ms, 200.0);
        let row = report.row(Fault::Kill).unwrap();
        assert_eq!((row[3].as_str(), row[6].as_str()), ("200 ms", "200 ms"));
    }
}
