//! The nodes' locations and leadership ranks: the parts of the topology that may change while a group runs.
//!
//! Invariants: a node never changes its location (the ledger enforces this); nodes are added, and ranks and roles change; the gate
//! is told under the lock of the seats, so that older places never replace newer ones.

use std::collections::BTreeSet;
use std::sync::PoisonError;

use super::Group;
use crate::placement::{Rival, Voter, geo_sites};
use crate::raft::params::GroupParams;
use crate::raft::runtime::watch;

/// The nodes' locations and ranks; see the module's description.
#[derive(Clone)]
pub(super) struct Seats {
    /// Every node of the topology: all nodes that can become voters.
    pub(super) known: Vec<Voter>,
    /// The nodes that the topology wants to vote.
    planned: Vec<Voter>,
    /// This node's zone's rank for leading the group.
    pub(super) rank: u32,
    /// The other nodes.
    pub(super) rivals: Vec<Rival>,
}

impl Seats {
    pub(super) fn of(params: &GroupParams) -> Self {
        let (known, planned) = (params.known.clone(), params.voters.clone());
        Self { known, planned, rank: params.rank, rivals: params.rivals.clone() }
    }

    /// The locations of these nodes.
    pub(super) fn places(&self, nodes: &BTreeSet<u64>) -> Vec<Voter> {
        self.known.iter().filter(|voter| nodes.contains(&voter.node_id)).cloned().collect()
    }
}

impl Group {
    /// Takes over the locations and ranks of a changed topology.
    pub fn reseat(&self, params: &GroupParams) {
        *self.seats.write().unwrap_or_else(PoisonError::into_inner) = Seats::of(params);
        self.tell_gate();
    }

    /// Tells the gate who votes where, and which sites class `geo` needs.
    pub(super) fn tell_gate(&self) {
        // Locked for writing, so that one caller at a time tells the gate.
        let seats = self.seats.write().unwrap_or_else(PoisonError::into_inner);
        let halves = self.electorate().halves;
        // Before the group is formed there are no halves, and the gate keeps the topology's voters.
        let Some((newest, before)) = halves.split_last() else { return };
        let voters = seats.places(newest);
        let sites = geo_sites(&seats.planned, &voters, &self.members().learners);
        self.gate.set_places(
            voters,
            before.first().map(|half| seats.places(half)).unwrap_or_default(),
            sites,
        );
    }

    pub(super) fn seats(&self) -> Seats {
        self.seats.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Subscribes to the version of the cluster's topology in this group's state. 0: there is none.
    pub fn topology_version(&self) -> watch::Receiver<u64> {
        self.topology_version.subscribe()
    }
}
