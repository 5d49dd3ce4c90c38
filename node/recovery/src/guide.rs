//! Says where a recovery stands. The command line turns these stages into commands, and the simulated operator acts on them.
//!
//! | file | purpose |
//! |---|---|
//! | `service` | the stages from the loss of a majority to the failback |
//! | `histories` | the stages of a salvage, and the verdict at its end |
//!
//! Invariants: the guide changes nothing, and keeps no state of its own; a recovery is finished only if a leader has said so.

pub mod histories;
pub mod service;
