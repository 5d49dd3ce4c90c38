//! `tercet-bench failover`: loses the leader's zone repeatedly, by kill -9 and by blackhole, while one client writes one entry
//! after the other through delayed links, and measures the effect on that client.
//!
//! Invariants: a round begins only when every node is in contact and caught up and the client gets answers; before the zone
//! returns, all entries that were acknowledged in a round are read back, linearizable, from the remaining nodes.

pub(crate) mod cluster;
mod events;
pub(crate) mod report;
mod writer;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use clap::Args;
use tercet_proto::client::Client;
use tercet_testbed::program::find_tercet;

use crate::WrongUsage;
use crate::bed::DiskArg;
use crate::guard::failures;
use crate::kept::Kept;
use crate::progress::{self, note, print_as};
use crate::scratch::run_in;
use cluster::{Fault, FaultyCluster};
use events::Events;
use report::{Report, Round};
use writer::{Ack, Writer};

/// How long it may take until a round can begin, or until the client gets answers again.
const PATIENCE: Duration = Duration::from_secs(120);
/// How long the client writes undisturbed before each fault.
const CALM: Duration = Duration::from_millis(700);
/// A pause that begins within this time after the client got answers again is still counted for the fault.
const AFTERMATH: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// Arguments of `tercet-bench failover`.
#[derive(Debug, Args)]
pub(crate) struct FailoverArgs {
    /// Rounds of each kind
    #[arg(long, default_value_t = 50, value_name = "N")]
    rounds: usize,
    /// Only this kind
    #[arg(long, value_enum, value_name = "KIND")]
    only: Option<Fault>,
    /// Where the nodes keep their data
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

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &FailoverArgs) -> Result<()> {
    progress::say_default_journals();
    let Kept { figures: report, ended } = figures(args)?;
    print_as(args.json, &report)?;
    report.ensure_nothing_lost()?;
    ended
}

/// Measures all rounds.
pub(crate) fn figures(args: &FailoverArgs) -> Result<Kept<Report>> {
    if args.rounds == 0 {
        return Err(anyhow!("--rounds: at least 1").context(WrongUsage));
    }
    let tercet = find_tercet(args.tercet.as_deref())?;
    let mut report = None;
    let ended = run_in(&args.dir, "failover", args.keep, async |dir: &Path| {
        measure(args, &tercet, dir, &mut report).await
    });
    Kept::of(report, ended)
}

/// The report begins with the first round that comes to its end.
async fn measure(args: &FailoverArgs, tercet: &Path, dir: &Path, report: &mut Option<Report>) -> Result<()> {
    let kinds = args.only.map_or(vec![Fault::Kill, Fault::Blackhole], |only| vec![only]);
    let mut cluster = FaultyCluster::start(tercet, dir, args.disk.setting()).await?;
    let rounds = (args.rounds * kinds.len()) as u64;
    let bar = progress::bar(rounds, "{msg:24} [{wide_bar}] {pos}/{len} {elapsed}");
    bar.set_message("starting");
    cluster.settled(PATIENCE).await?;
    let observer = cluster.observer()?;
    let mut events = Events::watch(&observer, &cluster.client_addresses());
    let mut writer = Writer::start(cluster.client()?).await?;
    for kind in kinds {
        for number in 1..=args.rounds {
            bar.set_message(format!("{kind} {number} of {}", args.rounds));
            let round = round(&mut cluster, &mut writer, &mut events, &observer, kind).await?;
            note(&format!("{kind:<9} {number:>3}  {round}"));
            bar.inc(1);
            let report = report.get_or_insert_with(|| Report::new(cluster.timing()));
            report.rounds.push(round);
            report.failed_requests = writer.failed();
        }
    }
    bar.finish_and_clear();
    failures::ensure_none(
        "the writing client",
        report.as_ref().map_or(0, |report| report.failed_requests),
        None,
    )
}

async fn round(
    cluster: &mut FaultyCluster,
    writer: &mut Writer,
    events: &mut Events,
    observer: &Client,
    kind: Fault,
) -> Result<Round> {
    cluster.settled(PATIENCE).await?;
    writer.answered_since(Instant::now(), PATIENCE).await?;
    tokio::time::sleep(CALM).await;
    let leader = cluster.settled(PATIENCE).await?;
    // Entries that were acknowledged before also count for this fault, because they must survive it.
    events.forget();
    // With the nodes' output (TERCET_LOG=info,openraft=info) this line shows where the time goes.
    tracing::info!(leader, "its zone is lost now, by {kind}");
    let before = Instant::now();
    let zone = cluster.lose_zone_of(&leader, kind)?;
    let lost_at = Instant::now();
    writer.answered_since(lost_at, PATIENCE).await?;
    tracing::info!("the client is answered again, {:.1} ms later", milliseconds(lost_at.elapsed()));
    let acks = aftermath(writer).await?;
    let lost = writer::missing(observer, &acks).await?;
    let change = events.first_leader_outside(&zone, |name| cluster.zone_of(name));
    cluster.restore(&zone, kind)?;
    let (elected_at, new_leader) = match change {
        Some((at, name)) => (Some(at), name),
        None => (None, String::new()),
    };
    Ok(Round {
        kind,
        zone,
        leader,
        new_leader,
        gap_ms: milliseconds(longest_gap(&acks, before)),
        elected_ms: elected_at.map(|at| milliseconds(at.saturating_duration_since(before))),
        acknowledged: acks.len(),
        lost,
    })
}

/// Lets the client write on after its first answer, and returns what was acknowledged. A pause that has begun meanwhile is waited for,
/// because it is seen only when it ends.
async fn aftermath(writer: &mut Writer) -> Result<Vec<Ack>> {
    tokio::time::sleep(AFTERMATH).await;
    writer.answered_since(Instant::now(), PATIENCE).await?;
    Ok(writer.take())
}

/// The longest pause between two acknowledgements, the later of which came after `fault`.
fn longest_gap(acks: &[Ack], fault: Instant) -> Duration {
    let pairs = acks.iter().zip(acks.iter().skip(1));
    pairs
        .filter(|(_, later)| later.at >= fault)
        .map(|(earlier, later)| later.at - earlier.at)
        .max()
        .unwrap_or_default()
}

fn milliseconds(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1e4).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ack(seq: u64, at: Instant) -> Ack {
        Ack { seq, entry_hash: Vec::new().into(), at }
    }

    /// Regression: a second standstill that began right after the first answer had not ended when the acknowledgements were taken, so it
    /// was in no round.
    #[tokio::test(start_paused = true)]
    async fn a_standstill_right_after_the_first_answer_is_waited_for() {
        let (mut writer, acknowledge) = Writer::by_hand();
        acknowledge(ack(1, Instant::now()));
        let standstill = async {
            tokio::time::sleep(AFTERMATH * 3).await;
            acknowledge(ack(2, Instant::now()));
        };
        let (acks, ()) = tokio::join!(aftermath(&mut writer), standstill);
        assert_eq!(acks.unwrap().last().map(|ack| ack.seq), Some(2));
    }

    #[test]
    fn the_gap_is_the_longest_pause_that_ends_after_the_fault() {
        let start = Instant::now();
        let acks: Vec<Ack> = [0, 500, 510, 520, 900, 910, 1_200]
            .into_iter()
            .map(|ms| ack(ms, start + Duration::from_millis(ms)))
            .collect();
        let gap = |fault_ms| longest_gap(&acks, start + Duration::from_millis(fault_ms)).as_millis();
        assert_eq!(gap(515), 380);
        assert_eq!(gap(905), 290);
        assert_eq!(gap(0), 500);
        assert_eq!(gap(1_300), 0);
    }
}
