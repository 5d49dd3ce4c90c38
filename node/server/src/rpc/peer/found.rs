//! Answers `tercet init`, which repeats its call at every node until the cluster serves.
//!
//! Invariant: a cluster that has an access table keeps it.

use std::future::ready;

use serde_json::json;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tonic::{Request, Response, Status};

use super::PeerService;
use crate::access::Table;
use crate::controller::access;
use crate::node::Node;
use crate::rpc::bodies::Visitor;
use crate::rpc::{audit, is_serving, refuse};

fn check(node: &Node, request: &v1::FoundRequest) -> Result<(), Refusal> {
    let (cluster, id) = (&node.topology.cluster.name, node.id());
    if request.cluster != *cluster || request.node_id != id {
        let why =
            format!("this is node {id} of the cluster {}, so the topology is not its own", quote(cluster));
        return Err(Refusal::new(Reason::PeerIdentity, "", why));
    }
    if request.access.is_empty() && node.identity.certs().is_none() {
        return Ok(());
    }
    let voters = node.topology.voters().map(|voter| voter.id).collect();
    let checked = Table::parse(&request.access).and_then(|table| access::ensure_replaceable(&table, &voters));
    checked.map_err(|why| Refusal::new(Reason::AccessRefused, "access", why))
}

/// None: the node does not know it yet.
fn table_in_force(node: &Node) -> Option<String> {
    let is_known = *node.access_known.borrow();
    access::show(node).ok().filter(|_| is_known).map(|table| table.toml)
}

impl PeerService {
    pub(in crate::rpc) async fn found(
        &self,
        request: Request<v1::FoundRequest>,
    ) -> Result<Response<v1::FoundResponse>, Status> {
        let (node, author) = (&self.node, Visitor::of(&request).and_then(|connection| connection.author()));
        let request = request.into_inner();
        check(node, &request).map_err(refuse)?;
        node.founding.offer(&request.access, !node.identity.cluster_id().is_empty());
        let (known, is_leader) = (table_in_force(node), node.group_zero().is_ok_and(|zero| zero.is_leader()));
        let serves = known.is_some() && is_serving(node) && !node.is_unregistered();
        let mut is_new_table = serves && node.founding.finish() && known.as_ref() == Some(&request.access);
        // An earlier release, or a trial, has founded it.
        if is_leader && known.as_deref() == Some("") && !request.access.is_empty() {
            let first = v1::SetAccessRequest { toml: request.access.clone(), follows: 0 };
            access::set(node, first).await.map_err(refuse)?;
            is_new_table = true;
        }
        if let Some(author) = author.filter(|_| is_leader && is_new_table) {
            audit::record_change(node, author, ("SetAccess", json!({ "toml": request.access })), ready(()))
                .await?;
        }
        let v1::NodeStatus { cluster_id, warnings, .. } = node.status();
        let serves = serves && !node.lacks_table();
        Ok(Response::new(v1::FoundResponse { cluster_id, access: table_in_force(node), serves, warnings }))
    }
}
