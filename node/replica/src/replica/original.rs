//! Tells whether a ledger still describes the *original*: the cluster from whose backup this one was restored.
//!
//! A restored log begins with the original's records, and a node that gets the log from a leader applies them first.
//!
//! Invariant: no cluster id, topology, registration, access table or epoch is taken from such a ledger.

use super::Replica;
use crate::epoch::Keeper;
use crate::ledger::Ledger;
use crate::topology_truth::Truth;

/// What a node knows of its own cluster without its ledger.
#[derive(Clone, Copy, Debug)]
enum Own {
    Unknown,
    /// Other nodes have named it.
    Heard([u8; 16]),
    /// NODE names it. Its topology has this version, which is no earlier than its rebirth.
    Stored([u8; 16], u64),
}

/// Whether the ledger of group 0 may still describe the original.
#[must_use]
pub fn is_original(zero: &Ledger, topology: &Truth, keeper: &dyn Keeper) -> bool {
    let own = match topology.cluster() {
        None => Own::Unknown,
        Some(own) if keeper.cluster_id().is_none() => Own::Heard(own.id),
        Some(own) => Own::Stored(own.id, own.version),
    };
    let applied = zero.applied().map_or(0, |(_, index)| index);
    zero.cluster_id().is_some_and(|id| precedes_rebirth((id, applied), own, keeper.floor(0)))
}

/// Once a rebirth must have come, another id is damage. The version serves if EPOCH has lost the floor. Pure.
fn precedes_rebirth((id, applied): ([u8; 16], u64), own: Own, floor: u64) -> bool {
    match own {
        Own::Unknown => applied < floor,
        Own::Heard(own) => id != own && applied < floor,
        Own::Stored(own, version) => id != own && applied < floor.max(version),
    }
}

impl Replica {
    /// Whether this ledger of group 0 may still describe the original.
    #[must_use]
    pub fn is_original(&self, zero: &Ledger) -> bool {
        is_original(zero, &self.topology, &*self.epochs.keeper)
    }

    /// Whether a group's log has come to a later epoch of this cluster than `number`.
    #[must_use]
    pub fn is_beyond_epoch(&self, ledger: &Ledger, number: u64) -> bool {
        let keeper = &self.epochs.keeper;
        ledger.epoch() > number
            && match keeper.cluster_id() {
                Some(own) => ledger.epoch_in(own) > number,
                None => ledger.applied().map_or(0, |(_, index)| index) >= keeper.floor(ledger.group()),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_id_is_the_originals_only_before_the_rebirth_can_have_come() {
        let (old, new) = ([1; 16], [2; 16]);
        // the ledger's id and applied index, the node's cluster, the floor
        for (ledger, own, floor, is_original) in [
            ((old, 5), Own::Heard(new), 100, true),
            ((old, 5), Own::Heard(new), 0, false),
            ((new, 5), Own::Heard(new), 100, false),
            ((old, 5), Own::Stored(new, 90), 0, true),
            ((old, 95), Own::Stored(new, 90), 100, true),
            ((old, 100), Own::Stored(new, 90), 100, false),
            ((new, 5), Own::Stored(new, 90), 100, false),
            ((old, 5), Own::Unknown, 100, true),
            ((new, 100), Own::Unknown, 100, false),
        ] {
            assert_eq!(precedes_rebirth(ledger, own, floor), is_original, "{ledger:?} {own:?} {floor}");
        }
    }
}
