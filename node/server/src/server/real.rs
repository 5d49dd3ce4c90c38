//! What a node needs unless its cluster is a trial: TLS or the named way round it, and a disk.

use std::path::{Path, absolute};

use super::ServerError;
use crate::data_dir::file_system;

/// The file systems in memory, by their types in `statfs`.
const VOLATILE: [(u32, &str); 2] = [(0x0102_1994, "tmpfs"), (0x8584_58f6, "ramfs")];

/// Writes nothing, so the data directory may be missing.
pub(super) fn ensure_fit(node: &str, data_dir: &Path, is_tls_settled: bool) -> Result<(), ServerError> {
    if !is_tls_settled {
        return Err(ServerError::NoCerts(node.to_owned()));
    }
    let data_dir = absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    // The log and the archive may be mounts or links of their own.
    for dir in [data_dir.clone(), data_dir.join("log"), data_dir.join(tercet_storage::archive::DIR)] {
        let kind = dir.ancestors().find_map(file_system);
        if let Some(&(_, file_system)) = VOLATILE.iter().find(|(known, _)| Some(*known) == kind) {
            return Err(ServerError::Volatile { dir, file_system });
        }
    }
    Ok(())
}
