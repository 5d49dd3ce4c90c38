//! Finds where the logs of a fenced node end, and records the ends of old logs in group 0. A fenced node says it in every greeting and answer.
//!
//! Invariants: a node states its end only after its groups have stopped and its log is flushed; it speaks only for itself; the end of a
//! damaged log is only a lower bound.

use std::time::Duration;

use prost::Message as _;
use tercet_datadir::ends::{in_epoch, of_record};
use tercet_datadir::salvage::describe;
use tercet_datadir::tail;
use tercet_ledger::old_ends::{End as _, is_recorded, owner_of};
use tercet_ledger::premises;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::old_end::{Basis, Record, Tail};
use tercet_storage::{LogError, LogPoint, SegmentLog};

use crate::epoch::Standing;
use crate::ledger::{Command, describe_history};
use crate::raft::runtime::run_blocking;
use crate::replica::Replica;

/// How often the leader looks for ends that it has heard of.
const RECORD_PAUSE: Duration = Duration::from_millis(250);
/// Maximum size of an end, beside its records.
const NAMES_BYTES_MAX: usize = 1_024;
/// Maximum size of one of its records.
const RECORD_BYTES_MAX: usize = 40;

/// The record at an index of this node's log. None: it is not known to be committed, or this node cannot get it. A recovery
/// must not depend on a store that was lost with the city.
///
/// # Errors
/// RECOVERING: the log cannot be read now.
pub async fn committed_record(node: &Replica, group: u32, index: u64) -> Result<Option<Record>, Refusal> {
    let applied = node.group(group).ok().and_then(|running| running.state().ledger().applied());
    if applied.is_none_or(|(_, applied)| applied < index) {
        return Ok(None);
    }
    let log = node.log().clone();
    let unreadable = |why: String| Refusal::new(Reason::Recovering, "record_at", why);
    match run_blocking(move || log.read(group, index..index + 1, 0)).await {
        Ok(Ok(mut records)) => Ok(records.pop().map(of_record)),
        Ok(Err(LogError::Rot { .. })) => Ok(None),
        Ok(Err(error)) if error.is_store_away() => Ok(None),
        Ok(Err(error)) => Err(unreadable(error.to_string())),
        Err(_) => Err(unreadable("the node is stopping".to_owned())),
    }
}

/// The last record of a group. None: the log is still being flushed.
fn last_flushed(log: &SegmentLog, group: u32) -> Option<Record> {
    let state = log.state(group);
    let record = |last: LogPoint| {
        describe(last, log.read(group, last.index..last.index + 1, usize::MAX).unwrap_or_default().pop())
    };
    (state.last == state.durable_last).then(|| state.last.map(record).unwrap_or_default())
}

/// Finds the end of this node's own logs once it is fenced. A damaged log has no certain end.
pub(super) async fn find_own(node: &Replica) {
    // Fencing holds this lock until the groups have stopped.
    let _unchanged = node.epochs.changing.lock().await;
    let state = node.epochs.state();
    let log = node.log().clone();
    let groups = 0..node.groups.count();
    let is_intact = log.unsettled_batches() == 0 && !groups.clone().any(|group| log.is_damaged(group));
    let Some(takeover) = state.fenced_by().filter(|_| is_intact && own(node).is_none()) else { return };
    let (epoch, record) = (state.epoch, takeover.clone());
    let read = run_blocking(move || {
        let ends = groups.map(|group| last_flushed(&log, group)).collect::<Option<Vec<_>>>()?;
        Some((ends, tail::of_own_log(&log, epoch, &record)))
    });
    let Ok(Some((groups, tail))) = read.await else { return };
    let end = v1::OldEnd {
        node_id: node.id(),
        node: node.name.clone(),
        incarnation: node.params.incarnation,
        groups,
        basis: Basis::Fenced.into(),
        tail: tail.into(),
        ..in_epoch(takeover.cluster_id, state.epoch)
    };
    node.fenced_ends.lock().insert(node.id(), end);
}

/// The end that this node tells others.
pub(super) fn own(node: &Replica) -> Option<v1::OldEnd> {
    let end = node.fenced_ends.lock().get(&node.id()).cloned()?;
    let state = node.epochs.state();
    (state.standing == Standing::Fenced && state.epoch == end.in_epoch()).then_some(end)
}

fn is_well_formed(node: &Replica, end: &v1::OldEnd) -> bool {
    let groups = node.groups.count() as usize;
    end.node_id != 0
        && end.epoch_id.len() == 16
        && end.groups.len() <= groups
        && end.encoded_len() <= NAMES_BYTES_MAX + groups * RECORD_BYTES_MAX
        && matches!(Basis::try_from(end.basis), Ok(Basis::Seen | Basis::Fenced))
}

/// Takes out of an end what the cluster's level does not record, and a tail that this version does not know.
pub fn fit_to_level(node: &Replica, end: &mut v1::OldEnd) {
    let is_recorded = node.ensure_level(premises::LEVEL, "").is_ok();
    end.set_tail(if is_recorded { end.tail() } else { Tail::Unread });
}

/// Notes the end that another node has told. Every node does, because it may lead later.
pub(super) fn hear(node: &Replica, from: u64, end: Option<&v1::OldEnd>) {
    if let Some(end) = end.filter(|end| end.node_id == from && from != node.id() && is_well_formed(node, end))
    {
        node.fenced_ends.lock().insert(from, end.clone());
    }
}

/// Records an end on the leader of group 0. Returns the position of its history. None: the cluster keeps no ends of its epoch.
///
/// # Errors
/// REQUEST_MALFORMED, NO_LEADER, OUTCOME_UNKNOWN.
pub async fn record(node: &Replica, end: &v1::OldEnd) -> Result<Option<usize>, Refusal> {
    if !is_well_formed(node, end) {
        return Err(Refusal::new(
            Reason::RequestMalformed,
            "end",
            "it is not the end of a data directory of this cluster",
        ));
    }
    let mut end = end.clone();
    fit_to_level(node, &mut end);
    let zero = node.group_zero()?;
    let (owner, before) = {
        let ledger = zero.state().ledger();
        let owner =
            owner_of(ledger.abandoned(), &end.cluster_id, end.in_epoch()).filter(|_| ledger.records_ends());
        match owner.and_then(|owner| ledger.abandoned().nth(owner)) {
            Some(history) if !is_recorded(history, &end) => (owner, history.clone()),
            _ => return Ok(owner),
        }
    };
    let change =
        v1::AbandonedHistory { id: before.id.clone(), ends: vec![end.clone()], ..Default::default() };
    let was_presumed = node.presumed_by(&before).is_ok_and(|by| !by.is_empty());
    zero.carry_out(&Command::RecordHistory(change.encode_to_vec())).await?;
    let has_opened =
        zero.state().ledger().abandoned().any(|after| after.id == before.id && after.state != before.state);
    if has_opened || was_presumed && end.tail() != Tail::Unanswered {
        node.event(
            0,
            "history_opened",
            format!("{}, is open again: a log of {} is not salvaged", describe_history(&before), end.node),
        );
    }
    Ok(owner)
}

/// Records the ends that this node has heard of, on the leader of group 0.
///
/// # Errors
/// As [`record`].
pub async fn record_heard(node: &Replica) -> Result<(), Refusal> {
    let heard: Vec<v1::OldEnd> = node.fenced_ends.lock().values().cloned().collect();
    for end in &heard {
        record(node, end).await?;
    }
    Ok(())
}

pub(super) async fn keep_recording(node: &Replica) {
    loop {
        tokio::time::sleep(RECORD_PAUSE).await;
        let leads = node.group_zero().is_ok_and(|zero| zero.is_leader() && zero.is_opened());
        if leads && let Err(refusal) = record_heard(node).await {
            tracing::debug!(%refusal, "the ends of the fenced nodes are not recorded yet");
        }
    }
}
