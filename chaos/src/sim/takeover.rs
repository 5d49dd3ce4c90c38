//! The end of some runs: the city is lost, the remote site goes on without it, and the city comes back (`tercet_replica::succession`).
//!
//! ```text
//! lost --clients and operators turn to the remote site--> epoch 2 --writes succeed--> the city is back --> fenced, also after a restart
//! ```
//!
//! In half of these runs the two epochs refuse each other's greetings by then, and the city must be fenced all the same.
//!
//! Invariants: the result is the same, whichever step the operators' nodes are killed in; undegraded entries of class `geo` survive
//! (the checker verifies that, using the takeover in the history).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tercet_datadir::epoch::{Epoch, Standing};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_replica::replica::Replica;
use tercet_replica::succession::{takeover, unfenced};
use tercet_storage::disk::PowerLoss;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Cluster, Unmet};
use super::fault::NODES;
use super::geo::{City, TakeoverPlan};
use super::node::mix;
use crate::history::{Takeover, committed_of};

/// How long operators keep trying.
pub(super) const TAKEOVER: Duration = Duration::from_secs(60);
/// How soon after it can be reached the city must be fenced.
const FENCED: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);
/// The nodes of zones `a` and `b`.
const FIRST_ZONE: [u64; 2] = [1, 2];
const SECOND_ZONE: [u64; 2] = [3, 4];
/// One new journal for each group.
const UNMAPPED: [&str; 2] = ["new", "new1"];

/// The nodes of the remote site that vote, and all others.
pub(super) fn sites(cluster: &Cluster) -> (Vec<u64>, Vec<u64>) {
    let is_remote = |id: &u64| NODES.iter().zip(1..).any(|((_, zone), node)| node == *id && *zone == "c");
    let voters = cluster.first_voters();
    let remote: Vec<u64> = voters.into_iter().filter(is_remote).collect();
    let others = cluster.ids().filter(|id| !remote.contains(id)).collect();
    (remote, others)
}

/// Cuts the links over which the remote site falls behind before the city is lost, or (`by` -1) takes that back. They stay cut
/// until the city is back, because a lost city sends nothing again.
fn fall_behind(cluster: &Cluster, plan: &TakeoverPlan, by: i32) {
    let (remote, others) = sites(cluster);
    if plan.lag_ms > 0 {
        cluster.part(&others, &remote[remote.len() - 1..], by);
    }
    if plan.unmapped {
        cluster.part(&FIRST_ZONE, &remote, by);
    }
}

/// Loses the city and makes the remote site take over; returns what it has carried on of each journal. `on_behind` is called when the
/// remote site begins to fall behind.
///
/// # Errors
/// The takeover fails.
pub(super) async fn take_over(
    cluster: &Arc<Cluster>,
    plan: &TakeoverPlan,
    on_behind: impl FnOnce(),
) -> Result<Vec<Takeover>, Unmet> {
    let (remote, others) = sites(cluster);
    if plan.unmapped {
        for (group, zone) in cluster.common.groups().zip([FIRST_ZONE, SECOND_ZONE]) {
            cluster.transfer_leader(group, zone[0]).await;
        }
    }
    fall_behind(cluster, plan, 1);
    on_behind();
    if plan.unmapped {
        for journal in UNMAPPED {
            cluster.make_journal(journal, v1::DurabilityClass::City).await?;
        }
    }
    sleep(Duration::from_millis(plan.lag_ms + plan.after_ms)).await;
    cluster.trace().event(format_args!("the city is lost: {:?}", plan.city));
    match plan.city {
        City::Dead => {
            others.iter().filter_map(|id| cluster.node(*id)).for_each(|node| node.kill(PowerLoss::LosesAll));
        }
        City::CutOff => cluster.part(&others, &remote, 1),
        City::InReach => {}
    }
    cluster.clients_ask(&remote);
    let asked = if plan.race { remote.as_slice() } else { &remote[..1] };
    let operators = join_all(asked.iter().map(|id| operate(cluster, *id, Epoch::FIRST.number, None)));
    let kills = join_all(plan.kills.iter().map(|step| kill_after(cluster, *step)));
    let asked = async {
        tokio::select! {
            biased;
            _ = operators => {}
            // Some kills wait for a step that never comes.
            () = async { drop(kills.await); std::future::pending().await } => {}
        }
    };
    let done = timeout(TAKEOVER, asked).await;
    done.map_err(|_| format!("takeover: in {TAKEOVER:?} the remote site does not go on"))?;
    // The last kill may have hit one of them.
    cluster.heal(&remote).await;
    carried_on(cluster, &remote).await
}

/// Kills a node at the remote site this many milliseconds after it has made this change of EPOCH, counted over all of them.
async fn kill_after(cluster: &Arc<Cluster>, (change, pause_ms): (u64, u64)) {
    let id = cluster.common.witness.change_of_epoch(change).await;
    sleep(Duration::from_millis(pause_ms)).await;
    let Some(node) = cluster.node(id) else { return };
    node.kill(PowerLoss::Tears);
    sleep(PAUSE).await;
    cluster.start_node(id).await;
}

/// An operator repeats the request to a node until the node is in an epoch after `lost`. One with a `name` confirms the premises.
pub(super) async fn operate(cluster: &Arc<Cluster>, id: u64, lost: u64, name: Option<&'static str>) {
    loop {
        if let Some((scope, replica)) = cluster.node(id).and_then(|node| node.desk()) {
            // The error for a killed node contains a number of the process, so it is replaced by a fixed text.
            let said =
                scope.spawn(async move { ask(&replica, lost, name).await }).await.map_err(|_| "killed");
            cluster.trace().event(format_args!("{id} is to take over: {said:?}"));
            if matches!(said, Ok(Ok(_))) {
                return;
            }
        }
        sleep(PAUSE).await;
    }
}

async fn ask(node: &Replica, lost: u64, name: Option<&str>) -> Result<u64, Refusal> {
    let resume = node.epochs.state().epoch.number > lost;
    let plan_hash = if resume {
        bytes::Bytes::new()
    } else {
        takeover::plan(node, &v1::PlanTakeoverRequest::default()).await?.plan_hash
    };
    let confirmers = Vec::from_iter(name.map(str::to_owned));
    let request =
        v1::TakeoverRequest { plan_hash, resume, city_answers: true, confirmers, ..Default::default() };
    Ok(takeover::take_over(node, &request).await?.epoch)
}

/// The entries of each journal that the last takeover has carried on, according to its certificate.
pub(super) async fn carried_on(cluster: &Cluster, survivors: &[u64]) -> Result<Vec<Takeover>, Unmet> {
    let begun = Instant::now();
    loop {
        let certified = cluster.node(survivors[0]).and_then(|node| node.desk());
        let certified = certified.map(|(_, replica)| takeover::certificate(&replica, 0));
        if let Some(Ok(certificate)) = &certified {
            // After that entry the city may have other entries at the same positions.
            let seq_of = |name: &str| committed_of(certificate, name).unwrap_or(0);
            let at = cluster.common.witness.took_over().ok_or("takeover: nobody has taken over")?;
            let t = at.duration_since(cluster.common.begun) + Duration::from_micros(1);
            let t = u64::try_from(t.as_nanos()).unwrap_or(u64::MAX);
            return Ok(cluster.journals().iter().map(|name| Takeover { t, seq: seq_of(name) }).collect());
        }
        if begun.elapsed() > TAKEOVER {
            return Err(format!("takeover: there is no certificate: {certified:?}"));
        }
        sleep(PAUSE).await;
    }
}

/// Brings the city back; every node of it has to find out that the ledger goes on without it.
///
/// # Errors
/// A node does not.
pub(super) async fn come_back(cluster: &Arc<Cluster>, plan: &TakeoverPlan) -> Result<(), Unmet> {
    let (remote, others) = sites(cluster);
    let distrust = mix(cluster.common.seed, 0x7472_7573, 0).is_multiple_of(2);
    cluster.trace().event(format_args!("the city is back, distrusted: {distrust}"));
    if plan.city != City::InReach {
        let alarm = alarm(cluster, &remote);
        let mut city = cluster.first_voters().into_iter().filter(|id| others.contains(id));
        if let Some(id) = city.find(|id| !alarm.contains(id)) {
            return Err(format!("fencing: nobody has reached node {id}, and no alarm names it"));
        }
    }
    cluster.common.net.set_distrust(distrust);
    fall_behind(cluster, plan, -1);
    if plan.city == City::CutOff {
        cluster.part(&others, &remote, -1);
    }
    cluster.heal(&others).await;
    let (voters, spares): (Vec<u64>, Vec<u64>) =
        others.iter().partition(|id| cluster.first_voters().contains(id));
    fenced(cluster, &voters, &remote).await?;
    cluster.common.net.set_distrust(false);
    fenced(cluster, &spares, &remote).await?;
    let Some(first) = others.first().and_then(|id| cluster.node(*id)) else { return Ok(()) };
    first.kill(PowerLoss::KeepsAll);
    cluster.start_node(first.id).await;
    let standing = first.desk().map(|(_, replica)| replica.epochs.state().standing);
    if standing == Some(Standing::Fenced) {
        return Ok(());
    }
    Err(format!("fencing: {} was fenced, and is started again as {standing:?}", first.name))
}

/// The nodes that any of these survivors does not know to be fenced.
fn alarm(cluster: &Cluster, survivors: &[u64]) -> BTreeSet<u64> {
    let running = survivors.iter().filter_map(|id| cluster.node(*id)?.desk());
    running.flat_map(|(_, replica)| unfenced::nodes(&replica)).collect()
}

/// Waits until these nodes are fenced, and the survivors know it.
pub(super) async fn fenced(cluster: &Cluster, nodes: &[u64], survivors: &[u64]) -> Result<(), Unmet> {
    let begun = Instant::now();
    let voters = cluster.first_voters();
    let goes_on = |id: &u64| {
        let Some((_, replica)) = cluster.node(*id).and_then(|node| node.desk()) else { return true };
        let state = replica.epochs.state();
        // A node that has never held any entries has no history of its own, and joins.
        let has_joined = state.epoch.number > 1 && !voters.contains(id);
        let is_fenced = state.standing == Standing::Fenced && replica.groups.running().is_empty();
        !has_joined && !is_fenced
    };
    loop {
        let alarm = alarm(cluster, survivors);
        let open: Vec<&u64> = nodes.iter().filter(|id| goes_on(id) || alarm.contains(id)).collect();
        if open.is_empty() {
            return Ok(());
        }
        if begun.elapsed() > FENCED {
            return Err(format!(
                "fencing: in {FENCED:?} the nodes {open:?} are not fenced, or still raise the alarm"
            ));
        }
        sleep(PAUSE).await;
    }
}
