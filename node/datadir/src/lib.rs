//! A node's data directory: its files, the records of its log, and what reads or builds one while no node runs.
//!
//! | module | purpose |
//! |---|---|
//! | [`identity`], [`data_dir`] | the owner of a data directory; access to its files |
//! | [`epoch`], [`level`] | which history of the ledger it belongs to; the levels that this version speaks |
//! | [`topology_file`], [`incoming`] | the cluster's topology as this node has applied it; a copy that is not installed yet |
//! | [`codec`], [`log`] | the stored form of records, votes and memberships; helpers over the segment log |
//! | [`keys`], [`rows`] | the ledger's access to the index; a group's rows in it as a whole |
//! | [`proof`] | what the remote site can prove after the loss of the city |
//! | [`salvage`], [`ends`], [`tail`] | the entries that only old logs hold; where such a log ends; whether its tail was answered |
//! | [`rebirth`] | builds a new cluster's data directory from a backup's records |
//!
//! Invariant: nothing here depends on Raft, or talks to another node.

pub mod codec;
pub mod data_dir;
pub mod ends;
pub mod epoch;
pub mod identity;
pub mod incoming;
pub mod keys;
pub mod level;
pub mod log;
pub mod proof;
pub mod rebirth;
pub mod rows;
pub mod salvage;
pub mod tail;
pub mod topology_file;

use tercet_ledger::{access, ledger, placement};
use tercet_program::blocking;
