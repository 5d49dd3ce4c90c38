//! The times that a leader writes into its proposals: `recorded_at`, and how long the regime has been degraded.
//!
//! Invariants: if a majority of the voters contradicts the leader's wall clock, the recorded time is limited to the allowed bound
//! ([`crate::placement::Clocks`]); the duration of a regime is measured with the monotonic clock, never with a wall clock ([`RegimeClock`]).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::gate::Gate;
use crate::ledger::{Command, PreparedCommand};
use crate::placement::RegimeClock;

/// The times of one group on one node.
pub struct Times {
    gate: Arc<Gate>,
    origin: Instant,
    regime: Mutex<RegimeClock>,
    /// Whether the regime's clock runs. Readable without the lock.
    is_degraded: AtomicBool,
}

impl Times {
    /// Combines this node's wall clock with the gate's measurements of the other clocks.
    #[must_use]
    pub fn new(gate: Arc<Gate>) -> Self {
        Self { gate, origin: Instant::now(), regime: Mutex::default(), is_degraded: AtomicBool::new(false) }
    }

    fn regime(&self) -> MutexGuard<'_, RegimeClock> {
        self.regime.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time to record in a proposal, in microseconds since 1970.
    #[must_use]
    pub fn recorded_at_us(&self) -> i64 {
        self.gate.clocks().recorded_at_us()
    }

    /// Takes over the applied log's state: the index of the regime record in force, and the recorded duration of the regime in
    /// milliseconds.
    pub fn follow_regime(&self, degraded: Option<(u64, u64)>) {
        if degraded.is_none() && !self.is_degraded.load(Ordering::Acquire) {
            return;
        }
        self.regime().follow(self.origin.elapsed(), degraded);
        self.is_degraded.store(degraded.is_some(), Ordering::Release);
    }

    /// For how many seconds the regime has been degraded.
    pub(super) fn degraded_seconds(&self) -> Option<u64> {
        self.regime().elapsed_ms(self.origin.elapsed()).map(|(_, elapsed_ms)| elapsed_ms / 1_000)
    }

    /// The command that precedes a proposal's other commands while the regime is degraded. It states for how long.
    #[must_use]
    pub fn of_regime(&self) -> Option<PreparedCommand> {
        if !self.is_degraded.load(Ordering::Acquire) {
            return None;
        }
        let (since_index, elapsed_ms) = self.regime().elapsed_ms(self.origin.elapsed())?;
        // Encoding this command cannot fail.
        PreparedCommand::new(&Command::DegradedFor { since_index, elapsed_ms }).ok()
    }
}
