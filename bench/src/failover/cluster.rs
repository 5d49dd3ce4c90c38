//! Five node processes with links that have the declared delays between zones and can be cut by zone.
//!
//! Invariants: every connection between two zones, and every one of the client, goes through a proxy; within a zone nodes dial each
//! other directly; the processes end with this one.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use tercet_proto::client::{Client, ClientOptions};
use tercet_proto::topology::{DiskSetting, Topology};
use tercet_proto::v1;
use tercet_testbed::launcher::write_topology;
use tercet_testbed::proxy::{Endpoint, LinkFault, LinkShape, Network};

use crate::nodes::{Processes, topology};

const POLL: Duration = super::POLL;
/// A follower that lags by more is not caught up.
const LAG_MAX: u64 = 64;
/// A follower that has been silent for longer is not in contact.
const CONTACT_MAX_MS: u64 = 400;

/// How a zone is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fault {
    /// Its processes are killed with SIGKILL
    Kill,
    /// Nothing passes to it or from it
    Blackhole,
}

impl Fault {
    /// How long clients should wait at most after it, in milliseconds: in the median, and ever.
    pub(crate) fn marks_ms(self) -> (f64, f64) {
        match self {
            Self::Kill => (400.0, 1_000.0),
            Self::Blackhole => (800.0, 1_500.0),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Kill => "kill -9",
            Self::Blackhole => "blackhole",
        })
    }
}

/// The number of the only fault that a link can have.
const CUT: u64 = 1;

/// The zone of an endpoint. None: it is the client.
fn zone_at(topology: &Topology, end: Endpoint) -> Option<&str> {
    match end {
        Endpoint::Clients => None,
        Endpoint::Node(id) => topology.nodes.iter().find(|node| node.id == id).map(|node| node.zone.as_str()),
    }
}

/// Half the declared round trip between two zones, for each direction. The client is near to all of them.
fn shape_between(topology: &Topology, from: Endpoint, to: Endpoint) -> LinkShape {
    let zones = zone_at(topology, from).zip(zone_at(topology, to)).filter(|(from, to)| from != to);
    let round_trip_ms = zones.and_then(|(from, to)| topology.rtt_ms(from, to)).unwrap_or(0.0);
    LinkShape { delay: Duration::from_secs_f64(round_trip_ms / 2e3), ..LinkShape::default() }
}

/// The name of a node's own topology file, in which the nodes of other zones have the addresses of proxies.
fn topology_file(node: &str) -> String {
    format!("topology-{node}.toml")
}

/// The nodes, their links, and their current faults.
pub(crate) struct FaultyCluster {
    network: Network,
    /// The proxy that the client uses for each node.
    client_proxies: BTreeMap<u64, String>,
    nodes: Processes,
    observer: Client,
}

impl FaultyCluster {
    /// Starts the default topology below `dir`.
    pub(crate) async fn start(tercet: &Path, dir: &Path, disk: DiskSetting) -> Result<Self> {
        let topology = topology(disk)?;
        let observer = Client::connect(
            topology.nodes.iter().map(|node| node.client.clone()).collect(),
            ClientOptions { attempt_timeout: Duration::from_secs(1), ..ClientOptions::default() },
        )?;
        let nodes = topology.nodes.iter().map(|node| Endpoint::Node(node.id));
        let endpoints: Vec<Endpoint> = nodes.chain([Endpoint::Clients]).collect();
        let mut network = Network::new(&endpoints, |from, to| shape_between(&topology, from, to), 0)?;
        let mut client_proxies = BTreeMap::new();
        for from in &topology.nodes {
            let mut view = topology.clone();
            for target in view.nodes.iter_mut().filter(|node| node.zone != from.zone) {
                target.peer =
                    network.proxy_to_node(Endpoint::Node(from.id), target.id, &target.peer, None).await?;
            }
            write_topology(&view, &dir.join(topology_file(&from.name)))?;
            let proxy = network.proxy_to_node(Endpoint::Clients, from.id, &from.client, None).await?;
            client_proxies.insert(from.id, proxy);
        }
        let mut nodes = Processes::new(&topology, tercet, dir, None)?;
        for node in &topology.nodes {
            nodes.start_node(&node.name, &topology_file(&node.name), &[])?;
        }
        Ok(Self { network, client_proxies, nodes, observer })
    }

    /// The topology, with the nodes' own addresses.
    pub(crate) fn topology(&self) -> &Topology {
        &self.nodes.topology
    }

    /// The zone of a node; empty if there is no such node.
    pub(crate) fn zone_of(&self, name: &str) -> String {
        self.nodes.topology.node(name).map(|node| node.zone.clone()).unwrap_or_default()
    }

    /// Where the nodes listen for clients, without proxies.
    pub(crate) fn client_addresses(&self) -> Vec<String> {
        self.nodes.topology.nodes.iter().map(|node| node.client.clone()).collect()
    }

    /// Raft's timing, in words.
    pub(crate) fn timing(&self) -> String {
        let timing = self.nodes.topology.timing();
        format!(
            "heartbeat {} ms, election {} to {} ms",
            timing.heartbeat_ms, timing.election_min_ms, timing.election_max_ms
        )
    }

    /// A client that connects through the proxies.
    pub(crate) fn client(&self) -> Result<Client> {
        let options = ClientOptions {
            address_map: self.client_proxies.iter().map(|(id, address)| (*id, address.clone())).collect(),
            ..ClientOptions::default()
        };
        Ok(Client::connect(self.client_proxies.values().cloned().collect(), options)?)
    }

    /// A client that no fault affects.
    pub(crate) fn observer(&self) -> Result<Client> {
        Ok(Client::connect(self.client_addresses(), ClientOptions::default())?)
    }

    /// Waits until all nodes see one leader, and the leader has all of them in contact and caught up; returns its name.
    pub(crate) async fn settled(&mut self, patience: Duration) -> Result<String> {
        let deadline = Instant::now() + patience;
        loop {
            self.nodes.check()?;
            let mut seen = Vec::new();
            for node in &self.nodes.topology.nodes {
                seen.extend(self.observer.status(&node.client).await.ok());
            }
            match settled_leader(&seen, self.nodes.topology.nodes.len()) {
                Ok(leader) => return Ok(leader),
                Err(why) if Instant::now() >= deadline => {
                    bail!("the nodes have not settled within {patience:?}: {why}")
                }
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Loses the zone of this node; returns the zone's name.
    pub(crate) fn lose_zone_of(&mut self, leader: &str, fault: Fault) -> Result<String> {
        let zone = self.zone_of(leader);
        match fault {
            Fault::Blackhole => self.cut(&zone, true),
            Fault::Kill => {
                // The leader first, because anything that the others could still do would only help.
                let others = self.names_in(&zone).into_iter().filter(|name| name != leader);
                for name in std::iter::once(leader.to_owned()).chain(others) {
                    self.nodes.kill(&name)?;
                }
            }
        }
        Ok(zone)
    }

    /// Undoes the loss of a zone.
    pub(crate) fn restore(&mut self, zone: &str, fault: Fault) -> Result<()> {
        match fault {
            Fault::Blackhole => self.cut(zone, false),
            Fault::Kill => {
                for name in self.names_in(zone) {
                    self.nodes.start_node(&name, &topology_file(&name), &[])?;
                }
            }
        }
        Ok(())
    }

    fn names_in(&self, zone: &str) -> Vec<String> {
        let nodes = self.nodes.topology.nodes.iter().filter(|node| node.zone == zone);
        nodes.map(|node| node.name.clone()).collect()
    }

    fn cut(&self, zone: &str, cut: bool) {
        let is_in = |end| zone_at(&self.nodes.topology, end) == Some(zone);
        for link in self.network.links().filter(|link| is_in(link.from()) != is_in(link.to())) {
            if cut {
                link.impose(CUT, LinkFault::Blackhole);
            } else {
                link.lift(CUT);
            }
        }
    }
}

/// The leader, if the statuses of all `nodes` agree on it and it has all others caught up.
fn settled_leader(seen: &[v1::NodeStatus], nodes: usize) -> Result<String, String> {
    if seen.len() < nodes {
        return Err(format!("{} of {nodes} nodes answer", seen.len()));
    }
    let groups: Vec<&v1::GroupStatus> = seen.iter().filter_map(|status| status.groups.first()).collect();
    let leader = groups.first().map(|group| group.leader.clone()).unwrap_or_default();
    if leader.is_empty() || groups.iter().any(|group| group.leader != leader) {
        return Err("they do not agree on a leader".to_owned());
    }
    let leads = groups.iter().find(|group| group.is_leader()).ok_or("nobody says that it leads")?;
    for replica in &leads.replicas {
        let lag = leads.last_index.saturating_sub(replica.matched_index);
        if lag > LAG_MAX || replica.last_contact_ms.is_none_or(|ms| ms > CONTACT_MAX_MS) {
            return Err(format!(
                "{} lags by {lag}, last contact {:?} ms",
                replica.node, replica.last_contact_ms
            ));
        }
    }
    Ok(leader)
}
