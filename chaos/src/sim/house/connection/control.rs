//! The calls of a recovery. They run the replicas' own code; only forwarding to the leader and the assembly of a status are imitated.

use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};

use futures::{FutureExt, TryFutureExt, future};
use tercet_clearing::Reply;
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::views::NodeView;
use tercet_recovery::control::Control;
use tercet_replica::replica::Replica;
use tercet_replica::succession::{takeover, unfenced};
use tercet_service::requests::abandoned;
use tokio::sync::Notify;

use super::{Connection, PATIENCE};
use crate::sim::client::{Answer, Desk, SimLedger};
use crate::sim::node::SimNode;

impl Connection {
    pub(super) fn leader(&self, group: u32) -> Option<&Arc<SimNode>> {
        let leading = self.nodes.iter().filter_map(|node| Some((node.group(group)?.leading_term()?, node)));
        leading.max_by_key(|(term, _)| *term).map(|(_, node)| node)
    }

    fn ledger_at(&self, node: u64, name: &str) -> SimLedger {
        SimLedger {
            net: self.ledger.net.clone(),
            witness: self.ledger.witness.clone(),
            nodes: Arc::new(Mutex::new(vec![(node, name.to_owned())])),
            current: AtomicUsize::new(0),
            // A plan waits for the nodes that do not answer.
            patience: PATIENCE * 2,
        }
    }

    /// Runs some work on the leader of a group.
    pub(in crate::sim) fn at_leader<M, T>(
        &self,
        group: u32,
        request: M,
        work: fn(Desk, M) -> Answer<T>,
    ) -> Reply<'_, T>
    where
        M: Clone + Send + Sync + 'static,
        T: Send + 'static,
    {
        async move {
            let attempt = || async {
                let leader =
                    self.leader(group).ok_or_else(|| Refusal::new(Reason::NoLeader, "", "nobody leads"))?;
                self.ledger_at(leader.id, &leader.name).call(&request, work).await
            };
            self.call(false, attempt).await
        }
        .boxed()
    }

    /// The access table in the log, if the simulation has put one there.
    pub(super) fn recorded_access(&self) -> Option<v1::AccessTable> {
        let table = self.leader(0)?.group(0)?.state().ledger().access().clone();
        (table.version > 0).then_some(v1::AccessTable {
            version: table.version,
            toml: table.toml,
            ..Default::default()
        })
    }
}

fn status_of(replica: &Replica) -> v1::NodeStatus {
    let of_group = |group| match replica.group(group) {
        Ok(running) => running.status(),
        Err(_) => {
            let last_index = replica.log().state(group).last.map_or(0, |last| last.index);
            v1::GroupStatus { group, last_index, ..Default::default() }
        }
    };
    let state = replica.epochs.state();
    v1::NodeStatus {
        node: replica.name.clone(),
        node_id: replica.id(),
        epoch: state.epoch.number,
        standing: state.standing.as_str().into(),
        unfenced: unfenced::nodes(replica).into_iter().map(|id| replica.name_of(id)).collect(),
        groups: (0..replica.groups.count()).map(of_group).collect(),
        ..Default::default()
    }
}

impl Control for Connection {
    fn views(&self) -> Reply<'_, Vec<NodeView>> {
        let view = |(node, info): (&Arc<SimNode>, &v1::NodeInfo)| NodeView {
            info: info.clone(),
            status: node
                .desk()
                .map(|(_, replica)| status_of(&replica))
                .ok_or_else(|| "connection refused".to_owned()),
        };
        future::ok(self.nodes.iter().zip(&self.topology.nodes).map(view).collect()).boxed()
    }

    fn at(&self, node: &v1::NodeInfo) -> Result<Box<dyn Control>, ClientError> {
        Ok(Box::new(Self {
            ledger: self.ledger_at(node.id, &node.name),
            nodes: self.nodes.clone(),
            author: self.author.clone(),
            topology: self.topology.clone(),
            life: AtomicI64::new(-1),
            killed: Notify::new(),
            nonce: AtomicU64::new(0),
        }))
    }

    fn plan_takeover(&self, request: v1::PlanTakeoverRequest) -> Reply<'_, v1::TakeoverPlan> {
        self.run(false, request, |desk, request| {
            async move { takeover::plan(&desk.replica, &request).await }.boxed()
        })
    }

    fn certificate(&self, epoch: u64) -> Reply<'_, v1::PositionCertificate> {
        self.at_leader(0, epoch, |desk, epoch| {
            future::ready(takeover::certificate(&desk.replica, epoch)).boxed()
        })
    }

    fn recovery(&self, request: v1::GetRecoveryRequest) -> Reply<'_, v1::Recovery> {
        self.at_leader(0, request, |desk, request| {
            async move { abandoned::answer(&desk.replica, request).await }.boxed()
        })
    }

    fn record_salvage(&self, request: v1::RecordSalvageRequest) -> Reply<'_, v1::AbandonedHistory> {
        self.at_leader(0, (self.author.clone(), request), |desk, (by, request)| {
            async move { abandoned::record_salvage(&desk.replica, &by, request).await }.boxed()
        })
    }

    fn record_end(&self, end: v1::OldEnd) -> Reply<'_, v1::AbandonedHistory> {
        self.at_leader(0, v1::RecordEndRequest { end: Some(end) }, |desk, request| {
            async move { abandoned::record_end(&desk.replica, request).await }.boxed()
        })
    }

    fn policy(&self, group: u32) -> Reply<'_, v1::GroupPolicy> {
        self.at_leader(group, group, |desk, group| {
            let policy = desk.replica.group(group).map(|running| {
                let next = running.state().ledger().policies().next().map(|next| next.policy.to_proto());
                v1::GroupPolicy {
                    group,
                    in_force: Some(running.gate().policy().to_proto()),
                    next,
                    ..Default::default()
                }
            });
            future::ready(policy).boxed()
        })
    }

    fn journals(&self) -> Reply<'_, Vec<v1::Journal>> {
        self.ask(v1::ListJournalsRequest::default()).map_ok(|page| page.journals).boxed()
    }

    fn holds<'a>(&'a self, journal: &'a str, account: Option<&'a str>) -> Reply<'a, Vec<v1::Hold>> {
        let request = v1::ListHoldsRequest {
            journal: journal.into(),
            account: account.unwrap_or_default().into(),
            ..Default::default()
        };
        self.ask(request).map_ok(|page| page.holds).boxed()
    }
}
