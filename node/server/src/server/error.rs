//! Why a node does not start.

use std::path::PathBuf;

use tercet_datadir::topology_file::TruthError;
use tercet_proto::tls::Name;
use tercet_proto::topology;
use tercet_storage::LogError;
use tercet_storage::disk::DiskError;
use tercet_storage::index::IndexError;

use crate::data_dir::DataDirError;
use crate::descriptors::TooFewDescriptors;
use crate::identity::IdentityError;
use crate::keys::ConvertError;
use crate::raft::group::GroupError;
use crate::raft::network::peers::BadAddress;

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The topology is invalid.
    #[error("topology: {0}")]
    Topology(#[from] topology::TopologyError),
    /// The file differs from the cluster's topology, or this node's copy of that cannot be read.
    #[error(transparent)]
    Truth(#[from] TruthError),
    /// The topology has no such node.
    #[error("topology: there is no node {node:?}; it has {known}")]
    UnknownNode {
        /// The requested name.
        node: String,
        /// The existing names.
        known: String,
    },
    /// The limit of open files is too low.
    #[error(transparent)]
    Descriptors(#[from] TooFewDescriptors),
    /// A port cannot be opened.
    #[error("node {node}: nodes.{field} = {address:?}: {source}")]
    Listen {
        /// The node.
        node: String,
        /// Which of its addresses.
        field: &'static str,
        /// The address.
        address: String,
        /// The system's error.
        source: std::io::Error,
    },
    /// An address other than loopback, without TLS.
    #[error(
        "node {node}: nodes.{field} = {address:?} is not a loopback address, and the node has no certificates: give it some with \
         `--certs` (see `tercet certs`), or set `[security] insecure = true` to serve everybody in clear"
    )]
    Insecure {
        /// The node.
        node: String,
        /// Which of its addresses.
        field: &'static str,
        /// The address.
        address: String,
    },
    /// No certificates, although the cluster is no trial.
    #[error(
        "node {0} has no certificates, so whoever reaches it could pay: give it some with `--certs` (see `tercet certs`). For a cluster \
         that is not for real money, give `--trial`. `[security] insecure = true` in the topology runs a real one without TLS"
    )]
    NoCerts(String),
    /// The data directory is in memory, although the cluster is no trial.
    #[error(
        "{dir} is on {file_system}, which loses every payment with the power: put the data directory on a disk, and check that the disk is \
         mounted. For a cluster that is not for real money, give `--trial`"
    )]
    Volatile {
        /// The folder.
        dir: PathBuf,
        /// The name of its file system.
        file_system: &'static str,
    },
    /// The certificates are another node's.
    #[error("node {node}: the certificates in {dir} are for {name}")]
    Certs {
        /// The node.
        node: String,
        /// Where they are.
        dir: PathBuf,
        /// Whom they are for.
        name: Name,
    },
    /// The data directory cannot be trusted.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The data directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// io_uring is not available.
    #[error("{0}; set `[storage] disk = \"portable\"` in the topology to use pwrite and fdatasync instead")]
    NoIoUring(DiskError),
    /// The disk cannot be used.
    #[error("data directory {dir}: {source}")]
    Disk {
        /// The directory.
        dir: PathBuf,
        /// The disk's error.
        source: DiskError,
    },
    /// The log cannot be opened.
    #[error("data directory {dir}: {source}")]
    Log {
        /// The directory.
        dir: PathBuf,
        /// What is wrong with it.
        source: LogError,
    },
    /// The index cannot be opened.
    #[error("data directory {dir}: {source}")]
    Index {
        /// The directory.
        dir: PathBuf,
        /// What is wrong with it.
        source: IndexError,
    },
    /// An index of an older level cannot be converted.
    #[error(
        "data directory {dir}: {source}. Nothing is lost: mend that, and start the node again in the same way"
    )]
    Migration {
        /// The directory.
        dir: PathBuf,
        /// What is in the way.
        source: ConvertError,
    },
    /// A peer's address is invalid.
    #[error("topology: {0}")]
    Peer(#[from] BadAddress),
    /// A Raft group does not start.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The metrics or reflection do not start.
    #[error("services: {0}")]
    Services(String),
}
