//! Supervises one group: takes it out of service when rot is found, has it repaired, and restarts it.
//!
//! Invariants: a leader hands its leadership over before it stops, if another node can take it; if Raft shuts a group down for
//! another reason than rot, the node stops, so that it never lacks a replica unnoticed.

use std::sync::Arc;
use std::time::Duration;

use super::{units, what_is_lost};
use crate::epoch::State;
use crate::keys::lost_tables;
use crate::raft::group::{Group, IndexFit};
use crate::raft::runtime::run_blocking;
use crate::replica::groups::{Quarantine, Standing};
use crate::replica::{Replica, archive, copy};

/// How long a leader with rot may take to hand over.
const HAND_OVER: Duration = Duration::from_secs(2);
/// How long a group that cannot start without a unit waits for its repair, before everything is tried again.
const UNIT_PATIENCE: Duration = Duration::from_secs(30);
/// The pause after a start that has failed for a lost index.
const TABLES_PAUSE: Duration = Duration::from_secs(1);

/// Supervises a group until the node stops.
pub(in crate::replica) async fn supervise(replica: Arc<Replica>, group: u32) {
    let log = replica.log().clone();
    let has_lost_tables = || lost_tables(&replica.params.index, group).is_some();
    loop {
        if let Ok(running) = replica.groups.get(group) {
            let mut damaged = replica.damaged.subscribe();
            let arrived = tokio::select! {
                biased;
                // The whole node no longer takes part.
                () = replica.groups.until_replaced(&running) => continue,
                _ = damaged.wait_for(|_| log.is_damaged(group) || has_lost_tables()) => None,
                why = running.given_up() => {
                    if !log.is_damaged(group) && !has_lost_tables() {
                        replica.fail(format!("Raft gave group {group} up: {why}"));
                        return;
                    }
                    None
                }
                arrived = copy::fetch_when_advised(&replica, &running) => Some(arrived),
            };
            if let Some(arrived) = arrived {
                copy::install(arrived).await;
                continue;
            }
            take_out(&replica, &running).await;
        }
        loop {
            replica.groups.until_let_go(group).await;
            if replica.groups.get(group).is_ok() {
                break;
            }
            // Also if nothing is lost any more: the damage may have been purged meanwhile.
            if !bring_back(&replica, group).await {
                return;
            }
        }
    }
}

/// Hands leadership over and stops the group's Raft.
async fn take_out(replica: &Replica, running: &Arc<Group>) {
    let group = running.id();
    let lost = what_is_lost(replica, group);
    replica.event(group, "rot_found", format!("node {}: group {group}: rot took {lost}", replica.name));
    if running.is_leader() && !running.has_stopped() {
        match running.hand_over(HAND_OVER).await {
            Ok(to) => {
                replica.event(group, "handed_over", format!("leadership handed to {}", replica.name_of(to)));
            }
            Err(refusal) => tracing::warn!(group, %refusal, "leadership could not be handed over"),
        }
    }
    replica.groups.set(group, Standing::Quarantined(Default::default()));
    running.shutdown().await;
}

/// Repairs and starts a group. False: the node cannot continue.
async fn bring_back(replica: &Arc<Replica>, group: u32) -> bool {
    let lost = Some(what_is_lost(replica, group)).filter(|lost| !lost.is_empty());
    let lost = lost.unwrap_or_else(|| "its index, which is behind its archive".to_owned());
    replica.event(
        group,
        "quarantined",
        format!("node {}: group {group} is quarantined: {lost}", replica.name),
    );
    let restored = match super::repair(replica, group).await {
        Ok(restored) => restored,
        Err(error) => {
            replica.fail(error.to_string());
            return false;
        }
    };
    if !replica.groups.is_quarantined(group) {
        return true;
    }
    let one_at_a_time = replica.groups.starting(group).await;
    let (log, before) = (replica.log(), replica.epochs.state());
    let lacked_unit = units::damaged(log, group).is_some();
    let parts = (replica.params.index.clone(), log.clone());
    // Reading a large checkpoint takes a while and must not block the runtime.
    let ledger = match run_blocking(move || Group::index_fit(group, &parts.0, &parts.1)).await {
        Ok(IndexFit::Fits(ledger)) => ledger,
        Ok(IndexFit::Unreadable) => {
            let why = format!("the index of group {group} cannot be read; it is rebuilt at the next start");
            replica.fail(why);
            return false;
        }
        Ok(IndexFit::Ahead(applied)) => {
            let name = &replica.name;
            replica.fail(format!(
                "the repaired log of group {group} has lost entries: the index was applied through entry {applied}; let the \
                 others take the node for lost with `tercet member replace {name}`"
            ));
            return false;
        }
        Err(panicked) => {
            replica.fail(panicked.to_string());
            return false;
        }
    };
    if let Some(wanted) = copy::wanted(replica, group, &ledger) {
        drop((ledger, one_at_a_time));
        copy::instead_of_replay(replica, group, wanted).await;
        if replica.groups.get(group).is_ok() {
            replica.event(
                group,
                "repaired",
                format!("node {}: group {group} has its index again, and runs", replica.name),
            );
        }
        return true;
    }
    let from = ledger.applied().filter(|_| lost_tables(&replica.params.index, group).is_none());
    let needs_store = archive::needs_store(log, group, from.map(|(_, index)| index));
    if needs_store && !reaches_a_store(replica) {
        drop((ledger, one_at_a_time));
        drop(tokio::time::timeout(UNIT_PATIENCE, until_a_store_answers(replica, group)).await);
        return true;
    }
    match Group::start_boxed(replica.params_of(group), Some(ledger), replica.groups.shared.clone()).await {
        Ok(running) => {
            if !replica.groups.replace_quarantined(group, Standing::Running(running.clone())) {
                // The whole node no longer takes part, or a takeover was faster.
                running.shutdown().await;
                return true;
            }
            let what =
                format!("node {}: group {group} is repaired ({restored} records) and runs", replica.name);
            replica.groups.remember_repair(
                group,
                format!(
                    "repaired {} s after the start of the node, {restored} records restored from peers; the damage was: {lost}",
                    replica.started.elapsed().as_secs()
                ),
            );
            replica.event(group, "repaired", what);
            true
        }
        // The start reads the log, too. Rot that it finds is repaired like any other.
        Err(error) if log.is_damaged(group) => {
            tracing::warn!(group, %error, "more has rotted: the repair goes on");
            true
        }
        // A replay ends when a takeover begins.
        Err(_) if has_changed(&before, &replica.epochs.state()) => true,
        Err(error) if lacked_unit || units::damaged(log, group).is_some() => {
            tracing::warn!(group, %error, "the group cannot start before a unit is repaired");
            drop(one_at_a_time);
            drop(tokio::time::timeout(UNIT_PATIENCE, until_units_are_whole(replica, group)).await);
            true
        }
        Err(error) if needs_store => {
            tracing::warn!(group, %error, "the group cannot start before a store gives its offloaded records");
            drop(one_at_a_time);
            tokio::time::sleep(TABLES_PAUSE).await;
            true
        }
        // The start has met a bad table, or the disk has no room to clear the index.
        Err(error) if lost_tables(&replica.params.index, group).is_some() => {
            tracing::warn!(group, %error, "the group's index is lost: the repair goes on");
            drop(one_at_a_time);
            tokio::time::sleep(TABLES_PAUSE).await;
            true
        }
        Err(error) => {
            replica.fail(error.to_string());
            false
        }
    }
}

fn has_changed(before: &State, now: &State) -> bool {
    (before.epoch, before.standing, before.ballot) != (now.epoch, now.standing, now.ballot)
}

fn reaches_a_store(replica: &Replica) -> bool {
    replica.log().archive().is_some_and(|archive| archive.reaches_a_store())
}

/// Waits while the group is quarantined and its offloaded records cannot be fetched, and shows that in status.
async fn until_a_store_answers(replica: &Replica, group: u32) {
    let waits_for = "a store with its offloaded units (`--offload`), or a peer to copy from".to_owned();
    let quarantine = Quarantine { lost: "its index".to_owned(), restored: 0, waits_for };
    while replica.groups.replace_quarantined(group, Standing::Quarantined(quarantine.clone()))
        && !reaches_a_store(replica)
    {
        tokio::time::sleep(super::PAUSE).await;
    }
}

/// Waits while the group is quarantined and has a damaged unit, and shows that in status.
async fn until_units_are_whole(replica: &Replica, group: u32) {
    loop {
        tokio::time::sleep(super::PAUSE).await;
        let Some(lost) = units::damaged(replica.log(), group) else { return };
        let waits_for = "a peer that holds these records, or `tercet archive repair`".to_owned();
        let quarantine = Quarantine { lost, restored: 0, waits_for };
        if !replica.groups.replace_quarantined(group, Standing::Quarantined(quarantine)) {
            return;
        }
    }
}
