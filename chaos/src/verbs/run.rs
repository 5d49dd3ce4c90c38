//! `tercet-chaos run`: runs a scenario against five real processes, in its own namespaces if it needs them.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use tercet_chaos::cluster::{loop_disk, packets, slow_flush};
use tercet_chaos::namespace;
use tercet_chaos::output::print;
use tercet_chaos::report::Verdict;
use tercet_chaos::results::{DATA, Results};
use tercet_chaos::run::RunOptions;
use tercet_chaos::scenario::{NetworkKind, Scenario};
use tercet_testbed::program::find_tercet;
use tokio::signal::unix::{SignalKind, signal};

#[derive(clap::Args)]
#[command(after_help = "\
Exit codes: 0 the scenario has passed or was SKIPPED (see --fail-on-skip), 1 it was refused or could not be carried out as written, \
2 wrong usage, 5 a violation or an unmet expectation.")]
pub(crate) struct RunArgs {
    /// The scenario file
    scenario: PathBuf,
    /// The `tercet` executable [default: beside this one, else target/release/tercet]
    #[arg(long, env = "TERCET_BIN", value_name = "FILE")]
    tercet: Option<PathBuf>,
    /// Keep the nodes' data in this directory [default: a directory below --out, removed after a pass]
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Where history, final log, report and the nodes' output go [default: target/chaos/NAME]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Seed of the random choices [default: at random]
    #[arg(long)]
    seed: Option<u64>,
    /// Exit with 1 instead of 0 if the scenario is skipped because this machine or user cannot make its faults
    #[arg(long)]
    fail_on_skip: bool,
}

pub(crate) fn run_scenario(args: &RunArgs) -> Result<Verdict> {
    let scenario = Scenario::load(&args.scenario).with_context(|| args.scenario.display().to_string())?;
    let out = args.out.clone().unwrap_or_else(|| Path::new("target/chaos").join(&scenario.name));
    if let Some(keep) = args.keep.as_ref().filter(|keep| keep.symlink_metadata().is_ok()) {
        bail!("--keep {}: exists already; the cluster must start from nothing", keep.display());
    }
    let needs = scenario.needs();
    let mut why_skipped = None;
    if !needs.nothing() && !namespace::is_inside() {
        why_skipped = needs.why_not();
        if why_skipped.is_none() {
            return Err(namespace::enter(needs)).context("namespaces of the harness's own");
        }
    } else if scenario.cluster.network == NetworkKind::Namespace {
        why_skipped = packets::why_not();
    }
    if why_skipped.is_none() && !scenario.flush_delay.is_empty() {
        why_skipped = slow_flush::why_not();
    }
    if let Some(why) = why_skipped.as_ref().filter(|_| !out.exists()) {
        return skipped(args, &scenario, why);
    }
    let results = Results::claim(&absolute(&out)?, if args.keep.is_none() { &[DATA] } else { &[] })?;
    if let Some(why) = why_skipped {
        return skipped(args, &scenario, &why);
    }
    let options = RunOptions {
        tercet: find_tercet(args.tercet.as_deref())?,
        launcher: std::env::current_exe().context("finding this executable")?,
        out: absolute(&out)?,
        data: match &args.keep {
            Some(keep) => absolute(keep)?,
            None => results.files().create_dir(DATA)?,
        },
        seed: args.seed.unwrap_or_else(rand::random),
    };
    if scenario.cluster.loop_disk_mib.is_some() {
        std::fs::create_dir_all(&options.data).with_context(|| options.data.display().to_string())?;
        if let Some(why) = loop_disk::why_not(&options.data) {
            return skipped(args, &scenario, &why);
        }
    }
    tracing::info!(scenario = scenario.name, seed = options.seed, out = %out.display(), "run");
    let checked = until_signal(Box::pin(tercet_chaos::run::run(&scenario, &options, &results)))?;
    print(&checked)?;
    print(format!("report     {}", out.join("report.html").display()))?;
    let verdict = checked.report.verdict;
    if args.keep.is_none() && verdict == Verdict::Pass {
        results.files().remove(DATA)?;
    } else {
        print(format!("data       {}", args.keep.clone().unwrap_or_else(|| out.join(DATA)).display()))?;
    }
    Ok(verdict)
}

/// Runs `work` until it ends, or a signal ends it.
pub(super) fn until_signal<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    // Tasks that still run hold the cluster; its processes end with them, when the runtime is dropped.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let (mut interrupt, mut terminate) =
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        tokio::select! {
            done = work => done,
            _ = interrupt.recv() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })
}

fn skipped(args: &RunArgs, scenario: &Scenario, why: &str) -> Result<Verdict> {
    print(format!("SKIPPED {}: {why}", scenario.name))?;
    ensure!(!args.fail_on_skip, "{} was skipped, and --fail-on-skip is given", scenario.name);
    Ok(Verdict::Pass)
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).with_context(|| path.display().to_string())
}
