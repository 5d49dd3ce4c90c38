//! What a run of delivery is told.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use tercet_iso20022::table::Options;

use crate::overrides::Overrides;

/// What to deliver.
#[derive(Debug, Clone, Default)]
pub struct Order {
    pub journal: String,
    /// The folder of the journal's deliveries.
    pub out: PathBuf,
    /// Whether entries are delivered that not every site has yet.
    pub includes_city: bool,
    /// The imported files, for details that the journal does not keep, and how their tables are read.
    pub originals: Vec<PathBuf>,
    pub table: Options,
    pub without_originals: bool,
    /// The seq of a fork that the operator has confirmed.
    pub void_from: Option<u64>,
    /// By bank: the number of the last file that it has collected.
    pub last_files: BTreeMap<String, u64>,
    /// Whether the outbox counts where it contradicts the journal's plans.
    pub adopts: bool,
    /// Whether the journal's plans are neither read nor written.
    pub is_local: bool,
    /// Whether the operator has said that the banks collect from this outbox, and have the files that it lacks.
    pub begins: bool,
    pub envelope: bool,
    pub overrides: Overrides,
    /// How long another run on the same folder is waited for.
    pub lock_timeout: Duration,
}
