//! Starts one node from its parts (data directory, log, index, Raft groups, services), and stops it in order.
//!
//! Invariants: ports are bound before anything is written; a node whose write or fsync has failed stops, and does not restart by
//! itself.

mod attach;
mod certs;
mod error;
mod listeners;
mod log;
mod migrate;
mod options;
mod parts;
mod ready;
mod real;
mod shorten;
mod stop;

use crate::requests::service::Service;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tercet_proto::tls::{Certs, Port, Who};
use tercet_proto::topology::{DiskSetting, Topology};
use tercet_storage::StoreId;
use tercet_storage::index::TableOptions;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::listeners::Listeners;
use self::log::{disk_choice, given_up, open_log};
use crate::audit::Audit;
use crate::backup_age::BackupAge;
use crate::ballast;
use crate::clock::{Clock, now_us};
use crate::controller;
use crate::copy_on_write::Overwrites;
use crate::data_dir;
use crate::descriptors::Descriptors;
use crate::doors::{Doors, Doorway};
use crate::drill::Faults;
use crate::founding::Founding;
use crate::identity::migrated::Migrated;
use crate::identity::old_directory::OldDirectory;
use crate::identity::{Drawn, Identity, format, key};
use crate::metrics::Metrics;
use crate::node::{Events, Node};
use crate::proof::ProofFiles;
use crate::raft::group::Group;
use crate::raft::network::peers::Peers;
use crate::raft::network::transport::Transport;
use crate::replica::original::is_original;
use crate::replica::{Parts, Replica};
use crate::room::{DiskRoom, free_bytes};
use crate::rpc::serve::{client_services, peer_services};
use crate::succession::{fence, logs};
use crate::telemetry;
use crate::topology_truth::Truth;
use tercet_datadir::topology_file::{TruthError, kept_timing};

pub use self::error::ServerError;
pub use self::options::StartOptions;
pub use self::parts::{Opened, open_parts};

/// The parameters for starting a node.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The cluster's topology.
    pub topology: Topology,
    /// The name of this node in the topology.
    pub node: String,
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// The disk backend.
    pub disk: DiskSetting,
    /// Whether the cluster is not for real money. Then it needs no certificates, access table or real disk, and founds itself.
    pub trial: bool,
    /// Whether a node of a trial waits like any other if its directory is empty.
    pub joins: bool,
    /// The node's certificates. With them it speaks only TLS, on all ports.
    pub certs: Option<Arc<Certs>>,
    /// By how much round trips to other nodes take longer, by node id: for distant sites on one machine.
    pub distances: BTreeMap<u64, Duration>,
}

impl ServerConfig {
    /// A node as its topology file describes it.
    #[must_use]
    pub fn new(topology: Topology, node: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            disk: topology.storage.disk,
            topology,
            node: node.into(),
            data_dir: data_dir.into(),
            trial: false,
            joins: false,
            certs: None,
            distances: BTreeMap::new(),
        }
    }

    /// A node of a cluster that is not for real money.
    #[must_use]
    pub fn trial(topology: Topology, node: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        Self { trial: true, ..Self::new(topology, node, data_dir) }
    }
}

pub use {ready::Readiness, stop::Stopped};

/// A running node.
pub struct Server {
    node: Arc<Node>,
    client_address: SocketAddr,
    stopping: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

/// Checks, without changing anything, that this version may open a data directory with this topology.
///
/// # Errors
/// It has an older or a newer format, its migration is unfinished, or its migrated logs need another topology.
pub fn check_dir(dir: &Path, topology: &Topology) -> Result<(), ServerError> {
    format::check_for_start(dir)?;
    let differences = Migrated::read_unless_formed(dir)?.and_then(|migrated| migrated.differences(topology));
    differences.map_or(Ok(()), |differences| Err(TruthError::Differs { differences }.into()))
}

/// Removes the ballast if the disk is full, because the start needs some space.
fn make_room(dir: &Path) {
    match ballast::give_up(dir, free_bytes(dir)) {
        Ok(false) => {}
        Ok(true) => {
            tracing::warn!(dir = %dir.display(), "the disk is full: the ballast is given up for this start")
        }
        Err(error) => tracing::warn!(dir = %dir.display(), %error, "the ballast cannot be removed"),
    }
}

impl Server {
    /// Starts a node and returns when it serves.
    ///
    /// # Errors
    /// The reason why the node does not start, with the field, port, file or directory.
    pub async fn start(config: ServerConfig) -> Result<Self, ServerError> {
        Self::start_with_clock(config, Arc::new(now_us)).await
    }

    /// Like [`Server::start`], but with another UTC clock for the recorded times, in microseconds since 1970. The nodes of one
    /// process share the system's clock, and tests need several.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub async fn start_with_clock(config: ServerConfig, clock: Clock) -> Result<Self, ServerError> {
        Self::start_with(config, clock, StartOptions::default()).await
    }

    /// Like [`Server::start`], with further settings.
    ///
    /// # Errors
    /// As [`Server::start`].
    pub async fn start_with_options(
        config: ServerConfig,
        options: StartOptions,
    ) -> Result<Self, ServerError> {
        Self::start_with(config, Arc::new(now_us), options).await
    }

    /// Keeps the services out of the callers' crates (docs/contributors/architecture.md, "Build time").
    #[inline(never)]
    fn start_with(
        config: ServerConfig,
        clock: Clock,
        options: StartOptions,
    ) -> BoxFuture<'static, Result<Self, ServerError>> {
        Box::pin(Self::open_and_serve(config, clock, options))
    }

    async fn open_and_serve(
        config: ServerConfig,
        clock: Clock,
        options: StartOptions,
    ) -> Result<Self, ServerError> {
        let StartOptions {
            form_level,
            migrate,
            bind,
            key_filter_bytes,
            keys,
            reuse,
            offload,
            keep_local_days,
            calendar,
            unencrypted,
        } = options;
        let tables = TableOptions { filter_bytes: key_filter_bytes, ..TableOptions::default() };
        let ServerConfig { topology, node: name, data_dir, disk, trial, joins, certs, distances } = config;
        topology.validate()?;
        let entry = topology.node(&name).cloned().ok_or_else(|| ServerError::UnknownNode {
            node: name.clone(),
            known: topology.nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", "),
        })?;
        if let Some(certs) = &certs
            && certs.current().subject.name.who != Who::Node(entry.id)
        {
            let (dir, subject) = (certs.dir().to_owned(), certs.current().subject.clone());
            return Err(ServerError::Certs { node: name, dir, name: subject.name });
        }
        certs.iter().for_each(|certs| certs::serve_as(certs, &entry));
        if !trial {
            real::ensure_fit(&name, &data_dir, certs.is_some() || topology.security.insecure)?;
        }
        check_dir(&data_dir, &topology)?;
        self::migrate::admit(&data_dir, migrate)?;
        key::unlock_for_start(&data_dir, &keys)?;
        let reuse = reuse.map(|former| key::unlock(&former, &keys).map(|key| (former, key))).transpose()?;
        let descriptors = Descriptors::claim()?;
        let listeners = Listeners::bind(&entry, bind, topology.security.insecure, certs.is_some()).await?;
        data_dir::prepare(&data_dir)?;
        make_room(&data_dir);
        let overwrites = Overwrites::prepare(&data_dir);
        overwrites.announce(&data_dir);
        let identity = Arc::new(
            Identity::open_keyed(
                &data_dir,
                &topology.cluster.name,
                entry.id,
                &name,
                Drawn {
                    incarnation: rand::random::<u64>() >> 1,
                    store: StoreId(rand::random()),
                    nonce: rand::random::<u64>() >> 1,
                },
                &keys,
            )?
            .with_lease(Duration::from_millis(kept_timing(&data_dir, &topology).election_max_ms))
            .with_certs(certs),
        );
        let topology = Truth::open(&identity, topology).await?;
        identity.raise_level(topology.level());
        let (parts_of, owner) = (Topology::clone(&topology), identity.clone());
        // Recovery reads the log and must not block the runtime (with `dev`, four other nodes use it).
        let opened = tokio::task::spawn_blocking(move || {
            parts::open_parts_with(&data_dir, disk, &parts_of, &owner, tables)
        });
        let opened = opened.await.map_err(|error| ServerError::Services(error.to_string()))??;
        let (log, dir) = (opened.log.clone(), identity.dir().to_path_buf());
        attach::attach_stores(&log, &identity, &offload);
        let (stopping, stop) = watch::channel(false);
        let founding = Founding::new(trial && !joins);
        let kept_directories = OldDirectory::beside(&dir, &keys);
        let node = match build_node(topology, name, identity, opened, descriptors, clock, stop).await {
            Ok(node) => Arc::new(Node { trial, founding, overwrites, unencrypted, kept_directories, ..node }),
            Err(error) => return Err(given_up(&log, &dir, error)),
        };
        for (peer, distance) in distances {
            node.peers.lines().get(&peer).inspect(|line| line.lengthen(distance));
        }
        // A weak reference, because the node owns the log.
        let failing = Arc::downgrade(&node);
        node.log().on_failure(Box::new(move |error| {
            if let Some(node) = failing.upgrade() {
                node.fail(error.to_string());
            }
        }));
        reuse.inspect(|(former, key)| node.reuse_units(former, key.as_ref(), &dir));
        if !offload.stores.is_empty() {
            node.offload_after(keep_local_days);
        }
        controller::start(&node, form_level);
        let mut tasks = JoinSet::new();
        let client_address = listeners.client_address;
        serve_all(&mut tasks, &node, listeners)?;
        certs::keep(&mut tasks, &node);
        tasks.spawn(node.alarms.clone().keep(node.replica.clone(), calendar, node.stopping.clone()));
        Ok(Self { node, client_address, stopping, tasks })
    }

    /// The node's name.
    #[must_use]
    pub fn node(&self) -> &str {
        &self.node.name
    }

    /// The address for clients.
    #[must_use]
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// The state of the node's disk.
    #[must_use]
    pub fn disk_room(&self) -> &DiskRoom {
        self.node.room()
    }

    /// A description of the node's disk backend.
    #[must_use]
    pub fn disk_description(&self) -> String {
        self.node.disk.clone()
    }

    /// Completes when the node cannot continue, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut failure = self.node.events.failure();
        let failed = failure.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        match failed {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// Whether the node cannot continue because the cluster's level needs a newer version.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.node.topology.is_outdated()
    }

    /// Whether the topology is the reason why the node cannot continue.
    #[must_use]
    pub fn is_topology_refused(&self) -> bool {
        self.node.topology.is_refused()
    }
}

async fn build_node(
    topology: Truth,
    name: String,
    identity: Arc<Identity>,
    opened: Opened,
    descriptors: Descriptors,
    clock: Clock,
    stopping: watch::Receiver<bool>,
) -> Result<Node, ServerError> {
    let Opened { log, index, ledgers, disk } = opened;
    let (own, dir) = (identity.node_id(), identity.dir().to_path_buf());
    let silence = Duration::from_millis(topology.timing().election_max_ms.saturating_mul(5));
    // Nodes that are only in the cluster's topology have no address here until the node's own file has them.
    let others = topology.nodes.iter().filter(|node| node.id != own && !node.peer.is_empty());
    let others = others.map(|node| (node.id, node.peer.clone()));
    // Whoever is denied must not be asked before this node has heard of the present table.
    let zero = ledgers.get(&0).filter(|zero| !is_original(zero, &topology, &*identity));
    let access = watch::Sender::new(zero.and_then(|zero| controller::access::in_force(zero.access())));
    let peers = Arc::new(Peers::new(identity.clone(), &access, others, silence)?);
    let faults = Faults::new(peers.lines().clone());
    let doors = Doors::new(&topology.limits, descriptors.connections_max());
    let is_empty = |group| {
        let state = log.state(group);
        state.last.is_none() && state.vote.is_none() && !log.is_damaged(group)
    };
    let fresh = (0..topology.cluster.groups).all(is_empty);
    let events = Arc::new(Events::new(name.clone()));
    let metrics = Metrics::new(&name).map_err(|error| ServerError::Services(error.to_string()))?;
    let incarnation = identity.incarnation();
    logs::resume(&log, own, &*identity).await.map_err(ServerError::Services)?;
    let number = identity.epoch_number();
    let data_dir = dir.clone();
    let replica = Replica::start(Parts {
        node_id: own,
        name,
        incarnation,
        topology,
        log,
        index,
        ledgers,
        proofs: Arc::new(ProofFiles { dir: dir.clone(), incarnation }),
        peers: Transport::Grpc(peers.clone()),
        clock,
        free_bytes: Arc::new(move || free_bytes(&dir)),
        reports: events.clone(),
        epochs: identity.clone(),
    });
    // Boxed, so that the caller's future does not carry its size.
    let replica = Box::pin(replica).await?;
    replica.keep_days_in(&data_dir);
    replica.follow_access(access.subscribe());
    let is_beyond = |group: &Arc<Group>| replica.is_beyond_epoch(&group.state().ledger(), number);
    if replica.groups.running().iter().any(is_beyond) {
        let why = fence::later_log(&replica.name, number);
        return Err(ServerError::Identity(identity.damaged(why)));
    }
    Ok(Node {
        service: Service::new(replica, peers.clone(), Arc::new(tercet_base::clock::now_us)),
        identity,
        peers,
        disk,
        overwrites: Overwrites::InPlace,
        descriptors,
        doors,
        faults,
        access,
        access_known: watch::Sender::new(false),
        audit: Audit::default(),
        backup_age: BackupAge::open(&data_dir),
        alarms: Arc::default(),
        metrics,
        events,
        admitted: watch::Sender::new(false),
        awaited: watch::Sender::new(None),
        fresh,
        trial: false,
        founding: Founding::default(),
        unencrypted: false,
        lacks_key: false.into(),
        reported_encryption: watch::Sender::default(),
        kept_directories: Vec::new(),
        stopping,
    })
}

fn serve_all(tasks: &mut JoinSet<()>, node: &Arc<Node>, listeners: Listeners) -> Result<(), ServerError> {
    let stopped = |mut stop: watch::Receiver<bool>| async move {
        let _ = stop.wait_for(|stop| *stop).await;
    };
    let services = |error: &dyn std::fmt::Display| ServerError::Services(error.to_string());
    let peer = peer_services(node, listeners.peer, stopped(node.stopping.clone()));
    let client =
        client_services(node, listeners.client, stopped(node.stopping.clone())).map_err(|e| services(&e))?;
    tasks.spawn(node.vital(peer));
    tasks.spawn(node.vital(client));
    if let Some(listener) = listeners.metrics {
        let doorway = Doorway::http1(listener, node.doors.metrics.clone())
            .secured(node.identity.certs(), Port::Metrics);
        tasks.spawn(telemetry::serve(doorway, node.clone(), stopped(node.stopping.clone())));
    }
    Ok(())
}
