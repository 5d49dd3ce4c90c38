//! The state that all nodes of a simulation share.

use std::ops::Range;
use std::sync::Arc;

use tercet_proto::topology::Topology;
use tercet_storage::LogOptions;
use tokio::time::Instant;

use super::invariants::Witness;
use super::net::Net;

/// See the module.
#[derive(Clone)]
pub struct Common {
    /// The network.
    pub net: Net,
    /// The witness that checks the invariants.
    pub witness: Arc<Witness>,
    /// The cluster's id.
    pub cluster_id: [u8; 16],
    /// The nodes that vote from the beginning.
    pub voters: Vec<u64>,
    /// Sites, zones, preferences, heartbeats and elections.
    pub topology: Arc<Topology>,
    /// Settings of the logs; the store's id is each node's own.
    pub log_options: LogOptions,
    /// When the simulation began.
    pub begun: Instant,
    /// The city will be lost, and the remote site will take over.
    pub takes_over: bool,
    /// The seed of everything random.
    pub seed: u64,
}

impl Common {
    /// The numbers of the groups.
    pub fn groups(&self) -> Range<u32> {
        0..self.topology.cluster.groups
    }
}
