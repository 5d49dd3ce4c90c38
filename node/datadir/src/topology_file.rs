//! The file `TOPOLOGY`, next to `NODE`: the cluster's topology as this node has applied it.
//!
//! Invariants: the file is replaced as a whole; its content is trusted only if the SHA-256 matches.
//!
//! ```text
//! TOPOLOGY, TOML: format 1, cluster_id hex, version (log index), level, sha256 hex of the topology, topology hex
//!                 (tercet_proto::topology::Agreed)
//! ```

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tercet_proto::topology::{Agreed, Timing, Topology};
use tercet_storage::files;

use crate::data_dir::{hex, unhex};
use crate::ledger::{Cluster, Operations};
use crate::level;

const FILE: &str = "TOPOLOGY";

/// Why a node cannot run with its topology.
#[derive(Debug, thiserror::Error)]
pub enum TruthError {
    /// The file differs in a field that must be equal everywhere.
    #[error(
        "topology: the file differs from what the cluster holds: {differences}; correct the file: the cluster's copy is the \
         truth, and nothing changes this"
    )]
    Differs {
        /// The fields with their values.
        differences: String,
    },
    /// `TOPOLOGY` cannot be read, written or trusted.
    #[error("data directory {dir}: TOPOLOGY: {why}")]
    File {
        /// The directory.
        dir: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The cluster's level is too high for this version.
    #[error(
        "the cluster is at level {level}, and this version speaks level {} at most: start the node with a newer version",
        level::SPOKEN
    )]
    Level {
        /// The cluster's level.
        level: u16,
    },
    /// The copy became known too late to apply it to the running process.
    #[error(
        "topology: the cluster's copy has become known, and differs from what this node was started with: {0}; start it again"
    )]
    StartAgain(String),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TopologyFile {
    format: u32,
    cluster_id: String,
    version: u64,
    level: u16,
    sha256: String,
    topology: String,
}

/// Reads `TOPOLOGY`. None if there is no such file.
pub fn read(dir: &Path, cluster_id: &str) -> Result<Option<Cluster>, TruthError> {
    let fail = |why: String| TruthError::File { dir: dir.to_path_buf(), why };
    let text = match files::read(&dir.join(FILE)) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(fail(error.to_string())),
    };
    let file: TopologyFile = toml::from_str(&text).map_err(|error| fail(error.to_string()))?;
    if file.format != 1 {
        return Err(fail(format!("format {} is not known to this version", file.format)));
    }
    if !cluster_id.is_empty() && file.cluster_id != cluster_id {
        return Err(fail(format!("it is of cluster {}, NODE of cluster {cluster_id}", file.cluster_id)));
    }
    let damaged = || {
        fail(
            "it is damaged, and no other node says what it held; it is the same on all nodes: copy one"
                .into(),
        )
    };
    let topology = unhex(&file.topology).and_then(|bytes| Agreed::decode(&bytes).ok()).ok_or_else(damaged)?;
    let id = unhex(&file.cluster_id).and_then(|id| id.try_into().ok()).ok_or_else(damaged)?;
    if hex(&topology.digest()) != file.sha256 {
        return Err(damaged());
    }
    let (version, level) = (file.version, file.level);
    // The log has the operations. They are needed only once this node takes part.
    Ok(Some(Cluster { id, version, level, operations: Operations::default(), topology }))
}

/// Replaces `TOPOLOGY`.
pub fn write(dir: &Path, cluster: &Cluster) -> Result<(), TruthError> {
    let fail = |why: String| TruthError::File { dir: dir.to_path_buf(), why };
    let file = TopologyFile {
        format: 1,
        cluster_id: hex(&cluster.id),
        version: cluster.version,
        level: cluster.level,
        sha256: hex(&cluster.topology.digest()),
        topology: hex(&cluster.topology.encode()),
    };
    let text = toml::to_string(&file).map_err(|error| fail(error.to_string()))?;
    files::replace(&dir.join(FILE), &dir.join("TOPOLOGY.new"), text.as_bytes())
        .map_err(|error| fail(error.to_string()))
}

/// Checks that a stopped node's `TOPOLOGY` is intact, and belongs to this cluster.
///
/// # Errors
/// It is missing, or cannot be trusted.
pub fn check_stored(dir: &Path, cluster_id: &str) -> Result<(), TruthError> {
    let missing = || TruthError::File { dir: dir.to_path_buf(), why: "it is missing".into() };
    ensure_spoken(read(dir, cluster_id)?.ok_or_else(missing)?.level)
}

/// Writes [`level::OLDEST`] into a `TOPOLOGY` that states less, so that older releases refuse the directory. Returns the former level.
/// A file that is missing or damaged is left to the node's start.
///
/// # Errors
/// It cannot be written.
pub fn raise_stored(dir: &Path) -> Result<Option<u16>, TruthError> {
    match read(dir, "") {
        Ok(Some(old)) if old.level < level::OLDEST => {
            write(dir, &at_running_level(old.clone())).map(|()| Some(old.level))
        }
        _ => Ok(None),
    }
}

/// The cluster as a node runs with it, while group 0 may still be at a level of an earlier release.
#[must_use]
pub fn at_running_level(cluster: Cluster) -> Cluster {
    Cluster { level: cluster.level.max(level::OLDEST), ..cluster }
}

/// Checks that this version supports everything that a cluster of this level may write.
///
/// # Errors
/// [`TruthError::Level`].
pub fn ensure_spoken(level: u16) -> Result<(), TruthError> {
    if level > level::SPOKEN { Err(TruthError::Level { level }) } else { Ok(()) }
}

/// The timing from a directory's `TOPOLOGY`, or else the file's. Errors of the directory are reported when it is opened.
#[must_use]
pub fn kept_timing(dir: &Path, file: &Topology) -> Timing {
    read(dir, "").ok().flatten().map_or_else(|| file.timing(), |cluster| cluster.topology.timing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(topology: &Topology, version: u64) -> Cluster {
        let operations = Operations::default();
        Cluster { id: [7; 16], version, level: 1, operations, topology: topology.agreed() }
    }

    #[test]
    fn the_file_keeps_what_was_applied_and_notices_damage() {
        let dir = tempfile::tempdir().unwrap();
        let topology = Topology::default_on(7_000).unwrap();
        assert!(read(dir.path(), "").unwrap().is_none());
        write(dir.path(), &cluster(&topology, 4)).unwrap();
        let id = hex(&[7; 16]);
        assert_eq!(read(dir.path(), &id).unwrap(), Some(cluster(&topology, 4)));
        assert!(read(dir.path(), &hex(&[8; 16])).unwrap_err().to_string().contains("NODE of cluster 0808"));
        let path = dir.path().join(FILE);
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, text.replace("026131", "026231")).unwrap();
        assert!(read(dir.path(), &id).is_err(), "a node of another name");
        std::fs::write(&path, &text[..text.len() / 2]).unwrap();
        assert!(read(dir.path(), &id).is_err());
    }
}
