//! Rehearsals of failures: imposes faults on this node's lines, and writes the digests of reports into the journal `_drills`.
//!
//! Invariant: no node imposes a fault that its own topology file does not allow, or that belongs to no planned operation under way.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::spawn_until_stopped;
use crate::approval::DRILL;
use crate::ledger::Operation;
use crate::node::Node;
use crate::raft::network::line::Condition;

/// The journal with the digests.
const JOURNAL: &str = "_drills";
/// Faults end after this time unless the drill repeats its request.
const LASTS_MAX_MS: u64 = 6_000;
const DELAY_MAX_MS: u64 = 10_000;

/// Imposes a drill's faults on this node's lines, or keeps them for longer.
///
/// # Errors
/// DRILL_REFUSED, NODE_NOT_FOUND, REQUEST_MALFORMED, OPERATION_RUNNING.
pub fn inject(node: &Arc<Node>, request: &v1::InjectFaultRequest) -> Result<(), Refusal> {
    let &v1::InjectFaultRequest { operation, ref nodes, delay_ms, lasts_ms } = request;
    let refused = |why: &str| Err(Refusal::new(Reason::DrillRefused, "", why));
    if !node.topology.drills.allow {
        return refused("this node's topology file does not allow drills: set [drills] allow = true");
    }
    // A node that is cut off does not hear that the operation goes on.
    let is_known = node.faults.until(operation).is_some();
    let is_this = |running: &Operation| running.id == operation && running.what.starts_with(DRILL);
    if !is_known && !node.operation().is_some_and(|running| is_this(&running)) {
        return refused("the drill is no planned operation that is under way");
    }
    if !(1..=LASTS_MAX_MS).contains(&lasts_ms) || delay_ms > DELAY_MAX_MS {
        let why = format!("lasts_ms is 1 to {LASTS_MAX_MS}, delay_ms at most {DELAY_MAX_MS}");
        return Err(Refusal::new(Reason::RequestMalformed, "", why));
    }
    let id_of = |name: &String| match node.topology.node(name) {
        Some(found) if found.id != node.identity.node_id() => Ok(found.id),
        _ => Err(Refusal::new(Reason::NodeNotFound, "nodes", format!("there is no line to {}", quote(name)))),
    };
    let hit = nodes.iter().map(id_of).collect::<Result<BTreeSet<u64>, Refusal>>()?;
    let condition = match delay_ms {
        0 => Condition::Cut,
        ms => Condition::Slow(Duration::from_millis(ms)),
    };
    if node.faults.impose(operation, hit, condition, Duration::from_millis(lasts_ms))? {
        let what = describe(node).unwrap_or_default();
        node.event(0, "fault_imposed", format!("node {}: {what}", node.name));
        spawn_until_stopped(node, Box::pin(end_in_time(node.clone(), operation)));
    }
    Ok(())
}

/// Ends a drill's present faults. 0: an operator ends whatever drill there is.
pub fn heal(node: &Node, operation: u64) -> bool {
    let healed = match operation {
        0 => node.faults.end(node.operation().map(|running| running.id)),
        drill => node.faults.heal(drill),
    };
    if healed {
        node.event(0, "fault_ended", format!("node {}: the drill's faults have ended", node.name));
    }
    healed
}

/// Ends the faults of a drill that no longer repeats its request.
async fn end_in_time(node: Arc<Node>, operation: u64) {
    while let Some(until) = node.faults.until(operation) {
        if until <= tokio::time::Instant::now() {
            heal(&node, operation);
            return;
        }
        tokio::time::sleep_until(until).await;
    }
}

/// What a drill has done to this node's lines. None: nothing.
#[must_use]
pub fn describe(node: &Node) -> Option<String> {
    let (nodes, condition) = node.faults.present()?;
    let names: Vec<String> = nodes.into_iter().map(|id| node.name_of(id)).collect();
    let how = match condition {
        Condition::Slow(by) => format!("slower by {} ms", by.as_millis()),
        Condition::Cut | Condition::Sound => "cut".to_owned(),
    };
    Some(format!("a drill has made the lines to {} {how}", names.join(", ")))
}

/// The entry for the journal with the digest of a drill's report.
#[must_use]
pub fn to_append(request: v1::RecordDrillRequest) -> v1::AppendRequest {
    let entry = v1::Entry {
        key: request.drill,
        kind: v1::entry::Kind::Note.into(),
        business_date: request.business_date,
        payload: request.summary,
        ..Default::default()
    };
    v1::AppendRequest { journal: JOURNAL.to_owned(), entries: vec![entry], ..Default::default() }
}
