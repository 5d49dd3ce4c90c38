//! TigerBeetle as the other store: five replicas on loopback with their default settings, and batches of transfers.
//!
//! The load is `tigerbeetle benchmark`, so no client library is needed. It ends after a number of transfers and has no warm-up. So it is
//! given more than it can finish, and the figures come from its log, which has every batch.
//!
//! Invariants: never `--development`, which shrinks caches and batches and does not insist on direct I/O; all five replicas run from
//! before the load until after it; a log that ends within the measured time gives no figures.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tercet_program::loopback::free_address;
use tercet_testbed::child::last_lines;

use super::servers::{Servers, find, is_at_least};
use super::turn::{Logged, Loop, Turn};
use crate::machine::gibibytes;

/// The transfers that fit into one request.
pub(super) const BATCH_MAX: usize = 8_189;
/// The requests that a replica holds at once. It drops any more, and their clients wait for a timeout.
pub(super) const CLIENTS_MAX: usize = 32;

const REPLICAS: usize = 5;
/// The benchmark has the flags that are used here from this version on.
const FLAGS_SINCE: [u32; 3] = [0, 16, 72];
/// What the replicas allocate and lock together, with some room for the load.
const MEMORY_BYTES: u64 = 17 << 30;
/// More transfers than any turn finishes.
const TRANSFERS: u64 = 1 << 50;
/// The name of the benchmark's process and log.
const LOAD: &str = "load";

/// The order of the ids of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Ids {
    /// Numbered; payers pay as many payees
    Ascending,
    /// In no order; any account pays any other
    Random,
}

/// What the requests of a loop consist of.
#[derive(Debug, Clone, Copy)]
pub(super) struct Batches {
    /// Transfers in each.
    pub(super) entries: usize,
    /// As `--accounts`: with ascending ids, payers and as many payees.
    pub(super) accounts: u64,
    /// The order of the transfers' ids.
    pub(super) ids: Ids,
}

fn program() -> Result<PathBuf> {
    Ok(find(&["tigerbeetle"], []).context("no `tigerbeetle` on the PATH")?.join("tigerbeetle"))
}

/// The version of the `tigerbeetle` on the PATH; an error if it cannot be compared on this machine.
pub(super) fn version() -> Result<String> {
    let program = program()?;
    let output = std::process::Command::new(&program).args(["version", "--verbose"]).output();
    let output = output.with_context(|| program.display().to_string())?;
    let version = comparable(&String::from_utf8_lossy(&output.stdout))?;
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    if let Some(available) = available_bytes(&memory).filter(|bytes| *bytes < MEMORY_BYTES) {
        let [needed, available] = [MEMORY_BYTES, available].map(gibibytes);
        bail!(
            "five replicas of tigerbeetle need {needed:.0} GiB of memory, and {available:.1} are available"
        );
    }
    Ok(version)
}

/// The version in the output of `tigerbeetle version --verbose`.
fn comparable(output: &str) -> Result<String> {
    let version = output.strip_prefix("TigerBeetle version ").and_then(|rest| rest.split_whitespace().next());
    let version = version.context("`tigerbeetle version` names no version")?;
    let [major, minor, patch] = FLAGS_SINCE;
    ensure!(
        is_at_least(version, FLAGS_SINCE),
        "tigerbeetle {version} is too old: {major}.{minor}.{patch} or newer is needed"
    );
    let is_debug = output.lines().any(|line| line.starts_with("build.mode=") && line.ends_with("Debug"));
    ensure!(!is_debug, "tigerbeetle {version} is a debug build, whose figures say nothing");
    Ok(version.to_owned())
}

fn available_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1_024)
}

/// Starts five replicas with their data in `dir`, and runs the loop.
pub(super) async fn turn(dir: &Path, load: Loop, batches: Batches) -> Result<Turn> {
    let program = program()?;
    let free = |_| anyhow::Ok(free_address().context("finding free addresses")?.to_string());
    let addresses = (0..REPLICAS).map(free).collect::<Result<Vec<_>>>()?.join(",");
    let addresses = OsString::from(format!("--addresses={addresses}"));
    let log_of = |name: &str| std::fs::read_to_string(dir.join(format!("{name}.log")));
    let mut servers = Servers::killed_at_the_end()?;
    for number in 0..REPLICAS {
        let (name, file) = (format!("tigerbeetle-{number}"), dir.join(format!("{number}.tigerbeetle")));
        format_file(&program, &file, number).await?;
        servers.start(&name, &program, &["start".into(), addresses.clone(), file.into()], &[], dir)?;
        let listens = async || {
            ensure!(log_of(&name)?.contains("listening on"), "{name} does not listen");
            Ok(())
        };
        servers.ready(listens).await?;
    }
    let mut arguments = vec!["benchmark".into(), addresses];
    arguments.extend(options(load.clients, batches).split(' ').map(OsString::from));
    servers.start(LOAD, &program, &arguments, &[], dir)?;
    let has_begun = async || {
        ensure!(!answers(&log_of(LOAD)?, batches.entries)?.is_empty(), "no batch was answered");
        Ok(())
    };
    servers.ready(has_begun).await?;
    tokio::time::sleep(load.warm_up + load.measured).await;
    let turn = servers.ready(async || figures(&log_of(LOAD)?, load, batches.entries)).await?;
    servers.check()?;
    Ok(turn)
}

/// Makes the data file of a replica. The benchmark knows only cluster 0.
async fn format_file(program: &Path, file: &Path, replica: usize) -> Result<()> {
    let output = tokio::process::Command::new(program)
        .args(["format", "--cluster=0"])
        .args([format!("--replica={replica}"), format!("--replica-count={REPLICAS}")])
        .arg(file)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .with_context(|| program.display().to_string())?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "format failed ({}):\n{}", output.status, last_lines(&errors));
    Ok(())
}

/// The benchmark's options for the work that Tercet gets. Tercet keeps no balance for each entry, so TigerBeetle is spared that, too.
fn options(clients: usize, Batches { entries, accounts, ids }: Batches) -> String {
    // Hot accounts, if there are any, pay all transfers, and the others receive them.
    let (order, all, hot) = match ids {
        Ids::Ascending => ("sequential", accounts.saturating_mul(2), accounts),
        Ids::Random => ("random", accounts.max(2), 0),
    };
    format!(
        "--clients={clients} --transfer-batch-count={entries} --transfer-count={TRANSFERS} --id-order={order} \
         --account-count={all} --account-count-hot={hot} --no-history --print-batch-timings"
    )
}

/// The batches in the benchmark's log, without a last line that is still being written.
fn answers(log: &str, entries: usize) -> Result<Vec<Logged>> {
    let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let batches = lines.filter(|line| line.contains("(benchmark): batch "));
    let parsed = |line: &str| answer(line, entries).with_context(|| format!("its log: {}", line.trim_end()));
    batches.map(parsed).collect()
}

/// A line like `2026-01-05 08:00:00.123Z info(benchmark): batch 7: 1000 tx in 12 ms`.
fn answer(line: &str, entries: usize) -> Result<Logged> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [date, time, _, "batch", _, count, "tx", "in", millis, "ms"] = words[..] else {
        bail!("not the line of a batch");
    };
    ensure!(count.parse::<usize>()? == entries, "not a batch of {entries}");
    let end = format!("{date}T{time}").parse::<Timestamp>()?.as_duration();
    // Milliseconds are rounded down in the log, so the middle of one is the best guess.
    let took = Duration::from_millis(millis.parse()?) + Duration::from_micros(500);
    Ok(Logged { end: end.try_into()?, took })
}

/// The warm-up begins with the first batch, when the accounts have been made.
fn figures(log: &str, load: Loop, entries: usize) -> Result<Turn> {
    let answers = answers(log, entries)?;
    let from = answers.first().context("no batch was answered")?.began() + load.warm_up;
    // Batches are answered in order, so none of the measured time is still under way then.
    let is_whole = answers.last().is_some_and(|last| last.began() > from + load.measured);
    ensure!(is_whole, "no batch was answered after the measured time");
    Turn::of_log(&answers, entries, from, load.measured)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_versions_and_debug_builds_are_refused() {
        let output = |version: &str, mode: &str| {
            format!("TigerBeetle version {version}\n\nbuild.mode=builtin.OptimizeMode.{mode}\n")
        };
        assert_eq!(comparable(&output("0.16.72+1e2826e", "ReleaseSafe")).unwrap(), "0.16.72+1e2826e");
        for (output, expected) in [
            (output("0.16.71+1e2826e", "ReleaseSafe"), "too old"),
            (output("0.17.8+1e2826e", "Debug"), "debug build"),
            (String::new(), "no version"),
        ] {
            assert!(comparable(&output).unwrap_err().to_string().contains(expected), "{output}");
        }
        assert_eq!(available_bytes("MemFree: 1 kB\nMemAvailable:   2048 kB\n"), Some(2 << 20));
    }

    #[test]
    fn the_accounts_are_those_of_tercets_loads() {
        for (ids, expected) in [
            (Ids::Ascending, "--id-order=sequential --account-count=1000 --account-count-hot=500 "),
            (Ids::Random, "--id-order=random --account-count=500 --account-count-hot=0 "),
        ] {
            let options = options(4, Batches { entries: 100, accounts: 500, ids });
            assert!(options.starts_with("--clients=4 --transfer-batch-count=100 "), "{options}");
            assert!(options.contains(expected), "{options}");
        }
    }

    #[test]
    fn batches_count_like_the_requests_of_other_stores() {
        let load = Loop {
            clients: 1,
            payload_bytes: 0,
            warm_up: Duration::from_secs(1),
            measured: Duration::from_secs(2),
        };
        // The first batch begins at 23:59:58, so the measured time is the two seconds around midnight.
        let log = "\
2026-01-05 23:59:50.000Z info(benchmark): Benchmark seed = 42
2026-01-05 23:59:58.900Z info(benchmark): batch 1: 100 tx in 899 ms
2026-01-05 23:59:59.500Z info(benchmark): batch 2: 100 tx in 599 ms
2026-01-06 00:00:00.700Z info(benchmark): batch 3: 100 tx in 1199 ms
2026-01-06 00:00:00.710Z info(benchmark): batch 4: 100 tx in 9 ms
2026-01-06 00:00:02.210Z info(benchmark): batch 5: 100 tx in 1499 ms
2026-01-06 00:00:02.220Z info(benchmark): batch 6: 100 tx in 9 ms
";
        let turn = figures(log, load, 100).unwrap();
        // Batches 2 to 4 are answered in that time, and batches 3 to 5 are sent in it.
        assert!((turn.per_second - 150.0).abs() < 1e-9, "{turn:?}");
        assert_eq!(turn.latency.count, 3);
        assert!((turn.latency.max_us / 1_499_500.0 - 1.0).abs() < 0.01, "{turn:?}");
        let refusal = |log: &str, entries| format!("{:#}", figures(log, load, entries).unwrap_err());
        assert!(refusal(log.trim_end(), 100).contains("after the measured time"));
        assert!(refusal(log, 1_000).contains("not a batch of 1000"));
        assert!(refusal(&log.replace("9 ms", "9 us"), 100).contains("not the line of a batch"));
    }
}
