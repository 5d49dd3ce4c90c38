//! The end of a node whose disk fails: it says that it cannot continue, and stops, as the server does (G9).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tercet_replica::replica::Reports;
use tercet_storage::disk::PowerLoss;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::SimNode;
use crate::sim::fault::FaultKind;
use crate::sim::folder::WatchedFolder;
use crate::sim::invariants::Witness;
use crate::sim::trace::Trace;

/// Whether a node may say that it cannot continue, and whether it has.
#[derive(Default)]
pub(super) struct Failing {
    is_allowed: AtomicBool,
    said: Notify,
}

/// Reports a node's events: they go into the trace. A failure of the node is a violation, unless its disk has failed.
pub(super) struct Told {
    pub(super) name: String,
    pub(super) trace: Arc<Trace>,
    pub(super) witness: Arc<Witness>,
    pub(super) failing: Arc<Failing>,
    pub(super) folder: WatchedFolder,
}

impl Reports for Told {
    fn event(&self, group: u32, kind: &str, message: String) {
        self.trace.event(format_args!("{kind}: {message}"));
        if kind == "copy_begun" {
            self.folder.on_copy_begun(group);
        }
    }

    fn fail(&self, why: String) {
        if self.folder.has_ended() {
            return;
        }
        if !self.failing.is_allowed.load(Ordering::Relaxed) {
            return self.witness.violated(format!("stopped: {}: {why}", self.name));
        }
        self.trace.event(format_args!("{} stops: {why}", self.name));
        self.failing.said.notify_one();
    }
}

impl SimNode {
    /// Makes the next write or fdatasync fail, if the node serves.
    pub fn fail_disk(&self, kind: FaultKind) {
        let state = self.state();
        let Some(life) = state.life.as_ref().filter(|life| life.replica.is_some()) else { return };
        life.failing.is_allowed.store(true, Ordering::Relaxed);
        life.disk.with_disk(|disk| match kind {
            FaultKind::WriteFails => disk.fail_next_write(),
            _ => disk.fail_next_sync(),
        });
    }

    /// Ends the node when it has said that it cannot continue, and has had time to stop.
    pub async fn stop_failed(&self, takes: Duration) {
        let Some(failing) = self.failing() else { return };
        failing.said.notified().await;
        sleep(takes).await;
        self.kill(PowerLoss::Tears);
    }

    /// Whether it runs on a disk that fails or has failed.
    pub fn is_failing(&self) -> bool {
        self.failing().is_some()
    }

    fn failing(&self) -> Option<Arc<Failing>> {
        let failing = self.state().life.as_ref()?.failing.clone();
        failing.is_allowed.load(Ordering::Relaxed).then_some(failing)
    }
}
