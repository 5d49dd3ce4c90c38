//! Drills: rehearses failures, and proves afterwards what happened. What is public here serves Tercet's own programs, and is no interface
//! for others. The plans that come with Tercet lie beside this crate's manifest.
//!
//! | module | purpose |
//! |---|---|
//! | [`plan`] | the drill's file |
//! | [`outlook`] | what a step would do, by what the nodes say: for checks, and for drills that only observe |
//! | [`checks`], [`switchover`], [`views`] | the checks before leadership is moved, and the move; `tercet switchover` uses them, too |
//! | `probe` | a client that appends every few milliseconds, and knows what it was told |
//! | [`live`] | imposes the faults and watches over the drill |
//! | `watch`, `witness`, `presence` | watch a fault that people cause: ask the nodes, follow the stages, tell who is gone |
//! | [`report`], `page` | the report as JSON and as a page with a picture |
//! | [`restore`] | the report of a restore drill |
//! | [`files`] | writes and reads the reports of both kinds, and records their digests in the cluster |
//!
//! Invariants: a drill ends what it has begun: its faults and its operation, also when it is aborted; if this process dies, the nodes end
//! the faults themselves within 6 s, and the operation within 30 s; it never changes where leadership belongs; an external fault is only
//! watched; nothing here prints.

#![allow(missing_docs, reason = "the fields of plans and reports are described in the manual")]

pub mod checks;
mod error;
pub mod external;
pub mod files;
mod host;
pub mod leadership;
pub mod live;
pub mod outlook;
mod page;
pub mod people;
pub mod plan;
mod presence;
mod probe;
pub mod report;
pub mod restore;
pub mod salvage;
pub mod span;
pub mod switchover;
pub mod untested;
pub mod views;
mod watch;
mod witness;
mod zone;

pub use error::Error;
pub use host::Host;
