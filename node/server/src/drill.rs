//! The faults that a drill has imposed on this node's lines to other nodes.
//!
//! Invariants: a fault ends by itself, by this node's monotonic clock, unless the drill repeats its request in time, and it ends with the
//! process; two drills never impose faults at the same time; a drill that an operator has ended imposes nothing any more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tokio::time::Instant;

use crate::raft::network::line::{Condition, Line};

/// The faults on a node's lines; see the module.
pub struct Faults {
    lines: BTreeMap<u64, Arc<Line>>,
    imposed: Mutex<Option<Imposed>>,
    /// The last drill that an operator has ended; 0: none.
    ended: AtomicU64,
}

struct Imposed {
    /// The planned operation that the drill is.
    operation: u64,
    until: Instant,
    condition: Condition,
    nodes: BTreeSet<u64>,
}

impl Faults {
    /// No fault yet, on these lines.
    #[must_use]
    pub fn new(lines: BTreeMap<u64, Arc<Line>>) -> Self {
        Self { lines, imposed: Mutex::default(), ended: AtomicU64::new(0) }
    }

    fn imposed(&self) -> MutexGuard<'_, Option<Imposed>> {
        self.imposed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts the lines to `nodes` into this condition for a while, and heals those that the same drill has hit before. Returns whether the
    /// drill had imposed nothing here before.
    ///
    /// # Errors
    /// OPERATION_RUNNING: another drill has imposed faults. DRILL_REFUSED: an operator has ended this one.
    pub fn impose(
        &self,
        operation: u64,
        nodes: BTreeSet<u64>,
        condition: Condition,
        lasts: Duration,
    ) -> Result<bool, Refusal> {
        if self.ended.load(Ordering::Acquire) == operation {
            return Err(Refusal::new(Reason::DrillRefused, "operation", "an operator has ended the drill"));
        }
        let mut imposed = self.imposed();
        if imposed.as_ref().is_some_and(|other| other.operation != operation) {
            let why = "another drill has imposed faults on this node";
            return Err(Refusal::new(Reason::OperationRunning, "operation", why));
        }
        for (node, line) in &self.lines {
            let wanted = if nodes.contains(node) { condition } else { Condition::Sound };
            if line.condition() != wanted {
                line.set(wanted);
            }
        }
        let until = Instant::now() + lasts;
        Ok(imposed.replace(Imposed { operation, until, condition, nodes }).is_none())
    }

    /// Ends the present faults of a drill. Returns whether there were any.
    pub fn heal(&self, operation: u64) -> bool {
        let mut imposed = self.imposed();
        let healed = imposed.take_if(|imposed| imposed.operation == operation).is_some();
        if healed {
            self.lines.values().for_each(|line| line.set(Condition::Sound));
        }
        healed
    }

    /// An operator ends the drill that has imposed faults here, or otherwise `running`. Its process may still be there and repeat its
    /// requests: they are refused from now on. Returns whether there were faults.
    pub fn end(&self, running: Option<u64>) -> bool {
        let present = self.imposed().as_ref().map(|imposed| imposed.operation);
        let Some(drill) = present.or(running) else { return false };
        self.ended.store(drill, Ordering::Release);
        self.heal(drill)
    }

    /// When the drill's faults end unless it repeats its request. None: it has imposed nothing.
    #[must_use]
    pub fn until(&self, operation: u64) -> Option<Instant> {
        self.imposed().as_ref().filter(|imposed| imposed.operation == operation).map(|imposed| imposed.until)
    }

    /// The nodes to which the lines are hit, and how. None: there is no fault.
    #[must_use]
    pub fn present(&self) -> Option<(BTreeSet<u64>, Condition)> {
        self.imposed().as_ref().map(|imposed| (imposed.nodes.clone(), imposed.condition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_drill_at_a_time_imposes_and_heals_its_own_faults() {
        let lines: BTreeMap<u64, Arc<Line>> = [2, 3, 4].map(|node| (node, Arc::default())).into();
        let faults = Faults::new(lines.clone());
        let conditions = || lines.values().map(|line| line.condition()).collect::<Vec<_>>();
        let lasts = Duration::from_secs(6);
        let cut = |operation, nodes: &[u64]| {
            faults.impose(operation, nodes.iter().copied().collect(), Condition::Cut, lasts)
        };
        assert!(cut(7, &[2, 3]).unwrap());
        assert!(!cut(7, &[3, 4]).unwrap(), "repeated");
        assert_eq!(conditions(), [Condition::Sound, Condition::Cut, Condition::Cut]);
        assert_eq!(cut(8, &[2]).unwrap_err().reason, Reason::OperationRunning);
        assert_eq!(faults.until(7), Some(Instant::now() + lasts));
        assert!(!faults.heal(8) && faults.present().is_some());
        assert!(faults.heal(7) && faults.present().is_none() && !faults.heal(7));
        assert_eq!(conditions(), [Condition::Sound; 3]);
        assert!(cut(7, &[2]).unwrap(), "its next step");
        assert!(faults.end(None) && conditions() == [Condition::Sound; 3]);
        assert_eq!(cut(7, &[2]).unwrap_err().reason, Reason::DrillRefused, "its process is still there");
        assert!(cut(8, &[2]).unwrap());
    }
}
