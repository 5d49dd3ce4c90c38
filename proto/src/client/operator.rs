//! The client's calls that show and operate a cluster: status, members, policies, takeovers, drills and access.

use super::router::Prefer;
use super::run::Call;
use super::{Client, ClientError, admin};
use crate::v1;
use crate::v1::peer_client::PeerClient;

impl Client {
    /// The status of the node at this endpoint. Makes one attempt and asks no other node.
    pub async fn status(&self, endpoint: &str) -> Result<v1::NodeStatus, ClientError> {
        let request = v1::GetStatusRequest {};
        let limit = self.shared.options.attempt_timeout;
        let send = |channel, request| async move { admin(channel).get_status(request).await };
        self.run_at(Call::read(None, Prefer::Any), endpoint, request, limit, send).await
    }

    /// Lets the node with this peer address found a cluster. Makes one attempt, and needs a node's certificate.
    #[doc(hidden)]
    pub async fn found(
        &self,
        peer: &str,
        request: v1::FoundRequest,
    ) -> Result<v1::FoundResponse, ClientError> {
        let limit = self.shared.options.attempt_timeout;
        let send = |channel, request| async move { PeerClient::new(channel).found(request).await };
        self.run_at(Call::read(None, Prefer::Any), peer, request, limit, send).await
    }

    /// The topology, from any node.
    pub async fn topology(&self) -> Result<v1::TopologyInfo, ClientError> {
        let call = Call::read(None, Prefer::Any);
        let request = v1::GetTopologyRequest {};
        self.run(call, request, |channel, request| async move { admin(channel).get_topology(request).await })
            .await
    }

    /// Moves a group's leadership to the named node.
    pub async fn transfer_leader(
        &self,
        group: u32,
        to: &str,
    ) -> Result<v1::TransferLeaderResponse, ClientError> {
        self.move_leader(v1::TransferLeaderRequest { group, to: to.to_owned(), ..Default::default() }).await
    }

    /// Moves a group's leadership to a node or to where it belongs, or checks whether that is possible.
    pub async fn move_leader(
        &self,
        request: v1::TransferLeaderRequest,
    ) -> Result<v1::TransferLeaderResponse, ClientError> {
        let call = Call::write(None);
        self.run(
            call,
            request,
            |channel, request| async move { admin(channel).transfer_leader(request).await },
        )
        .await
    }

    /// Begins, extends or ends a planned operation, through the leader of group 0.
    pub async fn set_operation(
        &self,
        request: v1::SetOperationRequest,
    ) -> Result<v1::SetOperationResponse, ClientError> {
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).set_operation(request).await
        })
        .await
    }

    /// Changes one node's membership in a group.
    pub async fn change_member(
        &self,
        request: v1::ChangeMemberRequest,
    ) -> Result<v1::ChangeMemberResponse, ClientError> {
        let call = Call::write(None);
        self.run(call, request, |channel, request| async move { admin(channel).change_member(request).await })
            .await
    }

    /// Makes a file's content the cluster's topology, through the leader of group 0.
    pub async fn apply_topology(&self, toml: String) -> Result<v1::ApplyTopologyResponse, ClientError> {
        let request = v1::ApplyTopologyRequest { toml };
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).apply_topology(request).await
        })
        .await
    }

    /// Raises the cluster's level, through the leader of group 0. 0 means the highest level that every node supports.
    pub async fn raise_level(&self, level: u32) -> Result<v1::RaiseLevelResponse, ClientError> {
        let request = v1::RaiseLevelRequest { level };
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).raise_level(request).await
        })
        .await
    }

    /// One group's policy for class `geo` without the remote site.
    pub async fn policy(&self, group: u32) -> Result<v1::GroupPolicy, ClientError> {
        let request = v1::GetPolicyRequest { group };
        self.run(Call::read(None, Prefer::Any), request, |channel, request| async move {
            admin(channel).get_policy(request).await
        })
        .await
    }

    /// Changes a group's policy. Setting the same policy again has no further effect.
    pub async fn set_policy(&self, request: v1::SetPolicyRequest) -> Result<v1::GroupPolicy, ClientError> {
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).set_policy(request).await
        })
        .await
    }

    /// Describes what a takeover by the contacted node would do.
    pub async fn plan_takeover(
        &self,
        request: v1::PlanTakeoverRequest,
    ) -> Result<v1::TakeoverPlan, ClientError> {
        self.run(Call::read(None, Prefer::Any), request, |channel, request| async move {
            admin(channel).plan_takeover(request).await
        })
        .await
    }

    /// Lets the contacted node continue alone, or resumes such a takeover.
    pub async fn take_over(&self, request: v1::TakeoverRequest) -> Result<v1::TakeoverResponse, ClientError> {
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).takeover(request).await
        })
        .await
    }

    /// The certificate of the takeover that began `epoch`, or the newest one for 0: which entries it has carried on.
    pub async fn certificate(&self, epoch: u64) -> Result<v1::PositionCertificate, ClientError> {
        let request = v1::GetCertificateRequest { epoch };
        self.run(Call::read(None, Prefer::Any), request, |channel, request| async move {
            admin(channel).get_certificate(request).await
        })
        .await
    }

    /// The histories that takeovers and restores have abandoned.
    #[doc(hidden)]
    pub async fn recovery(&self) -> Result<v1::Recovery, ClientError> {
        self.recovery_with(v1::GetRecoveryRequest::default()).await
    }

    /// Like [`Self::recovery`], with the record that the request asks for.
    #[doc(hidden)]
    pub async fn recovery_with(&self, request: v1::GetRecoveryRequest) -> Result<v1::Recovery, ClientError> {
        self.run(Call::read(None, Prefer::Any), request, |channel, request| async move {
            admin(channel).get_recovery(request).await
        })
        .await
    }

    /// Records what a salvage has found.
    #[doc(hidden)]
    pub async fn record_salvage(
        &self,
        request: v1::RecordSalvageRequest,
    ) -> Result<v1::AbandonedHistory, ClientError> {
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).record_salvage(request).await
        })
        .await
    }

    /// Records where the logs of an old data directory end.
    #[doc(hidden)]
    pub async fn record_end(&self, end: v1::OldEnd) -> Result<v1::AbandonedHistory, ClientError> {
        self.run(Call::write(None), v1::RecordEndRequest { end: Some(end) }, |channel, request| async move {
            admin(channel).record_end(request).await
        })
        .await
    }

    /// Lists the files of a node's old data directory, or reads a piece of one.
    #[doc(hidden)]
    pub async fn read_old_directory(
        &self,
        request: v1::ReadOldDirectoryRequest,
    ) -> Result<v1::ReadOldDirectoryResponse, ClientError> {
        self.run(Call::read(None, Prefer::Any), request, |channel, request| async move {
            admin(channel).read_old_directory(request).await
        })
        .await
    }

    /// Closes an abandoned history although entries may be missing.
    #[doc(hidden)]
    pub async fn write_off_history(
        &self,
        request: v1::WriteOffHistoryRequest,
    ) -> Result<v1::AbandonedHistory, ClientError> {
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).write_off_history(request).await
        })
        .await
    }

    /// Aborts a takeover for which the contacted node has stopped.
    pub async fn abort_takeover(&self) -> Result<v1::AbortTakeoverResponse, ClientError> {
        let request = v1::AbortTakeoverRequest {};
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).abort_takeover(request).await
        })
        .await
    }

    /// Imposes a drill's faults on the lines of the node at this endpoint, or keeps them for longer.
    pub async fn inject_fault(
        &self,
        endpoint: &str,
        request: v1::InjectFaultRequest,
    ) -> Result<v1::InjectFaultResponse, ClientError> {
        let limit = self.shared.options.attempt_timeout;
        let send = |channel, request| async move { admin(channel).inject_fault(request).await };
        self.run_at(Call::write(None), endpoint, request, limit, send).await
    }

    /// Ends the faults of a drill on the lines of the node at this endpoint; 0: an operator ends whatever drill there is.
    pub async fn heal_faults(
        &self,
        endpoint: &str,
        operation: u64,
    ) -> Result<v1::HealFaultsResponse, ClientError> {
        let request = v1::HealFaultsRequest { operation };
        let limit = self.shared.options.attempt_timeout;
        let send = |channel, request| async move { admin(channel).heal_faults(request).await };
        self.run_at(Call::write(None), endpoint, request, limit, send).await
    }

    /// Writes the digest of a drill's report into the journal `_drills`.
    pub async fn record_drill(
        &self,
        request: v1::RecordDrillRequest,
    ) -> Result<v1::RecordDrillResponse, ClientError> {
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).record_drill(request).await
        })
        .await
    }

    /// The access table.
    pub async fn access(&self) -> Result<v1::AccessTable, ClientError> {
        let call = Call::read(None, Prefer::Leader);
        self.run(call, v1::GetAccessRequest {}, |channel, request| async move {
            admin(channel).get_access(request).await
        })
        .await
    }

    /// Replaces the access table, through the leader of group 0.
    pub async fn set_access(&self, request: v1::SetAccessRequest) -> Result<v1::AccessTable, ClientError> {
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).set_access(request).await
        })
        .await
    }

    /// The events of the node at this endpoint from now on, as the node streams them. The stream is not reopened.
    pub async fn watch_events(&self, endpoint: &str) -> Result<tonic::Streaming<v1::Event>, ClientError> {
        let request = v1::WatchEventsRequest {};
        let limit = self.shared.options.attempt_timeout;
        let send = |channel, request| async move { admin(channel).watch_events(request).await };
        self.run_at(Call::read(None, Prefer::Any), endpoint, request, limit, send).await
    }
}
