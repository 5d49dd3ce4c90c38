//! The run on a deployed cluster as one value. The page is made of it, and the JSON is it.
//!
//! Invariant: what was not seen is absent, never zero.

use serde::{Deserialize, Serialize};

use super::bottleneck::Bottleneck;
use super::hosts::Doubt;
pub(crate) use super::hosts::Node;
use crate::conditions::Conditions;
use crate::figures::CaseFigures;
use crate::host::Host;
use crate::machine::Machine;
use crate::neighbours::Neighbours;
use crate::nvme::run::{Asked, State};
use crate::report::Report;
use crate::settings::Settings;

/// What a file must begin with to be read as such a run.
pub(crate) const FORMAT: &str = "tercet-bench nvme deployed 1";

/// Everything that a run has found.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Run {
    /// [`FORMAT`]
    pub(crate) format: String,
    /// The version of `tercet-bench`.
    pub(crate) version: String,
    /// When it began, RFC 3339 in UTC.
    pub(crate) begun: String,
    pub(crate) command: String,
    pub(crate) asked: Asked,
    pub(crate) state: State,
    /// Why it ended before it had measured everything.
    pub(crate) failure: Option<String>,
    /// Where the load ran.
    pub(crate) machine: Machine,
    pub(crate) cluster: Cluster,
    /// What is wrong with the hosts' files.
    pub(crate) doubts: Vec<Doubt>,
    /// What others took of the load's machine. None: no case has been measured.
    #[serde(default)]
    pub(crate) neighbours: Option<Neighbours>,
    /// One client for each class, then the rates.
    pub(crate) measurements: Vec<Measurement>,
    pub(crate) bottleneck: Bottleneck,
}

/// The cluster, as it was before the load.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) has_tls: bool,
    pub(crate) groups: u32,
    pub(crate) journal: String,
    /// The group of the journal. All that is said of leaders is of this group.
    pub(crate) group: u32,
    pub(crate) nodes: Vec<Node>,
    /// None: there was no topology file.
    pub(crate) declared: Option<Vec<Declared>>,
}

/// The round trip that the topology declares from one zone to another.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Declared {
    pub(crate) zones: [String; 2],
    pub(crate) round_trip_ms: f64,
}

/// A durability class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Class {
    City,
    Geo,
}

impl Class {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::City => "city",
            Self::Geo => "geo",
        }
    }
}

/// One case of the load, as the clients and the nodes saw it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Measurement {
    pub(crate) class: Class,
    pub(crate) load: CaseFigures,
    /// Entries that were acknowledged, warm-up included.
    pub(crate) appended: u64,
    /// None: no node that answered was the leader.
    pub(crate) leader: Option<String>,
    pub(crate) nodes: Vec<NodeFigures>,
    /// What happened since the measurement before it.
    pub(crate) events: Vec<Event>,
}

/// One node in one case. Its figures include the warm-up and other clients' work.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeFigures {
    pub(crate) node: String,
    /// Whether it is a voter from which the leader had answers.
    pub(crate) counts: bool,
    /// Whether it is a voter.
    pub(crate) is_voter: bool,
    /// The shortest status call of the load's machine. None: it did not answer.
    pub(crate) call_ms: Option<f64>,
    /// The shortest round trip from the leader, as the leader measured it.
    pub(crate) round_trip_ms: Option<f64>,
    /// The mean time from a record's arrival in the leader's log until the leader knew that it is durable on this node.
    pub(crate) behind_ms: Option<f64>,
    /// The mean time from a record's arrival in this node's log until it was durable.
    pub(crate) flush_ms: Option<f64>,
    /// The mean time from a record's commit until this node had applied it.
    pub(crate) apply_ms: Option<f64>,
    pub(crate) metrics: Option<Rates>,
    /// Why there are none.
    pub(crate) no_metrics: Option<String>,
}

/// What a node's metrics say of a case.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Rates {
    /// Entries that it acknowledged to its clients.
    pub(crate) entries_per_second: f64,
    /// The mean time from an append's arrival to its answer.
    pub(crate) append_ms: Option<f64>,
    pub(crate) flushes_per_second: f64,
    pub(crate) written_bytes_per_second: f64,
    pub(crate) resident_bytes: f64,
    pub(crate) free_bytes: Option<f64>,
    /// None: its version does not report it.
    pub(crate) cpu: Option<Cpu>,
}

/// A node's use of processors, in cores.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cpu {
    pub(crate) cores: f64,
    pub(crate) used: f64,
    /// How many of its threads were ready to run and found no core, on average.
    pub(crate) waiting: Option<f64>,
}

/// Something that makes a case's figures those of the event, and not of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Event {
    LeaderChanged,
    Restarted { node: String },
    Left { node: String },
    Returned { node: String },
}

impl Measurement {
    pub(crate) fn node(&self, name: &str) -> Option<&NodeFigures> {
        self.nodes.iter().find(|figures| figures.node == name)
    }
}

impl Cluster {
    pub(crate) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }

    pub(crate) fn host(&self, name: &str) -> Option<&Host> {
        self.node(name)?.host.as_ref()
    }

    /// The declared round trip between two nodes. None is declared within a zone.
    pub(crate) fn declared_ms(&self, from: &str, to: &str) -> Option<f64> {
        let zones = [self.node(from)?.zone.clone(), self.node(to)?.zone.clone()];
        Some(self.declared.as_ref()?.iter().find(|declared| declared.zones == zones)?.round_trip_ms)
    }
}

/// The round trip from a leader to another node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Link<'r> {
    pub(crate) from: &'r str,
    pub(crate) to: &'r str,
    pub(crate) measured_ms: f64,
    pub(crate) declared_ms: Option<f64>,
}

impl Link<'_> {
    /// Whether it is clearly slower than declared. The measured time includes the two nodes' handling of a message.
    pub(crate) fn is_slower(&self) -> bool {
        self.declared_ms.is_some_and(|declared| self.measured_ms > declared * 1.25 + 0.5)
    }
}

impl Run {
    /// The shortest round trip that each leader has measured to each node.
    pub(crate) fn links(&self) -> Vec<Link<'_>> {
        let mut links: Vec<Link<'_>> = Vec::new();
        for measurement in &self.measurements {
            let Some(from) = measurement.leader.as_deref() else { continue };
            for NodeFigures { node: to, round_trip_ms, .. } in &measurement.nodes {
                let Some(measured_ms) = *round_trip_ms else { continue };
                match links.iter_mut().find(|link| link.from == from && link.to == to) {
                    Some(link) => link.measured_ms = link.measured_ms.min(measured_ms),
                    None => links.push(Link {
                        from,
                        to,
                        measured_ms,
                        declared_ms: self.cluster.declared_ms(from, to),
                    }),
                }
            }
        }
        links
    }

    /// What was observed in all measurements together.
    pub(crate) fn conditions(&self) -> Conditions {
        Conditions::of_all(self.measurements.iter().flat_map(|measurement| &measurement.load.conditions))
    }

    /// The measurements with a rate.
    pub(crate) fn rates(&self) -> impl Iterator<Item = &Measurement> {
        self.measurements.iter().filter(|measurement| measurement.load.due_per_second.is_some())
    }

    /// Those with one client.
    pub(crate) fn lone(&self) -> impl Iterator<Item = &Measurement> {
        self.measurements.iter().filter(|measurement| measurement.load.due_per_second.is_none())
    }

    /// Some of the measurements, as `cluster` and `sweep` report theirs. What an event has made slow is left out.
    pub(crate) fn report_of<'r>(&self, measurements: impl Iterator<Item = &'r Measurement>) -> Report {
        let counts = |measurement: &&Measurement| {
            let Measurement { events, load, .. } = measurement;
            events.is_empty() || load.due_per_second.is_some() && load.too_high.is_none()
        };
        Report {
            machine: self.machine.clone(),
            disk: String::new(),
            leader: String::new(),
            payload_bytes: 0,
            load: String::new(),
            class: String::new(),
            nodes: self.cluster.name.clone(),
            seconds: 0.0,
            floors: Vec::new(),
            cases: measurements.filter(counts).map(|measurement| measurement.load.clone()).collect(),
            settings: Settings::default(),
            failure: None,
        }
    }
}
