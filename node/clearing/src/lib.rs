//! The steps of a clearing house: import, settlement, delivery, the calendar, statements, reconciliation and packs. What is public here
//! serves Tercet's own programs, and is no interface for others.
//!
//! The node enforces what must hold for every caller, this library orders the steps, and the command line parses and prints. The library
//! reaches the cluster through [`Journals`] and everything else through [`Host`], so the simulation runs the same code. Statements,
//! reconciliation and packs only read the cluster, and take a client.
//!
//! Invariant: nothing here prints, reads the wall clock, or depends on a random order.

pub mod conversion;
pub mod counterparties;
pub mod day;
#[allow(missing_docs)]
pub mod deliver;
#[allow(missing_docs)]
pub mod ends;
mod hashed;
#[allow(missing_docs)]
pub mod holds;
#[allow(missing_docs)]
pub mod import;
#[allow(missing_docs)]
pub mod inclusion;
#[allow(missing_docs)]
pub mod pack;
pub mod prefetch;
#[allow(missing_docs)]
pub mod reconcile;
#[allow(missing_docs)]
pub mod schedule;
#[allow(missing_docs)]
pub mod settle;
#[allow(missing_docs)]
pub mod signing;
mod spool;
pub mod statement;
pub mod text;
pub mod typed;

pub use context::{Context, Host, Journals, Progress, Reads, Reply, Work};
pub use failure::closed_local_port;
pub use failure::{Failure, FailureKind, describe_refusal};
pub use tercet_ledger::records;
pub use tercet_settlement::{Notice, amounts, geo, house, once, overrides, participants, reservations};
use tercet_settlement::{context, failure};
