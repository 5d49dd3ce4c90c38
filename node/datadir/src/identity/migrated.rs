//! The file MIGRATED of a data directory that `tercet migrate` has written: what its logs demand of a topology.
//!
//! ```toml
//! format = 1
//! from = "0160162"
//! groups = 2
//! voters = [1, 2, 3, 4, 5]
//! ```
//!
//! A migrated cluster takes its topology from the file of its first leader, and the number of groups can never be changed afterwards. So a
//! node refuses a file that does not fit, until it has the cluster's copy in TOPOLOGY.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tercet_proto::topology::Topology;
use tercet_storage::files;

use super::IdentityError;
use super::format::{MIGRATED as NAME, OLD_COMMIT};

/// The content of MIGRATED; see the module's description.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migrated {
    format: u32,
    from: String,
    groups: u32,
    voters: BTreeSet<u64>,
}

impl Migrated {
    /// For logs with so many groups, and these voters in any of them.
    #[must_use]
    pub fn new(groups: u32, voters: BTreeSet<u64>) -> Self {
        Self { format: 1, from: OLD_COMMIT.to_owned(), groups, voters }
    }

    /// Whether `tercet migrate` has written this directory.
    #[must_use]
    pub fn is_in(dir: &Path) -> bool {
        dir.join(NAME).exists()
    }

    /// Writes the file, durably.
    ///
    /// # Errors
    /// The file system returned an error.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let text = toml::to_string(self).map_err(io::Error::other)?;
        files::replace(&dir.join(NAME), &dir.join("MIGRATED.new"), text.as_bytes())
    }

    /// Reads the file. None: the directory is not a migrated one, or it has the cluster's topology by now.
    ///
    /// # Errors
    /// The file cannot be read or decoded.
    pub fn read_unless_formed(dir: &Path) -> Result<Option<Self>, IdentityError> {
        if !Self::is_in(dir) || dir.join("TOPOLOGY").exists() {
            return Ok(None);
        }
        let read = std::fs::read_to_string(dir.join(NAME))
            .and_then(|text| toml::from_str(&text).map_err(io::Error::other));
        read.map(Some).map_err(|error| IdentityError::Io {
            dir: dir.to_path_buf(),
            source: super::of_file(NAME, &error),
        })
    }

    /// Why the cluster may not be formed with a topology: it has another number of groups, or lacks a voter. None: it may.
    #[must_use]
    pub fn differences(&self, topology: &Topology) -> Option<String> {
        let (said, held) = (topology.cluster.groups, self.groups);
        let groups = (said != held)
            .then(|| format!("cluster.groups: {said} in this node's file, {held} in the migrated log"));
        let lacking = self.voters.iter().filter(|id| topology.node_by_id(**id).is_none());
        let nodes = lacking
            .map(|id| format!("nodes[id = {id}]: nothing in this node's file, a voter in the migrated log"));
        let differences: Vec<String> = groups.into_iter().chain(nodes).collect();
        (!differences.is_empty()).then(|| differences.join("; "))
    }
}
