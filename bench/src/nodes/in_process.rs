//! Nodes as five servers in this process, for profilers. Their memory and CPU cannot be measured separately.

use std::path::Path;

use anyhow::{Context, Result};
use tercet_proto::topology::Topology;
use tercet_server::server::{Server, ServerConfig};

use super::metrics_of;

/// Five servers.
pub(crate) struct InProcess {
    servers: Vec<Server>,
    metrics: Vec<String>,
}

impl InProcess {
    /// Starts all nodes of the topology with their data below `dir`.
    pub(crate) async fn start(topology: &Topology, dir: &Path) -> Result<Self> {
        let mut servers = Vec::new();
        for node in &topology.nodes {
            let config = ServerConfig::new(topology.clone(), &node.name, dir.join(&node.name));
            let server = Box::pin(Server::start(config)).await;
            servers.push(server.with_context(|| format!("starting node {}", node.name))?);
        }
        Ok(Self { servers, metrics: metrics_of(topology) })
    }

    pub(super) fn metrics(&self) -> &[String] {
        &self.metrics
    }

    pub(super) async fn stop(self) {
        for server in self.servers {
            Box::pin(server.stop()).await;
        }
    }
}
