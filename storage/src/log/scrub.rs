//! The scrubber: reads whole sealed segments again, so that rot is found while peers can still repair it.
//!
//! It has no thread and no clock: its owner calls [`Scrubber::step`] as often as the disk permits. Every batch is checked as in
//! recovery: header, table, each payload, padding, the sequence of numbers, and the zeros at a segment's end. In an encrypted log
//! entries are also authenticated.
//!
//! | damaged | consequence |
//! |---|---|
//! | an entry that is still in memory | written again from there: nothing is lost |
//! | an entry, with an intact table | lost from now on; [`SegmentLog::on_rot`] reports it |
//! | the header or table of a batch | see below |
//! | a copy of the newest vote | the vote is written again, twice |
//! | a record that later records have replaced | reported, nothing else |
//!
//! If the header or table of a batch is damaged, its entries are written again as long as they can still be read by their places.
//! So are the earlier entries that were not known to be committed: without the table, a recovery could not tell whether they had
//! been replaced.
//!
//! Invariants: what is checked comes from the disk, not from the system's memory, which may hold a segment as it was written for
//! months; no lock is held while the disk is read, and a segment that is removed meanwhile is not reported; each damage is
//! reported once, unless it has caused further losses since; the current segment is not read.

mod damage;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::SegmentLog;
use super::finding::{Finding, RotReason, Verdict};
use super::recover::scan::{Place, PlacedBatch, Reader, TAMPERING, file_blocks};
use super::shared::Shared;
use crate::disk::{DiskError, SegmentFile};
use crate::error::LogError;
use crate::format::{BLOCK_BYTES, BatchHeader, CheckpointState, Kind, RowState, is_zero};
use crate::types::GroupId;
use damage::Harm;

/// Reads the sealed segments of a log, round by round.
pub struct Scrubber {
    shared: Arc<Shared>,
    cursor: Option<Cursor>,
    known: BTreeMap<(u32, u32), Finding>,
    /// What each group had reported as committed before the cursor.
    committed: BTreeMap<GroupId, u64>,
    rounds: u64,
}

/// The result of one step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScrubProgress {
    /// Number of bytes read.
    pub bytes: u64,
    /// The next place: segment and block; `None` = the next round begins.
    pub next: Option<(u32, u32)>,
    /// Whether the last sealed segment is finished.
    pub is_round_over: bool,
    /// Damage that was not reported before, or has caused further losses.
    pub findings: Vec<ScrubFinding>,
}

/// Damage that the scrubber has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScrubFinding {
    /// The place and the kind of damage.
    pub finding: Finding,
    /// The entries that are lost because of it: group and index.
    pub lost: Vec<(GroupId, u64)>,
    /// The entries that are being written again.
    pub rewritten: Vec<(GroupId, u64)>,
    /// The groups whose vote is being written again.
    pub votes: Vec<GroupId>,
}

/// The scrubber's position.
#[derive(Debug, Clone, Copy)]
struct Cursor {
    file: SegmentFile,
    block: u32,
    /// The end of the blocks to read: the segment's end, or the place where it was cut.
    end: u32,
    chain: Chain,
    /// Whether only zeros may follow in this segment.
    is_behind_last: bool,
}

/// What the next batch must state about the one before it; `None` = anything.
#[derive(Debug, Clone, Copy, Default)]
struct Chain {
    number: Option<u64>,
    previous_crc: Option<u32>,
}

impl SegmentLog {
    /// Makes a scrubber of this log, which starts with the oldest segment. Keep it, because it remembers what it has reported.
    pub fn scrubber(&self) -> Scrubber {
        Scrubber {
            shared: Arc::clone(&self.0.shared),
            cursor: None,
            known: BTreeMap::new(),
            committed: BTreeMap::new(),
            rounds: 0,
        }
    }
}

impl Scrubber {
    /// Reads about this many bytes, and at least one batch if there is one. Ends early at the end of a round.
    pub fn step(&mut self, budget_bytes: u64) -> Result<ScrubProgress, LogError> {
        let shared = Arc::clone(&self.shared);
        let ahead = u32::try_from(budget_bytes / BLOCK_BYTES as u64).unwrap_or(u32::MAX);
        let mut reader = Reader::with_ahead(&*shared.disk, ahead);
        let mut progress = ScrubProgress::default();
        loop {
            shared.lock().accepts()?;
            let Some(cursor) = self.place(&mut progress)? else { break };
            match self.look(&mut reader, cursor, &mut progress) {
                Ok(next) => self.cursor = Some(next),
                // The segment was removed during the read. Otherwise its file is lost.
                Err(LogError::Disk(DiskError::NoSegment { segment })) => {
                    let all = cursor.block..u32::MAX;
                    let harm =
                        Harm::region(segment, cursor.block, all, Verdict::Unreadable, "the file is gone");
                    self.report(harm, &mut progress)?;
                    self.cursor = Some(Cursor { block: cursor.end, chain: Chain::default(), ..cursor });
                }
                Err(error) => return Err(error),
            }
            if progress.bytes >= budget_bytes {
                break;
            }
        }
        progress.next = self.cursor.map(|cursor| (cursor.file.number, cursor.block));
        Ok(progress)
    }

    /// Number of complete rounds through all sealed segments.
    pub fn rounds(&self) -> u64 {
        self.rounds
    }

    /// The known damage that still exists.
    pub fn known(&self) -> impl Iterator<Item = &Finding> {
        self.known.values()
    }

    /// The place to read: where the last step ended, or the start of the next sealed segment. `None` = the round is over.
    fn place(&mut self, progress: &mut ScrubProgress) -> Result<Option<Cursor>, LogError> {
        let (next, chain) = {
            let state = self.shared.lock();
            let live = &state.segments.live;
            let present = live.last_key_value().map_or(0, |(segment, _)| *segment);
            let (from, chain) = match self.cursor {
                Some(cursor) if live.contains_key(&cursor.file.number) => {
                    if cursor.block < cursor.end {
                        return Ok(Some(cursor));
                    }
                    (cursor.file.number + 1, cursor.chain)
                }
                Some(cursor) => (cursor.file.number, Chain::default()),
                None => (0, Chain::default()),
            };
            let next = live.range(from..present).next().map(|(segment, _)| *segment);
            let next = next.map(|segment| (segment, state.segments.void.get(&segment).copied()));
            // After a missing segment, nothing is known about the previous batch.
            (next, if next.is_some_and(|(segment, _)| segment == from) { chain } else { Chain::default() })
        };
        let Some((number, void)) = next else {
            self.end_round(progress);
            return Ok(None);
        };
        self.shared.disk.drop_cached(number)?;
        let file = self.shared.disk.segments()?.into_iter().find(|file| file.number == number);
        let file = file.unwrap_or(SegmentFile { number, bytes: 0 });
        let end = file_blocks(&file).max(1).min(void.unwrap_or(u32::MAX));
        let cursor = Cursor { file, block: 0, end, chain, is_behind_last: false };
        self.cursor = Some(cursor);
        // A segment that is void from its start has nothing to read.
        if end == 0 { self.place(progress) } else { Ok(Some(cursor)) }
    }

    fn end_round(&mut self, progress: &mut ScrubProgress) {
        progress.is_round_over = true;
        self.rounds += 1;
        self.cursor = None;
        self.committed.clear();
        let state = self.shared.lock();
        self.known.retain(|(segment, _), _| state.segments.live.contains_key(segment));
    }

    /// Reads one batch, or a run of the zeros after the last one.
    fn look(
        &mut self,
        reader: &mut Reader<'_>,
        mut cursor: Cursor,
        progress: &mut ScrubProgress,
    ) -> Result<Cursor, LogError> {
        if cursor.is_behind_last {
            return self.look_at_zeros(reader, cursor, progress);
        }
        let place = reader.examine(&cursor.file, cursor.block, self.shared.store)?;
        let Place::Batch(mut batch) = place else {
            progress.bytes += BLOCK_BYTES as u64;
            if matches!(place, Place::Zero) && self.is_behind_last(reader, &cursor)? {
                cursor.is_behind_last = true;
                return Ok(cursor);
            }
            let (verdict, detail) = match place {
                Place::Misplaced(_) | Place::Foreign(_) => {
                    (Verdict::Misdirected, "a batch that belongs elsewhere")
                }
                Place::Unreadable => (Verdict::Unreadable, "the blocks cannot be read"),
                _ => (Verdict::ConfirmedRot(RotReason::SealedSegment), "no header where one was"),
            };
            return self.pass_over(reader, cursor, verdict, detail, progress);
        };
        let tampered =
            self.shared.cipher.as_ref().map(|cipher| batch.authenticate(cipher)).unwrap_or_default();
        let header = &batch.header;
        progress.bytes += u64::from(header.blocks) * BLOCK_BYTES as u64;
        let is_next = cursor.chain.number.is_none_or(|number| number == header.number)
            && cursor.chain.previous_crc.is_none_or(|crc| crc == header.previous_crc);
        if !is_next {
            if cursor.chain.number.is_none_or(|number| header.number <= number) {
                let detail = "a batch that belongs elsewhere";
                return self.pass_over(reader, cursor, Verdict::Misdirected, detail, progress);
            }
            let verdict = Verdict::ConfirmedRot(RotReason::NumberGap);
            let nothing = cursor.block..cursor.block;
            let mut harm =
                Harm::region(cursor.file.number, cursor.block, nothing, verdict, "batches are missing");
            harm.finding.batch = cursor.chain.number.unwrap_or(0);
            harm.finding.lost_batches = header.number - harm.finding.batch;
            self.report(harm, progress)?;
        }
        if !batch.body.is_intact() || batch.has_bad_blocks {
            let mut harm = Harm::batch(&batch);
            if !tampered.is_empty() {
                TAMPERING.clone_into(&mut harm.finding.detail);
            }
            self.report(harm, progress)?;
        }
        self.note_committed(&batch);
        cursor.chain = after(&batch);
        // If the file is shorter than declared, the missing blocks are found as unreadable.
        cursor.end = match self.shared.lock().segments.void.get(&cursor.file.number) {
            Some(void) => (*void).min(header.segment_blocks),
            None => header.segment_blocks,
        };
        cursor.block += header.blocks;
        Ok(cursor)
    }

    /// Updates what the groups have committed.
    fn note_committed(&mut self, batch: &PlacedBatch) {
        for (row, state) in batch.body.rows.iter().flatten() {
            let point = match row.kind {
                Kind::Committed => Some(row.point()),
                Kind::Checkpoint if *state == RowState::Intact => {
                    let payload = batch.bytes.get(row.offset as usize..(row.offset + row.length) as usize);
                    payload.and_then(CheckpointState::decode).and_then(|state| state.committed)
                }
                _ => None,
            };
            if let Some(point) = point {
                self.committed.insert(row.group, point.index);
            }
        }
    }

    /// Whether the zeros at the cursor are a segment's unused end: the next segment continues right after them.
    fn is_behind_last(&self, reader: &mut Reader<'_>, cursor: &Cursor) -> Result<bool, LogError> {
        let Some(next) = cursor.file.number.checked_add(1) else { return Ok(true) };
        let file = SegmentFile { number: next, bytes: BLOCK_BYTES as u64 };
        Ok(match reader.header(&file, 0, self.shared.store) {
            Ok(Ok(header)) => cursor.chain.number.is_none_or(|number| number == header.number),
            // The next segment is damaged itself, or has not begun, so this cannot be determined.
            Ok(Err(_)) | Err(LogError::Disk(DiskError::NoSegment { .. })) => true,
            Err(error) => return Err(error),
        })
    }

    fn look_at_zeros(
        &mut self,
        reader: &mut Reader<'_>,
        mut cursor: Cursor,
        progress: &mut ScrubProgress,
    ) -> Result<Cursor, LogError> {
        const RUN_BLOCKS: u32 = 64;
        let count = (cursor.end - cursor.block).min(RUN_BLOCKS);
        let found = reader.blocks(&cursor.file, cursor.block, count)?;
        progress.bytes += u64::from(count) * BLOCK_BYTES as u64;
        let first = (0..count).zip(found.bad).zip(found.bytes.chunks(BLOCK_BYTES));
        let first = first.clone().find(|((_, bad), bytes)| **bad || !is_zero(bytes));
        if let Some(((offset, bad), _)) = first {
            let verdict =
                if *bad { Verdict::Unreadable } else { Verdict::ConfirmedRot(RotReason::SealedSegment) };
            let block = cursor.block + offset;
            let harm =
                Harm::region(cursor.file.number, block, block..block, verdict, "zeros that are not zero");
            self.report(harm, progress)?;
        }
        cursor.block += count;
        Ok(cursor)
    }

    /// Skips a loss at the cursor. Continues at the next batch that is at its stated place, or in the next segment.
    fn pass_over(
        &mut self,
        reader: &mut Reader<'_>,
        mut cursor: Cursor,
        verdict: Verdict,
        detail: &str,
        progress: &mut ScrubProgress,
    ) -> Result<Cursor, LogError> {
        let from = cursor.block;
        let least = cursor.chain.number.unwrap_or(0);
        let mut next: Option<BatchHeader> = None;
        for block in from + 1..cursor.end.min(file_blocks(&cursor.file)) {
            progress.bytes += BLOCK_BYTES as u64;
            match reader.header(&cursor.file, block, self.shared.store)? {
                Ok(header) if header.number >= least => {
                    next = Some(header);
                    break;
                }
                _ => {}
            }
        }
        let mut harm = Harm::region(cursor.file.number, from, from..u32::MAX, verdict, detail);
        harm.finding.batch = least;
        harm.finding.lost_batches = 1;
        cursor.block = cursor.end;
        let expected = cursor.chain.number;
        cursor.chain = Chain::default();
        if let Some(header) = next {
            harm.blocks.end = header.block;
            harm.finding.lost_batches = expected.map_or(1, |number| (header.number - number).max(1));
            cursor.block = header.block;
            cursor.chain.number = Some(header.number);
        }
        self.report(harm, progress)?;
        Ok(cursor)
    }
}

/// What the batch after this one must state.
fn after(batch: &PlacedBatch) -> Chain {
    Chain { number: batch.header.number.checked_add(1), previous_crc: Some(batch.crc()) }
}
