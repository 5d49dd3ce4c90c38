//! Episodes in which a linearizable read must show what was acknowledged before it, or be refused.

use std::time::Duration;

use futures::future::join_all;
use rand::RngExt;
use rand::rngs::SmallRng;
use tercet_proto::reason::Reason;
use tercet_proto::v1::{self, DurabilityClass};
use tokio::time::{sleep, timeout};

use super::{AMPLE, kill, leader, restore, slow_down, voters_but, zone};
use crate::sim::cluster::Unmet;
use crate::sim::prober::Prober;

const MS: Duration = Duration::from_millis(1);

/// Reads the journal's head at `node` several times, `pause` apart. Each answer has to include entry `seq`.
async fn read_after(prober: &Prober, node: u64, seq: u64, pause: Duration) -> Result<(), Unmet> {
    let request = v1::GetJournalRequest { name: Prober::journal(0).into(), ..Default::default() };
    let (ledger, request) = (&prober.at(node), &request);
    let read = |number: u32| async move {
        sleep(pause * number).await;
        timeout(MS * 1_000, ledger.read(request)).await.ok()?.ok()?.head.map(|head| head.seq)
    };
    match join_all((0..8).map(read)).await.into_iter().flatten().min() {
        Some(head) if head < seq => {
            Err(format!("reads: node {node} shows {head} entries after entry {seq} was acknowledged"))
        }
        _ => Ok(()),
    }
}

/// A leader is paused and replaced. It resumes with old answers waiting in its streams, and then reaches only followers that are too busy
/// to tell it of its successor.
pub(super) async fn deposed_reader(prober: &Prober, rng: &mut SmallRng) -> Result<(), Unmet> {
    let cluster = &*prober.cluster;
    let all: Vec<u64> = cluster.ids().collect();
    for _ in 0..2 {
        let old = leader(cluster)?;
        let (Some(node), others) = (cluster.node(old), voters_but(cluster, &[old])) else { return Ok(()) };
        let payments = join_all((0..8).map(|number| async move {
            sleep(MS * number).await;
            prober.send(old, prober.payments(0, 1, 0)).await
        }));
        drop(timeout(MS * rng.random_range(3..8), payments).await);
        node.pause(true);
        sleep(MS * 50).await;
        cluster.part(&[old], &all, 1);
        let paid = prober.pay((0, DurabilityClass::City), &others, AMPLE).await;
        let seq = paid.map_err(|why| format!("progress: {why}"))?.seq;
        let resume = async {
            sleep(MS * 20).await;
            node.pause(false);
        };
        tokio::join!(biased; read_after(prober, old, seq, MS), resume).0?;

        let new = leader(cluster)?;
        let mut busy = voters_but(cluster, &[old, new]);
        let next = busy.remove(0);
        slow_down(cluster, &busy, MS * 900);
        let meet_busy = async {
            sleep(MS * 100).await;
            cluster.part(&[old], &busy, -1);
            read_after(prober, old, seq, MS * 120).await
        };
        tokio::join!(biased; cluster.transfer_leader(0, next), meet_busy).1?;
        let rest: Vec<u64> = all.iter().copied().filter(|id| !busy.contains(id)).collect();
        cluster.part(&[old], &rest, -1);
        restore(cluster).await?;
    }
    Ok(())
}

/// Entries that reached every site a second before a restart stay readable as class `geo`. Of later ones the nodes may not know, and then
/// they say so.
pub(super) async fn restart_without_remote(prober: &Prober, rng: &mut SmallRng) -> Result<(), Unmet> {
    let cluster = &*prober.cluster;
    let (remote, has_rested) = (zone(cluster, "c"), rng.random_ratio(2, 3));
    let city = voters_but(cluster, &remote);
    let mut seq = 0;
    for _ in 0..3 {
        let request = prober.payments(0, 2, 0);
        let request = v1::AppendRequest { durability_class: DurabilityClass::Geo.into(), ..request };
        // An attempt without a receipt leaves an entry of which a later leader cannot know.
        let Ok(receipt) = prober.send(city[0], request).await else { return Ok(()) };
        if receipt.attestation.is_none_or(|attestation| attestation.degraded) {
            return Ok(());
        }
        seq = receipt.seq;
    }
    if has_rested {
        sleep(MS * 1_000).await;
    }
    kill(cluster, &cluster.first_voters());
    cluster.heal(&city).await;
    prober.pay_everywhere(&city, AMPLE).await.map_err(|why| format!("progress: {why}"))?;
    let request = v1::ReadRequest {
        journal: Prober::journal(0).into(),
        durability_class: DurabilityClass::Geo.into(),
        ..Default::default()
    };
    match prober.at(city[rng.random_range(0..city.len())]).count_read(&request).await {
        Ok(count) if count == seq => Ok(()),
        Err(refusal) if refusal.reason == Reason::PlacementUnreachable && !has_rested => Ok(()),
        answer => Err(format!(
            "reads: {seq} entries were acknowledged as geo, and after a restart a read gives {answer:?}"
        )),
    }
}
