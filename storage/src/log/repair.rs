//! Repair: lists the losses of a group, answers peers that have lost something, and restores what is lost.
//!
//! ```text
//!            recovery, a read or the scrubber finds rot
//!                              |
//!   lost(group) = [Entry, Entries, Tail, Vote]      the group is not started, or stops
//!        |            |          |       |
//!     restore     truncate,   tail_    save_vote    each one is durable; a crash undoes the others, which are then lost again
//!        |         purge     settled     |
//!                              |
//!                     lost(group) = []
//! ```
//!
//! The caller must know what it may restore or drop. If the term of a lost entry is known, any intact entry with that index and
//! term is the right one. If the term is lost, only a committed log can vouch for the entry.
//!
//! Invariants: a restored entry can be read only once it is durable; an entry that cannot be the lost one is refused; a damaged
//! group accepts appends, votes, truncations and purges like an intact one.

use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::Done;
use super::SegmentLog;
use super::finding::LostRecord;
use super::group::{Form, GroupLog};
use super::reading;
use super::shared::{QueuedEntry, State, Work};
use crate::error::LogError;
use crate::format::NO_TERM;
use crate::types::{GroupId, LogRecord};

/// The answer to a peer that has lost an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Held {
    /// The entry, with its original bytes.
    Intact(LogRecord),
    /// The log certainly does not hold it: it ends before, begins after, or has another term there.
    Absent,
    /// It is damaged here too, or a lost record may have been this entry: this log cannot tell.
    Faulty,
    /// It has been purged, and no archive is attached: the entry there was committed, and a snapshot contains its effect.
    Purged,
}

impl SegmentLog {
    /// The group's current losses; empty = none. The list grows when rot is found, and shrinks by repair.
    pub fn lost(&self, group: GroupId) -> Vec<LostRecord> {
        self.0.shared.lock().groups.get(&group).map(GroupLog::lost).unwrap_or_default()
    }

    /// Whether the group has lost anything.
    pub fn is_damaged(&self, group: GroupId) -> bool {
        self.0.shared.lock().groups.get(&group).is_some_and(GroupLog::is_damaged)
    }

    /// Calls `hook` each time that a read or the scrubber has found another loss of a group, on the thread that found it. Losses
    /// found by recovery are not reported again. The hook may use the log.
    pub fn on_rot(&self, hook: Box<dyn Fn(GroupId) + Send + Sync>) {
        self.0.shared.rot_hooks.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::from(hook));
    }

    /// What this log has at an index: the entry with the given term or, without a term, any entry. Also works for damaged groups:
    /// then it never returns [`Held::Absent`] for an entry that may have been lost.
    pub fn held(&self, group: GroupId, index: u64, term: Option<u64>) -> Result<Held, LogError> {
        match (self.held_in_segments(group, index, term)?, self.archive()) {
            (Held::Purged, Some(_)) => self.held_in_units(group, index, term),
            (held, _) => Ok(held),
        }
    }

    fn held_in_units(&self, group: GroupId, index: u64, term: Option<u64>) -> Result<Held, LogError> {
        let is_other = |found: u64| term.is_some_and(|term| term != found);
        if self.point(group, index).is_some_and(|point| is_other(point.term)) {
            return Ok(Held::Absent);
        }
        match self.read(group, index..index + 1, 0).map(|mut records| records.pop()) {
            Ok(Some(record)) if is_other(record.term) => Ok(Held::Absent),
            Ok(Some(record)) => Ok(Held::Intact(record)),
            Ok(None) | Err(LogError::Rot { .. }) => Ok(Held::Faulty),
            Err(error) => Err(error),
        }
    }

    fn held_in_segments(&self, group: GroupId, index: u64, term: Option<u64>) -> Result<Held, LogError> {
        let answer = classify(&self.0.shared.lock(), group, index, term);
        if let Some(answer) = answer {
            return Ok(answer);
        }
        Ok(match reading::read_one(&self.0.shared, group, index)? {
            // The entry may have been replaced between the check and the read.
            Some(record) if term.is_none_or(|term| term == record.term) => Held::Intact(record),
            Some(_) => Held::Absent,
            None => classify(&self.0.shared.lock(), group, index, term).unwrap_or(Held::Faulty),
        })
    }

    /// Restores a lost entry. When `done` reports success, the entry is durable, can be read, and no longer counts as lost. Its
    /// term and payload must match what is known of the lost entry. For unknown parts the caller vouches.
    pub fn restore(&self, group: GroupId, record: LogRecord, done: Done) -> Result<(), LogError> {
        let shared = &self.0.shared;
        let limit_bytes = shared.options.record_limit_bytes();
        if record.payload.len() > limit_bytes {
            let bytes = record.payload.len();
            return Err(LogError::RecordTooLarge { group, bytes, limit_bytes });
        }
        let (crc, form) = (shared.stored_crc(group, &record), shared.form());
        {
            let mut state = shared.lock();
            state.accepts()?;
            check_restored(&state, group, &record, crc)?;
            state.admits_repair(record.payload.len() + form.extra_bytes(), &shared.options)?;
            state.push_repair(group, record, crc, form, Some(done));
        }
        shared.kick();
        Ok(())
    }

    /// Declares that the group's log ends where it should, after the caller has truncated and appended as needed. Entries that may
    /// have followed the last one no longer count as lost. `done` is called when that is durable.
    pub fn tail_settled(&self, group: GroupId, done: Done) -> Result<(), LogError> {
        {
            let mut state = self.0.shared.lock();
            state.accepts()?;
            state.admits_truncation()?;
            let log = state.groups.get_mut(&group).ok_or(LogError::NoSuchGroup { group })?;
            log.tail_unknown = false;
            let work = Work::State { group, tail_unknown: false, suspects_vote: false, done: Some(done) };
            state.queue.push_back(work);
        }
        self.0.shared.kick();
        Ok(())
    }

    /// The number of lost batches whose groups are unknown. While it is not zero, such a batch may have contained a group that is
    /// not in [`SegmentLog::groups`]; [`SegmentLog::settle_groups`] ends that.
    pub fn unsettled_batches(&self) -> u64 {
        self.0.shared.lock().doubt
    }

    /// Names all groups that this node can have. Those that the log does not know count as damaged from now on, with both tail and
    /// vote lost, and are repaired like others. `done` is called when that is durable and no lost batch is in doubt any more.
    pub fn settle_groups(&self, groups: &[GroupId], done: Done) -> Result<(), LogError> {
        {
            let mut state = self.0.shared.lock();
            state.accepts()?;
            let is_in_doubt = state.doubt > 0;
            for group in groups.iter().copied().filter(|_| is_in_doubt) {
                if state.groups.contains_key(&group) {
                    continue;
                }
                let log = state.groups.entry(group).or_default();
                (log.tail_unknown, log.vote_lost) = (true, true);
                state.queue.push_back(Work::State {
                    group,
                    tail_unknown: true,
                    suspects_vote: true,
                    done: None,
                });
            }
            state.doubt = 0;
            state.queue.push_back(Work::Doubt { batches: 0, done: Some(done) });
        }
        self.0.shared.kick();
        Ok(())
    }
}

impl State {
    /// Queues an entry's bytes, to be written as a repair.
    pub(super) fn push_repair(
        &mut self,
        group: GroupId,
        record: LogRecord,
        crc: u32,
        form: Form,
        done: Option<Done>,
    ) {
        let entry = QueuedEntry { record, crc, previous_term: 0, form };
        self.queue.push_back(Work::Repair { group, entry, done });
    }
}

/// The answer if it is possible without reading; `None` = the entry must be read.
fn classify(state: &State, group: GroupId, index: u64, term: Option<u64>) -> Option<Held> {
    let Some(log) = state.groups.get(&group) else {
        return Some(if state.doubt > 0 { Held::Faulty } else { Held::Absent });
    };
    if log.purged.is_some_and(|purged| index <= purged.index) {
        return Some(Held::Purged);
    }
    // The log may have an entry with another, certain term there, damaged or not.
    let certain = log.point(index).map(|point| point.term);
    if certain.is_some_and(|certain| term.is_some_and(|term| term != certain)) {
        return Some(Held::Absent);
    }
    if log.lost_entry(index).is_some() {
        return Some(Held::Faulty);
    }
    if log.slot(index).is_some() {
        return None;
    }
    let is_behind = log.last().is_none_or(|last| last.index < index);
    Some(if is_behind && log.tail_unknown { Held::Faulty } else { Held::Absent })
}

/// Checks whether this can be the lost entry.
fn check_restored(state: &State, group: GroupId, record: &LogRecord, crc: u32) -> Result<(), LogError> {
    let index = record.index;
    let log = state.groups.get(&group).ok_or(LogError::NoSuchGroup { group })?;
    let lost = log.lost_entry(index).ok_or(LogError::NotLost { group, index })?;
    let other = |field| Err(LogError::NotTheLostEntry { group, index, field });
    if record.term == NO_TERM || lost.term.is_some_and(|term| term != record.term) {
        return other("term");
    }
    if !log.fits_between(record.point()) {
        return other("term");
    }
    let same = |(known, length): (u32, u32)| known == crc && length as usize == Bytes::len(&record.payload);
    if !lost.payload.is_none_or(same) {
        return other("payload");
    }
    Ok(())
}
