//! The topology: sites, zones and nodes, as `topology.toml` declares them.
//!
//! Invariants of a topology that [`Topology::parse`], [`Topology::load`] or [`Topology::default_on`] returned:
//! - names, ids and addresses are unique, and every reference is valid;
//! - the loss of any one zone leaves a quorum of voters;
//! - [`Topology::timing`] satisfies `largest round trip < heartbeat < election_min < election_max`.
//!
//! Fields are public so that tests and tools can make variants; call [`Topology::validate`] on those.

mod address;
mod agreed;
mod compare;
mod describe;
mod durability;
mod leadership;
mod revise;
mod survival;
mod template;
mod timing;
mod validate;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tercet_base::input;

use crate::text::spelling::explain_toml;

pub use address::{is_loopback, is_unspecified, port_of, reachable_from};
pub use agreed::{Agreed, AgreedNode};
pub use compare::{Difference, RULES, Rule, Verdict, differences, may_follow};
pub use durability::{DegradedBudget, Durability, GeoRegime, how_to_go_on_without, lone_voter_cost};
pub use leadership::GroupSettings;
pub use revise::{Membership, Revision, may_revise, revise};
pub use survival::{Loss, LossKind};
pub use template::{RECOMMENDED_TEMPLATE, TEMPLATES};
pub use timing::Timing;
#[doc(hidden)]
pub use validate::MAX_GROUPS;

use crate::v1;

/// A whole topology file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topology {
    /// `[cluster]`
    pub cluster: Cluster,
    /// `[timing]`
    pub timing: TimingSettings,
    /// `[durability]`
    #[serde(default)]
    pub durability: Durability,
    /// `[storage]`
    #[serde(default)]
    pub storage: Storage,
    /// `[security]`
    #[serde(default)]
    pub security: Security,
    /// `[limits]`
    #[serde(default)]
    pub limits: Limits,
    /// `[drills]`
    #[serde(default)]
    pub drills: Drills,
    /// `[[sites]]`
    pub sites: Vec<Site>,
    /// `[[zones]]`
    pub zones: Vec<Zone>,
    /// `[[nodes]]`
    pub nodes: Vec<Node>,
    /// `[[groups]]`: only groups that deviate from the zones' own order of preference for their leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupSettings>,
}

/// `[cluster]`: the cluster's name and the number of its groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// `[a-z0-9_-]{1,64}`. Nodes refuse peers with another cluster name.
    pub name: String,
    /// Number of Raft groups, from 1.
    #[serde(default = "one_group")]
    pub groups: u32,
}

fn one_group() -> u32 {
    1
}

/// `[timing]`: declared round trips, and overrides of the derived values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimingSettings {
    /// Round-trip time of every pair of zones, in milliseconds; the key is `"a-b"`, in either order.
    pub rtt_ms: BTreeMap<String, f64>,
    /// Overrides the derived heartbeat interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_ms: Option<u64>,
    /// Overrides the derived lower end of the election time-out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub election_min_ms: Option<u64>,
    /// Overrides the derived upper end of the election time-out, which is also the lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub election_max_ms: Option<u64>,
    /// How long a node of a more preferred zone must have been in contact and caught up before leadership moves to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_steady_ms: Option<u64>,
}

/// `[storage]`: the disk backend and the segments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Storage {
    /// Which disk implementation nodes use.
    #[serde(default)]
    pub disk: DiskSetting,
    /// Length of a log segment in MiB, 16 to 2,048: the unit in which the log is created in advance, sealed and removed.
    #[serde(default = "default_segment_mib")]
    pub segment_mib: u32,
    /// Speed at which the scrubber reads sealed segments, in MiB per second; 0: not at all. With 4 it reads a terabyte in three
    /// days.
    #[serde(default = "default_scrub_mib_per_second")]
    pub scrub_mib_per_second: u32,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            disk: DiskSetting::default(),
            segment_mib: default_segment_mib(),
            scrub_mib_per_second: default_scrub_mib_per_second(),
        }
    }
}

const fn default_scrub_mib_per_second() -> u32 {
    4
}

const fn default_segment_mib() -> u32 {
    64
}

/// `[storage] disk`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskSetting {
    /// io_uring. A node does not start if the system lacks it.
    #[default]
    IoUring,
    /// pwrite and fdatasync on a separate thread.
    Portable,
    /// io_uring, or portable if the system lacks io_uring.
    Auto,
}

impl DiskSetting {
    /// As written in the file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::IoUring => "io_uring",
            Self::Portable => "portable",
            Self::Auto => "auto",
        }
    }
}

/// `[security]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Security {
    /// Allows addresses other than loopback without TLS.
    #[serde(default)]
    pub insecure: bool,
}

/// `[drills]`: whether failures may be rehearsed on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drills {
    /// Lets drills cut and slow down the node's lines to other nodes, for a limited time.
    #[serde(default)]
    pub allow: bool,
}

/// `[limits]`: how much one node accepts at the same time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Encoded bytes of append requests that a leader holds before it answers OVERLOADED.
    pub inflight_bytes: u64,
    /// Append requests that a leader holds before it answers OVERLOADED.
    pub inflight_requests: u64,
    /// If the disk has fewer free bytes than this, appends are refused as DISK_FULL.
    pub disk_reserve_bytes: u64,
    /// Maximum number of client connections in total.
    pub client_connections: u32,
    /// Maximum number of client connections from one address. This machine's own address may use half of the total.
    pub client_connections_per_address: u32,
    /// Maximum number of peer connections in total.
    pub peer_connections: u32,
    /// Maximum number of peer connections from one address. This machine's own address may use half of the total.
    pub peer_connections_per_address: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            inflight_bytes: 64 << 20,
            inflight_requests: 16_384,
            disk_reserve_bytes: 64 << 20,
            client_connections: 4_096,
            client_connections_per_address: 256,
            peer_connections: 256,
            peer_connections_per_address: 32,
        }
    }
}

/// `[[sites]]`: a city.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Site {
    /// `[a-z0-9_]{1,32}`
    pub name: String,
}

/// `[[zones]]`: a datacenter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Zone {
    /// `[a-z0-9_]{1,32}`. No hyphens, because a hyphen joins the names of a pair in `rtt_ms`.
    pub name: String,
    /// Name of its site.
    pub site: String,
    /// From 1. Leadership moves to the zone with the smallest number that has a fit node.
    pub leader_preference: u32,
}

/// `[[nodes]]`: a server process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// From 1. Never used for another node.
    pub id: u64,
    /// `[a-z0-9_-]{1,32}`
    pub name: String,
    /// Name of its zone.
    pub zone: String,
    /// `host:port` for other nodes.
    pub peer: String,
    /// `host:port` for clients.
    pub client: String,
    /// `host:port` of the Prometheus page, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<String>,
    /// Whether it votes.
    #[serde(default)]
    pub role: Role,
}

/// A node's role in its groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Counts for the quorum and may lead.
    #[default]
    Voter,
    /// Only receives the log.
    Learner,
    /// Has voted, and was removed. Only the cluster's copy has this role, from level 2 on.
    #[serde(skip_deserializing)]
    Former,
}

impl Role {
    /// As written in the file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::Former => "former",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Why a topology was refused.
#[derive(Debug, thiserror::Error)]
pub enum TopologyError {
    /// The file cannot be read.
    #[error("cannot read topology {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The file is not TOML, has an unknown or missing key, or a value of the wrong type.
    #[error("topology, line {line}, column {column}: {message}")]
    Syntax {
        /// From 1.
        line: usize,
        /// From 1.
        column: usize,
        /// The error, which names the key.
        message: String,
    },
    /// The file is well-formed, but the topology is invalid.
    #[error("topology, {field}: {message}")]
    Invalid {
        /// Path of the invalid field, for example `nodes[2].zone`.
        field: String,
        /// What is wrong with it.
        message: String,
    },
}

impl TopologyError {
    fn invalid(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self::Invalid { field: field.into(), message: message.into() }
    }

    fn syntax(text: &str, error: &toml::de::Error) -> Self {
        let at = error.span().map_or(text.len(), |span| span.start.min(text.len()));
        let before = text.get(..at).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        Self::Syntax {
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            message: explain_toml(text, error.message().replace('\n', "; ")),
        }
    }
}

impl Topology {
    /// Reads, parses and validates a file.
    pub fn load(path: &Path) -> Result<Self, TopologyError> {
        let text = input::read_text(path, input::SMALL)
            .map_err(|source| TopologyError::Read { path: path.to_owned(), source })?;
        Self::parse(&text)
    }

    /// Parses and validates TOML.
    pub fn parse(text: &str) -> Result<Self, TopologyError> {
        let topology: Self = toml::from_str(text).map_err(|error| TopologyError::syntax(text, &error))?;
        topology.validate().map_err(|error| match error {
            TopologyError::Invalid { field, message } => {
                TopologyError::invalid(field, explain_toml(text, message))
            }
            other => other,
        })?;
        Ok(topology)
    }

    /// Converts it into TOML that [`Topology::parse`] accepts.
    pub fn to_toml(&self) -> Result<String, TopologyError> {
        toml::to_string(self).map_err(|error| TopologyError::invalid("topology", error.to_string()))
    }

    /// The smallest topology of two sites, for tests, with 2 + 2 + 1 voters: zones `a` and `b` in site `east`, zone `c` in site `west`, all on 127.0.0.1.
    ///
    /// Node `id` (1 to 5) has peer port `base_port + 100 + id`, client port `base_port + 200 + id` and metrics port
    /// `base_port + 300 + id`. Refused if a port would exceed 65535.
    pub fn default_on(base_port: u16) -> Result<Self, TopologyError> {
        Self::of_voters([2, 2, 1], base_port)
    }

    /// The node of this name.
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// The node of this id.
    pub fn node_by_id(&self, id: u64) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The zone of this name.
    pub fn zone(&self, name: &str) -> Option<&Zone> {
        self.zones.iter().find(|zone| zone.name == name)
    }

    /// The name of a node's site.
    pub fn site_of(&self, node_id: u64) -> Option<&str> {
        let zone = &self.node_by_id(node_id)?.zone;
        self.zone(zone).map(|zone| zone.site.as_str())
    }

    /// The nodes that vote, in the file's order.
    pub fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.role == Role::Voter)
    }

    /// How many voters make a majority.
    pub fn quorum(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    /// The zones, sorted by preference for leadership.
    pub fn zones_by_preference(&self) -> Vec<&Zone> {
        let mut zones: Vec<&Zone> = self.zones.iter().collect();
        zones.sort_by_key(|zone| zone.leader_preference);
        zones
    }

    /// What is valid in a file and probably a mistake.
    pub fn warnings(&self) -> Vec<String> {
        let addresses = self.nodes.iter().enumerate().flat_map(|(at, node)| {
            [("peer", &node.peer), ("client", &node.client)].map(|(field, address)| (at, field, address))
        });
        let warning = |(at, field, address)| {
            format!(
                "nodes[{at}].{field}: no other machine can dial {address:?}; write the address at which the node is reached, and \
                 listen on all interfaces with `tercet serve --bind`"
            )
        };
        addresses.filter(|(.., address)| is_unspecified(address)).map(warning).collect()
    }

    /// What each site with a single voter costs.
    pub fn lone_voter_costs(&self) -> Vec<String> {
        let is_adaptive = self.durability.geo_regime == GeoRegime::Adaptive;
        let cost = |site: &Site| {
            let mut voters = self.voters().filter(|node| self.site_of(node.id) == Some(site.name.as_str()));
            let only = voters.next().filter(|_| voters.next().is_none())?;
            Some(lone_voter_cost(&only.name, &site.name, is_adaptive))
        };
        self.sites.iter().filter_map(cost).collect()
    }

    /// The answer of `Admin.GetTopology`, without the levels, which come from the cluster's registry.
    pub fn to_info(&self) -> v1::TopologyInfo {
        v1::TopologyInfo {
            cluster_name: self.cluster.name.clone(),
            groups: self.cluster.groups,
            nodes: self
                .nodes
                .iter()
                .map(|node| v1::NodeInfo {
                    id: node.id,
                    name: node.name.clone(),
                    zone: node.zone.clone(),
                    site: self.site_of(node.id).unwrap_or_default().to_owned(),
                    peer: node.peer.clone(),
                    client: node.client.clone(),
                    role: node.role.as_str().to_owned(),
                    speaks: 0,
                })
                .collect(),
            level: 0,
            retired_nodes: Vec::new(),
            open_recovery: String::new(),
            alone: false,
            preferred_zone: self
                .zones_by_preference()
                .first()
                .map_or_else(String::new, |zone| zone.name.clone()),
        }
    }
}

#[cfg(test)]
mod tests;
