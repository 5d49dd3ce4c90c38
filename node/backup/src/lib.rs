//! Backups: a cluster's log as encrypted objects, in a directory or an S3-compatible store. `FORMAT.md` describes their bytes.
//!
//! ```text
//! CLUSTER-ID/keys/KEY-ID/WRAPPER-ID        the backup's own key, wrapped under one of the operator's
//! CLUSTER-ID/units/GROUP/FIRST-LAST-ID     the units, with the ids that they have on the nodes
//! CLUSTER-ID/tails/EPOCH/GROUP/FIRST-LAST  the newer records
//! CLUSTER-ID/points/EPOCH/TIME             for each group the newest unit, the tails, the last record and its tally
//! CLUSTER-ID/checkpoints/EPOCH/GROUP/INDEX  a group's state after a record; its files are below state/
//! ```
//!
//! A [`Store`] holds the backups of any number of clusters. A [`Writer`] fills one from a [`Log`]. A [`Repository`] reads, verifies and
//! prunes one. [`cluster`] has the log of a running cluster. All calls block, and may be made from any thread.
//!
//! Invariants: a point is written after its objects, and holds a prefix of its epoch's log in each group; an intact object is never
//! changed, so several writers do no harm; a wrong key changes nothing; damage is named, and never returned as records.

mod check;
mod checkpoint;
mod clock;
pub mod cluster;
mod combined;
mod copier;
mod error;
mod history;
mod holes;
mod keyring;
mod keys;
mod live;
mod name;
mod offload;
mod pick;
mod point;
mod prune;
mod rebuild;
mod records;
mod reports;
mod repository;
mod scrub;
mod store;
#[cfg(test)]
mod tests;
mod unnamed;
mod usage;
mod verify;
mod writer;

pub use checkpoint::{Checkpoint, CheckpointName, Lent, Part, Piecewise, Size, StateFile, is_due};
pub use clock::{correction_us, offset_us};
pub use copier::Written;
pub use error::{BackupError, Damage, Fault};
pub use keys::{Rewrapped, rewrap};
pub use live::Offloaded;
pub use live::{Log, View};
pub use name::name_records;
pub use name::{ClusterId, EpochName, NameError, PointName, Unit};
pub use offload::{Backups, Whose};
pub use point::Holes;
pub use point::{GroupPoint, Point, Tail};
pub use prune::Pruned;
pub use records::Records;
pub use reports::{Report, Reports, Standing, StoreRequest, is_same_url};
pub use repository::{Fetched, Plain, Remote, Repository, now_us};
pub use store::{Memory, Settings, Store};
pub use usage::{Amount, Usage};
pub use verify::Verified;
pub use writer::{Round, Writer};
