//! The driver that injects a scenario's faults and undoes them.
//!
//! Invariants: every fault is written to the history before it begins and after it has been undone; every fault except a wiped disk
//! and a takeover is undone, in whatever order they overlap; a blackhole is proven to be one while it lasts; nothing survives the
//! harness, because links end with its proxies, processes with [`tercet_testbed::child`], and rules and mounts with its namespaces.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::cluster::process::ProcessCluster;
use crate::error::ClusterError;
use crate::history::{Recorder, Takeover};
use crate::members::{Member, Members};
use crate::probe::{BlackholeProof, prove};
use crate::scenario::grey::Grey;
use crate::scenario::{Step, When};
use crate::workload::JOURNAL;
use tercet_testbed::proxy::{Endpoint, LinkFault};

// Their paths in commit 0160162.
pub use crate::blow::{Blow, Party, Target, Wire};

/// How long a step with `on = "acknowledgement"` waits for an acknowledgement.
const ACKNOWLEDGEMENT_PATIENCE: Duration = Duration::from_secs(30);

/// A fault with its targets, as they were resolved when it began.
#[derive(Debug, Clone)]
struct Blowing {
    number: u64,
    blow: Blow,
    grey: Grey,
    hit: Vec<Member>,
    pairs: Vec<(Endpoint, Endpoint)>,
    what: String,
}

/// A summary of the driver's work.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Driven {
    /// Faults begun, and undone if they can be.
    pub faults: u64,
    /// Processes killed.
    pub kills: u64,
    /// The results of the harness's checks of its own blackholes.
    pub proofs: Vec<BlackholeProof>,
}

type Undoing = JoinSet<Result<Vec<BlackholeProof>, ClusterError>>;

/// Runs the steps of a scenario. `recovery_within` bounds each wait for the cluster to recover.
///
/// # Errors
/// The cluster cannot be controlled, or does not recover in time; a blackhole let something through.
pub async fn drive(
    cluster: &Arc<ProcessCluster>,
    recorder: &Recorder,
    steps: &[Step],
    recovery_within: Duration,
) -> Result<Driven, ClusterError> {
    drive_grey(cluster, recorder, steps, &vec![Grey::default(); steps.len()], recovery_within).await
}

/// Like [`drive`], with what is grey about each step.
pub(crate) async fn drive_grey(
    cluster: &Arc<ProcessCluster>,
    recorder: &Recorder,
    steps: &[Step],
    greys: &[Grey],
    recovery_within: Duration,
) -> Result<Driven, ClusterError> {
    let start = Instant::now();
    let mut driven = Driven::default();
    let mut undoing = Undoing::new();
    for (number, (step, grey)) in (1_u64..).zip(steps.iter().zip(greys)) {
        match step.when {
            When::At(at) => tokio::time::sleep_until((start + at).into()).await,
            When::AfterRecovery(pause) => {
                all_undone(&mut undoing, &mut driven).await?;
                cluster.recovered(recovery_within).await?;
                tokio::time::sleep(pause).await;
            }
        }
        let blowing = aim(cluster, number, step, *grey).await?;
        if step.on_acknowledgement {
            tokio::time::timeout(ACKNOWLEDGEMENT_PATIENCE, recorder.next_acknowledgement())
                .await
                .map_err(|_| ClusterError::Harness("no append was acknowledged to wait for".into()))?;
        }
        recorder.fault_begins(number, &blowing.what);
        begin(cluster, &blowing, &mut driven)?;
        if let (Blow::TakeOver, Some(node)) = (step.blow, blowing.hit.first()) {
            let seq = cluster.take_over(node, JOURNAL).await?;
            recorder.took_over(Takeover { t: recorder.now(), seq });
        }
        if let (Blow::Rejoin, Some(node)) = (step.blow, blowing.hit.first()) {
            cluster.rejoin(node).await?;
        }
        let lasts = step.lasts;
        tracing::info!(
            fault = number,
            "{}{}",
            blowing.what,
            lasts.map(|lasts| format!(" for {lasts:?}")).unwrap_or_default()
        );
        let (cluster, recorder) = (Arc::clone(cluster), recorder.clone());
        if let Some(lasts) = lasts {
            undoing.spawn(async move {
                let proofs = last(&cluster, &blowing, lasts).await?;
                undo(&cluster, &blowing).await?;
                tracing::info!(fault = number, "undone: {}", blowing.what);
                recorder.fault_ended(number);
                Ok(proofs)
            });
        }
    }
    all_undone(&mut undoing, &mut driven).await?;
    cluster.recovered(recovery_within).await?;
    Ok(driven)
}

async fn all_undone(undoing: &mut Undoing, driven: &mut Driven) -> Result<(), ClusterError> {
    while let Some(undone) = undoing.join_next().await {
        let proofs = undone.map_err(|error| ClusterError::Harness(format!("undoing a fault: {error}")))??;
        driven.proofs.extend(proofs);
    }
    Ok(())
}

/// Resolves the targets of a step.
async fn aim(
    cluster: &ProcessCluster,
    number: u64,
    step: &Step,
    grey: Grey,
) -> Result<Blowing, ClusterError> {
    let members = cluster.members();
    let needs_leader = match &step.target {
        Target::Leader | Target::LeaderZone => true,
        Target::Wires(wires) => wires.iter().any(Wire::needs_leader),
        Target::Node(_) | Target::Zone(_) | Target::All => false,
    };
    let leader = if needs_leader { Some(cluster.leader().await?) } else { None };
    let is_hit = |member: &&Member| match &step.target {
        Target::Node(node) => member.name == *node,
        Target::Zone(zone) => member.zone == *zone,
        Target::All => true,
        Target::Leader => leader == Some(*member),
        Target::LeaderZone => leader.is_some_and(|leader| leader.zone == member.zone),
        Target::Wires(_) => false,
    };
    let hit: Vec<Member> = members.iter().filter(is_hit).cloned().collect();
    let mut pairs = match &step.target {
        Target::Wires(wires) => wires.iter().flat_map(|wire| wire.pairs(members, leader)).collect(),
        _ => Vec::new(),
    };
    pairs.sort_unstable();
    pairs.dedup();
    let what = describe(step, grey, &hit, members, leader);
    Ok(Blowing { number, blow: step.blow, grey, hit, pairs, what })
}

/// A description for people: `blackhole a1, a2 <-> clients, b1`.
fn describe(step: &Step, grey: Grey, hit: &[Member], members: &Members, leader: Option<&Member>) -> String {
    let objects: Vec<String> = match &step.target {
        Target::Wires(wires) => wires.iter().map(|wire| wire.describe(members, leader)).collect(),
        _ => vec![hit.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")],
    };
    let verb = grey.loss.map_or(step.blow.verb().into(), |loss| format!("drop {loss} of"));
    let mut text = format!("{verb} {}", objects.join("; "));
    if let Some(flap) = step.blow.flap().or(grey.stutter) {
        text.push_str(&format!(", every {flap:?}"));
    }
    text
}

fn begin(cluster: &Arc<ProcessCluster>, blowing: &Blowing, driven: &mut Driven) -> Result<(), ClusterError> {
    let Blowing { blow, hit, .. } = blowing;
    driven.faults += 1;
    if matches!(blow, Blow::Kill | Blow::Wipe | Blow::Replace | Blow::PowerLoss) {
        driven.kills += hit.len() as u64;
    }
    match blow {
        Blow::Kill => cluster.kill(hit),
        Blow::Wipe => cluster.wipe(hit),
        Blow::Replace => cluster.lose_disks(hit),
        Blow::Pause => cluster.pause(hit),
        Blow::PowerLoss => cluster.cut_power(hit),
        Blow::Fill => cluster.fill(hit),
        // It freezes and thaws again and again: see `last`.
        Blow::Stall { .. } => Ok(()),
        // It takes a while: see `drive`.
        Blow::TakeOver | Blow::Rejoin => Ok(()),
        Blow::Link { fault, .. } => impose(cluster, blowing, *fault),
    }
}

fn impose(cluster: &ProcessCluster, blowing: &Blowing, fault: LinkFault) -> Result<(), ClusterError> {
    match blowing.grey.loss {
        some @ Some(_) => cluster.drop_packets(blowing.number, &blowing.pairs, some),
        None => cluster.impose(blowing.number, &blowing.pairs, fault),
    }
}

/// Runs a fault from its beginning until it is undone.
async fn last(
    cluster: &Arc<ProcessCluster>,
    blowing: &Blowing,
    lasts: Duration,
) -> Result<Vec<BlackholeProof>, ClusterError> {
    let end = Instant::now() + lasts;
    match blowing.blow {
        Blow::Link { fault, flap: Some(flap) } => {
            while end.saturating_duration_since(Instant::now()) > flap {
                tokio::time::sleep(flap).await;
                cluster.lift(blowing.number, &blowing.pairs)?;
                tokio::time::sleep(flap).await;
                impose(cluster, blowing, fault)?;
            }
            tokio::time::sleep_until(end.into()).await;
            Ok(Vec::new())
        }
        Blow::Stall { flap } => {
            while Instant::now() < end {
                cluster.stall(&blowing.hit, flap).await?;
                tokio::time::sleep(flap).await;
            }
            Ok(Vec::new())
        }
        Blow::Pause if blowing.grey.stutter.is_some() => {
            while let Some(stutter) = blowing.grey.stutter.filter(|_| Instant::now() < end) {
                let turn = || tokio::time::sleep(stutter.min(end.saturating_duration_since(Instant::now())));
                turn().await;
                cluster.resume(&blowing.hit)?;
                turn().await;
                cluster.pause(&blowing.hit)?;
            }
            Ok(Vec::new())
        }
        Blow::Link { .. } if blowing.grey.loss.is_some() => {
            let before = cluster.packets_dropped()?;
            tokio::time::sleep_until(end.into()).await;
            if cluster.packets_dropped()? == before {
                return Err(ClusterError::Harness(format!("{:?} has met no packet", blowing.what)));
            }
            Ok(Vec::new())
        }
        Blow::Link { fault: LinkFault::Blackhole, flap: None } => {
            let proofs =
                prove(cluster.network(), cluster.members(), blowing.number, &blowing.pairs, end).await?;
            tokio::time::sleep_until(end.into()).await;
            Ok(proofs)
        }
        _ => {
            tokio::time::sleep_until(end.into()).await;
            Ok(Vec::new())
        }
    }
}

async fn undo(cluster: &Arc<ProcessCluster>, blowing: &Blowing) -> Result<(), ClusterError> {
    let hit = &blowing.hit;
    match blowing.blow {
        Blow::Kill => cluster.restart(hit).await,
        Blow::Replace => cluster.replace(hit).await,
        Blow::PowerLoss => {
            cluster.restore_power(hit)?;
            cluster.restart(hit).await
        }
        Blow::Pause => cluster.resume(hit),
        Blow::Fill => cluster.free(hit),
        Blow::Wipe | Blow::TakeOver | Blow::Rejoin | Blow::Stall { .. } => Ok(()),
        Blow::Link { .. } => cluster.lift(blowing.number, &blowing.pairs),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(blow: Blow, target: Target) -> String {
        let members = Members::default_five();
        let step = Step {
            when: When::At(Duration::ZERO),
            on_acknowledgement: false,
            blow,
            target,
            lasts: None,
            writes: None,
            gap_at_most: None,
            leader_changes_at_most: None,
        };
        let hit: Vec<Member> = members.of_zone("a").cloned().collect();
        describe(&step, Grey::default(), &hit, &members, members.node("b1"))
    }

    #[test]
    fn faults_are_said_in_words() {
        let members = Members::default_five();
        assert_eq!(said(Blow::Kill, Target::Zone("a".into())), "kill a1, a2");
        assert_eq!(said(Blow::PowerLoss, Target::Zone("a".into())), "cut the power of a1, a2");
        let flap = Some(Duration::from_millis(200));
        let wires = ["leader -> c", "a1 <-> clients"].map(|text| Wire::parse(text, &members).unwrap());
        assert_eq!(
            said(Blow::Link { fault: LinkFault::Blackhole, flap }, Target::Wires(wires.to_vec())),
            "blackhole b1 -> c1; a1 <-> clients, every 200ms"
        );
    }
}
