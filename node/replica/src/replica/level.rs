//! Keeps group 0 at a [level](crate::level) at which nodes run, and refuses requests that need a higher one than the cluster has.
//!
//! Group 0 is below [`OLDEST`] after a migration, after the restore of an old backup, and after a takeover that has lost a raise. Its leader then
//! raises it unasked.
//!
//! Invariant: a request that needs a higher level is not proposed, and is not forwarded to a node that may be older: that would drop what it does
//! not know of it.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};

use super::Replica;
use crate::ledger::Command;
use crate::level::OLDEST;
use crate::raft::group::Group;

impl Replica {
    /// Checks that this node knows the cluster to have the level that `field` of a request needs.
    ///
    /// # Errors
    /// RECOVERING until group 0 is at [`OLDEST`], and then LEVEL_REFUSED.
    pub fn ensure_level(&self, needed: u16, field: &str) -> Result<(), Refusal> {
        let applied = self.group_zero()?.state().ledger().cluster().map_or(0, |cluster| cluster.level);
        if applied < OLDEST {
            let why =
                format!("the cluster has not recorded level {OLDEST} yet; its leader does that by itself");
            return Err(Refusal::new(Reason::Recovering, field, why));
        }
        let level = self.topology.level().max(applied);
        if level >= needed {
            return Ok(());
        }
        let why = format!("this needs level {needed}, and the cluster is at level {level}");
        Err(Refusal::new(Reason::LevelRefused, field, why).because(Cause::LevelTooLow))
    }

    /// On the leader of group 0: raises it if it is below [`OLDEST`], or if a takeover has lost a raise that another group's records need.
    pub(crate) async fn keep_level(&self, zero: &Group) {
        if !zero.is_leader() {
            return;
        }
        let groups = if zero.is_opened() { Vec::new() } else { self.groups.running() };
        let level = groups.iter().map(|group| group.state().ledger().needed_level()).fold(OLDEST, u16::max);
        if zero.state().ledger().cluster().is_none_or(|cluster| cluster.level >= level) {
            return;
        }
        // The registry may tell of older programs, but none of them follows this leader (`identity/older_peers.rs`).
        let outside = self.topology.nodes.iter().map(|node| node.id).collect();
        if zero.carry_out(&Command::RaiseLevel { level, outside }).await.is_ok() {
            self.event(0, "level", format!("the cluster's log has reached level {level}"));
        }
    }
}
