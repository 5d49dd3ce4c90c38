//! Decides what may still be written when the disk fills up.
//!
//! ```text
//!  present segment  |######## written ########|   entries   | low water: votes, truncations, repairs | purges |
//! ```
//!
//! The next segment is created while the current one is nearly empty, so a full disk is noticed long before it matters. From then
//! on only the current segment is left. Entries are refused below the low-water mark, and small records continue in the rest. The
//! very last blocks are reserved for purges, which free space.
//!
//! Invariants: a refusal comes before anything is queued; accepted records are never refused later, but may have to wait (there is
//! also a way to hand in entries that may wait from the start); waiting entries delay neither votes nor truncations, nor records of
//! other groups ([`Committer::draft_past_stalled`]); everything continues as soon as the next segment exists.

use std::collections::{BTreeMap, VecDeque};

use super::Done;
use super::committer::Committer;
use super::draft::Draft;
use super::options::{LogOptions, blocks_of};
use super::shared::{Segments, Shared, State, Work};
use crate::error::LogError;
use crate::format::{BLOCK_BYTES, ROW_BYTES};
use crate::types::GroupId;

/// Blocks that are reserved for purges, and for the idle batches that state which segments may be removed.
const PURGE_BLOCKS: u32 = 3;

impl Segments {
    /// Whether no segment can follow the current one.
    pub(super) fn is_last(&self) -> bool {
        self.full && self.spare.is_none()
    }

    /// Whether so little of it is left that committed points get no batches of their own.
    pub(super) fn is_scarce(&self, options: &LogOptions) -> bool {
        self.is_last() && self.room_blocks <= options.reserve_blocks()
    }
}

impl Shared {
    /// Whether there is space for entries of this size. Only a full disk refuses them.
    pub(super) fn admits(&self, state: &State, records: usize, bytes: usize) -> Result<(), LogError> {
        let rows = (state.queued_records + records) * (ROW_BYTES + self.form().extra_bytes());
        // Each item in the queue may end in a separate batch.
        let wanted = (state.queued_bytes + bytes + rows).div_ceil(BLOCK_BYTES) + state.queue.len() + 1;
        // A batch that does not fit at the end of a segment leaves a gap there.
        let gap = self
            .options
            .batch_limit_blocks()
            .max(blocks_of(records, bytes))
            .min(self.options.segment_blocks() / 2);
        let room = state.entry_room_blocks(&self.options, gap) as usize;
        if wanted <= room {
            return Ok(());
        }
        if state.segments.is_last() {
            return Err(LogError::DiskFull);
        }
        let Some(segments) = self.segments_to_come() else { return Ok(()) };
        let each = self.options.segment_blocks().saturating_sub(self.options.low_water_blocks() + gap);
        if (wanted - room) as u64 <= segments.saturating_mul(u64::from(each)) {
            Ok(())
        } else {
            Err(LogError::DiskFull)
        }
    }

    /// How many more segments the disk can hold; `None` = unknown.
    fn segments_to_come(&self) -> Option<u64> {
        let free = self.disk.free_bytes()?.saturating_sub(self.options.keep_free_bytes);
        let free = free / self.options.segment_bytes;
        let jobs = self.lock_jobs();
        // A segment that is being created already uses its space, and old ones that are about to be removed will free some.
        Some(free + u64::from(jobs.is_busy) + jobs.remove.len() as u64)
    }
}

impl State {
    /// The space for entries in the existing segments, in blocks, with a gap at the end of one.
    pub(super) fn entry_room_blocks(&self, options: &LogOptions, gap: u32) -> u32 {
        let here = self.segments.room_blocks.saturating_sub(options.low_water_blocks());
        if self.segments.spare.is_none() {
            return here;
        }
        here.saturating_sub(gap) + options.segment_blocks().saturating_sub(options.low_water_blocks())
    }

    /// Whether there is space for a repair of this size. It may use the space of votes, except the last part.
    pub(super) fn admits_repair(&self, bytes: usize, options: &LogOptions) -> Result<(), LogError> {
        let blocks = blocks_of(1, bytes);
        self.admits_small(blocks, options.reserve_blocks() / 2)
    }

    /// Whether there is space for both copies of a vote.
    pub(super) fn admits_vote(&self) -> Result<(), LogError> {
        self.admits_small(2, PURGE_BLOCKS)
    }

    /// Whether there is space for a truncation, or another record that fits into one block.
    pub(super) fn admits_truncation(&self) -> Result<(), LogError> {
        self.admits_small(1, PURGE_BLOCKS)
    }

    /// Whether there is space for a purge.
    pub(super) fn admits_purge(&self) -> Result<(), LogError> {
        self.admits_small(1, 0)
    }

    /// Whether the last segment has space for this many blocks, with some left.
    fn admits_small(&self, blocks: u32, left: u32) -> Result<(), LogError> {
        if !self.segments.is_last() {
            return Ok(());
        }
        let waiting: u32 = self.queue.iter().map(Work::small_blocks).sum();
        let votes = u32::try_from(self.votes.len() * 2).unwrap_or(u32::MAX);
        let wanted = waiting.saturating_add(votes).saturating_add(blocks).saturating_add(left);
        if wanted > self.segments.room_blocks { Err(LogError::DiskFull) } else { Ok(()) }
    }
}

impl Work {
    /// The blocks that it needs below the low-water mark.
    fn small_blocks(&self) -> u32 {
        match self {
            Work::Entries { .. } => 0,
            Work::Repair { entry, .. } => blocks_of(1, entry.stored_bytes()),
            Work::Truncate { .. } | Work::Purge { .. } | Work::State { .. } | Work::Doubt { .. } => 1,
        }
    }
}

impl Committer {
    /// If no segment has space for the entries at the head of the queue, takes later records that need only the reserve and need
    /// not keep their order.
    pub(super) fn draft_past_stalled(&mut self, state: &mut State, draft: &mut Draft) {
        if !state.segments.is_last() || state.queue.is_empty() {
            return;
        }
        let limit = self.limit_blocks(0);
        // The groups with waiting records, and the first waiting entry of each.
        let mut blocked: BTreeMap<GroupId, u64> = BTreeMap::new();
        let mut waiting: VecDeque<Work> = VecDeque::new();
        for work in std::mem::take(&mut state.queue) {
            let first_waiting = work.group().and_then(|group| blocked.get(&group).copied());
            let Some(work) = settle_truncation(state, draft, work, &mut waiting) else { continue };
            let may_pass = match (&work, first_waiting) {
                (Work::Entries { entries, .. }, None) => entries.is_empty(),
                (Work::Entries { .. }, Some(_)) => false,
                (Work::Purge { upto, .. }, Some(first)) => upto.index < first,
                (Work::Doubt { .. }, _) => !waiting.iter().any(|work| matches!(work, Work::State { .. })),
                (_, first) => first.is_none(),
            };
            let rest = if may_pass { self.draft_small(draft, work, limit) } else { Some(work) };
            let Some(rest) = rest else { continue };
            if let Some(group) = rest.group() {
                let first = match &rest {
                    Work::Entries { entries, .. } => entries.front().map_or(0, |entry| entry.record.index),
                    _ => 0,
                };
                blocked.entry(group).or_insert(first);
            }
            waiting.push_back(rest);
        }
        state.queue = waiting;
    }
}

/// Completes a truncation that keeps some of the waiting entries without a record: the dropped entries were never written, so they
/// cannot come back. The truncation is answered now. The callbacks of the shortened appends run with the last entries that they
/// have left.
fn settle_truncation(
    state: &mut State,
    draft: &mut Draft,
    work: Work,
    waiting: &mut VecDeque<Work>,
) -> Option<Work> {
    let Work::Truncate { group: of, .. } = &work else { return Some(work) };
    let of = *of;
    // The truncation must not overtake other waiting records of the group.
    if waiting.iter().any(|work| work.group() == Some(of) && !matches!(work, Work::Entries { .. })) {
        return Some(work);
    }
    let last = waiting.iter_mut().rev().find_map(|work| match work {
        Work::Entries { group, done, .. } if *group == of => Some(done),
        _ => None,
    });
    let Some(last) = last else { return Some(work) };
    let Work::Truncate { released, mut dones, .. } = work else { return Some(work) };
    draft.released.push(released);
    draft.dones.extend(dones.pop());
    let dones: Vec<Done> = last.take().into_iter().chain(dones).collect();
    *last = Some(Box::new(move |result| dones.into_iter().for_each(|done| done(result.clone()))));
    let queued = state.groups.get_mut(&of).and_then(|log| log.queued_truncations.pop_front());
    assert!(queued.is_some(), "group {of}: a truncation that was not queued");
    None
}
