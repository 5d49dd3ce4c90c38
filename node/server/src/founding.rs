//! Whether a node with an empty log may found a cluster.
//!
//! Invariant: only a trial founds itself. Any other node needs the word of `tercet init`, which lasts for seconds and is never stored. So
//! nodes that have lost their disks found nothing.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long the word of `tercet init` lasts. The command repeats it.
const LEASE: Duration = Duration::from_secs(5);

/// What a node says to operators and callers.
pub(crate) const WAITS_FOR_CLUSTER: &str =
    "this node belongs to no cluster yet. If the cluster has run before, look for its disks or restore it";
pub(crate) const NO_TABLE: &str = "the cluster has no access table, so nobody may do anything";

/// See the module's description.
#[derive(Debug, Default)]
pub(crate) struct Founding {
    by_itself: bool,
    /// The first access table, and when `tercet init` has last offered it.
    offer: Mutex<Option<(String, Instant)>>,
}

impl Founding {
    pub(crate) fn new(by_itself: bool) -> Self {
        Self { by_itself, offer: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Option<(String, Instant)>> {
        self.offer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the word of `tercet init`. A node that knows its cluster takes it only to finish the founding that it has begun.
    pub(crate) fn offer(&self, access: &str, knows_cluster: bool) {
        let mut offer = self.lock();
        if !knows_cluster || offer.is_some() {
            *offer = Some((access.to_owned(), Instant::now()));
        }
    }

    /// Ends the founding. Returns whether this node has had a part in it.
    pub(crate) fn finish(&self) -> bool {
        self.lock().take().is_some()
    }

    /// The table with which the node may found a cluster now, which may be empty. None: it may not.
    pub(crate) fn first_table(&self) -> Option<String> {
        let offered = self.lock().clone().filter(|(_, at)| at.elapsed() < LEASE);
        offered.map(|(access, _)| access).or_else(|| self.by_itself.then(String::new))
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.first_table().is_some()
    }
}
