//! The end of some takeovers: what only the city's disks hold is found on them, and its nodes join again with empty data directories
//! and vote again together.
//!
//! ```text
//! fenced -> searched -> emptied and added -> copying the log, cut off for a while -> caught up -> voting -> entries need the zones of their class
//! ```
//!
//! Invariant: nodes that are still copying the log never elect a leader, although the members at its beginning would allow that.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tercet_datadir::salvage::{Found, History, OldLog, SalvageError, histories};
use tercet_replica::raft::group::MemberChange;
use tercet_replica::topology_truth::places;
use tercet_storage::disk::PowerLoss;
use tercet_storage::index::Index;
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, Unmet};
use super::geo::RejoinPlan;
use super::net::Net;
use super::{members, takeover};

/// How long an operator keeps trying.
const REJOINED: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);
/// How often the copies are looked at.
const LOOK: Duration = Duration::from_millis(5);

/// Lets the nodes of the city join again as learners, and with `votes` lets them vote. Returns what only their old disks hold.
///
/// # Errors
/// The disks cannot be read, or the nodes do not vote in time.
pub(super) async fn rejoin(
    cluster: &Arc<Cluster>,
    plan: &RejoinPlan,
    votes: bool,
) -> Result<Vec<Found>, Unmet> {
    let (remote, others) = takeover::sites(cluster);
    let city: BTreeSet<u64> = cluster.first_voters().into_iter().filter(|id| !remote.contains(id)).collect();
    let nodes: Vec<u64> = city.iter().copied().collect();
    cluster.trace().event(format_args!("{nodes:?} join again"));
    let over = Instant::now() + REJOINED;
    let unmet = |why: Unmet| format!("rejoin: in {REJOINED:?} the city does not vote again: {why}");
    let slow = |undo| {
        let by = Duration::from_millis(plan.delay_ms);
        Net::between(&nodes, &remote, |from, to| cluster.common.net.slow(from, to, by, undo));
    };
    slow(false);
    nodes.iter().filter_map(|id| cluster.node(*id)).for_each(|node| node.kill(PowerLoss::LosesAll));
    let found = salvage(cluster, remote[0], &others)?;
    for &id in &nodes {
        let Some(node) = cluster.node(id) else { continue };
        cluster.common.witness.rejoins(id);
        node.wipe();
        members::change(cluster, MemberChange::Add(id), over, false).await.map_err(unmet)?;
    }
    // All at once, so that they have copied about the same when they are cut off.
    for &id in &nodes {
        cluster.start_node(id).await;
    }
    let copies = |id: &u64| {
        let node = cluster.node(*id);
        let has_entries = |group| node.and_then(|node| node.durable_last(group)).is_some();
        cluster.common.groups().any(has_entries)
            || node.is_some_and(|node| !node.files("incoming/").is_empty())
    };
    while !nodes.iter().any(copies) {
        if Instant::now() > over {
            return Err(unmet("nothing is copied".into()));
        }
        sleep(LOOK).await;
    }
    sleep(Duration::from_millis(plan.cut_after_ms)).await;
    cluster.part(&nodes, &remote, 1);
    sleep(Duration::from_millis(plan.cut_ms)).await;
    cluster.part(&nodes, &remote, -1);
    slow(true);
    cluster.clients_ask(&cluster.first_voters());
    if votes {
        vote(cluster, &city, over).await.map_err(unmet)?;
    }
    Ok(found)
}

/// Searches the disks of those nodes that do not run, as `tercet salvage` does.
fn salvage(cluster: &Cluster, survivor: u64, nodes: &[u64]) -> Result<Vec<Found>, Unmet> {
    let state =
        cluster.node(survivor).and_then(|node| node.desk()).map(|(_, replica)| replica.epochs.state());
    let record = state.and_then(|state| state.record).ok_or("salvage: the takeover has no record")?;
    let disks: Vec<OldLog> = nodes.iter().filter_map(|id| cluster.node(*id)?.old_log()).collect();
    let failed = |error: SalvageError| format!("salvage: {error}");
    let (places, scratch) = (places(&cluster.common.topology), Arc::new(Index::in_memory()));
    let histories = histories(&record, &disks, &places, &scratch).map_err(failed)?;
    let found: Result<Vec<Found>, SalvageError> = histories.iter().flat_map(History::entries).collect();
    let found = found.map_err(failed)?;
    cluster.trace().event(format_args!("{} disks hold {} entries of their own", disks.len(), found.len()));
    Ok(found)
}

/// Lets the nodes vote, and waits until no group is alone any more.
pub(super) async fn vote(cluster: &Arc<Cluster>, city: &BTreeSet<u64>, over: Instant) -> Result<(), Unmet> {
    for group in cluster.common.groups().rev() {
        while let Err(why) = promote(cluster, group, city).await {
            if Instant::now() > over {
                return Err(why);
            }
            sleep(PAUSE).await;
        }
    }
    for group in cluster.common.groups() {
        while cluster.leading(group).is_none_or(|target| target.group.state().ledger().is_alone()) {
            if Instant::now() > over {
                return Err(format!("group {group} is still alone"));
            }
            sleep(PAUSE).await;
        }
    }
    cluster.common.witness.needs_all_zones();
    Ok(())
}

async fn promote(cluster: &Cluster, group: u32, city: &BTreeSet<u64>) -> Result<(), Unmet> {
    let Some(target) = cluster.leading(group) else { return Err("nobody leads".into()) };
    let city = city.clone();
    let asked = target.scope.spawn(async move { target.group.promote_together(&city, false).await });
    let members = asked.await.map_err(|_| "the leader was killed")?.map_err(|refusal| refusal.to_string())?;
    cluster.trace().event(format_args!("group {group} has {members:?}"));
    cluster.common.witness.members(group, &members.voters);
    Ok(())
}
