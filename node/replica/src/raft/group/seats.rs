//! The nodes' locations and leadership ranks: the parts of the topology that may change while a group runs.
//!
//! Invariant: a node never changes its location (the ledger enforces this); nodes are added, and ranks change.

use std::sync::PoisonError;

use super::Group;
use crate::placement::{Rival, Voter};
use crate::raft::params::GroupParams;
use crate::raft::runtime::watch;

/// The nodes' locations and ranks; see the module's description.
#[derive(Clone)]
pub(super) struct Seats {
    /// Every node of the topology: all nodes that can become voters.
    pub(super) known: Vec<Voter>,
    /// This node's zone's rank for leading the group.
    pub(super) rank: u32,
    /// The other nodes.
    pub(super) rivals: Vec<Rival>,
}

impl Seats {
    pub(super) fn of(params: &GroupParams) -> Self {
        Self { known: params.known.clone(), rank: params.rank, rivals: params.rivals.clone() }
    }
}

impl Group {
    /// Takes over the locations and ranks of a changed topology.
    pub fn reseat(&self, params: &GroupParams) {
        *self.seats.write().unwrap_or_else(PoisonError::into_inner) = Seats::of(params);
    }

    pub(super) fn seats(&self) -> Seats {
        self.seats.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Subscribes to the version of the cluster's topology in this group's state. 0: there is none.
    pub fn topology_version(&self) -> watch::Receiver<u64> {
        self.topology_version.subscribe()
    }
}
