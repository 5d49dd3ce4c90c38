//! `tercet-bench commands`: the CPU time, wall time and peak memory of each command and each client, at two sizes.
//!
//! Invariants: every scene gets a new cluster for each size, program and round; a failed command or a wrong count fails the run, and the
//! figures from before it are still printed.

mod cases;
mod clients;
mod inputs;
mod report;
mod stage;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;
use tercet_testbed::program::find_tercet;

use crate::WrongUsage;
use crate::bed::{Bed, BedArgs, note};
use crate::kept::Kept;
use crate::machine::Machine;
use crate::progress::say;
use crate::scratch;
use crate::settings::{Given, Setup};
use crate::switch::{ENTRY_BYTES, alternating, count};
use cases::{SCENES, Scene, Step, Work};
use report::{Report, Sample};
use stage::Stage;

/// Arguments of `tercet-bench commands`.
#[derive(Debug, Args)]
// Each scene has a cluster of its own, and each cluster measures a floor.
#[command(mut_arg("floor_seconds", |arg| arg.default_value("0.05")))]
pub(crate) struct CommandsArgs {
    #[command(flatten)]
    given: Given,
    /// The cases to measure [default: all]
    #[arg(long, value_delimiter = ',', value_name = "CASE,...", value_parser = PossibleValuesParser::new(cases::names()))]
    only: Vec<String>,
    /// The usual size. Each case also runs at ten times that, and some take a quarter or a tenth of both
    #[arg(long, default_value_t = 20_000, value_name = "N", value_parser = count(100, 100_000_000))]
    payments: usize,
    /// Take turns with another `tercet` executable, which runs nodes of its own
    #[arg(long, value_name = "FILE")]
    with_tercet: Option<PathBuf>,
    /// Alternating rounds
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = count(1, 1_000))]
    rounds: usize,
    #[command(flatten)]
    bed: BedArgs,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &CommandsArgs) -> Result<()> {
    let refused = args.given.refuse(&["--tls", "--in-process"], true, "here: the nodes are plain processes");
    refused.and_then(|()| args.bed.check()).context(WrongUsage)?;
    let mut programs = vec![find_tercet(args.bed.tercet.as_deref())?];
    programs.extend(args.with_tercet.as_deref().map(|other| find_tercet(Some(other))).transpose()?);

    let mut not_measured = BTreeMap::new();
    let mut wanted = Vec::new();
    for step in
        cases::all().filter(|step| args.only.is_empty() || args.only.iter().any(|name| name == step.name))
    {
        if let Work::Client(load) = step.work
            && let Err(why) = programs.iter().try_for_each(|program| load.language.probe(program))
        {
            say(&format!(
                "{} is not measured: {why:#}. bench/README.md#commands says what clients need",
                step.name
            ));
            not_measured.insert(step.name, format!("{why:#}"));
        } else {
            wanted.push(step.name);
        }
    }

    let settings = args.bed.settings().with("payments", args.payments).with("rounds", args.rounds);
    let other = programs.get(1).map_or("-".to_owned(), |other| other.display().to_string());
    let setup = Setup { settings: settings.with("with-tercet", other), floor: None };
    let mut run = Run { args, programs, wanted, setup, samples: Vec::new() };
    let ended = SCENES.iter().try_for_each(|scene| run.take_turns(scene));
    let cases = report::worst_first(&run.samples);
    let report = Report { machine: Machine::this(), cases, not_measured, setup: run.setup };
    Kept::of(Some(report).filter(|report| !report.cases.is_empty()), ended)?.print_as(args.json)
}

struct Run<'a> {
    args: &'a CommandsArgs,
    /// The program that is measured, and then that of `--with-tercet`.
    programs: Vec<PathBuf>,
    wanted: Vec<&'static str>,
    setup: Setup,
    samples: Vec<Sample>,
}

impl Run<'_> {
    fn take_turns(&mut self, scene: &Scene) -> Result<()> {
        let steps = scene.steps_for(&self.wanted);
        if steps.is_empty() {
            return Ok(());
        }
        for times in [1, 10] {
            for program in alternating(self.programs.len(), self.args.rounds) {
                self.turn(&steps, program, self.args.payments / scene.divisor * times)?;
            }
        }
        Ok(())
    }

    fn turn(&mut self, steps: &[&Step], program: usize, size: usize) -> Result<()> {
        let tercet = &self.programs[program];
        say(&format!(
            "{} at {size}",
            Vec::from_iter(steps.iter().map(|step| step.name).filter(|name| !name.is_empty())).join(", ")
        ));
        let mut bed_args = self.args.bed.clone();
        bed_args.tercet = Some(tercet.clone());
        let files = scratch::directory(bed_args.dir(), "commands")?;
        let done = bed_args.run(ENTRY_BYTES, async |bed: &mut Bed| {
            self.setup.floor = bed.floors.first().cloned();
            let mut stage = Box::pin(Stage::new(bed, tercet, files.path(), size)).await?;
            for step in steps {
                let what = format!("{} at {size}", step.title());
                note(&what);
                let cost = Box::pin(stage.measure(step)).await;
                // If a node has ended, that is the cause of any other error.
                let cost = stage.bed.nodes.check().and(cost).context(what)?;
                ensure!(cost.payments > 0.0, "{} has made no payment", step.title());
                if self.wanted.contains(&step.name) {
                    self.samples.push(Sample { case: step.name, size, is_other: program > 0, cost });
                }
            }
            Ok(())
        });
        scratch::end(files, bed_args.keep, done)
    }
}
