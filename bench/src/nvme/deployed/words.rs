//! The findings of a run on a deployed cluster in sentences, for the page and the terminal. They are plain text, which the page escapes.

use std::fmt::{self, Display, Formatter};

use super::bottleneck::{Cause, Evidence, Missing};
use super::hosts::{AGE_DAYS_MAX, Doubt};
use super::report::{Cpu, Event, Run};
use crate::plot::grouped;
use crate::report::shown;

fn ms(ms: f64) -> String {
    shown(ms * 1e3)
}

/// Events as one phrase.
pub(crate) fn events(events: &[Event]) -> String {
    events.iter().map(Event::to_string).collect::<Vec<_>>().join(", ")
}

/// Whether the cluster carries what was asked for, if that is known, and the same as a sentence.
pub(crate) fn answer(run: &Run) -> (Option<bool>, String) {
    let (asked, report) = (run.asked.per_second, run.report_of(run.rates()));
    let rates = report.rates();
    let due = |case: &crate::figures::CaseFigures| case.due_per_second.unwrap_or(0.0);
    let carried = rates.iter().find(|case| due(case) >= asked && case.too_high.is_none());
    let highest = report.highest_rate().unwrap_or(0.0);
    let broken = rates.iter().find(|case| highest < due(case) && due(case) <= asked);
    let (is_carried, said) = match (carried, broken) {
        (Some(case), _) => (Some(true), format!("yes, within {}", shown(case.latency.p99_us))),
        (None, Some(_)) if run.bottleneck.cause == Cause::LoadGenerator => {
            (None, "not shown, because the load generator was the limit".to_owned())
        }
        (None, Some(case)) => {
            let why = case.too_high.as_deref().unwrap_or_default();
            (Some(false), format!("no. At {} a second, {why}", grouped(due(case))))
        }
        (None, None) => (None, "this rate was not measured undisturbed".to_owned()),
    };
    (
        is_carried,
        format!(
            "{} payments a second with a p99 latency within {} ms: {said}.",
            grouped(asked),
            run.asked.p99_ms
        ),
    )
}

/// The bottleneck as a sentence.
pub(crate) fn bottleneck(run: &Run) -> String {
    let case = run.bottleneck.measurement.and_then(|at| run.measurements.get(at));
    match &run.bottleneck.cause {
        Cause::NotMeasured => "The bottleneck cannot be told: no rate has been measured.".to_owned(),
        Cause::Unknown { missing } => format!("The bottleneck cannot be told: {missing}."),
        Cause::NotReached => "No bottleneck was reached: every rate was sustained.".to_owned(),
        cause if case.is_some_and(|case| case.load.too_high.is_none()) => {
            format!("Every rate was sustained. The bottleneck for latency is {cause}.")
        }
        cause => format!("The bottleneck is {cause}."),
    }
}

/// What makes the figures differ from those of the whole, healthy cluster, or leaves them incomplete.
pub(crate) fn warnings(run: &Run) -> Vec<String> {
    let mut all = Vec::new();
    for link in run.links().iter().filter(|link| link.is_slower()) {
        let (measured, declared) = (ms(link.measured_ms), ms(link.declared_ms.unwrap_or_default()));
        all.push(format!(
            "The round trip from {} to {} takes {measured}, and {declared} are declared.",
            link.from, link.to
        ));
    }
    for case in &run.measurements {
        if !case.events.is_empty() {
            all.push(format!("{} was disturbed: {}.", case.load.name, events(&case.events)));
        }
        for figures in &case.nodes {
            let node = &figures.node;
            all.extend(match (&figures.no_metrics, figures.call_ms) {
                _ if figures.is_voter && !figures.counts => {
                    Some(format!("The leader had no answers from {node}."))
                }
                (_, None) => Some(format!("{node} did not answer this machine.")),
                (Some(why), _) if run.cluster.declared.is_some() => {
                    Some(format!("The metrics of {node} are missing: {why}."))
                }
                _ => None,
            });
        }
    }
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|warning| seen.insert(warning.clone()));
    all
}

/// The same of what is known before the load.
pub(crate) fn early_warnings(run: &Run) -> Vec<String> {
    let no_topology = "Without --topology, the nodes' metrics and the declared round trips are not known.";
    let no_topology = run.cluster.declared.is_none().then(|| no_topology.to_owned());
    no_topology.into_iter().chain(run.doubts.iter().map(Doubt::to_string)).collect()
}

impl Cause {
    /// What may help.
    pub(crate) fn advice(&self) -> Option<&'static str> {
        Some(match self {
            Self::RoundTrip { .. } => {
                "Every payment of this class waits for that round trip. Check the link and its route, or allow more time."
            }
            Self::Bandwidth { .. } => {
                "Records queue on their way. Check the link's bandwidth, and whether it loses packets."
            }
            Self::Disk { .. } => {
                "Every payment waits for a durable write there. Look at the checks of its host, and at what else uses the disk."
            }
            Self::Processors { .. } => {
                "Give the node more cores, or cores of its own. Batches need less CPU for each payment."
            }
            Self::Group { .. } => {
                "More cores will not help one journal. Send batches, or spread the payments over journals of several groups."
            }
            Self::ClientLink { .. } => {
                "The time is spent outside the cluster. Run the load where the real clients will be."
            }
            Self::LoadGenerator => {
                "The cluster may sustain more. Run the load on a faster or idle machine, or give it more --channels."
            }
            Self::NotReached => "A higher --max-rate looks further.",
            Self::Unknown { .. } | Self::NotMeasured => return None,
        })
    }
}

impl Display for Cause {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::RoundTrip { from, to } => write!(f, "the round trip of the link from {from} to {to}"),
            Self::Bandwidth { from, to } => write!(f, "the bandwidth of the link from {from} to {to}"),
            Self::Disk { node } => write!(f, "the disk of {node}"),
            Self::Processors { node } => write!(f, "the CPU of {node}"),
            Self::Group { node } => {
                write!(f, "the work that {node} does for one group, one step after the other")
            }
            Self::ClientLink { node } => write!(f, "the way from the load's machine to {node}"),
            Self::LoadGenerator => f.write_str("the load generator, not the cluster"),
            Self::NotReached => f.write_str("not reached"),
            Self::Unknown { .. } | Self::NotMeasured => f.write_str("not known"),
        }
    }
}

impl Display for Missing {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Calm { events: seen } => write!(f, "{}. Repeat the run", events(seen)),
            Self::Answers { error } => write!(f, "requests failed, the first with: {error}"),
            Self::Status { node: None } => {
                f.write_str("the leader's status, or its round trips, could not be read")
            }
            Self::Status { node: Some(node) } => write!(f, "{node} did not report its progress under load"),
            Self::Metrics { node } => write!(f, "the metrics of {node} are missing"),
            Self::Cpu { node } => {
                write!(f, "the metrics of {node} lack its use of CPU, which a later version reports")
            }
            Self::Pauses => {
                f.write_str("payments do not queue for long, and means do not show what held up the slowest")
            }
            Self::Queue => {
                f.write_str("payments queue, but at no disk, link or processor more than at the others")
            }
        }
    }
}

impl Display for Evidence {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call { node, ms: took } => {
                write!(f, "A call from the load's machine to the leader {node} takes {}.", ms(*took))
            }
            Self::RoundTrip { from, to, ms: took, declared_ms } => {
                write!(
                    f,
                    "By round trips and disk floors, a payment waits for {to}. The round trip from {from} takes {}",
                    ms(*took)
                )?;
                match declared_ms {
                    Some(declared) => write!(f, ", and {} are declared.", ms(*declared)),
                    None => f.write_str("."),
                }
            }
            Self::Write { node, p50_ms, p99_ms } => {
                write!(
                    f,
                    "A durable write on the host of {node} takes {}, and {} in the p99.",
                    ms(*p50_ms),
                    ms(*p99_ms)
                )
            }
            Self::NoHostFile { node } => write!(f, "The disk floor of {node} is not known."),
            Self::Load { why } => write!(f, "The load could not send more: {why}."),
            Self::Cpu { node, cpu: Cpu { cores, used, waiting } } => {
                write!(f, "{node} used {used:.2} of its {cores} cores")?;
                match waiting {
                    Some(waiting) => {
                        write!(f, ", and on average {waiting:.2} of its threads waited for one.")
                    }
                    None => f.write_str("."),
                }
            }
            Self::Append { node, ms: took } => {
                write!(f, "{node} answered an append after {} on average.", ms(*took))
            }
            Self::Behind { node, ms: took } => {
                write!(
                    f,
                    "Under this load {node} was the last voter needed. It had a record after {}.",
                    ms(*took)
                )
            }
            Self::Flush { node, ms: took } => {
                write!(f, "A record waited {} for the disk of {node}.", ms(*took))
            }
            Self::Apply { node, ms: took } => {
                write!(f, "A committed record waited {} until {node} had applied it.", ms(*took))
            }
        }
    }
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeaderChanged => f.write_str("a leader was elected"),
            Self::Restarted { node } => write!(f, "{node} was started again"),
            Self::Left { node } => write!(f, "{node} stopped answering"),
            Self::Returned { node } => write!(f, "{node} began to answer"),
        }
    }
}

impl Display for Doubt {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing { nodes } => write!(
                f,
                "No disk floor is known of {}. Run `tercet-bench host` there, and give its output to --hosts.",
                nodes.join(", ")
            ),
            Self::Unchecked { file } => {
                write!(f, "{file} names no cluster, so only the node's name says that it belongs here.")
            }
            Self::OtherCluster { file } => write!(f, "{file} is not used: it is of another cluster."),
            Self::OtherNode { file, node } => {
                write!(f, "{file} is not used: the cluster has no node {node}.")
            }
            Self::Replaced { file, node } => {
                write!(f, "{file} is not used: {node} has another data directory now.")
            }
            Self::Old { file, days } => write!(
                f,
                "{file} is not used: its date is {days} days from today, and {AGE_DAYS_MAX} are allowed."
            ),
            Self::Void { file, why } => write!(f, "{file} is not used: its writes were not durable. {why}"),
            Self::Duplicate { file, node } => {
                write!(f, "{file} is not used: there is another file of {node}.")
            }
        }
    }
}
