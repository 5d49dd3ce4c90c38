//! Carries out a fault plan.
//!
//! Invariants: a fault is undone when its time is over, or by [`Cluster::heal`]; faults may overlap, and a node, disk or link
//! is restored only when the last fault with that effect on it ends.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tercet_storage::disk::PowerLoss;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::cluster::Cluster;
use super::fault::{Fault, FaultKind, NODES, ends, node_id};
use super::members;
use super::plan::Plan;

/// The faults that have begun and not ended, by number, each with the nodes that it has selected.
#[derive(Default)]
pub(super) struct InForce {
    faults: Mutex<BTreeMap<u64, (Fault, Vec<u64>)>>,
    /// When a fault last began or ended.
    changed: Mutex<Option<Instant>>,
    /// See [`InForce::last_return`].
    returned: Mutex<Option<Instant>>,
}

impl InForce {
    fn faults(&self) -> MutexGuard<'_, BTreeMap<u64, (Fault, Vec<u64>)>> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a fault begins, or (none) that it ends.
    fn set(&self, number: u64, fault: Option<(Fault, Vec<u64>)>) {
        let is_transfer = fault.as_ref().is_some_and(|(fault, _)| fault.kind == FaultKind::Transfer);
        let ended = match fault {
            Some(fault) => self.faults().insert(number, fault),
            None => self.faults().remove(&number),
        };
        let harmless = [FaultKind::Skew, FaultKind::Checkpoint, FaultKind::Transfer];
        if is_transfer || ended.is_some_and(|(fault, _)| !harmless.contains(&fault.kind)) {
            *self.returned.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
        *self.changed.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Since when no fault has begun or ended. None while one is in force under which no progress is promised: leadership stays on a
    /// full disk, links that come and go may cause one election after the other, and a change of members changes who is needed.
    pub(super) fn calm_since(&self) -> Option<Instant> {
        use FaultKind::{AddMember, DiskFull, Flap, Lossy, PromoteMember, RemoveMember, ReplaceMember};
        let excuses = [DiskFull, Flap, Lossy, AddMember, PromoteMember, RemoveMember, ReplaceMember];
        let is_excused = self.faults().values().any(|(fault, _)| excuses.contains(&fault.kind));
        self.changed.lock().unwrap_or_else(PoisonError::into_inner).filter(|_| !is_excused)
    }

    /// When a node, disk or link last came back from a fault, or a transfer of leadership began.
    pub(super) fn last_return(&self) -> Option<Instant> {
        *self.returned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The largest `amount` among the faults with the effect of `kind` that `covers` accepts. `None` if there is no such fault.
    fn strongest(&self, kind: FaultKind, covers: impl Fn(&Fault, &[u64]) -> bool) -> Option<i64> {
        let faults = self.faults();
        let alike =
            faults.values().filter(|(other, _)| other.kind == kind || stops(other.kind) && stops(kind));
        alike.filter(|(other, nodes)| covers(other, nodes)).map(|(other, _)| other.amount).max()
    }
}

/// Whether the end of such a fault starts its nodes again.
fn stops(kind: FaultKind) -> bool {
    use FaultKind::{Kill, LostIndex, PowerLoss, Rot, SameRot, SyncFails, TornPower, WriteFails};
    matches!(kind, Kill | PowerLoss | TornPower | LostIndex | Rot | SameRot | WriteFails | SyncFails)
}

/// Starts every fault at its time; completes when the plan's time is over.
pub async fn drive(cluster: &Arc<Cluster>, plan: &Plan) {
    drive_with(cluster, plan, &Arc::default()).await;
}

/// Like [`drive`], and keeps `in_force` up to date.
pub(super) async fn drive_with(cluster: &Arc<Cluster>, plan: &Plan, in_force: &Arc<InForce>) {
    let begin = Instant::now();
    let end = begin + Duration::from_millis(plan.faulty_ms);
    let mut faults: Vec<(u64, &Fault)> = (1..).zip(&plan.faults).collect();
    faults.sort_by_key(|(_, fault)| fault.at_ms);
    for (number, fault) in faults {
        sleep_until(begin + Duration::from_millis(fault.at_ms)).await;
        let (cluster, fault, in_force) = (cluster.clone(), fault.clone(), in_force.clone());
        tokio::spawn(async move { happen(&cluster, &in_force, number, &fault, end).await });
    }
    sleep_until(end).await;
}

async fn happen(cluster: &Arc<Cluster>, in_force: &InForce, number: u64, fault: &Fault, end: Instant) {
    // The groups take turns.
    let group = u32::try_from(number).unwrap_or(0) % cluster.common.groups().end;
    let id_of = |name: &String| if name == "leader" { cluster.leader(group) } else { node_id(name) };
    let nodes: Vec<u64> = fault.nodes.iter().filter_map(id_of).collect();
    let what = format!("{:?} {} {:?} {:?} {}", fault.kind, fault.shape, nodes, fault.links, fault.amount);
    cluster.trace().event(format_args!("fault {number} begins: {what}"));
    cluster.recorders.iter().for_each(|recorder| recorder.fault_begins(number, &what));
    in_force.set(number, Some((fault.clone(), nodes.clone())));
    let over = Instant::now() + Duration::from_millis(fault.for_ms);
    let last_of = |id: &u64| cluster.node(*id).and_then(|node| node.durable_last(group));
    let last_common = nodes.iter().map(last_of).min().flatten();
    for node in nodes.iter().filter_map(|id| cluster.node(*id)) {
        match fault.kind {
            FaultKind::Kill => node.kill(PowerLoss::KeepsAll),
            FaultKind::PowerLoss => node.kill(PowerLoss::LosesAll),
            FaultKind::TornPower => node.kill(PowerLoss::Tears),
            FaultKind::LostIndex => {
                node.kill(PowerLoss::LosesAll);
                node.drop_index();
            }
            // If more than a minority had rot, acknowledged entries could be lost.
            FaultKind::Rot | FaultKind::SameRot | FaultKind::LatentRot
                if !cluster.may_ail(node.id) || cluster.is_one_of_two_voters(node.id) => {}
            FaultKind::Rot => {
                node.kill(PowerLoss::LosesAll);
                node.rot(fault.amount, number);
            }
            FaultKind::SameRot => {
                node.kill(PowerLoss::LosesAll);
                if let Some(index) = last_common {
                    node.rot_entry((group, index), number);
                }
            }
            FaultKind::LatentRot => node.rot(fault.amount, number),
            FaultKind::Pause => node.pause(true),
            FaultKind::SlowDisk => node.slow_disk(Duration::from_millis(fault.amount.unsigned_abs())),
            FaultKind::DiskFull => node.fill_disk(true),
            FaultKind::WriteFails | FaultKind::SyncFails => node.fail_disk(fault.kind),
            FaultKind::Skew => node.skew(fault.amount.saturating_mul(1_000)),
            FaultKind::Checkpoint => node.checkpoint(Duration::from_millis(fault.for_ms)),
            FaultKind::Transfer => cluster.transfer_leader(group, node.id).await,
            FaultKind::AddMember
            | FaultKind::PromoteMember
            | FaultKind::RemoveMember
            | FaultKind::ReplaceMember => {
                members::happen(cluster, fault.kind, node.id, over.min(end)).await;
            }
            FaultKind::Cut | FaultKind::Flap | FaultKind::SlowLink | FaultKind::Lossy => {}
        }
    }
    let links = links(fault, &nodes);
    match fault.kind {
        FaultKind::Flap => {
            let half = Duration::from_millis(fault.amount.unsigned_abs().max(1));
            while Instant::now() < over {
                change_links(cluster, FaultKind::Cut, &links, 0, false);
                sleep(half).await;
                change_links(cluster, FaultKind::Cut, &links, 0, true);
                sleep(half).await;
            }
        }
        FaultKind::WriteFails | FaultKind::SyncFails => {
            let takes = Duration::from_millis(fault.amount.unsigned_abs());
            let failing = nodes.iter().filter_map(|id| cluster.node(*id));
            // A node that writes nothing meanwhile goes on until the end.
            drop(timeout_at(over, join_all(failing.map(|node| node.stop_failed(takes)))).await);
            sleep_until(over).await;
        }
        kind => {
            change_links(cluster, kind, &links, fault.amount, false);
            sleep_until(over).await;
            change_links(cluster, kind, &links, fault.amount, true);
        }
    }
    in_force.set(number, None);
    undo(cluster, in_force, fault, &nodes).await;
    cluster.trace().event(format_args!("fault {number} is over"));
    cluster.recorders.iter().for_each(|recorder| recorder.fault_ended(number));
}

/// The affected links: those named, and all links of the named nodes.
fn links(fault: &Fault, nodes: &[u64]) -> Vec<(u64, u64)> {
    let mut links: Vec<(u64, u64)> = fault.links.iter().filter_map(|link| ends(link)).collect();
    for &node in nodes.iter().filter(|_| fault.kind.is_of_links()) {
        for other in (1..=NODES.len() as u64).filter(|other| *other != node) {
            links.extend([(node, other), (other, node)]);
        }
    }
    links
}

fn change_links(cluster: &Cluster, kind: FaultKind, links: &[(u64, u64)], amount: i64, undo: bool) {
    let net = &cluster.common.net;
    for &(from, to) in links {
        match kind {
            FaultKind::Cut => net.cut(from, to, if undo { -1 } else { 1 }),
            FaultKind::SlowLink => {
                net.slow(from, to, Duration::from_millis(amount.unsigned_abs()), undo);
            }
            FaultKind::Lossy => {
                let lost = u32::try_from(amount).unwrap_or(0);
                net.lose(from, to, if undo { 0 } else { lost });
            }
            _ => {}
        }
    }
}

async fn undo(cluster: &Arc<Cluster>, in_force: &InForce, fault: &Fault, nodes: &[u64]) {
    for link in links(fault, nodes).into_iter().filter(|_| fault.kind == FaultKind::Lossy) {
        if let Some(amount) = in_force.strongest(fault.kind, |other, hit| links(other, hit).contains(&link)) {
            change_links(cluster, fault.kind, &[link], amount, false);
        }
    }
    for node in nodes.iter().filter_map(|id| cluster.node(*id)) {
        if matches!(fault.kind, FaultKind::WriteFails | FaultKind::SyncFails) && node.is_failing() {
            node.kill(PowerLoss::Tears);
        }
        let remaining = in_force.strongest(fault.kind, |_, hit| hit.contains(&node.id));
        match (fault.kind, remaining) {
            (kind, None) if stops(kind) => cluster.start_node(node.id).await,
            (FaultKind::Pause, None) => node.pause(false),
            (FaultKind::DiskFull, None) => node.fill_disk(false),
            (FaultKind::SlowDisk, _) => {
                node.slow_disk(Duration::from_millis(remaining.unwrap_or(0).unsigned_abs()))
            }
            (FaultKind::Skew, _) => node.skew(-fault.amount.saturating_mul(1_000)),
            _ => {}
        }
    }
}
