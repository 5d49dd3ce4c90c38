//! Tercet's storage.
//!
//! It has three parts: the **segment log** ([`SegmentLog`]) stores the entries and votes of all groups of a node; the **disks**
//! ([`disk`]) are its backends; the **index** ([`index`]) holds only data that can be rebuilt from the log. This crate does not
//! know the meaning of journals, payments or votes. `storage/FORMAT.md` describes the bytes on disk.
//!
//! Invariants of the crate: nothing is reported as durable before it is on stable media (a write and its fdatasync, or one write
//! with `RWF_DSYNC`, have completed); a failed write or fsync ends the log for good; bytes with a wrong checksum are never
//! returned.

pub mod archive;
pub mod cipher;
pub mod disk;
mod error;
pub mod files;
pub mod folder;
pub mod format;
pub mod index;
pub mod inspect;
pub mod log;
pub mod table;
mod types;

pub use error::LogError;
pub use log::finding::{Finding, LostRecord, RotReason, Verdict};
pub use log::recover::{Cut, RecoveryReport, Vet};
pub use log::{
    ClosedLog, Done, Held, LogDriver, LogOptions, LogStats, ScrubFinding, ScrubProgress, Scrubber,
    SegmentLog, UnitScan,
};
pub use types::{GroupId, GroupState, LogPoint, LogRecord, StoreId};
