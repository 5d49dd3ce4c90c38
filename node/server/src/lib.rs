//! A Tercet node with its ports: the services around a replica, and their start and stop.
//!
//! | module | purpose |
//! |---|---|
//! | [`rpc`] | gRPC services |
//! | [`doors`] | admission of connections, and limits on what one caller can make a node hold in memory |
//! | [`server`], [`node`], [`controller`] | start and wiring of a node; what its services share; cluster formation, node registry |
//! | [`status`], [`metrics`], [`telemetry`] | status and Prometheus metrics |
//! | `safety` | whether payments are accepted, whether this node counts as a voter, and whether a change would stop them |
//! | [`audit`] | what operators have done |
//! | `alarms` | caps, unsettled sessions, and what a calendar says is overdue |
//! | `founding` | whether a node with an empty log may found a cluster |
//! | `backup_age` | the newest point that a backup has reported |
//! | [`drill`] | the faults that a drill has imposed on the lines to other nodes |
//! | [`ballast`], [`descriptors`] | space that is kept free so that a node can start on a full disk; the limit on open files |
//! | `copy_on_write` | file systems that need free space to overwrite a file |

mod alarms;
pub mod audit;
mod backup_age;
pub mod ballast;
pub mod controller;
mod copy_on_write;
pub mod descriptors;
pub mod doors;
pub mod drill;
mod founding;
pub mod metrics;
pub mod node;
pub mod rpc;
mod safety;
pub mod server;
pub mod status;
pub mod telemetry;

use tercet_datadir::{data_dir, epoch, identity, keys, level, proof};
use tercet_ledger::{access, approval, ledger, placement};
use tercet_program::{clock, stderr};
use tercet_replica::{raft, replica, room, succession, topology_truth};
use tercet_service::{admission, requests};
