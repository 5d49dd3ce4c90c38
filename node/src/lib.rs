//! The Tercet node: the `tercet` command ([`ctl`]), and modules of the crates below it under one name.
//!
//! | crate | holds |
//! |---|---|
//! | [`tercet_ledger`] | what a node decides, without a clock, I/O or a runtime |
//! | [`tercet_datadir`] | the files of a data directory |
//! | [`tercet_replica`] | Raft groups, their background work, and takeovers |
//! | [`tercet_server`] | the services around a replica, and their start and stop |
//! | [`tercet_cli`] | every subcommand that runs no node |

// Part of build.rs, whose own tests Cargo does not run.
#[cfg(test)]
mod compiler;
pub mod ctl;

pub use tercet_datadir::{data_dir, epoch, identity, keys, level, proof};
pub use tercet_ledger::{access, approval, ledger, placement};
pub use tercet_program::{clock, loopback, stderr};
pub use tercet_replica::{raft, replica, room, succession, topology_truth};
pub use tercet_server::doors;
pub use tercet_server::{
    audit, ballast, controller, descriptors, drill, metrics, node, rpc, server, status, telemetry,
};
