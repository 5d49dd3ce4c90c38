//! The `tercet-chaos` command; each subcommand has its own file in [`verbs`].
//!
//! Exit codes: 0 a pass, or a skip without `--fail-on-skip`, 1 the harness could not do its work, 2 wrong usage, 5 a violation.

mod verbs;

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tercet_chaos::output;
use tercet_chaos::report::Verdict;
use tercet_chaos::sim::command::{self as sim, ClearingArgs, MutantsArgs, PlanArgs, ReplayArgs, SimArgs};
use tercet_chaos::sim::sequences::{SequencesArgs, sequences};
use tercet_testbed::child::ChildArgs;
use tracing_subscriber::EnvFilter;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The harness could not do its work.
const EXIT_HARNESS: u8 = 1;
/// A guarantee is broken.
const EXIT_VIOLATION: u8 = 5;

#[derive(Parser)]
#[command(name = "tercet-chaos", version, about = "Breaks Tercet clusters and judges what their clients saw")]
#[command(after_help = "\
Examples:
  tercet-chaos run chaos/scenarios/zone-blackhole.toml
  tercet-chaos check target/chaos/zone-blackhole/history.jsonl --final target/chaos/zone-blackhole/final.jsonl

Exit codes: 0 a pass or a SKIPPED scenario (`run --fail-on-skip` makes that 1), 1 the harness could not do its work, 2 wrong usage, \
5 a violation or missing evidence.")]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Runs a scenario against five real `tercet serve` processes, then judges it
    Run(verbs::run::RunArgs),
    /// Judges a history from anywhere against the final log (formats: chaos/HISTORY.md)
    Check(verbs::check::CheckArgs),
    /// Judges a client library through its adapter, against five real nodes behind faulty links (chaos/CLIENTS.md)
    Clients(verbs::clients::ClientsArgs),
    /// The adapter of the Rust client, for `clients`
    Adapter(verbs::clients::AdapterArgs),
    /// Simulates six nodes in one thread, once for each seed; prints the seed and the hash of all events
    Sim(SimArgs),
    /// Simulates a clearing house for each seed: import, delivery and settlement, judged by banks and a central bank
    Clearing(ClearingArgs),
    /// Simulates a month of that house for each seed, with wallets, holidays and a default, and without any override
    Month(ClearingArgs),
    /// Simulates a disaster for each seed, and an operator who follows the guide with the mistakes that people make
    Recovery(ClearingArgs),
    /// Runs every short sequence of what can happen to one payment, judged by what its banks meant and were told
    Sequences(SequencesArgs),
    /// Plays hundreds of payments over several dates for each seed, judged in the same way
    Walk(ClearingArgs),
    /// Runs a simulation's fault plan
    Replay(ReplayArgs),
    /// Plants known faults in the code and reports how many seeds each took to be found
    Mutants(MutantsArgs),
    /// Prints the fault plan of a seed
    Plan(PlanArgs),
    /// Becomes PROGRAM, and ends when the parent does
    #[command(name = "child", hide = true)]
    Child(ChildArgs),
}

fn main() -> ExitCode {
    let verb = Cli::parse().verb;
    // Simulated nodes log thousands of lines a second, so their output is off by default.
    let usual = if matches!(
        verb,
        Verb::Sim(_)
            | Verb::Clearing(_)
            | Verb::Month(_)
            | Verb::Recovery(_)
            | Verb::Sequences(_)
            | Verb::Walk(_)
            | Verb::Replay(_)
            | Verb::Mutants(_)
    ) {
        "off"
    } else {
        "info"
    };
    let filter = tercet_program::log_filter::from_env(EnvFilter::DEFAULT_ENV, usual);
    tracing_subscriber::fmt()
        .with_writer(tercet_program::stderr::LogWriter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_env_filter(filter)
        .with_target(false)
        .init();
    let done = match verb {
        Verb::Run(args) => verbs::run::run_scenario(&args),
        Verb::Check(args) => verbs::check::check_files(&args),
        Verb::Clients(args) => verbs::clients::judge_client(&args),
        Verb::Adapter(args) => verbs::clients::serve_adapter(&args),
        Verb::Sim(args) => sim::sim(&args),
        Verb::Clearing(args) => sim::clearing(&args),
        Verb::Month(args) => sim::month(&args),
        Verb::Recovery(args) => sim::recovery(&args),
        Verb::Sequences(args) => sequences(&args),
        Verb::Walk(args) => sim::walk(&args),
        Verb::Replay(args) => sim::replay(&args),
        Verb::Mutants(args) => sim::mutants(&args),
        Verb::Plan(args) => sim::plan(&args),
        Verb::Child(args) => Err(args.become_child().into()),
    };
    match done {
        Ok(Verdict::Pass) => ExitCode::SUCCESS,
        Ok(Verdict::Violation) => ExitCode::from(EXIT_VIOLATION),
        Err(error) => {
            // Some errors quote their cause.
            let mut causes: Vec<String> = error.chain().map(ToString::to_string).collect();
            causes.dedup_by(|cause, effect| effect.ends_with(cause.as_str()));
            output::notice(format!("tercet-chaos: {}", causes.join(": ")));
            ExitCode::from(EXIT_HARNESS)
        }
    }
}
