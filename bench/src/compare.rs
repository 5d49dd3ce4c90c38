//! `tercet-bench compare`: the same closed-loop work against Tercet and other stores, in alternating rounds; medians of the ratios
//! of each round.
//!
//! Invariants: all run on this machine with their data on the same file system, never at the same time; all flush before they
//! answer; nothing of the others is left behind. docs/performance/benchmarks.md lists the differences.

mod etcd;
mod nats;
mod postgres;
mod rival;
mod servers;
mod summary;
mod tigerbeetle;
pub(crate) mod turn;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use tercet_proto::limits::MAX_REQUEST_ENTRIES;

use crate::WrongUsage;
use crate::bed::{Bed, BedArgs, note};
use crate::conditions::Conditions;
use crate::figures::Floor;
use crate::guard::failures;
use crate::interrupt::{caused, or_signal};
use crate::kept::Kept;
use crate::load::{Case, Load, Pace};
use crate::machine::Machine;
use crate::progress::{print_as, say};
use crate::scratch;
use crate::settings::{Given, Setup};
use crate::work::{WorkArgs, measure_case};
use rival::{Peer, Rival, Step, steps};
use summary::{Comparison, Ratios, Round};
use tigerbeetle::{BATCH_MAX, Batches, CLIENTS_MAX, Ids};
use turn::{Loop, Turn};

/// How much longer than its load a turn may take.
const PATIENCE: Duration = Duration::from_secs(180);

/// Arguments of `tercet-bench compare`.
#[derive(Debug, Args)]
// The other stores get numbered keys and one payload, too.
#[command(mut_arg("load", |arg| arg.default_value("constant")))]
// They do not wait for a second site.
#[command(mut_arg("class", |arg| arg.default_value("city")))]
pub(crate) struct CompareArgs {
    #[command(flatten)]
    given: Given,
    /// What to compare with [default: all other stores whose programs are installed]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "STORE,...")]
    pub(crate) with: Vec<Peer>,
    /// Compare with another `tercet` executable, and with only those stores that --with names
    #[arg(long, value_name = "FILE", conflicts_with = "in_process")]
    with_tercet: Option<PathBuf>,
    /// With --with-tercet alone: the --clients send batches of this many entries to both programs
    #[arg(long, value_name = "N", requires = "with_tercet", conflicts_with = "with")]
    entries: Option<usize>,
    /// Clients of the closed loop with one entry a request
    #[arg(long, default_value_t = 256, value_name = "N")]
    pub(crate) clients: usize,
    /// Entries of a batch, for `tigerbeetle` and `batches`
    #[arg(long, default_value_t = 1_000, value_name = "ENTRIES")]
    batch: usize,
    /// Clients that send batches
    #[arg(long, default_value_t = 4, value_name = "N")]
    batch_clients: usize,
    /// The ids against `tigerbeetle`; each order has its own turns
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["ascending", "random"], value_name = "ORDER,...")]
    ids: Vec<Ids>,
    /// Rounds, each with one turn of every store
    #[arg(long, default_value_t = 3, value_name = "N")]
    pub(crate) rounds: usize,
    #[command(flatten)]
    pub(crate) work: WorkArgs,
    #[command(flatten)]
    pub(crate) bed: BedArgs,
    /// Print JSON instead of a table
    #[arg(long)]
    pub(crate) json: bool,
}

impl CompareArgs {
    fn check(&self) -> Result<()> {
        if self.clients == 0 || self.rounds == 0 {
            bail!("--clients and --rounds: at least 1 each");
        }
        if !(1..=MAX_REQUEST_ENTRIES).contains(&self.batch) || self.batch_clients == 0 {
            bail!("--batch: from 1 to {MAX_REQUEST_ENTRIES}; --batch-clients: at least 1");
        }
        if self.entries.is_some_and(|entries| !(1..=MAX_REQUEST_ENTRIES).contains(&entries)) {
            bail!("--entries: from 1 to {MAX_REQUEST_ENTRIES}");
        }
        let may_run = self.with.contains(&Peer::Tigerbeetle) || self.takes_all_stores();
        if may_run && (self.batch > BATCH_MAX || self.batch_clients > CLIENTS_MAX) {
            bail!("tigerbeetle takes --batch up to {BATCH_MAX} and --batch-clients up to {CLIENTS_MAX}");
        }
        if !self.takes_all_stores() {
            let named = self.with.iter().flat_map(|peer| peer.rivals(&self.ids));
            let named: Vec<Rival> =
                named.chain(self.with_tercet.iter().map(|_| Rival::OtherTercet)).collect();
            self.each_unused(&named, |flags, is_ignored, when| self.given.refuse(flags, is_ignored, when))?;
        }
        self.work.check()?;
        self.bed.check()
    }

    /// Passes `report` each group of flags, whether no turn against these rivals uses it, and the reason.
    fn each_unused(
        &self,
        rivals: &[Rival],
        report: impl Fn(&[&str], bool, &str) -> Result<()>,
    ) -> Result<()> {
        let has_tigerbeetle = rivals.iter().any(|rival| rival.ids().is_some());
        let has_batches = has_tigerbeetle || rivals.contains(&Rival::Batches);
        let is_alone = rivals.iter().all(|rival| rival.ids().is_some());
        let when = "against tigerbeetle alone, which gets batches without payloads or reads, with the load that --ids implies";
        report(&["--ids"], !has_tigerbeetle, "without tigerbeetle")?;
        report(&["--batch", "--batch-clients"], !has_batches, "without tigerbeetle or batches")?;
        report(&["--clients", "--load"], is_alone, when)?;
        let case = self.singles().work;
        let differs = [
            ("--payload", case.payload_bytes > 0),
            ("--hot", case.hot_percent > 0),
            ("--reads", case.read_percent > 0),
        ];
        differs.into_iter().try_for_each(|(flag, differs)| report(&[flag], is_alone && differs, when))
    }

    fn takes_all_stores(&self) -> bool {
        self.with.is_empty() && self.with_tercet.is_none()
    }

    /// What only Tercet is asked to do beside these rivals.
    fn one_sided(&self, rivals: impl Iterator<Item = Rival>) -> Vec<&'static str> {
        let stores: Vec<Rival> =
            rivals.filter(|rival| !matches!(rival, Rival::Batches | Rival::OtherTercet)).collect();
        let takes_singles = |store: &Rival| matches!(store, Rival::Etcd | Rival::Nats | Rival::Postgres);
        let has_tls = self.bed.speaks_tls() && !stores.is_empty();
        let has_reads = self.work.read_share() > 0.0 && stores.iter().any(takes_singles);
        let tls = has_tls.then_some("only Tercet speaks TLS, so the ratios to other stores are not fair");
        let reads = has_reads.then_some("only Tercet gets reads, so the ratios to other stores are not fair");
        tls.into_iter().chain(reads).collect()
    }

    fn singles(&self) -> Case {
        self.work.case(0, Pace::Closed { clients: self.clients }, self.entries.unwrap_or(1))
    }

    fn batches(&self) -> Case {
        self.work.case(0, Pace::Closed { clients: self.batch_clients }, self.batch)
    }

    /// The work that TigerBeetle gets, too. It answers a transfer with a time and a status, so receipts are brief.
    fn transfers(&self, ids: Ids) -> Case {
        let mut case = self.batches();
        case.work.load = match ids {
            Ids::Ascending => Load::Constant,
            Ids::Random => Load::Realistic,
        };
        (case.work.payload_bytes, case.work.hot_percent, case.work.read_percent) = (0, 0, 0);
        case.work.brief_receipts = true;
        case
    }
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &CompareArgs) -> Result<()> {
    let Kept { figures: comparison, ended } = measure(args)?;
    print_as(args.json, &comparison)?;
    ended?;
    match comparison.failed.first_key_value() {
        Some((rival, why)) => bail!("{}: {why}", rival.name()),
        None => Ok(()),
    }
}

/// Runs the benchmark.
fn measure(args: &CompareArgs) -> Result<Kept<Comparison>> {
    args.check().context(WrongUsage)?;
    let versions = rivals(args, Peer::version)?;
    // Without --with, the command line is right, and it is a store that is missing.
    args.each_unused(&Vec::from_iter(versions.keys().copied()), |flags, is_ignored, when| {
        args.given.warn(flags, is_ignored, when);
        Ok(())
    })?;
    let mut setup = Setup { settings: args.work.settings().and(args.bed.settings()), floor: None };
    let mut warnings = Vec::from_iter(versions.get(&Rival::Nats).and_then(|version| nats::warning(version)));
    warnings.extend(args.one_sided(versions.keys().copied()).into_iter().map(str::to_owned));
    for warning in &warnings {
        say(&format!("warning: {warning}"));
    }
    let (mut rounds, mut failed) = (Vec::new(), BTreeMap::new());
    let ended =
        take_turns(args, versions.keys().copied().collect(), &mut rounds, &mut failed, &mut setup.floor);
    let ratios = |(rival, version)| Some((rival, Ratios::new(rival, version, &rounds)?));
    let comparison = Comparison {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        machine: Machine::this(),
        clients: args.clients,
        payload_bytes: args.work.payload,
        entries: args.entries,
        batch: args.batch,
        batch_clients: args.batch_clients,
        ratios: versions.into_iter().filter_map(ratios).collect(),
        failed,
        rounds,
        warnings,
        setup,
    };
    Kept::of(Some(comparison).filter(|comparison| !comparison.rounds.is_empty()), ended)
}

/// Adds each round when it has ended. An error of a rival only leaves that rival out; one of Tercet ends the rounds.
fn take_turns(
    args: &CompareArgs,
    mut rivals: BTreeSet<Rival>,
    rounds: &mut Vec<Round>,
    failed: &mut BTreeMap<Rival, String>,
    floor: &mut Option<Floor>,
) -> Result<()> {
    for number in 1..=args.rounds {
        let mut round = Round::default();
        for step in steps(&rivals, number) {
            note(&format!("round {number} of {}: {}", args.rounds, step.name()));
            match (take_turn(args, step, floor), step) {
                (Ok(turn), _) => round.insert(step, turn),
                // What the others have done remains.
                (Err(error), Step::Rival(rival)) if !caused(&error) => {
                    say(&format!("{} is left out from now on: {error:#}", rival.name()));
                    failed.insert(rival, format!("{error:#}"));
                    rivals.remove(&rival);
                }
                (Err(error), _) => return Err(error),
            }
        }
        rounds.push(round);
        if rivals.is_empty() {
            break;
        }
    }
    Ok(())
}

/// The rivals that were asked for, or all stores that can be compared, with their versions.
fn rivals(
    args: &CompareArgs,
    version_of: impl Fn(Peer) -> Result<String>,
) -> Result<BTreeMap<Rival, String>> {
    let (mut found, mut missing) = (BTreeMap::new(), Vec::new());
    let peers = if args.takes_all_stores() { &Peer::STORES[..] } else { &args.with[..] };
    for peer in peers {
        match version_of(*peer) {
            Ok(version) => found.extend(peer.rivals(&args.ids).into_iter().map(|one| (one, version.clone()))),
            Err(error) if args.takes_all_stores() => missing.push(format!("{error:#}")),
            Err(error) => return Err(error),
        }
    }
    if let Some(program) = &args.with_tercet {
        let version = servers::version(&std::path::absolute(program)?, "tercet")?;
        found.insert(Rival::OtherTercet, format!("{version} ({})", program.display()));
    }
    if found.is_empty() {
        bail!("nothing to compare with:\n{}", missing.join("\n"));
    }
    for reason in missing {
        say(&format!("left out: {reason}"));
    }
    Ok(found)
}

/// Starts a store on new data, runs the load, and removes everything. A turn of Tercet also measures the `floor`.
fn take_turn(args: &CompareArgs, step: Step, floor: &mut Option<Floor>) -> Result<Turn> {
    let singles = args.singles();
    let load = Loop {
        clients: args.clients,
        payload_bytes: args.work.payload,
        warm_up: singles.warm_up,
        measured: singles.measured,
    };
    let (dir, name) = (args.bed.dir(), step.name());
    let transfers = |ids| {
        let load = Loop { clients: args.batch_clients, payload_bytes: 0, ..load };
        let batches = Batches { entries: args.batch, accounts: singles.work.accounts, ids };
        store(dir, name, load, async |dir| tigerbeetle::turn(dir, load, batches).await)
    };
    let turn = match step {
        Step::Tercet(None) => tercet(&args.bed, &args.work, &singles, floor),
        Step::Tercet(Some(ids)) => tercet(&args.bed, &args.work, &args.transfers(ids), floor),
        Step::Rival(Rival::Batches) => tercet(&args.bed, &args.work, &args.batches(), floor),
        Step::Rival(Rival::OtherTercet) => {
            let mut bed = args.bed.clone();
            bed.tercet.clone_from(&args.with_tercet);
            tercet(&bed, &args.work, &singles, floor)
        }
        Step::Rival(Rival::Etcd) => store(dir, name, load, async |dir| etcd::turn(dir, load).await),
        Step::Rival(Rival::Nats) => store(dir, name, load, async |dir| nats::turn(dir, load).await),
        Step::Rival(Rival::Postgres) => store(dir, name, load, async |dir| postgres::turn(dir, load).await),
        Step::Rival(Rival::TigerbeetleAscending) => transfers(Ids::Ascending),
        Step::Rival(Rival::TigerbeetleRandom) => transfers(Ids::Random),
    }?;
    let has_figures = turn.per_second > 0.0 && turn.latency.count > 0;
    ensure!(has_figures, "{name} answered no append in the measured time; --seconds makes it longer");
    Ok(turn)
}

fn tercet(bed: &BedArgs, work: &WorkArgs, case: &Case, floor: &mut Option<Floor>) -> Result<Turn> {
    bed.run(work.entry_bytes(), async |bed: &mut Bed| {
        *floor = bed.floors.first().cloned();
        let figures = measure_case(bed, case).await?;
        failures::ensure_not_stopped(&figures)?;
        failures::ensure_none("tercet", figures.failed, figures.first_error.as_deref())?;
        for deviation in figures.conditions.iter().flat_map(Conditions::deviations) {
            say(&format!("warning: in a turn of tercet, {deviation}"));
        }
        Ok(Turn {
            per_second: figures.entries_per_second,
            latency: figures.latency,
            leader_cpu_us: figures.leader_cpu_us_per_entry(),
        })
    })
}

/// Runs the turn of another store in a new directory below `dir`.
fn store(dir: &Path, name: &str, load: Loop, turn: impl AsyncFnOnce(&Path) -> Result<Turn>) -> Result<Turn> {
    let scratch = scratch::directory(dir, &format!("compare-{name}"))?;
    // One thread for the load, as for Tercet's.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let patience = load.warm_up + load.measured + PATIENCE;
    runtime.block_on(or_signal(async {
        let turn = tokio::time::timeout(patience, turn(scratch.path()));
        turn.await.with_context(|| format!("no end after {patience:?}"))?
    }))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: CompareArgs,
    }

    fn parsed(arguments: &str) -> CompareArgs {
        Command::try_parse_from(std::iter::once("compare").chain(arguments.split_whitespace())).unwrap().args
    }

    #[test]
    fn stores_are_those_asked_for_or_all_that_are_installed() {
        let some = [Peer::Etcd, Peer::Tigerbeetle, Peer::Batches];
        for (arguments, installed, expected) in [
            ("", &some[..], Ok("etcd tigerbeetle-ascending tigerbeetle-random")),
            ("--with tigerbeetle --ids random", &some, Ok("tigerbeetle-random")),
            ("--with batches,etcd,etcd", &some, Ok("etcd batches")),
            ("--with etcd,nats", &some, Err("no Nats")),
            ("", &[], Err("nothing to compare with:\nno Etcd\nno Nats\nno Postgres\nno Tigerbeetle")),
        ] {
            let found = rivals(&parsed(arguments), |peer| match installed.contains(&peer) {
                true => Ok("1".to_owned()),
                false => bail!("no {peer:?}"),
            });
            let found = found.map(|found| found.into_keys().map(Rival::name).collect::<Vec<_>>().join(" "));
            let expected = expected.map(str::to_owned).map_err(str::to_owned);
            assert_eq!(found.map_err(|error| error.to_string()), expected, "{arguments}");
        }
    }

    #[test]
    fn work_that_only_tercet_gets_is_named() {
        for (arguments, rival, warnings) in [
            ("", Rival::Nats, 0),
            ("--tls on --reads 50", Rival::Nats, 2),
            ("--tls on --reads 50", Rival::TigerbeetleRandom, 1),
            ("--tls on --reads 50", Rival::OtherTercet, 0),
        ] {
            assert_eq!(
                parsed(arguments).one_sided([rival].into_iter()).len(),
                warnings,
                "{arguments} {rival:?}"
            );
        }
    }

    #[test]
    fn against_tigerbeetle_tercet_gets_only_work_that_both_can_do() {
        let args = parsed("--payload 512 --hot 50 --reads 10 --batch 8189 --batch-clients 2");
        for (ids, load) in [(Ids::Ascending, Load::Constant), (Ids::Random, Load::Realistic)] {
            let Case { pace, entries, work, .. } = args.transfers(ids);
            assert_eq!((pace, entries, work.load), (Pace::Closed { clients: 2 }, 8_189, load));
            assert_eq!((work.payload_bytes, work.hot_percent, work.read_percent), (0, 0, 0));
        }
        for (arguments, is_taken) in [
            ("--with tigerbeetle --batch 8189 --batch-clients 32", true),
            ("--with tigerbeetle --batch 8190", false),
            ("--with tigerbeetle --batch-clients 33", false),
            ("--with batches --batch 8192 --batch-clients 33", true),
            ("--with batches --batch 0", false),
        ] {
            assert_eq!(parsed(arguments).check().is_ok(), is_taken, "{arguments}");
        }
    }
}
