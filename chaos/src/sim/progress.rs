//! Demands progress while faults last, whenever the placement rule says that it is possible.
//!
//! Payments have to go on if some of the present voters run, reach each other, and are a majority in two zones. Slow disks are no excuse.
//! They only lengthen the time that a failover may take, which is the bound of guarantee G5 (docs/develop/guarantees.md).
//!
//! Invariant: what is possible follows from the faults and from the voters in the logs, never from what the nodes think of each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_ledger::placement::{Class, Voter, is_reachable};
use tokio::time::{Instant, sleep, sleep_until};

use super::cluster::{Cluster, Unmet};
use super::faults::InForce;
use super::net::CLIENTS;
use super::prober::Prober;

const LOOK: Duration = Duration::from_millis(50);
/// Between two faults the prober pays only when the clients have had no receipt for this long, so that quiet times stay quiet.
const QUIET: Duration = Duration::from_secs(1);
/// The fixed part of G5's bound, and its number of flushes.
const FAILOVER: Duration = Duration::from_secs(1);
const FAILOVER_FLUSHES: u32 = 30;
/// Cost of a split vote. A voter waits five of its measured flushes before the next election, and those include the queue of four batches.
const SPLIT_VOTE_FLUSHES: u32 = 25;
/// A voter that catches up is allowed one flush and one round trip for this many records, and again for this many bytes.
const RECORDS_PER_ROUND: u64 = 16;
const BYTES_PER_ROUND: u64 = 32 << 10;
/// Delay of G5's clock after a node or link has come back, or while one half works. It is the longest wait for a silent stream.
const RECONNECT: Duration = Duration::from_secs(8);
/// Mean duration of a flush on a simulated disk without a fault. A slow disk adds its slowness to the mean.
const USUAL_FLUSH: Duration = Duration::from_millis(2);
/// The network's random glitches continue for this long into an outage.
const GLITCHY: Duration = Duration::from_secs(1);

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

/// What a node's log lacks, in all groups together.
#[derive(Debug, Default, Clone, Copy)]
struct Backlog {
    records: u64,
    bytes: u64,
}

/// Compares the durable part of a node's log with the newest log among `nodes`.
fn backlog(cluster: &Cluster, id: u64, nodes: &[u64]) -> Backlog {
    let log_of = |id: &u64| Some(cluster.node(*id)?.desk()?.1.log().clone());
    let mut backlog = Backlog::default();
    for group in cluster.common.groups() {
        let ends = nodes.iter().filter_map(log_of).filter_map(|log| Some((log.state(group).last?, log)));
        let Some((end, newest)) = ends.max_by_key(|(end, _)| (end.term, end.index)) else { continue };
        let Some(own) = log_of(&id) else { continue };
        let durable = own.state(group).durable_last.map_or(0, |last| last.index.min(end.index));
        let shared =
            (0..=durable).rfind(|index| own.point(group, *index) == newest.point(group, *index)).unwrap_or(0);
        backlog.records += end.index - shared;
        backlog.bytes += newest.payload_bytes(group, shared + 1..end.index + 1);
    }
    backlog
}

fn mean_flush(cluster: &Cluster, id: u64) -> Duration {
    USUAL_FLUSH + cluster.node(id).map_or(Duration::ZERO, |node| node.slowness())
}

/// Each group's highest term among `nodes`.
fn terms(cluster: &Cluster, nodes: &[u64]) -> Vec<u64> {
    let highest =
        |group: u32| nodes.iter().filter_map(|id| Some(cluster.node(*id)?.group(group)?.term())).max();
    cluster.common.groups().map(|group| highest(group).unwrap_or(0)).collect()
}

/// The bound of G5 for one voter that is needed.
fn voter_bound(flush: Duration, round_trip: Duration, backlog: Backlog) -> Duration {
    let rounds = backlog.records / RECORDS_PER_ROUND + backlog.bytes / BYTES_PER_ROUND;
    FAILOVER + flush * FAILOVER_FLUSHES + (flush + round_trip) * u32::try_from(rounds).unwrap_or(u32::MAX)
}

/// The bound of each voter that is not lost to `nodes`.
fn voter_bounds(cluster: &Cluster, nodes: &[u64]) -> BTreeMap<u64, Duration> {
    let round_trip = Duration::from_secs_f64(cluster.common.topology.largest_rtt_ms() / 1e3);
    let bound = |id: u64| (id, voter_bound(mean_flush(cluster, id), round_trip, backlog(cluster, id, nodes)));
    let voters =
        cluster.common.groups().filter_map(|group| present_voters(cluster, group)).flatten().flatten();
    let ids: BTreeSet<u64> = voters.map(|voter| voter.node_id).collect();
    ids.into_iter().filter(|id| !is_lost(cluster, *id, nodes)).map(bound).collect()
}

/// Whether a node is down, paused, or cut off from all of `nodes` in both directions.
fn is_lost(cluster: &Cluster, id: u64, nodes: &[u64]) -> bool {
    let net = &cluster.common.net;
    !cluster.node(id).is_some_and(|node| node.is_up() && !node.is_paused())
        || nodes.iter().all(|other| net.is_cut(id, *other) && net.is_cut(*other, id))
}

/// Whether a node is missing from `nodes`, and they cannot all see its connections close. Only then do they wait for a lease to end.
fn is_lost_silently(cluster: &Cluster, id: u64, nodes: &[u64]) -> bool {
    let is_up = cluster.node(id).is_some_and(|node| node.is_up());
    !nodes.contains(&id) && (is_up || nodes.iter().any(|other| !cluster.common.net.is_clear(id, *other)))
}

/// Each group's leader. None if an election is due: a leader is not among `nodes`, or another of them is preferred.
fn settled_leaders(cluster: &Cluster, nodes: &[u64]) -> Option<Vec<u64>> {
    let topology = &cluster.common.topology;
    let of_group = |group| {
        let rank = |id: &u64| topology.node_by_id(*id).map(|node| topology.leader_rank(group, &node.zone));
        let leader = cluster.leader(group).filter(|leader| nodes.contains(leader))?;
        nodes.iter().all(|id| rank(&leader) <= rank(id)).then_some(leader)
    };
    cluster.common.groups().map(of_group).collect()
}

/// The bound without an election, in which only the leaders and the quickest majority are needed.
fn bound_under(cluster: &Cluster, leaders: &[u64], bounds: &BTreeMap<u64, Duration>) -> Option<Duration> {
    let is_enough = |limit: &Duration| {
        let quick: BTreeSet<u64> = bounds.keys().copied().filter(|id| bounds[id] <= *limit).collect();
        leaders.iter().all(|id| quick.contains(id)) && can_place(cluster, Class::City, &quick)
    };
    bounds.values().copied().filter(is_enough).min()
}

/// Demands a payment in every group from `nodes`, within the bound of G5. The time counts from now, or from `not_before`.
///
/// G5 counts from the last fault of the network, and the simulated one delays messages beyond the lease and resets streams at random.
/// So these glitches restart the clock, and stop after [`GLITCHY`], because otherwise they would excuse any outage.
pub(super) async fn demand(prober: &Prober, nodes: &[u64], not_before: Option<Instant>) -> Result<(), Unmet> {
    let cluster = &*prober.cluster;
    let began = Instant::now();
    let not_before = not_before.filter(|at| *at > began);
    let bounds = voter_bounds(cluster, nodes);
    let mut with_election = bounds.values().copied().max().unwrap_or(FAILOVER);
    if cluster.ids().any(|id| is_lost_silently(cluster, id, nodes)) {
        with_election += cluster.common.net.lease_extension();
    }
    let leaders = settled_leaders(cluster, nodes).filter(|_| not_before.is_none());
    let without_election = leaders.and_then(|leaders| bound_under(cluster, &leaders, &bounds));
    let slowest_flush = bounds.keys().map(|id| mean_flush(cluster, *id)).max().unwrap_or_default();
    let first_terms = terms(cluster, nodes);
    let bound = || {
        let elections = terms(cluster, nodes)
            .into_iter()
            .zip(&first_terms)
            .map(|(now, first)| now.saturating_sub(*first));
        match elections.max().unwrap_or(0) {
            0 => without_election.unwrap_or(with_election),
            1 => with_election,
            _ => with_election + slowest_flush * SPLIT_VOTE_FLUSHES,
        }
    };
    let start = || not_before.max(cluster.common.net.last_glitch(nodes)).map_or(began, |at| at.max(began));
    let overdue = async {
        sleep(GLITCHY).await;
        let _steady = cluster.common.net.steady();
        while start().elapsed() < bound() {
            sleep_until(start() + bound()).await;
        }
    };
    tokio::select! {
        biased;
        paid = prober.pay_everywhere(nodes, RECONNECT + with_election * 3) => {
            cluster.trace().event(format_args!("payments go on after {:?}; G5 allows {:?}", began.elapsed(), bound()));
            paid
        }
        () = overdue => Err(format!(
            "for {:?} the nodes {nodes:?} acknowledge no payment; G5 allows {:?} after the last fault", began.elapsed(), bound()
        )),
    }
}

/// Completes when progress was possible for long enough and did not happen. `receipts` counts the clients' receipts in each group.
pub(super) async fn watch(prober: &Prober, faults: &InForce, receipts: impl Fn() -> Vec<u64>) -> Unmet {
    let cluster = &*prober.cluster;
    let situation = || (faults.calm_since(), working_set(cluster).unwrap_or_default());
    let mut known = situation();
    let mut returned: Option<Instant> = None;
    loop {
        let changed = async {
            while situation() == known {
                sleep(LOOK).await;
            }
        };
        let (calm_since, nodes) = &known;
        let is_promised = calm_since.is_some() && !nodes.is_empty();
        tokio::select! {
            biased;
            () = changed => {}
            why = keep_demanding(prober, nodes, returned.max(faults.last_return()), &receipts), if is_promised => {
                if situation() == known {
                    return format!("progress: {why}");
                }
            }
        }
        let next = situation();
        // A repair can end long after its fault.
        if next.1.iter().any(|id| !nodes.contains(id)) {
            returned = Some(Instant::now());
        }
        known = next;
    }
}

/// Demands a payment at once, and again whenever the clients get none. `returned` is when a node or link last came back.
async fn keep_demanding(
    prober: &Prober,
    nodes: &[u64],
    returned: Option<Instant>,
    receipts: impl Fn() -> Vec<u64>,
) -> Unmet {
    let cluster = &*prober.cluster;
    let mut quiet_since = Instant::now();
    loop {
        let is_partial = cluster.ids().any(|id| !nodes.contains(&id) && !is_lost(cluster, id, nodes));
        let unsettled = returned.max(is_partial.then_some(quiet_since));
        if let Err(why) = demand(prober, nodes, unsettled.map(|at| at + RECONNECT)).await {
            return why;
        }
        quiet_since = until_quiet(&receipts).await;
    }
}

/// Waits until some group has given its clients no receipt for [`QUIET`], and returns the beginning of that time.
async fn until_quiet(receipts: impl Fn() -> Vec<u64>) -> Instant {
    loop {
        let began = Instant::now();
        let before = receipts();
        sleep(QUIET).await;
        if before.iter().zip(receipts()).any(|(before, now)| *before == now) {
            return began;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_states_the_bound_that_is_checked() {
        let manual = include_str!("../../../docs/develop/guarantees.md");
        for words in [
            format!("{} s and {FAILOVER_FLUSHES} flushes", FAILOVER.as_secs()),
            format!("every {RECORDS_PER_ROUND} records and every {} KiB", BYTES_PER_ROUND >> 10),
            format!("{SPLIT_VOTE_FLUSHES} more flushes"),
            format!("up to {} s later", RECONNECT.as_secs()),
        ] {
            assert!(manual.contains(&words), "{words}");
        }
    }
}
