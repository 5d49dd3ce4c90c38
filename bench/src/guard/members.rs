//! The members of a cluster, and how each is reached.
//!
//! Invariants: it only reads; a member that does not answer is a finding, not an error; it has its own connections, so its calls do not
//! wait behind the load.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use futures::future::join_all;
use tercet_proto::client::{Client, ClientOptions};
use tercet_proto::topology::Topology;
use tercet_proto::v1;

use super::attendance::FRESH_MS;
use crate::WrongUsage;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// One member.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) name: String,
    /// Its address for clients.
    pub(crate) endpoint: String,
}

/// All members, in the cluster's order. Former members are left out.
#[derive(Clone)]
pub(crate) struct Members {
    client: Client,
    /// None for nodes that this program has started, whose addresses nobody else can have.
    cluster_id: Option<String>,
    all: Vec<Member>,
}

fn connect(endpoints: Vec<String>, options: &ClientOptions) -> Result<Client> {
    Ok(Client::connect(endpoints, ClientOptions { attempt_timeout: CALL_TIMEOUT, ..options.clone() })?)
}

impl Members {
    /// The nodes of a topology that this program has started.
    pub(crate) fn of_topology(topology: &Topology, options: &ClientOptions) -> Result<Self> {
        let nodes = topology.nodes.iter();
        let all: Vec<Member> = nodes
            .map(|node| Member { id: node.id, name: node.name.clone(), endpoint: node.client.clone() })
            .collect();
        let client = connect(all.iter().map(|member| member.endpoint.clone()).collect(), options)?;
        Ok(Self { client, cluster_id: None, all })
    }

    /// Asks the endpoints for their cluster.
    pub(crate) async fn discover(
        endpoints: &[String],
        options: &ClientOptions,
    ) -> Result<(Self, v1::TopologyInfo)> {
        let client = connect(endpoints.to_vec(), options).context("--endpoints").context(WrongUsage)?;
        let mut info = client.topology().await.context("--endpoints: asking for the topology")?;
        info.nodes.retain(|node| !node.is_former());
        let given = join_all(endpoints.iter().map(|endpoint| client.status(endpoint))).await;
        let given: Vec<_> =
            endpoints.iter().zip(given).filter_map(|(at, status)| Some((at, status.ok()?))).collect();
        let mut ids = given.iter().map(|(_, status)| &status.cluster_id).filter(|id| !id.is_empty());
        let cluster_id =
            ids.next().context("--endpoints: none is a node of a cluster that has been formed")?.clone();
        if ids.any(|id| *id != cluster_id) {
            return Err(anyhow!("--endpoints: they are nodes of more than one cluster").context(WrongUsage));
        }
        let member = |node: &v1::NodeInfo| {
            // An address that was given may be the only way to a node.
            let given = given.iter().find(|(_, status)| status.node_id == node.id);
            let endpoint = given.map_or_else(|| client.endpoint_of(node), |(at, _)| (*at).clone());
            Member { id: node.id, name: node.name.clone(), endpoint }
        };
        let all = info.nodes.iter().map(member).collect();
        Ok((Self { client, cluster_id: Some(cluster_id), all }, info))
    }

    pub(crate) fn cluster_id(&self) -> &str {
        self.cluster_id.as_deref().unwrap_or_default()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.all.iter()
    }

    pub(super) fn identities(&self) -> Vec<(u64, String)> {
        self.iter().map(|member| (member.id, member.name.clone())).collect()
    }

    /// None if the member does not answer, or if something else answers at its address.
    pub(crate) async fn status(&self, member: &Member) -> Option<v1::NodeStatus> {
        let status = self.client.status(&member.endpoint).await.ok()?;
        let is_of_cluster = self.cluster_id.as_ref().is_none_or(|id| *id == status.cluster_id);
        (status.node_id == member.id && is_of_cluster).then_some(status)
    }

    /// The current status of every member.
    pub(super) async fn statuses(&self) -> Vec<Option<v1::NodeStatus>> {
        let conclusive = tokio::time::Instant::now() + Duration::from_millis(2 * FRESH_MS);
        let first = join_all(self.iter().map(|member| self.status(member))).await;
        if first.iter().all(Option::is_some) {
            return first;
        }
        // The others are asked again once they can have missed a member that has only just died.
        tokio::time::sleep_until(conclusive).await;
        let again = self.iter().zip(first).map(async |(member, first)| match first {
            Some(_) => self.status(member).await,
            None => None,
        });
        join_all(again).await
    }

    /// The smallest budget of entries among these groups. None if the caller may not read the policy.
    pub(super) async fn budget_entries(&self, groups: Vec<u32>) -> Option<u64> {
        let policies =
            groups.into_iter().map(|group| tokio::time::timeout(CALL_TIMEOUT, self.client.policy(group)));
        let policies = join_all(policies).await.into_iter().flatten().flatten();
        policies.filter_map(|policy| Some(policy.in_force?.budget_entries)).min()
    }
}
