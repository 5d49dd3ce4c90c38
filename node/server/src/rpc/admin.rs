//! The Admin service.
//!
//! Invariants: status asks no other node, so it also answers in a partition; requests that only a leader can carry out are
//! forwarded to it, at most one hop, whichever node is asked.

mod members;
mod old_directory;
mod recovery;

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use tercet_proto::client::never_sent;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::topology;
use tercet_proto::v1;
use tercet_proto::v1::admin_client::AdminClient;
use tercet_proto::v1::change_member_request::Change;
use tokio::sync::Mutex;
use tokio_stream::wrappers::BroadcastStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::bodies::Visitor;
use super::dialled::Dialled;
use super::{answer, approve, asker_of, backup, caller_of, refuse};
use crate::controller::{access, drills, level, operation, policy, topology as cluster_topology};
use crate::node::Node;
use crate::raft::group::Group;
use crate::replica::leadership;
use crate::requests::Caller;
use crate::requests::append::append_to_system;
use crate::requests::forward::forwarded_for;
use crate::succession::takeover;

const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a leader may take for a forwarded request: a replacement consists of three changes of the members.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);

/// The service.
pub struct AdminService {
    node: Arc<Node>,
    from_peers: bool,
    /// Held while a takeover is planned: that greets all nodes and lists all journals.
    planning: Arc<Mutex<()>>,
}

impl AdminService {
    /// Makes the Admin service of `node`. `from_peers`: trust the hop count.
    #[must_use]
    pub fn new(node: Arc<Node>, from_peers: bool) -> Self {
        Self { node, from_peers, planning: Arc::default() }
    }
}

pub(super) type WatchEventsStream = Pin<Box<dyn Stream<Item = Result<v1::Event, Status>> + Send>>;

/// The methods of the service, which `handlers.rs` connects to the generated trait.
impl AdminService {
    pub(super) async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::NodeStatus>, Status> {
        let caller = Visitor::of(&request).cloned();
        let sees = |journal: &str| super::guard::observes(&self.node, caller.as_deref(), journal);
        let reads = |journal: &str| super::guard::sees(&self.node, caller.as_deref(), journal);
        let clearing_alarms = self.node.alarms.raised(&self.node, sees, reads);
        Ok(Response::new(v1::NodeStatus {
            clearing_alarms,
            disk_space: self.node.disk_space(),
            append_latency_counts: self.node.metrics.append_latency_counts(),
            ..self.node.status()
        }))
    }

    pub(super) async fn get_topology(
        &self,
        request: Request<v1::GetTopologyRequest>,
    ) -> Result<Response<v1::TopologyInfo>, Status> {
        let dialled = request.extensions().get::<Dialled>().map_or("", |dialled| dialled.0.as_str());
        Ok(Response::new(self.node.topology_info(dialled)))
    }

    pub(super) async fn watch_events(
        &self,
        _: Request<v1::WatchEventsRequest>,
    ) -> Result<Response<WatchEventsStream>, Status> {
        // A watcher that is too slow misses events. It notices this by the gap in time, not by an error.
        let events = BroadcastStream::new(self.node.events.subscribe())
            .filter_map(|event| async { event.ok().map(Ok) });
        let mut stopping = self.node.stopping.clone();
        let stop = async move {
            let _ = stopping.wait_for(|stop| *stop).await;
        };
        Ok(Response::new(Box::pin(events.take_until(Box::pin(stop)))))
    }

    pub(super) async fn list_events(
        &self,
        _: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        Ok(Response::new(self.node.events.list()))
    }

    pub(super) async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let request = request.into_inner();
        let group = self.node.group(request.group).map_err(refuse)?;
        if !group.is_leader() {
            let send = |mut leader: AdminClient<Channel>, request| async move {
                leader.transfer_leader(request).await
            };
            return self.at_leader(&group, caller, request, send).await;
        }
        if request.check_only {
            group.confirm_contacts().await;
        }
        let (to, returns_to) = if request.to.is_empty() {
            let by =
                operation::checked(&self.node.topology, &request.by.unwrap_or_default()).map_err(refuse)?;
            (leadership::successor(&self.node, &group, &by).await.map_err(refuse)?, None)
        } else {
            let to = self.named(&request.to, "to")?.id;
            if request.check_only {
                group.may_transfer(to).map_err(refuse)?;
            }
            (to, leadership::returns_to(&self.node, &group, to))
        };
        let term = if request.check_only {
            group.term()
        } else {
            group.transfer_leader(to, TRANSFER_TIMEOUT).await.map_err(refuse)?
        };
        let (leader, returns_to) = (self.node.name_of(to), returns_to.unwrap_or_default());
        Ok(Response::new(v1::TransferLeaderResponse { leader, term, returns_to }))
    }

    pub(super) async fn set_operation(
        &self,
        request: Request<v1::SetOperationRequest>,
    ) -> Result<Response<v1::SetOperationResponse>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let request = request.into_inner();
        let zero = self.node.group_zero().map_err(refuse)?;
        if !zero.is_leader() {
            let send = |mut leader: AdminClient<Channel>, request| async move {
                leader.set_operation(request).await
            };
            return self.at_leader(&zero, caller, request, send).await;
        }
        operation::set(&self.node, request).await.map_err(refuse)?;
        Ok(Response::new(v1::SetOperationResponse {}))
    }

    pub(super) async fn change_member(
        &self,
        request: Request<v1::ChangeMemberRequest>,
    ) -> Result<Response<v1::ChangeMemberResponse>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let request = request.into_inner();
        let group = self.node.group(request.group).map_err(refuse)?;
        if !group.is_leader() {
            let send = |mut leader: AdminClient<Channel>, request| async move {
                leader.change_member(request).await
            };
            return self.at_leader(&group, caller, request, send).await;
        }
        if request.change() != Change::Promote && !request.with.is_empty() {
            return Err(refuse(Refusal::new(
                Reason::RequestMalformed,
                "with",
                "only a promotion takes more nodes",
            )));
        }
        // A node that is being added may only be in the leader's file so far.
        let target = self.named(&request.node, "node")?;
        if request.change() == Change::Add {
            cluster_topology::ensure_node(&self.node, group.id(), target).await.map_err(refuse)?;
        }
        let with = request.with.iter().map(|name| Ok(self.named(name, "with")?.id));
        let with = with.collect::<Result<BTreeSet<u64>, Status>>()?;
        let (this, led) = (Self::new(self.node.clone(), self.from_peers), group.clone());
        let (id, change, force) = (target.id, request.change(), request.force);
        // Runs in its own task: a replacement that ended with its caller would leave the node removed.
        let members = tokio::spawn(async move { this.change(&led, id, change, with, force).await }).await;
        let members = members.map_err(|error| refuse(unanswered(&error.to_string())))?.map_err(refuse)?;
        let what = format!("{} {}", request.change().as_str_name(), target.name);
        self.node.event(group.id(), "members_changed", what);
        let names = |ids: &BTreeSet<u64>| ids.iter().map(|id| self.node.name_of(*id)).collect();
        Ok(Response::new(v1::ChangeMemberResponse {
            voters: names(&members.voters),
            learners: names(&members.learners),
        }))
    }

    pub(super) async fn apply_topology(
        &self,
        request: Request<v1::ApplyTopologyRequest>,
    ) -> Result<Response<v1::ApplyTopologyResponse>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let request = request.into_inner();
        let zero = self.node.group_zero().map_err(refuse)?;
        if !zero.is_leader() {
            let send = |mut leader: AdminClient<Channel>, request| async move {
                leader.apply_topology(request).await
            };
            return self.at_leader(&zero, caller, request, send).await;
        }
        let toml = request.toml;
        let (version, changed) = cluster_topology::apply(&self.node, &toml).await.map_err(refuse)?;
        Ok(Response::new(v1::ApplyTopologyResponse { version, changed }))
    }

    pub(super) async fn get_policy(
        &self,
        request: Request<v1::GetPolicyRequest>,
    ) -> Result<Response<v1::GroupPolicy>, Status> {
        let group = self.node.group(request.get_ref().group).map_err(refuse)?;
        Ok(Response::new(policy::show(&group)))
    }

    pub(super) async fn set_policy(
        &self,
        request: Request<v1::SetPolicyRequest>,
    ) -> Result<Response<v1::GroupPolicy>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let request = request.into_inner();
        let group = self.node.group(request.group).map_err(refuse)?;
        if !group.is_leader() {
            let send =
                |mut leader: AdminClient<Channel>, request| async move { leader.set_policy(request).await };
            return self.at_leader(&group, caller, request, send).await;
        }
        policy::set(&self.node, &group, &request).await.map(Response::new).map_err(refuse)
    }

    pub(super) async fn plan_takeover(
        &self,
        request: Request<v1::PlanTakeoverRequest>,
    ) -> Result<Response<v1::TakeoverPlan>, Status> {
        let _one_at_a_time = self.planning.lock().await;
        takeover::plan(&self.node, request.get_ref()).await.map(Response::new).map_err(refuse)
    }

    pub(super) async fn takeover(
        &self,
        request: Request<v1::TakeoverRequest>,
    ) -> Result<Response<v1::TakeoverResponse>, Status> {
        let caller = Visitor::of(&request).and_then(|connection| connection.author());
        let (node, mut request) = (self.node.clone(), request.into_inner());
        let approvers = approve::ensure_takeover(&node, &request, caller.as_deref()).map_err(refuse)?;
        if let Some(caller) = caller {
            request.confirmers = std::iter::once(caller.to_string()).chain(approvers).collect();
        }
        // Runs in its own task: if the caller gives up, the takeover must continue.
        let done = tokio::spawn(async move { takeover::take_over(&node, &request).await });
        done.await.map_err(|error| refuse(unanswered(&error.to_string())))?.map(Response::new).map_err(refuse)
    }

    pub(super) async fn get_certificate(
        &self,
        request: Request<v1::GetCertificateRequest>,
    ) -> Result<Response<v1::PositionCertificate>, Status> {
        let node = self.node.clone();
        // On a blocking thread, because it reads the index.
        let certified =
            tokio::task::spawn_blocking(move || takeover::certificate(&node, request.into_inner().epoch));
        let certified = certified.await.map_err(|error| unanswered(&error.to_string())).map_err(refuse)?;
        certified.map(Response::new).map_err(refuse)
    }

    pub(super) async fn abort_takeover(
        &self,
        _: Request<v1::AbortTakeoverRequest>,
    ) -> Result<Response<v1::AbortTakeoverResponse>, Status> {
        let node = self.node.clone();
        let done = tokio::spawn(async move { takeover::abort(&node).await });
        done.await.map_err(|error| refuse(unanswered(&error.to_string())))?.map_err(refuse)?;
        Ok(Response::new(v1::AbortTakeoverResponse {}))
    }

    pub(super) async fn inject_fault(
        &self,
        request: Request<v1::InjectFaultRequest>,
    ) -> Result<Response<v1::InjectFaultResponse>, Status> {
        drills::inject(&self.node, request.get_ref()).map_err(refuse)?;
        Ok(Response::new(v1::InjectFaultResponse {}))
    }

    pub(super) async fn heal_faults(
        &self,
        request: Request<v1::HealFaultsRequest>,
    ) -> Result<Response<v1::HealFaultsResponse>, Status> {
        let healed = drills::heal(&self.node, request.get_ref().operation);
        Ok(Response::new(v1::HealFaultsResponse { healed }))
    }

    pub(super) async fn get_access(
        &self,
        _: Request<v1::GetAccessRequest>,
    ) -> Result<Response<v1::AccessTable>, Status> {
        access::show(&self.node).map(Response::new).map_err(refuse)
    }

    pub(super) async fn set_access(
        &self,
        request: Request<v1::SetAccessRequest>,
    ) -> Result<Response<v1::AccessTable>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let request = request.into_inner();
        let zero = self.node.group_zero().map_err(refuse)?;
        if !zero.is_leader() {
            let send =
                |mut leader: AdminClient<Channel>, request| async move { leader.set_access(request).await };
            return self.at_leader(&zero, caller, request, send).await;
        }
        access::set(&self.node, request).await.map(Response::new).map_err(refuse)
    }

    pub(super) async fn use_approval(
        &self,
        request: Request<v1::UseApprovalRequest>,
    ) -> Result<Response<v1::UseApprovalResponse>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let approval = request.into_inner().approval.unwrap_or_default();
        approve::hand_in(&self.node, caller.author, &approval).await?;
        Ok(Response::new(v1::UseApprovalResponse {}))
    }

    pub(super) async fn reload_certificates(
        &self,
        _: Request<v1::ReloadCertificatesRequest>,
    ) -> Result<Response<v1::Certificate>, Status> {
        if let Some(certs) = self.node.identity.certs().cloned() {
            // What is wrong with the files is in the answer.
            let reloaded = tokio::task::spawn_blocking(move || drop(certs.reload())).await;
            reloaded.map_err(|error| refuse(Refusal::new(Reason::Internal, "", error.to_string())))?;
        }
        let certificate = self.node.status().certificate;
        let without = || refuse(Refusal::new(Reason::RequestMalformed, "", "this node has no certificate"));
        certificate.map(Response::new).ok_or_else(without)
    }

    pub(super) async fn record_drill(
        &self,
        request: Request<v1::RecordDrillRequest>,
    ) -> Result<Response<v1::RecordDrillResponse>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let request = drills::to_append(request.into_inner());
        let appended = append_to_system(&self.node, &*self.node.peers, &caller, &request.into()).await?;
        Ok(Response::new(v1::RecordDrillResponse { receipt: appended.receipts.into_iter().next() }))
    }

    pub(super) async fn list_units(
        &self,
        request: Request<v1::ListUnitsRequest>,
    ) -> Result<Response<v1::ListUnitsResponse>, Status> {
        let request = request.into_inner();
        // A group that does not run has units, too.
        if request.group >= self.node.groups.count() {
            self.node.group(request.group).map_err(refuse)?;
        }
        Ok(Response::new(self.node.list_units(&request)))
    }

    pub(super) async fn cut_archive(
        &self,
        request: Request<v1::CutArchiveRequest>,
    ) -> Result<Response<v1::CutArchiveResponse>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let request = request.into_inner();
        let group = self.node.group(request.group).map_err(refuse)?;
        if !group.is_leader() {
            let send =
                |mut leader: AdminClient<Channel>, request| async move { leader.cut_archive(request).await };
            return self.at_leader(&group, caller, request, send).await;
        }
        let index = self.node.cut(request.group).await.map_err(refuse)?;
        Ok(Response::new(v1::CutArchiveResponse { index }))
    }

    pub(super) async fn read_log(
        &self,
        request: Request<v1::ReadLogRequest>,
    ) -> Result<Response<v1::ReadLogResponse>, Status> {
        let asker = asker_of(&self.node, &request, self.from_peers)?;
        backup::read_log(&self.node, &asker, self.from_peers, request.into_inner()).await.map_err(refuse)
    }

    pub(super) async fn read_checkpoint(
        &self,
        request: Request<v1::ReadCheckpointRequest>,
    ) -> Result<Response<v1::ReadCheckpointResponse>, Status> {
        let asker = asker_of(&self.node, &request, self.from_peers)?;
        backup::read_checkpoint(&self.node, &asker, self.from_peers, request.get_ref()).await.map_err(refuse)
    }

    pub(super) async fn report_backup(
        &self,
        request: Request<v1::ReportBackupRequest>,
    ) -> Result<Response<v1::BackupStatus>, Status> {
        let asker = asker_of(&self.node, &request, self.from_peers)?;
        backup::report(&self.node, &asker, self.from_peers, request.get_ref()).await.map(Response::new)
    }

    pub(super) async fn raise_level(
        &self,
        request: Request<v1::RaiseLevelRequest>,
    ) -> Result<Response<v1::RaiseLevelResponse>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let request = request.into_inner();
        let zero = self.node.group_zero().map_err(refuse)?;
        if !zero.is_leader() {
            let send =
                |mut leader: AdminClient<Channel>, request| async move { leader.raise_level(request).await };
            return self.at_leader(&zero, caller, request, send).await;
        }
        let level = level::raise(&self.node, request.level).await.map_err(refuse)?;
        Ok(Response::new(v1::RaiseLevelResponse { level: level.into() }))
    }
}

fn unanswered(why: &str) -> Refusal {
    let why = format!("the leader has not answered ({why}); it may have been done: look at the status");
    Refusal::new(Reason::OutcomeUnknown, "", why)
}

impl AdminService {
    fn named(&self, name: &str, field: &str) -> Result<&topology::Node, Status> {
        let missing =
            || refuse(Refusal::new(Reason::NodeNotFound, field, format!("there is no node {}", quote(name))));
        self.node.topology.node(name).ok_or_else(missing)
    }

    /// Forwards a request to the group's leader, because this node does not lead.
    async fn at_leader<M, T, FF>(
        &self,
        group: &Group,
        caller: Caller,
        request: M,
        send: impl FnOnce(AdminClient<Channel>, Request<M>) -> FF,
    ) -> Result<Response<T>, Status>
    where
        FF: Future<Output = Result<Response<T>, Status>>,
    {
        let no_leader = |why: &str| {
            let why = format!("this node does not lead group {}, and {why}; nothing was done", group.id());
            Err(refuse(Refusal::new(Reason::NoLeader, "", why)))
        };
        let Some(leader) = group.leader() else {
            return answer(&self.node, group, no_leader("nobody leads now"));
        };
        if caller.hops > 0 {
            // The forwarding node will have learnt of the leader by now.
            return answer(&self.node, group, no_leader("leadership is moving"));
        }
        let client = self.node.peers.admin(leader);
        let client =
            client.map_err(|unknown| refuse(Refusal::new(Reason::Internal, "", unknown.to_string())))?;
        let result = match tokio::time::timeout(
            FORWARD_TIMEOUT,
            send(client, forwarded_for(&self.node.peers, request, &caller)),
        )
        .await
        {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) if Refusal::from_status(&status).is_some() => Err(status),
            Ok(Err(status)) if never_sent(&status) => no_leader("the one that led cannot be reached"),
            Ok(Err(status)) => Err(refuse(unanswered(status.message()))),
            Err(_) => Err(refuse(unanswered("it takes too long"))),
        };
        answer(&self.node, group, result)
    }
}
