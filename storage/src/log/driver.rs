//! Drives a log without threads, for simulations and tests.

use std::sync::Arc;

use super::committer::Committer;
use super::shared::{Closing, Shared, State};
use super::{FULL_RETRY_US, housekeeper};
use crate::disk::Wait;

/// Drives a log step by step, in place of its threads.
pub struct LogDriver {
    pub(super) shared: Arc<Shared>,
    pub(super) committer: Committer,
}

impl LogDriver {
    /// Submits every possible write, does one job on the segments, and processes finished writes. Never waits. Returns whether the
    /// log continues: `false` once it has failed or, after [`super::SegmentLog::close`], has ended.
    pub fn step(&mut self, now_us: u64) -> bool {
        // The log is marked as awake, so that later additions are noticed without a wake.
        self.shared.lock().is_asleep = false;
        housekeeper::run_one(&self.shared);
        self.committer.advance(now_us);
        if self.committer.is_finished() {
            return false;
        }
        self.committer.complete(Wait::No, || now_us);
        true
    }

    /// Submits the writes that the last completions have made possible. Returns how long the next [`LogDriver::step`] may be
    /// delayed if the disk finishes nothing. After this call, the next addition calls [`crate::disk::Disk::wake`], once. So a driver may sleep
    /// until then.
    pub fn rest(&mut self, now_us: u64) -> Wait {
        self.committer.advance(now_us);
        let is_full = self.shared.lock().segments.full;
        let has_jobs = {
            let jobs = self.shared.lock_jobs();
            jobs.prepare.is_some() || !jobs.remove.is_empty()
        };
        let wait = self.committer.wait(now_us);
        match (has_jobs, is_full, wait) {
            (false, ..) => wait,
            (true, false, _) => Wait::No,
            // On a full disk another segment is tried regularly, like the housekeeper's thread does.
            (true, true, Wait::AtMostUs(us)) => Wait::AtMostUs(us.min(FULL_RETRY_US)),
            (true, true, Wait::No) => Wait::No,
            (true, true, Wait::Forever) => Wait::AtMostUs(FULL_RETRY_US),
        }
    }

    /// Whether nothing is in flight and nothing waits, except an idle batch.
    pub fn is_settled(&self) -> bool {
        self.committer.is_settled()
    }

    /// When an idle batch will be due, by the clock of [`LogDriver::step`].
    pub fn next_deadline_us(&self) -> Option<u64> {
        self.committer.next_deadline_us()
    }
}

impl Drop for LogDriver {
    fn drop(&mut self) {
        let orphans = {
            let mut state: std::sync::MutexGuard<'_, State> = self.shared.lock();
            if state.closing == Closing::No {
                state.closing = Closing::Abandon;
            }
            // Otherwise callbacks that own a handle of the log would keep it, and themselves, alive for ever.
            state.take_waiting()
        };
        drop(orphans);
    }
}
