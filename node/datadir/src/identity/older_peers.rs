//! Keeps a node out of a cluster that still runs below [`OLDEST`]. It would raise that cluster if it led, and its answers would stop the nodes of
//! older releases.
//!
//! Invariant: until its own group 0 has reached that level, a node takes no message that states less. Afterwards it takes any, because a joining
//! node of release 0.5.0 states level 1 until it learns better.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tercet_proto::v1;

use crate::level::OLDEST;

/// So long after its last message, an older node counts as running. A leader sends several each second.
const SILENCE: Duration = Duration::from_secs(10);

/// See the module's description.
#[derive(Debug, Default)]
pub struct OlderPeers {
    is_log_raised: AtomicBool,
    /// When a message was last refused, and its level.
    refused: Mutex<Option<(Instant, u32)>>,
}

impl OlderPeers {
    /// This node's group 0 has reached [`OLDEST`], so no older release runs in its cluster.
    pub fn on_log_raised(&self) {
        self.is_log_raised.store(true, Ordering::Release);
    }

    /// The level of the older nodes that run beside this one, if there are any.
    #[must_use]
    pub fn level(&self) -> Option<u32> {
        let (heard, level) = (*self.refused.lock())?;
        (heard.elapsed() < SILENCE && !self.is_log_raised.load(Ordering::Acquire)).then_some(level)
    }

    /// Refuses a message of an older node.
    pub(super) fn check(&self, header: &v1::Header) -> Result<(), String> {
        let (node, stated) = (header.from_node, header.protocol_version);
        if stated >= OLDEST.into() || self.is_log_raised.load(Ordering::Acquire) {
            return Ok(());
        }
        let why =
            format!("node {node} is at level {stated}, and this version runs at level {OLDEST} or higher");
        if self.refused.lock().replace((Instant::now(), stated)).is_none() {
            tracing::warn!(
                "{why}: it takes part only with nodes that are migrated or raised (docs/operate/upgrade.md)"
            );
        }
        Err(why)
    }
}
