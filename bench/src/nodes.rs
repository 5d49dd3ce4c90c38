//! The nodes under load: five real `tercet serve` processes, one process with five servers in it, or a cluster elsewhere.
//!
//! Invariants: no started process outlives the benchmark; every started node has its own data directory and its own ports on loopback;
//! both kinds that are started run with the same topology.

mod counters;
mod in_process;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures::future::join_all;
use tercet_program::loopback::free_address;
use tercet_proto::client::Client;
use tercet_proto::tls::Certs;
use tercet_proto::topology::{DiskSetting, Node, Role, Topology};
use tercet_testbed::launcher::default_topology;
use tercet_testbed::pki::Pki;

use crate::machine::mebibytes;

pub(crate) use counters::{LogCounters, metrics_page};
pub(crate) use in_process::InProcess;
pub(crate) use tercet_testbed::processes::{Processes, TOPOLOGY_FILE};
pub(crate) use usage::{Usage, bytes_below, cpu_seconds_with_children, ticks_per_second};

/// Nodes of the default topology.
pub(crate) const DEFAULT_NODES: usize = 5;
/// How long five nodes may take until all answer and know a leader.
const START_PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// Running nodes.
pub(crate) enum Nodes {
    /// One process per node, so that the memory and CPU of each can be measured.
    Processes(Box<Processes>),
    /// For profilers: one process holds all nodes and the load.
    InProcess(InProcess),
    /// Not started by this benchmark. Only their clients' ports are known.
    Elsewhere,
}

impl Nodes {
    /// The use of CPU and memory so far by each process on this machine: name and usage.
    pub(crate) fn usage(&self) -> Result<Vec<(String, Usage)>> {
        match self {
            Self::Processes(processes) => processes
                .running
                .keys()
                .map(|name| Ok((name.clone(), Usage::of(processes.pid(name)?)?)))
                .collect(),
            Self::InProcess(_) => Ok(vec![("all five and the load".into(), Usage::of(std::process::id())?)]),
            Self::Elsewhere => Ok(Vec::new()),
        }
    }

    /// The highest peak memory of any running node.
    pub(crate) fn peak_mebibytes(&self) -> Result<f64> {
        Ok(mebibytes(self.usage()?.iter().map(|(_, usage)| usage.peak_bytes).max().unwrap_or(0)))
    }

    /// A node's CPU time so far, and the part of it spent applying proposals, in microseconds.
    pub(crate) async fn cpu_us(&self, node: &str) -> Result<[f64; 2]> {
        let Self::Processes(processes) = self else { bail!("{node} has no process of its own") };
        let address = processes.metrics(node).context("no metrics address")?;
        counters::cpu_us(&address, self.certs().map(|certs| certs.current()).as_deref()).await
    }

    /// Kills a node's process, and forgets the node.
    pub(crate) fn kill(&mut self, node: &str) -> Result<()> {
        let Self::Processes(processes) = self else { bail!("{node} has no process of its own") };
        processes.kill(node)
    }

    /// The environment variable that gives the load's certificates to a `tercet` command, if the nodes speak TLS.
    pub(crate) fn certs_variable(&self) -> Option<(&'static str, String)> {
        self.pki().map(Pki::of_clients)
    }

    fn pki(&self) -> Option<&Pki> {
        let Self::Processes(processes) = self else { return None };
        processes.launcher.pki.as_ref()
    }

    /// The writes of all logs since the nodes were started; none for a cluster elsewhere.
    pub(crate) async fn log_counters(&self) -> Result<Option<LogCounters>> {
        let metrics = match self {
            Self::Processes(processes) => {
                processes.running.keys().filter_map(|name| processes.metrics(name)).collect()
            }
            Self::InProcess(servers) => servers.metrics.clone(),
            Self::Elsewhere => return Ok(None),
        };
        counters::read(&metrics, self.certs().map(|certs| certs.current()).as_deref()).await.map(Some)
    }

    /// The load's certificates, if the nodes speak TLS.
    pub(crate) fn certs(&self) -> Option<&Arc<Certs>> {
        self.pki().map(|pki| &pki.clients)
    }

    /// An error if one of them has ended.
    pub(crate) fn check(&mut self) -> Result<()> {
        match self {
            Self::Processes(processes) => processes.check(),
            Self::InProcess(_) | Self::Elsewhere => Ok(()),
        }
    }

    /// Stops all that were started.
    pub(crate) async fn stop(self) -> Result<()> {
        match self {
            Self::Processes(processes) => processes.stop(),
            Self::InProcess(servers) => {
                servers.stop().await;
                Ok(())
            }
            Self::Elsewhere => Ok(()),
        }
    }
}

/// The default topology (2-2-1) on free addresses.
pub(crate) fn topology(disk: DiskSetting) -> Result<Topology> {
    default_topology("bench", disk, free_address).context("finding free addresses")
}

/// Adds voters to the zones in turn, until the default topology has `count` nodes.
pub(crate) fn grow(topology: &mut Topology, count: usize) -> Result<()> {
    let free = || free_address().map(|address| address.to_string()).context("finding free addresses");
    for at in topology.nodes.len()..count {
        let zone = topology.zones[at % topology.zones.len()].name.clone();
        let name = format!("{zone}{}", at / topology.zones.len() + 1);
        let id = at as u64 + 1;
        topology.nodes.push(Node {
            id,
            name,
            zone,
            peer: free()?,
            client: free()?,
            metrics: Some(free()?),
            role: Role::Voter,
        });
        // All peers call from this machine's address.
        topology.limits.peer_connections_per_address = topology.limits.peer_connections;
    }
    Ok(())
}

/// Waits until the nodes at these addresses answer and agree on a leader of group 0; returns its name and its description of the disk.
/// Of a cluster elsewhere a majority is enough: that one of its nodes is down may be what is measured.
pub(crate) async fn ready(
    nodes: &mut Nodes,
    addresses: &BTreeMap<String, String>,
    client: &Client,
) -> Result<(String, String)> {
    let deadline = Instant::now() + START_PATIENCE;
    let enough = match nodes {
        Nodes::Elsewhere => addresses.len() / 2 + 1,
        Nodes::Processes(_) | Nodes::InProcess(_) => addresses.len(),
    };
    loop {
        nodes.check()?;
        let statuses = join_all(addresses.values().map(|address| client.status(address))).await;
        let statuses: Vec<_> = statuses.into_iter().flatten().collect();
        let leaders: Vec<&String> =
            statuses.iter().filter_map(|status| Some(&status.groups.first()?.leader)).collect();
        let is_agreed = |leader: &String| leaders.iter().filter(|other| **other == leader).count() >= enough;
        // Followers go on naming a leader for a moment after it has died, so it must answer itself.
        if let Some(leader) = statuses.iter().find(|status| is_agreed(&status.node)) {
            return Ok((leader.node.clone(), leader.disk.clone()));
        }
        if Instant::now() >= deadline {
            bail!("the nodes have no leader after {START_PATIENCE:?}; they see {leaders:?}");
        }
        tokio::time::sleep(POLL).await;
    }
}
