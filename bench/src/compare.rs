//! `tercet-bench compare`: the same closed-loop work against Tercet and other stores, in alternating rounds; medians of the ratios
//! of each round.
//!
//! Invariants: all run on this machine with their data on the same file system, never at the same time; all flush before they
//! answer; nothing of the others is left behind. docs/benchmarks.md lists the differences.

mod etcd;
mod nats;
mod postgres;
mod servers;
mod turn;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

use crate::WrongUsage;
use crate::bed::{Bed, BedArgs, note};
use crate::interrupt::{caused, or_signal};
use crate::kept::Kept;
use crate::load::Pace;
use crate::progress::{print_as, say};
use crate::report::{median, shown, table};
use crate::scratch;
use crate::work::{WorkArgs, measure_case};
use turn::{Loop, Turn};

/// How much longer than its load a turn may take.
const PATIENCE: Duration = Duration::from_secs(180);

/// Arguments of `tercet-bench compare`.
#[derive(Debug, Args)]
// The other stores get numbered keys and one payload, too.
#[command(mut_arg("load", |arg| arg.default_value("constant")))]
pub(crate) struct CompareArgs {
    /// The other stores [default: all whose programs are installed]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "STORE,...")]
    pub(crate) with: Vec<Peer>,
    /// Clients of the closed loop
    #[arg(long, default_value_t = 256, value_name = "N")]
    pub(crate) clients: usize,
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
        self.work.check()
    }
}

/// Another store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Peer {
    /// etcd, five members, one put per request
    Etcd,
    /// NATS JetStream, five servers, one publish per request
    Nats,
    /// PostgreSQL with two synchronous standbys, one inserted row per request
    Postgres,
}

/// One turn of every store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Round {
    /// Tercet's turn.
    pub(crate) tercet: Turn,
    /// The others' turns.
    pub(crate) others: BTreeMap<Peer, Turn>,
}

/// Tercet's figures over those of another store: the medians of the rounds' ratios.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ratios {
    /// The other store's version.
    pub(crate) version: String,
    /// Requests per second.
    pub(crate) throughput: f64,
    /// Median latency.
    pub(crate) p50: f64,
    /// 99th percentile of the latency.
    pub(crate) p99: f64,
}

/// The result of the benchmark.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Comparison {
    /// Tercet's version.
    pub(crate) version: String,
    /// Clients of the closed loop.
    pub(crate) clients: usize,
    /// Payload bytes of each request.
    pub(crate) payload_bytes: usize,
    /// The rounds, in their order.
    pub(crate) rounds: Vec<Round>,
    /// The stores that did not get to the end, and why.
    pub(crate) failed: BTreeMap<Peer, String>,
    /// Tercet over each other store.
    pub(crate) ratios: BTreeMap<Peer, Ratios>,
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &CompareArgs) -> Result<()> {
    let Kept { figures: comparison, ended } = measure(args)?;
    print_as(args.json, &comparison)?;
    ended?;
    match comparison.failed.first_key_value() {
        Some((peer, why)) => bail!("{}: {why}", peer.name()),
        None => Ok(()),
    }
}

/// Runs the benchmark.
fn measure(args: &CompareArgs) -> Result<Kept<Comparison>> {
    args.check().context(WrongUsage)?;
    let versions = versions(&args.with, Peer::version)?;
    let (mut rounds, mut failed) = (Vec::new(), BTreeMap::new());
    let ended = take_turns(args, versions.keys(), &mut rounds, &mut failed);
    let has_turns = |peer: &Peer| rounds.iter().any(|round| round.others.contains_key(peer));
    let ratios = versions
        .into_iter()
        .filter(|(peer, _)| has_turns(peer))
        .map(|(peer, version)| (peer, Ratios::new(peer, version, &rounds)));
    let comparison = Comparison {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        clients: args.clients,
        payload_bytes: args.work.payload,
        ratios: ratios.collect(),
        failed,
        rounds,
    };
    Kept::of(Some(comparison).filter(|comparison| !comparison.rounds.is_empty()), ended)
}

/// Adds each round when it has ended. An error of another store only leaves that store out; one of Tercet ends the rounds.
fn take_turns<'a>(
    args: &CompareArgs,
    peers: impl Iterator<Item = &'a Peer> + Clone,
    rounds: &mut Vec<Round>,
    failed: &mut BTreeMap<Peer, String>,
) -> Result<()> {
    let load = Loop {
        clients: args.clients,
        payload_bytes: args.work.payload,
        warm_up: Duration::from_secs_f64(args.work.warmup),
        measured: Duration::from_secs_f64(args.work.seconds),
    };
    for number in 1..=args.rounds {
        let told = |store: &str| note(&format!("round {number} of {}: {store}", args.rounds));
        told("tercet");
        let mut round = Round { tercet: tercet(args)?, others: BTreeMap::new() };
        for peer in peers.clone() {
            if failed.contains_key(peer) {
                continue;
            }
            told(peer.name());
            match peer.turn(args.bed.dir(), load) {
                Ok(turn) => drop(round.others.insert(*peer, turn)),
                Err(error) if caused(&error) => return Err(error),
                // What the others have done remains.
                Err(error) => {
                    say(&format!("{} is left out from now on: {error:#}", peer.name()));
                    failed.insert(*peer, format!("{error:#}"));
                }
            }
        }
        rounds.push(round);
    }
    Ok(())
}

/// The versions of the stores that were asked for, or of all that can be compared.
fn versions(with: &[Peer], version_of: impl Fn(Peer) -> Result<String>) -> Result<BTreeMap<Peer, String>> {
    if !with.is_empty() {
        return with.iter().map(|peer| Ok((*peer, version_of(*peer)?))).collect();
    }
    let (mut found, mut missing) = (BTreeMap::new(), Vec::new());
    for peer in Peer::value_variants() {
        match version_of(*peer) {
            Ok(version) => drop(found.insert(*peer, version)),
            Err(error) => missing.push(format!("{error:#}")),
        }
    }
    if found.is_empty() {
        bail!("nothing to compare with:\n{}", missing.join("\n"));
    }
    for reason in missing {
        note(&format!("left out: {reason}"));
    }
    Ok(found)
}

fn tercet(args: &CompareArgs) -> Result<Turn> {
    args.bed.run(args.work.entry_bytes(), async |bed: &mut Bed| {
        if let Some(first) = bed.channels.first() {
            args.work.make_journals(first).await?;
        }
        let case = args.work.case(0, Pace::Closed { clients: args.clients }, 1);
        let figures = measure_case(bed, &args.work, &case).await?;
        if let Some(error) = figures.first_error {
            bail!("{} of tercet's requests failed: {error}", figures.failed);
        }
        Ok(Turn { per_second: figures.appends_per_second, latency: figures.latency })
    })
}

impl Peer {
    fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Nats => "nats",
            Self::Postgres => "postgres",
        }
    }

    /// An error if it is not installed, or cannot be compared.
    fn version(self) -> Result<String> {
        match self {
            Self::Etcd => etcd::version(),
            Self::Nats => nats::version(),
            Self::Postgres => postgres::version(),
        }
    }

    /// Starts the store with its data in a new directory below `dir`, runs the load, and removes everything.
    fn turn(self, dir: &Path, load: Loop) -> Result<Turn> {
        let scratch = scratch::directory(dir, &format!("compare-{}", self.name()))?;
        // One thread for the load, as for Tercet's.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let turn = async {
            match self {
                Self::Etcd => etcd::turn(scratch.path(), load).await,
                Self::Nats => nats::turn(scratch.path(), load).await,
                Self::Postgres => postgres::turn(scratch.path(), load).await,
            }
        };
        let patience = load.warm_up + load.measured + PATIENCE;
        runtime.block_on(or_signal(async {
            tokio::time::timeout(patience, turn)
                .await
                .with_context(|| format!("no end after {patience:?}"))?
        }))
    }
}

impl Ratios {
    fn new(peer: Peer, version: String, rounds: &[Round]) -> Self {
        let ratio = |of: fn(&Turn) -> f64| {
            let ratios =
                rounds.iter().filter_map(|round| Some(of(&round.tercet) / of(round.others.get(&peer)?)));
            median(ratios.collect())
        };
        Self {
            version,
            throughput: ratio(|turn| turn.per_second),
            p50: ratio(|turn| turn.latency.p50_us),
            p99: ratio(|turn| turn.latency.p99_us),
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { version, clients, payload_bytes, .. } = self;
        writeln!(
            f,
            "tercet {version}, {clients} clients, {payload_bytes} bytes of payload, one entry a request"
        )?;
        let mut table = table(&["round", "store", "requests/s", "p50", "p99"]);
        for (number, round) in self.rounds.iter().enumerate() {
            let others = round.others.iter().map(|(peer, turn)| (peer.name(), turn));
            for (name, turn) in std::iter::once(("tercet", &round.tercet)).chain(others) {
                table.add_row([
                    (number + 1).to_string(),
                    name.to_owned(),
                    format!("{:.0}", turn.per_second),
                    shown(turn.latency.p50_us),
                    shown(turn.latency.p99_us),
                ]);
            }
        }
        write!(f, "{table}")?;
        for (peer, Ratios { version, throughput, p50, p99 }) in &self.ratios {
            let name = peer.name();
            write!(
                f,
                "\nmedians of tercet / {name} {version}: throughput {throughput:.2}, p50 {p50:.2}, p99 {p99:.2}"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::Latency;

    #[test]
    fn stores_are_those_asked_for_or_all_that_are_installed() {
        let installed = |installed: &'static [Peer]| {
            move |peer: Peer| match installed.contains(&peer) {
                true => Ok("1".to_owned()),
                false => bail!("no {}", peer.name()),
            }
        };
        let (some, none) = (&[Peer::Etcd, Peer::Postgres], &[]);
        for (with, installed, expected) in [
            (&[][..], installed(some), Ok(vec![Peer::Etcd, Peer::Postgres])),
            (&[Peer::Postgres, Peer::Postgres], installed(some), Ok(vec![Peer::Postgres])),
            (&[Peer::Etcd, Peer::Nats], installed(some), Err("no nats")),
            (&[], installed(none), Err("nothing to compare with:\nno etcd\nno nats\nno postgres")),
        ] {
            let found = versions(with, installed).map(|found| found.into_keys().collect());
            assert_eq!(found.map_err(|error| error.to_string()), expected.map_err(str::to_owned));
        }
    }

    #[test]
    fn ratios_are_medians_over_the_rounds() {
        let turn = |per_second, us| {
            let latency = Latency { count: 1, p50_us: us, p99_us: us, p999_us: us, max_us: us };
            Turn { per_second, latency }
        };
        let round = |tercet, other| Round { tercet, others: BTreeMap::from([(Peer::Nats, other)]) };
        let rounds = [
            round(turn(100.0, 1.0), turn(10.0, 4.0)),
            round(turn(300.0, 1.0), turn(100.0, 2.0)),
            round(turn(100.0, 3.0), turn(50.0, 1.0)),
        ];
        let ratios = Ratios::new(Peer::Nats, "1".into(), &rounds);
        assert_eq!((ratios.throughput, ratios.p50, ratios.p99), (3.0, 0.5, 0.5));
    }
}
