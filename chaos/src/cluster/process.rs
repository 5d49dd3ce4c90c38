//! Five real `tercet serve` processes on loopback, with a proxy in every link.
//!
//! Each node has its own topology file: its own addresses are real, all others are those of the proxies on its links. Clients
//! connect through proxies too. The harness itself talks to nodes directly, without the proxies.
//!
//! Invariants: no node knows a real address except its own; a node that was killed comes back with the same addresses and the same
//! data; a node that ends by itself is an error; dropping the cluster kills every process.

mod blows;
mod recovery;
mod rejoin;
mod replace;
mod settle;
mod takeover;
mod topology;
mod votes;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::join_all;
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::tls::Certs;
use tercet_proto::topology::Topology;
use tercet_proto::v1;
use tercet_testbed::child::{Start, describe};
use tercet_testbed::launcher::{Exit, Launcher, NodeConfig, NodeError, NodeProcess, write_topology};
use tercet_testbed::pki::Pki;

use super::loop_disk::{Cache, LoopDisk};
use super::packets::{self, PacketFilter};
use super::slow_flush;
use crate::error::ClusterError;
use crate::members::{Member, Members};
use crate::probe;
use crate::scenario::{ClusterPlan, NetworkKind, Span};
use tercet_testbed::proxy::{Endpoint, Network};

/// How long a process may take from its start until its first answer.
const START_PATIENCE: Duration = Duration::from_secs(30);
/// How long one request to a node may take.
const ASK_PATIENCE: Duration = Duration::from_secs(1);
/// Environment variable of `tercet serve`: the skew of its wall clock, in milliseconds.
const CLOCK_SKEW_VARIABLE: &str = "TERCET_TEST_CLOCK_SKEW_MS";
/// How often a condition is checked.
const POLL: Duration = Duration::from_millis(50);

/// The programs and directories of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// The `tercet` executable.
    pub tercet: PathBuf,
    /// The `tercet-chaos` executable, which starts the processes.
    pub launcher: PathBuf,
    /// Where the nodes keep their data.
    pub data_dir: PathBuf,
    /// Where the nodes' output and topology files go.
    pub log_dir: PathBuf,
    /// Whether the nodes' own disks lose what was not flushed when their power is cut.
    pub cache: Cache,
    /// The seed of random choices.
    pub seed: u64,
}

/// A running cluster.
#[derive(Debug)]
pub struct ProcessCluster {
    nodes: Vec<Node>,
    launcher: Launcher,
    network: Network,
    /// Set if blackholes drop packets; otherwise the proxies hold bytes.
    packets: Option<PacketFilter>,
    members: Members,
    observer: Client,
}

#[derive(Debug)]
struct Node {
    member: Member,
    config: NodeConfig,
    disk: Option<LoopDisk>,
    /// Where the node itself listens for clients.
    real_client: String,
    /// The proxy address that clients use.
    client_proxy: String,
    process: Mutex<Process>,
}

#[derive(Debug, Default)]
struct Process {
    launched: Option<NodeProcess>,
    /// The process should be running: no fault has killed it since its start.
    wanted: bool,
    /// It has been sent SIGSTOP, and no SIGCONT since.
    paused: bool,
    /// Its disk is gone, and the node does not come back.
    gone: bool,
    /// A takeover has gone on without it.
    left_behind: bool,
    /// How often it was started.
    starts: u64,
}

impl Node {
    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_gone(&self) -> bool {
        self.process().gone
    }

    fn is_running(&self) -> bool {
        let process = self.process();
        process.wanted && !process.paused
    }

    /// Whether the node takes part in the ledger.
    fn takes_part(&self) -> bool {
        let process = self.process();
        !process.gone && !process.left_behind
    }

    fn error(&self, what: &str, error: &io::Error) -> ClusterError {
        ClusterError::io(format!("node {}: {what}", self.member.name), error)
    }

    /// An error if the process has ended by itself.
    fn check(&self) -> Result<(), ClusterError> {
        let mut process = self.process();
        let wanted = process.wanted;
        process.launched.as_mut().filter(|_| wanted).map_or(Ok(()), NodeProcess::check).map_err(cluster_error)
    }
}

impl ProcessCluster {
    /// Makes the network, writes the topology files, starts every process and waits until each answers and a leader is known.
    ///
    /// # Errors
    /// Anything that keeps the cluster from running.
    pub async fn start(plan: &ClusterPlan, options: ClusterOptions) -> Result<Self, ClusterError> {
        Self::start_with(plan, &BTreeMap::new(), options).await
    }

    /// The same, with slower flushes on some nodes.
    pub(crate) async fn start_with(
        plan: &ClusterPlan,
        flush_delay: &BTreeMap<String, Span>,
        options: ClusterOptions,
    ) -> Result<Self, ClusterError> {
        let members = Members::default_five();
        for dir in [&options.data_dir, &options.log_dir] {
            std::fs::create_dir_all(dir).map_err(|error| ClusterError::io(dir.display(), &error))?;
        }
        let shape = topology::link_shape(&members, plan);
        let mut network = Network::new(&members.endpoints(), shape, options.seed)
            .map_err(|error| ClusterError::io("the network's timers", &error))?;
        let packets = match plan.network {
            NetworkKind::Proxies => None,
            NetworkKind::Namespace => {
                Some(PacketFilter::start().map_err(|error| ClusterError::io("the namespace", &error))?)
            }
        };
        let real = topology::for_plan(plan, !flush_delay.is_empty())?;
        let mut for_clients = real.clone();
        for node in &mut for_clients.nodes {
            node.client = proxy(&mut network, plan, Endpoint::Clients, node.id, &node.client).await?;
        }
        let nodes =
            make_nodes(&members, plan, flush_delay, &options, &mut network, &real, &for_clients).await?;
        let pki = plan.tls.then(|| make_certificates(&for_clients, &options)).transpose();
        let pki = pki.map_err(|error| ClusterError::io("certificates", &error))?;
        let observer = observer(&real, pki.as_ref())?;
        let launcher = Launcher::new(Start::Through(options.launcher), options.tercet, pki)
            .map_err(|error| ClusterError::io("the launcher", &error))?;
        let cluster = Self { nodes, launcher, network, packets, members, observer };
        for node in &cluster.nodes {
            cluster.launch(node)?;
        }
        cluster.all_answer(cluster.members.iter().as_slice()).await?;
        cluster.leader().await?;
        probe::healthy(&cluster.network, &cluster.members).await?;
        Ok(cluster)
    }

    /// Its links and proxies.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// The members that have lost their disks and do not come back.
    pub fn gone(&self) -> Vec<&Member> {
        self.nodes.iter().filter(|node| node.is_gone()).map(|node| &node.member).collect()
    }

    /// The members that a takeover has gone on without.
    pub(crate) fn left_behind(&self) -> Vec<Member> {
        self.nodes.iter().filter(|node| node.process().left_behind).map(|node| node.member.clone()).collect()
    }

    /// How often the node was started.
    pub fn starts(&self, member: &Member) -> u64 {
        self.of(std::slice::from_ref(member)).map(|node| node.process().starts).sum()
    }

    /// The cluster's members.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Where clients reach each node: name, id, address of the proxy.
    pub fn client_addresses(&self) -> impl Iterator<Item = (&Member, &str)> {
        self.nodes.iter().map(|node| (&node.member, node.client_proxy.as_str()))
    }

    /// Where each node itself listens for clients.
    pub(crate) fn direct_addresses(&self) -> impl Iterator<Item = (&Member, &str)> {
        self.nodes.iter().map(|node| (&node.member, node.real_client.as_str()))
    }

    /// The clients' certificates, if the nodes speak TLS.
    pub fn certs(&self) -> Option<Arc<Certs>> {
        self.launcher.pki.as_ref().map(|pki| pki.clients.clone())
    }

    /// A client of the harness that talks to nodes directly.
    pub fn observer(&self) -> &Client {
        &self.observer
    }

    /// The node's status, asked directly.
    ///
    /// # Errors
    /// It does not answer in time.
    pub async fn status(&self, member: &Member) -> Result<v1::NodeStatus, ClientError> {
        let Some(node) = self.of(std::slice::from_ref(member)).next() else {
            return Err(ClientError::InvalidEndpoint {
                endpoint: member.name.clone(),
                message: "no such node".into(),
            });
        };
        self.observer.status(&node.real_client).await
    }

    /// The node that leads group 0, according to the node with the highest term. Waits until there is one that no fault has killed.
    ///
    /// # Errors
    /// None is known in time.
    pub async fn leader(&self) -> Result<&Member, ClusterError> {
        let deadline = Instant::now() + START_PATIENCE;
        loop {
            let statuses = self.statuses().await?;
            let groups = statuses.iter().flatten().filter_map(|status| status.groups.first());
            let newest = groups.max_by_key(|group| (group.term, group.leader_id));
            let leader = newest.and_then(|group| self.members.by_id(group.leader_id));
            let can_lead = |node: &Node| node.takes_part() && node.process().wanted;
            if let Some(leader) = leader.filter(|member| self.of(std::slice::from_ref(*member)).all(can_lead))
            {
                return Ok(leader);
            }
            if Instant::now() >= deadline {
                return Err(not_recovered(START_PATIENCE, "no leader is known"));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Every node's status, by the order of members; none where a node does not answer.
    async fn statuses(&self) -> Result<Vec<Option<v1::NodeStatus>>, ClusterError> {
        for node in &self.nodes {
            node.check()?;
        }
        let asked = self.nodes.iter().map(|node| self.observer.status(&node.real_client));
        Ok(join_all(asked).await.into_iter().map(Result::ok).collect())
    }

    /// Asks every process to stop, and waits until it has.
    ///
    /// # Errors
    /// A process had ended by itself, does not stop in time, or stops with another exit code than 0.
    pub async fn stop(&self) -> Result<(), ClusterError> {
        for node in &self.nodes {
            node.check()?;
        }
        let running = |node: &Node| node.process().wanted;
        for node in self.nodes.iter().filter(|node| running(node)) {
            if let Some(launched) = &mut node.process().launched {
                launched.child.terminate().map_err(|error| node.error("stopping it", &error))?;
            }
        }
        for node in self.nodes.iter().filter(|node| running(node)) {
            let mut process = node.process();
            process.wanted = false;
            let Some(launched) = &mut process.launched else { continue };
            tokio::task::block_in_place(|| launched.wait_for_stop()).map_err(cluster_error)?;
        }
        Ok(())
    }

    fn of<'a>(&'a self, hit: &'a [Member]) -> impl Iterator<Item = &'a Node> {
        self.nodes.iter().filter(|node| hit.contains(&node.member))
    }

    fn launch(&self, node: &Node) -> Result<(), ClusterError> {
        let launched =
            self.launcher.start(&node.config).map_err(|error| node.error("starting it", &error))?;
        let mut process = node.process();
        process.launched = Some(launched);
        process.wanted = true;
        process.paused = false;
        process.starts += 1;
        Ok(())
    }

    async fn answers(&self, node: &Node) -> Result<(), ClusterError> {
        let deadline = Instant::now() + START_PATIENCE;
        loop {
            let error = match self.observer.status(&node.real_client).await {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            // Another fault has stopped the node again, and will bring it back.
            if !node.is_running() {
                return Ok(());
            }
            node.check()?;
            if Instant::now() >= deadline {
                return Err(not_recovered(
                    START_PATIENCE,
                    format!("node {} does not answer: {error}", node.member.name),
                ));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

fn not_recovered(within: Duration, state: impl Into<String>) -> ClusterError {
    ClusterError::NotRecovered { within, state: state.into() }
}

fn cluster_error(error: NodeError) -> ClusterError {
    match error {
        NodeError::Exited { node, exit, status, log } => {
            let when = if exit == Exit::ByItself { "" } else { " when asked to stop" };
            ClusterError::Crashed { node, how: describe(status) + when, log: log.display().to_string() }
        }
        NodeError::System(_) => ClusterError::Harness(error.to_string()),
    }
}

fn observer(real: &Topology, pki: Option<&Pki>) -> Result<Client, ClusterError> {
    let endpoints = real.nodes.iter().map(|node| node.client.clone()).collect();
    let options = ClientOptions {
        attempt_timeout: ASK_PATIENCE,
        connect_timeout: ASK_PATIENCE,
        follow_leader: false,
        certs: pki.map(|pki| pki.clients.clone()),
        ..ClientOptions::default()
    };
    Client::connect(endpoints, options).map_err(|error| ClusterError::Harness(error.to_string()))
}

/// Starts the proxies between the nodes, and prepares each node's files and disk. Both topologies list the nodes in the members' order.
async fn make_nodes(
    members: &Members,
    plan: &ClusterPlan,
    flush_delay: &BTreeMap<String, Span>,
    options: &ClusterOptions,
    network: &mut Network,
    real: &Topology,
    for_clients: &Topology,
) -> Result<Vec<Node>, ClusterError> {
    let mut nodes = Vec::new();
    for ((member, own), proxied) in members.iter().zip(&real.nodes).zip(&for_clients.nodes) {
        let mut view = for_clients.clone();
        for node in &mut view.nodes {
            if node.id == own.id {
                node.client.clone_from(&own.client);
            } else {
                node.peer = proxy(network, plan, member.endpoint(), node.id, &node.peer).await?;
            }
        }
        let dir = options.data_dir.join(&member.name);
        let disk = plan.loop_disk_mib.map(|mib| LoopDisk::make(&dir, mib, options.cache)).transpose();
        nodes.push(Node {
            member: member.clone(),
            disk: disk.map_err(|error| ClusterError::io("a disk whose power can be cut", &error))?,
            config: prepare_node(&member.name, &view, plan, flush_delay.get(&member.name), options)?,
            real_client: own.client.clone(),
            client_proxy: proxied.client.clone(),
            process: Mutex::default(),
        });
    }
    Ok(nodes)
}

/// Starts a proxy to an address of a node. In a namespace, the proxy has a local address that identifies its packets.
async fn proxy(
    network: &mut Network,
    plan: &ClusterPlan,
    from: Endpoint,
    to: u64,
    upstream: &str,
) -> Result<String, ClusterError> {
    let local =
        (plan.network == NetworkKind::Namespace).then(|| packets::address_of(from, Endpoint::Node(to)));
    network
        .proxy_to_node(from, to, upstream, local)
        .await
        .map_err(|error| ClusterError::io("a proxy", &error))
}

/// Writes a node's own topology file, empties its log, and returns the settings of its process.
fn prepare_node(
    name: &str,
    view: &Topology,
    plan: &ClusterPlan,
    flush_delay: Option<&Span>,
    options: &ClusterOptions,
) -> Result<NodeConfig, ClusterError> {
    let topology_file = options.log_dir.join(format!("{name}.toml"));
    write_topology(view, &topology_file).map_err(|error| ClusterError::Harness(error.to_string()))?;
    let log = options.log_dir.join(format!("{name}.log"));
    std::fs::File::create(&log).map_err(|error| ClusterError::io(log.display(), &error))?;
    let skew_ms = plan.clock_skew_ms.get(name).filter(|ms| **ms != 0);
    Ok(NodeConfig {
        name: name.to_owned(),
        topology_file,
        data_dir: options.data_dir.join(name).join("data"),
        log,
        flags: Vec::new(),
        environment: skew_ms.map(|ms| (CLOCK_SKEW_VARIABLE, ms.to_string())).into_iter().collect(),
        wrapper: flush_delay.map(|delay| slow_flush::wrapper((*delay).into())).unwrap_or_default(),
    })
}

/// Clients may check a node's certificate against the address that they dial, which is that of its proxy.
fn make_certificates(for_clients: &Topology, options: &ClusterOptions) -> io::Result<Pki> {
    let dir = options.data_dir.join("certs");
    std::fs::create_dir_all(&dir)?;
    let file = dir.join("topology.toml");
    write_topology(for_clients, &file)?;
    Pki::make(&options.tercet, &file, &dir)
}
