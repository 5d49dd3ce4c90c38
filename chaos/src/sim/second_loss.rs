//! The end of some takeovers: the remote site is lost, too, before the city votes again. The city takes over in turn, as fenced nodes or as
//! learners, and fences the remote site when that comes back.
//!
//! Invariant: the second takeover excuses the loss of no entry that its certificate calls committed, and of no receipt of class `geo`.

use std::sync::Arc;
use std::time::Duration;

use tercet_storage::disk::PowerLoss;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Cluster, Unmet};
use super::node::mix;
use super::takeover::{self, TAKEOVER};
use crate::history::Takeover;

const PAUSE: Duration = Duration::from_millis(100);

/// Whether a run with a takeover ends like this.
pub(super) fn is_drawn(seed: u64) -> bool {
    mix(seed, 0x7477_6963, 0).is_multiple_of(3)
}

/// The first voters outside the remote site.
pub(super) fn city(cluster: &Cluster) -> Vec<u64> {
    let (remote, _) = takeover::sites(cluster);
    cluster.first_voters().into_iter().filter(|id| !remote.contains(id)).collect()
}

/// Loses the remote site and lets the city take over. Returns what both takeovers together have carried on of each journal.
///
/// # Errors
/// The takeover fails, or the remote site is not fenced.
pub(super) async fn take_back(cluster: &Arc<Cluster>, first: &[Takeover]) -> Result<Vec<Takeover>, Unmet> {
    let (city, (remote, _)) = (city(cluster), takeover::sites(cluster));
    copied(cluster, &city).await?;
    let lost = cluster.node(remote[0]).and_then(|node| node.desk());
    let lost = lost.ok_or("second loss: the remote site is down")?.1.epochs.state().epoch.number;
    cluster.trace().event(format_args!("the remote site is lost in epoch {lost}"));
    // A spare that holds a log would go on with the city.
    let gone: Vec<u64> = cluster.ids().filter(|id| !city.contains(id)).collect();
    gone.iter().filter_map(|id| cluster.node(*id)).for_each(|node| node.kill(PowerLoss::LosesAll));
    cluster.clients_ask(&city);
    let asked = city[usize::try_from(cluster.common.seed % city.len() as u64).unwrap_or(0)];
    let done = timeout(TAKEOVER, takeover::operate(cluster, asked, lost, None)).await;
    done.map_err(|_| format!("second loss: in {TAKEOVER:?} the city does not go on"))?;
    let second = takeover::carried_on(cluster, &[asked]).await?;
    cluster.heal(&remote).await;
    takeover::fenced(cluster, &remote, &city).await?;
    let both = |(first, second): (&Takeover, Takeover)| Takeover { seq: first.seq.min(second.seq), ..second };
    Ok(first.iter().zip(second).map(both).collect())
}

/// Waits until these nodes hold what was committed when they began to copy.
async fn copied(cluster: &Cluster, nodes: &[u64]) -> Result<(), Unmet> {
    let over = Instant::now() + TAKEOVER;
    let is_copied = |id: &u64| {
        let Some((_, replica)) = cluster.node(*id).and_then(|node| node.desk()) else { return false };
        let reaches = |group| {
            replica
                .log()
                .state(group)
                .durable_last
                .is_some_and(|last| last.index >= replica.epochs.keeper.floor(group))
        };
        cluster.common.groups().all(reaches)
    };
    while !nodes.iter().all(is_copied) {
        if Instant::now() > over {
            return Err(format!("second loss: in {TAKEOVER:?} the city has not copied the log"));
        }
        sleep(PAUSE).await;
    }
    Ok(())
}
