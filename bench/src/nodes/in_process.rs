//! Nodes as five servers in this process, for profilers. Their memory and CPU cannot be measured separately.

use std::path::Path;

use anyhow::{Context, Result};
use tercet_proto::topology::Topology;
use tercet_server::server::{Server, ServerConfig};

/// Five servers.
pub(crate) struct InProcess {
    servers: Vec<Server>,
    /// Addresses of the servers' metrics pages.
    pub(super) metrics: Vec<String>,
}

impl InProcess {
    /// Starts all nodes of the topology with their data below `dir`.
    pub(crate) async fn start(topology: &Topology, dir: &Path) -> Result<Self> {
        let mut servers = Vec::new();
        for node in &topology.nodes {
            let config = ServerConfig::trial(topology.clone(), &node.name, dir.join(&node.name));
            let server = Box::pin(Server::start(config)).await;
            servers.push(server.with_context(|| format!("starting node {}", node.name))?);
        }
        Ok(Self { servers, metrics: topology.nodes.iter().filter_map(|node| node.metrics.clone()).collect() })
    }

    pub(super) async fn stop(self) {
        for server in self.servers {
            Box::pin(server.stop()).await;
        }
    }
}
