//! One run of a scenario: start the cluster, let clients work during the faults, heal, read every replica, judge.
//!
//! Invariants: the run is judged from the written files, read back, so `tercet-chaos check` gives the same verdict; a run that the
//! harness could not carry out is an error and never a pass.

mod expectations;
mod grey;
mod panics;
mod provenance;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::future::join_all;
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::roles::Standing;
use tokio::task::AbortHandle;

use crate::blow::Blow;
use crate::checker::{Checked, check};
use crate::cluster::loop_disk::Cache;
use crate::cluster::process::{ClusterOptions, ProcessCluster};
use crate::error::ClusterError;
use crate::faults::{Driven, drive_grey};
use crate::history::{FORMAT, FinalLog, Header, History, Observation, Place, Places, Recorder};
use crate::members::{Member, Members};
use crate::report::{Acknowledgements, CheckedReport, LinkReport, Report, Verdict, leaders, page, terms_led};
use crate::results::{HISTORY, REPORT_HTML, REPORT_JSON, Results};
use crate::scenario::Scenario;
use crate::workload::{JOURNAL, Remote, Seat, Workload, create_journal};

/// How often nodes are asked for their term and role.
const OBSERVE_EVERY: Duration = Duration::from_millis(200);
/// How often the run prints its progress.
const SAY_EVERY: Duration = Duration::from_secs(5);
/// How long clients may take beyond their time-out to finish.
const FINISH_PATIENCE: Duration = Duration::from_secs(5);

/// The programs and directories of a run.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// The `tercet` executable.
    pub tercet: PathBuf,
    /// The `tercet-chaos` executable.
    pub launcher: PathBuf,
    /// Where history, final log, report, topologies and the nodes' output go.
    pub out: PathBuf,
    /// Where the nodes keep their data.
    pub data: PathBuf,
    /// The seed of random choices.
    pub seed: u64,
}

/// The results of a run before they are judged.
#[derive(Default)]
struct Happened {
    driven: Driven,
    /// Empty if the replicas could not be read.
    finals: Vec<FinalLog>,
    /// When the clients were told to stop, in nanoseconds of the history.
    stopped: u64,
    unmet: Vec<String>,
    packets_dropped: Option<u64>,
}

/// Runs a scenario and writes `history.jsonl`, `final.jsonl`, `report.json` and `report.html` into `results`.
///
/// # Errors
/// The harness could not carry it out.
pub async fn run(scenario: &Scenario, options: &RunOptions, results: &Results) -> Result<CheckedReport> {
    let cuts_power = scenario.steps().iter().any(|step| step.blow == Blow::PowerLoss);
    let logs = results.prepare_nodes()?;
    let cluster_options = ClusterOptions {
        tercet: options.tercet.clone(),
        launcher: options.launcher.clone(),
        data_dir: options.data.clone(),
        log_dir: logs.clone(),
        cache: if cuts_power { Cache::Volatile } else { Cache::None },
        seed: options.seed,
    };
    let cluster = ProcessCluster::start_with(&scenario.cluster, &scenario.flush_delay, cluster_options)
        .await
        .context("starting the cluster")?;
    let cluster = Arc::new(cluster);
    let leader = cluster.leader().await?.clone();
    let status = cluster.status(&leader).await.context("asking the leader for its status")?;
    tracing::info!(leader = leader.name, disk = status.disk, "five nodes serve");

    let history_file = results.files().create_file(HISTORY)?;
    let header = Header {
        format: FORMAT,
        journal: JOURNAL.into(),
        scenario: scenario.name.clone(),
        seed: options.seed,
        places: places(cluster.members()),
    };
    let recorder = Recorder::create(&history_file, header)?;
    let mut happened = Happened::default();
    if let Err(error) = happen(scenario, options.seed, &cluster, &recorder, &mut happened).await {
        match error.downcast_ref::<ClusterError>() {
            Some(broken) if broken.is_violation() => happened.unmet.push(broken.to_string()),
            _ => return Err(error),
        }
    }
    recorder.finish()?;
    happened.unmet.extend(panics::of_nodes(cluster.members(), &logs)?);
    let finals = results.save_and_load(&happened.finals)?;
    let history = History::load(&history_file)?;
    let report = Report {
        commit: provenance::commit(),
        executable: provenance::executable(&options.tercet)?,
        version: status.version,
        // The text after the comma is about one node's directory.
        disk: status.disk.split(',').next().unwrap_or_default().to_owned(),
        links: link_reports(&cluster),
        ..judge(scenario, options.seed, &history, &finals, happened)
    };
    let page = page::render(&report, &history);
    let report =
        CheckedReport { report, checked: (!finals.is_empty()).then(|| Checked::of(&history, &finals)) };
    results.files().write(REPORT_JSON, (serde_json::to_string_pretty(&report)? + "\n").as_bytes())?;
    results.files().write(REPORT_HTML, page.as_bytes())?;
    Ok(report)
}

/// Runs the workload under the scenario's faults, reads the final logs, and stops the cluster in an orderly way.
async fn happen(
    scenario: &Scenario,
    seed: u64,
    cluster: &Arc<ProcessCluster>,
    recorder: &Recorder,
    happened: &mut Happened,
) -> Result<()> {
    let seats: Vec<Seat> = cluster
        .client_addresses()
        .map(|(member, address)| Seat {
            id: member.id,
            node: member.name.clone(),
            address: address.to_owned(),
            certs: cluster.certs(),
        })
        .collect();
    make_journal(&seats).await.context("making the journal")?;
    let _observing = observe(cluster, recorder).await;
    let ledgers = ledgers(scenario, &seats).context("the clients' addresses")?;
    let workload = Workload::start(&scenario.workload, JOURNAL, ledgers, recorder, seed);
    let within = Duration::from(scenario.expect.recovery_within);
    let begun = Instant::now();
    let driven = {
        let driving = async {
            drive_grey(cluster, recorder, scenario.steps(), &scenario.greys, within, &mut happened.driven)
                .await?;
            // A gap is measured to its end, or until it is too long for every step.
            let rto_at_most = scenario.expect.rto_at_most.map(Duration::from);
            let limits =
                scenario.steps().iter().filter_map(|step| expectations::gap_limit(step, rto_at_most));
            if let Some(longest) = limits.max() {
                // If none comes, the judgement says so.
                let _ = tokio::time::timeout(longest.min(within), recorder.next_acknowledgement()).await;
            }
            let length = Duration::from(scenario.workload.duration);
            tokio::time::sleep_until((begun + length).into()).await;
            // Long enough to observe the last change of the leader.
            tokio::time::sleep(Duration::from(scenario.workload.tail).max(OBSERVE_EVERY * 2)).await;
            Ok::<(), ClusterError>(())
        };
        tokio::select! {
            driven = driving => driven,
            never = say(workload.progress()) => match never {},
        }
    };
    happened.stopped = recorder.now();
    workload.stop(Duration::from(scenario.workload.timeout) * 2 + FINISH_PATIENCE).await;
    driven?;
    tracing::info!("healed; reading every replica");
    happened.finals = cluster.final_logs(JOURNAL, within).await?;
    happened.packets_dropped = cluster.packets_dropped()?;
    let incarnations = cluster.incarnations().await?;
    cluster.stop().await?;
    for vote in cluster.stored_votes(&incarnations).await? {
        recorder.vote(vote);
    }
    Ok(())
}

pub(crate) fn places(members: &Members) -> Places {
    let place = |member: &Member| Place { zone: member.zone.clone(), site: member.site.clone() };
    members.iter().map(|member| (member.name.clone(), place(member))).collect()
}

async fn make_journal(seats: &[Seat]) -> Result<(), ClientError> {
    let addresses = seats.iter().map(|seat| seat.address.clone()).collect();
    let certs = seats.first().and_then(|seat| seat.certs.clone());
    let options = ClientOptions { follow_leader: false, certs, ..ClientOptions::default() };
    create_journal(&Client::connect(addresses, options)?, JOURNAL).await.map(drop)
}

fn ledgers(scenario: &Scenario, seats: &[Seat]) -> Result<Vec<Remote>, ClientError> {
    let timeout = Duration::from(scenario.workload.timeout);
    (0..scenario.workload.clients as usize)
        .map(|client| {
            // Two neighbouring clients start on the same node, so that every node has both kinds.
            let first = client / 2;
            if client.is_multiple_of(2) {
                Remote::pinned(seats, first, timeout)
            } else {
                Remote::following(seats, first, timeout)
            }
        })
        .collect()
}

async fn say(progress: &crate::workload::Progress) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(SAY_EVERY).await;
        tracing::info!(
            acknowledged = progress.acknowledged(),
            unsuccessful = progress.unsuccessful(),
            "the workload goes on"
        );
    }
}

/// Tasks that end when this is dropped.
struct Observing(Vec<AbortHandle>);

impl Drop for Observing {
    fn drop(&mut self) {
        for task in &self.0 {
            task.abort();
        }
    }
}

/// Records every node's term and role, then goes on asking for them, and records changes.
async fn observe(cluster: &Arc<ProcessCluster>, recorder: &Recorder) -> Observing {
    let first = join_all(cluster.members().iter().map(|member| observations(cluster, member))).await;
    let tasks = cluster.members().iter().cloned().zip(first).map(|(member, first)| {
        let (cluster, recorder) = (Arc::clone(cluster), recorder.clone());
        let mut before = first.unwrap_or_default();
        before.iter().for_each(|seen| recorder.observe(seen.clone()));
        let task = tokio::spawn(async move {
            loop {
                tokio::time::sleep(OBSERVE_EVERY).await;
                let Some(now) = observations(&cluster, &member).await else { continue };
                for seen in now.iter().filter(|seen| !before.contains(seen)) {
                    recorder.observe(seen.clone());
                }
                before = now;
            }
        });
        task.abort_handle()
    });
    Observing(tasks.collect())
}

/// A node's state in each group. `None` if it does not answer, was restarted meanwhile, or runs no group because it is no member.
async fn observations(cluster: &ProcessCluster, member: &Member) -> Option<Vec<Observation>> {
    let start = cluster.starts(member);
    let status = cluster.status(member).await.ok()?;
    let seen = status.groups.iter().map(|group| Observation {
        t: 0,
        node: status.node.clone(),
        incarnation: status.incarnation,
        start,
        group: group.group,
        term: group.term,
        role: group.role.clone(),
        leader: group.leader.clone(),
        committed: group.committed_index,
        applied: group.applied_index,
    });
    (cluster.starts(member) == start && status.standing() == Some(Standing::Member)).then(|| seen.collect())
}

fn link_reports(cluster: &ProcessCluster) -> Vec<LinkReport> {
    cluster.link_counts().into_iter().map(|(from, to, counts)| LinkReport { from, to, counts }).collect()
}

fn judge(
    scenario: &Scenario,
    seed: u64,
    history: &History,
    finals: &[FinalLog],
    happened: Happened,
) -> Report {
    let mut unmet = happened.unmet;
    let judgement = (!finals.is_empty()).then(|| check(history, finals));
    let acknowledgements = Acknowledgements::of(history).lasting_until(happened.stopped);
    let faults = acknowledgements.around(&history.faults, &terms_led(history));
    unmet.extend(expectations::unmet(scenario, history, &acknowledgements, judgement.is_some()));
    let pass = unmet.is_empty() && judgement.as_ref().is_some_and(|judgement| judgement.pass);
    Report {
        scenario: scenario.name.clone(),
        seed,
        commit: String::new(),
        executable: String::new(),
        version: String::new(),
        disk: String::new(),
        workload_seconds: acknowledgements.seconds(),
        kills: happened.driven.kills,
        proofs: happened.driven.proofs,
        packets_dropped: happened.packets_dropped,
        judgement,
        rto_ms: acknowledgements.rto_ms(),
        faults,
        leaders: leaders(history),
        links: Vec::new(),
        unmet,
        verdict: if pass { Verdict::Pass } else { Verdict::Violation },
    }
}
