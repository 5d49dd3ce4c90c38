//! The calls about abandoned histories. The leader of group 0 answers them.

use tercet_proto::v1;
use tercet_proto::v1::admin_client::AdminClient;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::AdminService;
use crate::requests::abandoned;
use crate::rpc::bodies::Visitor;
use crate::rpc::{caller_of, guard, refuse};

impl AdminService {
    pub(in crate::rpc) async fn get_recovery(
        &self,
        request: Request<v1::GetRecoveryRequest>,
    ) -> Result<Response<v1::Recovery>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let (request, zero) = (request.into_inner(), self.node.group_zero().map_err(refuse)?);
        if !zero.is_leader() {
            let send =
                |mut leader: AdminClient<Channel>, request| async move { leader.get_recovery(request).await };
            return self.at_leader(&zero, caller, request, send).await;
        }
        abandoned::answer(&self.node, request).await.map(Response::new).map_err(refuse)
    }

    pub(in crate::rpc) async fn record_salvage(
        &self,
        request: Request<v1::RecordSalvageRequest>,
    ) -> Result<Response<v1::AbandonedHistory>, Status> {
        if !self.from_peers {
            let connection = Visitor::of(&request).cloned();
            guard::ensure_clears_all(&self.node, connection.as_deref()).map_err(refuse)?;
        }
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let (request, zero) = (request.into_inner(), self.node.group_zero().map_err(refuse)?);
        if !zero.is_leader() {
            let send = |mut leader: AdminClient<Channel>, request| async move {
                leader.record_salvage(request).await
            };
            return self.at_leader(&zero, caller, request, send).await;
        }
        abandoned::record_salvage(&self.node, caller.author(), request)
            .await
            .map(Response::new)
            .map_err(refuse)
    }

    pub(in crate::rpc) async fn record_end(
        &self,
        request: Request<v1::RecordEndRequest>,
    ) -> Result<Response<v1::AbandonedHistory>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let (request, zero) = (request.into_inner(), self.node.group_zero().map_err(refuse)?);
        if !zero.is_leader() {
            let send =
                |mut leader: AdminClient<Channel>, request| async move { leader.record_end(request).await };
            return self.at_leader(&zero, caller, request, send).await;
        }
        abandoned::record_end(&self.node, request).await.map(Response::new).map_err(refuse)
    }

    pub(in crate::rpc) async fn write_off_history(
        &self,
        request: Request<v1::WriteOffHistoryRequest>,
    ) -> Result<Response<v1::AbandonedHistory>, Status> {
        let caller = caller_of(&self.node, &request, self.from_peers)?;
        let (request, zero) = (request.into_inner(), self.node.group_zero().map_err(refuse)?);
        if !zero.is_leader() {
            let send = |mut leader: AdminClient<Channel>, request| async move {
                leader.write_off_history(request).await
            };
            return self.at_leader(&zero, caller, request, send).await;
        }
        abandoned::write_off(&self.node, caller.author(), request).await.map(Response::new).map_err(refuse)
    }
}
