//! Reads a node's logs for a takeover, and writes vote and membership to their end (docs/contributors/design-replication.md).
//!
//! openraft starts from the vote and the membership at the end of its log. So a group can continue alone once both are written
//! after its last entry, in a term above any that the lost city may have reached. The group then elects a leader in the next term,
//! and that leader's first entry commits everything before it.
//!
//! Invariants: the groups are held meanwhile; no flushed entry is truncated; the vote is written before the membership, because its
//! term must not be lower; the remaining steps are derived from the log, so a crash only repeats work.

use std::time::Duration;

use tercet_datadir::codec::{TAG_MEMBERSHIP, membership_of};
use tercet_datadir::log::{committed_index, durable};
use tercet_proto::refusal::{Cause, Refusal};
use tercet_storage::{LogError, LogPoint, LogRecord, LostRecord, SegmentLog};
use tokio::time::Instant;

use super::refused;
use crate::epoch::{Contact, Keeper, Loss, Record, Standing, Start, State};
use crate::keys::SledKeys;
use crate::ledger::stored_rebirth;
use crate::raft::codec::{decode_vote, encode_vote};
use crate::raft::types::Vote;
use crate::replica::Replica;
use crate::replica::repair::{describe, lost_for_good, purge_archived};

/// Distance to the terms of the lost city. The city may keep holding elections; its epoch is over in any case, and this only keeps
/// the numbers apart.
const TERMS_APART: u64 = 1_000;
/// Time limit for flushing the log. After that, the unflushed entries wait for space on a full disk, and no node has acknowledged
/// them.
const FLUSH_PATIENCE: Duration = Duration::from_secs(2);
const FLUSH_LOOK: Duration = Duration::from_millis(5);

/// Returns, for every group, where it can continue. The node must take no part in its epoch meanwhile.
///
/// # Errors
/// A group's log is damaged or empty, or it has failed.
pub async fn survey(replica: &Replica) -> Result<Vec<Start>, Refusal> {
    let (log, epoch) = (replica.log(), replica.epochs.state());
    for group in 0..replica.groups.count() {
        purge_archived(log, group).await.map_err(|error| refused(error.to_string()))?;
    }
    ensure_whole(replica)?;
    let mut starts = Vec::new();
    for group in 0..replica.groups.count() {
        flush(log, group).await.map_err(|error| refused(error.to_string()))?;
        let state = log.state(group);
        // A log that is empty or still being copied has nothing to go on from. The node gets the rest from another survivor, and cannot vote before.
        let is_copied = |last: &LogPoint| last.index >= replica.epochs.keeper.floor(group);
        let held = state.last.filter(is_copied);
        let last = held.unwrap_or(LogPoint { term: 0, index: 0 });
        let voted = state.vote.as_ref().and_then(|vote| decode_vote(vote).ok());
        let voted = voted.map_or(0, |vote| vote.leader_id.term);
        let committed = committed_index(&state).min(last.index);
        // The epoch that went on without a fenced node has used terms of its own.
        let given_up = epoch.fenced_by().and_then(|record| record.groups.get(group as usize));
        starts.push(Start {
            last,
            committed: committed.min(shared_through(&epoch, group)),
            term: last.term.max(voted).max(given_up.map_or(0, |start| start.term)) + TERMS_APART,
            voters: held.map(|_| replica.id()).into_iter().collect(),
            contact: contact(replica, group),
        });
    }
    Ok(starts)
}

/// The index through which the committed part of this node's log is also that of the newest epoch. A fenced node's log parts from it where the
/// takeover that fenced it went on.
pub(super) fn shared_through(state: &State, group: u32) -> u64 {
    let Some(record) = state.fenced_by() else { return u64::MAX };
    let start = record.groups.get(group as usize).filter(|_| record.follows == state.epoch);
    start.map_or(0, |start| start.committed)
}

/// Refuses if the log has lost entries. A restart only helps if people have accepted all of it, in every group.
fn ensure_whole(replica: &Replica) -> Result<(), Refusal> {
    let (log, state) = (replica.log(), replica.epochs.state());
    let lost = losses(log);
    if let Some(more) = lost.iter().find(|loss| !loss.is_accepted(state.losses())) {
        return Err(not_accepted(log, *more));
    }
    let Some(Loss { group, after }) = lost.first() else { return Ok(()) };
    Err(refused(format!(
        "{} has stopped for the takeover: restart it, so that it gives up what follows entry {after} of group {group}",
        replica.name
    )).because(Cause::RestartNeeded))
}

/// What would have to be given up of each damaged group.
#[must_use]
pub fn losses(log: &SegmentLog) -> Vec<Loss> {
    let of = |group| Some(Loss { group, after: intact_through(log, group)? });
    log.groups().into_iter().filter_map(of).collect()
}

/// The last entry before the first lost one. None: no entry is lost. (A lost vote does not matter: the node never votes in its old epoch
/// again. Nor does a damaged unit: a takeover reads none.)
#[must_use]
pub fn intact_through(log: &SegmentLog, group: u32) -> Option<u64> {
    let before = |lost: LostRecord| match lost {
        LostRecord::Entry { index, .. } | LostRecord::Entries { first: index, .. } => {
            Some(index.saturating_sub(1))
        }
        LostRecord::Tail { after } => Some(after.map_or(0, |last| last.index)),
        LostRecord::Vote => None,
    };
    lost_for_good(log, group).into_iter().filter_map(before).min()
}

fn not_accepted(log: &SegmentLog, loss: Loss) -> Refusal {
    let (Loss { group, after }, lost) = (loss, describe(&lost_for_good(log, loss.group)));
    let why = format!(
        "group {group} has lost {lost}; if no other node is left to restore it from, everything after entry {after} has to be given up"
    );
    needs_acceptance(why, loss)
}

/// The facts are the fields of the `AcceptedLoss` that the request lacks.
fn needs_acceptance(why: String, loss: Loss) -> Refusal {
    refused(why)
        .because(Cause::LossNotAccepted)
        .with("group", loss.group.to_string())
        .with("after_index", loss.after.to_string())
}

/// Whether people accept exactly what has to be given up: the damage of this node's logs, or what it has pledged to give up, if that is more.
///
/// # Errors
/// They are not: what to accept instead.
pub fn judge_losses(replica: &Replica, accepted: &[Loss]) -> Result<(), Refusal> {
    let (log, state) = (replica.log(), replica.epochs.state());
    for group in 0..replica.groups.count() {
        let of_group =
            |losses: &[Loss]| losses.iter().find(|loss| loss.group == group).map(|loss| loss.after);
        let lost = intact_through(log, group);
        let needed = lost.into_iter().chain(of_group(state.losses())).min();
        needed.map_or(Ok(()), |after| ensure_reborn(replica, group, after)).map_err(refused)?;
        if of_group(accepted) == needed {
            continue;
        }
        return Err(match needed {
            None => refused(format!("group {group} has lost nothing that would have to be given up")),
            Some(after) if lost == needed => not_accepted(log, Loss { group, after }),
            Some(after) => needs_acceptance(
                format!(
                    "the takeover that this node has pledged to gives up what follows entry {after} of group {group}"
                ),
                Loss { group, after },
            ),
        });
    }
    match accepted.iter().find(|loss| loss.group >= replica.groups.count()) {
        Some(loss) => Err(refused(format!("there is no group {}", loss.group))),
        None => Ok(()),
    }
}

/// Refuses to cut a restored log before its rebirth: what is left would be the log of another cluster.
fn ensure_reborn(replica: &Replica, group: u32, after: u64) -> Result<(), String> {
    match stored_rebirth(group, &SledKeys(replica.params.index.clone())) {
        Ok(Some(index)) if after < index => Err(format!(
            "group {group} has lost what follows entry {after}, and this cluster begins only with entry {index}: restore a backup instead"
        )),
        _ => Ok(()),
    }
}

/// What the last leader in the other site has proved to this node.
#[must_use]
pub fn contact(replica: &Replica, group: u32) -> Contact {
    let proof = replica.params.proofs.kept(group).unwrap_or_default();
    Contact {
        quorum_us: proof.quorum_us,
        echoed_us: proof.echoed_us,
        geo_acked: proof.geo_acked,
        degrade_after_ms: if proof.adaptive { proof.degrade_after_ms } else { 0 },
        degraded_since: proof.degraded_since,
    }
}

/// Waits until the whole log is flushed. Truncates the entries for which a full disk has no room.
async fn flush(log: &SegmentLog, group: u32) -> Result<(), LogError> {
    let deadline = Instant::now() + FLUSH_PATIENCE;
    loop {
        let state = log.state(group);
        if state.last == state.durable_last {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return durable(|done| log.truncate_after(group, state.durable_last, done)).await;
        }
        tokio::time::sleep(FLUSH_LOOK).await;
    }
}

/// Completes an interrupted takeover: the node has adopted a record, but its logs may not be written yet. Call this before its
/// groups start.
///
/// # Errors
/// The log or the keeper has failed: the reason as text.
pub async fn resume(log: &SegmentLog, own: u64, keeper: &dyn Keeper) -> Result<(), String> {
    let state = keeper.state();
    if let (Standing::Adopting, Some(record)) = (state.standing, &state.record) {
        write(log, own, record).await.map_err(|error| error.to_string())?;
        keeper.keep(state.begin()).map_err(|error| format!("its file EPOCH: {error}"))?;
    }
    Ok(())
}

/// Writes vote and membership to the end of every group's log, unless that is done already.
///
/// # Errors
/// The log has failed.
pub async fn write(log: &SegmentLog, own: u64, record: &Record) -> Result<(), LogError> {
    let members: Vec<u64> = record.survivors.iter().map(|survivor| survivor.node).collect();
    for (group, start) in (0..).zip(&record.groups) {
        let state = log.state(group);
        let voted = state.vote.as_ref().and_then(|vote| decode_vote(vote).ok());
        if voted.is_none_or(|vote| vote.leader_id.term < start.term) {
            let vote = encode_vote(&Vote::new(start.term, own));
            durable(|done| log.save_vote(group, vote, done)).await?;
        }
        if state.last == Some(start.last) {
            let (index, term) = (start.last.index + 1, start.term);
            let payload = membership_of(&start.voters, &members);
            let membership = LogRecord { index, term, leader: 0, tag: TAG_MEMBERSHIP, payload };
            durable(|done| log.append(group, vec![membership], done)).await?;
        }
    }
    Ok(())
}
