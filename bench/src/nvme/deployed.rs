//! `tercet-bench nvme --endpoints`: what a deployed cluster carries, and what limits it, as one page.
//!
//! The hosts' files (`hosts`) give each disk's floor. One client and then rising rates are the load, while the nodes are watched
//! (`observer`, `samples`, `metrics`). What is found is one value (`report`), from which the bottleneck follows (`bottleneck`).
//!
//! Invariants: the cluster is changed only by making one journal and appending to it; all arguments are checked before that; every case
//! runs under the guard; no rate above one that is too high is tried.

pub(crate) mod bottleneck;
mod hosts;
mod metrics;
mod observer;
mod page;
pub(crate) mod report;
mod samples;
pub(crate) mod words;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{ArgGroup, Args, FromArgMatches};
use jiff::Timestamp;
use tercet_proto::client::Client;
use tercet_proto::text;
use tercet_proto::topology::Topology;
use tercet_proto::v1::DurabilityClass;
use tercet_testbed::owned::OutputDir;

use super::run::{Asked, State};
use super::{NvmeArgs, PAGE, make_place, shown, write_both};
use crate::WrongUsage;
use crate::bed::ConnectArgs;
use crate::figures::{CaseFigures, Latency};
use crate::guard::members::Members;
use crate::guard::{Guard, Target, failures};
use crate::host::{Host, seconds};
use crate::interrupt::{caused, or_signal};
use crate::load::{Pace, STREAMS_EACH, recorder};
use crate::machine::Machine;
use crate::neighbours::Moment;
use crate::plot::grouped;
use crate::progress::{print, say};
use crate::sweep::{Search, broken};
use crate::work::{BUSY, WorkArgs};
use observer::Observer;
use report::{Class, FORMAT, Measurement, Run};

/// The only journal that is written.
const JOURNAL: &str = "bench-nvme";
/// The first rate is the one that was asked for, halved three times.
const FIRST_SHARE: f64 = 8.0;
/// Cases that a run usually has, those that are repeated included.
const CASES: f64 = 12.0;
/// How often a rate is measured again because of an event, in the whole run.
const REPEATS_MAX: u32 = 3;

/// The arguments of `tercet-bench nvme` for a deployed cluster.
#[derive(Debug, Args)]
#[command(
    next_help_heading = "Deployed cluster options",
    group(
        ArgGroup::new("deployed")
            .args(["endpoints", "context", "topology", "hosts", "class", "max_rate", "seconds", "channels"])
            .multiple(true)
            .requires("running")
            .conflicts_with_all(["dir", "entries", "disk", "tercet"])
    )
)]
pub(super) struct DeployedArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// The cluster's topology file, for the declared round trips and the addresses of the metrics
    #[arg(long, value_name = "FILE")]
    topology: Option<PathBuf>,
    /// What `tercet-bench host` has printed on each node's host
    #[arg(long, value_name = "FILE", num_args = 1..)]
    hosts: Vec<PathBuf>,
    /// The durability class of the rates
    #[arg(long, value_enum, default_value_t = Class::Geo)]
    class: Class,
    /// No higher rate is tried [default: four times --rate]
    #[arg(long, value_name = "PER_SECOND", value_parser = super::rate)]
    max_rate: Option<f64>,
    /// Counted seconds of each case [default: 10, or less if --minutes needs it]
    #[arg(long, value_parser = seconds)]
    seconds: Option<f64>,
    /// Connections that the load shares [default: by --rate and --p99-limit-ms]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=128))]
    channels: Option<u8>,
}

impl DeployedArgs {
    /// Whether a deployed cluster is to be measured.
    pub(super) fn is_given(&self) -> bool {
        self.connect.is_given()
    }
}

/// Says something that may hold text of files or nodes.
fn tell(message: &str) {
    say(&text::shown(message));
}

/// Measures the cluster and writes the page.
pub(super) fn run(args: &NvmeArgs) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut bench = runtime.block_on(or_signal(Box::pin(Bench::prepare(args))))?;
    let ended = runtime.block_on(or_signal(Box::pin(bench.measure_all(args))));
    let run = &mut bench.run;
    run.state = if ended.as_ref().is_err_and(caused) { State::Interrupted } else { State::Ended };
    run.failure = ended.as_ref().err().filter(|error| !caused(error)).map(|error| format!("{error:#}"));
    bench.write()?;
    words::warnings(&bench.run).iter().for_each(|warning| tell(&format!("warning: {warning}")));
    tell(&words::answer(&bench.run).1);
    tell(&words::bottleneck(&bench.run));
    print(&bench.out.path().join(PAGE).display())?;
    ended
}

/// A run that goes on.
struct Bench {
    run: Run,
    out: OutputDir,
    observer: Observer,
    guard: Guard,
    /// The CPU counters when the run began.
    began: Moment,
    channels: Vec<Client>,
    work: WorkArgs,
    max_rate: f64,
    deadline: Instant,
}

impl Bench {
    /// Checks the arguments against the cluster, and changes nothing in it.
    async fn prepare(args: &NvmeArgs) -> Result<Self> {
        let (begun, own) = (Timestamp::now(), &args.deployed);
        let time = Duration::from_secs(u64::from(args.minutes) * 60);
        let deadline = Instant::now() + time;
        let max_rate = own.max_rate.unwrap_or(args.rate * 4.0);
        if max_rate < args.rate {
            return Err(anyhow!("--max-rate is below --rate {}", args.rate).context(WrongUsage));
        }
        let topology = own.topology.as_deref().map(Topology::load).transpose().context(WrongUsage)?;
        let files = own.hosts.iter().map(|path| Ok((path.display().to_string(), Host::read(path)?)));
        let files = files.collect::<Result<_>>().context("--hosts").context(WrongUsage)?;
        let (endpoints, options) = own.connect.resolve()?;
        let (members, info) = Members::discover(&endpoints, &options).await?;
        let (observer, mut cluster) =
            Observer::begin(&members, &info, &options, topology.as_ref(), JOURNAL).await?;
        let doubts = hosts::assign(&mut cluster.nodes, &cluster.id, files, begun.as_second());
        let asked = Asked { per_second: args.rate, p99_ms: args.p99_limit_ms };
        let count = own.channels.map_or_else(|| channels_for(asked), usize::from);
        let channels = (0..count).map(|_| Client::connect(endpoints.clone(), options.clone()));
        // The load is that of `cluster`, with its defaults.
        let defaults = WorkArgs::augment_args(clap::Command::new("load")).try_get_matches_from(["load"])?;
        let mut work = WorkArgs::from_arg_matches(&defaults)?;
        work.seconds = own.seconds.unwrap_or(work.seconds.min((time.as_secs_f64() / CASES / 1.5).floor()));
        work.warmup = work.warmup.min(work.seconds / 2.0);
        let run = Run {
            format: FORMAT.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            begun: format!("{begun:.0}"),
            command: shown(&std::env::args_os().skip(1).collect::<Vec<_>>()),
            asked,
            state: State::Running,
            failure: None,
            machine: Machine::this(),
            cluster,
            doubts,
            neighbours: None,
            measurements: Vec::new(),
            bottleneck: bottleneck::Bottleneck::default(),
        };
        let channels = channels.collect::<Result<_, _>>()?;
        Ok(Self {
            run,
            out: make_place(args.out.as_deref(), begun)?,
            observer,
            guard: Guard::new(Target::Deployed, members),
            began: Moment::now()?,
            channels,
            work,
            max_rate,
            deadline,
        })
    }

    fn write(&mut self) -> Result<()> {
        self.run.bottleneck = bottleneck::find(&self.run);
        write_both(&self.run, &page::of(&self.run), &self.out)
    }

    async fn measure_all(&mut self, args: &NvmeArgs) -> Result<()> {
        self.write()?;
        words::early_warnings(&self.run).iter().for_each(|warning| tell(&format!("warning: {warning}")));
        tell(&format!(
            "the load on {} rises up to {} payments a second",
            self.run.cluster.name,
            grouped(self.max_rate)
        ));
        for class in [Class::City, Class::Geo] {
            let is_optional = class == Class::Geo && args.deployed.class != class;
            let obstacle = if is_optional { self.guard.geo_obstacle().await } else { None };
            match obstacle {
                Some(why) => tell(&format!("warning: class geo is left out: {why}")),
                None => drop(self.measure(class, Pace::Closed { clients: 1 }).await?),
            }
        }
        let mut search = Search::new(args.rate / FIRST_SHARE, self.max_rate, 2.0, 1, Vec::new());
        let mut repeats = 0;
        while let Some(per_second) = search.next() {
            loop {
                let case = self.measure(args.deployed.class, Pace::Open { per_second }).await?;
                let is_carried = case.load.too_high.is_none();
                if is_carried || case.events.is_empty() || repeats == REPEATS_MAX {
                    search.learn(per_second, is_carried);
                    break;
                }
                repeats += 1;
            }
        }
        self.run.lone().try_for_each(|case| failures::ensure_expected(&case.load, false))?;
        let has_limit = self.run.report_of(self.run.rates()).has_limit();
        self.run.rates().try_for_each(|case| failures::ensure_expected(&case.load, has_limit))
    }

    /// Measures one case, and writes the page.
    async fn measure(&mut self, class: Class, pace: Pace) -> Result<&Measurement> {
        let mut case = self.work.case(self.run.measurements.len(), pace, 1);
        (case.work.journals, case.work.class) = (vec![JOURNAL.to_owned()], durability(class));
        let (name, time) = (format!("{}, class {}", case.name(), class.name()), case.warm_up + case.measured);
        ensure!(Instant::now() + time <= self.deadline, "--minutes leaves no time for {name}");
        let mut before = self.observer.before().await?;
        for (member, free_bytes) in before.free_bytes().enumerate() {
            if let Some(free_bytes) = free_bytes {
                self.guard.learn_free_bytes(member, free_bytes);
            }
        }
        let client = self.channels.first().context("no channel")?;
        self.guard.admit(client, &case).await.with_context(|| format!("class {}", class.name()))?;
        if self.run.measurements.is_empty() {
            self.run.cluster.group = self.guard.group();
            self.observer.follow(self.guard.group()).await;
            before = self.observer.before().await?;
        }
        let recorder = recorder()?;
        let work = async {
            let (begin, wanted) = (Instant::now(), wanted_cpu_seconds());
            let outcome = self.guard.run(&case, &self.channels, &recorder).await;
            (
                outcome,
                wanted_cpu_seconds().zip(wanted).and_then(|(now, then)| busy(now - then, begin.elapsed())),
            )
        };
        let ((guarded, is_busy), seen) = self.observer.watch(before, work).await;
        let guarded = guarded?;
        let outcome = &guarded.outcome;
        self.run.neighbours = Some(Moment::now()?.since(&self.began));
        if let Some(why) = &guarded.stopped {
            bail!("{name} was stopped after {} payments: {why}", outcome.entries);
        }
        // The floor of a class is known only with the round trips of the whole run, so the page divides by it.
        let mut load = CaseFigures {
            name: format!("{}, class {}", case.name(), outcome.receipts.class(class.name())),
            p50_over_floor: 0.0,
            ..guarded.figures(&Latency::of(&outcome.appends))
        };
        load.load_limit = is_busy.or(load.load_limit);
        load.too_high = load.due_per_second.and_then(|_| broken(&load, self.run.asked.p99_ms, 0.0));
        let [p50, p99] = [load.latency.p50_us, load.latency.p99_us].map(crate::report::shown);
        tell(&format!("{}: {} a second, p50 {p50}, p99 {p99}", load.name, grouped(load.entries_per_second)));
        // Without an event that explains it, another case would tell no more.
        let is_dead = load.latency.count == 0 && outcome.entries == 0 && seen.events.is_empty();
        let goes_on = if is_dead { failures::ensure_answered(&load) } else { Ok(()) };
        let (leader, nodes, events) = (seen.leader, seen.nodes, seen.events);
        self.run.measurements.push(Measurement {
            class,
            load,
            appended: outcome.entries,
            leader,
            nodes,
            events,
        });
        self.write()?;
        goes_on?;
        self.run.measurements.last().context("no measurement")
    }
}

fn durability(class: Class) -> DurabilityClass {
    match class {
        Class::City => DurabilityClass::City,
        Class::Geo => DurabilityClass::Geo,
    }
}

/// Connections whose streams carry twice the rate, if each answer takes as long as it may.
#[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "a small number")]
fn channels_for(asked: Asked) -> usize {
    (2.0 * asked.per_second * asked.p99_ms / 1e3 / STREAMS_EACH as f64).ceil().clamp(4.0, 32.0) as usize
}

/// Why the load was the limit, if its thread wanted a core nearly all the time.
fn busy(wanted_seconds: f64, took: Duration) -> Option<String> {
    let share = wanted_seconds / took.as_secs_f64();
    (share > BUSY)
        .then(|| format!("its one thread ran, or waited for a core, {:.0} % of the time", share * 100.0))
}

/// How long the load's thread has run, or has been ready to. On a busy machine it is the limit long before it gets a whole core.
fn wanted_cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    let nanos =
        stat.and_then(|stat| stat.split(' ').take(2).map(|ns| ns.parse::<f64>().ok()).sum::<Option<f64>>());
    let used = || crate::nodes::cpu_seconds_with_children().ok();
    nanos.filter(|nanos| *nanos > 0.0).map(|nanos| nanos / 1e9).or_else(used)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    #[test]
    fn the_flags_of_a_deployed_cluster_and_of_this_machine_do_not_mix() {
        let parses =
            |line: &str| crate::Cli::try_parse_from(format!("tercet-bench {line}").split(' ')).is_ok();
        for line in [
            "nvme --dir d --entries 5",
            "nvme --endpoints a:1 --certs c --topology t --hosts a b --rate 500 --out o",
            "nvme --context prod --certs c --class geo",
            "sweep --context prod",
            "host --data-dir d",
            "host --node a1 --dir d",
        ] {
            assert!(parses(line), "{line}");
        }
        for line in [
            "nvme --hosts a",
            "nvme --certs c",
            "nvme --class geo",
            "nvme --endpoints a:1 --dir d",
            "nvme --context prod --tercet t",
            "cluster --context prod --link-delays",
            "sweep --context prod --dir d",
            "host --node a1",
        ] {
            assert!(!parses(line), "{line}");
        }
    }
}
