//! A replica's state in its epoch, and what it has heard of a later one.
//!
//! Invariants: one change at a time; the keeper returns only durable state.

use std::sync::Arc;

use tokio::sync::{Mutex, Notify};

use crate::epoch::{Keeper, Record, State};
use crate::raft::runtime::watch;

/// The replica's state in its epoch; see the module's description.
pub struct Epochs {
    /// Stores the state.
    pub keeper: Arc<dyn Keeper>,
    /// Held while the state changes.
    pub changing: Mutex<()>,
    /// Notified when a message arrives from a node in an earlier epoch.
    pub former: Notify,
    /// News of a later epoch, until they are processed.
    pub later: watch::Sender<Option<Later>>,
}

/// The record that began a later epoch, and where it came from.
#[derive(Clone, PartialEq, Eq)]
pub struct Later {
    /// The record.
    pub record: Record,
    /// Whether a node sent the record in an answer from its address in the topology. Otherwise it came with a greeting, which
    /// anybody can send.
    pub is_answer: bool,
}

impl Epochs {
    pub(super) fn new(keeper: Arc<dyn Keeper>) -> Self {
        Self { keeper, changing: Mutex::default(), former: Notify::new(), later: watch::Sender::new(None) }
    }

    /// The node's current state in its epoch.
    #[must_use]
    pub fn state(&self) -> State {
        self.keeper.state()
    }
}
