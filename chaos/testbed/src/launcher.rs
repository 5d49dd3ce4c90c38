//! Starts and stops the `tercet serve` processes of the chaos harness, the benchmarks and the tests, and writes their topology files.
//!
//! Invariants: no node outlives this process ([`crate::child`]); the program may be of any release, so the launcher itself passes
//! only flags that all releases know.

use std::ffi::OsString;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use tercet_proto::topology::{DiskSetting, Topology};

use crate::child::{Child, Nursery, Start};
use crate::pki::Pki;

/// First port of the default topology. All its addresses are replaced.
const ANY_BASE_PORT: u16 = 20_000;
/// Time that a node has for a clean stop.
const STOP_PATIENCE: Duration = Duration::from_secs(10);

/// Returns the default topology (2-2-1) on addresses from `free_address`.
pub fn default_topology(
    name: &str,
    disk: DiskSetting,
    free_address: fn() -> io::Result<SocketAddrV4>,
) -> io::Result<Topology> {
    let mut topology = Topology::default_on(ANY_BASE_PORT).map_err(io::Error::other)?;
    topology.cluster.name = name.into();
    topology.storage.disk = disk;
    let free = || free_address().map(|address| address.to_string());
    for node in &mut topology.nodes {
        node.peer = free()?;
        node.client = free()?;
        node.metrics = Some(free()?);
    }
    Ok(topology)
}

/// Writes a topology file. An error names the file.
pub fn write_topology(topology: &Topology, path: &Path) -> io::Result<()> {
    std::fs::write(path, topology.to_toml().map_err(io::Error::other)?)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// Starts the nodes of one cluster.
#[derive(Debug)]
pub struct Launcher {
    /// The `tercet` executable.
    pub tercet: PathBuf,
    /// Certificates of the cluster. With them, the nodes speak TLS.
    pub pki: Option<Pki>,
    nursery: Arc<Nursery>,
}

/// The settings of one node's process.
#[derive(Debug)]
pub struct NodeConfig {
    pub name: String,
    pub topology_file: PathBuf,
    pub data_dir: PathBuf,
    /// File to which each start appends its output.
    pub log: PathBuf,
    /// Further arguments of `tercet serve`.
    pub flags: Vec<String>,
    pub environment: Vec<(&'static str, String)>,
    /// Program and arguments that run `tercet`, such as strace. Empty if it runs directly.
    pub wrapper: Vec<OsString>,
}

impl Launcher {
    pub fn new(start: Start, tercet: PathBuf, pki: Option<Pki>) -> io::Result<Self> {
        Ok(Self { tercet, pki, nursery: Arc::new(Nursery::new(start)?) })
    }

    /// Starts a node, without waiting until it answers.
    pub fn start(&self, node: &NodeConfig) -> io::Result<NodeProcess> {
        let mut command = node.wrapper.clone();
        command.extend([self.tercet.clone().into(), "serve".into()]);
        command.extend(["--topology".into(), node.topology_file.clone().into()]);
        command.extend(["--node".into(), node.name.clone().into()]);
        command.extend(["--data-dir".into(), node.data_dir.clone().into()]);
        command.extend(node.flags.iter().map(OsString::from));
        let program = PathBuf::from(command.remove(0));
        // A variable, because earlier releases lack the flag.
        let mut environment = vec![("TERCET_TRIAL", "1".to_owned())];
        environment.extend(node.environment.iter().cloned());
        environment.extend(self.pki.as_ref().map(|pki| pki.of_node(&node.name)));
        let child = self.nursery.start(&node.name, &program, &command, &environment, &node.log)?;
        let _nursery = Arc::clone(&self.nursery);
        Ok(NodeProcess { name: node.name.clone(), log: node.log.clone(), child, _nursery })
    }
}

/// One `tercet serve` process. Dropping it kills the process.
#[derive(Debug)]
pub struct NodeProcess {
    name: String,
    log: PathBuf,
    // Dropped in this order: the process before the thread that started it.
    pub child: Child,
    _nursery: Arc<Nursery>,
}

impl NodeProcess {
    /// Fails if the process has ended.
    pub fn check(&mut self) -> Result<(), NodeError> {
        self.child.ended()?.map_or(Ok(()), |status| Err(self.exit_error(Exit::ByItself, status)))
    }

    /// Whether the process has ended after [`Child::terminate`]. Fails unless its exit code is 0.
    pub fn has_stopped(&mut self) -> Result<bool, NodeError> {
        match self.child.ended()? {
            Some(status) if !status.success() => Err(self.exit_error(Exit::UncleanStop, status)),
            ended => Ok(ended.is_some()),
        }
    }

    /// Waits for a clean stop after [`Child::terminate`]. A process that takes too long is killed, which is an error.
    pub fn wait_for_stop(&mut self) -> Result<(), NodeError> {
        let deadline = Instant::now() + STOP_PATIENCE;
        let status = self.child.wait_or_kill(STOP_PATIENCE)?.filter(|status| !status.success());
        let exit = if Instant::now() < deadline { Exit::UncleanStop } else { Exit::StopTimedOut };
        status.map_or(Ok(()), |status| Err(self.exit_error(exit, status)))
    }

    fn exit_error(&self, exit: Exit, status: ExitStatus) -> NodeError {
        NodeError::Exited { node: self.name.clone(), exit, status, log: self.log.clone() }
    }
}

/// The ways in which a node's process must not end.
#[derive(Debug, PartialEq, Eq)]
pub enum Exit {
    ByItself,
    UncleanStop,
    StopTimedOut,
}

/// An unwanted end of a node's process, or a failure to ask the system about it.
#[derive(Debug)]
pub enum NodeError {
    Exited { node: String, exit: Exit, status: ExitStatus, log: PathBuf },
    System(io::Error),
}

impl From<io::Error> for NodeError {
    fn from(error: io::Error) -> Self {
        Self::System(error)
    }
}

impl fmt::Display for NodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited { node, exit, status, log } => {
                let what = match exit {
                    Exit::ByItself => format!("ended by itself: {status}"),
                    Exit::UncleanStop => format!("stopped with {status}"),
                    Exit::StopTimedOut => "does not stop".to_owned(),
                };
                write!(f, "node {node} {what}; see {}", log.display())
            }
            Self::System(error) => write!(f, "the state of a node's process: {error}"),
        }
    }
}

impl std::error::Error for NodeError {}
