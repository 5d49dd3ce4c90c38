//! A simulated node's stored tuples (the proof that a remote node can give). They survive crashes, because the real file is synced
//! before it counts.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tercet_datadir::proof::{Proof, ProofSink};

use crate::sim::invariants::Witness;

/// The tuples of one node, by group.
pub struct KeptProofs {
    node: u64,
    witness: Arc<Witness>,
    kept: Mutex<BTreeMap<u32, Proof>>,
}

impl KeptProofs {
    /// Creates a store without tuples.
    pub fn new(node: u64, witness: Arc<Witness>) -> Self {
        Self { node, witness, kept: Mutex::default() }
    }
}

impl ProofSink for KeptProofs {
    fn keep(&self, group: u32, proof: &Proof) -> io::Result<()> {
        self.witness.kept((group, self.node), proof);
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).insert(group, *proof);
        Ok(())
    }

    fn kept(&self, group: u32) -> Option<Proof> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).get(&group).copied()
    }
}
