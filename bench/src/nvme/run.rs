//! A whole run as one value. The page is made of it, and the JSON is it.
//!
//! Invariant: it can be written at any moment, and says what has not been measured yet.

use serde::{Deserialize, Serialize};

use crate::figures::Floor;
use crate::machine::Machine;
use crate::neighbours::Neighbours;
use crate::preflight::{Finding, Level};
use crate::report::Report;
use crate::{failover, log, recover};

/// What a file must begin with to be read as a run.
pub(crate) const FORMAT: &str = "tercet-bench nvme 1";

/// Everything that a run has found.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    /// [`FORMAT`]
    pub(crate) format: String,
    /// The version of `tercet-bench`.
    pub(crate) version: String,
    /// When it began, RFC 3339 in UTC.
    pub(crate) begun: String,
    /// The command that was given.
    pub(crate) command: String,
    /// What the page must say yes or no to.
    pub(crate) asked: Asked,
    /// Whether it goes on.
    pub(crate) state: State,
    /// How long it has taken so far.
    pub(crate) seconds: f64,
    /// The machine.
    pub(crate) machine: Machine,
    /// What was checked before, warnings first.
    pub(crate) findings: Vec<Finding>,
    /// What had to be left out or made smaller, and why.
    pub(crate) less: Vec<String>,
    /// The steps, in their order.
    pub(crate) steps: Vec<Step>,
}

/// What the machine shall carry.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Asked {
    /// Payments that arrive each second, one by one.
    pub(crate) per_second: f64,
    /// How long 99 of 100 may take, in milliseconds.
    pub(crate) p99_ms: f64,
}

/// Whether a run goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// It went on when this was written. If it does not go on now, it was killed.
    Running,
    /// It has come to its end.
    Ended,
    /// It was ended by Ctrl-C or SIGTERM.
    Interrupted,
}

/// What a step measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// Which rates of payments are carried.
    Sweep,
    /// What clients notice when a zone is lost.
    Failover,
    /// How long a node needs to come back.
    Recover,
    /// Clients that each wait for their answer.
    Cluster,
    /// Batches for a longer time.
    Growth,
    /// The log alone.
    Log,
}

impl Kind {
    /// The same in words.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Sweep => "Rising rates of payments",
            Self::Failover => "Loss of a zone",
            Self::Recover => "Recovery of a node",
            Self::Cluster => "Latency by number of clients",
            Self::Growth => "Batches over time",
            Self::Log => "The log alone",
        }
    }
}

/// One step.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Step {
    /// What it measures.
    pub(crate) kind: Kind,
    /// The command that measures the same by itself.
    pub(crate) command: String,
    /// How long it was expected to take.
    pub(crate) planned_seconds: f64,
    /// How far it has come.
    pub(crate) outcome: Outcome,
}

/// How far a step has come.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// It has not begun.
    Waiting,
    /// It has begun.
    Running,
    /// It was ended by Ctrl-C or SIGTERM.
    Interrupted,
    /// It has failed, for this reason.
    Failed(String),
    /// It has its figures.
    Measured(Box<Measured>),
}

/// A step's figures, and under which conditions they came about.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Measured {
    /// How long it took.
    pub(crate) seconds: f64,
    /// The disk right before it.
    pub(crate) floor: Floor,
    /// What others took meanwhile.
    pub(crate) neighbours: Neighbours,
    /// What it has found.
    pub(crate) figures: Figures,
    /// Why it ended before it had measured everything, or what failed right after.
    pub(crate) failure: Option<String>,
}

/// What a command has found.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Figures {
    /// `cluster`, also with batches over time.
    Cluster(Report),
    /// `sweep`
    Sweep(Report),
    /// `failover`
    Failover(failover::report::Report),
    /// `recover`
    Recover(Box<recover::report::Report>),
    /// `log`
    Log(log::figures::Report),
}

impl Step {
    /// Why figures are missing, if it has been tried.
    pub(crate) fn failure(&self) -> Option<&str> {
        match &self.outcome {
            Outcome::Failed(why) => Some(why),
            Outcome::Measured(measured) => measured.failure.as_deref(),
            Outcome::Waiting | Outcome::Running | Outcome::Interrupted => None,
        }
    }
}

impl Run {
    /// Why no good figure of this run says anything, if so.
    pub(crate) fn void(&self) -> Option<&str> {
        let void = self.findings.iter().find(|finding| finding.level == Level::Void)?;
        Some(&void.why)
    }

    /// What losses of a zone have shown, if some were measured.
    pub(crate) fn failovers(&self) -> Option<&failover::report::Report> {
        match &self.measured(Kind::Failover)?.figures {
            Figures::Failover(report) => Some(report),
            _ => None,
        }
    }

    /// The figures of a step, if it has some.
    pub(crate) fn measured(&self, kind: Kind) -> Option<&Measured> {
        self.steps.iter().filter(|step| step.kind == kind).find_map(|step| match &step.outcome {
            Outcome::Measured(measured) => Some(&**measured),
            _ => None,
        })
    }
}
