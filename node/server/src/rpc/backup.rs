//! The calls of a backup: it reads the log and checkpoints, and reports its points.
//!
//! Invariants: an answer holds only applied records, of one epoch, from a member whose content was undisputed before and after they were
//! read; the log is read on a blocking thread; these calls are never forwarded, so the peer port refuses them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;
use tercet_backup::StoreRequest;
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_datadir::log::not_read;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::read_checkpoint_request::Step;
use tercet_storage::{LogRecord, SegmentLog};
use tonic::{Response, Status};

use super::answers::Room;
use super::audit::record_change;
use super::refuse;
use crate::audit::JOURNAL;
use crate::backup_age::{request_of, url_of};
use crate::clock::now_us;
use crate::epoch::{Epoch, Standing};
use crate::ledger::{CommandView, ProposalView};
use crate::node::Node;
use crate::raft::group::Group;
use crate::requests::asker::Asker;
use crate::status::archive::archived_unit;

const DEFAULT_BYTES: usize = 1 << 20;
const BYTES_MAX: usize = 4 << 20;
const RECORDS_MAX: u64 = 16_384;
const UNITS_MAX: usize = 64;
/// Reserved beside the payloads that were asked for: the last record may exceed them, and each has its numbers.
const SURPLUS_BYTES: usize = 2 << 20;

fn recovering(why: impl Into<String>) -> Refusal {
    Refusal::new(Reason::Recovering, "", why)
}

/// The cluster and the epoch that this node takes part in.
fn history(node: &Node, from_peers: bool) -> Result<([u8; 16], Epoch), Refusal> {
    if from_peers {
        return Err(Refusal::new(Reason::PermissionDenied, "", "a backup calls the client address"));
    }
    let state = node.identity.epoch();
    // If this node is no member, the groups know the reason.
    node.group_zero()?;
    if state.standing != Standing::Member {
        return Err(recovering(format!("this node is {}", state.standing.as_str())));
    }
    let cluster = node.epochs.keeper.cluster_id();
    Ok((cluster.ok_or_else(|| recovering("this node does not know its cluster yet"))?, state.epoch))
}

/// Checks that a group's log on this node is the cluster's.
fn ensure_source(node: &Node, group: &Arc<Group>) -> Result<(), Refusal> {
    if group.is_removed() {
        let why = format!("this node is no member of group {}: ask another one", group.id());
        return Err(Refusal::new(Reason::NotAMember, "", why));
    }
    group.ensure_undisputed()?;
    // A copy may have replaced its log.
    if !Arc::ptr_eq(&node.group(group.id())?, group) {
        return Err(recovering("the group has started again on this node"));
    }
    Ok(())
}

/// Answers ReadLog.
pub(super) async fn read_log(
    node: &Arc<Node>,
    asker: &Asker,
    from_peers: bool,
    request: v1::ReadLogRequest,
) -> Result<Response<v1::ReadLogResponse>, Refusal> {
    let before = history(node, from_peers)?;
    let group = node.group(request.group)?;
    ensure_source(node, &group)?;
    let max_bytes = match request.max_bytes as usize {
        0 => DEFAULT_BYTES,
        asked => asked.min(BYTES_MAX),
    };
    let room = asker.room(max_bytes + SURPLUS_BYTES).await?;
    let (at, of) = (node.clone(), group.clone());
    let (answer, is_news) = asker.work(move || answer(&at, &of, before, &request, max_bytes)).await?;
    ensure_source(node, &group)?;
    if history(node, from_peers)? != before {
        return Err(recovering("a takeover has begun another epoch"));
    }
    if let Some(who) = asker.connection.as_ref().and_then(|connection| connection.caller()) {
        let read = answer.records.first().zip(answer.records.last());
        node.audit.read_log(who, group.id(), read.map(|(first, last)| (first.index, last.index)), is_news);
    }
    let mut response = Response::new(answer);
    response.extensions_mut().insert(Room::of(room));
    Ok(response)
}

/// Answers ReadCheckpoint.
pub(super) async fn read_checkpoint(
    node: &Arc<Node>,
    asker: &Asker,
    from_peers: bool,
    request: &v1::ReadCheckpointRequest,
) -> Result<Response<v1::ReadCheckpointResponse>, Refusal> {
    let (cluster_id, epoch) = history(node, from_peers)?;
    let group = node.group(request.group)?;
    ensure_source(node, &group)?;
    let is_large = matches!(request.step(), Step::Make | Step::Read);
    let room = asker.room(if is_large { BYTES_MAX } else { 0 }).await?;
    let answer = crate::replica::copy::read_checkpoint(&node.replica, request).await?;
    ensure_source(node, &group)?;
    if history(node, from_peers)? != (cluster_id, epoch) {
        return Err(recovering("a takeover has begun another epoch"));
    }
    let who = asker.connection.as_ref().and_then(|connection| connection.caller());
    // The state, and a unit, tell as much as the records that they are made of.
    if let Some(who) = who.filter(|_| is_large) {
        node.audit.read_log(who, group.id(), Some((0, *group.state().applied().borrow())), true);
    }
    let mut response = Response::new(v1::ReadCheckpointResponse {
        cluster_id: Bytes::copy_from_slice(&cluster_id),
        epoch: epoch.number,
        epoch_id: Bytes::copy_from_slice(&epoch.id),
        ..answer
    });
    response.extensions_mut().insert(Room::of(room));
    Ok(response)
}

/// Also returns whether the records hold anything but the audit's own entries.
fn answer(
    node: &Node,
    group: &Group,
    (cluster_id, epoch): ([u8; 16], Epoch),
    request: &v1::ReadLogRequest,
    max_bytes: usize,
) -> Result<(v1::ReadLogResponse, bool), Refusal> {
    let (log, id, from) = (node.log(), group.id(), request.from_index);
    // Below its floor, a log may lack what this node has held before, and a restored one is still the former cluster's.
    let applied = group.held(u64::MAX).filter(|applied| applied.index >= node.epochs.keeper.floor(id));
    let (applied, tally) = applied
        .and_then(|applied| applied.tally.map(|tally| (applied, tally)))
        .ok_or_else(|| recovering(format!("this node is still catching up with group {id}")))?;
    let wanted = wanted(request, applied.index);
    // Every unit repeats record 0, so it outlasts a hole in the first one.
    let origin = log.archive().filter(|_| wanted == (0..1)).and_then(|archive| archive.first_record(id));
    let records = origin.map_or_else(|| read(log, id, wanted, max_bytes), |origin| Ok(vec![origin]))?;
    let is_news = !records.iter().all(is_audit);
    let previous = from.checked_sub(1).filter(|previous| *previous <= applied.index);
    let archive = log.archive();
    let unit_at = |index| archive?.unit_at(id, index);
    let units = std::iter::successors(unit_at(from), |unit| unit_at(unit.last + 1));
    let answer = v1::ReadLogResponse {
        records: records.into_iter().map(to_message).collect(),
        previous_term: previous.and_then(|previous| log.point(id, previous)).map(|point| point.term),
        applied_index: applied.index,
        applied_term: applied.term,
        tally,
        cluster_id: Bytes::copy_from_slice(&cluster_id),
        cluster_name: node.topology.cluster.name.clone(),
        epoch: epoch.number,
        epoch_id: Bytes::copy_from_slice(&epoch.id),
        groups: node.groups.count(),
        units: units.take(UNITS_MAX).map(archived_unit).collect(),
        newest_unit: archive.and_then(|archive| archive.newest(id)).map(archived_unit),
        unit_bytes: archive.map(|archive| archive.limits()).unwrap_or_default().unit_bytes,
        node: node.name.clone(),
        now_us: now_us(),
        committed_index: group.status().committed_index.max(applied.index),
        without_quorum_ms: u64::try_from(group.without_quorum().as_millis()).unwrap_or(u64::MAX),
    };
    Ok((answer, is_news))
}

/// The records that an answer may hold.
fn wanted(request: &v1::ReadLogRequest, applied: u64) -> Range<u64> {
    let end = request.last_index.map_or(applied, |last| last.min(applied)).saturating_add(1);
    request.from_index..end.min(request.from_index.saturating_add(RECORDS_MAX))
}

/// Reads until the payloads have `max_bytes`. One read of the log ends sooner, at the end of a unit.
fn read(
    log: &SegmentLog,
    group: u32,
    mut range: Range<u64>,
    max_bytes: usize,
) -> Result<Vec<LogRecord>, Refusal> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    while !range.is_empty() && bytes < max_bytes {
        let more = match log.read(group, range.clone(), max_bytes - bytes) {
            Ok(more) if more.first().is_some_and(|first| first.index == range.start) => more,
            // The next call begins there, and hears why.
            _ if !records.is_empty() => break,
            Ok(_) => return Err(recovering(format!("this node's log lacks index {}", range.start))),
            Err(error) => return Err(not_read(&error)),
        };
        range.start += more.len() as u64;
        bytes += more.iter().map(|record| record.payload.len()).sum::<usize>();
        records.extend(more);
    }
    Ok(records)
}

/// Whether a record only appends to the audit.
fn is_audit(record: &LogRecord) -> bool {
    let is_audits =
        |command| matches!(command, Ok(CommandView::Append(append)) if append.journal() == JOURNAL);
    record.tag == TAG_PROPOSAL
        && ProposalView::parse(&record.payload).is_ok_and(|proposal| proposal.commands().all(is_audits))
}

fn to_message(LogRecord { index, term, leader, tag, payload }: LogRecord) -> v1::LogRecord {
    v1::LogRecord { index, term, leader, tag: tag.into(), payload }
}

/// Checks that a report is about this node's cluster and epoch.
fn ensure_own(node: &Node, from_peers: bool, report: &v1::ReportBackupRequest) -> Result<(), Refusal> {
    let (cluster_id, epoch) = history(node, from_peers)?;
    if report.cluster_id[..] != cluster_id {
        return Err(Refusal::new(Reason::RequestMalformed, "cluster_id", "the point is another cluster's"));
    }
    if report.epoch != epoch.number || report.epoch_id[..] != epoch.id {
        let why = format!("the point is of another epoch than this node's, which is {}", epoch.number);
        return Err(Refusal::new(Reason::RequestMalformed, "epoch", why));
    }
    Ok(())
}

/// Answers ReportBackup. A request that ends a warning is audited.
pub(super) async fn report(
    node: &Node,
    asker: &Asker,
    from_peers: bool,
    report: &v1::ReportBackupRequest,
) -> Result<v1::BackupStatus, Status> {
    ensure_own(node, from_peers, report).map_err(refuse)?;
    let note = async {
        let status = node.backup_age.note(report, now_us());
        if let Err(error) = node.backup_age.keep().await {
            tracing::warn!(%error, "the backup's age is not kept for the next start");
        }
        status
    };
    let url = url_of(report);
    let action = match request_of(report).filter(|request| node.backup_age.is_affected(*request, &url)) {
        Some(StoreRequest::Forget) => "forget",
        Some(StoreRequest::Acknowledge) => "acknowledge_replacement",
        _ => return Ok(note.await),
    };
    let Some(author) = asker.connection.as_ref().and_then(|connection| connection.author()) else {
        return Ok(note.await);
    };
    record_change(node, author, ("ReportBackup", json!({ "action": action, "url": url })), note).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_applied_records_are_served_and_only_so_many() {
        for (from_index, last_index, applied, expected) in [
            (0, None, 0, 0..1),
            (3, None, 9, 3..10),
            (3, Some(5), 9, 3..6),
            (3, Some(u64::MAX), 9, 3..10),
            (1, None, 1 << 40, 1..1 + RECORDS_MAX),
        ] {
            let request = v1::ReadLogRequest { from_index, last_index, ..Default::default() };
            assert_eq!(wanted(&request, applied), expected);
        }
        for (from_index, last_index) in [(10, None), (u64::MAX, None), (5, Some(4))] {
            assert!(
                wanted(&v1::ReadLogRequest { from_index, last_index, ..Default::default() }, 9).is_empty()
            );
        }
    }
}
