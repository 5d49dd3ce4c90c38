//! One Raft group on one node: openraft over the segment log, Tercet's own wire messages and the ledger.
//!
//! Invariants: no `openraft` type leaves this module; everything stored or sent is encoded by `codec`, never by a library's serde;
//! openraft's callbacks run only when the bytes are on stable media; a restarted leader leads again only after an election.

pub mod apply_time;
pub(crate) mod burden;
pub mod codec;
pub(crate) mod copy_advice;
mod deferred;
pub mod electorate;
pub mod gate;
pub mod group;
pub mod log_store;
pub mod network;
pub mod params;
pub mod proposer;
pub mod runtime;
mod screen;
pub mod snapshot;
pub mod state_machine;
pub mod times;
pub mod types;

/// These modules of openraft log an error for each call or heartbeat that meets a stopped group, as some do at every clean stop. Calls
/// also return their error, and other modules log why a group has failed. A filter that names openraft turns them on again.
pub const QUIET_MODULES: [&str; 2] = ["openraft::raft=off", "openraft::core::heartbeat=off"];
mod workload;
