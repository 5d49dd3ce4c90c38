//! The nodes of one cluster as real processes, by their names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use tercet_proto::topology::Topology;

use crate::child::{Start, last_lines};
use crate::launcher::{Launcher, NodeConfig, NodeError, NodeProcess, write_topology};
use crate::pki::Pki;

/// The topology file that all nodes share, unless each has its own.
pub const TOPOLOGY_FILE: &str = "topology.toml";

/// The `tercet serve` processes of a topology, with their data and output below one directory. Dropping it kills them.
#[derive(Debug)]
pub struct Processes {
    /// The topology, with the nodes' own addresses.
    pub topology: Topology,
    pub dir: PathBuf,
    pub running: BTreeMap<String, NodeProcess>,
    pub launcher: Launcher,
    environment: Vec<(&'static str, String)>,
}

impl Processes {
    /// Starts no node yet. With `pki` the nodes will speak TLS.
    pub fn new(topology: &Topology, tercet: &Path, dir: &Path, pki: Option<Pki>) -> Result<Self> {
        let harness = std::env::current_exe().context("finding this executable")?;
        // The voters share this machine's cores, so one worker per core in each runtime would only make them compete.
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let workers = (cores / topology.voters().count().max(1)).max(1);
        let launcher = Launcher::new(Start::Through(harness), tercet.to_owned(), pki)?;
        Ok(Self::with(launcher, topology, dir, vec![("TOKIO_WORKER_THREADS", workers.to_string())]))
    }

    /// Starts no node yet. Each will get this `environment`.
    pub fn with(
        launcher: Launcher,
        topology: &Topology,
        dir: &Path,
        environment: Vec<(&'static str, String)>,
    ) -> Self {
        Self {
            topology: topology.clone(),
            dir: dir.to_owned(),
            running: BTreeMap::new(),
            launcher,
            environment,
        }
    }

    /// Starts all voters of the topology. `flags` are more arguments for `tercet serve`.
    pub fn start(
        topology: &Topology,
        tercet: &Path,
        dir: &Path,
        tls: bool,
        flags: &[String],
    ) -> Result<Self> {
        let topology_file = dir.join(TOPOLOGY_FILE);
        write_topology(topology, &topology_file)?;
        let pki = tls.then(|| Pki::make(tercet, &topology_file, &dir.join("certs"))).transpose()?;
        let mut processes = Self::new(topology, tercet, dir, pki)?;
        for node in topology.voters() {
            processes.start_node(&node.name, TOPOLOGY_FILE, flags)?;
        }
        Ok(processes)
    }

    /// Starts a node with a topology file of the directory. The output of its earlier runs is kept.
    pub fn start_node(&mut self, name: &str, topology_file: &str, flags: &[String]) -> Result<()> {
        let config = NodeConfig {
            name: name.to_owned(),
            topology_file: self.dir.join(topology_file),
            data_dir: self.dir.join(name),
            log: self.log(name),
            flags: flags.to_vec(),
            environment: self.environment.clone(),
            wrapper: Vec::new(),
        };
        let node = self.launcher.start(&config).with_context(|| format!("starting node {name}"))?;
        self.running.insert(config.name, node);
        Ok(())
    }

    /// The file with a node's output.
    pub fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Removes a node from those that run, so that the caller can end it.
    pub fn take(&mut self, name: &str) -> Result<NodeProcess> {
        self.running.remove(name).with_context(|| format!("node {name} does not run"))
    }

    /// Kills a node, as a power cut would, and waits until it is gone.
    pub fn kill(&mut self, name: &str) -> Result<()> {
        Ok(self.take(name)?.child.kill()?)
    }

    pub fn pid(&self, name: &str) -> Result<u32> {
        Ok(self.running.get(name).with_context(|| format!("node {name} does not run"))?.child.pid())
    }

    /// Fails if a node has ended by itself, and quotes the end of its output.
    pub fn check(&mut self) -> Result<()> {
        self.running.values_mut().try_for_each(NodeProcess::check).map_err(|error| match &error {
            // Nothing may have been written.
            NodeError::Exited { log, .. } => {
                anyhow!("{error}:\n{}", last_lines(&std::fs::read_to_string(log).unwrap_or_default()))
            }
            NodeError::System(_) => error.into(),
        })
    }

    /// Asks all nodes to stop at the same time; otherwise followers that lost their leader would begin an election.
    pub fn ask_to_stop(&mut self) -> Result<()> {
        self.check()?;
        Ok(self.running.values_mut().try_for_each(|node| node.child.terminate())?)
    }

    pub fn stop(mut self) -> Result<()> {
        self.ask_to_stop()?;
        Ok(self.running.values_mut().try_for_each(NodeProcess::wait_for_stop)?)
    }

    /// The address of a node's metrics page.
    pub fn metrics(&self, name: &str) -> Option<String> {
        self.topology.node(name)?.metrics.clone()
    }
}
