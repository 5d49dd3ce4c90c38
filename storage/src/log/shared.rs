//! The state that the callers' threads, the committer and the housekeeper share.
//!
//! Invariants: a record enters a group's memory and the queue together, under one lock; nothing is written to a disk under that
//! lock; code that adds something calls [`State::pushed`] under the lock and [`Shared::wake`] after it, or [`Shared::kick`] after
//! it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::Done;
use super::group::{Evicted, Form, GroupLog, Released, Restored};
use super::options::LogOptions;
use super::payloads::PayloadCipher;
use super::stats::{Counters, LogStats};
use crate::disk::Disk;
use crate::error::LogError;
use crate::format::BLOCK_BYTES;
use crate::types::{GroupId, LogPoint, LogRecord, StoreId};

/// Called with the first failure.
pub(crate) type FailureHook = Box<dyn Fn(&LogError) + Send + Sync>;

/// Called with a group in which rot has been found.
pub(crate) type RotHook = Arc<dyn Fn(GroupId) + Send + Sync>;

pub(crate) struct Shared {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) options: LogOptions,
    pub(crate) store: StoreId,
    pub(crate) cipher: Option<PayloadCipher>,
    pub(crate) state: Mutex<State>,
    /// Separate from `state`, because the housekeeper waits on it. Whoever needs both locks `state` first.
    pub(crate) jobs: Mutex<Jobs>,
    pub(crate) jobs_changed: Condvar,
    pub(crate) hooks: Mutex<Vec<FailureHook>>,
    pub(crate) rot_hooks: Mutex<Vec<RotHook>>,
    /// Values of the state that can be read without its lock ([`Shared::tell`]).
    pub(crate) told: Told,
}

/// Values that can be read without the lock; see [`Shared::tell`].
#[derive(Default)]
pub(crate) struct Told {
    unfinished_bytes: AtomicU64,
    /// `u64::MAX` = there is no limit.
    last_room_bytes: AtomicU64,
}

pub(crate) struct State {
    pub(crate) groups: BTreeMap<GroupId, GroupLog>,
    pub(crate) queue: VecDeque<Work>,
    pub(crate) queued_bytes: usize,
    pub(crate) queued_records: usize,
    /// The number of batches that are made but not durable, and their payload bytes.
    pub(crate) in_flight_batches: usize,
    pub(crate) in_flight_bytes: u64,
    pub(crate) votes: VecDeque<VoteWork>,
    pub(crate) committed: BTreeMap<GroupId, LogPoint>,
    /// Number of additions. It keeps the committer from going to sleep right after one.
    pub(crate) pushes: u64,
    /// Whether the committer sleeps, or is about to, and has seen every addition so far. The next addition must wake it.
    pub(crate) is_asleep: bool,
    /// Whether the committer waits with nothing in flight and nothing to confirm. Only a kick ends that.
    pub(crate) is_resting: bool,
    pub(crate) segments: Segments,
    /// Number of batches lost with their tables since all groups were last named.
    pub(crate) doubt: u64,
    /// Number of the newest durable batch.
    pub(crate) durable_batch: u64,
    pub(crate) failure: Option<LogError>,
    pub(crate) closing: Closing,
    pub(crate) counters: Counters,
    /// The entries in the cache, in the order in which they were added.
    cached: VecDeque<(GroupId, u64)>,
    cached_bytes: usize,
}

/// The segment files of the log.
pub(crate) struct Segments {
    /// Number of live entries in each existing segment, including the current one.
    pub(crate) live: BTreeMap<u32, u64>,
    /// For segments that were cut: the block from which on they are void.
    pub(crate) void: BTreeMap<u32, u32>,
    /// The next segment, created in advance.
    pub(crate) spare: Option<u32>,
    /// Whether the last attempt to create the next segment found no space.
    pub(crate) full: bool,
    /// The reason, if that was not a lack of space but of descriptors or memory.
    pub(crate) shortage: Option<String>,
    /// Blocks left in the current segment.
    pub(crate) room_blocks: u32,
}

/// How the log ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closing {
    /// It does not end.
    No,
    /// Write out everything, confirm it, stop.
    Confirm,
    /// Finish what is in flight, stop.
    Abandon,
}

/// A record that waits for a batch.
pub(crate) enum Work {
    Entries {
        group: GroupId,
        entries: VecDeque<QueuedEntry>,
        done: Option<Done>,
    },
    /// `dones`: the callbacks of the appends whose entries the truncation has removed from the queue, then its own.
    Truncate {
        group: GroupId,
        kept: Option<LogPoint>,
        released: Released,
        dones: Vec<Done>,
    },
    Purge {
        group: GroupId,
        upto: LogPoint,
        released: Released,
        done: Done,
    },
    /// The restored bytes of an entry.
    Repair {
        group: GroupId,
        entry: QueuedEntry,
        done: Option<Done>,
    },
    /// States whether the end of a group's log is known. `suspects_vote`: a vote may have been lost, unless one is known.
    State {
        group: GroupId,
        tail_unknown: bool,
        suspects_vote: bool,
        done: Option<Done>,
    },
    /// States the number of lost batches whose groups are unknown.
    Doubt {
        batches: u64,
        done: Option<Done>,
    },
}

impl Work {
    /// The group whose order the record must keep.
    pub(crate) fn group(&self) -> Option<GroupId> {
        match self {
            Work::Entries { group, .. }
            | Work::Truncate { group, .. }
            | Work::Purge { group, .. }
            | Work::Repair { group, .. }
            | Work::State { group, .. } => Some(*group),
            Work::Doubt { .. } => None,
        }
    }
}

pub(crate) struct QueuedEntry {
    pub(crate) record: LogRecord,
    pub(crate) crc: u32,
    pub(crate) previous_term: u64,
    pub(crate) form: Form,
}

impl QueuedEntry {
    /// The bytes that it takes in a batch.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.record.payload.len() + self.form.extra_bytes()
    }
}

/// The place of a restored entry, which is valid once its batch is durable.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Repaired {
    pub(crate) group: GroupId,
    pub(crate) index: u64,
    pub(crate) entry: Restored,
}

/// A vote that is being written. `done` is missing if the log itself wants another copy.
pub(crate) struct VoteWork {
    pub(crate) group: GroupId,
    pub(crate) sequence: u64,
    pub(crate) bytes: Bytes,
    pub(crate) done: Option<Done>,
}

/// The housekeeper's jobs.
#[derive(Default)]
pub(crate) struct Jobs {
    /// The segment to create.
    pub(crate) prepare: Option<u32>,
    /// The segments to remove, oldest first.
    pub(crate) remove: VecDeque<u32>,
    /// Whether a job is being done.
    pub(crate) is_busy: bool,
    pub(crate) stop: bool,
}

impl Shared {
    /// Locks the state. After a panic under this lock the log has failed: nothing may rest on what was half-changed.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| {
            let mut state = poisoned.into_inner();
            state.failure.get_or_insert(LogError::Panicked);
            state
        })
    }

    pub(crate) fn lock_jobs(&self) -> MutexGuard<'_, Jobs> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the committer that there is new work.
    pub(crate) fn kick(&self) {
        let asleep = self.lock().pushed();
        self.wake(asleep);
    }

    /// Wakes the committer if [`State::pushed`] has returned true. Call it without the lock, which the committer needs first.
    pub(crate) fn wake(&self, asleep: bool) {
        if asleep {
            self.disk.wake();
        }
    }

    /// Updates the values that hot paths read without the lock. Call it under the lock after changing what waits, what is in
    /// flight, or the space.
    pub(crate) fn tell(&self, state: &State) {
        self.told.unfinished_bytes.store(state.unfinished_bytes(), Ordering::Release);
        let room = state.last_room_bytes(&self.options).unwrap_or(u64::MAX);
        self.told.last_room_bytes.store(room, Ordering::Release);
    }

    /// See [`super::SegmentLog::stats`].
    pub(crate) fn stats(&self) -> LogStats {
        let state = self.lock();
        let counters = &state.counters;
        LogStats {
            batches: counters.batches,
            completed_writes: counters.completed_writes,
            idle_batches: counters.idle_batches,
            records: counters.records,
            payload_bytes: counters.payload_bytes,
            written_bytes: counters.written_bytes,
            segments: state.segments.live.len() as u64,
            segments_made: counters.segments_made,
            segments_removed: counters.segments_removed,
            cached_bytes: state.cached_bytes() as u64,
            queued_bytes: state.queued_bytes as u64,
            unfinished_bytes: state.unfinished_bytes(),
            waits_for_disk: state.waits_for_disk(),
            disk_full: self.admits(&state, 1, 0).is_err(),
            last_segment_room_bytes: state.last_room_bytes(&self.options),
            shortage: state.segments.shortage.clone(),
            write_p50_us: counters.write_us(0.5),
            write_p99_us: counters.write_us(0.99),
            write_max_us: counters.write_us(1.0),
        }
    }

    /// Payload bytes that were handed in and are not durable yet.
    pub(crate) fn unfinished_bytes(&self) -> u64 {
        self.told.unfinished_bytes.load(Ordering::Acquire)
    }

    /// Space for entries if the current segment is the last one, without what waits for it already.
    pub(crate) fn last_room_bytes(&self) -> Option<u64> {
        Some(self.told.last_room_bytes.load(Ordering::Acquire)).filter(|bytes| *bytes != u64::MAX)
    }

    /// Reports that rot has been found in these groups. Call it without any lock.
    pub(crate) fn tell_rot(&self, groups: impl IntoIterator<Item = GroupId>) {
        let hooks = self.rot_hooks.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for group in groups {
            tracing::error!(group, "durable bytes of the group are damaged");
            for hook in &hooks {
                hook(group);
            }
        }
    }

    /// Ends the log with its first failure, and tells the hooks. The caller must run the returned callbacks.
    pub(crate) fn fail(&self, error: &LogError) -> Vec<Done> {
        let orphans = {
            let mut state = self.lock();
            if state.failure.is_none() {
                state.failure = Some(error.clone());
            }
            state.take_waiting()
        };
        tracing::error!(%error, "the log has stopped for good");
        for hook in self.hooks.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            hook(error);
        }
        orphans
    }
}

impl State {
    pub(crate) fn new(groups: BTreeMap<GroupId, GroupLog>, segments: Segments) -> State {
        State {
            groups,
            queue: VecDeque::new(),
            queued_bytes: 0,
            queued_records: 0,
            in_flight_batches: 0,
            in_flight_bytes: 0,
            votes: VecDeque::new(),
            committed: BTreeMap::new(),
            pushes: 0,
            is_asleep: false,
            is_resting: false,
            segments,
            doubt: 0,
            durable_batch: 0,
            failure: None,
            closing: Closing::No,
            counters: Counters::new(),
            cached: VecDeque::new(),
            cached_bytes: 0,
        }
    }

    /// Counts an addition, under the lock that made it. Returns whether the committer must be woken. A committer that is awake need
    /// not be: it may have taken the addition long before the wake, which would then look like another addition.
    pub(crate) fn pushed(&mut self) -> bool {
        self.pushes += 1;
        std::mem::take(&mut self.is_asleep)
    }

    /// Checks that the log still accepts records.
    pub(crate) fn accepts(&self) -> Result<(), LogError> {
        match (&self.failure, self.closing) {
            (Some(failure), _) => Err(failure.clone()),
            (None, Closing::No) => Ok(()),
            (None, _) => Err(LogError::Closed),
        }
    }

    pub(crate) fn unfinished_bytes(&self) -> u64 {
        self.in_flight_bytes + self.queued_bytes as u64
    }

    /// Whether a record needs the disk to finish some work before it becomes durable. Records that wait for space do not count.
    pub(crate) fn waits_for_disk(&self) -> bool {
        let queues = !self.queue.is_empty() || !self.votes.is_empty();
        self.in_flight_batches > 0 || queues && !self.segments.is_last()
    }

    /// See [`Shared::last_room_bytes`].
    pub(crate) fn last_room_bytes(&self, options: &LogOptions) -> Option<u64> {
        let bytes = || u64::from(self.entry_room_blocks(options, 0)) * BLOCK_BYTES as u64;
        self.segments.is_last().then(|| bytes().saturating_sub(self.queued_bytes as u64))
    }

    /// Takes the callbacks of everything that waits and will never be written.
    pub(crate) fn take_waiting(&mut self) -> Vec<Done> {
        let mut orphans = Vec::new();
        for work in self.queue.drain(..) {
            match work {
                Work::Entries { done, .. } => orphans.extend(done),
                Work::Truncate { dones, .. } => orphans.extend(dones),
                Work::Purge { done, .. } => orphans.push(done),
                Work::Repair { done, .. } | Work::State { done, .. } | Work::Doubt { done, .. } => {
                    orphans.extend(done);
                }
            }
        }
        orphans.extend(self.votes.drain(..).filter_map(|vote| vote.done));
        (self.queued_bytes, self.queued_records) = (0, 0);
        orphans
    }

    /// Changes a group, and updates the size of the cache.
    pub(crate) fn change<T>(&mut self, group: GroupId, change: impl FnOnce(&mut GroupLog) -> T) -> T {
        let log = self.groups.entry(group).or_default();
        let before = log.recent_bytes();
        let result = change(log);
        self.cached_bytes = self.cached_bytes + log.recent_bytes() - before;
        result
    }

    /// Checks a group's log after a change. Call it once per operation, not per entry.
    pub(crate) fn check(&self, group: GroupId) {
        if let Some(log) = self.groups.get(&group) {
            log.check(group);
        }
    }

    /// Appends an entry to a group's log, in memory.
    pub(crate) fn push_entry(&mut self, group: GroupId, record: LogRecord, crc: u32) {
        self.cached.push_back((group, record.index));
        self.change(group, |log| log.push_recent(record, crc));
    }

    /// Evicts the oldest cached entries beyond the limit, except those that are not durable yet.
    pub(crate) fn shrink_cache(&mut self, limit_bytes: usize) {
        // A small entry keeps the whole buffer alive that it has arrived in. A follower in step is never so many behind.
        const ENTRIES_PER_GROUP: usize = 1_024;
        while let Some((group, index)) = self.cached.front().copied() {
            // The entry was truncated, purged or replaced since. A later item of this list stands for it.
            let stale = self.groups.get(&group).is_none_or(|log| !log.is_oldest_recent(index));
            if !stale {
                let over = self.cached_bytes > limit_bytes
                    || self.cached.len() > ENTRIES_PER_GROUP * self.groups.len();
                if !over || self.change(group, |log| log.evict(index)) == Evicted::Pinned {
                    return;
                }
            }
            self.cached.pop_front();
        }
    }

    pub(crate) fn cached_bytes(&self) -> usize {
        self.cached_bytes
    }

    /// Removes queued entries after a point: they were truncated before they were written. Returns the callbacks of their appends,
    /// which must be called together with that of the truncation: if they ran earlier, the log could have neither the entries nor
    /// their truncation after a crash.
    pub(crate) fn drop_queued(&mut self, of: GroupId, kept: Option<LogPoint>) -> Vec<Done> {
        let mut dones = Vec::new();
        let mut any = false;
        let is_dropped = |index: u64| kept.is_none_or(|kept| index > kept.index);
        self.queue.retain_mut(|work| match work {
            Work::Repair { group, entry, done } if *group == of && is_dropped(entry.record.index) => {
                dones.extend(done.take());
                false
            }
            _ => true,
        });
        for work in &mut self.queue {
            let Work::Entries { group, entries, done } = work else { continue };
            if *group != of {
                continue;
            }
            while entries.back().is_some_and(|entry| is_dropped(entry.record.index))
                && let Some(entry) = entries.pop_back()
            {
                any = true;
                self.queued_bytes -= entry.record.payload.len();
                self.queued_records -= 1;
            }
            if any {
                dones.extend(done.take());
            }
        }
        dones
    }

    /// The oldest segment with a live entry, or the current one.
    pub(crate) fn oldest_needed(&self, present: u32) -> u32 {
        if self.groups.values().any(GroupLog::needs_its_beginning) {
            return self.segments.live.first_key_value().map_or(present, |(oldest, _)| *oldest);
        }
        self.segments
            .live
            .iter()
            .find(|(segment, live)| **live > 0 || **segment >= present)
            .map_or(present, |(segment, _)| *segment)
    }

    /// Applies a durable repair: the entry can be read from there, and its former place is free.
    pub(crate) fn apply_repair(&mut self, repair: &Repaired) {
        let Repaired { group, index, entry } = *repair;
        let Some(log) = self.groups.get_mut(&group) else { return };
        // If the entry was truncated since and replaced by another one, the repair is void.
        if log.point(index).is_some_and(|held| held.term != entry.term) {
            return;
        }
        if let Some(released) = log.put_restored(index, entry) {
            let lost = log.lost_entry(index);
            assert!(lost.is_none(), "group {group}: entry {index} was restored and is still lost: {lost:?}");
            *self.segments.live.entry(entry.slot.segment).or_default() += 1;
            self.release(&released);
        }
    }

    /// Subtracts the entries that a truncation or a purge has removed.
    pub(crate) fn release(&mut self, released: &Released) {
        for (segment, count) in released {
            if let Some(live) = self.segments.live.get_mut(segment) {
                // With a count that is too low, a segment would be removed while it is needed.
                assert!(*live >= *count, "segment {segment} has {live} live entries, {count} were released");
                *live -= *count;
            }
        }
    }
}
