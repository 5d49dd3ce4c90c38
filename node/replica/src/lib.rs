//! A Tercet node without its ports: what a server and the simulation both run.
//!
//! | module | purpose |
//! |---|---|
//! | [`doors`] | admission of connections, and limits on what one caller can make a node hold in memory |
//! | [`requests`], [`admission`] | client requests without the wire format; a bound on the requests in work |
//! | `turns` | the queue of large appends |
//! | [`replica`] | the Raft groups of a node, and the background tasks that maintain them |
//! | [`raft`] | openraft on top of the segment log, the peer network, the proposer and the placement gate |
//! | [`succession`] | takeovers |
//! | [`room`] | full and stalled disks |
//! | [`topology_truth`] | the topology in force |

pub mod admission;
pub mod doors;
pub mod raft;
pub mod replica;
pub mod requests;
pub mod room;
pub mod succession;
pub mod topology_truth;
pub mod turns;

use tercet_datadir::{data_dir, epoch, identity, keys, level, proof};
use tercet_ledger::{access, ledger, placement};
use tercet_program::{blocking, clock};
