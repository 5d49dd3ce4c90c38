//! The verbs for what is stored: backups, the archive and data directories.

pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod inspect;
pub(crate) mod migrate;
pub(crate) mod restore;
