//! The file `TOPOLOGY`, next to `NODE`: the cluster's topology as this node has applied it.
//!
//! Invariants: the file is replaced as a whole; its content is trusted only if the SHA-256 matches.
//!
//! ```text
//! TOPOLOGY, TOML: format 1, cluster_id hex, version (log index), level, sha256 hex of the topology, topology hex
//!                 (tercet_proto::topology::Agreed)
//! ```

use std::path::Path;

use serde::{Deserialize, Serialize};
use tercet_proto::topology::Agreed;
use tercet_storage::files;

use super::TruthError;
use crate::data_dir::{hex, unhex};
use crate::ledger::{Cluster, Operations};

const FILE: &str = "TOPOLOGY";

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
pub(super) fn read(dir: &Path, cluster_id: &str) -> Result<Option<Cluster>, TruthError> {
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

pub(super) fn write(dir: &Path, cluster: &Cluster) -> Result<(), TruthError> {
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

#[cfg(test)]
mod tests {
    use tercet_proto::topology::Topology;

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
