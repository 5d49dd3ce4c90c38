//! `tercet-chaos mutants`: plants one mutant after the other, and simulates until a violation reveals it.
//!
//! Only a patched tree compiles this file: `0-switch.patch` makes it a module of `chaos/src/sim/command.rs`.
//!
//! Invariant: a seed counts as having found a mutant only if it passes without that mutant.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use tercet_base::mutant;

use super::{MutantsArgs, STUCK, Simulation, run_guarded, run_plan, spread, verdict};
use crate::output::print;
use crate::report::Verdict;
use crate::sim::variation::Variation;
use crate::sim::{self, Outcome};

/// The header of a mutant's patch.
struct Mutant {
    name: &'static str,
    description: String,
    found_by: Finder,
}

/// The simulation that finds a mutant.
#[derive(Clone, Copy)]
enum Finder {
    /// With an `episode`, the seeds of the other episodes are skipped.
    Seeds {
        simulation: Simulation,
        episode: Option<&'static str>,
    },
    Sequences {
        on_replicas: bool,
    },
}

impl Finder {
    /// Reads what follows `Found-by:`.
    fn parse(text: &'static str) -> Result<Self> {
        let seeds = |simulation: Simulation, episode| Self::Seeds { simulation, episode };
        Ok(match Vec::from_iter(text.split_whitespace())[..] {
            ["sim"] => seeds(run_plan, None),
            ["sim", episode] => seeds(run_plan, Some(episode)),
            ["clearing"] => seeds(sim::house::run, None),
            ["recovery"] => seeds(sim::recovery::run, None),
            ["walk"] => seeds(sim::walk::run, None),
            ["sequences"] => Self::Sequences { on_replicas: false },
            ["sequences", "--replicas"] => Self::Sequences { on_replicas: true },
            _ => bail!("no simulation is called {text:?}"),
        })
    }
}

/// Reads the headers of the patches that this program was built with, in the order of their names.
fn read_mutants() -> Result<Vec<Mutant>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("mutants");
    let mut mutants = Vec::new();
    for entry in fs::read_dir(&folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".patch"));
        let Some(name) = name.filter(|name| *name != "0-switch") else { continue };
        let patch: &'static str = fs::read_to_string(&path)?.leak();
        let found_by = patch.lines().find_map(|line| line.strip_prefix("Found-by: ")).unwrap_or("sim");
        mutants.push(Mutant {
            name: name.to_owned().leak(),
            description: patch.lines().next().unwrap_or_default().trim_end_matches('.').to_owned(),
            found_by: Finder::parse(found_by).with_context(|| path.display().to_string())?,
        });
    }
    mutants.sort_by_key(|mutant| mutant.name);
    Ok(mutants)
}

/// Prints for each mutant how it was found. One that survives is a violation.
pub(super) fn mutants(args: &MutantsArgs) -> Result<Verdict> {
    let mut chosen = read_mutants()?;
    let names = Vec::from_iter(chosen.iter().map(|mutant| mutant.name)).join(", ");
    chosen.retain(|mutant| args.only.as_ref().is_none_or(|only| only == mutant.name));
    ensure!(!chosen.is_empty(), "there is no such mutant; there are {names}");
    // Mutants may panic; that is an expected way to fail, so the panics are not printed.
    std::panic::set_hook(Box::new(|_| ()));
    let mut survivors = 0;
    for Mutant { name, description, found_by } in chosen {
        let found = match found_by {
            Finder::Seeds { simulation, episode } => search_seeds(args, name, simulation, episode)?,
            Finder::Sequences { on_replicas } => {
                mutant::plant(Some(name));
                let found = sim::sequences::first_violation(on_replicas, args.jobs);
                mutant::plant(None);
                found?.map(|violation| format!("by {violation}"))
            }
        };
        survivors += usize::from(found.is_none());
        print(match found {
            Some(how) => format!("{name} ({description}): killed {how}"),
            None => format!("{name} ({description}): SURVIVES"),
        })?;
    }
    Ok(verdict(survivors == 0))
}

/// Tells which seed is the first to find a mutant, and its violation. None: no seed within the limit does.
fn search_seeds(
    args: &MutantsArgs,
    name: &'static str,
    simulation: Simulation,
    episode: Option<&'static str>,
) -> Result<Option<String>> {
    let run = move |seed| {
        if episode.is_some_and(|episode| episode != format!("{:?}", Variation::of(seed).episode)) {
            return Ok(Outcome { seed, ..Outcome::default() }.into());
        }
        mutant::plant(Some(name));
        run_guarded(simulation, seed)
    };
    let counts =
        |violation: &String| args.by.as_ref().is_none_or(|by| without_time(violation).starts_with(by));
    let mut killed = None;
    spread(0..args.limit, args.jobs, STUCK, run, |ran| {
        let Outcome { seed, violations, .. } = ran?.outcome;
        killed = violations.into_iter().find(counts).map(|violation| (seed, violation));
        Ok(killed.is_none())
    })?;
    let Some((seed, violation)) = killed else { return Ok(None) };
    super::each_seed(seed..seed + 1, 1, simulation, |ran| {
        let own = ran?.outcome.violations;
        ensure!(own.is_empty(), "seed {seed} fails without {name}, too: {own:?}");
        Ok(true)
    })?;
    Ok(Some(format!("after {} seeds: {}", seed + 1, Vec::from_iter(violation.lines().take(2)).join(" "))))
}

/// A violation begins with the time if it was found while the seed ran.
fn without_time(violation: &str) -> &str {
    violation.strip_prefix("at ").and_then(|timed| timed.split_once(": ")).map_or(violation, |(_, what)| what)
}
