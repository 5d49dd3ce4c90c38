//! The nodes of `tercet dev`: all nodes of a topology in one process.
//!
//! Invariant: either all nodes run or none does: after a failure, the nodes that were started are stopped before the failure is
//! reported.

use std::net::TcpListener;
use std::path::Path;

use futures::FutureExt;
use futures::future::{join_all, select_all};
use tercet_proto::topology::{DiskSetting, Topology};

use super::delay::{Distances, LinkDelay};
use super::pki::Pki;
use crate::server::{Server, ServerConfig, ServerError, StartOptions};
use tercet_cli::exit::Failure;

/// The running servers: one for each node of the topology, six by default.
pub(crate) struct DevCluster {
    servers: Vec<Server>,
    scheme: &'static str,
}

impl DevCluster {
    /// Starts every node. Each has its own directory below `data_dir`, named after the node. An older one is migrated.
    ///
    /// # Errors
    /// A port that is in use, an unknown site, or another reason why a node does not start. Nothing is left running.
    pub(crate) async fn start(
        topology: &Topology,
        data_dir: &Path,
        delays: &[LinkDelay],
        pki: Option<&Pki>,
        port_hint: &str,
        form_level: u16,
    ) -> Result<Self, Failure> {
        check_ports(topology, port_hint)?;
        let distances = Distances::new(topology, delays).map_err(Failure::input)?;
        let mut configs = configs(&distances, data_dir);
        for config in &mut configs {
            config.certs = pki.map(|pki| pki.open(&config.node)).transpose()?;
        }
        let mut options = StartOptions::default();
        (options.form_level, options.migrate) = (form_level, true);
        let start = |config| Box::pin(Server::start_with_options(config, options.clone()));
        let started = join_all(configs.into_iter().map(start)).await;
        let mut servers = Vec::new();
        let mut failure = None;
        for result in started {
            match result {
                Ok(server) => servers.push(server),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        let cluster = Self { servers, scheme: if pki.is_some() { "https" } else { "http" } };
        match failure {
            None => Ok(cluster),
            Some(error) => {
                cluster.stop().await;
                match error {
                    ServerError::Identity(error) => Err(error.into()),
                    error => Err(Failure::failed(error.to_string())),
                }
            }
        }
    }

    /// The client addresses of the nodes, in the topology's order.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.servers.iter().map(|server| format!("{}://{}", self.scheme, server.client_address())).collect()
    }

    /// Names the nodes and their client addresses, one line each.
    pub(crate) fn describe(&self) -> Vec<String> {
        let line = |server: &Server| {
            format!("node {} serving clients on {}", server.node(), server.client_address())
        };
        self.servers.iter().map(line).collect()
    }

    /// Completes when a node cannot continue, and returns its name and the reason.
    pub(crate) async fn failed(&self) -> (String, String) {
        if self.servers.is_empty() {
            return std::future::pending().await;
        }
        let failures = self
            .servers
            .iter()
            .map(|server| async { (server.node().to_owned(), server.failed().await) }.boxed());
        select_all(failures).await.0
    }

    /// Stops every node cleanly.
    pub(crate) async fn stop(self) {
        join_all(self.servers.into_iter().map(|server| Box::pin(server.stop_with_all()))).await;
    }
}

fn configs(distances: &Distances, data_dir: &Path) -> Vec<ServerConfig> {
    let topology = &distances.topology;
    // The default falls back to the portable disk, because a new user's machine may lack io_uring. A topology file that asks for
    // the portable disk gets it.
    let disk = match topology.storage.disk {
        DiskSetting::Portable => DiskSetting::Portable,
        DiskSetting::IoUring | DiskSetting::Auto => DiskSetting::Auto,
    };
    topology
        .nodes
        .iter()
        .map(|node| ServerConfig {
            disk,
            distances: distances.of(node.id),
            ..ServerConfig::trial(topology.clone(), &node.name, data_dir.join(&node.name))
        })
        .collect()
}

/// Checks every port before anything is started or written, so that the message can name the node and a solution.
fn check_ports(topology: &Topology, hint: &str) -> Result<(), Failure> {
    for node in &topology.nodes {
        let addresses =
            [("peer", Some(&node.peer)), ("client", Some(&node.client)), ("metrics", node.metrics.as_ref())];
        for (what, address) in addresses {
            let Some(address) = address else { continue };
            if let Err(error) = TcpListener::bind(address) {
                let message = match error.kind() {
                    std::io::ErrorKind::AddrInUse => format!(
                        "{address} ({what} address of node {}) is taken by another process; {hint}",
                        node.name
                    ),
                    _ => format!("{address} ({what} address of node {}): {error}", node.name),
                };
                return Err(Failure::failed(message));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A topology with addresses that no other test uses.
    fn free_topology() -> Topology {
        let mut topology = Topology::default_on(7_000).expect("the default");
        let free = || crate::loopback::free_address().expect("an address").to_string();
        for node in &mut topology.nodes {
            (node.peer, node.client, node.metrics) = (free(), free(), Some(free()));
        }
        topology
    }

    #[test]
    fn a_taken_port_is_named_with_its_node_and_the_way_out() {
        let topology = free_topology();
        check_ports(&topology, "use --base-port").expect("all free");
        let address = &topology.nodes[2].client;
        let _held = TcpListener::bind(address).expect("free");
        let failure = check_ports(&topology, "use --base-port").expect_err("taken");
        assert_eq!(
            failure.message,
            format!("{address} (client address of node b1) is taken by another process; use --base-port")
        );
    }

    #[test]
    fn every_node_has_its_own_directory_and_a_disk_that_falls_back() {
        let mut topology = Topology::default_on(7_000).expect("the default");
        let configs_of = |topology: &Topology| {
            configs(&Distances::new(topology, &[]).expect("no delays"), Path::new("data/dev"))
        };
        let made = configs_of(&topology);
        let dirs: Vec<String> = made.iter().map(|config| config.data_dir.display().to_string()).collect();
        assert_eq!(dirs, ["a1", "a2", "b1", "b2", "c1"].map(|name| format!("data/dev/{name}")));
        assert!(made.iter().all(|config| config.disk == DiskSetting::Auto));
        topology.storage.disk = DiskSetting::Portable;
        let made = configs_of(&topology);
        assert!(made.iter().all(|config| config.disk == DiskSetting::Portable));
    }
}
