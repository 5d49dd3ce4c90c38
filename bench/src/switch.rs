//! `tercet-bench switch`: the work of an online payment switch, which reserves each payment, posts it, and asks about it.
//!
//! Invariants: each part starts its own clusters; a wrong answer fails the run, while a missed target is only marked; the figures of the
//! parts that have ended are printed even if a later part fails.

mod audit;
mod day;
pub(crate) mod journal;
mod payments;
mod program;
mod timeouts;

use anyhow::{Context, Result, ensure};
use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};

use crate::bed::{Bed, BedArgs};
use crate::figures::Floor;
use crate::kept::Kept;
use crate::progress::say_default_journals;
use crate::settings::{Given, Settings, Setup};
use crate::targets::Table;
use crate::{WrongUsage, number_in};
use program::Program;

/// Bytes of a payment in the log, for the floor.
pub(crate) const ENTRY_BYTES: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// HOLD and POST with enquiries and time-outs, in turns with one-entry payments
    Payments,
    /// The same HOLD and POST on a plain cluster, with TLS, and with TLS and encryption
    Security,
    /// `find`, `statement` and `import` on a small and a large day, also after a failover and a cut-off
    Lookups,
    /// `day seal` of a large day, with and without payments beside it
    Seal,
    /// Many holds that time out together
    Timeouts,
}

/// Arguments of `tercet-bench switch`.
#[derive(Debug, Args)]
#[command(mut_arg("tls", |tls| tls.default_value("on")))]
pub(crate) struct SwitchArgs {
    #[command(flatten)]
    given: Given,
    /// What to measure
    #[arg(long, value_enum, value_delimiter = ',', default_value = "payments", value_name = "PART,...")]
    parts: Vec<Part>,
    /// Alternating rounds of every part but `timeouts`
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = count(1, 1_000))]
    rounds: usize,
    /// Callers, each with one payment after the other
    #[arg(long, default_value_t = 256, value_name = "N", value_parser = count(1, 10_000))]
    callers: usize,
    /// Counted seconds of each turn of the callers
    #[arg(long, default_value_t = 5.0, value_parser = |text: &str| number_in(text, 0.1..=3_600.0))]
    seconds: f64,
    /// Seconds before each turn, which are not counted
    #[arg(long, default_value_t = 2.0, value_name = "SECONDS", value_parser = |text: &str| number_in(text, 0.0..=3_600.0))]
    warmup: f64,
    /// Payments of the large day of `lookups` and `seal`; the small day has a tenth of them
    #[arg(long, default_value_t = 3_000_000, value_name = "N", value_parser = count(10, 1_000_000_000))]
    day: usize,
    /// Make no enquiry before a day is loaded, so that the nodes have not begun to index it
    #[arg(long)]
    cold: bool,
    /// Payments a second beside the seal; a new day is loaded for each rate and round
    #[arg(long, value_delimiter = ',', default_values_t = [0, 70], value_name = "PER_SECOND,...", value_parser = clap::value_parser!(u32).range(..=1_000))]
    seal_rates: Vec<u32>,
    /// Holds of `timeouts`
    #[arg(long, default_value_t = 100_000, value_name = "N", value_parser = count(1, 100_000_000))]
    holds: usize,
    /// Seconds from the first of those holds until all time out; booking them must take less
    #[arg(long, default_value_t = 15, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..=3_600))]
    due_after: u32,
    /// Do not encrypt the nodes' data
    #[arg(long)]
    no_encryption: bool,
    #[command(flatten)]
    bed: BedArgs,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

pub(crate) fn count(least: u64, most: u64) -> RangedU64ValueParser<usize> {
    (least..=most).into()
}

impl SwitchArgs {
    fn check(&self) -> Result<()> {
        use Part::{Lookups, Payments, Seal, Security, Timeouts};
        ensure!(!self.bed.in_process, "--in-process: each node needs a process of its own");
        let users: [(&[&str], &[Part]); 6] = [
            (&["--rounds"], &[Payments, Security, Lookups, Seal]),
            (&["--callers", "--seconds", "--warmup"], &[Payments, Security]),
            (&["--day", "--cold"], &[Lookups, Seal]),
            (&["--seal-rates"], &[Seal]),
            (&["--holds", "--due-after"], &[Timeouts]),
            (&["--tls", "--no-encryption"], &[Payments, Lookups, Seal, Timeouts]),
        ];
        for (flags, parts) in users {
            let is_used = parts.iter().any(|part| self.parts.contains(part));
            self.given.refuse(flags, !is_used, "with these --parts")?;
        }
        self.bed.check()
    }

    fn settings(&self) -> Settings {
        self.bed
            .settings()
            .with("no-encryption", self.no_encryption)
            .with("rounds", self.rounds)
            .with("callers", self.callers)
            .with("seconds", self.seconds)
            .with("warmup", self.warmup)
            .with("cold", self.cold)
    }
}

/// The order in which `sides` things take their turns. Every second round runs in reverse.
pub(crate) fn alternating(sides: usize, rounds: usize) -> impl Iterator<Item = usize> {
    (0..rounds).flat_map(move |round| {
        (0..sides).map(move |side| if round % 2 == 0 { side } else { sides - 1 - side })
    })
}

/// Starts the clusters of a run.
struct Clusters<'a> {
    args: &'a SwitchArgs,
    program: &'a Program,
    /// The disk before the last cluster was started.
    floor: Option<Floor>,
}

impl Clusters<'_> {
    /// Runs `work` on a new cluster with the settings of the command line.
    fn run<T>(&mut self, work: impl AsyncFnOnce(&mut Bed) -> Result<T>) -> Result<T> {
        let args = self.args;
        self.run_with(&args.bed, !args.no_encryption, work)
    }

    fn run_with<T>(
        &mut self,
        bed: &BedArgs,
        is_encrypted: bool,
        work: impl AsyncFnOnce(&mut Bed) -> Result<T>,
    ) -> Result<T> {
        let flags = if is_encrypted { vec![self.program.key_flag()?] } else { Vec::new() };
        bed.with_serve_flags(flags).run(ENTRY_BYTES, async |bed: &mut Bed| {
            self.floor = bed.floors.first().cloned();
            let done = Box::pin(work(bed)).await;
            // If a node has ended, that is the cause of any other error.
            bed.nodes.check().and(done)
        })
    }
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &SwitchArgs) -> Result<()> {
    args.check().context(WrongUsage)?;
    say_default_journals();
    let program = Program::new(&args.bed)?;
    let mut clusters = Clusters { args, program: &program, floor: None };
    let mut rows = Vec::new();
    let ended = args.parts.iter().try_for_each(|part| {
        rows.extend(match part {
            Part::Payments => clusters.run(async |bed| payments::against_one_entry(args, bed).await),
            Part::Security => payments::cost_of_security(&mut clusters),
            Part::Lookups => clusters.run(async |bed| day::lookups(args, &program, bed).await),
            Part::Seal => day::seals(&mut clusters),
            Part::Timeouts => clusters.run(async |bed| timeouts::together(args, bed).await),
        }?);
        Ok(())
    });
    let table = Table { rows, setup: Setup { settings: args.settings(), floor: clusters.floor } };
    let ended = program.end(args.bed.keep, ended);
    Kept::of(Some(table).filter(|table| !table.rows.is_empty()), ended)?.print_as(args.json)
}
