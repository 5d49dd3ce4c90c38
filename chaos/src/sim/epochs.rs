//! A simulated node's file EPOCH, and the epoch in its messages. The state survives crashes, because the real file is replaced as a
//! whole and synced before it counts.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tercet_datadir::epoch::{Epoch, Keeper, State};
use tercet_proto::v1;
use tercet_replica::replica::Replica;
use tercet_replica::succession::fence;

use crate::sim::invariants::Witness;

/// The header of a node's messages.
pub fn header_of(replica: &Replica, to_node: u64) -> v1::Header {
    let epoch = replica.epochs.state().epoch;
    v1::Header {
        from_node: replica.id(),
        to_node,
        incarnation: replica.params.incarnation,
        epoch: epoch.number,
        epoch_id: epoch.id_on_the_wire(),
        ..v1::Header::default()
    }
}

/// Whether a node accepts a message, by its epoch.
pub fn counts(header: Option<&v1::Header>, epochs: &dyn Keeper) -> Result<(), String> {
    let said = header.map_or(Epoch::FIRST, Epoch::named_by);
    if said == epochs.state().epoch { Ok(()) } else { Err(format!("it is of epoch {}", said.number)) }
}

/// Like [`counts`], for a message that has arrived at a node.
pub fn counts_at(header: Option<&v1::Header>, node: &Replica) -> Result<(), String> {
    counts(header, &*node.epochs.keeper).inspect_err(|_| fence::refused(node, header))
}

/// The id of the cluster with which every simulation begins.
pub const CLUSTER: [u8; 16] = [7; 16];

/// The epoch state of one node.
pub struct KeptEpoch {
    node: u64,
    cluster_id: [u8; 16],
    witness: Arc<Witness>,
    state: Mutex<State>,
    unfenced: Mutex<Option<BTreeSet<u64>>>,
}

impl KeptEpoch {
    /// The state of a new data directory.
    pub fn new(node: u64, cluster_id: [u8; 16], witness: Arc<Witness>) -> Self {
        Self { node, cluster_id, witness, state: Mutex::new(State::FIRST), unfenced: Mutex::default() }
    }
}

impl Keeper for KeptEpoch {
    fn state(&self) -> State {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn keep(&self, state: State) -> io::Result<()> {
        self.witness.stands(self.node, &state);
        let mut kept = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let floors = kept.floors.clone();
        *kept = State { floors, ..state };
        Ok(())
    }

    fn raise_floor(&self, group: u32, index: u64) -> io::Result<()> {
        let mut kept = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        *kept = kept.clone().with_floor(group, index);
        Ok(())
    }

    fn floor(&self, group: u32) -> u64 {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).floor(group)
    }

    fn cluster_id(&self) -> Option<[u8; 16]> {
        Some(self.cluster_id)
    }

    fn unfenced(&self) -> Option<BTreeSet<u64>> {
        self.unfenced.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn change_unfenced(&self, change: &dyn Fn(&mut Option<BTreeSet<u64>>)) {
        change(&mut self.unfenced.lock().unwrap_or_else(PoisonError::into_inner));
    }
}
