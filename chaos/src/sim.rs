//! The simulation: six nodes in one thread, with a clock that jumps, and with all faults drawn from a seed.
//!
//! ```text
//! real: requests, openraft, state machine, ledger, gate, proposer, codecs, log, recovery, repair, archive
//! simulated: network, disk, folder, clocks, index
//! ```
//!
//! A run forms one or two groups, plays one of the `episodes`, lets clients work during the plan's faults (safety, and `progress`
//! wherever it is possible), heals a core of the nodes and demands that writes succeed there within a bound (liveness),
//! heals the rest, and compares all replicas. The [`invariants`] are checked during the
//! whole run, and the [checker](crate::checker) judges the clients' history at the end. docs/contributors/testing.md lists what
//! is not simulated.
//!
//! Invariants: the plan decides everything; equal plans give equal traces, in any process under any load.

mod archive;
pub mod archive_plan;
mod auditor;
mod bank_files;
mod bulk;
pub mod carrier;
mod clearing;
pub mod client;
pub mod cluster;
pub mod command;
pub mod common;
pub mod counts;
pub mod disk;
mod episodes;
pub mod epochs;
pub mod fault;
pub mod faults;
mod folder;
mod gateway;
pub mod geo;
mod house;
pub mod invariants;
mod known_keys;
mod local;
mod members;
mod memory;
pub mod net;
pub mod node;
mod outputs;
mod panics;
pub mod plan;
mod prober;
mod progress;
pub mod proofs;
mod recovery;
pub mod rejoin;
pub mod rot;
mod safe_reader;
mod second_loss;
pub mod sequences;
pub mod standing;
pub mod takeover;
mod together;
pub mod trace;
mod transfer;
mod variation;
mod walk;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use serde::Serialize;
use tercet_datadir::level;
use tercet_datadir::salvage::{Evidence, Found};
use tercet_ledger::placement::Class;
use tokio::time::{Instant, sleep};

use self::archive_plan::ArchivePlan;
use self::auditor::Auditor;
use self::clearing::{Clearing, Tally};
use self::cluster::Cluster;
use self::counts::Counts;
use self::fault::{NODES, node_id};
use self::plan::Plan;
use self::prober::Prober;
use self::safe_reader::SafeReader;
use self::trace::{DAY_S, Trace};
use self::variation::Variation;
use crate::checker::{Judgement, Salvaged, check_invariants, check_salvaged};
use crate::history::{FinalLog, Hash32, History, Line, Recorder};
use crate::scenario::{Span, WorkloadPlan};
use crate::workload::Workload;

/// How long a client waits for an answer.
const CLIENT_PATIENCE: Duration = Duration::from_secs(2);
/// How long the clearing client does. A leader in the remote site needs a round trip for each read by which it assesses a PREPARED.
const CLEARING_PATIENCE: Duration = Duration::from_secs(10);
/// All that has ended must be settled and sealed this soon after everything is healed, plus a time for each session of the backlog.
const CLEARED: Duration = Duration::from_secs(300);
/// A healed core must acknowledge a write within this.
const LIVENESS: Duration = Duration::from_secs(15);
/// Rot must be repaired this soon after everything is healed; latent rot is found within two rounds of the scrubber.
const MENDED: Duration = Duration::from_secs(60);
/// All replicas must be equal this soon after everything is healed.
const SETTLE: Duration = Duration::from_secs(60);

/// The result of a run.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The hash of all events.
    pub trace: String,
    /// The number of events.
    pub events: u64,
    /// The simulated time.
    pub simulated_seconds: f64,
    /// The time from healing the core to the next acknowledgement.
    pub liveness_ms: Option<u64>,
    /// The checker's judgement of each journal; empty if the replicas could not be compared.
    pub judgements: Vec<Judgement>,
    /// The violations; empty if everything held.
    pub violations: Vec<String>,
}

/// Runs a plan, with no fault of the archive's files. Its events also go to `trace_file`.
///
/// # Errors
/// The runtime or the file cannot be made.
pub fn run(plan: &Plan, trace_file: Option<&Path>) -> anyhow::Result<Outcome> {
    Ok(run_tallied(plan, &ArchivePlan::default(), trace_file)?.outcome)
}

/// Like [`run`], with a plan for the archive. Also returns what the archive has done.
///
/// # Errors
/// As [`run`].
pub fn run_with_archive(
    plan: &Plan,
    archive: &ArchivePlan,
    trace_file: Option<&Path>,
) -> anyhow::Result<(Outcome, Counts)> {
    run_tallied(plan, archive, trace_file).map(|ran| (ran.outcome, ran.counts))
}

/// The result of a run, with what the summary of several runs counts.
#[derive(Debug)]
struct Tallied {
    outcome: Outcome,
    tally: Tally,
    counts: Counts,
    seen: house::Seen,
}

impl From<Outcome> for Tallied {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, tally: Tally::default(), counts: Counts::default(), seen: house::Seen::new() }
    }
}

fn run_tallied(plan: &Plan, archive: &ArchivePlan, trace_file: Option<&Path>) -> anyhow::Result<Tallied> {
    simulate(trace_file, async |trace| run_here(plan, archive, trace_file, trace).await)
}

/// Runs a simulation in a runtime of its own, whose clock jumps.
fn simulate(
    trace_file: Option<&Path>,
    run: impl AsyncFnOnce(&Arc<Trace>) -> anyhow::Result<Tallied>,
) -> anyhow::Result<Tallied> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    let (outcome, trace) = runtime.block_on(async {
        let trace = Arc::new(Trace::new(trace_file)?);
        let outcome = Box::pin(run(&trace)).await?;
        anyhow::Ok((outcome, Arc::downgrade(&trace)))
    })?;
    // Ends all remaining tasks. Disks, networks and nodes hold the trace; one that is still alive afterwards is in a reference
    // cycle.
    drop(runtime);
    anyhow::ensure!(trace.strong_count() == 0, "{} parts of the simulation outlive it", trace.strong_count());
    Ok(outcome)
}

fn write_history(lines: &[Line], file: &Path) -> anyhow::Result<()> {
    let mut text = String::new();
    for line in lines {
        text.push_str(&serde_json::to_string(line)?);
        text.push('\n');
    }
    tercet_base::durable::write(file, text.as_bytes()).with_context(|| file.display().to_string())
}

async fn run_here(
    plan: &Plan,
    archive: &ArchivePlan,
    trace_file: Option<&Path>,
    trace: &Arc<Trace>,
) -> anyhow::Result<Tallied> {
    panics::watch();
    // The workload ends a business date every few seconds, and may end only those that have begun.
    trace.skip(365 * DAY_S);
    let cluster = Arc::new(Cluster::with_archive(plan, archive, trace.clone())?);
    let witness = cluster.common.witness.clone();
    let happened = tokio::select! {
        biased;
        () = witness.broken() => None,
        happened = happen(&cluster, plan, archive) => Some(happened),
    };
    let mut violations = witness.violations();
    let (mut liveness_ms, mut judgements, mut tally) = (None, Vec::new(), Tally::default());
    match happened {
        None => {}
        Some(Err(why)) => violations.push(why),
        Some(Ok(Happened { finals, liveness, salvaged })) => {
            liveness_ms = Some(u64::try_from(liveness.as_millis()).unwrap_or(u64::MAX));
            for ((recorder, finals), journal) in cluster.recorders.iter().zip(&finals).zip(cluster.journals())
            {
                let lines = recorder.take();
                if let Some(file) = trace_file {
                    write_history(&lines, &outputs::history_file(file, journal))?;
                }
                let history = History::from_lines(lines)?;
                let judged = check_invariants(&history, finals);
                if let Some(log) = finals.first() {
                    tally.add(Tally::of(&history, log));
                }
                if let Some(found) = &salvaged {
                    violations.extend(check_salvaged(&history, finals, &of_journal(found, journal)));
                }
                violations
                    .extend(judged.violations.iter().map(|violation| format!("{violation}, in {journal}")));
                judgements.push(judged);
            }
        }
    }
    let panics = panics::seen();
    if panics > 0 {
        violations.push(format!("the nodes' code has panicked {panics} times"));
    }
    let entries: u64 = judgements.iter().map(|judgement| judgement.final_entries).sum();
    trace.event(format_args!("the end: {entries} entries, {} violations", violations.len()));
    let counts = witness.counts();
    trace.event(format_args!("{counts}"));
    trace.event(format_args!("{tally}"));
    let outcome = Outcome {
        seed: plan.seed,
        trace: trace.hash(),
        events: trace.events(),
        simulated_seconds: trace.elapsed().as_secs_f64(),
        liveness_ms,
        judgements,
        violations,
    };
    Ok(Tallied { outcome, tally, counts, seen: house::Seen::new() })
}

struct Happened {
    /// For each journal.
    finals: Vec<Vec<FinalLog>>,
    liveness: Duration,
    /// What only the lost city's disks held, if its nodes have joined again.
    salvaged: Option<Vec<Found>>,
}

fn of_journal(found: &[Found], journal: &str) -> Salvaged {
    let may_have_receipt = |one: &Found| matches!(one.evidence, Evidence::Acknowledged | Evidence::Possible);
    let found = found.iter().filter(|found| found.journal == journal);
    found.map(|one| ((one.entry.key.clone(), Hash32(one.content_hash)), may_have_receipt(one))).collect()
}

/// The clients of one journal.
struct Clients {
    workload: Workload,
    auditor: Auditor,
    clearing: Clearing,
    reader: SafeReader,
}

impl Clients {
    /// Starts the clients of each journal. All but the first journal have only one client that writes.
    fn start(cluster: &Cluster, plan: &Plan) -> Vec<Self> {
        let of_journal = |((group, journal), recorder): ((u32, &&'static str), &Recorder)| {
            let seed = node::mix(plan.seed, u64::from(group), 0);
            let clients = if group == 0 { plan.clients } else { 1 };
            let ledgers =
                (0..clients).map(|client| cluster.ledger(client + group, CLIENT_PATIENCE)).collect();
            let workload = Workload::start(&workload_plan(plan), journal, ledgers, recorder, seed);
            let auditor = cluster.ledger(0, CLIENT_PATIENCE);
            let clearing =
                Clearing::start(cluster.ledger(0, CLEARING_PATIENCE), journal, recorder, plan, seed);
            let reader = SafeReader::start(cluster.ledger(0, CLIENT_PATIENCE), journal, recorder, seed);
            Self {
                workload,
                clearing,
                reader,
                auditor: Auditor::start(auditor, journal, seed, cluster.common.begun),
            }
        };
        (0..).zip(cluster.journals()).zip(&cluster.recorders).map(of_journal).collect()
    }
}

async fn happen(cluster: &Arc<Cluster>, plan: &Plan, archive: &ArchivePlan) -> Result<Happened, String> {
    let level = if archive.raise_at_ms == 0 { level::SPOKEN } else { level::OLDEST };
    cluster.form_at(level).await?;
    let prober = Prober::new(cluster).await?;
    Box::pin(Variation::of(plan.seed).episode.run(&prober)).await?;
    let clients = Clients::start(cluster, plan);
    archive::faults::start(cluster, archive, plan.faulty_ms);
    let in_force = Arc::<faults::InForce>::default();
    tokio::select! {
        biased;
        () = faults::drive_with(cluster, plan, &in_force) => {}
        why = progress::watch(&prober, &in_force, || receipts(&clients)) => return Err(why),
    }
    // Data that a replica has lost may exist only on the others, so all of them help before some are cut off again.
    if !cluster.is_whole() {
        sleep(Duration::from_millis(50)).await;
        cluster.heal(&cluster.ids().collect::<Vec<u64>>()).await;
        cluster.mended(MENDED).await?;
    }
    let liveness = heal(cluster, plan, &clients).await?;
    archive::end::raised(cluster, &cluster.first_voters()).await?;
    if archive.lead_without_units {
        archive::end::lead_without_units(cluster, &cluster.first_voters()).await?;
    }
    let catch_up = || clients.iter().for_each(|clients| clients.clearing.catch_up());
    if plan.takeover.is_none() {
        catch_up();
    }
    sleep(Duration::from_secs(2)).await;
    let mut voters = cluster.first_voters();
    let (mut carried_on, mut salvaged) = (vec![None; clients.len()], None);
    if let Some(plan) = &plan.takeover {
        let on_behind = || {
            catch_up();
            if archive.copy_before_loss_ms > 0 {
                let after_ms = (plan.lag_ms + plan.after_ms).saturating_sub(archive.copy_before_loss_ms);
                archive::faults::lose_index(
                    cluster,
                    takeover::sites(cluster).0[0],
                    Duration::from_millis(after_ms),
                );
            }
        };
        let mut takeovers = takeover::take_over(cluster, plan, on_behind).await?;
        acknowledgement(cluster, &clients).await?;
        catch_up();
        takeover::come_back(cluster, plan).await?;
        let is_lost_again = second_loss::is_drawn(cluster.common.seed);
        match &plan.rejoin {
            Some(plan) => {
                salvaged = Some(rejoin::rejoin(cluster, plan, !is_lost_again).await?);
                acknowledgement(cluster, &clients).await?;
            }
            None => voters = takeover::sites(cluster).0,
        }
        if is_lost_again {
            takeovers = second_loss::take_back(cluster, &takeovers).await?;
            acknowledgement(cluster, &clients).await?;
            catch_up();
            // The salvage was before the second loss, and cannot have found what that took.
            (voters, salvaged) = (second_loss::city(cluster), None);
        }
        cluster
            .recorders
            .iter()
            .zip(&takeovers)
            .for_each(|(recorder, takeover)| recorder.took_over(*takeover));
        carried_on = takeovers.into_iter().map(Some).collect();
    }
    let mut auditors = Vec::new();
    let mut cleared = Ok(());
    for Clients { workload, auditor, clearing, reader } in clients {
        workload.stop(CLIENT_PATIENCE * 2).await;
        cleared = cleared.and(clearing.finish(CLEARED).await);
        auditors.push((auditor, reader));
    }
    if let Some(why) = cluster.stopped() {
        return Err(format!("stopped: {why}"));
    }
    cleared?;
    archive::end::worked_off(cluster, &voters).await?;
    let mut finals = Vec::new();
    for (group, ((auditor, reader), carried_on)) in (0..).zip(auditors.iter().zip(carried_on)) {
        let logs = cluster.settled(group, &voters, SETTLE).await?;
        if let Some(log) = logs.first() {
            auditor.judge(log, carried_on)?;
            if carried_on.is_none() {
                reader.reaches(log.entries.len() as u64, SETTLE).await?;
            }
            archive::end::check_keys(cluster, group, &voters, log).await?;
        }
        finals.push(logs);
    }
    Ok(Happened { finals, liveness, salvaged })
}

/// Heals the core, demands that it acknowledges writes soon, and heals the rest. Returns how long that took the core.
async fn heal(cluster: &Arc<Cluster>, plan: &Plan, clients: &[Clients]) -> Result<Duration, String> {
    let core: Vec<u64> = match plan.changes_members() {
        // The current voters are not known here.
        true => cluster.ids().collect(),
        false => plan.core.iter().filter_map(|name| node_id(name)).collect(),
    };
    let others: Vec<u64> = (1..=NODES.len() as u64).filter(|id| !core.contains(id)).collect();
    cluster.trace().event(format_args!("the core {core:?} is healed"));
    cluster.part(&core, &others, 1);
    cluster.part(&others, &others, 1);
    // A fault that ends at this moment still undoes its own part.
    sleep(Duration::from_millis(50)).await;
    cluster.heal(&core).await;
    cluster.clients_ask(&core);
    let class = if plan.geo.geo_journal { Class::Geo } else { Class::City };
    let running = core.iter().copied().filter(|id| cluster.is_lost(*id).is_none()).collect();
    if plan.changes_members() && !progress::can_place(cluster, class, &running) {
        // With the present voters the placement rule allows no write, so an operator has to restore them first.
        members::mend(cluster, &cluster.first_voters()).await?;
    }
    let liveness = acknowledgement(cluster, clients).await?;
    cluster.trace().event(format_args!("everything is healed"));
    cluster.part(&core, &others, -1);
    cluster.part(&others, &others, -1);
    cluster.heal(&others).await;
    if plan.changes_members() {
        members::mend(cluster, &cluster.first_voters()).await?;
    }
    Ok(liveness)
}

/// How many writes to each journal have been acknowledged.
fn receipts(clients: &[Clients]) -> Vec<u64> {
    clients.iter().map(|clients| clients.workload.progress().acknowledged()).collect()
}

/// Waits for the next acknowledgement of a write to each journal.
async fn acknowledgement(cluster: &Cluster, clients: &[Clients]) -> Result<Duration, String> {
    let begin = Instant::now();
    let before = receipts(clients);
    while before.iter().zip(receipts(clients)).any(|(before, now)| *before == now) {
        if begin.elapsed() > LIVENESS {
            let leaders: Vec<_> = cluster.common.groups().map(|group| cluster.leader(group)).collect();
            return Err(format!(
                "liveness: in {LIVENESS:?} the healed core does not acknowledge a write in every group; leaders {leaders:?}"
            ));
        }
        sleep(Duration::from_millis(10)).await;
    }
    Ok(begin.elapsed())
}

fn workload_plan(plan: &Plan) -> WorkloadPlan {
    WorkloadPlan {
        clients: plan.clients,
        think: Span::from_millis(plan.think_ms),
        payload_bytes: Variation::of(plan.seed).payload_bytes,
        batch_percent: 20,
        batch_entries: 4,
        retry_percent: 80,
        geo_percent: plan.geo_percent,
        ..WorkloadPlan::default()
    }
}
