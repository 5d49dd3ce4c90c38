//! Tells the state machine how far its log is flushed.

use std::sync::Arc;

use tercet_storage::SegmentLog;
use tokio::sync::watch as flush_watch;

/// A channel for the highest flushed index of a group's log. Whoever waits for it also wakes when the log fails, because nothing is flushed any
/// more then.
#[must_use]
pub fn watch_flushes(log: &SegmentLog) -> (Arc<flush_watch::Sender<u64>>, flush_watch::Receiver<u64>) {
    let (tell, flushed) = flush_watch::channel(0);
    let tell = Arc::new(tell);
    // A weak reference, because the channel has to close when the group is gone.
    let failed = Arc::downgrade(&tell);
    log.on_failure(Box::new(move |_| {
        if let Some(tell) = failed.upgrade() {
            tell.send_modify(|_| ());
        }
    }));
    (tell, flushed)
}
