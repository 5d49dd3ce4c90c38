//! The verbs for what is stored: backups, the archive and data directories.

mod ahead;
pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod dating;
pub(crate) mod inspect;
pub(crate) mod lineage;
pub(crate) mod migrate;
pub(crate) mod replay;
pub(crate) mod restore;
mod resume;
