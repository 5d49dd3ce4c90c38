//! Demands progress while faults last, whenever the placement rule says that it is possible.
//!
//! Payments have to go on if some of the present voters run, reach each other, and are a majority in two zones. Slow disks are no excuse.
//! They only lengthen the time that a failover may take.
//!
//! Invariant: what is possible follows from the faults and from the voters in the logs, never from what the nodes think of each other.

use std::collections::BTreeSet;
use std::time::Duration;

use tercet_ledger::placement::{Class, Voter, is_reachable};
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, Unmet};
use super::net::CLIENTS;
use super::prober::{Prober, failover_bound};

const LOOK: Duration = Duration::from_millis(100);
/// The prober pays only when the clients have had no receipt for this long, so that quiet times stay quiet.
const QUIET: Duration = Duration::from_secs(1);
/// Streams that were cut are given up, and nodes that were down catch up, within this time.
const RECOVERY: Duration = Duration::from_secs(6);

/// A group's voters by the newest membership that any node knows: one set, or the old and the new one.
fn present_voters(cluster: &Cluster, group: u32) -> Option<Vec<Vec<Voter>>> {
    let running = cluster.ids().filter_map(|id| cluster.node(id)?.group(group));
    Some(running.max_by_key(|group| group.belongs(0).map(|(position, _)| position))?.voting())
}

/// Whether these nodes alone can acknowledge a class in every group.
pub(super) fn can_place(cluster: &Cluster, class: Class, nodes: &BTreeSet<u64>) -> bool {
    let is_enough = |half: &Vec<Voter>| {
        let has_every_site = class == Class::City || half.iter().any(|voter| voter.zone == "c");
        has_every_site && is_reachable(class, half, |id| nodes.contains(&id))
    };
    cluster
        .common
        .groups()
        .all(|group| present_voters(cluster, group).is_some_and(|halves| halves.iter().all(is_enough)))
}

/// The largest set of sound nodes that reach each other and the clients, if that is enough for class `city`.
fn working_set(cluster: &Cluster) -> Option<Vec<u64>> {
    let net = &cluster.common.net;
    let is_sound = |id: &u64| cluster.node(*id).is_some_and(|node| node.is_sound());
    let sound: Vec<u64> = cluster.ids().filter(is_sound).collect();
    let subsets = (0..1_u32 << sound.len()).map(|chosen| {
        sound
            .iter()
            .enumerate()
            .filter(|(at, _)| chosen >> at & 1 == 1)
            .map(|(_, id)| *id)
            .collect::<BTreeSet<u64>>()
    });
    let is_connected = |nodes: &BTreeSet<u64>| {
        nodes
            .iter()
            .all(|from| nodes.iter().chain(&[CLIENTS]).all(|to| from == to || net.is_clear(*from, *to)))
    };
    let largest = subsets.filter(is_connected).max_by_key(BTreeSet::len)?;
    can_place(cluster, Class::City, &largest).then(|| largest.into_iter().collect())
}

/// Completes when progress was possible for long enough and did not happen. `calm_since` says since when no fault has begun or ended, or
/// None while one is in force under which nothing is promised. `receipts` counts the clients' receipts in each group.
pub(super) async fn watch(
    prober: &Prober,
    calm_since: impl Fn() -> Option<Instant>,
    receipts: impl Fn() -> Vec<u64>,
) -> Unmet {
    let cluster = &*prober.cluster;
    loop {
        let (since, before) = (calm_since(), receipts());
        sleep(QUIET).await;
        let is_moving = before.iter().zip(receipts()).all(|(before, now)| *before < now);
        if since.is_none() || since != calm_since() || is_moving {
            continue;
        }
        let Some(nodes) = working_set(cluster) else { continue };
        let disks = cluster.ids().filter_map(|id| Some(cluster.node(id)?.slowness()));
        let bound = RECOVERY + failover_bound(disks.max().unwrap_or_default());
        let disturbed = async {
            while since == calm_since() {
                sleep(LOOK).await;
            }
        };
        tokio::select! {
            biased;
            () = disturbed => {}
            paid = prober.pay_everywhere(&nodes, bound) => {
                if let Some(why) = paid.err().filter(|_| since == calm_since() && working_set(cluster) == Some(nodes.clone())) {
                    return format!("progress: {why}");
                }
            }
        }
    }
}
