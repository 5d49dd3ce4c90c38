//! Makes the log record which entries have reached every site, also when no further request comes.
//!
//! Every proposal carries the leader's watermarks, and a node that starts knows only those in its log. Without the remote site it could
//! never find out that the last entries before a quiet time had reached it. So an idle leader proposes a command without any effect.
//!
//! Invariant: such a proposal changes no journal, so it never makes another one necessary.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::Group;
use crate::ledger::{Command, PreparedCommand};

/// The log counts as idle if it has not grown for this long.
const IDLE: Duration = Duration::from_millis(200);

impl Group {
    /// Records the watermarks whenever that is due, until the future is dropped.
    pub(super) async fn record_placed(&self) {
        // No regime record has the index 0, so nodes of every level apply this without any change.
        let nothing = PreparedCommand::new(&Command::DegradedFor { since_index: 0, elapsed_ms: 0 });
        let Ok(nothing) = nothing.map(Arc::new) else { return std::future::pending().await };
        let mut checked = 0;
        loop {
            let last = self.last_index();
            sleep(IDLE).await;
            let placed = self.gate.placed().known.geo;
            if placed == checked || self.last_index() != last {
                continue;
            }
            let is_due = {
                let ledger = self.state.ledger();
                if ledger.applied().is_none_or(|(_, applied)| applied < placed) {
                    continue;
                }
                placed > ledger.geo_watermark() && ledger.has_changed_after(ledger.geo_watermark())
            };
            if !is_due {
                checked = placed;
            } else if self.ensure_appendable(&nothing).is_ok() {
                // The next round sees whether it was applied.
                drop(self.propose(nothing.clone()).await);
            }
        }
    }
}
