//! One group's part of the log in memory: the place of each entry, and the group's small state.
//!
//! ```text
//!  purged    base | first ................ last      indexes
//!  (gone)         | slots: 20 bytes an entry
//!                 | runs: (first index, term, leader), one for each change of term
//!                           | recent: the newest entries themselves, a suffix of the slots
//! ```
//!
//! Invariants: `slots` and `runs` describe the same range; `recent` is a suffix of it, and holds every entry that has no place on
//! disk yet; `base` is the point right before `first` (the purge point, or nothing in a log that begins at any index); an index is
//! in `faulty` if and only if its slot must not be trusted. [`damage`] handles the effects of rot.

mod damage;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use crate::format::{AUTH_TAG_BYTES, BLOCK_BYTES, CheckpointState, NO_TERM, Row};
use crate::types::{GroupId, GroupState, LogPoint, LogRecord};

/// So many slots are not worth giving back, and can be searched without holding up appends.
const KEPT_SLOTS: usize = 4096;

/// The place of one entry. 20 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) segment: u32,
    pub(crate) offset: u32,
    /// Of the plain payload.
    pub(crate) length: u32,
    /// Of the stored bytes.
    pub(crate) crc: u32,
    pub(crate) tag: u8,
    pub(crate) place: Place,
    pub(crate) form: Form,
}

/// How an entry is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Plain,
    Encrypted,
    /// It fails authentication under a right CRC. So its CRC and length say nothing about the real entry.
    Tampered,
}

impl Form {
    /// How much longer the stored bytes are than the plain ones.
    pub(crate) fn extra_bytes(self) -> usize {
        if self == Form::Plain { 0 } else { AUTH_TAG_BYTES }
    }
}

/// Where the entry's bytes are, and whether they can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// Not written yet; the bytes are in `recent`.
    Memory,
    /// Written; durable or about to be.
    Disk,
    /// Damaged on disk, or missing. The term is certain (or completely unknown), but the bytes must not be trusted.
    Faulty,
    /// Perhaps replaced in a lost batch. Neither term nor bytes must be trusted.
    Doubtful,
}

impl Place {
    fn is_lost(self) -> bool {
        matches!(self, Place::Faulty | Place::Doubtful)
    }
}

impl Slot {
    /// An entry that must have existed, but of which nothing is known.
    pub(crate) const MISSING: Slot = Slot {
        segment: u32::MAX,
        offset: 0,
        length: 0,
        crc: 0,
        tag: 0,
        place: Place::Faulty,
        form: Form::Plain,
    };

    /// The slot for a row of the batch that begins at this block.
    pub(crate) fn of_row(segment: u32, block: u32, row: &Row, form: Form, place: Place) -> Slot {
        let small = |bytes: usize| u32::try_from(bytes).unwrap_or(0);
        let offset = block.saturating_mul(small(BLOCK_BYTES)).saturating_add(row.offset);
        let length = row.length.saturating_sub(small(form.extra_bytes()));
        Slot { segment, offset, length, crc: row.crc, tag: row.tag, place, form }
    }

    /// Where the stored bytes end in the segment.
    pub(crate) fn end(&self) -> usize {
        self.offset as usize + self.length as usize + self.form.extra_bytes()
    }

    pub(crate) fn is_on_disk(&self) -> bool {
        self.place == Place::Disk
    }
}

#[derive(Debug, Clone, Copy)]
struct Run {
    first: u64,
    term: u64,
    leader: u64,
}

/// The newest vote of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Vote {
    /// The vote's number in the group: 1, 2, 3 ...; 0 = none yet.
    pub(crate) sequence: u64,
    pub(crate) bytes: Option<Bytes>,
}

/// The number of entries in each segment that a truncation or a purge has removed.
pub(crate) type Released = Vec<(u32, u64)>;

#[derive(Debug, Default)]
pub(crate) struct GroupLog {
    first: u64,
    slots: VecDeque<Slot>,
    runs: VecDeque<Run>,
    base: Option<LogPoint>,
    pub(crate) purged: Option<LogPoint>,
    pub(crate) committed: Option<LogPoint>,
    pub(crate) vote: Vote,
    /// The highest sequence number of any vote seen, including lost ones. It is not used again.
    pub(crate) newest_vote_named: u64,
    pub(crate) truncation: Option<Option<LogPoint>>,
    pub(crate) tail_unknown: bool,
    pub(crate) vote_lost: bool,
    pub(crate) durable_last: Option<LogPoint>,
    /// For each batch, in order: the value of `durable_last` once the batch is durable.
    marks: VecDeque<(u64, Option<LogPoint>)>,
    /// Truncations that were applied in memory but are not in a batch yet.
    pub(crate) queued_truncations: VecDeque<Option<LogPoint>>,
    recent: VecDeque<LogRecord>,
    recent_bytes: usize,
    /// The indexes of the slots whose entries are lost.
    faulty: BTreeSet<u64>,
    /// Restored entries before the first slot that are not adjacent to it yet.
    restored: BTreeMap<u64, Restored>,
    /// Whether some entries are in repair records, which are written after later entries.
    has_repairs: bool,
}

/// An entry in a repair record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Restored {
    pub(crate) term: u64,
    pub(crate) leader: u64,
    pub(crate) slot: Slot,
}

/// The result of evicting an entry from the cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evicted {
    /// It is no longer in memory.
    Gone,
    /// It must stay in memory, because it is not durable yet.
    Pinned,
}

impl GroupLog {
    /// Restores the state that a checkpoint describes. The entries themselves are before the checkpoint.
    pub(crate) fn from_checkpoint(state: &CheckpointState) -> GroupLog {
        GroupLog {
            first: state.last.map_or(0, |last| last.index.saturating_add(1)),
            base: state.last,
            purged: state.purged,
            committed: state.committed,
            vote: Vote { sequence: state.vote_sequence, bytes: state.vote.clone() },
            truncation: state.truncation,
            tail_unknown: state.tail_unknown,
            vote_lost: state.vote_lost,
            ..GroupLog::default()
        }
    }

    /// The checkpoint of the group's current state.
    pub(crate) fn checkpoint(&self) -> CheckpointState {
        CheckpointState {
            vote_sequence: self.vote.sequence,
            vote: self.vote.bytes.clone(),
            purged: self.purged,
            committed: self.committed,
            last: self.last(),
            truncation: self.truncation,
            tail_unknown: self.tail_unknown,
            vote_lost: self.vote_lost,
        }
    }

    pub(crate) fn state(&self) -> GroupState {
        GroupState {
            vote: self.vote.bytes.clone(),
            purged: self.purged,
            last: self.last(),
            committed: self.committed,
            durable_last: self.durable_last,
        }
    }

    /// The index of the first entry, and the index after the last one.
    pub(crate) fn range(&self) -> (u64, u64) {
        (self.first, self.first + self.slots.len() as u64)
    }

    /// The last entry. In an empty log: the point before it.
    pub(crate) fn last(&self) -> Option<LogPoint> {
        match (self.slots.len() as u64, self.runs.back()) {
            (0, _) | (_, None) => self.base,
            (count, Some(run)) => Some(LogPoint { term: run.term, index: self.first + count - 1 }),
        }
    }

    fn run_of(&self, index: u64) -> Option<&Run> {
        let after = self.runs.partition_point(|run| run.first <= index);
        self.runs.get(after.checked_sub(1)?)
    }

    fn position(&self, index: u64) -> Option<usize> {
        let position = usize::try_from(index.checked_sub(self.first)?).ok()?;
        (position < self.slots.len()).then_some(position)
    }

    pub(crate) fn slot(&self, index: u64) -> Option<Slot> {
        match self.position(index) {
            Some(position) => self.slots.get(position).copied(),
            None => self.restored.get(&index).map(|restored| restored.slot),
        }
    }

    /// Total payload of the entries in a range, including those lost to rot.
    pub(crate) fn payload_bytes(&self, range: Range<u64>) -> u64 {
        let position = |index: u64| {
            let position = usize::try_from(index.saturating_sub(self.first)).unwrap_or(usize::MAX);
            position.min(self.slots.len())
        };
        let (from, end) = (position(range.start), position(range.end));
        self.slots.range(from..end.max(from)).map(|slot| u64::from(slot.length)).sum()
    }

    /// Term and leader of an entry.
    pub(crate) fn term_and_leader(&self, index: u64) -> Option<(u64, u64)> {
        match self.position(index) {
            Some(_) => self.run_of(index).map(|run| (run.term, run.leader)),
            None => self.restored.get(&index).map(|restored| (restored.term, restored.leader)),
        }
    }

    /// The point at an index: that of an entry, or the one right before the first entry. `None` also if its term is uncertain.
    pub(crate) fn point(&self, index: u64) -> Option<LogPoint> {
        let term = match self.base {
            Some(base) if base.index == index => base.term,
            _ => self.term_and_leader(index)?.0,
        };
        (term != NO_TERM && !self.is_doubtful(index)).then_some(LogPoint { term, index })
    }

    /// Checks the invariants in the module's description, as far as that takes no search.
    pub(crate) fn check(&self, group: GroupId) {
        let (first, end) = self.range();
        if let (Some(oldest), Some(newest)) = (self.runs.front(), self.runs.back())
            && first < end
        {
            let covers = oldest.first <= first && newest.first < end;
            assert!(covers, "group {group}: runs {oldest:?} to {newest:?} for the entries {first}..{end}");
        }
        assert!(first == end || !self.runs.is_empty(), "group {group}: {first}..{end} have no terms");
        let newest = self.recent.back().map_or(end, |record| record.index + 1);
        assert!(
            newest == end,
            "group {group}: the newest in memory is before {newest}, the last before {end}"
        );
        let on_disk = self.slots.len().checked_sub(self.recent.len());
        let unwritten = on_disk.is_none_or(|count| {
            let before = count.checked_sub(1).and_then(|position| self.slots.get(position));
            before.is_some_and(|slot| slot.place == Place::Memory)
        });
        assert!(!unwritten, "group {group}: an unwritten entry before {newest} is not in memory");
        let lost = self.faulty.first().zip(self.faulty.last());
        let lost_are_held = lost.is_none_or(|(oldest, newest)| first <= *oldest && *newest < end);
        assert!(lost_are_held, "group {group}: {lost:?} count as lost, the log holds {first}..{end}");
        let (durable, last) = (self.durable_last, self.last());
        let is_held = durable.is_none_or(|durable| last.is_some_and(|last| durable.index <= last.index));
        assert!(is_held, "group {group} is durable through {durable:?}, and ends at {last:?}");
    }

    /// Appends an entry. The caller has checked that it follows the last one.
    pub(crate) fn push(&mut self, index: u64, term: u64, leader: u64, slot: Slot) {
        let end = self.range().1;
        assert!(self.slots.is_empty() || index == end, "entry {index} was put where {end} belongs");
        if self.slots.is_empty() {
            self.first = index;
            self.runs.clear();
        }
        if self.runs.back().is_none_or(|run| run.term != term || run.leader != leader) {
            self.runs.push_back(Run { first: index, term, leader });
        }
        if slot.place.is_lost() {
            self.faulty.insert(index);
        }
        self.slots.push_back(slot);
    }

    /// Appends an entry that is not written yet.
    pub(crate) fn push_recent(&mut self, record: LogRecord, crc: u32) {
        #[expect(clippy::cast_possible_truncation, reason = "append refuses payloads of 4 GiB")]
        let length = record.payload.len() as u32;
        let slot = Slot {
            segment: 0,
            offset: 0,
            length,
            crc,
            tag: record.tag,
            place: Place::Memory,
            form: Form::Plain,
        };
        self.push(record.index, record.term, record.leader, slot);
        self.recent_bytes += held_bytes(&record);
        self.recent.push_back(record);
    }

    /// Replaces a slot: when an entry gets its place on disk, is found damaged, or was restored.
    pub(crate) fn place(&mut self, index: u64, slot: Slot) -> Option<Slot> {
        let position = self.position(index)?;
        let old = self.slots.get_mut(position).map(|old| std::mem::replace(old, slot));
        if slot.place.is_lost() {
            self.faulty.insert(index);
        } else {
            self.faulty.remove(&index);
        }
        old
    }

    /// Drops everything after a point that the log holds, or everything. Returns what that frees in each segment.
    pub(crate) fn truncate(&mut self, kept: Option<LogPoint>) -> Released {
        let keep = kept.map_or(0, |point| (point.index.saturating_add(1)).saturating_sub(self.first));
        let keep = usize::try_from(keep).unwrap_or(usize::MAX).min(self.slots.len());
        let mut released = release(self.slots.drain(keep..));
        let end = self.first + keep as u64;
        self.faulty.split_off(&end);
        let from = kept.map_or(0, |kept| kept.index.saturating_add(1));
        released.extend(release(self.restored.split_off(&from).into_values().map(|entry| entry.slot)));
        while self.runs.back().is_some_and(|run| run.first >= end) {
            self.runs.pop_back();
        }
        while self.recent.back().is_some_and(|record| record.index >= end)
            && let Some(record) = self.recent.pop_back()
        {
            self.recent_bytes -= held_bytes(&record);
        }
        let ends_before = |base: LogPoint| kept.is_none_or(|kept| kept.index < base.index);
        // A log that began after its purge point has no base, and continues from that point once it is empty.
        if self.slots.is_empty() && self.base.map_or(self.purged.is_some(), ends_before) {
            self.base = kept.max_by_index(self.purged);
            self.first = self.base.map_or(0, |base| base.index.saturating_add(1));
            self.absorb_restored();
        }
        if let Some(kept) = kept {
            released.extend(self.vouch(kept));
        }
        self.truncation = Some(kept);
        for (_, mark) in &mut self.marks {
            clamp(mark, kept, self.base);
        }
        clamp(&mut self.durable_last, kept, self.base);
        released
    }

    /// Drops everything up to a point, which may be after the end. Returns what that frees in each segment.
    pub(crate) fn purge(&mut self, upto: LogPoint) -> Released {
        let gone =
            usize::try_from((upto.index.saturating_add(1)).saturating_sub(self.first)).unwrap_or(usize::MAX);
        let gone = gone.min(self.slots.len());
        let mut released = release(self.slots.drain(..gone));
        let left = self.restored.split_off(&upto.index.saturating_add(1));
        let dropped = std::mem::replace(&mut self.restored, left);
        released.extend(release(dropped.into_values().map(|entry| entry.slot)));
        self.faulty = self.faulty.split_off(&upto.index.saturating_add(1));
        let (first, is_empty) = (self.first + gone as u64, self.slots.is_empty());
        // A log that begins at any index may begin after the purge point, and keeps its entries where they are.
        let begins_there = is_empty || first <= upto.index.saturating_add(1);
        if begins_there && self.base.is_none_or(|base| base.index <= upto.index) {
            self.base = Some(upto);
            self.first = upto.index.saturating_add(1);
        } else {
            self.first = first;
        }
        if is_empty {
            self.runs.clear();
        }
        while self.runs.get(1).is_some_and(|run| run.first <= self.first) {
            self.runs.pop_front();
        }
        while self.recent.front().is_some_and(|record| record.index <= upto.index) {
            self.pop_recent_front();
        }
        self.purged = self.purged.max_by_index(Some(upto));
        self.has_repairs &= !is_empty;
        // With room to spare, so that a log of a steady length is not copied by every purge.
        if self.slots.capacity() / 4 > self.slots.len().max(KEPT_SLOTS) {
            self.slots.shrink_to(2 * self.slots.len().max(KEPT_SLOTS));
        }
        released
    }

    pub(crate) fn has_purged(&self, index: u64) -> bool {
        self.purged.is_some_and(|purged| index <= purged.index)
    }

    /// The oldest segment that the entries from this one on use; `u32::MAX` = none yet. `None` = the log does not hold the entry.
    pub(crate) fn oldest_segment_from(&self, index: u64) -> Option<u32> {
        // A repaired entry lies after later ones.
        let slots =
            self.slots.range(self.position(index)?..).take(if self.has_repairs { KEPT_SLOTS } else { 1 });
        slots.map(|slot| if slot.place == Place::Memory { u32::MAX } else { slot.segment }).min()
    }

    /// The bytes of an entry, if they are in memory.
    pub(crate) fn recent(&self, index: u64) -> Option<&LogRecord> {
        let front = self.recent.front()?.index;
        self.recent.get(usize::try_from(index.checked_sub(front)?).ok()?)
    }

    /// Evicts this entry's bytes if they are the oldest in memory and durable.
    pub(crate) fn evict(&mut self, index: u64) -> Evicted {
        match self.recent.front() {
            Some(front) if front.index == index => {
                if self.durable_last.is_none_or(|last| last.index < index) {
                    return Evicted::Pinned;
                }
                self.pop_recent_front();
                Evicted::Gone
            }
            _ => Evicted::Gone,
        }
    }

    /// Whether this is the oldest entry whose bytes are in memory.
    pub(crate) fn is_oldest_recent(&self, index: u64) -> bool {
        self.recent.front().is_some_and(|front| front.index == index)
    }

    /// The memory that the recent entries use.
    pub(crate) fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    fn pop_recent_front(&mut self) {
        if let Some(record) = self.recent.pop_front() {
            self.recent_bytes -= held_bytes(&record);
        }
    }

    /// Records what will be durable once the batch is: the given point, as far as the log still holds it then.
    pub(crate) fn mark(&mut self, batch: u64, last: Option<LogPoint>) {
        let newest = self.marks.back().map_or(0, |(number, _)| *number);
        assert!(newest <= batch, "batch {batch} was made after batch {newest}");
        let mut last = last;
        for kept in &self.queued_truncations {
            clamp(&mut last, *kept, self.base);
        }
        match self.marks.back_mut() {
            Some((number, mark)) if *number == batch => *mark = last,
            _ => self.marks.push_back((batch, last)),
        }
    }

    /// All batches up to this one are durable.
    pub(crate) fn durable(&mut self, batch: u64) {
        while let Some((number, mark)) = self.marks.front().copied() {
            if number > batch {
                break;
            }
            self.durable_last = mark;
            self.marks.pop_front();
        }
    }

    /// Whether the log holds this entry and it is durable, or has purged it.
    pub(crate) fn is_durable(&self, point: LogPoint) -> bool {
        self.purged.is_some_and(|purged| purged.index >= point.index)
            || (self.durable_last.is_some_and(|last| last.index >= point.index)
                && self.point(point.index) == Some(point))
    }

    /// Marks everything as durable, at the end of recovery.
    pub(crate) fn all_is_durable(&mut self) {
        self.durable_last = self.last();
    }

    /// Number of entries in each segment.
    pub(crate) fn used(&self) -> Released {
        release(self.slots.iter().copied().chain(self.restored.values().map(|entry| entry.slot)))
    }
}

/// The memory that an entry needs: its payload plus about this overhead.
fn held_bytes(record: &LogRecord) -> usize {
    record.payload.len() + 96
}

fn release(slots: impl Iterator<Item = Slot>) -> Released {
    let mut released: Released = Vec::new();
    for slot in slots {
        if slot.place == Place::Memory || slot.segment == u32::MAX {
            continue;
        }
        match released.last_mut() {
            Some((segment, count)) if *segment == slot.segment => *count += 1,
            _ => released.push((slot.segment, 1)),
        }
    }
    released
}

/// Lowers a point to what a truncation keeps.
fn clamp(point: &mut Option<LogPoint>, kept: Option<LogPoint>, base: Option<LogPoint>) {
    if let Some(present) = *point {
        match kept {
            Some(kept) if present.index > kept.index => *point = Some(kept),
            Some(_) => {}
            None => *point = base,
        }
    }
}

/// The later of two optional points by index.
trait MaxByIndex {
    fn max_by_index(self, other: Self) -> Self;
}

impl MaxByIndex for Option<LogPoint> {
    fn max_by_index(self, other: Self) -> Self {
        match (self, other) {
            (Some(one), Some(two)) => Some(if one.index >= two.index { one } else { two }),
            (one, two) => one.or(two),
        }
    }
}
