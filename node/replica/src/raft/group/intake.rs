//! Refuses a leader's entries while the group's files are being copied: applying them would only compete with the copy.
//!
//! ```text
//! taking --a leader advises a copy--> paused --the copy is given up--> taking, and deaf to advice for a while
//!                                       '--the copy is installed--> the group starts anew
//! ```
//!
//! Invariants: a paused group still votes and answers heartbeats, so it costs no quorum; an empty log is paused only after its floor
//! is stored (`copying`), because a copied state may be older than the node's membership.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Group;
use crate::raft::types::{Entry, LogId, Vote};

/// How long an empty log waits for its first entry, which the leader may be unable to read.
const FIRST_ENTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a group takes entries.
pub(super) struct Intake {
    /// Read for every message of a leader, without the lock.
    is_paused: AtomicBool,
    advice: Mutex<Advice>,
    paused: Notify,
}

struct Advice {
    /// The index that a copy has to reach.
    below: u64,
    /// When a leader first advised a copy, and when last. The latter begins as the group's start.
    first: Option<Instant>,
    last: Instant,
    deaf_until: Instant,
}

impl Intake {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        let advice = Mutex::new(Advice { below: 0, first: None, last: now, deaf_until: now });
        Self { is_paused: AtomicBool::new(false), advice, paused: Notify::new() }
    }

    fn advice(&self) -> MutexGuard<'_, Advice> {
        self.advice.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an advice. Returns for how long there have been such, or None if they are not heeded now.
    fn on_advice(&self, below: u64) -> Option<Duration> {
        let (mut advice, now) = (self.advice(), Instant::now());
        (advice.below, advice.last) = (below, now);
        let first = *advice.first.get_or_insert(now);
        (now >= advice.deaf_until).then(|| now - first)
    }

    fn pause(&self) {
        if !self.is_paused.swap(true, Ordering::AcqRel) {
            self.paused.notify_one();
        }
    }
}

impl Group {
    /// Follows a leader's advice to copy. Returns why the request's entries are refused, if they are.
    pub(super) async fn follow_advice(
        &self,
        copy_below: u64,
        (vote, prev, committed): (&Vote, Option<LogId>, Option<LogId>),
        entries: &[Entry],
    ) -> Option<String> {
        let (log, group) = (&self.params.log, self.params.group);
        let refusal = || format!("{} copies the group's files", self.params.name);
        if copy_below > 0
            && let last = log.state(group).last
            && last.is_none_or(|last| last.index < copy_below)
            && let Some(advised_for) = self.intake.on_advice(copy_below)
        {
            let has_floor = last.is_some() || self.params.epochs.floor(group) > 0;
            if has_floor {
                self.intake.pause();
            } else if let (None, Some(first)) = (prev, entries.first()) {
                // The log begins as any other. The rest is refused, so that the leader sends it again.
                let entries = vec![first.clone()];
                if self.begin_copy(prev, &entries, committed).is_ok() {
                    let rpc =
                        AppendEntriesRequest { vote: *vote, prev_log_id: None, entries, leader_commit: None };
                    drop(Box::pin(self.raft.append_entries(rpc)).await);
                    return Some(refusal());
                }
            } else if let Some(committed) = committed.filter(|_| advised_for >= FIRST_ENTRY_TIMEOUT) {
                // If it cannot be stored, the next message tries again.
                drop(self.raise_floor(committed.index));
            }
        }
        (!entries.is_empty() && self.intake.is_paused.load(Ordering::Acquire)).then(refusal)
    }

    /// Waits until the group has stopped taking entries. Returns the index that a copy has to reach.
    pub(crate) async fn until_copy_advised(&self) -> u64 {
        while !self.intake.is_paused.load(Ordering::Acquire) {
            self.intake.paused.notified().await;
        }
        self.intake.advice().below
    }

    /// Takes entries again, and heeds no advice before `until`.
    pub(crate) fn take_entries(&self, until: Instant) {
        self.intake.advice().deaf_until = until;
        self.intake.is_paused.store(false, Ordering::Release);
    }

    /// For how long no leader has advised a copy.
    pub(crate) fn unadvised_for(&self) -> Duration {
        self.intake.advice().last.elapsed()
    }
}
