//! The clients: they append and read during the faults, and record every attempt.
//!
//! Half of the clients each stay with one node, whatever its role, and switch to the next only after several failures in a row. So
//! followers forward, and nodes that are cut off get requests. The other half follow the leader, as applications do. One more
//! client sends streams of requests.
//!
//! Invariants: every attempt is one operation of the history, invoked before it is sent and returned after its answer; a retry has
//! the same keys and the same content; a client's requests depend only on the seed, on the answers, and on what other clients have sent.

mod client;
mod common;
mod dates;
mod entries;
mod remote;
mod streams;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tokio::task::JoinSet;

use crate::history::{Hash32, Recorder};
use crate::scenario::WorkloadPlan;
use client::WorkloadClient;
use common::Common;
pub use entries::journal;
pub(crate) use entries::sent;
pub use remote::{Remote, Seat};
pub(crate) use remote::{appended, hash, head_seen};
use streams::StreamClient;

/// How the key of an entry begins that ends a session.
pub(crate) const SESSION_END: &str = "end-";
/// How the key of an entry begins that declares one of the first accounts.
pub(crate) const OPENING: &str = "open-";

/// The journal that a run of real processes appends to.
pub(crate) const JOURNAL: &str = "chaos";

/// The ledger as seen by a client of the workload: one attempt at a time, with an outcome as the history needs it.
pub trait Ledger: Send + Sync + 'static {
    /// One attempt to append.
    fn append(&self, request: &v1::AppendRequest) -> impl Future<Output = crate::history::Outcome> + Send;
    /// One attempt to append several requests in their order. `on_outcome` gets the outcome of each, in that order. A ledger without
    /// streams sends them one by one, and none behind an unknown outcome.
    fn append_stream(
        &self,
        requests: &[v1::AppendRequest],
        mut on_outcome: impl FnMut(crate::history::Outcome) + Send,
    ) -> impl Future<Output = ()> + Send {
        async move {
            for request in requests {
                let outcome = self.append(request).await;
                let is_unknown = matches!(outcome, crate::history::Outcome::Unknown { .. });
                on_outcome(outcome);
                if is_unknown {
                    return;
                }
            }
        }
    }
    /// The linearizable head.
    fn read_head(&self, journal: &str) -> impl Future<Output = crate::history::Outcome> + Send;
    /// The linearizable entries after one that the caller knows, up to the head.
    fn read_behind(
        &self,
        journal: &str,
        known: Known,
    ) -> impl Future<Output = crate::history::Outcome> + Send;
    /// The node that gets the request, for the history.
    fn via(&self) -> String;
    /// Switches to another node after failures, if the client stays with one.
    fn move_on(&self);
}

/// An entry that a client knows, by its seq and the chain's hash after it. 0: none yet.
#[derive(Debug, Clone, Copy, Default)]
pub struct Known {
    /// Its number.
    pub seq: u64,
    /// The chain's hash after it.
    pub chain_hash: Hash32,
}

impl Known {
    /// The hash that a read names, so that it is refused if a different entry is there now; empty before the first entry.
    pub(crate) fn after_chain_hash(&self) -> bytes::Bytes {
        if self.seq == 0 { bytes::Bytes::new() } else { self.chain_hash.0.to_vec().into() }
    }
}

/// The clients' results so far.
#[derive(Debug, Default)]
pub struct Progress {
    acknowledged: AtomicU64,
    unsuccessful: AtomicU64,
}

impl Progress {
    /// Appends acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Operations that were refused or have an unknown outcome.
    pub fn unsuccessful(&self) -> u64 {
        self.unsuccessful.load(Ordering::Relaxed)
    }
}

/// Running clients. Dropping it aborts them; their open operations then have an unknown outcome.
#[derive(Debug)]
pub struct Workload {
    clients: JoinSet<()>,
    stop: Arc<AtomicBool>,
    progress: Arc<Progress>,
}

impl Workload {
    /// Starts one client for each of `ledgers`, and one that sends streams through all of them.
    pub fn start<L: Ledger>(
        plan: &WorkloadPlan,
        journal: &str,
        ledgers: Vec<L>,
        recorder: &Recorder,
        seed: u64,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let progress = Arc::new(Progress::default());
        let common = Arc::new(Common::new());
        let mut clients = JoinSet::new();
        let ledgers: Vec<Arc<L>> = ledgers.into_iter().map(Arc::new).collect();
        let random = |number: u32| {
            SmallRng::seed_from_u64(seed.wrapping_mul(1_000_003).wrapping_add(u64::from(number)))
        };
        for (number, ledger) in (0_u32..).zip(ledgers.iter().cloned()) {
            let client = WorkloadClient {
                number,
                journal: journal.to_owned(),
                plan: plan.clone(),
                ledger,
                recorder: recorder.clone(),
                random: random(number),
                stop: Arc::clone(&stop),
                progress: Arc::clone(&progress),
                common: Arc::clone(&common),
            };
            clients.spawn(client.run());
        }
        let number = u32::try_from(ledgers.len()).unwrap_or(u32::MAX);
        let streams = StreamClient {
            number,
            journal: journal.to_owned(),
            plan: plan.clone(),
            ledgers,
            recorder: recorder.clone(),
            random: random(number),
            stop: Arc::clone(&stop),
            common,
        };
        clients.spawn(streams.run());
        Self { clients, stop, progress }
    }

    /// The clients' results so far.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Lets every client finish its present operation; operations that take longer than `patience` are aborted.
    pub async fn stop(mut self, patience: Duration) {
        self.stop.store(true, Ordering::Relaxed);
        let all_done = async { while self.clients.join_next().await.is_some() {} };
        if tokio::time::timeout(patience, all_done).await.is_err() {
            tracing::warn!("clients did not finish in time; their last operations are unknown");
        }
    }
}

/// Creates the journal of the workload.
///
/// # Errors
/// The cluster does not create it within the client's deadline.
pub async fn create_journal(
    client: &tercet_proto::client::Client,
    name: &str,
) -> Result<v1::Journal, ClientError> {
    client.create_journal(entries::journal(name, v1::DurabilityClass::City)).await
}
