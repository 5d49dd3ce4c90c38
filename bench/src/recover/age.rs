//! `tercet-bench age`: whether a node's start and memory stay flat as a ledger ages under each kind of work.
//!
//! Invariants: each kind has a cluster of its own, which grows through both sizes; the start is the first one after the load, so it has whatever
//! the load has left to tidy up; nothing is left behind unless `--keep` is given or something failed.

mod report;
mod work;

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use tercet_testbed::program::find_tercet;

use self::report::{Aged, Measured, Report};
use self::work::{Load, Work};
use super::cluster::{Cluster, followers_to_lose};
use super::disk::Disk;
use super::start::start;
use crate::WrongUsage;
use crate::bed::DiskArg;
use crate::kept::Kept;
use crate::progress::{note, say_default_journals};
use crate::scratch::run_in;
use crate::settings::Given;

/// No date is sealed beyond the year 2300.
const DAYS_MAX: u64 = 100_000;

/// Arguments of `tercet-bench age`.
#[derive(Debug, Args)]
pub(crate) struct AgeArgs {
    #[command(flatten)]
    given: Given,
    /// The two sizes, in payments
    #[arg(long, value_delimiter = ',', default_values_t = [1_000_000, 10_000_000], value_name = "N,N")]
    payments: Vec<u64>,
    /// The two sizes of the work `days`, in sealed days
    #[arg(long, value_delimiter = ',', default_values_t = [365, 3_650], value_name = "N,N")]
    days: Vec<u64>,
    /// Only these kinds of work
    #[arg(long, value_enum, value_delimiter = ',', value_name = "WORK,...")]
    only: Vec<Work>,
    /// Clients, each with one request after the other
    #[arg(long, default_value_t = 4, value_name = "N")]
    clients: usize,
    /// Payments of a request
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    batch: usize,
    /// Where the nodes keep their data: a directory on the disk to be measured
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// How nodes access the disk
    #[arg(long, value_enum, default_value_t = DiskArg::Auto)]
    disk: DiskArg,
    /// The `tercet` executable [default: that of $TERCET_BIN, else beside this one, else target/release/tercet]
    #[arg(long, value_name = "FILE")]
    tercet: Option<PathBuf>,
    /// Keep the nodes' data and output
    #[arg(long)]
    keep: bool,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

impl AgeArgs {
    fn check(&self) -> Result<()> {
        let are_two = |sizes: &[u64]| matches!(sizes, [small, large] if 0 < *small && small < large);
        ensure!(are_two(&self.payments), "--payments: two sizes above 0, the smaller one first");
        ensure!(are_two(&self.days), "--days: two sizes above 0, the smaller one first");
        ensure!(self.days.iter().all(|days| *days <= DAYS_MAX), "--days: at most {DAYS_MAX}");
        ensure!(self.clients > 0 && self.batch > 0, "--clients and --batch: at least 1 each");
        let (has_days, is_all) = (self.only.contains(&Work::Days), self.only.is_empty());
        let has_only_days = !is_all && self.only.iter().all(|work| *work == Work::Days);
        self.given.refuse(&["--days"], !is_all && !has_days, "without the work days")?;
        self.given.refuse(&["--payments", "--batch", "--clients"], has_only_days, "on the work days")
    }
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &AgeArgs) -> Result<()> {
    args.check().context(WrongUsage)?;
    say_default_journals();
    let tercet = find_tercet(args.tercet.as_deref())?;
    let mut works = Vec::new();
    let ended = run_in(&args.dir, "age", args.keep, async |dir: &Path| {
        for &work in
            Work::value_variants().iter().filter(|work| args.only.is_empty() || args.only.contains(work))
        {
            let dir = dir.join(format!("{work:?}").to_lowercase());
            works.push(age(args, &tercet, &dir, work).await.with_context(|| work.describe())?);
        }
        Ok(())
    });
    Kept::of((!works.is_empty()).then_some(Report { works }), ended)?.print_as(args.json)
}

/// Lets a new cluster grow through both sizes.
async fn age(args: &AgeArgs, tercet: &Path, dir: &Path, work: Work) -> Result<Aged> {
    let mut cluster = Cluster::start(args.disk.setting(), args.clients, tercet, dir)?;
    let (leader, _) = cluster.settled().await?;
    let node = followers_to_lose(cluster.topology(), &leader).into_iter().next().context("no follower")?;
    let mut load = Load::begin(work, cluster.channels(), args.batch).await?;
    let mut sizes = Vec::new();
    for &size in if work == Work::Days { &args.days } else { &args.payments } {
        note(&format!("{}: up to {size}", work.describe()));
        load.grow_to(size).await?;
        sizes.push(measure(&mut cluster, &node, size).await?);
    }
    cluster.stop().await?;
    if !args.keep {
        std::fs::remove_dir_all(dir).with_context(|| dir.display().to_string())?;
    }
    Ok(Aged::new(work, sizes))
}

/// Measures a follower that has run through the whole load since the last size, and its next start.
async fn measure(cluster: &mut Cluster, node: &str, size: u64) -> Result<Measured> {
    let (_, point) = cluster.settled().await?;
    let status = cluster.group_of(node).await.with_context(|| format!("{node} does not answer"))?;
    let load_peak_bytes = cluster.usage(node)?.peak_bytes;
    cluster.stop_node(node).await?;
    let disk = Disk::of(&cluster.data_dir(node))?;
    let begin = Instant::now();
    start(cluster, node, point).await?;
    Ok(Measured {
        size,
        entries: point.entries,
        start_seconds: begin.elapsed().as_secs_f64(),
        start_peak_bytes: cluster.usage(node)?.peak_bytes,
        load_peak_bytes,
        filter_bytes: status.archive.map_or(0, |archive| archive.loaded_filter_bytes),
        disk,
    })
}
