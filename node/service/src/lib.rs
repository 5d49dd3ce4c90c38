//! A node's requests without the wire format, on top of its replica. A server and the simulation both run it.
//!
//! | module | purpose |
//! |---|---|
//! | [`requests`] | appends, reads and settlement plans, answered here or passed on to the leader |
//! | [`admission`], [`turns`] | a bound on the requests in work; the queue of large appends |
//! | [`quota`] | the share of threads and memory that one caller may use |

pub mod admission;
pub mod quota;
pub mod requests;
pub mod turns;

use tercet_datadir::{data_dir, level};
use tercet_ledger::{ledger, placement};
use tercet_program::blocking;
use tercet_replica::{raft, replica, succession};
