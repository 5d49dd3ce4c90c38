//! The reasons for refusing a data directory.

use std::path::PathBuf;

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// It belongs to another node.
    #[error(
        "data directory {dir}: it belongs to node {found} of cluster {found_cluster}, not to node {wanted} of cluster {wanted_cluster}"
    )]
    Foreign {
        /// The directory.
        dir: PathBuf,
        /// The node that it belongs to.
        found: String,
        /// Its cluster.
        found_cluster: String,
        /// The node that tried to open it.
        wanted: String,
        /// That node's cluster.
        wanted_cluster: String,
    },
    /// Another process has it open.
    #[error("data directory {dir}: another process is using it (LOCK is held)")]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// A part of it is missing, damaged, older than the others, or from another directory.
    #[error(
        "data directory {dir}: {why}; the node does not start, for it may have forgotten what it acknowledged or voted: bring the \
         part back as it was, or empty the directory and let the others take the node for lost with `tercet member replace {node}`"
    )]
    Damaged {
        /// The directory.
        dir: PathBuf,
        /// The node.
        node: String,
        /// What is wrong.
        why: String,
    },
    /// The file system returned an error.
    #[error("data directory {dir}: {source}")]
    Io {
        /// The directory.
        dir: PathBuf,
        /// The file system's error.
        source: std::io::Error,
    },
}
