//! The load of `cluster`, `sweep` and `compare`: the arguments, the journals, and running one case.
//!
//! Invariant: the keys of a run are new, also on a cluster that has seen other runs. A known key would be answered at once, as a
//! repetition, and the figures would be false.

use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use tercet_proto::client::Client;
use tercet_proto::limits::MAX_PAYLOAD_BYTES;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;

use crate::bed::Bed;
use crate::figures::{CaseFigures, Sample, ratio};
use crate::guard::{self, Guarded};
use crate::load::{Case, Load, Pace, Recorder, Work, recorder};
use crate::nodes::{Nodes, Usage, bytes_below, ready};
use crate::settings::Settings;

/// A load that uses more than this share of a core could not send more.
pub(crate) const BUSY: f64 = 0.9;
/// How often memory and disk space are looked at.
const SAMPLE: Duration = Duration::from_secs(1);
/// Makes the keys of this run differ from those of any other: 40 random bits.
static RUN: LazyLock<String> =
    LazyLock::new(|| format!("{:010x}", RandomState::new().hash_one(std::process::id()) >> 24));

/// Arguments about requests.
#[derive(Debug, Clone, Args)]
pub(crate) struct WorkArgs {
    /// What entries consist of
    #[arg(long, value_enum, default_value_t = Load::Realistic)]
    load: Load,
    /// Payload bytes of an entry
    #[arg(long, default_value_t = 256, value_name = "BYTES")]
    pub(crate) payload: usize,
    /// Durability class
    #[arg(long, value_enum, default_value_t = Class::Geo)]
    class: Class,
    /// Journals, used in turn
    #[arg(long, default_value_t = 1, value_name = "N")]
    journals: usize,
    /// Accounts; with a constant load, payers and as many payees
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    accounts: u64,
    /// The accounts are wallets (role CUSTOMER), in journals of their own
    #[arg(long)]
    wallets: bool,
    /// Percentage of entries between one payer and one payee
    #[arg(long, default_value_t = 0, value_name = "PERCENT")]
    hot: u64,
    /// Percentage of requests that read one earlier entry
    #[arg(long, default_value_t = 0, value_name = "PERCENT")]
    reads: u64,
    /// Reads are local at any node, not linearizable at the leader
    #[arg(long)]
    local_reads: bool,
    /// An append that goes alone is a call (`Append`), not a message of a stream (`AppendStream`)
    #[arg(long)]
    unary: bool,
    /// Appends that wait at the same time do not travel together (`AppendMany`)
    #[arg(long)]
    no_combining: bool,
    /// Ask for brief receipts: of the entries that a request books, only the last one's has more than its seq
    #[arg(long)]
    pub(crate) brief_receipts: bool,
    /// Counted seconds of each case
    #[arg(long, default_value_t = 10.0)]
    pub(crate) seconds: f64,
    /// Seconds of warm-up, which are not counted
    #[arg(long, default_value_t = 2.0, value_name = "SECONDS")]
    pub(crate) warmup: f64,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Class {
    City,
    Geo,
}

impl WorkArgs {
    /// Checks the bounds of the arguments.
    pub(crate) fn check(&self) -> Result<()> {
        if !(self.seconds > 0.0 && self.seconds <= 86_400.0) {
            bail!("--seconds {}: above 0, at most a day", self.seconds);
        }
        if !(0.0..=86_400.0).contains(&self.warmup) {
            bail!("--warmup {}: from 0 to a day", self.warmup);
        }
        if self.payload > MAX_PAYLOAD_BYTES {
            bail!("--payload {}: at most {MAX_PAYLOAD_BYTES} bytes", self.payload);
        }
        if self.journals == 0 || self.accounts == 0 {
            bail!("--journals and --accounts: at least 1 each");
        }
        if self.accounts == 1 && self.load == Load::Realistic {
            bail!(
                "--accounts 1: a realistic payment needs two accounts; --load constant has one payer and one payee"
            );
        }
        if self.local_reads && self.reads == 0 {
            bail!("--local-reads would have no effect without --reads");
        }
        if self.reads > 100 || self.hot > 100 {
            bail!("--reads and --hot: at most 100 percent");
        }
        Ok(())
    }

    /// The approximate size of an entry in the log.
    pub(crate) fn entry_bytes(&self) -> usize {
        self.work().entry_bytes()
    }

    /// The share of reads among the requests, from 0 to 1.
    #[expect(clippy::cast_precision_loss, reason = "a percentage")]
    pub(crate) fn read_share(&self) -> f64 {
        self.reads as f64 / 100.0
    }

    /// Every one of these arguments.
    pub(crate) fn settings(&self) -> Settings {
        let Self {
            load,
            payload,
            class,
            journals,
            accounts,
            wallets,
            hot,
            reads,
            local_reads,
            unary,
            no_combining,
            brief_receipts,
            seconds,
            warmup,
        } = self;
        Settings::default()
            .with_choice("load", load)
            .with("payload", payload)
            .with_choice("class", class)
            .with("journals", journals)
            .with("accounts", accounts)
            .with("wallets", wallets)
            .with("hot", hot)
            .with("reads", reads)
            .with("local-reads", local_reads)
            .with("unary", unary)
            .with("no-combining", no_combining)
            .with("brief-receipts", brief_receipts)
            .with("seconds", seconds)
            .with("warmup", warmup)
    }

    /// The class' name.
    pub(crate) fn class_name(&self) -> String {
        format!("{:?}", self.class).to_lowercase()
    }

    /// The load's name.
    pub(crate) fn load_name(&self) -> String {
        format!("{:?}", self.load).to_lowercase()
    }

    fn work(&self) -> Work {
        // A journal's class cannot be lowered, so each class has its own.
        let prefix = if matches!(self.class, Class::City) { "bench-city" } else { "bench" };
        // Nor can an account's role be changed.
        let (suffix, role) = if self.wallets { ("-wallets", Role::Customer) } else { ("", Role::Internal) };
        Work {
            load: self.load,
            journals: (1..=self.journals).map(|number| format!("{prefix}{suffix}-{number}")).collect(),
            payload_bytes: self.payload,
            class: match self.class {
                Class::City => v1::DurabilityClass::City,
                Class::Geo => v1::DurabilityClass::Geo,
            },
            accounts: self.accounts,
            role,
            hot_percent: self.hot,
            read_percent: self.reads,
            consistency: match self.local_reads {
                true => v1::Consistency::Local,
                false => v1::Consistency::Linearizable,
            },
            unary: self.unary,
            combines: !self.no_combining,
            brief_receipts: self.brief_receipts,
        }
    }

    /// A case; `number` makes its keys unique within this run.
    pub(crate) fn case(&self, number: usize, pace: Pace, entries: usize) -> Case {
        Case {
            pace,
            entries,
            work: self.work(),
            warm_up: Duration::from_secs_f64(self.warmup),
            measured: Duration::from_secs_f64(self.seconds),
            prefix: format!("{}-{number}", *RUN),
        }
    }

    /// Creates the journals on nodes of this program's own.
    pub(crate) async fn make_journals(&self, client: &Client) -> Result<()> {
        guard::make_journals(client, &self.work()).await.map(drop)
    }
}

/// Runs one case on the bed, under its guard, and returns its figures. The first case creates the journals.
pub(crate) async fn measure_case(bed: &mut Bed, case: &Case) -> Result<CaseFigures> {
    let done = measured(bed, case).await;
    if done.is_err() {
        // If a node has ended, that is the cause.
        bed.nodes.check()?;
    }
    done
}

async fn measured(bed: &mut Bed, case: &Case) -> Result<CaseFigures> {
    let first = bed.channels.first().context("no channel")?.clone();
    let (leader, _) = ready(&mut bed.nodes, &bed.addresses, &first).await?;
    if let Some(free_bytes) = bed.free_bytes() {
        (0..bed.addresses.len())
            .for_each(|member| bed.guard.learn_free_bytes(member, ratio(free_bytes, 1.0)));
    }
    bed.guard.admit(&first, case).await?;
    let (before, load_before) = (bed.nodes.usage()?, Usage::of(std::process::id())?);
    let begin = Instant::now();
    let disk_before = bed.nodes.log_counters().await?;
    let recorder = recorder()?;
    let mut samples = Vec::new();
    let log_dir = bed.log_dir();
    let guarded = tokio::select! {
        guarded = bed.guard.run(case, &bed.channels, &recorder) => guarded?,
        never = sample(&bed.nodes, log_dir.as_deref(), &recorder, &mut samples) => match never? {},
    };
    let Guarded { case, outcome, .. } = &guarded;
    bed.nodes.check()?;
    let disk_after = bed.nodes.log_counters().await?;
    let (after, load_after) = (bed.nodes.usage()?, Usage::of(std::process::id())?);
    let took = begin.elapsed();
    let floor = bed.floors.first().context("no floor")?;
    let mut figures =
        guarded.figures(&floor.latency).with_usage(&leader, &before, &after, (&load_before, &load_after));
    figures.samples = samples;
    // With the nodes in this process, their CPU time is in the load's.
    let load_seconds = if matches!(bed.nodes, Nodes::InProcess(_)) { 0.0 } else { figures.load_cpu_seconds };
    figures.load_limit = busy(load_seconds, took).or(figures.load_limit);
    let figures = figures.with_cpu_per_entry(load_seconds, outcome.entries);
    Ok(match disk_before.zip(disk_after) {
        Some((before, after)) => {
            figures.with_disk(case, outcome.entries, case.work.entry_bytes(), after - before)
        }
        None => figures,
    })
}

/// Why the load was the limit, if its one thread had no time left.
fn busy(cpu_seconds: f64, took: Duration) -> Option<String> {
    let share = cpu_seconds / took.as_secs_f64();
    (share > BUSY).then(|| format!("its one thread used {:.0} % of a core", share * 100.0))
}

/// Looks at the nodes' memory and disk space each second, for as long as it is polled.
async fn sample(
    nodes: &Nodes,
    log_dir: Option<&Path>,
    recorder: &Recorder,
    into: &mut Vec<Sample>,
) -> Result<Infallible> {
    let begin = Instant::now();
    let mut tick = tokio::time::interval(SAMPLE);
    loop {
        tick.tick().await;
        let largest = nodes.usage()?.iter().map(|(_, usage)| usage.resident_bytes).max();
        if let Some((resident_bytes, log_bytes)) = largest.zip(log_dir.and_then(|dir| bytes_below(dir).ok()))
        {
            let (seconds, entries) = (begin.elapsed().as_secs_f64(), recorder.entries_so_far());
            into.push(Sample { seconds, entries, resident_bytes, log_bytes });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_without_time_to_spare_is_the_limit() {
        let took = Duration::from_secs(10);
        assert_eq!(busy(8.0, took), None);
        assert!(busy(9.7, took).unwrap().contains("97 % of a core"));
    }

    #[test]
    fn keys_begin_with_the_run_and_the_case() {
        assert_eq!(RUN.len(), 10);
        // What another run has: the same numbers, another beginning.
        let other = format!("{:010x}", RandomState::new().hash_one(std::process::id()) >> 24);
        assert_ne!(*RUN, other);
    }
}
