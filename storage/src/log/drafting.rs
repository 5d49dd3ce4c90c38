//! Selects the records for the next batch. These are the committer's decisions, made under the lock.
//!
//! Invariants: votes go first; a group's records keep the order in which they were handed in; a record leaves the queue only when
//! it is known to fit; a checkpoint describes the groups as of its own place in the log, not as of the state in memory, which is
//! ahead.

use std::collections::VecDeque;

use bytes::Bytes;

use super::VOTE_LIMIT_BYTES;
use super::committer::{Committer, Next};
use super::draft::Draft;
use super::group::{Place, Restored, Slot};
use super::options::blocks_of;
use super::shared::{QueuedEntry, Repaired, State, VoteWork, Work};
use super::window::Window;
use crate::format::{BLOCK_BYTES, BatchHeader, CheckpointState, CutRecord, Kind, Row, Tag, flags};
use crate::types::{GroupId, LogPoint};

impl Committer {
    /// Decides on the next batch, and takes its records from the queue.
    pub(super) fn draft(&mut self, state: &mut State, draft: &mut Draft, now_us: u64) -> Next {
        let is_first = self.head.block == 0;
        if self.window_left().batches == 0 || (is_first && !self.in_flight.is_empty()) {
            return Next::Nothing;
        }
        if is_first {
            self.draft_checkpoint(draft);
            if draft.blocks_with(0, 0) > self.head.segment_blocks {
                return Next::TooLarge;
            }
        }
        self.draft_second_cuts(draft);
        self.draft_votes(state, draft);
        let oldest = self.oldest(state);
        let idle = self.idle_is_due(state, oldest, now_us);
        if !state.queue.is_empty() || !draft.is_empty() || idle {
            self.draft_committed(state, draft);
        }
        if self.draft_queue(state, draft) {
            return Next::Again;
        }
        let announce = self.in_flight.is_empty() && self.first_queued_blocks(state) > self.allowed.blocks;
        if draft.is_empty() && !idle && !announce && !is_first {
            return Next::Nothing;
        }
        let room = self.head.segment_blocks - self.head.block;
        if room == 0 {
            // An idle batch. All other batches were measured before their records were taken.
            return if self.roll(state) { Next::Again } else { Next::Nothing };
        }
        draft.close(self.shared.form());
        self.place_entries(state, draft);
        self.remember(state, draft);
        state.segments.room_blocks = room - draft.blocks_with(0, 0);
        state.in_flight_batches += 1;
        state.in_flight_bytes += draft.payload_bytes as u64;
        self.shared.tell(state);
        let announced = self.announced_window(state);
        Next::Batch(self.header(draft, announced, oldest))
    }

    fn header(&self, draft: &Draft, window: Window, oldest: u32) -> BatchHeader {
        let first = if self.head.block == 0 { flags::FIRST } else { 0 };
        let idle = if draft.is_real { 0 } else { flags::IDLE };
        #[expect(
            clippy::cast_possible_truncation,
            reason = "a batch fits in a segment, which is below 4 GiB"
        )]
        let (records, payload_bytes) = (draft.rows.len() as u32, draft.stored_bytes() as u32);
        BatchHeader {
            flags: first | idle,
            store: self.shared.store,
            number: self.head.last_number + 1,
            durable_mark: self.durable,
            segment: self.head.segment,
            block: self.head.block,
            blocks: draft.blocks_with(0, 0),
            records,
            table_crc: 0,
            payload_bytes,
            previous_crc: self.head.last_crc,
            window_batches: window.batches,
            window_blocks: window.blocks,
            oldest_segment: oldest,
            segment_blocks: self.head.segment_blocks,
        }
    }

    /// Begins a segment: the cuts, then each group's current state. The next batch repeats the cuts and the votes.
    fn draft_checkpoint(&mut self, draft: &mut Draft) {
        let oldest = self.stated_oldest;
        self.cuts.retain(|cut| cut.segment >= oldest);
        for cut in &self.cuts {
            draft.push_cut(cut);
        }
        if self.doubt > 0 {
            draft.push_doubt(self.doubt);
        }
        for (group, checkpoint) in &self.written {
            draft.push_checkpoint(*group, checkpoint.encode());
            if let Some(bytes) = checkpoint.vote.clone().filter(|_| !checkpoint.vote_lost) {
                let sequence = checkpoint.vote_sequence;
                draft.second_copies.push(VoteWork { group: *group, sequence, bytes, done: None });
            }
        }
        draft.is_real = true;
        self.repeated_in = None;
        self.cuts_repeated = self.cuts.is_empty();
    }

    /// Repeats the cuts in the second batch of a segment: if they were lost, the void part of a cut segment would count again.
    fn draft_second_cuts(&mut self, draft: &mut Draft) {
        let bytes = self.cuts.len() * CutRecord::BYTES;
        if self.cuts_repeated
            || self.head.block == 0
            || draft.blocks_with(self.cuts.len(), bytes) > self.limit_blocks(0)
        {
            return;
        }
        for cut in &self.cuts {
            draft.push_cut(cut);
        }
        self.cuts_repeated = true;
    }

    /// Adds the second copies of the last batch's votes, then the first copies of new ones. They may use the segment's reserve.
    fn draft_votes(&mut self, state: &mut State, draft: &mut Draft) {
        let limit = self.limit_blocks(0);
        let mut waiting = std::mem::take(&mut self.second_copies).into_iter();
        for mut vote in waiting.by_ref() {
            if draft.blocks_with(1, vote.bytes.len()) > limit {
                self.second_copies.push(vote);
                break;
            }
            draft.push_vote(&vote, Tag::SECOND_COPY);
            draft.dones.extend(vote.done.take());
        }
        self.second_copies.extend(waiting);
        while let Some(vote) = state.votes.front() {
            if draft.blocks_with(1, vote.bytes.len()) > limit {
                break;
            }
            let Some(vote) = state.votes.pop_front() else { break };
            draft.push_vote(&vote, Tag::FIRST_COPY);
            draft.second_copies.push(vote);
        }
    }

    fn draft_committed(&self, state: &mut State, draft: &mut Draft) {
        let limit = self.limit_blocks(0);
        while draft.blocks_with(1, 0) <= limit
            && let Some((group, committed)) = state.committed.pop_first()
        {
            draft.push_point(group, Kind::Committed, committed);
        }
    }

    /// Adds records from the queue, in order, as many as fit. Returns true if not even the first one fits, and the log has moved to
    /// the next segment instead.
    fn draft_queue(&mut self, state: &mut State, draft: &mut Draft) -> bool {
        let options = &self.shared.options;
        // Entries that were accepted on a full disk must leave the same space for votes as those that are refused.
        let reserve =
            if state.segments.is_last() { options.low_water_blocks() } else { options.reserve_blocks() };
        let full = self.limit_blocks(0);
        let usual = self.limit_blocks(reserve);
        while let Some(work) = state.queue.pop_front() {
            let rest = match work {
                Work::Entries { group, mut entries, done } => {
                    if self.draft_entries(state, draft, group, &mut entries, usual) {
                        draft.dones.extend(done);
                        continue;
                    }
                    Some(Work::Entries { group, entries, done })
                }
                small => self.draft_small(draft, small, full),
            };
            if let Some(rest) = rest {
                state.queue.push_front(rest);
                break;
            }
        }
        self.draft_past_stalled(state, draft);
        let (records, bytes) = (state.queued_records, state.queued_bytes);
        let nothing_waits = records == 0 && bytes == 0;
        assert!(
            !state.queue.is_empty() || nothing_waits,
            "nothing waits, but {records} records, {bytes} bytes do"
        );
        let stuck = !state.queue.is_empty() || !self.second_copies.is_empty() || !state.votes.is_empty();
        draft.is_empty() && stuck && !self.fits_after_announcing(state) && self.roll(state)
    }

    /// Adds a record that may use the segment's reserve, or returns it if it does not fit. Of entries only the callback is left.
    pub(super) fn draft_small(&mut self, draft: &mut Draft, work: Work, limit: u32) -> Option<Work> {
        let fits = match &work {
            Work::Entries { .. } => true,
            Work::Repair { entry, .. } => {
                let blocks = draft.blocks_with(1, entry.stored_bytes());
                blocks <= limit && (draft.is_empty() || blocks <= self.shared.options.batch_limit_blocks())
            }
            // A vote in this batch may be longer than the last one.
            Work::State { .. } => {
                draft.blocks_with(1, CheckpointState::FIXED_BYTES + VOTE_LIMIT_BYTES) <= limit
            }
            Work::Truncate { .. } | Work::Purge { .. } | Work::Doubt { .. } => {
                draft.blocks_with(1, 0) <= limit
            }
        };
        if !fits {
            return Some(work);
        }
        match work {
            Work::Entries { done, .. } => draft.dones.extend(done),
            Work::Truncate { group, kept, released, dones } => {
                draft.push_truncation(group, self.kept_here(draft, group, kept));
                draft.released.push(released);
                draft.dones.extend(dones);
            }
            Work::Purge { group, upto, released, done } => {
                draft.push_point(group, Kind::Purge, upto);
                draft.released.push(released);
                draft.dones.push(done);
            }
            Work::Repair { group, entry, done } => {
                draft.push_entry(group, Kind::Repair, entry);
                draft.dones.extend(done);
            }
            Work::State { group, tail_unknown, suspects_vote, done } => {
                self.draft_state(draft, group, tail_unknown, suspects_vote);
                draft.dones.extend(done);
            }
            Work::Doubt { batches, done } => {
                draft.push_doubt(batches);
                draft.dones.extend(done);
            }
        }
        None
    }

    /// The point that a truncation keeps at this place of the log. A later truncation may have removed entries from the queue that
    /// this one was to keep. A record must not refer to an entry that was never written.
    fn kept_here(&self, draft: &Draft, group: GroupId, kept: Option<LogPoint>) -> Option<LogPoint> {
        let mut here = self.written.get(&group).cloned().unwrap_or_default();
        for (row, payload) in draft.rows.iter().zip(&draft.payloads).filter(|(row, _)| row.group == group) {
            note(&mut here, row, payload);
        }
        match (kept, here.last) {
            (Some(kept), Some(last)) if kept.index > last.index => Some(last),
            (Some(_), None) => None,
            _ => kept,
        }
    }

    /// Adds entries as long as they fit. Returns whether all of them did.
    pub(super) fn draft_entries(
        &self,
        state: &mut State,
        draft: &mut Draft,
        group: GroupId,
        entries: &mut VecDeque<QueuedEntry>,
        limit: u32,
    ) -> bool {
        let usual_batch = self.shared.options.batch_limit_blocks();
        while let Some(entry) = entries.front() {
            let bytes = entry.record.payload.len();
            let blocks = draft.blocks_with(1, entry.stored_bytes());
            // A record larger than the usual batch gets its own batch, which is then no larger than announced.
            if blocks > limit || (!draft.is_empty() && blocks > usual_batch) {
                return false;
            }
            let Some(entry) = entries.pop_front() else { break };
            state.queued_bytes -= bytes;
            state.queued_records -= 1;
            draft.push_entry(group, Kind::Entry, entry);
        }
        true
    }

    /// Adds a checkpoint of one group in the middle of a segment: its state as of this place, with new statements about losses.
    fn draft_state(&mut self, draft: &mut Draft, group: GroupId, tail_unknown: bool, suspects_vote: bool) {
        let written = self.written.entry(group).or_default();
        written.tail_unknown = tail_unknown;
        let mut state = written.clone();
        for (row, payload) in draft.rows.iter().zip(&draft.payloads).filter(|(row, _)| row.group == group) {
            note(&mut state, row, payload);
        }
        if suspects_vote && state.vote.is_none() {
            state.vote_lost = true;
            written.vote_lost = true;
        }
        draft.push_checkpoint(group, state.encode());
    }

    /// Records the places of the batch's entries in the groups' memory. Those of restored entries are recorded once the batch is
    /// durable.
    fn place_entries(&self, state: &mut State, draft: &mut Draft) {
        let start = u64::from(self.head.block) * BLOCK_BYTES as u64;
        let segment = self.head.segment;
        let mut placed = 0;
        for row in draft.rows.iter().filter(|row| matches!(row.kind, Kind::Entry | Kind::Repair)) {
            let fits = u32::try_from(start + u64::from(row.offset)).is_ok();
            assert!(fits, "entry {} lies beyond 4 GiB of segment {segment}", row.index);
            let slot = Slot::of_row(segment, self.head.block, row, self.shared.form(), Place::Disk);
            if row.kind == Kind::Repair {
                let entry = Restored { term: row.term, leader: row.leader, slot };
                draft.repairs.push(Repaired { group: row.group, index: row.index, entry });
                continue;
            }
            // The entry was purged or truncated after it was queued, so it has no slot.
            if state.groups.get_mut(&row.group).and_then(|log| log.place(row.index, slot)).is_some() {
                placed += 1;
            }
        }
        *state.segments.live.entry(segment).or_default() += placed;
    }

    /// Updates the state as of the last batch with this one, and records which points its durability will confirm.
    fn remember(&mut self, state: &mut State, draft: &Draft) {
        for (row, payload) in draft.rows.iter().zip(&draft.payloads) {
            match row.kind {
                Kind::Cut | Kind::Checkpoint => continue,
                Kind::Doubt => {
                    self.doubt = row.index;
                    continue;
                }
                Kind::Truncate => {
                    let log = state.groups.get_mut(&row.group);
                    let queued = log.and_then(|log| log.queued_truncations.pop_front());
                    assert!(queued.is_some(), "group {}: a truncation that was not queued", row.group);
                }
                _ => {}
            }
            note(self.written.entry(row.group).or_default(), row, payload);
        }
        let number = self.head.last_number + 1;
        for group in &draft.groups {
            let last: Option<LogPoint> = self.written.get(group).and_then(|written| written.last);
            if let Some(log) = state.groups.get_mut(group) {
                log.mark(number, last);
            }
        }
    }

    /// The maximum size of the next batch in blocks, if `reserve` blocks of the segment must remain.
    pub(super) fn limit_blocks(&self, reserve: u32) -> u32 {
        let room = (self.head.segment_blocks - self.head.block).saturating_sub(reserve);
        room.min(self.window_left().blocks)
    }

    /// The part of the window that is not used.
    pub(super) fn window_left(&self) -> Window {
        self.allowed.left_after(self.in_flight.iter().map(|batch| (batch.window, batch.blocks)))
    }

    /// The number of blocks that the first item in the queue needs as a separate batch.
    pub(super) fn first_queued_blocks(&self, state: &State) -> u32 {
        let vote =
            self.second_copies.first().or(state.votes.front()).map(|vote| blocks_of(1, vote.bytes.len()));
        let queued = state.queue.front().map(|work| match work {
            Work::Entries { entries, .. } => {
                entries.front().map_or(0, |entry| blocks_of(1, entry.stored_bytes()))
            }
            Work::Repair { entry, .. } => blocks_of(1, entry.stored_bytes()),
            Work::Truncate { .. } | Work::Purge { .. } | Work::State { .. } | Work::Doubt { .. } => 1,
        });
        vote.unwrap_or(0).max(queued.unwrap_or(0))
    }

    /// Whether the segment has space for the waiting record, so that only the window prevents it.
    pub(super) fn fits_after_announcing(&self, state: &State) -> bool {
        let needs_reserve = self.second_copies.is_empty() && state.votes.is_empty();
        let reserve = if needs_reserve { self.shared.options.reserve_blocks() } else { 0 };
        let room = (self.head.segment_blocks - self.head.block).saturating_sub(reserve);
        let needed = self.first_queued_blocks(state);
        needed <= room && needed > self.allowed.blocks
    }

    /// The window that the next batch states: the usual one, or a larger one if the next record needs it.
    pub(super) fn announced_window(&self, state: &State) -> Window {
        let options = &self.shared.options;
        let needed = self.first_queued_blocks(state);
        let blocks = options.window_blocks().max(needed).min(options.segment_blocks());
        Window { batches: options.in_flight_batches, blocks }
    }
}

/// Updates a group's state with one of its records.
fn note(written: &mut CheckpointState, row: &Row, payload: &Bytes) {
    match row.kind {
        Kind::Entry => {
            let follows = written.last.is_none_or(|last| last.index + 1 == row.index);
            assert!(follows, "group {}: entry {} is written after {:?}", row.group, row.index, written.last);
            written.last = Some(row.point());
        }
        Kind::Truncate => {
            let kept = (row.tag == Tag::KEEPS_POINT).then(|| row.point());
            written.last = kept.or(written.purged);
            written.truncation = Some(kept);
        }
        Kind::Purge => {
            written.purged = Some(row.point());
            if written.last.is_none_or(|last| last.index < row.index) {
                written.last = Some(row.point());
            }
        }
        Kind::Committed => written.committed = Some(row.point()),
        Kind::Vote if row.index > written.vote_sequence => {
            written.vote_sequence = row.index;
            written.vote = Some(payload.clone());
            written.vote_lost = false;
        }
        // The entry's term may have been unknown before.
        Kind::Repair if written.last.is_some_and(|last| last.index == row.index) => {
            written.last = Some(row.point());
        }
        Kind::Vote | Kind::Repair | Kind::Checkpoint | Kind::Cut | Kind::Doubt => {}
    }
}
