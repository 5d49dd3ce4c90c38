//! Brings a data directory of levels 1 to 4 to [`OLDEST`], before its groups start.
//!
//! Invariants: without room, nothing is changed that keeps the former release from starting; `TOPOLOGY` states the level before the index is
//! converted, so no older release opens what it cannot read; the index's own stage decides what is converted, whatever `TOPOLOGY` states.

use std::path::Path;
use std::sync::Arc;

use tercet_datadir::topology_file;
use tercet_storage::index::Index;

use super::ServerError;
use crate::ballast;
use crate::identity::format;
use crate::keys::{Conversions, ConvertError, SledKeys};
use crate::level::OLDEST;
use crate::room::free_bytes;

/// With less free space the index may not open, so the need of its conversion cannot be measured.
const OPENING_BYTES: u64 = 8 << 20;
/// What is asked for then. It is enough for the conversion of a small index, too.
const ASKED_BYTES: u64 = 64 << 20;

/// Decides whether a start may go on with a directory that needs a migration. It changes nothing.
pub(super) fn admit(dir: &Path, is_allowed: bool) -> Result<(), ServerError> {
    let Err(refusal) = format::check_migrated(dir) else { return Ok(()) };
    if !is_allowed {
        return Err(refusal.into());
    }
    // The start gives the ballast up.
    let is_short = |free: &u64| *free < OPENING_BYTES && !ballast::is_kept(dir);
    let Some(free_bytes) = free_bytes(dir).filter(is_short) else { return Ok(()) };
    let source = ConvertError::NoRoom { needed_bytes: ASKED_BYTES, free_bytes };
    Err(ServerError::Migration { dir: dir.to_path_buf(), source })
}

/// Does whatever is left of it. Rows that cannot be read are left to the start, which rebuilds such an index.
pub(super) fn finish(dir: &Path, index: &Arc<Index>, groups: u32) -> Result<(), ServerError> {
    let failed = |source| ServerError::Migration { dir: dir.to_path_buf(), source };
    let keys = SledKeys(index.clone());
    let conversions = Conversions::plan(&keys, 0..groups).map_err(failed)?;
    if let Some(level) = topology_file::raise_stored(dir)? {
        tracing::info!(dir = %dir.display(), "the data directory is migrated from level {level} to level {OLDEST}");
    }
    match conversions.run() {
        Ok(()) | Err(ConvertError::Unreadable(_)) => Ok(()),
        // Something else may have filled the disk meanwhile.
        Err(error) => Err(failed(Conversions::plan(&keys, 0..groups).err().unwrap_or(error))),
    }
}
