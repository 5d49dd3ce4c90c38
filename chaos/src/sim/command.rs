//! `tercet-chaos sim`, `clearing`, `month`, `recovery`, `walk`, `replay` and `mutants`: runs plans, prints one line per seed, and a summary.
//!
//! Invariants: data goes to stdout (seed and trace hash, or JSON), the rest to stderr; lines come in the order of the seeds,
//! whatever `--jobs` is, but one that does not end comes last; a failing seed leaves its plan, and the output names the one command that
//! repeats it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::archive_plan::ArchivePlan;
use super::clearing::Tally;
use super::counts::Counts;
use super::plan::Plan;
use super::{Outcome, Tallied, house, outputs, recovery, run_tallied};
use crate::output::{notice, print};
use crate::report::Verdict;

/// How long a seed may take. A busy loop in a node stops the simulated clock, so no bound of the simulation itself would end it. Usually a
/// seed takes seconds, but the machine may be busy with other work.
const STUCK: Duration = Duration::from_secs(30 * 60);

/// `tercet-chaos sim`
#[derive(Debug, clap::Args)]
pub struct SimArgs {
    /// The seeds to run: `A..B`, without B; or one seed
    #[arg(long, value_parser = parse_seeds)]
    pub seeds: Range<u64>,
    /// Runs at once, each on a thread of its own
    #[arg(long, default_value_t = 1)]
    pub jobs: usize,
    /// Print one JSON object a seed
    #[arg(long)]
    pub json: bool,
    /// Where plans of failed seeds go
    #[arg(long, default_value = "target/chaos/sim", value_name = "DIR")]
    pub out: PathBuf,
}

/// `tercet-chaos clearing`, `month`, `recovery` and `walk`
#[derive(Debug, clap::Args)]
pub struct ClearingArgs {
    /// The seeds to run: `A..B`, without B; or one seed
    #[arg(long, value_parser = parse_seeds)]
    seeds: Range<u64>,
    /// Runs at once, each on a thread of its own
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Print one JSON object a seed
    #[arg(long)]
    json: bool,
    /// Write every event of one seed to this file, one a line
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
}

/// `tercet-chaos replay`
#[derive(Debug, clap::Args)]
pub struct ReplayArgs {
    /// A fault plan
    pub plan: PathBuf,
    /// Write every event to this file, one a line
    #[arg(long, value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// `tercet-chaos plan`
#[derive(Debug, clap::Args)]
pub struct PlanArgs {
    /// The seed
    pub seed: u64,
}

/// `tercet-chaos mutants`
#[derive(Debug, clap::Args)]
pub struct MutantsArgs {
    /// Only this one [default: all of them]
    #[arg(long, value_name = "NAME")]
    pub only: Option<String>,
    /// Count only violations that begin with this: `quarantine`, say, for the invariant of that name
    #[arg(long, value_name = "TEXT")]
    pub by: Option<String>,
    /// Seeds that a mutant may take
    #[arg(long, default_value_t = 200)]
    pub limit: u64,
    /// Runs at once, each on a thread of its own
    #[arg(long, default_value_t = 1)]
    pub jobs: usize,
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text:?}: {error}"));
    let range = match text.split_once("..") {
        Some((from, to)) => number(from)?..number(to)?,
        None => {
            let seed = number(text)?;
            seed..seed.saturating_add(1)
        }
    };
    if range.is_empty() { Err("there is no seed in it".into()) } else { Ok(range) }
}

/// Prints a seed's plan.
///
/// # Errors
/// It cannot be written as TOML.
pub fn plan(args: &PlanArgs) -> Result<Verdict> {
    print(text_of(args.seed)?.trim_end())?;
    Ok(Verdict::Pass)
}

fn text_of(seed: u64) -> Result<String> {
    let plan = Plan::of_seed(seed);
    Ok(plan.text()? + &plan.archive().text()?)
}

/// Runs one plan from a file.
///
/// # Errors
/// The file is no plan, or the harness could not run it.
pub fn replay(args: &ReplayArgs) -> Result<Verdict> {
    let load =
        || anyhow::Ok((Plan::load(&args.plan)?, ArchivePlan::parse(&std::fs::read_to_string(&args.plan)?)?));
    let (plan, archive) = load().with_context(|| args.plan.display().to_string())?;
    let _claimed = args.trace.as_deref().map(|trace| outputs::claim_trace(trace, plan.groups)).transpose()?;
    let outcome = run_tallied(&plan, &archive, args.trace.as_deref())?.outcome;
    print_one(&outcome, args.json)?;
    for violation in &outcome.violations {
        notice(violation);
    }
    Ok(verdict(outcome.violations.is_empty()))
}

const fn verdict(holds: bool) -> Verdict {
    if holds { Verdict::Pass } else { Verdict::Violation }
}

fn print_one(outcome: &Outcome, json: bool) -> Result<()> {
    if json {
        print(serde_json::to_string(outcome)?)?;
    } else {
        print(format!("{} {}", outcome.seed, outcome.trace))?;
    }
    Ok(())
}

/// The results of a range of seeds.
#[derive(Default)]
struct Sum {
    seeds: u64,
    failed: Vec<u64>,
    simulated_seconds: f64,
    acknowledged: u64,
    unknown: u64,
    entries: u64,
    slowest_liveness_ms: u64,
    tally: Tally,
    counts: Counts,
}

impl Sum {
    fn add(&mut self, outcome: &Outcome, tally: Tally) {
        self.seeds += 1;
        self.tally.add(tally);
        self.simulated_seconds += outcome.simulated_seconds;
        self.slowest_liveness_ms = self.slowest_liveness_ms.max(outcome.liveness_ms.unwrap_or(0));
        for judgement in &outcome.judgements {
            self.acknowledged += judgement.appends.ok;
            self.unknown += judgement.appends.unknown;
            self.entries += judgement.final_entries;
        }
        if !outcome.violations.is_empty() {
            self.failed.push(outcome.seed);
        }
    }

    fn say(&self, cpu: Option<Duration>, wall: Duration) {
        let Self { seeds, failed, simulated_seconds, acknowledged, unknown, entries, .. } = self;
        notice(format!("{seeds} seeds, {} with violations {failed:?}", failed.len()));
        notice(format!(
            "{:.2} simulated hours, {entries} entries, {acknowledged} appends acknowledged, {unknown} unknown, \
             {} ms at most until a healed core acknowledged",
            simulated_seconds / 3_600.0,
            self.slowest_liveness_ms
        ));
        notice(self.tally.to_string());
        notice(self.counts.to_string());
        let cpu = cpu.map_or_else(String::new, |cpu| {
            format!(
                ", {:.1} CPU seconds, {:.0} simulated seconds per CPU second",
                cpu.as_secs_f64(),
                simulated_seconds / cpu.as_secs_f64().max(1e-9)
            )
        });
        notice(format!("{:.1} s{cpu}", wall.as_secs_f64()));
    }
}

/// Runs a range of seeds.
///
/// # Errors
/// The harness could not do its work.
pub fn sim(args: &SimArgs) -> Result<Verdict> {
    let (begun, cpu) = (Instant::now(), cpu_time());
    let mut sum = Sum::default();
    each_seed(args.seeds.clone(), args.jobs, run_plan, |ran| {
        let Tallied { outcome, tally, counts, .. } = ran?;
        sum.counts.add(&counts);
        print_one(&outcome, args.json)?;
        if !outcome.violations.is_empty() {
            say_failed(&outcome, &args.out)?;
        }
        sum.add(&outcome, tally);
        Ok(true)
    })?;
    let cpu = cpu_time().zip(cpu).map(|(now, before)| now.saturating_sub(before));
    sum.say(cpu, begun.elapsed());
    Ok(verdict(sum.failed.is_empty()))
}

/// Runs the clearing houses of a range of seeds.
///
/// # Errors
/// The harness could not do its work.
pub fn clearing(args: &ClearingArgs) -> Result<Verdict> {
    run_stories(args, house::run)
}

/// Runs the months of a range of seeds.
///
/// # Errors
/// The harness could not do its work.
pub fn month(args: &ClearingArgs) -> Result<Verdict> {
    run_stories(args, house::month::run)
}

/// Runs the recoveries of a range of seeds.
///
/// # Errors
/// The harness could not do its work.
pub fn recovery(args: &ClearingArgs) -> Result<Verdict> {
    run_stories(args, recovery::run)
}

/// Runs the walks of a range of seeds.
///
/// # Errors
/// The harness could not do its work.
pub fn walk(args: &ClearingArgs) -> Result<Verdict> {
    run_stories(args, super::walk::run)
}

fn run_stories(args: &ClearingArgs, simulation: Simulation) -> Result<Verdict> {
    let (begun, mut seen, mut failed) = (Instant::now(), house::Seen::new(), Vec::new());
    let mut take = |ran: Result<Tallied>| {
        let Tallied { outcome, seen: more, .. } = ran?;
        more.into_iter().for_each(|(what, count)| *seen.entry(what).or_default() += count);
        print_one(&outcome, args.json)?;
        outcome.violations.iter().for_each(|violation| notice(format!("seed {}: {violation}", outcome.seed)));
        failed.extend((!outcome.violations.is_empty()).then_some(outcome.seed));
        Ok(true)
    };
    let count = args.seeds.end - args.seeds.start;
    match &args.trace {
        None => each_seed(args.seeds.clone(), args.jobs, simulation, take)?,
        Some(file) => {
            anyhow::ensure!(count == 1, "--trace takes one seed");
            let _claimed = outputs::claim_trace(file, 0)?;
            take(simulation(args.seeds.start, Some(file)))?;
        }
    }
    notice(format!("{count} seeds, {} with violations {failed:?}", failed.len()));
    notice(seen.iter().map(|(what, count)| format!("{count} {what}")).collect::<Vec<_>>().join(", "));
    notice(format!("{:.1} s", begun.elapsed().as_secs_f64()));
    Ok(verdict(failed.is_empty()))
}

/// Runs one seed of a simulation, and writes its events to a file if one is given.
type Simulation = fn(u64, Option<&Path>) -> Result<Tallied>;

fn run_plan(seed: u64, trace_file: Option<&Path>) -> Result<Tallied> {
    let plan = Plan::of_seed(seed);
    run_tallied(&plan, &plan.archive(), trace_file)
}

fn say_failed(outcome: &Outcome, out: &Path) -> Result<()> {
    let seed = outcome.seed;
    notice(format!("seed {seed}:"));
    for violation in &outcome.violations {
        notice(format!("  {violation}"));
    }
    // The violation is the result, whether or not its plan can be saved.
    match outputs::save_plan(out, seed, &text_of(seed)?) {
        Ok(file) => notice(format!(
            "  repeat it with: tercet-chaos replay {} --trace {}",
            file.display(),
            file.with_extension("trace").display()
        )),
        Err(error) => {
            notice(format!("  its plan was not saved: {error}; `tercet-chaos plan {seed}` prints it"))
        }
    }
    Ok(())
}

/// A panic of the simulation is a violation, too. (tokio catches a panic of a node's task; [`super::panics`] counts it.)
fn run_guarded(simulation: Simulation, seed: u64) -> Result<Tallied> {
    let ran = std::panic::catch_unwind(|| simulation(seed, None));
    let outcome = ran.unwrap_or_else(|_| {
        Ok(Outcome { seed, violations: vec!["the simulation panicked".into()], ..Outcome::default() }.into())
    });
    outcome.with_context(|| format!("seed {seed}"))
}

/// Runs seeds on `jobs` threads and passes on the outcomes in the order of the seeds, until `take` says to stop.
fn each_seed(
    seeds: Range<u64>,
    jobs: usize,
    simulation: Simulation,
    take: impl FnMut(Result<Tallied>) -> Result<bool>,
) -> Result<()> {
    spread(seeds, jobs, STUCK, move |seed| run_guarded(simulation, seed), take)
}

/// The seeds of a range, shared by the threads that run them.
struct Seeds {
    end: u64,
    next: AtomicU64,
    /// When the running ones began.
    begun: Mutex<BTreeMap<u64, Instant>>,
}

impl Seeds {
    fn begun(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.begun.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(&self, run: impl Fn(u64) -> Result<Tallied>, done: &mpsc::Sender<(u64, Result<Tallied>)>) {
        loop {
            let seed = self.next.fetch_add(1, Ordering::Relaxed);
            if seed >= self.end {
                return;
            }
            self.begun().insert(seed, Instant::now());
            let outcome = run(seed);
            self.begun().remove(&seed);
            if done.send((seed, outcome)).is_err() {
                return;
            }
        }
    }

    /// A seed that has been running for longer than `patience`.
    fn stuck(&self, patience: Duration) -> Option<u64> {
        self.begun().iter().find(|(_, begun)| begun.elapsed() > patience).map(|(seed, _)| *seed)
    }
}

/// Calls `run` for the seeds; see [`each_seed`]. A seed that takes longer than `patience` is a violation, and the last outcome.
fn spread(
    seeds: Range<u64>,
    jobs: usize,
    patience: Duration,
    run: impl Fn(u64) -> Result<Tallied> + Copy + Send + 'static,
    mut take: impl FnMut(Result<Tallied>) -> Result<bool>,
) -> Result<()> {
    let mut due = seeds.start;
    let seeds = Arc::new(Seeds { end: seeds.end, next: AtomicU64::new(due), begun: Mutex::default() });
    let (tx, rx) = mpsc::channel();
    // Nobody waits for these threads, because one that is stuck ends only with the process. The others end with their seed.
    for _ in 0..jobs.max(1) {
        let (seeds, tx) = (seeds.clone(), tx.clone());
        std::thread::spawn(move || seeds.work(run, &tx));
    }
    drop(tx);
    let mut waiting = BTreeMap::new();
    loop {
        match rx.recv_timeout(patience / 10) {
            Ok((seed, outcome)) => drop(waiting.insert(seed, outcome)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                anyhow::ensure!(due >= seeds.end, "seed {due} has ended without an outcome");
                return Ok(());
            }
        }
        while let Some(outcome) = waiting.remove(&due) {
            due += 1;
            if !take(outcome)? {
                return Ok(());
            }
        }
        if let Some(seed) = seeds.stuck(patience) {
            // Later seeds may have ended long ago, and may have found something.
            waiting.extend(rx.try_iter());
            // This one may have ended at this very moment. It was too slow all the same.
            waiting.remove(&seed);
            for outcome in waiting.into_values() {
                if !take(outcome)? {
                    return Ok(());
                }
            }
            let violations = vec![format!("the simulation is stuck: it has not ended within {patience:?}")];
            return take(Ok(Outcome { seed, violations, ..Outcome::default() }.into())).map(drop);
        }
    }
}

/// Says which build has the mutants.
///
/// # Errors
/// Always.
pub fn mutants(_: &MutantsArgs) -> Result<Verdict> {
    anyhow::bail!("this build has no mutants in it; run `.ci/release mutants`")
}

/// CPU time of this process so far.
fn cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The fields after the name in brackets: state is field 3, utime 14, stime 15.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks: u64 = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
    let per_second = rustix::param::clock_ticks_per_second();
    Some(Duration::from_millis(ticks * 1_000 / per_second.max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a busy loop in a node's code let the command hang for ever, and no seed was named. Then it was named, but what later
    /// seeds had found meanwhile was lost.
    #[test]
    fn a_seed_that_does_not_end_is_a_violation_and_hides_no_other() {
        let run = |seed| {
            if seed == 7 {
                loop {
                    std::thread::park();
                }
            }
            Ok(Outcome { seed, ..Outcome::default() }.into())
        };
        let mut taken = Vec::new();
        let take = |outcome: Result<Tallied>| {
            taken.push(outcome?.outcome);
            Ok(true)
        };
        spread(7..10, 2, Duration::from_secs(1), run, take).unwrap();
        assert_eq!(taken.iter().map(|outcome| outcome.seed).collect::<Vec<_>>(), [8, 9, 7]);
        assert!(taken[2].violations[0].contains("stuck"), "{taken:?}");
    }
}
