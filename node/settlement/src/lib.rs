//! The books of a clearing house: who owes what, what speaks against a step, and the plan of a settlement. The nodes run it for
//! `PlanSettlement` and before they accept a PREPARED or a FINAL. `tercet_clearing` builds its steps and files on it.
//!
//! | module | purpose |
//! |---|---|
//! | [`planning`] | reads a session's books, and plans its settlement |
//! | [`context`] | what it needs of the cluster, and of the program that it runs in |
//! | [`failure`], [`Notice`], [`overrides`] | why a step has failed; harmless warnings; doubts that an operator has named |
//! | [`once`], [`geo`] | appends that can be repeated; appends that no takeover may lose |
//! | [`participants`], [`reservations`], [`house`], [`amounts`] | what a journal's accounts say |
//!
//! Invariant: nothing here prints, reads the wall clock or a bank's file, or depends on a random order.

pub mod amounts;
pub mod context;
pub mod failure;
pub mod geo;
pub mod house;
mod notice;
#[allow(missing_docs)]
pub mod once;
#[allow(missing_docs)]
pub mod overrides;
#[allow(missing_docs)]
pub mod participants;
#[allow(missing_docs)]
pub mod planning;
#[allow(missing_docs)]
pub mod reservations;

use tercet_ledger::records;

pub use self::notice::Notice;
