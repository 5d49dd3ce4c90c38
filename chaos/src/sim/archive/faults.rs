//! Carries out the archive's part of a plan: the raise, and the faults of files.
//!
//! Invariant: files are damaged on a minority of the nodes at most, rot in the log included, so the last copy of an entry is never hit.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tercet_datadir::level::SPOKEN;
use tercet_replica::raft::group::Group;
use tercet_storage::disk::PowerLoss;
use tokio::time::{Instant, sleep, sleep_until};

use crate::sim::archive_plan::{ArchivePlan, FileFault, FileFaultKind};
use crate::sim::cluster::Cluster;
use crate::sim::fault::node_id;
use crate::sim::folder::{CrashPoint, is_table};
use crate::sim::known_keys::KnownKeys;
use crate::sim::node::SimNode;

/// How long a node that has ended at a step stays down.
const DOWN: Duration = Duration::from_millis(300);
/// The pause between two attempts to raise the level.
const RAISE_PAUSE: Duration = Duration::from_millis(200);

/// Starts the raise and every fault at its time. Nothing begins or lasts beyond `faulty_ms`.
pub(in crate::sim) fn start(cluster: &Arc<Cluster>, plan: &ArchivePlan, faulty_ms: u64) {
    let begin = Instant::now();
    if plan.raise_at_ms > 0 {
        let (cluster, at) = (cluster.clone(), begin + Duration::from_millis(plan.raise_at_ms.min(faulty_ms)));
        tokio::spawn(async move {
            sleep_until(at).await;
            while !cluster.raise_level(SPOKEN).await {
                sleep(RAISE_PAUSE).await;
            }
            cluster.trace().event(format_args!("the level is raised"));
        });
    }
    for (number, fault) in (1..).zip(&plan.faults).filter(|(_, fault)| fault.at_ms < faulty_ms) {
        let for_ms = fault.for_ms.min(faulty_ms - fault.at_ms);
        let (cluster, fault) = (cluster.clone(), FileFault { for_ms, ..fault.clone() });
        tokio::spawn(async move {
            sleep_until(begin + Duration::from_millis(fault.at_ms)).await;
            happen(&cluster, number, &fault).await;
        });
    }
}

/// Takes a node's index away after this time, and starts the node again at once.
pub(in crate::sim) fn lose_index(cluster: &Arc<Cluster>, id: u64, after: Duration) {
    let cluster = cluster.clone();
    tokio::spawn(async move {
        sleep(after).await;
        let Some(node) = cluster.node(id) else { return };
        node.kill(PowerLoss::LosesAll);
        node.drop_index();
        cluster.start_node(id).await;
    });
}

async fn happen(cluster: &Cluster, number: u32, fault: &FileFault) {
    // The groups take turns.
    let group = number % cluster.common.groups().end;
    let id_of = |name: &String| if name == "leader" { cluster.leader(group) } else { node_id(name) };
    let mut ids: Vec<u64> = fault.nodes.iter().filter_map(id_of).collect();
    ids.dedup();
    let FileFault { kind, path, amount, .. } = fault;
    cluster.trace().event(format_args!("file fault {number} begins: {kind:?} {ids:?} {path} {amount}"));
    let over = Instant::now() + Duration::from_millis(fault.for_ms);
    let nodes: Vec<&Arc<SimNode>> = ids.iter().filter_map(|id| cluster.node(*id)).collect();
    let file = nodes.first().and_then(|node| node.choose_file(path, *amount));
    join_all(nodes.iter().map(|node| hit(cluster, node, fault, file.as_deref(), over))).await;
    cluster.trace().event(format_args!("file fault {number} is over"));
}

async fn hit(cluster: &Cluster, node: &SimNode, fault: &FileFault, file: Option<&str>, over: Instant) {
    let mut back = over;
    match fault.kind {
        FileFaultKind::KillAtStep | FileFaultKind::PowerLossAtStep => {
            if !node.crash_at(CrashPoint { path: fault.path.clone(), halves: fault.amount }, over).await {
                return;
            }
            let is_kill = fault.kind == FileFaultKind::KillAtStep;
            node.kill(if is_kill { PowerLoss::KeepsAll } else { PowerLoss::Tears });
            back = over.min(Instant::now() + DOWN);
        }
        FileFaultKind::FileRot | FileFaultKind::FileTruncated | FileFaultKind::FileLost => {
            let Some(file) = file.filter(|_| cluster.may_ail(node.id)) else { return };
            if fault.for_ms == 0 {
                // Otherwise the node is left to find the damage by itself.
                let is_asked = is_table(file) && fault.amount.is_multiple_of(3);
                let running =
                    cluster.common.groups().filter_map(|group| node.group(group)).filter(|_| is_asked);
                let known = |group: Arc<Group>| {
                    let keys = KnownKeys::of(&group.state().ledger());
                    (keys, group)
                };
                let known: Vec<_> = running.map(known).collect();
                node.damage_file(file, fault.kind, fault.amount);
                for (keys, group) in known {
                    keys.check(&node.name, &group.state().ledger(), &cluster.common.witness);
                }
                return;
            }
            node.kill(PowerLoss::LosesAll);
            node.damage_file(file, fault.kind, fault.amount);
        }
        FileFaultKind::FolderFull => {
            node.fill_folder(true);
            sleep_until(over).await;
            return node.fill_folder(false);
        }
        FileFaultKind::Away => node.kill(PowerLoss::KeepsAll),
        FileFaultKind::AwayWithoutIndex => {
            node.kill(PowerLoss::LosesAll);
            node.drop_index();
        }
    }
    sleep_until(back).await;
    cluster.start_node(node.id).await;
}
