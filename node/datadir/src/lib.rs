//! A node's data directory: its files, the records of its log, and what reads or builds one while no node runs.
//!
//! | module | purpose |
//! |---|---|
//! | [`identity`], [`data_dir`] | the owner of a data directory; access to its files |
//! | [`epoch`], [`level`] | which history of the ledger it belongs to; the levels that this version speaks |
//! | [`keys`] | the ledger's access to the index |
//! | [`proof`] | what the remote site can prove after the loss of the city |
//!
//! Invariant: nothing here depends on Raft, or talks to another node.

pub mod data_dir;
pub mod epoch;
pub mod identity;
pub mod keys;
pub mod level;
pub mod proof;

use tercet_ledger::ledger;
use tercet_program::blocking;
