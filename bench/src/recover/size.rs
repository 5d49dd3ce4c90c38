//! Everything that is measured at one size of a ledger.

use serde::{Deserialize, Serialize};

use super::archive::{Archived, Reads};
use super::copying::Copying;
use super::disk::Disk;
use super::pressure::Filling;
use super::start::{After, Start};

/// The figures at one size. Those of a part that was left out are missing.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Size {
    /// The follower that is measured.
    pub(crate) node: String,
    /// The size that was asked for.
    pub(crate) goal: u64,
    /// Entries when the load had stopped.
    pub(crate) entries: u64,
    /// What the follower's directories held then.
    #[serde(flatten)]
    pub(crate) disk: Disk,
    /// The memory that its key filters may take; 0: the build has no such limit.
    pub(crate) filter_cap_bytes: u64,
    /// The load that led to this size. None: the ledger was that large already.
    pub(crate) filling: Option<Filling>,
    /// The starts, in their order.
    pub(crate) starts: Vec<Start>,
    /// Its files with the whole log in compressed units.
    pub(crate) archived: Option<Archived>,
    /// Reads of old and recent entries.
    pub(crate) reads: Option<Reads>,
    /// A new node, and a plain copy.
    pub(crate) copying: Option<Copying>,
}

impl Size {
    /// How long it took until the follower served again.
    pub(crate) fn start_seconds(&self, after: After) -> Option<f64> {
        self.starts.iter().find(|start| start.after == after).map(|start| start.serves_seconds)
    }
}

/// A ledger that has grown through rising sizes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Grown<'a> {
    /// How it was filled, in words.
    pub(crate) name: &'static str,
    /// Whether each entry was a request of its own.
    pub(crate) is_lone: bool,
    /// The sizes.
    pub(crate) sizes: &'a [Size],
    /// The same of another build.
    pub(crate) baseline: &'a [Size],
}
