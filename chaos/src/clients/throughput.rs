//! Measures a client beside the Rust client, on one cluster and in one run.
//!
//! Invariants: the harness takes the time, and counts the entries in the journal; the clients take turns in the order A B B A, so that a
//! machine that slows down steadily favours neither.

use std::ffi::OsString;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tercet_proto::v1;

use super::adapter::Adapter;
use super::protocol::{Command, Node, Reply, encode};
use super::stage::{PATIENT, START, declarations, payment, request, start_cluster};
use crate::cluster::process::ProcessCluster;
use crate::output::print;
use crate::results::{ADAPTER_LOG, Results};
use crate::run::RunOptions;
use crate::workload::JOURNAL;

/// How the appends of a load are sent.
#[derive(Debug, Clone, Copy)]
struct Shape {
    callers: u32,
    entries: u32,
}

const SHAPES: [Shape; 3] =
    [Shape { callers: 64, entries: 1 }, Shape { callers: 1, entries: 1 }, Shape { callers: 4, entries: 500 }];

#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    entries: u64,
    time: Duration,
}

impl Tally {
    fn rate(self) -> f64 {
        self.entries as f64 / self.time.as_secs_f64()
    }
}

/// Prints the entries a second of both clients. Each runs each load for `duration`, after a warm-up that is as long.
///
/// # Errors
/// A client fails, appends nothing, or reports more or fewer appends than the journal has got.
pub async fn measure(
    command: &[OsString],
    duration: Duration,
    options: &RunOptions,
    results: &Results,
) -> Result<()> {
    let cluster = start_cluster(options, results).await?;
    cluster.observer().append(request(declarations())).await.context("declaring the accounts")?;
    let nodes =
        cluster.direct_addresses().map(|(member, at)| Node { id: member.id, endpoint: at.to_owned() });
    let settings = PATIENT.settings(nodes.collect(), cluster.certs().map(|certs| certs.dir().to_owned()));
    let rust = [options.launcher.clone().into(), "adapter".into()];
    let log = options.out.join(ADAPTER_LOG);
    let mut adapters = [Adapter::start(&rust, &log)?, Adapter::start(command, &log)?];
    for adapter in &mut adapters {
        let reply = adapter.ask(&Command::Connect(settings.clone()), START).await?;
        ensure!(matches!(reply, Reply::Ok { .. }), "making a client gave {reply}");
    }
    print("callers  entries a request  Rust, entries/s  COMMAND, entries/s  ratio")?;
    for shape in SHAPES {
        for adapter in &mut adapters {
            load(&cluster, adapter, shape, duration).await?;
        }
        let mut tallies = [Tally::default(); 2];
        for turn in [0, 1, 1, 0] {
            let tally = load(&cluster, &mut adapters[turn], shape, duration / 2).await?;
            tallies[turn].entries += tally.entries;
            tallies[turn].time += tally.time;
        }
        let ([rust, other], Shape { callers, entries }) = (tallies.map(Tally::rate), shape);
        print(format!("{callers:>7}  {entries:>17}  {rust:>15.0}  {other:>18.0}  {:>5.2}", other / rust))?;
    }
    Ok(cluster.stop().await?)
}

async fn head(cluster: &ProcessCluster) -> Result<u64> {
    let journal = cluster.observer().get_journal(JOURNAL, v1::Consistency::Linearizable).await?;
    Ok(journal.head.context("the journal has no head")?.seq)
}

async fn load(
    cluster: &ProcessCluster,
    adapter: &mut Adapter,
    shape: Shape,
    duration: Duration,
) -> Result<Tally> {
    let before = head(cluster).await?;
    let entries = (0..shape.entries).map(|at| payment(format!("{before}-{at}"), "AB", "CD", 100));
    let command = Command::Load {
        request: encode(&request(entries.collect()), "AppendRequest")?,
        callers: shape.callers,
        duration_ms: u64::try_from(duration.as_millis())?,
    };
    let begun = Instant::now();
    let reply = adapter.ask(&command, duration + PATIENT.deadline * 2).await?;
    let time = begun.elapsed();
    let Reply::Ok { response } = reply else { bail!("the load gave {reply}") };
    let reported = response["requests"].as_u64().and_then(|count| count.checked_mul(shape.entries.into()));
    let entries = head(cluster).await?.saturating_sub(before);
    ensure!(
        reported == Some(entries),
        "the client reports {response}, and the journal has got {entries} entries"
    );
    ensure!(entries > 0, "the client has appended nothing in {time:.1?}");
    Ok(Tally { entries, time })
}
