//! The result of `compare`: the turns of all rounds, and the medians and ranges of their ratios.
//!
//! Invariant: a ratio divides two turns of one round, so what changes on the machine between rounds cancels out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::rival::{Rival, Step, steps};
use super::tigerbeetle::Ids;
use super::turn::Turn;
use crate::machine::Machine;
use crate::report::{median, shown, table};
use crate::settings::Setup;

/// One turn of every store.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Round {
    /// Tercet's turn with one entry a request; none if only TigerBeetle is compared.
    pub(crate) tercet: Option<Turn>,
    /// Tercet's turns with the batches that TigerBeetle gets.
    pub(crate) tercet_batches: BTreeMap<Ids, Turn>,
    /// The others' turns.
    pub(crate) others: BTreeMap<Rival, Turn>,
}

/// The lowest and the highest ratio of the rounds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Range {
    pub(crate) min: f64,
    pub(crate) max: f64,
}

/// Tercet's figures over those of another store: the medians of the rounds' ratios.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ratios {
    /// The other store's version.
    pub(crate) version: String,
    /// Entries per second.
    pub(crate) throughput: f64,
    /// Median latency.
    pub(crate) p50: f64,
    /// 99th percentile of the latency.
    pub(crate) p99: f64,
    pub(crate) throughput_range: Range,
    pub(crate) p50_range: Range,
    pub(crate) p99_range: Range,
    /// The leader's CPU time for one entry, if both sides are Tercet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leader_cpu: Option<f64>,
    /// What still differs between the two, in words.
    pub(crate) differences: String,
}

/// The result of the benchmark.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Comparison {
    /// Tercet's version.
    pub(crate) version: String,
    /// Where it ran.
    pub(crate) machine: Machine,
    /// Clients of the closed loop with one entry a request.
    pub(crate) clients: usize,
    /// Payload bytes of each entry, except in the turns against TigerBeetle.
    pub(crate) payload_bytes: usize,
    /// Entries of each request of those clients, if `--entries` was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) entries: Option<usize>,
    /// Entries of a batch.
    pub(crate) batch: usize,
    /// Clients of a closed loop with batches.
    pub(crate) batch_clients: usize,
    /// The rounds, in their order.
    pub(crate) rounds: Vec<Round>,
    /// The stores that did not get to the end, and why.
    pub(crate) failed: BTreeMap<Rival, String>,
    /// Tercet over each other store.
    pub(crate) ratios: BTreeMap<Rival, Ratios>,
    /// Why a ratio is not fair.
    pub(crate) warnings: Vec<String>,
    /// The settings of Tercet's turns.
    #[serde(flatten)]
    pub(crate) setup: Setup,
}

impl Round {
    pub(super) fn insert(&mut self, step: Step, turn: Turn) {
        match step {
            Step::Tercet(None) => self.tercet = Some(turn),
            Step::Tercet(Some(ids)) => drop(self.tercet_batches.insert(ids, turn)),
            Step::Rival(rival) => drop(self.others.insert(rival, turn)),
        }
    }

    fn get(&self, step: Step) -> Option<&Turn> {
        match step {
            Step::Tercet(None) => self.tercet.as_ref(),
            Step::Tercet(Some(ids)) => self.tercet_batches.get(&ids),
            Step::Rival(rival) => self.others.get(&rival),
        }
    }
}

impl Range {
    fn of(values: &[f64]) -> Option<Self> {
        let values = values.iter().copied();
        Some(Self { min: values.clone().reduce(f64::min)?, max: values.reduce(f64::max)? })
    }
}

impl Ratios {
    /// None if it had no turn.
    pub(super) fn new(rival: Rival, version: String, rounds: &[Round]) -> Option<Self> {
        let ratios = |of: fn(&Turn) -> f64| -> Vec<f64> {
            let ratio = |round: &Round| {
                Some(of(round.get(Step::Tercet(rival.ids()))?) / of(round.get(Step::Rival(rival))?))
            };
            rounds.iter().filter_map(ratio).collect()
        };
        let throughput = ratios(|turn| turn.per_second);
        let (p50, p99) = (ratios(|turn| turn.latency.p50_us), ratios(|turn| turn.latency.p99_us));
        let mut leader_cpu = ratios(|turn| turn.leader_cpu_us.unwrap_or(f64::NAN));
        leader_cpu.retain(|ratio| ratio.is_finite());
        Some(Self {
            version,
            leader_cpu: (!leader_cpu.is_empty()).then(|| median(leader_cpu)),
            throughput_range: Range::of(&throughput)?,
            p50_range: Range::of(&p50)?,
            p99_range: Range::of(&p99)?,
            throughput: median(throughput),
            p50: median(p50),
            p99: median(p99),
            differences: rival.differences().to_owned(),
        })
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2} to {:.2}", self.min, self.max)
    }
}

impl Comparison {
    /// Says what work each had.
    fn heading(&self, f: &mut fmt::Formatter<'_>, rivals: &BTreeSet<Rival>) -> fmt::Result {
        let Self { version, machine, clients, payload_bytes, batch, batch_clients, .. } = self;
        writeln!(f, "tercet {version} on {machine}")?;
        if let Some(class) = self.setup.settings.0.get("class") {
            writeln!(f, "five nodes, journals with every rule, class {class}; a journal's default is geo")?;
        }
        if rivals.iter().any(|rival| rival.ids().is_none()) {
            let entries = self.entries.map_or("one entry".to_owned(), |entries| format!("{entries} entries"));
            writeln!(f, "{clients} clients, {payload_bytes} bytes of payload, {entries} a request")?;
        }
        if rivals.contains(&Rival::Batches) {
            writeln!(f, "batches: {batch_clients} clients, {batch} such entries a request")?;
        }
        if rivals.iter().any(|rival| rival.ids().is_some()) {
            writeln!(
                f,
                "against tigerbeetle: {batch_clients} clients, no payload, {batch} entries a request"
            )?;
        }
        writeln!(f, "{}", self.setup)
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rivals = self.ratios.keys().chain(self.failed.keys()).copied().collect();
        self.heading(f, &rivals)?;
        let mut table = table(&["round", "store", "entries/s", "p50", "p99"]);
        let mut add = |round: &str, step: Step, [per_second, p50, p99]: [f64; 3]| {
            let per_second = format!("{per_second:.0}");
            table.add_row([round.to_owned(), step.name().to_owned(), per_second, shown(p50), shown(p99)]);
        };
        let figures = |turn: &Turn| [turn.per_second, turn.latency.p50_us, turn.latency.p99_us];
        for (round, number) in self.rounds.iter().zip(1_usize..) {
            for step in steps(&rivals, number) {
                if let Some(turn) = round.get(step) {
                    add(&number.to_string(), step, figures(turn));
                }
            }
        }
        for step in steps(&rivals, 1) {
            let turns: Vec<_> = self.rounds.iter().filter_map(|round| round.get(step)).map(figures).collect();
            if turns.len() > 1 {
                add("median", step, [0, 1, 2].map(|at| median(turns.iter().map(|turn| turn[at]).collect())));
            }
        }
        write!(f, "{table}")?;
        for (rival, ratios) in &self.ratios {
            let Ratios { version, throughput, p50, p99, throughput_range, p50_range, p99_range, .. } = ratios;
            let name = rival.name();
            write!(
                f,
                "\nmedians of tercet / {name} {version}: throughput {throughput:.2}, p50 {p50:.2}, p99 {p99:.2}\
                 \n  ranges: throughput {throughput_range}, p50 {p50_range}, p99 {p99_range}"
            )?;
            if let Some(ratio) = ratios.leader_cpu {
                write!(f, "\n  leader's CPU time for an entry: {ratio:.2}")?;
            }
        }
        let mut differences: Vec<_> = self.ratios.values().map(|ratios| &ratios.differences).collect();
        differences.dedup();
        differences.iter().try_for_each(|text| write!(f, "\nwhat differs: {text}"))?;
        self.warnings.iter().try_for_each(|text| write!(f, "\nwarning: {text}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::Latency;

    fn turn(per_second: f64, us: f64) -> Turn {
        Turn {
            per_second,
            latency: Latency { count: 1, p50_us: us, p99_us: us, p999_us: us, max_us: us },
            leader_cpu_us: Some(us),
        }
    }

    fn round(turns: &[(Step, Turn)]) -> Round {
        let mut round = Round::default();
        turns.iter().for_each(|(step, turn)| round.insert(*step, *turn));
        round
    }

    #[test]
    fn ratios_are_medians_over_the_rounds() {
        let pair = |tercet, other| round(&[(Step::Tercet(None), tercet), (Step::Rival(Rival::Nats), other)]);
        let rounds = [
            pair(turn(100.0, 1.0), turn(10.0, 4.0)),
            pair(turn(300.0, 1.0), turn(100.0, 2.0)),
            pair(turn(100.0, 3.0), turn(50.0, 1.0)),
        ];
        let ratios = Ratios::new(Rival::Nats, "1".into(), &rounds).unwrap();
        assert_eq!((ratios.throughput, ratios.p50, ratios.p99), (3.0, 0.5, 0.5));
        assert_eq!(ratios.leader_cpu, Some(0.5));
        assert_eq!(ratios.throughput_range, Range { min: 2.0, max: 10.0 });
        assert_eq!(ratios.p99_range, Range { min: 0.25, max: 3.0 });
        assert_eq!(Ratios::new(Rival::Etcd, "1".into(), &rounds), None);
        // Programs read these places.
        let json = serde_json::to_value(&rounds[0]).unwrap();
        assert_eq!(json["tercet"]["per_second"], 100.0);
        assert_eq!(json["others"]["nats"]["per_second"], 10.0);
    }

    #[test]
    fn tigerbeetle_is_compared_with_batches_of_the_same_ids() {
        let rounds = [round(&[
            (Step::Tercet(None), turn(1.0, 1.0)),
            (Step::Tercet(Some(Ids::Ascending)), turn(600.0, 1.0)),
            (Step::Tercet(Some(Ids::Random)), turn(400.0, 1.0)),
            (Step::Rival(Rival::TigerbeetleAscending), turn(300.0, 1.0)),
            (Step::Rival(Rival::TigerbeetleRandom), turn(100.0, 1.0)),
        ])];
        let ratio = |rival| Ratios::new(rival, "1".into(), &rounds).unwrap().throughput;
        assert_eq!((ratio(Rival::TigerbeetleAscending), ratio(Rival::TigerbeetleRandom)), (2.0, 4.0));
    }
}
