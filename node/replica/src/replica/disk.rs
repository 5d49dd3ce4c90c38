//! Monitors the free space on a replica's disk.
//!
//! Invariant: [`DiskRoom`](crate::room::DiskRoom) makes the decisions; this module supplies the time and reports the changes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Replica;
use crate::room::DiskState;

/// Interval between two checks of the disk.
const LOOK: Duration = Duration::from_millis(100);

/// Checks the disk until the future is dropped, and reports changes to operators.
pub(super) async fn watch(replica: Arc<Replica>) {
    let reserve_bytes = replica.topology.limits.disk_reserve_bytes;
    let mut before = DiskState::default();
    loop {
        replica.room().look(replica.log(), (replica.free_bytes)(), reserve_bytes, Instant::now());
        let now = replica.room().state();
        for (kind, message) in now.news(&before) {
            replica.event(0, kind, message);
        }
        before = now;
        tokio::time::sleep(LOOK).await;
    }
}
