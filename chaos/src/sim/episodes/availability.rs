//! Episodes in which payments have to go on within a bound.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tercet_health::Safety;
use tercet_ledger::placement::Class;
use tercet_proto::topology::GeoRegime;
use tercet_proto::v1;
use tercet_proto::views::NodeView;
use tokio::time::{Instant, sleep, timeout};

use super::{AMPLE, kill, leader, slow_down, voters_but, zone};
use crate::sim::cluster::{Cluster, Unmet};
use crate::sim::prober::Prober;
use crate::sim::progress::{can_place, demand};
use crate::sim::variation::Variation;

const FLUSHES_MS: [u64; 4] = [20, 60, 100, 500];

fn draw_flush(rng: &mut SmallRng) -> Duration {
    Duration::from_millis(*FLUSHES_MS.choose(rng).unwrap_or(&0))
}

/// Time limit of a failover in an episode, glitches of the network included. The load is light, so no time is allowed for catching up.
fn episode_limit(flush: Duration) -> Duration {
    Duration::from_secs(2) + flush * 30
}

/// Payments go on within the bound of G5, whether one disk is slow or all are.
pub(super) async fn slow_failover(prober: &Prober, rng: &mut SmallRng) -> Result<(), Unmet> {
    let cluster = &*prober.cluster;
    let (voters, flush) = (cluster.first_voters(), draw_flush(rng));
    let count = if rng.random() { voters.len() } else { rng.random_range(1..=2) };
    let slow: Vec<u64> = voters.sample(rng, count).copied().collect();
    slow_down(cluster, &slow, flush);
    // In some seeds the disks become slow unnoticed, just before the loss.
    prober.under_load(&voters, sleep(Duration::from_millis(rng.random_range(0..3_000)))).await;
    let lost = match rng.random_range(0..6) {
        0..2 => cluster.leader(0).into_iter().collect(),
        2..5 => zone(cluster, "a"),
        _ => zone(cluster, if rng.random() { "b" } else { "c" }),
    };
    kill(cluster, &lost);
    let limit = episode_limit(flush);
    let paid = timeout(limit, demand(prober, &voters_but(cluster, &lost), None)).await;
    let paid = paid.unwrap_or_else(|_| Err(format!("no payment is acknowledged in {limit:?}")));
    paid.map_err(|why| {
        format!("progress: with flushes of {flush:?} on {slow:?}, and without {lost:?}: {why}")
    })
}

/// What an observer gets from the nodes.
fn views(cluster: &Cluster) -> Vec<NodeView> {
    let topology = &cluster.common.topology;
    let view = |id: u64| {
        let node = topology.node_by_id(id)?;
        let info = v1::NodeInfo {
            id,
            name: node.name.clone(),
            zone: node.zone.clone(),
            site: topology.site_of(id)?.to_owned(),
            role: "voter".into(),
            ..Default::default()
        };
        let status = cluster.node(id)?.desk().map(|(_, replica)| {
            let groups = replica.groups.running().iter().map(|group| group.status()).collect();
            replica.with_links(v1::NodeStatus {
                node: node.name.clone(),
                node_id: id,
                groups,
                ..Default::default()
            })
        });
        Some(NodeView { info, status: status.ok_or_else(|| "connection refused".to_owned()) })
    };
    cluster.first_voters().into_iter().filter_map(view).collect()
}

/// Whenever `health` says that nodes can be spared, payments go on without them. And it says so if nothing stands in the way.
pub(super) async fn forecast(prober: &Prober, rng: &mut SmallRng) -> Result<(), Unmet> {
    let cluster = &*prober.cluster;
    let (voters, first_leader, flush) = (cluster.first_voters(), leader(cluster)?, draw_flush(rng));
    let (dead, slow) = (usize::from(rng.random_ratio(1, 4)), rng.random_range(0..=2));
    let dead: Vec<u64> = voters.sample(rng, dead).copied().collect();
    let slow: Vec<u64> = voters.sample(rng, slow).copied().collect();
    let followers = voters_but(cluster, &[first_leader]);
    let mut cuts: Vec<(Vec<u64>, Vec<u64>)> = Vec::new();
    for _ in 0..rng.random_range(0..=2) {
        let among = if rng.random_ratio(1, 4) { &voters } else { &followers };
        let pair: Vec<u64> = among.sample(rng, 2).copied().collect();
        cuts.push(if rng.random_ratio(1, 3) {
            (zone(cluster, "b"), zone(cluster, "c"))
        } else {
            (vec![pair[0]], vec![pair[1]])
        });
    }
    kill(cluster, &dead);
    slow_down(cluster, &slow, flush);
    cuts.iter().for_each(|(left, right)| cluster.part(left, right, 1));
    let up = voters_but(cluster, &dead);
    let look = async {
        sleep(Duration::from_secs(4) + flush * 20).await;
        tercet_health::confirm(|| async { views(cluster) }, |safety| safety.findings.is_empty(), AMPLE)
            .await
            .0
    };
    let safety: Safety = prober.under_load(&up, look).await;
    let losses: Vec<BTreeSet<u64>> =
        up.iter().flat_map(|a| up.iter().map(move |b| [*a, *b].into())).collect();
    let story = format!("with {dead:?} dead, flushes of {flush:?} on {slow:?}, and the links {cuts:?} cut");
    let is_spared = |lost: &&BTreeSet<u64>| safety.spares(lost) == Some(true);
    let is_needless = |lost: &&BTreeSet<u64>| {
        can_place(cluster, Class::Geo, &up.iter().copied().filter(|id| !lost.contains(id)).collect())
    };
    if let Some(lost) = losses.iter().filter(is_needless).find(|lost| !is_spared(lost))
        && cuts.is_empty()
        && slow.is_empty()
    {
        return Err(format!(
            "forecast: {story}, health does not say that {lost:?} can be spared: {safety:?}"
        ));
    }
    // The boldest claims are those that need an election, by few nodes with many dead links between them.
    let spared: Vec<&BTreeSet<u64>> = losses.iter().filter(is_spared).collect();
    let boldness = |lost: &BTreeSet<u64>| {
        let remaining = |side: &[u64]| side.iter().filter(|id| up.contains(id) && !lost.contains(id)).count();
        let dead_links: usize = cuts.iter().map(|(left, right)| remaining(left) * remaining(right)).sum();
        (cluster.leader(0).is_some_and(|id| lost.contains(&id)), lost.len(), dead_links)
    };
    let boldest = spared.iter().map(|lost| boldness(lost)).max();
    let spared: Vec<_> = spared.into_iter().filter(|lost| Some(boldness(lost)) == boldest).collect();
    if let Some(lost) = spared.choose(rng) {
        let lost: Vec<u64> = lost.iter().copied().collect();
        kill(cluster, &lost);
        let paid = prober
            .pay_everywhere(&voters_but(cluster, &[dead, lost.clone()].concat()), episode_limit(flush) * 2)
            .await;
        paid.map_err(|why| format!("forecast: {story}, health says that {lost:?} can be spared, but {why}"))?;
    }
    cuts.iter().for_each(|(left, right)| cluster.part(left, right, -1));
    Ok(())
}

/// A batch of class `city` does not wait behind batches of class `geo` that wait for the remote site.
pub(super) async fn thin_line(prober: &Prober, rng: &mut SmallRng) -> Result<(), Unmet> {
    const THIN_BYTES_PER_S: u64 = 64_000;
    /// Shorter than the time after which a turn stops counting.
    const CITY_WITHIN: Duration = Duration::from_millis(1_200);
    let cluster = &*prober.cluster;
    let (net, leader) = (&cluster.common.net, leader(cluster)?);
    let asked = if rng.random() { leader } else { zone(cluster, "b")[0] };
    net.limit_remote(Some(THIN_BYTES_PER_S));
    let geo = (0..8).map(|_| {
        let request = prober.payments(0, 5, 60_000);
        prober.send(asked, v1::AppendRequest { durability_class: v1::DurabilityClass::Geo.into(), ..request })
    });
    let city = async {
        sleep(Duration::from_millis(400)).await;
        let began = Instant::now();
        let answer = prober.send(asked, prober.payments(0, 4, 9_000)).await;
        net.limit_remote(Variation::of(cluster.common.seed).remote_bytes_per_s);
        (answer, began.elapsed())
    };
    match tokio::join!(biased; join_all(geo), city).1 {
        (Ok(_), took) if took <= CITY_WITHIN => Ok(()),
        (answer, took) => Err(format!(
            "progress: behind batches of class geo, one of class city has taken {took:?}: {:?}",
            answer.map(|receipt| receipt.seq)
        )),
    }
}

/// The leader is cut off together with the remote site, which goes on hearing from it, while a new leader degrades the regime. The
/// invariants check that the site's proof does not rule that out.
pub(super) async fn leader_with_remote(prober: &Prober, rng: &mut SmallRng) -> Result<(), Unmet> {
    let cluster = &*prober.cluster;
    let apart = [vec![leader(cluster)?], zone(cluster, "c")].concat();
    let others = voters_but(cluster, &apart);
    let is_adaptive = cluster.common.topology.durability.geo_regime == GeoRegime::Adaptive;
    if !is_adaptive || (apart.len(), others.len()) != (2, 3) {
        return Ok(());
    }
    cluster.part(&apart, &others, 1);
    prober
        .pay((0, v1::DurabilityClass::City), &others, AMPLE)
        .await
        .map_err(|why| format!("progress: {why}"))?;
    sleep(Duration::from_millis(rng.random_range(0..1_000))).await;
    let request =
        v1::AppendRequest { durability_class: v1::DurabilityClass::Geo.into(), ..prober.payments(0, 1, 0) };
    drop(prober.send(others[0], request).await);
    cluster.part(&apart, &others, -1);
    Ok(())
}
