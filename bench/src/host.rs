//! `tercet-bench host`: the checks and the disk floor of one node's host, as a file for the page of a deployed cluster.
//!
//! Invariants: of a data directory only the file NODE is read, and nothing is made in it; the floor is measured on its file system, and
//! leaves the node room.

use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde::{Deserialize, Serialize};
use tercet_base::clock::now_s;

use crate::bed::DiskArg;
use crate::figures::Floor;
use crate::machine::Machine;
use crate::outputs::{NODE, ensure_outside_data};
use crate::preflight::{self, Finding, Level, free_bytes};
use crate::progress::{print, say};
use crate::{WrongUsage, floor, number_in};

const FORMAT: &str = "tercet-bench host 1";
/// The floor takes one segment. The rest is for a node that runs beside it.
const FREE_BYTES_MIN: u64 = 512 << 20;
/// A host's file has a few kilobytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Arguments of `tercet-bench host`.
#[derive(Debug, Args)]
pub(crate) struct HostArgs {
    /// The data directory of this host's node, which may be running. Nothing is written into it
    #[arg(long, value_name = "DIR", required_unless_present = "node")]
    data_dir: Option<PathBuf>,
    /// Instead, before the node has a data directory: its name
    #[arg(long, value_name = "NAME", conflicts_with = "data_dir", requires = "dir")]
    node: Option<String>,
    /// Where the floor is measured: a directory on the node's file system, created if necessary [default: the one that holds --data-dir]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// How the disk is accessed
    #[arg(long, value_enum, default_value_t = DiskArg::Auto)]
    disk: DiskArg,
    /// Seconds of small writes; large ones take a fifth of that
    #[arg(long, default_value_t = 5.0, value_parser = seconds)]
    seconds: f64,
}

/// What was found on one host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Host {
    pub(crate) format: String,
    /// The name of its node.
    pub(crate) node: String,
    /// None: it was measured without a data directory, or before the cluster was formed.
    pub(crate) cluster_id: Option<String>,
    /// The number of the data directory, which a node that is replaced does not keep. Text, because JSON tools round large numbers.
    pub(crate) incarnation: Option<String>,
    /// When it was measured, in seconds since 1970.
    pub(crate) measured_at_s: i64,
    pub(crate) machine: Machine,
    /// The disk's description of itself.
    pub(crate) disk: String,
    pub(crate) findings: Vec<Finding>,
    /// One durable 4 KiB write.
    pub(crate) write: Floor,
    /// One durable 1 MiB write.
    pub(crate) large_write: Floor,
}

impl Host {
    /// Reads what `tercet-bench host` has printed.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let mut bytes = Vec::new();
        let read =
            std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        read.with_context(|| path.display().to_string())?;
        Self::parse(&bytes).with_context(|| format!("{} is no output of `tercet-bench host`", path.display()))
    }

    fn parse(bytes: &[u8]) -> Result<Self> {
        let host: Self = serde_json::from_slice(bytes)?;
        ensure!(host.format == FORMAT, "it has the format {:?}; this version reads {FORMAT:?}", host.format);
        for Floor { latency, .. } in [&host.write, &host.large_write] {
            let is_possible =
                0.001 <= latency.p50_us && latency.p50_us <= latency.p99_us && latency.p99_us < 1e9;
            ensure!(
                is_possible,
                "no write takes {} us, and {} us in the p99",
                latency.p50_us,
                latency.p99_us
            );
        }
        Ok(host)
    }

    /// What the disk takes in large writes, one at a time.
    #[expect(clippy::cast_precision_loss, reason = "a power of two")]
    pub(crate) fn bytes_per_second(&self) -> f64 {
        floor::LARGE_BYTES as f64 * 1e6 / self.large_write.latency.p50_us
    }
}

/// What the file NODE says of a directory's owner.
#[derive(Debug, Deserialize)]
struct Owner {
    node: String,
    cluster_id: Option<String>,
    incarnation: Option<u64>,
}

/// Measures this host, and prints the JSON.
pub(crate) fn run(args: &HostArgs) -> Result<()> {
    let (owner, dir) = place(args).context(WrongUsage)?;
    std::fs::create_dir_all(&dir).with_context(|| format!("--dir {}", dir.display()))?;
    let free = free_bytes(&dir)?;
    ensure!(
        free >= FREE_BYTES_MIN,
        "{} has {} MiB free; the floor could fill the node's disk",
        dir.display(),
        free >> 20
    );
    let (machine, setting, time) =
        (Machine::this(), args.disk.setting(), Duration::from_secs_f64(args.seconds));
    let findings = preflight::of_host(&dir, setting, &machine)?;
    for finding in findings.iter().filter(|finding| finding.level >= Level::Warning) {
        say(&format!("warning: {}: {}. {}", finding.what, finding.found, finding.why));
    }
    let (disk, write) = floor::durable_write(&dir, setting, time)?;
    let host = Host {
        format: FORMAT.to_owned(),
        node: owner.node,
        cluster_id: owner.cluster_id,
        incarnation: owner.incarnation.map(|number| number.to_string()),
        measured_at_s: now_s(),
        machine,
        disk,
        findings,
        write,
        large_write: floor::large_write(&dir, setting, time / 5)?,
    };
    print(&serde_json::to_string_pretty(&host)?)
}

/// Whose host this is, and where the floor is measured. That directory may not exist yet.
fn place(args: &HostArgs) -> Result<(Owner, PathBuf)> {
    let Some(data_dir) = &args.data_dir else {
        let (node, dir) = args.node.clone().zip(args.dir.as_deref()).context("--node needs --dir")?;
        ensure_outside_data(dir).context("--dir")?;
        return Ok((Owner { node, cluster_id: None, incarnation: None }, dir.to_owned()));
    };
    let data_dir = data_dir.canonicalize().with_context(|| format!("--data-dir: {}", data_dir.display()))?;
    let file = data_dir.join(NODE);
    let read = || anyhow::Ok(toml::from_str(&std::fs::read_to_string(&file)?)?);
    let owner = read().with_context(|| format!("--data-dir: {}", file.display()))?;
    let dir = std::path::absolute(args.dir.as_deref().or(data_dir.parent()).context("--dir is needed")?)?;
    ensure_outside_data(&dir).context("--dir")?;
    let existing =
        dir.ancestors().find_map(|part| part.metadata().ok()).context("no part of --dir exists")?;
    ensure!(
        existing.dev() == data_dir.metadata()?.dev(),
        "{} is on another file system than {}: give a --dir on the node's disk. If the data directory is all of that disk, measure it with \
         --node before the node's first start",
        dir.display(),
        data_dir.display()
    );
    Ok((owner, dir))
}

#[cfg(test)]
impl Host {
    /// A host of the cluster `id` whose writes take so long, and whose file is new at the time 0.
    pub(crate) fn example(node: &str, write_us: f64) -> Self {
        let floor = |p50_us| Floor {
            name: "write".into(),
            seconds: 1.0,
            latency: crate::figures::Latency {
                count: 9,
                p50_us,
                p99_us: p50_us,
                p999_us: p50_us,
                max_us: p50_us,
            },
        };
        Self {
            format: FORMAT.into(),
            node: node.into(),
            cluster_id: Some("id".into()),
            incarnation: Some("7".into()),
            measured_at_s: 0,
            machine: crate::report::Report::of_cases(Vec::new()).machine,
            disk: "io_uring".into(),
            findings: Vec::new(),
            write: floor(write_us),
            large_write: floor(1_000.0),
        }
    }
}

/// The length of one measurement.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    number_in(text, 0.1..=3_600.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hosts_file_with_possible_times_is_read() {
        let parsed = |host: &Host| Host::parse(&serde_json::to_vec(host).unwrap());
        let host = Host::example("a1", 80.0);
        assert_eq!(parsed(&host).unwrap(), host);
        assert!(parsed(&Host { format: "tercet-bench host 2".into(), ..host }).is_err());
        for write_us in [0.0, -1.0, 1e300, f64::NAN] {
            assert!(parsed(&Host::example("a1", write_us)).is_err(), "{write_us}");
        }
    }
}
