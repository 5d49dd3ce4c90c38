//! Whether there is enough evidence for a pass, and how much there is.
//!
//! Invariant: every node that the history knows has a final log, unless it is gone for good or a takeover has left its site out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use crate::history::{FinalLog, History, Operation, Outcome};

/// The amount of evidence behind a verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Checked {
    /// Operations of the history, whatever their outcome.
    pub operations: usize,
    /// Entries of the final log.
    pub entries: usize,
    /// The nodes whose final logs were compared.
    pub replicas: BTreeSet<String>,
    /// The nodes that a final log declares wiped, and so excuses.
    pub gone: BTreeSet<String>,
    /// The number of nodes that the history or a final log names.
    pub nodes: usize,
    /// Whether the header says where the nodes stand. Otherwise placement is not judged.
    pub placement: bool,
}

impl Checked {
    /// Counts the evidence.
    pub fn of(history: &History, finals: &[FinalLog]) -> Self {
        let replicas = replicas(finals);
        Self {
            operations: history.operations.len(),
            entries: finals.first().map_or(0, |log| log.entries.len()),
            nodes: known_nodes(history).union(&replicas).count(),
            replicas: replicas.into_iter().map(str::to_owned).collect(),
            gone: finals.iter().flat_map(|log| &log.gone).cloned().collect(),
            placement: !history.header.places.is_empty(),
        }
    }
}

impl fmt::Display for Checked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { operations, entries, replicas, gone, nodes, placement } = self;
        write!(
            f,
            "{operations} operations against {entries} entries on {} of {nodes} replicas",
            replicas.len()
        )?;
        if !gone.is_empty() {
            write!(f, "; declared gone: {}", gone.iter().map(String::as_str).collect::<Vec<_>>().join(", "))?;
        }
        if !placement {
            f.write_str("; not the placement, because the header has no `places`")?;
        }
        Ok(())
    }
}

/// One message for each piece of evidence that is missing or contradicts itself.
pub(super) fn missing(history: &History, finals: &[FinalLog]) -> Vec<String> {
    let mut messages = Vec::new();
    if history.operations.is_empty() {
        messages.push("the history has no operation".to_owned());
    } else if !history.operations.iter().any(shows_an_entry) {
        messages.push("no append was acknowledged, and no read has seen an entry".to_owned());
    }
    if finals.iter().any(|log| log.replicas.is_empty()) {
        messages.push("a final log names no replica".to_owned());
    }
    let (places, replicas) = (&history.header.places, replicas(finals));
    let gone: BTreeSet<&str> = finals.iter().flat_map(|log| &log.gone).map(String::as_str).collect();
    for node in replicas.union(&gone).filter(|node| !places.is_empty() && !places.contains_key(**node)) {
        messages.push(format!("a final log names {node}, which is not among the header's places"));
    }
    for node in replicas.intersection(&gone) {
        messages.push(format!("{node} is said to be gone, and has a final log"));
    }
    let mut absent = &(&known_nodes(history) - &replicas) - &gone;
    if let Some(takeover) = history.takeover {
        // A site counts after a takeover if one of its nodes has a final log or is seen to take part.
        let active = &replicas | &active_after(history, takeover.t);
        let site = |node: &str| places.get(node).map(|place| &place.site);
        absent.retain(|node| {
            active.contains(node)
                || site(node).is_some() && active.iter().any(|other| site(other) == site(node))
        });
    }
    if !absent.is_empty() {
        messages.push(format!("there is no final log of {}", Vec::from_iter(absent).join(", ")));
    }
    messages
}

fn shows_an_entry(operation: &Operation) -> bool {
    match &operation.returned {
        Some((_, Outcome::Appended { receipts })) => !receipts.is_empty(),
        Some((_, Outcome::Head { seq: head, .. } | Outcome::Entries { head, .. })) => *head > 0,
        _ => false,
    }
}

fn replicas(finals: &[FinalLog]) -> BTreeSet<&str> {
    finals.iter().flat_map(|log| &log.replicas).map(String::as_str).collect()
}

/// The nodes of the header and those that have reported or voted. Without places, also those that requests went to.
fn known_nodes(history: &History) -> BTreeSet<&str> {
    let places = &history.header.places;
    let asked = history.operations.iter().filter(|_| places.is_empty()).filter_map(Operation::node);
    let observed = history.observations.iter().map(|seen| &seen.node);
    let voted = history.votes.iter().map(|vote| &vote.node);
    places.keys().chain(observed).chain(voted).map(String::as_str).chain(asked).collect()
}

/// The nodes that take part after a takeover at `t`: those that have joined with a new data directory, and the latest to begin leading.
/// A report by itself shows nothing, because a city that is cut off goes on reporting until it hears of the takeover.
fn active_after(history: &History, t: u64) -> BTreeSet<&str> {
    let mut incarnations = BTreeMap::new();
    let mut active = BTreeSet::new();
    for seen in &history.observations {
        let previous = incarnations.insert(&seen.node, seen.incarnation);
        if seen.t > t && previous.is_some_and(|previous| previous != seen.incarnation) {
            active.insert(seen.node.as_str());
        }
    }
    let leaders = history.observations.iter().filter(|seen| seen.is_leader() && seen.group == 0);
    active.extend(
        leaders.max_by_key(|seen| seen.term).filter(|seen| seen.t > t).map(|seen| seen.node.as_str()),
    );
    active
}
