//! Changes the members of all groups during other faults, with the code of `tercet member`, and restores the first members in the end.
//!
//! ```text
//! replace:  killed, disk gone -> removed -> starts with an empty directory -> added -> caught up -> promoted, if it voted
//! ```
//!
//! Invariants: a node whose disk is gone does not start before its removal is committed (docs/contributors/design-replication.md); one node at a
//! time is in that state; no change is forced during the faults, so every step keeps the placement, until the first members are
//! restored; that begins when no fault's change is in progress any more.

use std::sync::Arc;
use std::time::Duration;

use tercet_replica::raft::group::{MemberChange, Members};
use tercet_storage::disk::PowerLoss;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Cluster, Unmet};
use super::fault::FaultKind;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(60);
/// An attempt takes at most 10 s, unless it is paused or killed.
const ATTEMPT: Duration = Duration::from_secs(11);
/// How soon after everything is healed the first members must be back.
const MEND: Duration = Duration::from_secs(60);

/// Carries out a member change of a plan, until `over` at the latest.
pub(super) async fn happen(cluster: &Arc<Cluster>, kind: FaultKind, node: u64, over: Instant) {
    let _changing = cluster.changing.read().await;
    let done = match kind {
        FaultKind::AddMember => change(cluster, MemberChange::Add(node), over, false).await.map(drop),
        FaultKind::PromoteMember => change(cluster, MemberChange::Promote(node), over, false).await.map(drop),
        FaultKind::RemoveMember => change(cluster, MemberChange::Remove(node), over, false).await.map(drop),
        _ => {
            lose(cluster, node);
            come_back(cluster, node, over, false).await
        }
    };
    if let Err(why) = done {
        cluster.trace().event(format_args!("{kind:?} {node} does not come about: {why}"));
    }
}

/// Sends a change to the current leader of each group, repeatedly. Group 0 comes last, like in `tercet member`.
///
/// # Errors
/// Why the last attempt before `over` has failed.
pub(super) async fn change(
    cluster: &Cluster,
    change: MemberChange,
    over: Instant,
    force: bool,
) -> Result<(), Unmet> {
    for group in cluster.common.groups().rev() {
        while let Err(why) = attempt(cluster, group, change, force).await {
            if Instant::now() >= over {
                return Err(why);
            }
            sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Sends a change to a group's current leader, once.
async fn attempt(cluster: &Cluster, group: u32, change: MemberChange, force: bool) -> Result<(), Unmet> {
    let Some(target) = cluster.leading(group) else { return Err("nobody leads".into()) };
    let asked = target.scope.spawn(async move { target.group.change_member(change, force).await });
    let why = match timeout(ATTEMPT, asked).await {
        Ok(Ok(Ok(members))) => {
            cluster.trace().event(format_args!("{change:?} in group {group}: {members:?}"));
            cluster.common.witness.members(group, &members.voters);
            return Ok(());
        }
        Ok(Ok(Err(refusal))) => refusal.to_string(),
        Ok(Err(_)) => "the leader was killed".into(),
        Err(_) => "no answer".into(),
    };
    cluster.trace().event(format_args!("{change:?} in group {group} is not made: {why}"));
    Err(why)
}

/// Loses the node's data directory, unless another node has lost data.
fn lose(cluster: &Cluster, id: u64) {
    let Some(node) = cluster.node(id) else { return };
    // The leaders know the voters. With only two voters, neither may be lost.
    let known: Option<Vec<Members>> = cluster.common.groups().map(|group| cluster.members(group)).collect();
    let Some(known) = known else { return };
    let mut votes_in =
        known.iter().map(|members| &members.voters).filter(|voters| voters.contains(&id)).peekable();
    let is_voter = votes_in.peek().is_some();
    if votes_in.any(|voters| voters.len() < 3) {
        return;
    }
    if cluster.may_ail(id) && cluster.losing(id, is_voter) {
        node.kill(PowerLoss::LosesAll);
        cluster.trace().event(format_args!("{} has lost its data directory", node.name));
    }
}

/// Brings a node back whose data directory is lost.
async fn come_back(cluster: &Arc<Cluster>, id: u64, over: Instant, force: bool) -> Result<(), Unmet> {
    let Some(node) = cluster.node(id) else { return Ok(()) };
    let Some(voted) = cluster.is_lost(id) else { return Err("another node is lost".into()) };
    change(cluster, MemberChange::Remove(id), over, force).await?;
    if cluster.is_lost(id).is_none() {
        // The fault's own attempt coincided with the final restoration, and the other one was first.
        return Ok(());
    }
    cluster.common.witness.wiped(id);
    node.wipe();
    cluster.found(id);
    cluster.start_node(id).await;
    if voted {
        promote(cluster, id, over, force).await?;
    } else {
        change(cluster, MemberChange::Add(id), over, force).await?;
    }
    Ok(())
}

/// Makes a node a voter in each group, and a member first if it is none.
async fn promote(cluster: &Cluster, id: u64, over: Instant, force: bool) -> Result<(), Unmet> {
    for group in cluster.common.groups().rev() {
        while let Err(why) = attempt(cluster, group, MemberChange::Promote(id), force).await {
            if Instant::now() >= over {
                return Err(why);
            }
            // The node is no member yet, it lags, or a change is in progress.
            drop(attempt(cluster, group, MemberChange::Add(id), false).await);
            sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Restores the first voters, and removes all others.
///
/// # Errors
/// This does not succeed in time, with everything healed.
pub(super) async fn mend(cluster: &Arc<Cluster>, voters: &[u64]) -> Result<(), Unmet> {
    // A fault's last request may still be in progress.
    let _changing = cluster.changing.write().await;
    let over = Instant::now() + MEND;
    let unmet =
        |why: Unmet| format!("liveness: in {MEND:?} after healing the first members are not back: {why}");
    if let Some(lost) = cluster.lost() {
        come_back(cluster, lost, over, true).await.map_err(unmet)?;
    }
    for &id in voters {
        // Forced, because three voters in three zones cannot become five one by one without an intermediate set of four, two of
        // which share a zone.
        promote(cluster, id, over, true).await.map_err(unmet)?;
    }
    for id in cluster.ids().filter(|id| !voters.contains(id)) {
        for group in cluster.common.groups().rev() {
            while let Err(why) = attempt(cluster, group, MemberChange::Remove(id), false).await {
                if Instant::now() >= over {
                    return Err(unmet(why));
                }
                // The node may lead.
                if cluster.leader(group) == Some(id) {
                    cluster.transfer_leader(group, voters[0]).await;
                }
                sleep(PAUSE).await;
            }
        }
    }
    Ok(())
}
