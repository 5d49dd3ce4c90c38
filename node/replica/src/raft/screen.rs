//! Runs the ledger's check for look-alike names in the proposer, where the order of requests is final.
//!
//! Invariants: a command is judged only by a state that has everything of earlier terms; in a group without odd names, a command without them
//! takes no lock and never waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{RaftMetrics, ServerState};

use super::state_machine::GroupState;
use super::types::{Raft, TypeConfig, term_of};
use crate::ledger::{NamesInFlight, PreparedCommand, Screened};

/// The proposer's check of names.
pub(super) struct Screen {
    raft: Raft,
    state: Arc<GroupState>,
    /// Whether the ledger has odd names. Set before the proposal that brings the first one is answered.
    has_odd_names: Arc<AtomicBool>,
    in_flight: NamesInFlight,
}

/// A new leader's log may end with entries that it has not applied. Its own first entry follows them.
fn is_catching_up(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.running_state.is_ok()
        && metrics.state == ServerState::Leader
        && metrics.last_applied.is_none_or(|applied| term_of(&applied) < metrics.current_term)
}

impl Screen {
    pub(super) fn new(raft: Raft, state: Arc<GroupState>, has_odd_names: Arc<AtomicBool>) -> Self {
        Self { raft, state, has_odd_names, in_flight: NamesInFlight::default() }
    }

    /// Decides on a command. One that passes is in flight with `proposal`, until [`Screen::on_done`].
    pub(super) fn check(&mut self, proposal: u64, command: &Arc<PreparedCommand>) -> Screened {
        let is_needed = self.has_odd_names.load(Ordering::Acquire) || self.in_flight.concerns(command);
        let screened = if !(is_needed && command.is_clients()) {
            Screened::Pass
        } else if is_catching_up(&self.raft.metrics().borrow_watched()) {
            Screened::Wait
        } else {
            self.in_flight.screen(&self.state.ledger(), command)
        };
        if matches!(screened, Screened::Pass) {
            self.in_flight.add(proposal, command);
        }
        screened
    }

    /// A proposal is applied, or this node does not lead its term any more.
    pub(super) fn on_done(&mut self, proposal: u64) {
        self.in_flight.remove(proposal);
    }

    /// Waits until this node has applied what earlier leaders have left, or does not lead. False: Raft has stopped.
    pub(super) async fn caught_up(&self) -> bool {
        let mut metrics = self.raft.metrics();
        while is_catching_up(&metrics.borrow_watched()) {
            if metrics.changed().await.is_err() {
                return false;
            }
        }
        true
    }
}
