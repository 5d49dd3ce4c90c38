//! A node's Raft groups, their background work, and takeovers. A server and the simulation both run it.
//!
//! | module | purpose |
//! |---|---|
//! | [`replica`] | the Raft groups of a node, and the background tasks that maintain them |
//! | [`raft`] | openraft on top of the segment log, the peer network, the proposer and the placement gate |
//! | [`succession`] | takeovers |
//! | [`room`] | full and stalled disks |
//! | [`topology_truth`] | the topology in force |

pub mod raft;
pub mod replica;
pub mod room;
pub mod succession;
pub mod topology_truth;

use tercet_datadir::{data_dir, epoch, identity, keys, level, proof};
use tercet_ledger::{access, ledger, placement};
use tercet_program::{blocking, clock};
