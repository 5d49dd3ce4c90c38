//! The archive: the old part of each group's log, in immutable files called units. `storage/FORMAT.md` describes their bytes.
//!
//! ```text
//! archive/OWNER                  whose archive this is
//! archive/GROUP/FIRST-LAST.unit  the records from FIRST to LAST
//! archive/GROUP/FIRST-LAST.head  what stays of that file when it is offloaded to stores
//! archive/GROUP/TERMS            what a start needs of the units; it can be rebuilt from their heads
//! ```
//!
//! [`UnitBuilder`], [`Head`] and [`UnitCheck`] work over any bytes, and know neither a log nor a node. [`Archive`] keeps a node's
//! units in a [`Folder`](crate::folder::Folder). A [`UnitJob`] writes, compresses or rebuilds one of them in bounded steps. An
//! [`Offload`] replaces one by its head, and its records are then read from a [`UnitStore`].
//!
//! Invariants: a group's units are contiguous from index 0; a unit counts only when it was synced, read back, renamed, and its
//! directory was synced; bytes with a wrong checksum, or of another history, are never returned; what cannot be read is an error,
//! and never absent; opening reads one head for each group.

mod adopt;
mod block;
mod builder;
mod cache;
mod catalog;
mod check;
mod error;
mod fetching;
mod head;
mod head_file;
mod inherit;
mod job;
mod offload;
mod open;
mod read_back;
mod reading;
mod remains;
mod scrub;
mod source;
mod store;
mod stores;
mod terms;
mod types;

pub use block::Block;
pub use builder::UnitBuilder;
pub use check::{UnitCheck, verify_unit};
pub use error::{ArchiveError, UnitError};
pub use head::{Head, Start};
pub use head_file::HeadFile;
pub use inherit::{inherit, inherited, with_holes};
pub use job::{Progress, UnitJob};
pub use offload::{Checked, Offload};
pub use remains::Remains;
pub use scrub::{Scrubbed, UnitScrub};
pub use source::{InFolder, Source};
pub use store::Archive;
pub use stores::{BadObject, Object, StoreStatus, UnitStore};
pub use types::{
    Cluster, Codec, Cuts, DIR, Damage, Fault, Limits, TermSpan, Totals, UnitId, UnitInfo, file_name,
    parse_file_name, parse_unit_name, unit_name, unit_path,
};
