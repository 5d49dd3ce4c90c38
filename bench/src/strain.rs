//! `tercet-bench filters`: a cluster with too little memory for its key filters, beside one with enough.
//!
//! Invariants: the two take turns, and each turn has a new cluster; a ratio is the median of the rounds, and every other figure their worst.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use tercet_proto::v1;

use crate::WrongUsage;
use crate::bed::{Bed, BedArgs, note};
use crate::figures::{Floor, ratio};
use crate::guard::failures;
use crate::load::{Case, Pace, watched};
use crate::progress::print_as;
use crate::settings::Setup;
use crate::targets::{Row, Table};
use crate::work::WorkArgs;

/// The load with which a cluster reaches its best rate.
const BEST: (Pace, usize) = (Pace::Closed { clients: 4 }, 1_000);
/// A ledger is filled in steps of this length.
const FILL_STEP: Duration = Duration::from_secs(1);
/// How long the nodes are asked for their status, and the pause in between. One that catches up may not answer at once.
const STATUS_TIMEOUT: Duration = Duration::from_secs(60);
const STATUS_PAUSE: Duration = Duration::from_millis(200);
const FILTER_BYTES_PER_KEY: u64 = 2;

/// The load and the clusters.
#[derive(Debug, Args)]
struct Common {
    /// Alternating rounds
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    work: WorkArgs,
    #[command(flatten)]
    bed: BedArgs,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet-bench filters`.
#[derive(Debug, Args)]
#[command(mut_arg("payload", |payload| payload.default_value("0")))]
pub(crate) struct FiltersArgs {
    /// Entries of the ledger before the measurement
    #[arg(long, default_value_t = 10_000_000, value_name = "N")]
    entries: u64,
    /// The filters get the memory for one in so many of their keys, and at least 1 MiB
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    part: u64,
    #[command(flatten)]
    common: Common,
}

/// What one cluster has done.
#[derive(Debug, Default)]
struct Turn {
    entries_per_second: f64,
    /// Requests that have ended without a receipt, after all their attempts.
    failed: u64,
    first_error: Option<String>,
    /// The part of the filters that is in memory in the end.
    loaded: f64,
    floor: Option<Floor>,
}

impl Turn {
    fn ensure_no_failures(&self) -> Result<()> {
        failures::ensure_none("batches", self.failed, self.first_error.as_deref())
    }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    // Of an even number, the lower one.
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(f64::NAN)
}

fn worst(rounds: &[[Turn; 2]], of: fn(&Turn) -> f64) -> f64 {
    rounds.iter().map(|[_, strained]| of(strained)).fold(0.0, f64::max)
}

/// The rates of both turns, and their ratio.
fn rates(rounds: &[[Turn; 2]], names: [&'static str; 2], target: f64) -> Vec<Row> {
    let rate = |which: usize| median(rounds.iter().map(|round| round[which].entries_per_second));
    let ratios = rounds.iter().map(|[easy, strained]| strained.entries_per_second / easy.entries_per_second);
    vec![
        Row::new(names[0], rate(0)),
        Row::new(names[1], rate(1)),
        Row::new("the second over the first", median(ratios)).at_least(target),
        Row::new("batches without a receipt", worst(rounds, |turn| ratio(turn.failed, 1.0))),
    ]
}

pub(crate) async fn statuses(bed: &Bed) -> Result<Vec<v1::NodeStatus>> {
    let client = bed.channels.first().context("no channel")?;
    let (mut all, deadline) = (Vec::new(), Instant::now() + STATUS_TIMEOUT);
    for address in bed.addresses.values() {
        let mut status = client.status(address).await;
        while status.is_err() && Instant::now() < deadline {
            tokio::time::sleep(STATUS_PAUSE).await;
            status = client.status(address).await;
        }
        all.push(status.with_context(|| format!("the status of {address}"))?);
    }
    Ok(all)
}

/// The sum of the groups' terms, each as the node with the highest sum has them.
pub(crate) fn terms(statuses: &[v1::NodeStatus]) -> u64 {
    statuses.iter().map(|status| status.groups.iter().map(|group| group.term).sum()).max().unwrap_or(0)
}

impl Common {
    /// Fills a new cluster with so many entries, and measures one load on it.
    fn turn(&self, bed: &BedArgs, fill: u64) -> Result<Turn> {
        let work = &self.work;
        bed.run(work.entry_bytes(), async |bed: &mut Bed| {
            work.make_journals(bed.channels.first().context("no channel")?).await?;
            let (mut filled, mut number) = (0, 1);
            while filled < fill {
                number += 1;
                let step = Case {
                    warm_up: Duration::ZERO,
                    measured: FILL_STEP,
                    ..work.case(number, BEST.0, BEST.1)
                };
                let outcome = watched(&step, &bed.channels).await?;
                failures::ensure_none("filling", outcome.failed, outcome.first_error.as_deref())?;
                filled += outcome.entries;
                bed.nodes.check()?;
            }
            let case = work.case(0, BEST.0, BEST.1);
            let outcome = watched(&case, &bed.channels).await?;
            bed.nodes.check()?;
            let after = statuses(bed).await?;
            let tables =
                after.iter().flat_map(|status| &status.groups).filter_map(|group| group.archive.as_ref());
            let sum = |of: fn(&v1::ArchiveStatus) -> u64| tables.clone().map(of).sum::<u64>();
            Ok(Turn {
                entries_per_second: ratio(outcome.in_time.1, case.measured.as_secs_f64()),
                failed: outcome.failed,
                first_error: outcome.first_error,
                loaded: ratio(
                    sum(|one| one.loaded_filter_bytes),
                    ratio(sum(|one| one.filter_bytes).max(1), 1.0),
                ),
                floor: bed.floors.first().cloned(),
            })
        })
    }

    fn print(&self, rows: Vec<Row>, rounds: &[[Turn; 2]]) -> Result<()> {
        let floor = rounds.last().and_then(|[_, last]| last.floor.clone());
        let setup = Setup { settings: self.work.settings().and(self.bed.settings()), floor };
        print_as(self.json, &Table { rows, setup })
    }

    fn rounds(&self, round: impl Fn() -> Result<[Turn; 2]>) -> Result<Vec<[Turn; 2]>> {
        self.work.check().context(WrongUsage)?;
        if self.work.read_share() >= 1.0 {
            return Err(anyhow::anyhow!("--reads 100 leaves no batches to measure").context(WrongUsage));
        }
        if self.bed.in_process {
            return Err(
                anyhow::anyhow!("--in-process: each node needs a process of its own").context(WrongUsage)
            );
        }
        let numbered = |number| {
            note(&format!("round {number} of {}", self.rounds));
            round()
        };
        let rounds: Vec<_> = (1..=self.rounds).map(numbered).collect::<Result<_>>()?;
        if rounds.iter().any(|[easy, _]| easy.entries_per_second == 0.0) {
            bail!("no batch was answered in the measured time, even without strain: give more --seconds");
        }
        Ok(rounds)
    }
}

/// Measures batches with too little memory for the filters beside those with enough, and prints the figures with their target.
pub(crate) fn filters(args: &FiltersArgs) -> Result<()> {
    let FiltersArgs { entries, part, common } = args;
    let bytes = entries.saturating_mul(FILTER_BYTES_PER_KEY) / part;
    let short =
        common.bed.with_serve_flags(vec![format!("--key-filter-mib={}", bytes.div_ceil(1 << 20).max(1))]);
    let rounds =
        common.rounds(|| Ok([common.turn(&common.bed, *entries)?, common.turn(&short, *entries)?]))?;
    let mut rows = rates(&rounds, ["entries/s with all filters", "entries/s with a part"], 0.7);
    rows.push(Row::new("that part in the end", worst(&rounds, |turn| turn.loaded)));
    common.print(rows, &rounds)?;
    rounds.iter().flatten().try_for_each(Turn::ensure_no_failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_the_median_of_the_rounds_and_says_whether_it_meets_its_target() {
        let turn = |entries_per_second| Turn { entries_per_second, ..Turn::default() };
        let rounds = [[turn(100.0), turn(90.0)], [turn(200.0), turn(100.0)], [turn(400.0), turn(300.0)]];
        for (target, verdict) in [(0.75, "at least 0.75: met"), (0.8, "at least 0.8: MISSED")] {
            let table =
                Table { rows: rates(&rounds, ["a", "b"], target), setup: Setup::default() }.to_string();
            assert!(table.contains(&format!("0.75  {verdict}")), "{table}");
        }
    }
}
