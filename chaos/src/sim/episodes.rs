//! Short stories on a sound cluster, with the outcome that a user expects. Each seed runs one before its faults begin.
//!
//! Random faults seldom line up like this, and under them few bounds hold. The seed still decides the details: which nodes, which delays,
//! and the order of the tasks.
//!
//! Invariant: an episode leaves every node running, every link whole, and the replicas equal.

mod availability;
mod bundles;
mod reads;

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use tercet_storage::disk::PowerLoss;

use super::cluster::{Cluster, Unmet};
use super::prober::Prober;
use super::variation::Episode;

/// Far longer than a sound cluster needs for anything.
const AMPLE: Duration = Duration::from_secs(60);

impl Episode {
    /// Runs it.
    pub(super) async fn run(self, prober: &Prober) -> Result<(), Unmet> {
        let cluster = &*prober.cluster;
        let rng = &mut SmallRng::seed_from_u64(cluster.common.seed ^ 0x6570_6973);
        cluster.trace().event(format_args!("the episode {self:?} begins"));
        match self {
            Self::SlowFailover => availability::slow_failover(prober, rng).await?,
            Self::Forecast => availability::forecast(prober, rng).await?,
            Self::ThinLine => availability::thin_line(prober, rng).await?,
            Self::DeposedReader => {
                reads::deposed_reader(prober, rng).await?;
                availability::leader_with_remote(prober, rng).await?;
            }
            Self::RestartWithoutRemote => reads::restart_without_remote(prober, rng).await?,
            Self::Neighbours => bundles::neighbours(prober, rng).await?,
        }
        restore(cluster).await?;
        cluster.trace().event(format_args!("the episode is over"));
        Ok(())
    }
}

/// Starts all nodes with sound disks, and waits until they agree.
async fn restore(cluster: &Cluster) -> Result<(), Unmet> {
    cluster.heal(&cluster.ids().collect::<Vec<_>>()).await;
    for group in cluster.common.groups() {
        cluster.settled(group, &cluster.first_voters(), AMPLE).await?;
    }
    Ok(())
}

fn leader(cluster: &Cluster) -> Result<u64, Unmet> {
    cluster.leader(0).ok_or_else(|| "liveness: a sound cluster has no leader".into())
}

fn kill(cluster: &Cluster, nodes: &[u64]) {
    nodes.iter().filter_map(|id| cluster.node(*id)).for_each(|node| node.kill(PowerLoss::KeepsAll));
}

fn slow_down(cluster: &Cluster, nodes: &[u64], flush: Duration) {
    nodes.iter().filter_map(|id| cluster.node(*id)).for_each(|node| node.slow_disk(flush));
}

/// The voters except these.
fn voters_but(cluster: &Cluster, others: &[u64]) -> Vec<u64> {
    cluster.first_voters().into_iter().filter(|id| !others.contains(id)).collect()
}

/// The voters of a zone.
fn zone(cluster: &Cluster, name: &str) -> Vec<u64> {
    let is_there = |id: &u64| cluster.common.topology.node_by_id(*id).is_some_and(|node| node.zone == name);
    cluster.first_voters().into_iter().filter(is_there).collect()
}
