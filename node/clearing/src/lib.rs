//! The steps of a clearing house: import, settlement, delivery and the calendar. What is public here serves Tercet's own programs, and
//! is no interface for others.
//!
//! The node enforces what must hold for every caller, this library orders the steps, and the command line parses and prints. The library
//! reaches the cluster through [`Journals`] and everything else through [`Host`], so the simulation runs the same code.
//!
//! Invariant: nothing here prints, reads the wall clock, or depends on a random order.

pub mod amounts;
mod context;
pub mod conversion;
#[allow(missing_docs)]
pub mod deliver;
#[allow(missing_docs)]
pub mod ends;
mod failure;
pub mod geo;
#[allow(missing_docs)]
pub mod holds;
pub mod house;
#[allow(missing_docs)]
pub mod import;
mod notice;
#[allow(missing_docs)]
pub mod once;
#[allow(missing_docs)]
pub mod overrides;
pub mod participants;
#[allow(missing_docs)]
pub mod reservations;
#[allow(missing_docs)]
pub mod schedule;
#[allow(missing_docs)]
pub mod settle;
pub mod text;
pub mod typed;

pub use context::{Context, Host, Journals, Progress, Reply, Work};
pub use failure::closed_local_port;
pub use failure::{Failure, FailureKind, describe_refusal};
pub use notice::Notice;
pub use tercet_ledger::records;
