//! Nodes as real processes that end with the benchmark.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tercet_proto::tls::Certs;
use tercet_proto::topology::Topology;
use tercet_testbed::child::{Child, Nursery};
use tercet_testbed::pki::Pki;

use crate::scratch::last_lines;

use super::{Usage, metrics_of, write_topology};

const STOP_PATIENCE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(10);

/// Five `tercet serve` processes. Dropping it kills them.
pub(crate) struct Processes {
    nodes: Vec<NodeProcess>,
    metrics: Vec<String>,
    /// The load's, if the nodes speak TLS.
    pub(super) pki: Option<Pki>,
}

/// One `tercet serve` process.
pub(crate) struct NodeProcess {
    name: String,
    log: PathBuf,
    // Dropped in this order: the process before the thread that started it.
    child: Child,
    _launcher: Nursery,
}

/// Worker threads for each node. Nodes on one machine share its cores, so one worker per core in each runtime would only make them
/// compete.
pub(crate) fn workers_each(nodes: usize) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    (cores / nodes.max(1)).max(1)
}

impl NodeProcess {
    /// Starts the node with its data and output below `dir`; output of an earlier run is kept. With `pki` it speaks TLS.
    pub(crate) fn start(
        name: &str,
        topology_file: &Path,
        tercet: &Path,
        dir: &Path,
        workers: usize,
        pki: Option<&Pki>,
    ) -> Result<Self> {
        Self::start_with(name, topology_file, (tercet, &[]), dir, workers, pki)
    }

    /// The same with more arguments for `tercet serve`.
    fn start_with(
        name: &str,
        topology_file: &Path,
        (tercet, flags): (&Path, &[String]),
        dir: &Path,
        workers: usize,
        pki: Option<&Pki>,
    ) -> Result<Self> {
        let launcher = Nursery::new(std::env::current_exe().context("finding this executable")?)?;
        let log = dir.join(format!("{name}.log"));
        let data = dir.join(name);
        let arguments = ["serve", "--node", name, "--topology"].map(OsString::from);
        let arguments = [&arguments[..], &[topology_file.into(), "--data-dir".into(), data.into()]].concat();
        let arguments: Vec<_> = arguments.into_iter().chain(flags.iter().map(OsString::from)).collect();
        let environment: Vec<_> = [("TOKIO_WORKER_THREADS", workers.to_string())]
            .into_iter()
            .chain(pki.map(|pki| pki.of_node(name)))
            .collect();
        let child = launcher
            .start(name, tercet, &arguments, &environment, &log)
            .with_context(|| format!("starting node {name}"))?;
        Ok(Self { name: name.to_owned(), log, child, _launcher: launcher })
    }

    /// An error if it has ended by itself.
    pub(crate) fn check(&mut self) -> Result<()> {
        match self.child.ended()? {
            Some(status) => {
                // Nothing may have been written.
                let output = std::fs::read_to_string(&self.log).unwrap_or_default();
                let (name, log) = (&self.name, self.log.display());
                bail!("node {name} ended by itself: {status}; see {log}:\n{}", last_lines(&output))
            }
            None => Ok(()),
        }
    }

    /// Its use of CPU and memory so far.
    pub(crate) fn usage(&self) -> Result<Usage> {
        Usage::of(self.child.pid())
    }

    /// Kills it, as a power cut would, and waits until it is gone.
    pub(crate) fn kill(mut self) -> Result<()> {
        Ok(self.child.kill()?)
    }

    /// Asks it to stop cleanly.
    pub(crate) fn ask_to_stop(&mut self) -> Result<()> {
        Ok(self.child.terminate()?)
    }

    /// Whether it has stopped after [`Self::ask_to_stop`].
    pub(crate) fn has_stopped(&mut self) -> Result<bool> {
        match self.child.ended()? {
            None => Ok(false),
            Some(status) if status.success() => Ok(true),
            Some(status) => bail!("node {} stopped with {status}; see {}", self.name, self.log.display()),
        }
    }
}

impl Processes {
    /// Starts all nodes of the topology with their data and output below `dir`. `flags` are more arguments for `tercet serve`.
    pub(crate) fn start(
        topology: &Topology,
        tercet: &Path,
        dir: &Path,
        tls: bool,
        flags: &[String],
    ) -> Result<Self> {
        let topology_file = dir.join("topology.toml");
        write_topology(topology, &topology_file)?;
        let pki = tls.then(|| Pki::make(tercet, &topology_file, &dir.join("certs"))).transpose()?;
        let mut started = Self { nodes: Vec::new(), metrics: metrics_of(topology), pki };
        for node in &topology.nodes {
            let workers = workers_each(topology.nodes.len());
            let node = NodeProcess::start_with(
                &node.name,
                &topology_file,
                (tercet, flags),
                dir,
                workers,
                started.pki.as_ref(),
            )?;
            started.nodes.push(node);
        }
        Ok(started)
    }

    pub(super) fn metrics(&self) -> &[String] {
        &self.metrics
    }

    pub(super) fn position(&self, name: &str) -> Result<usize> {
        self.nodes
            .iter()
            .position(|node| node.name == name)
            .with_context(|| format!("node {name} does not run"))
    }

    pub(super) fn kill(&mut self, name: &str) -> Result<()> {
        let position = self.position(name)?;
        self.metrics.remove(position);
        self.nodes.remove(position).kill()
    }

    pub(super) fn certs(&self) -> Option<&Arc<Certs>> {
        self.pki.as_ref().map(|pki| &pki.clients)
    }

    pub(super) fn usage(&self) -> Result<Vec<(String, Usage)>> {
        self.nodes.iter().map(|node| Ok((node.name.clone(), node.usage()?))).collect()
    }

    pub(super) fn check(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(NodeProcess::check)
    }

    pub(super) fn stop(mut self) -> Result<()> {
        self.check()?;
        self.nodes.iter_mut().try_for_each(NodeProcess::ask_to_stop)?;
        let deadline = Instant::now() + STOP_PATIENCE;
        for node in &mut self.nodes {
            while !node.has_stopped()? {
                if Instant::now() >= deadline {
                    bail!("node {} does not stop; see {}", node.name, node.log.display());
                }
                std::thread::sleep(POLL);
            }
        }
        Ok(())
    }
}
