//! What a node's data directory holds, seen from outside, so that every build is measured alike.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::nodes::bytes_below;

/// The log's reserve is named like a segment.
const RESERVE: &str = "ffffffff.seg";

/// The sizes of a node's directories.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Disk {
    /// Its segments.
    pub(crate) log_bytes: u64,
    /// Its index.
    pub(crate) index_bytes: u64,
    /// Its units.
    pub(crate) archive_bytes: u64,
    /// Its tables.
    pub(crate) table_bytes: u64,
}

impl Disk {
    pub(super) fn of(data_dir: &Path) -> Result<Self> {
        let bytes_in = |part: &str| {
            let dir = data_dir.join(part);
            if dir.exists() { bytes_below(&dir) } else { Ok(0) }
        };
        Ok(Self {
            log_bytes: bytes_in("log")?,
            index_bytes: bytes_in("index")?,
            archive_bytes: bytes_in("archive")?,
            table_bytes: bytes_in("tables")?,
        })
    }

    /// All four together.
    pub(crate) fn bytes(&self) -> u64 {
        self.log_bytes + self.index_bytes + self.archive_bytes + self.table_bytes
    }
}

/// The number of a node's segment files, with the one that is made ahead.
pub(super) fn segments(data_dir: &Path) -> Result<u64> {
    let dir = data_dir.join("log");
    let files = fs::read_dir(&dir).with_context(|| dir.display().to_string())?;
    let names = files.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
    Ok(names.filter(|name| name.ends_with(".seg") && name != RESERVE).count() as u64)
}
