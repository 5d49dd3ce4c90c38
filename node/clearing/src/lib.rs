//! The steps of a clearing house: import, settlement, delivery and the calendar. What is public here serves Tercet's own programs, and
//! is no interface for others.
//!
//! The node enforces what must hold for every caller, this library orders the steps, and the command line parses and prints. The library
//! reaches the cluster through [`Journals`] and everything else through [`Host`], so the simulation runs the same code.
//!
//! Invariant: nothing here prints, reads the wall clock, or depends on a random order.

#[doc(hidden)]
pub mod amounts;
mod context;
#[doc(hidden)]
pub mod deliver;
#[doc(hidden)]
pub mod ends;
mod failure;
#[doc(hidden)]
pub mod geo;
#[doc(hidden)]
pub mod holds;
#[doc(hidden)]
pub mod house;
#[doc(hidden)]
pub mod import;
#[doc(hidden)]
pub mod once;
#[doc(hidden)]
pub mod overrides;
#[doc(hidden)]
pub mod participants;
#[doc(hidden)]
pub mod reservations;
#[doc(hidden)]
pub mod schedule;
#[doc(hidden)]
pub mod settle;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod typed;

pub use context::{Context, Host, Journals, Progress, Reply, Work};
#[doc(hidden)]
pub use failure::closed_local_port;
pub use failure::{Failure, FailureKind, describe_refusal};
pub use tercet_ledger::records;
