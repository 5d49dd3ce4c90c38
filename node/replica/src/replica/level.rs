//! Refuses requests that need a higher [level](crate::level) than the cluster has.
//!
//! Invariant: such a request is not proposed, and is not forwarded to a node that may be older: that would drop what it does not know of it.

use std::sync::atomic::Ordering;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;

use super::Replica;

impl Replica {
    /// Whether this node began with an empty log, and its cluster may still raise itself.
    #[must_use]
    pub fn expects_raise(&self) -> bool {
        self.expects_raise.load(Ordering::Acquire)
    }

    /// From here on, only an operator raises the cluster.
    pub fn stop_expecting_raise(&self) {
        self.expects_raise.store(false, Ordering::Release);
    }

    /// Whether this node may write units and tables: its directory says that it is at their level, so older versions refuse it.
    #[must_use]
    pub fn archives(&self) -> bool {
        self.topology.kept_level() >= crate::level::SETTLEMENT
    }

    /// Whether every voter is known to speak a level. Then the cluster may be at it, although this node has not heard so yet.
    #[must_use]
    pub fn voters_speak(&self, level: u16) -> bool {
        self.group_zero().is_ok_and(|zero| {
            let ledger = zero.state().ledger();
            self.topology
                .voters()
                .all(|voter| ledger.registered(voter.id).is_some_and(|known| known.level >= level))
        })
    }

    /// Checks that this node knows the cluster to have the level that `field` of a request needs.
    ///
    /// # Errors
    /// RECOVERING while a new cluster raises itself, otherwise LEVEL_REFUSED.
    pub fn ensure_level(&self, needed: u16, field: &str) -> Result<(), Refusal> {
        // Read first: it ends when the level has risen.
        let expects_raise = self.expects_raise();
        let applied = self.group_zero()?.state().ledger().cluster().map_or(0, |cluster| cluster.level);
        let level = self.topology.level().max(applied);
        if level >= needed {
            return Ok(());
        }
        let why = format!("this needs level {needed}, and the cluster is at level {level}");
        Err(if expects_raise {
            let advice =
                "a new cluster raises itself once all voters run; otherwise `tercet level raise` does";
            Refusal::new(Reason::Recovering, field, format!("{why}: {advice}"))
        } else {
            let advice = "upgrade every node, then run `tercet level raise`";
            Refusal::new(Reason::LevelRefused, field, format!("{why}: {advice}"))
        })
    }
}
