//! A Tercet node without its ports: what a server and the simulation both run.
//!
//! | module | purpose |
//! |---|---|
//! | [`doors`] | admission of connections, and limits on what one caller can make a node hold in memory |
//! | [`requests`], [`admission`] | client requests without the wire format; a bound on the requests in work |
//! | `turns` | the queue of large appends |
//! | [`replica`] | the Raft groups of a node, and the background tasks that maintain them |
//! | [`raft`] | openraft on top of the segment log, the peer network, the proposer and the placement gate |
//! | [`keys`] | the ledger's access to the index |
//! | [`epoch`], [`succession`] | which history of the ledger a node belongs to; takeovers |
//! | [`rebirth`] | builds a new cluster's data directory from a backup's records |
//! | [`room`] | full and stalled disks |
//! | [`proof`] | what the remote site can prove after the loss of the city |
//! | [`identity`], [`data_dir`], [`topology_truth`] | the owner of a data directory; access to its files; the topology in force |

pub mod admission;
pub mod data_dir;
pub mod doors;
pub mod epoch;
pub mod identity;
pub mod keys;
pub mod level;
pub mod proof;
pub mod raft;
pub mod rebirth;
pub mod replica;
pub mod requests;
pub mod room;
pub mod succession;
pub mod topology_truth;
pub mod turns;

use tercet_ledger::{access, ledger, placement};
use tercet_program::{blocking, clock};
