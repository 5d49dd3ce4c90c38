//! What a migration has done: the file `migration.json` in NEW. Hashes are in hexadecimal digits.

use serde::{Deserialize, Serialize};

/// The result of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The commit that wrote the old directories.
    pub from: String,
    /// The cluster's name.
    pub cluster: String,
    /// The id that the cluster had. It gets a new one at its first start.
    pub old_cluster_id: String,
    /// The level of the new directories.
    pub level: u16,
    /// The node directories that were written.
    pub nodes: Vec<NodeReport>,
    /// The ids of members without a directory. They start with an empty one.
    pub missing_members: Vec<u64>,
    /// The groups, by number.
    pub groups: Vec<GroupReport>,
    /// The journals, by name.
    pub journals: Vec<JournalReport>,
    /// What was damaged or left out.
    pub warnings: Vec<String>,
}

/// A node directory in NEW.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeReport {
    /// The node's id.
    pub id: u64,
    /// The name of the node, and of its directory in NEW.
    pub name: String,
    /// The name of its directory in OLD.
    pub old_dir: String,
}

/// The end of the old log of a group that was carried over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupReport {
    /// The group's number.
    pub group: u32,
    /// The term of the last log entry.
    pub term: u64,
    /// Its index.
    pub index: u64,
    /// The SHA-256 of its payload.
    pub payload_hash: String,
    /// How many log entries at the end no node knew to be committed.
    pub unconfirmed: u64,
}

/// A journal, as it was and as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JournalReport {
    /// Its name.
    pub name: String,
    /// Its group.
    pub group: u32,
    /// The number of its entries.
    pub entries: u64,
    /// The number of its balances.
    pub balances: u64,
    /// The highest seq whose old chain hash was compared with an old node's checkpoint. None: no checkpoint has the journal.
    pub checkpoint_seq: Option<u64>,
    /// The chain hash of seq 0 before.
    pub old_creation_hash: String,
    /// The chain hash of seq 0 now.
    pub new_creation_hash: String,
    /// The chain hash of the last entry before.
    pub old_chain_hash: String,
    /// The chain hash of the last entry now.
    pub new_chain_hash: String,
}
