//! The parameters that a group is started with.

use std::sync::Arc;
use std::time::Duration;

use tercet_proto::topology::{Timing, Topology};
use tercet_storage::SegmentLog;
use tercet_storage::index::Index;

use super::network::transport::Transport;
use crate::clock::Clock;
use crate::epoch::Keeper;
use crate::placement::{Policy, Rival, Voter};
use crate::proof::ProofSink;
use crate::room::DiskRoom;

/// The parameters that a group is started with.
#[derive(Clone)]
pub struct GroupParams {
    /// The group's number.
    pub group: u32,
    /// This node.
    pub node_id: u64,
    /// The node's name, for logs and status.
    pub name: String,
    /// The number of the node's data directory.
    pub incarnation: u64,
    /// The node's log.
    pub log: SegmentLog,
    /// The group's index.
    pub index: Arc<Index>,
    /// The other nodes.
    pub peers: Transport,
    /// The voters and their locations.
    pub voters: Vec<Voter>,
    /// Every node of the topology and its location: all nodes that can become voters.
    pub known: Vec<Voter>,
    /// The rank of this node's zone for leading the group; 1 is the most preferred.
    pub rank: u32,
    /// The other nodes, which compete for the leadership if they vote.
    pub rivals: Vec<Rival>,
    /// Heartbeats and elections.
    pub timing: Timing,
    /// What class `geo` does without the remote site.
    pub geo_policy: Policy,
    /// Stores which entries the log has to reach before this node may lead.
    pub epochs: Arc<dyn Keeper>,
    /// The number of the node's epoch. The log is not continued before it has reached that epoch.
    pub epoch: u64,
    /// Whether a takeover has given up zones. If so, entries count as acknowledged once the remaining zones hold them.
    pub is_alone: bool,
    /// The leader's clock for `recorded_at`.
    pub clock: Clock,
    /// The cluster's name.
    pub cluster_name: String,
    /// Whether the disk has room for entries.
    pub room: Arc<DiskRoom>,
    /// Stores the proof tuples of leaders in other sites.
    pub proofs: Arc<dyn ProofSink>,
}

impl GroupParams {
    /// These parameters for one group of the topology.
    #[must_use]
    pub fn of_group(&self, group: u32, topology: &Topology) -> Self {
        let zone_of = |id| topology.node_by_id(id).map_or("", |node| node.zone.as_str());
        let own_zone = zone_of(self.node_id);
        let one_way = |zone| {
            let round_trip_ms = topology.rtt_ms(zone, own_zone).unwrap_or_else(|| topology.largest_rtt_ms());
            Duration::from_secs_f64(round_trip_ms / 2e3)
        };
        let others = self.known.iter().filter(|voter| voter.node_id != self.node_id);
        let rivals = others.map(|voter| Rival {
            node_id: voter.node_id,
            rank: topology.leader_rank(group, &voter.zone),
            one_way: one_way(&voter.zone),
        });
        Self { group, rank: topology.leader_rank(group, own_zone), rivals: rivals.collect(), ..self.clone() }
    }
}
