//! Applies one fault to the cluster, keeps it in force, and undoes it.
//!
//! Invariants: every change of a node goes through [`Holds`], under its lock; a fault ends at its time, also in the middle of a flap; a
//! fault of links that has met no traffic is an error.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tercet_proto::v1::change_member_request::Change;
use tercet_testbed::proxy::{LinkCounts, LinkFault};
use tokio::sync::Mutex;

use super::aim::Aimed;
use super::holds::Holds;
use crate::blow::Blow;
use crate::cluster::process::ProcessCluster;
use crate::error::ClusterError;
use crate::members::Member;
use crate::probe::{BlackholeProof, prove};

/// How often a replacement checks whether other faults still keep its node down.
const POLL: Duration = Duration::from_millis(50);

/// A cluster and the faults that are in force on its nodes.
#[derive(Debug)]
pub(super) struct Injector {
    cluster: Arc<ProcessCluster>,
    holds: Mutex<Holds>,
}

impl Injector {
    pub(super) fn new(cluster: &Arc<ProcessCluster>) -> Self {
        Self { cluster: Arc::clone(cluster), holds: Mutex::default() }
    }

    /// Puts a fault into force. Returns the number of running processes that it has killed.
    pub(super) async fn impose(&self, fault: &Aimed) -> Result<u64, ClusterError> {
        let (cluster, hit) = (&self.cluster, &fault.hit);
        if let Blow::Link { fault: kind, .. } = fault.blow {
            match fault.grey.loss {
                some @ Some(_) => cluster.drop_packets(fault.number, &fault.pairs, some)?,
                None => cluster.impose(fault.number, &fault.pairs, kind)?,
            }
            return Ok(0);
        }
        let mut holds = self.holds.lock().await;
        let mut first = Vec::new();
        for member in hit {
            let is_first = holds.add(member.id, fault.number, fault.blow).map_err(|other| {
                fault.failed(format!("cannot be combined with fault {other} on the disk of {}", member.name))
            })?;
            first.extend(is_first.then(|| member.clone()));
        }
        let alive = cluster.alive(hit);
        match fault.blow {
            Blow::Kill => cluster.kill(hit)?,
            Blow::Wipe => cluster.wipe(hit)?,
            Blow::Replace => cluster.lose_disks(hit)?,
            Blow::Pause => cluster.pause(hit)?,
            Blow::PowerLoss => cluster.cut_power(&first)?,
            Blow::Fill => cluster.fill(&first)?,
            // A stall freezes the disk in `sustain`; the others are no faults of a node.
            Blow::Stall { .. } | Blow::TakeOver | Blow::Rejoin | Blow::Link { .. } => {}
        }
        Ok(alive.saturating_sub(cluster.alive(hit)))
    }

    /// Takes a fault out of force, if it is in force. Returns the nodes that were started again, which may not answer yet.
    async fn lift(&self, fault: &Aimed, hit: &[Member]) -> Result<Vec<Member>, ClusterError> {
        let cluster = &self.cluster;
        if matches!(fault.blow, Blow::Link { .. }) {
            return cluster.lift(fault.number, &fault.pairs).map(|()| Vec::new());
        }
        let mut holds = self.holds.lock().await;
        let (mut restored, mut runnable) = (Vec::new(), Vec::new());
        for member in hit {
            let released = holds.remove(member.id, fault.number);
            restored.extend(released.is_last_of_kind.then(|| member.clone()));
            runnable.extend(released.may_run.then(|| member.clone()));
        }
        match fault.blow {
            Blow::PowerLoss => cluster.restore_power(&restored)?,
            Blow::Fill => cluster.free(&restored)?,
            _ => {}
        }
        cluster.resume(&runnable)?;
        cluster.launch_killed(&runnable)
    }

    /// Keeps a fault in force until `end`. `met_before` is what [`Injector::met`] returned before the fault was imposed.
    pub(super) async fn sustain(
        &self,
        fault: &Aimed,
        end: Instant,
        met_before: Option<u64>,
    ) -> Result<Vec<BlackholeProof>, ClusterError> {
        let cluster = &self.cluster;
        let turn = |flap: Duration| flap.min(end.saturating_duration_since(Instant::now()));
        let mut proofs = Vec::new();
        match (fault.blow, fault.blow.flap().or(fault.grey.stutter)) {
            (Blow::Stall { flap }, _) => {
                while Instant::now() < end {
                    cluster.stall(&fault.hit, turn(flap)).await?;
                    tokio::time::sleep(turn(flap)).await;
                }
            }
            (_, Some(flap)) => {
                for is_on in [true, false].into_iter().cycle() {
                    tokio::time::sleep(turn(flap)).await;
                    if Instant::now() >= end {
                        break;
                    } else if is_on {
                        self.lift(fault, &fault.hit).await?;
                    } else {
                        self.impose(fault).await?;
                    }
                }
            }
            (Blow::Link { fault: LinkFault::Blackhole, .. }, None) if fault.grey.loss.is_none() => {
                proofs = prove(cluster.network(), cluster.members(), fault.number, &fault.pairs, end).await?;
            }
            _ => {}
        }
        tokio::time::sleep_until(end.into()).await;
        let has_met_nothing = match fault.grey.loss {
            Some(_) => cluster.packets_lost(fault.number)? == 0,
            None => met_before.is_some() && self.met(fault) == met_before,
        };
        if has_met_nothing {
            return Err(fault.failed("has met no packet and no connection"));
        }
        Ok(proofs)
    }

    /// A counter of the proxies that rises when this fault has an effect. `None` if they have no such counter.
    pub(super) fn met(&self, fault: &Aimed) -> Option<u64> {
        let count: fn(LinkCounts, LinkCounts) -> u64 = match fault.blow {
            // A reset is counted on the link of the side that has dialled.
            Blow::Link { fault: LinkFault::Reset, .. } => |there, back| there.resets + back.resets,
            Blow::Link { fault: LinkFault::HalfOpen, .. } => |there, _| there.half_opens,
            Blow::Link { fault: LinkFault::Slow { .. }, .. } => |there, _| there.taken_bytes,
            _ => return None,
        };
        let counts =
            |from, to| self.cluster.network().link(from, to).map(|link| link.counts()).unwrap_or_default();
        Some(fault.pairs.iter().map(|&(from, to)| count(counts(from, to), counts(to, from))).sum())
    }

    /// Undoes a fault, and waits until the nodes that this has started answer. Returns when the harness took the fault away, which is
    /// when the cluster's time to recover begins.
    pub(super) async fn undo(&self, fault: &Aimed) -> Result<Instant, ClusterError> {
        let cluster = &self.cluster;
        if fault.blow != Blow::Replace {
            let started = self.lift(fault, &fault.hit).await?;
            let lifted = Instant::now();
            return cluster.all_answer(&started).await.map(|()| lifted);
        }
        let mut lifted = Instant::now();
        for member in &fault.hit {
            let node = std::slice::from_ref(member);
            cluster.change_member(member, Change::Replace).await?;
            self.lift(fault, node).await?;
            while self.holds.lock().await.is_stopped_for_now(member.id) {
                tokio::time::sleep(POLL).await;
            }
            lifted = Instant::now();
            cluster.all_answer(node).await?;
            cluster.change_member(member, Change::Promote).await?;
        }
        Ok(lifted)
    }

    /// Lets the nodes that a takeover has left out join again.
    pub(super) async fn rejoin(&self, fault: &Aimed, through: &Member) -> Result<(), ClusterError> {
        let mut holds = self.holds.lock().await;
        for member in self.cluster.left_behind() {
            if let Some(other) = holds.pending(member.id) {
                return Err(fault.failed(format!("would end fault {other} of {} early", member.name)));
            }
            holds.forget(member.id);
        }
        drop(holds);
        self.cluster.rejoin(through).await
    }
}
