//! `tercet-bench recover`: how a node comes back as the ledger grows, and how much throughput the cluster loses meanwhile.
//!
//! It uses up to three clusters, one after the other, on the same disk. The first is filled with batches up to each size in turn, and
//! the second with lone appends. At each size, one follower is stopped and started in each possible way (`start`), and the archive is
//! measured (`archive`). The third is filled up to the first size. There, a new node is seeded under load (`seed`), then one node
//! after the other is down under load (`down`). These loads run for seconds, so they would change the sizes that are to be compared.
//!
//! Invariant: nothing is left behind unless `--keep` is given or something failed.

pub(crate) mod age;
mod archive;
mod cluster;
mod copying;
pub(crate) mod curves;
mod disk;
mod down;
mod marks;
mod pressure;
pub(crate) mod report;
mod seed;
pub(crate) mod size;
pub(crate) mod start;

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use tercet_testbed::program::find_tercet;

use crate::WrongUsage;
use crate::bed::DiskArg;
use crate::guard::failures;
use crate::kept::Kept;
use crate::outputs::Output;
use crate::plot;
use crate::progress::{note, print_as};
use crate::scratch::run_in;
use crate::settings::{Given, Settings};
use crate::work::WorkArgs;
use cluster::{Cluster, followers_to_lose};
use disk::Disk;
use down::{Down, Turn};
use pressure::{Appends, Loads, fill};
use report::Report;
use seed::Seeding;
use size::Size;

/// Arguments of `tercet-bench recover`.
#[derive(Debug, Args)]
#[command(mut_arg("seconds", |arg| arg.default_value("3")), mut_arg("warmup", |arg| arg.default_value("1")))]
// It stops remote nodes, too, and measures class city meanwhile.
#[command(mut_arg("class", |arg| arg.default_value("city")))]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    given: Given,
    /// Sizes of the ledger, rising: at each size a follower is started several times
    #[arg(long, value_delimiter = ',', default_values_t = [1_000_000], value_name = "N,N...")]
    entries: Vec<u64>,
    /// Sizes of a second ledger, rising, which one client fills with one entry a request
    #[arg(long, value_delimiter = ',', value_name = "N,N...")]
    lone: Vec<u64>,
    /// Starts without the index and after missed entries only at the last size
    #[arg(long)]
    brief: bool,
    /// How often a start after a kill or a clean stop is measured; the middle one counts
    #[arg(long, default_value_t = 1, value_name = "N")]
    repeats: usize,
    /// Only these parts
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PART,...")]
    only: Vec<Part>,
    /// How long the load goes on while the follower is away
    #[arg(long, default_value_t = 5.0, value_name = "SECONDS")]
    away: f64,
    /// How often each node is down, alternating with all five nodes up
    #[arg(long, default_value_t = 2, value_name = "N")]
    rounds: usize,
    /// The nodes that are down in turn [default: the last one of each zone but the leader's]
    #[arg(long, value_delimiter = ',', value_name = "NODE,...")]
    down: Vec<String>,
    /// Clients with one entry per request
    #[arg(long, default_value_t = 256, value_name = "N")]
    clients: usize,
    /// Clients with batches
    #[arg(long, default_value_t = 4, value_name = "N")]
    batch_clients: usize,
    /// Entries of a batch
    #[arg(long, default_value_t = 1_000, value_name = "ENTRIES")]
    batch: usize,
    #[command(flatten)]
    work: WorkArgs,
    /// Connections that the clients share
    #[arg(long, default_value_t = 4, value_name = "N")]
    channels: usize,
    /// Where the nodes keep their data: a directory on the disk to be measured
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// How nodes access the disk
    #[arg(long, value_enum, default_value_t = DiskArg::Auto)]
    disk: DiskArg,
    /// The `tercet` executable [default: that of $TERCET_BIN, else beside this one, else target/release/tercet]
    #[arg(long, value_name = "FILE")]
    tercet: Option<PathBuf>,
    /// The JSON of the same command with another build, whose throughput is compared
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Draw start, memory, log, disk and throughput against size as SVG
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Write the JSON into this file, too
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Keep the nodes' data and output
    #[arg(long)]
    keep: bool,
    /// Print JSON instead of tables
    #[arg(long)]
    json: bool,
}

/// The parts of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// A follower comes back at each size
    Start,
    /// Units, tables and old entries at each size; a new node beside a plain copy at the last
    Archive,
    /// A new node is seeded under load
    Seed,
    /// One node is down under load
    Down,
}

impl RecoverArgs {
    fn check(&self) -> Result<()> {
        let rise = |sizes: &[u64]| !sizes.contains(&0) && sizes.is_sorted_by(|one, next| one < next);
        if self.entries.is_empty() || !rise(&self.entries) {
            bail!("--entries: at least one size above 0, each above the one before");
        }
        if !rise(&self.lone) {
            bail!("--lone: each size above 0, and above the one before");
        }
        if !self.grows() && (!self.lone.is_empty() || self.plot.is_some() || self.baseline.is_some()) {
            bail!("--lone, --plot and --baseline need the part start or archive");
        }
        if self.plot.is_some() && self.plot == self.save {
            bail!("--plot and --save name the same file");
        }
        let counts = [self.clients, self.batch_clients, self.batch, self.channels, self.rounds, self.repeats];
        if counts.contains(&0) {
            bail!("--clients, --batch-clients, --batch, --channels, --rounds and --repeats: at least 1 each");
        }
        if !(self.away > 0.0 && self.away <= 86_400.0) {
            bail!("--away {}: above 0, at most a day", self.away);
        }
        if self.work.read_share() > 0.0 {
            bail!("--reads: the load of recover only appends");
        }
        let (given, has_turns) = (&self.given, self.does(Part::Seed) || self.does(Part::Down));
        given.refuse(&["--brief", "--repeats"], !self.does(Part::Start), "without the part start")?;
        given.refuse(&["--down", "--rounds"], !self.does(Part::Down), "without the part down")?;
        given.refuse(&["--clients"], !has_turns, "without the part seed or down")?;
        given.refuse(
            &["--entries"],
            !self.grows() && self.entries.len() > 1,
            "beyond its first size without the part start or archive",
        )?;
        self.work.check()
    }

    fn warn_of_unused_times(&self) {
        let has_turns = self.does(Part::Seed) || self.does(Part::Down);
        self.given.warn(&["--away"], !self.does(Part::Start), "without the part start");
        self.given.warn(&["--seconds", "--warmup"], !has_turns, "without the part seed or down");
    }

    /// The arguments that decide what the loads consist of.
    fn settings(&self) -> Settings {
        let mut settings = self.work.settings().with("channels", self.channels);
        settings.0.retain(|name, _| !["seconds", "warmup"].contains(&name.as_str()));
        settings
    }

    fn does(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }

    /// Whether a ledger is measured at each size.
    fn grows(&self) -> bool {
        self.does(Part::Start) || self.does(Part::Archive)
    }

    /// The loads in words.
    fn describe(&self) -> String {
        let Self { work, clients, batch_clients, batch, .. } = self;
        let (class, load, payload) = (work.class_name(), work.load_name(), work.payload);
        format!(
            "class {class}, {load} load, payload {payload} bytes, {clients} clients with one entry a request, {batch_clients} with {batch}"
        )
    }

    /// Reads the report of `--baseline`, which must be of the same loads.
    fn baseline(&self) -> Result<Option<Box<Report>>> {
        let Some(file) = &self.baseline else { return Ok(None) };
        let read = || {
            let mut report: Box<Report> = serde_json::from_slice(&std::fs::read(file)?)?;
            if report.loads != self.describe() {
                bail!("it has other loads: {}", report.loads);
            }
            // Reports of earlier releases have no settings.
            if !report.settings.0.is_empty() && report.settings != self.settings() {
                bail!("it has other settings: {}", report.settings);
            }
            let shares = |sizes: &[Size], goals: &[u64]| sizes.iter().any(|size| goals.contains(&size.goal));
            if !shares(&report.sizes, &self.entries) && !shares(&report.lone_sizes, &self.lone) {
                bail!("it has none of these sizes");
            }
            report.baseline = None;
            Ok(Some(report))
        };
        read().with_context(|| format!("--baseline {}", file.display()))
    }

    fn loads(&self) -> Loads<'_> {
        Loads::new(&self.work, self.clients, self.batch_clients, self.batch)
    }
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &RecoverArgs) -> Result<()> {
    args.check().context(WrongUsage)?;
    let curves = Output::claim("--plot", args.plot.as_deref(), plot::is_own)?;
    let saved = Output::claim("--save", args.save.as_deref(), is_report)?;
    let Kept { figures: report, ended } = figures(args)?;
    let printed = print_as(args.json, &report);
    if let Some(saved) = saved {
        saved.write(&serde_json::to_string_pretty(&report)?)?;
    }
    if let Some(curves) = curves {
        curves.write(&plot::sheet(curves::plots(&report.ledgers()).iter().map(|(plot, _)| plot))?)?;
    }
    printed.and(ended)
}

/// Whether a file is what `--save` writes.
fn is_report(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| serde_json::from_reader::<_, Report>(BufReader::new(file)).is_ok())
}

/// Measures all parts.
pub(crate) fn figures(args: &RecoverArgs) -> Result<Kept<Report>> {
    args.check().context(WrongUsage)?;
    args.warn_of_unused_times();
    let baseline = args.baseline().context(WrongUsage)?;
    let tercet = find_tercet(args.tercet.as_deref())?;
    let mut found = Found::default();
    let ended = run_in(&args.dir, "recover", args.keep, async |dir: &Path| {
        measure(args, &tercet, dir, &mut found).await
    });
    let Found { sizes, lone_sizes, seeding, turns } = found;
    let ended = ended.and_then(|()| {
        let seeding = seeding.iter().map(|load| (&load.load, load.failed, &load.first_error));
        let down = turns
            .iter()
            .flat_map(|turn| &turn.loads)
            .map(|load| (&load.name, load.failed, &load.first_error));
        seeding
            .chain(down)
            .try_for_each(|(name, failed, error)| failures::ensure_none(name, failed, error.as_deref()))
    });
    let has_figures = !sizes.is_empty() || seeding.is_some() || !turns.is_empty();
    let down = (!turns.is_empty()).then(|| Down::new(turns));
    Kept::of(
        has_figures.then(|| Report {
            settings: args.settings(),
            ..Report::new(args.describe(), [sizes, lone_sizes], seeding, down, baseline)
        }),
        ended,
    )
}

/// What has been measured so far.
#[derive(Default)]
struct Found {
    sizes: Vec<Size>,
    lone_sizes: Vec<Size>,
    seeding: Option<Seeding>,
    turns: Vec<Turn>,
}

async fn measure(args: &RecoverArgs, tercet: &Path, dir: &Path, found: &mut Found) -> Result<()> {
    if args.grows() {
        grow(args, tercet, &dir.join("start"), Appends::Batches, &mut found.sizes).await?;
    }
    if !args.lone.is_empty() {
        grow(args, tercet, &dir.join("lone"), Appends::Lone, &mut found.lone_sizes).await?;
    }
    if args.does(Part::Seed) || args.does(Part::Down) {
        let (mut cluster, _) = begin(args, tercet, &dir.join("load")).await?;
        let loads = args.loads();
        let first = args.entries.first().context("no size")?;
        fill(&mut cluster, &loads, Appends::Batches, *first).await?;
        if args.does(Part::Seed) {
            found.seeding = Some(seed::measure(&mut cluster, &loads).await?);
        }
        if args.does(Part::Down) {
            down::measure(&mut cluster, &loads, &args.down, args.rounds, &mut found.turns).await?;
        }
        end(args, cluster, &dir.join("load")).await?;
    }
    Ok(())
}

/// Fills a new cluster up to each size in turn, and measures it there. What is measured stays in `sizes` if a later step fails.
async fn grow(
    args: &RecoverArgs,
    tercet: &Path,
    dir: &Path,
    appends: Appends,
    sizes: &mut Vec<Size>,
) -> Result<()> {
    let (mut cluster, leader) = begin(args, tercet, dir).await?;
    let followers = followers_to_lose(cluster.topology(), &leader);
    let node = followers.first().context("no follower")?;
    let (loads, away) = (args.loads(), Duration::from_secs_f64(args.away));
    let goals = if appends == Appends::Lone { &args.lone } else { &args.entries };
    for &goal in goals {
        let is_last = goals.last() == Some(&goal);
        let (point, filling) = fill(&mut cluster, &loads, appends, goal).await?;
        let status = cluster.status_of(node).await.with_context(|| format!("{node} does not answer"))?;
        let size = sizes.push_mut(Size {
            node: node.clone(),
            goal,
            entries: point.entries,
            disk: Disk::of(&cluster.data_dir(node))?,
            filter_cap_bytes: status.key_filter_cap_bytes,
            filling,
            ..Size::default()
        });
        // The starts come first, because the archive's cut leaves an unusually short log.
        if args.does(Part::Start) {
            let plan = start::Plan { is_brief: args.brief && !is_last, repeats: args.repeats, away, appends };
            start::measure_all(&mut cluster, &loads, node, plan, &mut size.starts).await?;
        }
        if args.does(Part::Archive) {
            size.archived = archive::measure(&mut cluster, node).await?;
            size.reads = archive::read(&mut cluster, &loads, appends).await?;
            if is_last {
                size.copying = Some(copying::measure(&mut cluster, node).await?);
            }
        }
    }
    end(args, cluster, dir).await
}

/// Starts a cluster and creates its journals; returns it and its leader.
async fn begin(args: &RecoverArgs, tercet: &Path, dir: &Path) -> Result<(Cluster, String)> {
    note("starting five nodes");
    let mut cluster = Cluster::start(args.disk.setting(), args.channels, tercet, dir)?;
    cluster.settled().await?;
    args.work.make_journals(cluster.observer()).await?;
    let (leader, _) = cluster.settled().await?;
    Ok((cluster, leader))
}

/// Stops a cluster and removes its data, so that the next one starts with an equally empty disk.
async fn end(args: &RecoverArgs, cluster: Cluster, dir: &Path) -> Result<()> {
    cluster.stop().await?;
    if !args.keep {
        std::fs::remove_dir_all(dir).with_context(|| dir.display().to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: RecoverArgs,
    }

    fn parsed(arguments: &str) -> RecoverArgs {
        let arguments = std::iter::once("recover").chain(arguments.split_whitespace());
        Command::try_parse_from(arguments).unwrap().args
    }

    #[test]
    fn all_parts_are_measured_with_short_loads_unless_told_otherwise() {
        let args = parsed("");
        args.check().unwrap();
        assert_eq!((args.work.seconds, args.work.warmup), (3.0, 1.0));
        assert_eq!(args.entries, [1_000_000]);
        assert!([Part::Start, Part::Archive, Part::Seed, Part::Down].iter().all(|part| args.does(*part)));
        let args = parsed("--only seed --seconds 9");
        assert!(args.does(Part::Seed) && !args.does(Part::Start) && !args.does(Part::Down));
        assert!((args.work.seconds - 9.0).abs() < 1e-9);
    }

    #[test]
    fn a_baseline_must_have_the_same_loads_and_one_of_the_sizes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sizes = vec![Size { goal: 5, ..Size::default() }];
        let report = Report::new(parsed("").describe(), [sizes, Vec::new()], None, None, None);
        let report = Report { settings: parsed("").settings(), ..report };
        serde_json::to_writer(&file, &report).unwrap();
        let read =
            |arguments| RecoverArgs { baseline: Some(file.path().into()), ..parsed(arguments) }.baseline();
        assert!(read("--entries 5,6").unwrap().is_some());
        for wrong in
            ["--entries 6", "--entries 5 --payload 0", "--entries 5 --load constant", "--entries 5 --hot 50"]
        {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn sizes_rise() {
        parsed("--entries 1,2,3").check().unwrap();
        for wrong in ["--entries 2,1", "--entries 2,2", "--entries 0,1"] {
            assert!(parsed(wrong).check().unwrap_err().to_string().contains("--entries"));
        }
        for wrong in ["--lone 2,1", "--lone 0", "--lone 1 --only seed"] {
            assert!(parsed(wrong).check().unwrap_err().to_string().contains("--lone"));
        }
        assert!(parsed("--reads 5").check().unwrap_err().to_string().contains("--reads"));
    }
}
