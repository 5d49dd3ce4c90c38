//! Raises the cluster's level once every node has been replaced by a newer version ([`crate::level`]).
//!
//! Invariant: a node that learns of a level which it does not support stops, whether it has applied that level or only heard of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tercet_ledger::conversion;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;

use super::{all_processes, alone};
use crate::ledger::{Command, Outcome, PreparedCommand};
use crate::node::Node;
use crate::raft::proposer::Proposed;

/// Stops this node if the cluster's level is too high for it. This happens when an old version starts on a directory that was
/// offline while the cluster was raised: it would not understand its log.
pub(super) fn heed(node: &Node, answers: &BTreeMap<u64, v1::HelloResponse>) {
    let highest = answers.values().map(|answer| answer.cluster_level).max().unwrap_or(0);
    if let Err(error) = node.topology.on_level(u16::try_from(highest).unwrap_or(u16::MAX)) {
        node.fail(error.to_string());
    }
}

/// Raises the level; runs on the leader of group 0. 0 means the highest level that every node supports. Returns the cluster's level
/// afterwards.
///
/// # Errors
/// LEVEL_REFUSED with the nodes that support less, or that have only just started, or with a journal that needs a decision; NO_LEADER, OUTCOME_UNKNOWN.
pub async fn raise(node: &Node, level: u32) -> Result<u16, Refusal> {
    let refused = |why| Refusal::new(Reason::LevelRefused, "level", why);
    let zero = node.group_zero()?;
    let outside = outside(node)?;
    Box::pin(ensure_upgrades_registered(node, &outside)).await?;
    let asked = match u16::try_from(level) {
        Ok(0) => highest(node, &outside)?,
        Ok(level) if level <= crate::level::SPOKEN => level,
        unknown => {
            let less = zero.state().ledger().speaking_less(unknown.unwrap_or(u16::MAX), &outside);
            // This can happen between a node's start with another version and its registration.
            let unregistered = format!("{} speaks level {}", node.name, crate::level::SPOKEN);
            return Err(refused(if less.is_empty() { unregistered } else { less }));
        }
    };
    let outside = Box::pin(ensure_levels_known(node, asked)).await?;
    let begins_conversion = {
        let ledger = zero.state().ledger();
        let is_below = ledger.cluster().is_some_and(|cluster| cluster.level < conversion::LEVEL);
        is_below && asked >= conversion::LEVEL && ledger.speaking_less(asked, &outside).is_empty()
    };
    if begins_conversion {
        node.ensure_conversions_decided()?;
    }
    let prepared = PreparedCommand::new(&Command::RaiseLevel { level: asked, outside })?;
    match zero.propose(Arc::new(prepared)).await {
        Proposed::Done { outcome: Outcome::LevelRaised { level }, .. } => Ok(level),
        Proposed::Done { outcome: Outcome::Refused(refusal), .. } | Proposed::Refused(refusal) => {
            Err(refusal)
        }
        Proposed::Done { .. } => Err(Refusal::new(Reason::Internal, "", "another outcome than was proposed")),
        Proposed::NotLeader(_) => Err(Refusal::new(Reason::NoLeader, "", "leadership has just moved")),
        Proposed::Unknown(why) => Err(Refusal::new(Reason::OutcomeUnknown, "", why)),
    }
}

fn just_started(node: &Node, id: u64) -> Refusal {
    let why = format!("{} has just started, and its level is not known yet: try again", node.name_of(id));
    Refusal::new(Reason::LevelRefused, "level", why).because(Cause::NodeJustStarted)
}

/// Just after an upgrade or a migration, the registry still has the levels of the former programs, and a raise would stop short.
async fn ensure_upgrades_registered(node: &Node, outside: &[u64]) -> Result<(), Refusal> {
    let zero = node.group_zero()?;
    if zero.state().ledger().speaking_less(crate::level::SPOKEN, outside).is_empty() {
        return Ok(());
    }
    let answers = all_processes(node).await;
    let ledger = zero.state().ledger();
    let is_upgraded = |id: &u64| ledger.registered(*id).is_some_and(|known| known.level < answers[id].level);
    let upgraded = answers.keys().filter(|id| !outside.contains(id)).find(|id| is_upgraded(id));
    upgraded.map_or(Ok(()), |id| Err(just_started(node, *id)))
}

/// The registry learns of a start some moments after the node takes part. Until then it shows the level of the process before, and a node
/// that has gone back to the old version would be stopped by the raise.
///
/// A process that does not take part yet is asked for its level instead.
///
/// Returns the nodes that were not checked, because they are no members.
async fn ensure_levels_known(node: &Node, level: u16) -> Result<Vec<u64>, Refusal> {
    let unchecked = outside(node)?;
    if unregistered_starts(node, level, &unchecked)?.is_empty() {
        return Ok(unchecked);
    }
    let answers = all_processes(node).await;
    let processes = node.identity.processes();
    let is_ready = |id| {
        answers.get(&id).is_some_and(|answer| {
            let process = alone::registered(*answer);
            let is_waiting = processes.is_beginning(id, process) && !processes.has_restarted(id, process);
            is_waiting && answer.level >= level
        })
    };
    // Nodes may have started, joined, or been registered while the answers were awaited.
    let unchecked = outside(node)?;
    match unregistered_starts(node, level, &unchecked)?.into_iter().find(|id| !is_ready(*id)) {
        Some(id) => Err(just_started(node, id)),
        None => Ok(unchecked),
    }
}

/// The members whose latest start is not registered, if nothing else prevents a raise to `level`.
fn unregistered_starts(node: &Node, level: u16, outside: &[u64]) -> Result<Vec<u64>, Refusal> {
    let zero = node.group_zero()?;
    let ledger = zero.state().ledger();
    let is_raise = ledger.cluster().is_some_and(|cluster| level > cluster.level);
    if !is_raise || !ledger.speaking_less(level, outside).is_empty() {
        // Applying changes nothing, and gives the better answer.
        return Ok(Vec::new());
    }
    let has_restarted = |id| {
        let known = ledger.registered(id).map(alone::registered);
        known.is_some_and(|known| node.identity.processes().has_restarted(id, known))
    };
    let ids = node.topology.nodes.iter().map(|entry| entry.id);
    Ok(ids.filter(|id| !outside.contains(id) && has_restarted(*id)).collect())
}

/// The nodes of the topology that belong to no group.
fn outside(node: &Node) -> Result<Vec<u64>, Refusal> {
    let mut members = BTreeSet::new();
    for group in 0..node.groups.count() {
        // Fails while a group is being repaired: its members are unknown then.
        let of_group = node.group(group)?.members();
        members.extend(of_group.voters);
        members.extend(of_group.learners);
    }
    Ok(node.topology.nodes.iter().map(|entry| entry.id).filter(|id| !members.contains(id)).collect())
}

/// The highest level that every registered member supports.
fn highest(node: &Node, outside: &[u64]) -> Result<u16, Refusal> {
    let zero = node.group_zero()?;
    let ledger = zero.state().ledger();
    let members = node.topology.nodes.iter().filter(|entry| !outside.contains(&entry.id));
    let spoken = members.filter_map(|entry| ledger.registered(entry.id)).map(|known| known.level);
    Ok(spoken.min().unwrap_or(crate::level::OLDEST))
}
