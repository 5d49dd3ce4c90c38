//! The file NODE of a data directory: the directory's owner, and what NODE knows of the directory's other parts.
//!
//! ```toml
//! format = 1
//! cluster_name = "tercet"
//! node_id = 3
//! node = "b1"
//! incarnation = 5061
//! store = "..."       # the id of the log in log/; chosen before the log is created
//! starts = 4          # how often a node has started from this directory; 0: the log may not exist yet
//! batch = 118         # a batch of the log that was durable when this was written
//! cluster_id = "..."  # once the node knows it
//! key = "..."         # the id of the key in KEY, if the directory is encrypted
//! ```
//!
//! Invariant: `batch` is never ahead of the log.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tercet_storage::StoreId;
use tercet_storage::cipher::KeyId;

use crate::data_dir::exchange;

/// The file's name.
pub(super) const NAME: &str = "NODE";

/// The content of NODE; see the module's description.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeFile {
    pub(super) format: u32,
    pub(super) cluster_name: String,
    pub(super) node_id: u64,
    pub(super) node: String,
    pub(super) incarnation: u64,
    store: String,
    pub(super) starts: u64,
    pub(super) batch: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cluster_id: Option<String>,
    /// A version without encryption takes this field for a newer format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
}

impl NodeFile {
    /// The content for a directory that is created now.
    pub(super) fn new(
        cluster_name: &str,
        node_id: u64,
        node: &str,
        incarnation: u64,
        store: StoreId,
    ) -> Self {
        Self {
            format: 1,
            cluster_name: cluster_name.into(),
            node_id,
            node: node.into(),
            incarnation: incarnation.max(1),
            store: store.to_string(),
            starts: 0,
            batch: 0,
            cluster_id: None,
            key: None,
        }
    }

    /// Parses the file's text.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let file: Self =
            toml::from_str(text).map_err(|error| format!("its file NODE is damaged: {error}"))?;
        if file.format != 1 {
            return Err(format!(
                "its file NODE has format {}, which is not known to this version",
                file.format
            ));
        }
        if StoreId::parse(&file.store).is_none() {
            return Err("its file NODE is damaged: store is no 32 hexadecimal digits".into());
        }
        if file.key.is_some() && file.key().is_none() {
            return Err("its file NODE is damaged: key is no 16 hexadecimal digits".into());
        }
        Ok(file)
    }

    /// The id of the directory's key. None: it is not encrypted.
    pub(super) fn key(&self) -> Option<KeyId> {
        self.key.as_ref()?.parse().ok()
    }

    /// Another log is in the place of the former one.
    pub(super) fn replace_log(&mut self, store: StoreId, batch: u64) {
        (self.store, self.batch) = (store.to_string(), batch);
    }

    /// The log's id.
    pub(super) fn store(&self) -> StoreId {
        // The string is valid: it was parsed or created as an id.
        StoreId::parse(&self.store).unwrap_or(StoreId([0; 16]))
    }

    /// Replaces the file.
    ///
    /// # Errors
    /// The file system returned an error; the former file is still there.
    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        let text = toml::to_string(self).map_err(io::Error::other)?;
        exchange(dir, NAME, text.as_bytes())
    }
}
