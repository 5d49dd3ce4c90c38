//! `tercet-chaos run`: runs a scenario against five real processes, in its own namespaces if it needs them.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use tercet_chaos::cluster::{loop_disk, packets};
use tercet_chaos::namespace;
use tercet_chaos::output::print;
use tercet_chaos::report::Verdict;
use tercet_chaos::run::{RunOptions, run};
use tercet_chaos::scenario::{NetworkKind, Scenario};
use tercet_testbed::program::find_tercet;
use tokio::signal::unix::{SignalKind, signal};

/// The nodes' data below `--out`. It is deleted before and after a run, so nothing else may have this name.
pub(super) const DATA: &str = "tercet-chaos-data";

#[derive(clap::Args)]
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
}

pub(crate) fn run_scenario(args: &RunArgs) -> Result<Verdict> {
    let scenario = Scenario::load(&args.scenario).with_context(|| args.scenario.display().to_string())?;
    let out = args.out.clone().unwrap_or_else(|| Path::new("target/chaos").join(&scenario.name));
    remove_results(&out).with_context(|| out.display().to_string())?;
    let needs = scenario.needs();
    if !needs.nothing() && !namespace::is_inside() {
        if let Some(why) = needs.why_not() {
            return skipped(&scenario, &why);
        }
        return Err(namespace::enter(needs)).context("namespaces of the harness's own");
    }
    if scenario.cluster.network == NetworkKind::Namespace
        && let Some(why) = packets::why_not()
    {
        return skipped(&scenario, &why);
    }
    let data = args.keep.clone().unwrap_or_else(|| out.join(DATA));
    if data.exists() && args.keep.is_some() {
        bail!("--keep {}: exists already; the cluster must start from nothing", data.display());
    }
    if data.exists() {
        std::fs::remove_dir_all(&data).with_context(|| data.display().to_string())?;
    }
    let options = RunOptions {
        tercet: find_tercet(args.tercet.as_deref())?,
        launcher: std::env::current_exe().context("finding this executable")?,
        out: absolute(&out)?,
        data: absolute(&data)?,
        seed: args.seed.unwrap_or_else(rand::random),
    };
    if scenario.cluster.loop_disk_mib.is_some() {
        std::fs::create_dir_all(&data).with_context(|| data.display().to_string())?;
        if let Some(why) = loop_disk::why_not(&data) {
            return skipped(&scenario, &why);
        }
    }
    tracing::info!(scenario = scenario.name, seed = options.seed, out = %out.display(), "run");
    let report = until_signal(Box::pin(run(&scenario, &options)))?;
    print(&report)?;
    if args.keep.is_none() && report.verdict == Verdict::Pass {
        std::fs::remove_dir_all(&data).with_context(|| data.display().to_string())?;
    } else {
        print(format!("data       {}", data.display()))?;
    }
    Ok(report.verdict)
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

/// Removes the results of an earlier run, so that none of them is taken for those of a run that fails, ends early or is skipped.
pub(super) fn remove_results(out: &Path) -> std::io::Result<()> {
    let entries = match std::fs::read_dir(out) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let is_final = name.starts_with("final-") && name.ends_with(".jsonl");
        if is_final || ["report.html", "report.json", "history.jsonl", "final.jsonl"].contains(&&*name) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn skipped(scenario: &Scenario, why: &str) -> Result<Verdict> {
    print(format!("SKIPPED {}: {why}", scenario.name))?;
    Ok(Verdict::Pass)
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).with_context(|| path.display().to_string())
}
