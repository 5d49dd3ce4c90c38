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
use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::join_all;
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::tls::Certs;
use tercet_proto::v1;
use tercet_replica::loopback::free_address;
use tercet_testbed::child::{Child, Nursery, describe};
use tercet_testbed::pki::Pki;

use super::loop_disk::{Cache, LoopDisk};
use super::packets::{self, PacketFilter};
use super::slow_flush;
use crate::members::{Member, Members};
use crate::probe;
use crate::scenario::{ClusterPlan, NetworkKind, Span};
use tercet_testbed::proxy::{Endpoint, Network};

// Their paths in commit 0160162.
pub use crate::error::ClusterError;

/// How long a process may take from its start until its first answer.
const START_PATIENCE: Duration = Duration::from_secs(30);
/// How long a process may take to stop when asked.
const STOP_PATIENCE: Duration = Duration::from_secs(10);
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
    // Dropped in this order: the children before the thread that started them.
    nodes: Vec<Node>,
    nursery: Nursery,
    network: Network,
    /// Set if blackholes drop packets; otherwise the proxies hold bytes.
    packets: Option<PacketFilter>,
    members: Members,
    tercet: PathBuf,
    pki: Option<Pki>,
    observer: Client,
}

#[derive(Debug)]
struct Node {
    member: Member,
    topology_file: PathBuf,
    data_dir: PathBuf,
    disk: Option<LoopDisk>,
    log: PathBuf,
    /// Where the node itself listens for clients.
    real_client: String,
    /// The proxy address that clients use.
    client_proxy: String,
    /// The skew of its wall clock, in milliseconds.
    clock_skew_ms: i64,
    /// What is added to each flush of its log.
    flush_delay: Option<Duration>,
    process: Mutex<Process>,
}

#[derive(Debug, Default)]
struct Process {
    child: Option<Child>,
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
        let Some(child) = &mut process.child else { return Ok(()) };
        match child.ended().map_err(|error| self.error("asking for its state", &error))? {
            Some(status) if wanted => Err(ClusterError::Crashed {
                node: self.member.name.clone(),
                how: describe(status),
                log: self.log.display().to_string(),
            }),
            _ => Ok(()),
        }
    }
}

/// The addresses of one node.
#[derive(Debug, Clone)]
pub(crate) struct Addresses {
    peer: SocketAddr,
    client: SocketAddr,
    metrics: SocketAddr,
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
        let real = real_addresses(&members)?;
        let nodes = make_nodes(&members, (plan, flush_delay), &options, &mut network, &real).await?;
        let pki = plan.tls.then(|| make_certificates(&members, plan, &options, &network, real.clone()));
        let pki = pki.transpose()?;
        let cluster = Self {
            nodes,
            nursery: Nursery::new(options.launcher)
                .map_err(|error| ClusterError::io("the nursery", &error))?,
            network,
            packets,
            members,
            tercet: options.tercet,
            observer: observer(&real, pki.as_ref())?,
            pki,
        };
        for node in &cluster.nodes {
            cluster.launch(node)?;
        }
        join_all(cluster.nodes.iter().map(|node| cluster.answers(node)))
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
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
        self.pki.as_ref().map(|pki| pki.clients.clone())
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
            if let Some(child) = &mut node.process().child {
                child.terminate().map_err(|error| node.error("stopping it", &error))?;
            }
        }
        for node in self.nodes.iter().filter(|node| running(node)) {
            let mut process = node.process();
            process.wanted = false;
            let Some(child) = &mut process.child else { continue };
            let status = tokio::task::block_in_place(|| child.wait_or_kill(STOP_PATIENCE))
                .map_err(|error| node.error("waiting for its end", &error))?;
            if let Some(status) = status.filter(|status| !status.success()) {
                return Err(ClusterError::Crashed {
                    node: node.member.name.clone(),
                    how: format!("{} when asked to stop", describe(status)),
                    log: node.log.display().to_string(),
                });
            }
        }
        Ok(())
    }

    fn of<'a>(&'a self, hit: &'a [Member]) -> impl Iterator<Item = &'a Node> {
        self.nodes.iter().filter(|node| hit.contains(&node.member))
    }

    fn launch(&self, node: &Node) -> Result<(), ClusterError> {
        let mut arguments: Vec<OsString> = vec![
            "serve".into(),
            "--topology".into(),
            node.topology_file.clone().into(),
            "--node".into(),
            node.member.name.clone().into(),
            "--data-dir".into(),
            node.data_dir.clone().into(),
        ];
        let mut program = self.tercet.as_path();
        if let Some(delay) = node.flush_delay {
            arguments = [slow_flush::arguments(delay, program), arguments].concat();
            program = Path::new(slow_flush::PROGRAM);
        }
        let skew = (node.clock_skew_ms != 0).then(|| (CLOCK_SKEW_VARIABLE, node.clock_skew_ms.to_string()));
        let certs = self.pki.as_ref().map(|pki| pki.of_node(&node.member.name));
        let environment: Vec<_> = skew.into_iter().chain(certs).collect();
        let child = self
            .nursery
            .start(&node.member.name, program, &arguments, &environment, &node.log)
            .map_err(|error| node.error("starting it", &error))?;
        let mut process = node.process();
        process.child = Some(child);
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

fn real_addresses(members: &Members) -> Result<BTreeMap<u64, Addresses>, ClusterError> {
    let free = || {
        let address = free_address().map_err(|error| ClusterError::io("an address for a node", &error))?;
        Ok(SocketAddr::V4(address))
    };
    let of_node =
        |member: &Member| Ok((member.id, Addresses { peer: free()?, client: free()?, metrics: free()? }));
    members.iter().map(of_node).collect()
}

fn observer(real: &BTreeMap<u64, Addresses>, pki: Option<&Pki>) -> Result<Client, ClusterError> {
    let endpoints = real.values().map(|addresses| addresses.client.to_string()).collect();
    let options = ClientOptions {
        attempt_timeout: ASK_PATIENCE,
        connect_timeout: ASK_PATIENCE,
        follow_leader: false,
        certs: pki.map(|pki| pki.clients.clone()),
        ..ClientOptions::default()
    };
    Client::connect(endpoints, options).map_err(|error| ClusterError::Harness(error.to_string()))
}

async fn make_nodes(
    members: &Members,
    (plan, flush_delay): (&ClusterPlan, &BTreeMap<String, Span>),
    options: &ClusterOptions,
    network: &mut Network,
    real: &BTreeMap<u64, Addresses>,
) -> Result<Vec<Node>, ClusterError> {
    let no_proxy = |error: io::Error| ClusterError::io("a proxy", &error);
    let mut client_proxies = BTreeMap::new();
    for (id, addresses) in real {
        let to = Endpoint::Node(*id);
        let (from, upstream) = (Endpoint::Clients, addresses.client);
        client_proxies
            .insert(*id, network.proxy(from, to, upstream, local(plan, from, to)).await.map_err(no_proxy)?);
    }
    let mut nodes = Vec::new();
    for member in members.iter() {
        let own =
            real.get(&member.id).ok_or_else(|| ClusterError::Harness("a node without addresses".into()))?;
        let mut seen = BTreeMap::from([(member.id, own.clone())]);
        for other in members.iter().filter(|other| *other != member) {
            let (Some(theirs), Some(client)) = (real.get(&other.id), client_proxies.get(&other.id)) else {
                continue;
            };
            let (from, to) = (member.endpoint(), other.endpoint());
            let peer = network.proxy(from, to, theirs.peer, local(plan, from, to)).await;
            let peer = peer.map_err(no_proxy)?;
            seen.insert(other.id, Addresses { peer, client: *client, metrics: theirs.metrics });
        }
        let topology_file = options.log_dir.join(format!("{}.toml", member.name));
        write_topology(&topology_file, &topology::render(members, plan, &seen, !flush_delay.is_empty())?)?;
        let log = options.log_dir.join(format!("{}.log", member.name));
        // Every start appends to it; an earlier run's output is removed.
        std::fs::File::create(&log).map_err(|error| ClusterError::io(log.display(), &error))?;
        let data_dir = options.data_dir.join(&member.name);
        let disk = plan.loop_disk_mib.map(|mib| LoopDisk::make(&data_dir, mib, options.cache)).transpose();
        let disk = disk.map_err(|error| ClusterError::io("a disk whose power can be cut", &error))?;
        nodes.push(Node {
            member: member.clone(),
            topology_file,
            data_dir: data_dir.join("data"),
            disk,
            log,
            real_client: own.client.to_string(),
            client_proxy: client_proxies.get(&member.id).map(ToString::to_string).unwrap_or_default(),
            clock_skew_ms: plan.clock_skew_ms.get(&member.name).copied().unwrap_or(0),
            flush_delay: flush_delay.get(&member.name).map(|delay| (*delay).into()),
            process: Mutex::default(),
        });
    }
    Ok(nodes)
}

/// Clients may check a node's certificate against the address that they dial, which is that of its proxy.
fn make_certificates(
    members: &Members,
    plan: &ClusterPlan,
    options: &ClusterOptions,
    network: &Network,
    mut addresses: BTreeMap<u64, Addresses>,
) -> Result<Pki, ClusterError> {
    for (from, to, proxy) in network.addresses() {
        if let (Endpoint::Clients, Endpoint::Node(id)) = (from, to) {
            addresses.entry(id).and_modify(|node| node.client = proxy);
        }
    }
    let dir = options.data_dir.join("certs");
    std::fs::create_dir_all(&dir).map_err(|error| ClusterError::io(dir.display(), &error))?;
    let file = dir.join("topology.toml");
    write_topology(&file, &topology::render(members, plan, &addresses, false)?)?;
    Pki::make(&options.tercet, &file, &dir).map_err(|error| ClusterError::io("certificates", &error))
}

/// The address that a proxy needs so that its packets can be identified.
fn local(plan: &ClusterPlan, from: Endpoint, to: Endpoint) -> Option<Ipv4Addr> {
    (plan.network == NetworkKind::Namespace).then(|| packets::address_of(from, to))
}

fn write_topology(path: &Path, text: &str) -> Result<(), ClusterError> {
    std::fs::write(path, text).map_err(|error| ClusterError::io(path.display(), &error))
}
