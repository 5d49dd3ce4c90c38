//! The `tercet-bench` command: figures of Tercet beside the floor of the device, measured in the same run.
//!
//! Exit codes: 0 measured, 1 something failed, 2 wrong usage.

mod bed;
mod clearing;
mod cluster;
mod commands;
mod compare;
mod conditions;
mod delayed;
mod diff;
mod failover;
mod figures;
mod floor;
mod guard;
mod host;
mod interrupt;
mod kept;
mod limits;
mod load;
mod log;
mod machine;
mod neighbours;
mod nodes;
mod nvme;
mod outputs;
mod overload;
mod plot;
mod preflight;
mod progress;
mod recover;
mod report;
mod scratch;
mod settings;
mod setup;
mod strain;
mod sweep;
mod switch;
mod targets;
mod work;

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tercet_testbed::child::ChildArgs;
use tracing_subscriber::EnvFilter;

use clearing::ClearingArgs;
use cluster::ClusterArgs;
use commands::CommandsArgs;
use compare::CompareArgs;
use diff::DiffArgs;
use failover::FailoverArgs;
use host::HostArgs;
use limits::LimitsArgs;
use log::LogArgs;
use neighbours::watched;
use nvme::NvmeArgs;
use overload::OverloadArgs;
use progress::say;
use recover::RecoverArgs;
use recover::age::AgeArgs;
use strain::FiltersArgs;
use sweep::SweepArgs;
use switch::SwitchArgs;

#[derive(Parser)]
#[command(
    name = "tercet-bench",
    version,
    about = "Measures Tercet beside the floor of the device, in the same run"
)]
#[command(after_help = "\
Examples:
  tercet-bench nvme --minutes 10 --dir /data/bench
  tercet-bench host --data-dir /var/lib/tercet/a1 > a1.json
  tercet-bench nvme --endpoints a1:7201 --certs pki/bench --topology topology.toml --hosts hosts/*.json
  tercet-bench cluster
  tercet-bench cluster --clients 256 --seconds 30 --json > figures.json
  tercet-bench log --sizes 512,4096 --depths 1,16
  tercet-bench failover --rounds 50
  tercet-bench cluster --endpoints 10.0.0.1:7201,10.0.0.2:7201 --certs pki/bench
  tercet-bench cluster --link-delays --seconds 5
  tercet-bench cluster --rate 2000,8000 --reads 20
  tercet-bench sweep --from 1000 --plot sweep.svg
  tercet-bench compare --with etcd
  tercet-bench compare --with tigerbeetle --batch 8189 --rounds 7
  tercet-bench recover --entries 1000000,2000000 --lone 10000,100000 --plot growth.svg
  tercet-bench age --payments 1000000,10000000 --days 365,3650
  tercet-bench clearing --seconds 30
  tercet-bench switch --parts payments,lookups,timeouts
  tercet-bench limits --only participants,holds --rounds 3
  tercet-bench commands --only import,import-returns --with-tercet old/tercet --rounds 5
  tercet-bench diff before/report.json after/report.json

Build with --release, and give a --dir on the disk that is to be measured. docs/performance/benchmarks.md has the methods.")]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Everything that one wants to know of a machine, or of a deployed cluster, in the minutes given, as one page
    Nvme(NvmeArgs),
    /// The checks and the disk floor of one node's host, as JSON for `nvme --hosts`
    Host(HostArgs),
    /// Five nodes on this machine under load, closed or open loop
    Cluster(ClusterArgs),
    /// The segment log beside the bare disk under it, by record size and depth
    Log(LogArgs),
    /// The repeated loss of the leader's zone, as one client sees it
    Failover(FailoverArgs),
    /// Rising rates until the latency or the throughput breaks, and the curve
    Sweep(SweepArgs),
    /// The same work against another store, in alternating rounds
    Compare(CompareArgs),
    /// Payments under debit caps and a cut-off, beside plain ones
    Clearing(ClearingArgs),
    /// A payment switch: HOLD and POST, enquiries, time-outs, and a large business day
    Switch(SwitchArgs),
    /// Each documented limit, at a tenth and in full, while one client pays
    Limits(LimitsArgs),
    /// CPU time and peak memory of each command and each client, at two sizes, the worst first
    Commands(CommandsArgs),
    /// How a node comes back as the ledger grows, and the cost of a lost or a new node
    Recover(RecoverArgs),
    /// Five times what the cluster carries, in requests of each size, with a single payer beside them
    Overload(OverloadArgs),
    /// Batches with memory for a tenth of the key filters, beside those with all
    Filters(FiltersArgs),
    /// Start and memory at two sizes: of holds, returns, refusals and sealed days
    Age(AgeArgs),
    /// Two runs side by side, and which differences are more than noise
    Diff(DiffArgs),
    /// Becomes PROGRAM, and ends when the parent does
    #[command(name = "child", hide = true)]
    Child(ChildArgs),
}

/// Marks an error in the arguments, which clap cannot see by itself.
#[derive(Debug)]
pub(crate) struct WrongUsage;

impl std::fmt::Display for WrongUsage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("wrong usage")
    }
}

/// A fast allocator, because the load shares its cores with the nodes that it measures.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let verb = Cli::parse().verb;
    let filter = tercet_program::log_filter::from_env(EnvFilter::DEFAULT_ENV, "warn");
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .with_env_filter(filter)
        .with_target(false)
        .init();
    match run(verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&format!("{error:#}"));
            if error.is::<WrongUsage>() { ExitCode::from(2) } else { ExitCode::FAILURE }
        }
    }
}

fn run(verb: Verb) -> anyhow::Result<()> {
    let measure = || match &verb {
        Verb::Nvme(args) => nvme::run(args),
        Verb::Host(args) => host::run(args),
        Verb::Cluster(args) => cluster::run(args),
        Verb::Log(args) => log::run(args),
        Verb::Failover(args) => failover::run(args),
        Verb::Sweep(args) => sweep::run(args),
        Verb::Compare(args) => compare::run(args),
        Verb::Clearing(args) => clearing::run(args),
        Verb::Switch(args) => switch::run(args),
        Verb::Limits(args) => limits::run(args),
        Verb::Commands(args) => commands::run(args),
        Verb::Recover(args) => recover::run(args),
        Verb::Overload(args) => overload::run(args),
        Verb::Filters(args) => strain::filters(args),
        Verb::Age(args) => recover::age::run(args),
        Verb::Diff(args) => diff::run(args),
        Verb::Child(args) => Err(args.become_child().into()),
    };
    match verb {
        // A child becomes another program, which has its own way with signals.
        Verb::Child(_) => measure(),
        Verb::Diff(_) => interrupt::listen().and_then(|()| measure()),
        _ => interrupt::listen().and_then(|()| watched(measure)),
    }
}

fn number_in(text: &str, range: std::ops::RangeInclusive<f64>) -> Result<f64, String> {
    let number = text.parse::<f64>().map_err(|_| "it is no number".to_owned())?;
    if range.contains(&number) {
        Ok(number)
    } else {
        Err(format!("at least {}, at most {}", range.start(), range.end()))
    }
}
