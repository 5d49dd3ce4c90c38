//! The segment log: stores the records of all groups of a node. Each record is written once and found by its position.
//!
//! ```text
//! callers --append, save_vote...--> memory + queue --committer--> batches --disk--> done callbacks
//!                                                       housekeeper: creates and removes segments
//! ```
//!
//! [`SegmentLog::open`] runs recovery ([`recover`]), then starts the committer and the housekeeper on their own threads. With
//! [`SegmentLog::open_stepped`] the caller drives the log itself ([`LogDriver`]), for simulations.
//!
//! Invariants: a record can be read as soon as it was handed in; its callback runs when it is durable, in order; the first failed
//! write or fsync ends the log (G9); damaged bytes are never returned (G8).

mod archived;
mod closed;
mod committer;
mod draft;
mod drafting;
mod driver;
mod encrypted;
pub(crate) mod finding;
mod group;
mod housekeeper;
mod options;
pub(crate) mod payloads;
mod pool;
mod reading;
pub mod recover;
mod repair;
mod room;
mod scrub;
mod shared;
mod stats;
mod window;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::{JoinHandle, ThreadId};
use std::time::Instant;

use bytes::Bytes;

pub use archived::UnitScan;
pub use closed::ClosedLog;
pub use driver::LogDriver;
pub use options::LogOptions;
pub use repair::Held;
pub use scrub::{ScrubFinding, ScrubProgress, Scrubber};
pub use stats::LogStats;

use crate::archive::Archive;
use crate::cipher::Key;
use crate::disk::{Disk, DiskError};
use crate::error::LogError;
use crate::format::{NO_TERM, NUMBER_LIMIT};
use crate::types::{GroupId, GroupState, LogPoint, LogRecord, StoreId};
use committer::Committer;
use group::Form;
use recover::{RecoveryReport, Vet};
use shared::{Closing, QueuedEntry, Shared, VoteWork, Work};

/// Called exactly once, when the operation is durable or never will be. It runs on the committer's thread, in the order of the
/// calls of one kind for one group. It must not block. It is not called if the method returned an error.
pub type Done = Box<dyn FnOnce(Result<(), LogError>) + Send + 'static>;

/// Maximum size of a vote.
const VOTE_LIMIT_BYTES: usize = 2048;
/// How often the log tries to create another segment on a full disk.
const FULL_RETRY_US: u64 = 500_000;
/// How far the numbers of a group's votes jump after some votes have been lost.
const VOTE_STEP_AFTER_LOSS: u64 = 1 << 32;

/// What happens to entries for which a full disk has no space.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenFull {
    Refuse,
    Wait,
}

/// The segment log. Clones are handles to the same log. When the last one is dropped, the threads stop without confirming the last
/// batch.
#[derive(Clone)]
pub struct SegmentLog(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    threads: Mutex<Threads>,
    archive: OnceLock<Arc<Archive>>,
}

#[derive(Default)]
struct Threads {
    committer: Option<(ThreadId, JoinHandle<()>)>,
    housekeeper: Option<JoinHandle<()>>,
}

impl SegmentLog {
    /// Recovers, then starts the committer and the housekeeper.
    pub fn open(disk: Box<dyn Disk>, options: LogOptions) -> Result<(SegmentLog, RecoveryReport), LogError> {
        SegmentLog::open_vetted(disk, options, &mut |_| Ok(()))
    }

    /// Like [`SegmentLog::open`], but continues only if `vet` accepts the log.
    pub fn open_vetted(
        disk: Box<dyn Disk>,
        options: LogOptions,
        vet: Vet<'_>,
    ) -> Result<(SegmentLog, RecoveryReport), LogError> {
        SegmentLog::open_keyed(disk, options, None, vet)
    }

    /// Like [`SegmentLog::open_vetted`]. With a key, a new log encrypts its entries. An existing log must get the key that it was made
    /// with, or none if it had none: see [`LogError::is_wrong_key`].
    pub fn open_keyed(
        disk: Box<dyn Disk>,
        options: LogOptions,
        key: Option<&Key>,
        vet: Vet<'_>,
    ) -> Result<(SegmentLog, RecoveryReport), LogError> {
        let (shared, committer, report) = recover::open(disk, options, key, vet)?;
        let cannot =
            |error: std::io::Error| LogError::Disk(DiskError::io("start a thread of", "the log", &error));
        let theirs = Arc::clone(&shared);
        let housekeeper = std::thread::Builder::new()
            .name("log-segments".to_owned())
            .spawn(move || housekeeper::run(&theirs))
            .map_err(cannot)?;
        let committing =
            std::thread::Builder::new().name("log-committer".to_owned()).spawn(move || drive(committer));
        let threads = match committing {
            Ok(thread) => {
                Threads { committer: Some((thread.thread().id(), thread)), housekeeper: Some(housekeeper) }
            }
            Err(error) => {
                let log =
                    SegmentLog::over(shared, Threads { committer: None, housekeeper: Some(housekeeper) });
                drop(log);
                return Err(cannot(error));
            }
        };
        Ok((SegmentLog::over(shared, threads), report))
    }

    /// Runs recovery, and lets the caller drive the log: all work happens in [`LogDriver::step`].
    pub fn open_stepped(
        disk: Box<dyn Disk>,
        options: LogOptions,
    ) -> Result<(SegmentLog, LogDriver, RecoveryReport), LogError> {
        SegmentLog::open_stepped_keyed(disk, options, None)
    }

    /// Like [`SegmentLog::open_stepped`], with a key as in [`SegmentLog::open_keyed`].
    pub fn open_stepped_keyed(
        disk: Box<dyn Disk>,
        options: LogOptions,
        key: Option<&Key>,
    ) -> Result<(SegmentLog, LogDriver, RecoveryReport), LogError> {
        let (shared, committer, report) = recover::open(disk, options, key, &mut |_| Ok(()))?;
        let driver = LogDriver { shared: Arc::clone(&shared), committer };
        Ok((SegmentLog::over(shared, Threads::default()), driver, report))
    }

    fn over(shared: Arc<Shared>, threads: Threads) -> SegmentLog {
        SegmentLog(Arc::new(Inner { shared, threads: Mutex::new(threads), archive: OnceLock::new() }))
    }

    /// The groups with at least one record in the log.
    pub fn groups(&self) -> Vec<GroupId> {
        self.0.shared.lock().groups.keys().copied().collect()
    }

    /// The state of a group, including everything that was handed in. `durable_last` covers only what is durable.
    pub fn state(&self, group: GroupId) -> GroupState {
        self.0.shared.lock().groups.get(&group).map(group::GroupLog::state).unwrap_or_default()
    }

    /// Appends entries. Their indexes must follow the group's last one (an empty group may begin anywhere). They can be read when
    /// this returns; `done` is called when they are durable. A full disk refuses them: [`LogError::DiskFull`].
    pub fn append(&self, group: GroupId, records: Vec<LogRecord>, done: Done) -> Result<(), LogError> {
        self.take_entries(group, records, WhenFull::Refuse, done)
    }

    /// Like [`SegmentLog::append`], but entries for which a full disk has no space are accepted, and wait in memory until there is
    /// some. For a caller that cannot handle a refusal; it must limit how much it hands in. Waiting entries delay neither votes nor
    /// truncations, and other groups no more than a refusal would.
    pub fn append_or_wait(
        &self,
        group: GroupId,
        records: Vec<LogRecord>,
        done: Done,
    ) -> Result<(), LogError> {
        self.take_entries(group, records, WhenFull::Wait, done)
    }

    fn take_entries(
        &self,
        group: GroupId,
        records: Vec<LogRecord>,
        when_full: WhenFull,
        done: Done,
    ) -> Result<(), LogError> {
        let shared = &self.0.shared;
        let (limit, form) = (shared.options.record_limit_bytes(), shared.form());
        let mut bytes = 0;
        let mut entries = VecDeque::with_capacity(records.len());
        for record in records {
            if record.payload.len() > limit {
                let bytes = record.payload.len();
                return Err(LogError::RecordTooLarge { group, bytes, limit_bytes: limit });
            }
            in_range(group, record.index)?;
            bytes += record.payload.len();
            // Computed outside the lock, because it reads all the bytes. That of a ciphertext is computed when it is written.
            let crc = if form == Form::Plain { crc32fast::hash(&record.payload) } else { 0 };
            entries.push_back(QueuedEntry { record, crc, previous_term: NO_TERM, form });
        }
        let asleep = {
            let mut state = shared.lock();
            state.accepts()?;
            let log = state.groups.get(&group);
            let last = log.and_then(group::GroupLog::last);
            if let Some(last) = last
                && log.is_some_and(|log| !log.can_be_followed())
            {
                return Err(LogError::TermLost { group, index: last.index });
            }
            let mut next = last.map(|last| last.index + 1);
            let mut term = last.map_or(NO_TERM, |last| last.term);
            for entry in &mut entries {
                if let Some(expected) = next.filter(|expected| *expected != entry.record.index) {
                    return Err(LogError::NotConsecutive { group, expected, got: entry.record.index });
                }
                next = Some(entry.record.index + 1);
                entry.previous_term = std::mem::replace(&mut term, entry.record.term);
            }
            if when_full == WhenFull::Refuse {
                shared.admits(&state, entries.len(), bytes)?;
            }
            state.queued_bytes += bytes;
            state.queued_records += entries.len();
            // Memory and queue change together: the committer must not write an entry whose slot is missing, nor miss one that
            // can be read.
            for entry in &entries {
                state.push_entry(group, entry.record.clone(), entry.crc);
            }
            state.check(group);
            state.queue.push_back(Work::Entries { group, entries, done: Some(done) });
            shared.tell(&state);
            state.pushed()
        };
        shared.wake(asleep);
        Ok(())
    }

    /// Saves the group's vote, at most 2 KiB. Before `done` is called, it is durable in two batches in different blocks.
    pub fn save_vote(&self, group: GroupId, vote: Bytes, done: Done) -> Result<(), LogError> {
        if vote.len() > VOTE_LIMIT_BYTES {
            return Err(LogError::RecordTooLarge { group, bytes: vote.len(), limit_bytes: VOTE_LIMIT_BYTES });
        }
        {
            let mut state = self.0.shared.lock();
            state.accepts()?;
            state.admits_vote()?;
            let log = state.groups.entry(group).or_default();
            // Lost votes may have had the numbers right after the newest known one.
            let step = if log.vote_lost { VOTE_STEP_AFTER_LOSS } else { 1 };
            let sequence = log.vote.sequence.max(log.newest_vote_named).saturating_add(step);
            in_range(group, sequence)?;
            log.vote.sequence = sequence;
            log.vote.bytes = Some(vote.clone());
            log.vote_lost = false;
            state.votes.push_back(VoteWork { group, sequence, bytes: vote, done: Some(done) });
        }
        self.0.shared.kick();
        Ok(())
    }

    /// Records how far the group has committed. It is written with the next batch, or with the next idle one, and there is no
    /// callback. Committed entries must never be truncated or replaced: if a batch is lost, recovery trusts the older entries up to
    /// this point.
    pub fn save_committed(&self, group: GroupId, committed: LogPoint) -> Result<(), LogError> {
        in_range(group, committed.index)?;
        let first = {
            let mut state = self.0.shared.lock();
            state.accepts()?;
            state.groups.entry(group).or_default().committed = Some(committed);
            let first = state.committed.insert(group, committed).is_none() && state.committed.len() == 1;
            // Otherwise the next batch or the idle deadline comes anyway. Waking the committer would cost a busy node a thread
            // switch per commit.
            first && state.is_resting
        };
        if first {
            self.0.shared.kick();
        }
        Ok(())
    }

    /// Drops everything after a point that the log holds, or everything. The point may be a lost entry. If rot has taken its term,
    /// the caller either vouches for a term or passes `u64::MAX` for an unknown one.
    pub fn truncate_after(
        &self,
        group: GroupId,
        last_kept: Option<LogPoint>,
        done: Done,
    ) -> Result<(), LogError> {
        {
            let mut state = self.0.shared.lock();
            state.accepts()?;
            if let Some(point) = last_kept
                && !state.groups.get(&group).is_some_and(|log| log.may_end_at(point))
            {
                return Err(LogError::NoSuchPoint { group, point });
            }
            state.admits_truncation()?;
            let mut dones = state.drop_queued(group, last_kept);
            dones.push(done);
            let released = state.change(group, |log| {
                log.queued_truncations.push_back(last_kept);
                let released = log.truncate(last_kept);
                let (ends, expected) = (log.last(), last_kept.or(log.purged));
                assert!(
                    ends.map(|last| last.index) == expected.map(|kept| kept.index),
                    "group {group} was truncated after {expected:?}, and ends at {ends:?}"
                );
                released
            });
            state.check(group);
            state.queue.push_back(Work::Truncate { group, kept: last_kept, released, dones });
            self.0.shared.tell(&state);
        }
        self.0.shared.kick();
        Ok(())
    }

    /// Drops everything up to a point. The point may be after the end of the log, if a snapshot has replaced the log.
    pub fn purge(&self, group: GroupId, upto: LogPoint, done: Done) -> Result<(), LogError> {
        in_range(group, upto.index)?;
        {
            let mut state = self.0.shared.lock();
            state.accepts()?;
            state.admits_purge()?;
            let purged = state.groups.get(&group).and_then(|log| log.purged);
            let upto = purged.filter(|purged| purged.index >= upto.index).unwrap_or(upto);
            let released = state.change(group, |log| log.purge(upto));
            state.check(group);
            state.queue.push_back(Work::Purge { group, upto, released, done });
        }
        self.0.shared.kick();
        Ok(())
    }

    /// Reads the entries of a range that the log has, in order. Returns at least one if there is one, and stops after `max_bytes`
    /// of payload. They come from memory or from the file, with their CRC checked; a damaged entry gives [`LogError::Rot`].
    /// Purged entries come from the archive, if one is attached.
    pub fn read(
        &self,
        group: GroupId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<LogRecord>, LogError> {
        match self.archive() {
            Some(archive) => self.read_through(archive, group, range, max_bytes),
            None => reading::read(&self.0.shared, group, range, max_bytes),
        }
    }

    /// The log's counters.
    pub fn stats(&self) -> LogStats {
        self.0.shared.stats()
    }

    /// How long a flush takes at present: the median of the last three.
    pub fn flush_time(&self) -> std::time::Duration {
        std::time::Duration::from_micros(self.0.shared.lock().counters.recent_us())
    }

    /// The number of the newest durable batch. It never decreases while the log is open.
    pub fn durable_batch(&self) -> u64 {
        self.0.shared.lock().durable_batch
    }

    /// The random id of this log.
    pub fn store(&self) -> StoreId {
        self.0.shared.store
    }

    /// Payload bytes that were handed in and are not durable yet. Takes no lock.
    pub fn unfinished_bytes(&self) -> u64 {
        self.0.shared.unfinished_bytes()
    }

    /// Space for further entries if the current segment is the last one; `None` = there is no such limit. Takes no lock.
    pub fn last_room_bytes(&self) -> Option<u64> {
        self.0.shared.last_room_bytes()
    }

    /// Whether an append of this size would be accepted now, instead of being refused with [`LogError::DiskFull`].
    pub fn admits(&self, records: usize, bytes: usize) -> bool {
        let shared = &self.0.shared;
        shared.admits(&shared.lock(), records, bytes).is_ok()
    }

    /// A description of the disk for people.
    pub fn disk_description(&self) -> String {
        self.0.shared.disk.description()
    }

    /// The first failed write or fsync. After it everything is refused.
    pub fn failure(&self) -> Option<LogError> {
        self.0.shared.lock().failure.clone()
    }

    /// Lets the log fail if another program has removed, renamed or replaced one of its segments.
    pub fn check_files(&self) {
        if self.failure().is_none()
            && let Err(error) = self.0.shared.disk.ensure_in_place(0).map_err(LogError::Failed)
        {
            for done in self.0.shared.fail(&error) {
                done(Err(error.clone()));
            }
        }
    }

    /// Calls `hook` once when the log fails, or at once if it has failed already. The hook must not use the log.
    pub fn on_failure(&self, hook: Box<dyn Fn(&LogError) + Send + Sync>) {
        let shared = &self.0.shared;
        shared.hooks.lock().unwrap_or_else(PoisonError::into_inner).push(hook);
        let Some(failure) = self.failure() else { return };
        for hook in shared.hooks.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            hook(&failure);
        }
    }

    /// Writes the waiting records, confirms the last batch, and stops the threads. Afterwards everything is refused except reads.
    /// With a [`LogDriver`] this only requests the end, and the driver finishes.
    pub fn close(&self) {
        self.0.end(Closing::Confirm);
    }
}

impl Inner {
    fn end(&self, how: Closing) {
        {
            let mut state = self.shared.lock();
            if state.closing == Closing::No {
                state.closing = how;
            }
        }
        self.shared.kick();
        let mut threads = std::mem::take(&mut *self.threads.lock().unwrap_or_else(PoisonError::into_inner));
        if let Some((id, committer)) = threads.committer.take()
            && id != std::thread::current().id()
        {
            // The panic hook has already reported a panic of the thread.
            let _ = committer.join();
        }
        // Only now, because the committer may have needed another segment to finish.
        self.shared.lock_jobs().stop = true;
        self.shared.jobs_changed.notify_all();
        if let Some(housekeeper) = threads.housekeeper.take() {
            let _ = housekeeper.join();
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.end(Closing::Abandon);
    }
}

/// Checks the limit for indexes and vote numbers, so that 1 can always be added.
fn in_range(group: GroupId, index: u64) -> Result<(), LogError> {
    if index < NUMBER_LIMIT { Ok(()) } else { Err(LogError::IndexOutOfRange { group, index }) }
}

/// Ends the log if the committer's thread panics. Otherwise callers would wait for ever.
struct EndsWithPanic(Arc<Shared>);

impl Drop for EndsWithPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for done in self.0.fail(&LogError::Panicked) {
                done(Err(LogError::Panicked));
            }
        }
    }
}

/// The committer's thread.
fn drive(mut committer: Committer) {
    let _ends = EndsWithPanic(Arc::clone(&committer.shared));
    crate::disk::shorten_slices();
    let start = Instant::now();
    let now_us = || u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
    loop {
        committer.advance(now_us());
        if committer.is_finished() {
            return;
        }
        let wait = committer.wait(now_us());
        committer.complete(wait, now_us);
    }
}
