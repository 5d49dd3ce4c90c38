//! A client that follows a journal with a safe tail, at one node after the other, during the faults and through takeovers.
//!
//! Invariants: all that it is shown is in the history, where the checker judges it; it goes on only behind its last entry, with that
//! entry's chain hash.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tercet_proto::v1;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::client::SimLedger;
use crate::history::{Call, EntrySeen, Outcome, Recorder};
use crate::workload::{Ledger as _, hash};

/// Its number in the history, which no other client has.
const CLIENT: u32 = 1_001;
const PAUSE_MAX_MS: u64 = 400;

/// The client; see the module. Dropping it ends it.
pub(super) struct SafeReader {
    /// The seq of its last entry.
    seen: Arc<AtomicU64>,
    _following: JoinSet<()>,
}

impl SafeReader {
    pub(super) fn start(ledger: SimLedger, journal: &str, recorder: &Recorder, seed: u64) -> Self {
        let (seen, mut following) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
        let durability_class = v1::DurabilityClass::Geo.into();
        let request = v1::TailRequest {
            journal: journal.to_owned(),
            from_seq: 1,
            durability_class,
            ..Default::default()
        };
        let random = SmallRng::seed_from_u64(seed ^ 0x7361_6665);
        following.spawn(follow(ledger, request, recorder.clone(), random, seen.clone()));
        Self { seen, _following: following }
    }

    /// Waits until it has been shown entry `seq`.
    ///
    /// # Errors
    /// That takes longer than `limit`.
    pub(super) async fn reaches(&self, seq: u64, limit: Duration) -> Result<(), String> {
        let deadline = Instant::now() + limit;
        loop {
            let seen = self.seen.load(Ordering::Relaxed);
            if seen >= seq {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!(
                    "safe tail: {limit:?} after healing it has shown {seen} of {seq} entries"
                ));
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn follow(
    ledger: SimLedger,
    mut request: v1::TailRequest,
    recorder: Recorder,
    mut random: SmallRng,
    seen: Arc<AtomicU64>,
) {
    loop {
        sleep(Duration::from_millis(random.random_range(1..PAUSE_MAX_MS))).await;
        ledger.move_on();
        let op = recorder.invoke(CLIENT, &ledger.via(), Call::TailSafe { from: request.from_seq });
        let outcome = match ledger.tail(&request).await {
            Ok(entries) => {
                if let Some(last) = entries.last() {
                    (request.from_seq, request.after_chain_hash) = (last.seq + 1, last.chain_hash.clone());
                    seen.store(last.seq, Ordering::Relaxed);
                }
                let entries =
                    entries.iter().map(|one| EntrySeen { seq: one.seq, entry_hash: hash(&one.entry_hash) });
                Outcome::Entries { head: request.from_seq - 1, entries: entries.collect() }
            }
            Err(refusal) => Outcome::Refused { reason: refusal.reason.to_string(), message: refusal.message },
        };
        recorder.returned(op, outcome);
    }
}
