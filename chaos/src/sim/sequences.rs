//! `tercet-chaos sequences`: runs every short sequence of what can happen to one payment through the ledger, import, search and delivery.
//!
//! | module | purpose |
//! |---|---|
//! | `events` | the alphabet, and the postings of programs |
//! | `player`, `files` | what banks and programs do for each event, and the files that they send and collect |
//! | `oracle` | judges by what the banks meant and what they were told |
//!
//! Invariants: each sequence begins with an empty journal, and ends with another import of the inbox and a delivery; a sequence is left out
//! only if it has an event that cannot happen at its place, or does not differ from another one; shorter sequences come first.

mod events;
mod files;
mod oracle;
mod player;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use tercet_clearing::Context;

use self::events::{Event, Legs, Sequence};
use self::player::Player;
use super::archive_plan::ArchivePlan;
use super::cluster::Cluster;
use super::geo::GeoPlan;
use super::house::connection::{Connection, OPERATORS};
use super::memory::Memory;
use super::plan::Plan;
use super::trace::DAY_S;
use super::{Outcome, simulate};
use crate::output::{notice, print};
use crate::report::Verdict;

/// A thread takes this many sequences at a time. On replicas they share a cluster.
const BATCH: usize = 32;
/// Maximum number of violations that are shown.
const SHOWN: usize = 20;

/// `tercet-chaos sequences`
#[derive(Debug, clap::Args)]
pub struct SequencesArgs {
    /// Runs every sequence of up to this many events
    #[arg(long, default_value_t = 3)]
    length: usize,
    /// Also runs a hold and a POST, followed by every sequence of up to this many events
    #[arg(long, default_value_t = 3, value_name = "LENGTH")]
    after_post: usize,
    /// Runs them on simulated replicas, with the nodes' own search and time-outs
    #[arg(long)]
    replicas: bool,
    /// Begins no further sequence after this many minutes, and says how far it has got
    #[arg(long)]
    minutes: Option<u64>,
    /// Runs only this sequence, written as a violation shows it
    #[arg(long, value_name = "SEQUENCE")]
    only: Option<Sequence>,
    /// Runs at once, each on a thread of its own
    #[arg(long, default_value_t = 1)]
    jobs: usize,
}

/// The events that can follow a sequence, or what is wrong with it.
type Played = Result<Vec<Event>, String>;

/// How sequences are run.
#[derive(Clone, Copy)]
struct Runner {
    on_replicas: bool,
    jobs: usize,
    deadline: Option<Instant>,
}

/// What an exploration has found.
#[derive(Default)]
struct Explored {
    /// By length: how many sequences were run, and how many there are.
    counts: Vec<[usize; 2]>,
    violations: Vec<(Sequence, String)>,
}

impl Runner {
    /// Runs `sequences` and all their continuations, one length after the other, until a length has violations.
    fn explore(self, mut sequences: Vec<Sequence>, length: usize, after_post: usize) -> Result<Explored> {
        const HELD: [Event; 2] = [Event::Hold, Event::Post];
        let mut explored = Explored::default();
        while !sequences.is_empty() && explored.violations.is_empty() {
            let played = self.run_all(&sequences)?;
            explored.counts.push([played.len(), sequences.len()]);

            let mut longer = Vec::new();
            for (sequence, played) in sequences.into_iter().zip(played) {
                let next = played.map_err(|why| explored.violations.push((sequence.clone(), why)));
                for sequence in next.into_iter().flatten().map(|event| sequence.followed_by(event)) {
                    let is_held = sequence.events.iter().zip(HELD).all(|(event, held)| *event == held);
                    let most = if is_held && sequence.explores_holds() {
                        length.max(HELD.len() + after_post)
                    } else {
                        length
                    };
                    // The legs of an entry matter only once a program has paid.
                    let is_new = sequence.legs == Legs::Two
                        || sequence.events.iter().any(|event| event.is_paid_by_program());
                    if sequence.events.len() < most || sequence.events.len() == most && is_new {
                        longer.push(sequence);
                    }
                }
            }
            sequences = if self.is_late() { Vec::new() } else { longer };
        }
        Ok(explored)
    }

    fn is_late(self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() > deadline)
    }

    /// The results of the first sequences. They are those of all, unless the time is up.
    fn run_all(self, sequences: &[Sequence]) -> Result<Vec<Played>> {
        let (batches, next) = (Vec::from_iter(sequences.chunks(BATCH)), AtomicUsize::new(0));
        let work = || {
            // Delivery syncs its files, which costs nothing in memory.
            let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
            let mut done = Vec::new();
            while !self.is_late() {
                let at = next.fetch_add(1, Ordering::Relaxed);
                let Some(batch) = batches.get(at) else { break };
                let played = if self.on_replicas {
                    on_replicas(batch, folder.path())
                } else {
                    in_memory(batch, folder.path())
                }?;
                done.push((at, played));
            }
            anyhow::Ok(done)
        };
        let mut done = std::thread::scope(|scope| {
            let threads = Vec::from_iter((0..self.jobs.max(1)).map(|_| scope.spawn(work)));
            let joined = threads
                .into_iter()
                .map(|thread| thread.join().map_err(|_| anyhow::anyhow!("a sequence has panicked"))?);
            joined.collect::<Result<Vec<_>>>()
        })?
        .concat();
        done.sort_by_key(|(at, _)| *at);
        Ok(done.into_iter().flat_map(|(_, played)| played).collect())
    }
}

fn in_memory(sequences: &[Sequence], folder: &Path) -> Result<Vec<Played>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    let play = |sequence| {
        let memory = Memory::new();
        let context = Context { journals: &memory, host: &memory };
        runtime
            .block_on(Box::pin(Player::play(context, "one", sequence, folder, &|| memory.time_out_holds())))
    };
    Ok(sequences.iter().map(play).collect())
}

fn on_replicas(sequences: &[Sequence], folder: &Path) -> Result<Vec<Played>> {
    let plan =
        Plan { groups: 1, geo: GeoPlan::default(), takeover: None, faults: Vec::new(), ..Plan::of_seed(0) };
    let mut played = Vec::new();
    simulate(None, async |trace| {
        let cluster = Arc::new(Cluster::with_archive(&plan, &ArchivePlan::default(), trace.clone())?);
        // No date is closed before it has begun, and a sequence may close two.
        trace.skip(DAY_S);
        cluster.form().await.map_err(anyhow::Error::msg)?;
        let connection = Connection::new(&cluster, OPERATORS[0], 0);
        for (number, sequence) in sequences.iter().enumerate() {
            let (context, journal) =
                (Context { journals: &connection, host: &connection }, format!("journal-{number}"));
            played.push(Box::pin(Player::play(context, &journal, sequence, folder, &|| Ok(()))).await);
        }
        let violations = cluster.common.witness.violations();
        anyhow::ensure!(violations.is_empty(), "{violations:?}");
        Ok(Outcome::default().into())
    })?;
    Ok(played)
}

/// Runs the sequences, and prints their counts.
///
/// # Errors
/// The harness could not do its work.
pub fn sequences(args: &SequencesArgs) -> Result<Verdict> {
    let begun = Instant::now();
    let deadline = args.minutes.map(|minutes| begun + Duration::from_secs(minutes.saturating_mul(60)));
    let runner = Runner { on_replicas: args.replicas, jobs: args.jobs, deadline };
    let explored = match &args.only {
        None => runner.explore(Sequence::empty_ones(), args.length, args.after_post)?,
        Some(only) => {
            let violation = runner.run_all(std::slice::from_ref(only))?.into_iter().find_map(Result::err);
            Explored {
                counts: Vec::new(),
                violations: Vec::from_iter(violation.map(|why| (only.clone(), why))),
            }
        }
    };
    for (length, [run, all]) in explored.counts.iter().enumerate() {
        print(format!("length {length}: {run} of {all} sequences"))?;
    }
    let flag = if args.replicas { " --replicas" } else { "" };
    for (sequence, why) in explored.violations.iter().take(SHOWN) {
        notice(format!("{why}\n  repeat it with: tercet-chaos sequences{flag} --only '{sequence}'"));
    }
    let count = explored.counts.iter().map(|[run, _]| run).sum::<usize>().max(args.only.iter().count());
    let seconds = begun.elapsed().as_secs_f64();
    notice(format!("{count} sequences, {} with violations, {seconds:.1} s", explored.violations.len()));
    Ok(if explored.violations.is_empty() { Verdict::Pass } else { Verdict::Violation })
}
