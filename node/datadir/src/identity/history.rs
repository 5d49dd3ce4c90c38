//! The node's epoch, and whether messages of other epochs count.
//!
//! Invariants: EPOCH is created right after NODE, and from then on a missing EPOCH is an error; its content is durable before any
//! message states it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, PoisonError};

use tercet_proto::tls::Certs;
use tercet_proto::v1;

use super::Identity;
use super::file::NodeFile;
use crate::data_dir::unhex;
use crate::epoch::{self, Epoch, Keeper, Relation};

/// Reads EPOCH, or creates it in a new directory.
///
/// # Errors
/// It is missing, damaged, or belongs to another directory: the reason as text.
pub(super) fn open(dir: &Path, node: &NodeFile) -> Result<epoch::State, String> {
    if let Some(state) = epoch::read(dir, node.node_id, node.incarnation)? {
        return Ok(state);
    }
    if node.starts > 0 {
        return Err("its file EPOCH is missing: `tercet epoch restore` writes it anew".into());
    }
    let first = epoch::State::FIRST;
    epoch::write(dir, node.node_id, node.incarnation, &first)
        .map_err(|error| format!("its file EPOCH: {error}"))?;
    Ok(first)
}

impl Identity {
    /// The node's state in its epoch.
    #[must_use]
    pub fn epoch(&self) -> epoch::State {
        self.epoch.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The epoch's number, which every answer contains.
    #[must_use]
    pub fn epoch_number(&self) -> u64 {
        self.based(|base| base.epoch)
    }

    /// Stores the node's new state in its epoch. Do nothing that relies on it before this returns.
    ///
    /// # Errors
    /// EPOCH cannot be written; the former state remains in force.
    pub fn set_epoch(&self, state: epoch::State) -> std::io::Result<()> {
        let _one_at_a_time = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        // Whoever made the new state may not have seen the newest floors.
        let floors = self.epoch.read().unwrap_or_else(PoisonError::into_inner).floors.clone();
        self.write_epoch(epoch::State { floors, ..state })
    }

    /// Lets the node lead a group although its log, which had reached its floor, is cut after `index`. Returns when that is durable.
    ///
    /// # Errors
    /// EPOCH cannot be written; the former floor remains in force.
    pub fn lower_floor(&self, group: u32, index: u64) -> std::io::Result<()> {
        let _one_at_a_time = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = self.epoch();
        if let Some(floor) = state.floors.get_mut(group as usize) {
            *floor = index.min(*floor);
        }
        self.write_epoch(state)
    }

    fn write_epoch(&self, state: epoch::State) -> std::io::Result<()> {
        epoch::write(&self.dir, self.node_id(), self.incarnation(), &state)?;
        self.rebase(|base| (base.epoch, base.epoch_id) = (state.epoch.number, state.epoch.id_on_the_wire()));
        *self.epoch.write().unwrap_or_else(PoisonError::into_inner) = state;
        Ok(())
    }

    /// How the epoch of a message's sender relates to this node's.
    #[must_use]
    pub fn relation_of(&self, header: &v1::Header) -> Relation {
        self.based(|own| {
            if (own.epoch, &own.epoch_id) == (header.epoch, &header.epoch_id) {
                return Relation::Same;
            }
            Epoch::named_by(own).relation_of(&Epoch::named_by(header))
        })
    }

    /// The certificates that this node had at a takeover whose lost nodes are not all fenced, unless it still uses them.
    pub fn former_certs(&self) -> Vec<Arc<Certs>> {
        self.certs().map(|present| self.fencing.former_certs(present)).unwrap_or_default()
    }

    /// Checks a greeting from another epoch. Neither its level nor the node that it is meant for matters: a takeover may be followed by a raise,
    /// and its lost nodes may come back at each other's addresses.
    ///
    /// # Errors
    /// Describes what does not match.
    pub fn judge_other_epoch(&self, header: &v1::Header) -> Result<(), String> {
        self.judge_greeting(&v1::Header {
            protocol_version: super::PROTOCOL_VERSION,
            to_node: self.node_id(),
            ..header.clone()
        })
    }

    /// Refuses messages of another epoch: their terms and indexes cannot be compared.
    pub(super) fn is_of_this_epoch(&self, header: &v1::Header) -> Result<(), String> {
        let what = match self.relation_of(header) {
            Relation::Same => return Ok(()),
            Relation::Former => "is over: a takeover has followed on it",
            Relation::Later => "has followed on this node's",
            Relation::Forked => "has forked from this node's: two takeovers did not know of each other",
        };
        Err(format!("node {} is in epoch {}, which {what}", header.from_node, header.epoch))
    }
}

impl Keeper for Identity {
    fn state(&self) -> epoch::State {
        self.epoch()
    }

    fn keep(&self, state: epoch::State) -> std::io::Result<()> {
        self.set_epoch(state)
    }

    fn raise_floor(&self, group: u32, index: u64) -> std::io::Result<()> {
        let _one_at_a_time = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        self.write_epoch(self.epoch().with_floor(group, index))
    }

    fn floor(&self, group: u32) -> u64 {
        self.epoch.read().unwrap_or_else(PoisonError::into_inner).floor(group)
    }

    fn cluster_id(&self) -> Option<[u8; 16]> {
        unhex(&Self::cluster_id(self))?.try_into().ok()
    }

    fn unfenced(&self) -> Option<BTreeSet<u64>> {
        self.fencing.unfenced()
    }

    fn change_unfenced(&self, change: &dyn Fn(&mut Option<BTreeSet<u64>>)) {
        self.fencing.change(change, self.certs().map(|certs| &**certs));
    }
}
