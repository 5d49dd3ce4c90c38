//! Walks through the log, from batch to batch.
//!
//! [`table`] judges what is at the place of the next batch. This module collects the facts for it, and acts on the verdict. If the
//! next batch is not simply there, what follows that place is surveyed: this shows what a later batch knows (durable mark, numbers),
//! and how far the damage reaches.
//!
//! Invariant: each batch is applied exactly once, in the order of numbers; skipped batches are counted as lost.

mod finish;

use std::cmp::Ordering;

use super::Observer;
use super::outcome::Walked;
use super::replay::Replay;
use super::scan::{Place, PlacedBatch, Reader, Survey, TAMPERING, file_blocks};
use super::table::{self, Facts, Here};
use crate::disk::{Disk, SegmentFile};
use crate::error::LogError;
use crate::format::{BatchHeader, CutRecord, Encrypt as _, Kind, RowState, is_zero};
use crate::log::finding::{Finding, NamedRecord, RotReason, Verdict};
use crate::log::options::LogOptions;
use crate::log::payloads::PayloadCipher;
use crate::types::StoreId;

/// The next step after a verdict.
pub(super) enum Step {
    /// Continue at this file of the list and this block.
    Go(usize, u32),
    /// The log ends here, and everything after it is zero.
    End,
    /// The log ends here, and everything after it is void.
    Cut,
}

pub(super) struct Walk<'a> {
    reader: Reader<'a>,
    pub(super) files: &'a [SegmentFile],
    store: StoreId,
    pub(super) segment_blocks: u32,
    cipher: Option<&'a PayloadCipher>,
    observe: Observer<'a>,
    pub(super) replay: Replay,
    pub(super) survey: Option<Survey>,
    pub(super) cuts: Vec<CutRecord>,
    pub(super) cuts_repeated_in: Option<u32>,
    pub(super) findings: Vec<Finding>,
    pub(super) lost_batches: u64,
    /// The last batch that was accepted, or skipped as lost.
    pub(super) last: Option<BatchHeader>,
    /// The next batch number; `None` = the first batch found determines it.
    pub(super) expected: Option<u64>,
    pub(super) last_crc: Option<u32>,
    pub(super) durable_mark: u64,
    pub(super) last_segment: Option<u32>,
    pub(super) batches: u64,
    pub(super) records: u64,
    pub(super) is_encrypted: bool,
    pub(super) has_key: bool,
}

/// The store of the first valid header in the files. The segments' first blocks come first, because no payload of a client, which may
/// look like a header, lies there.
pub(super) fn first_store(disk: &dyn Disk, files: &[SegmentFile]) -> Result<Option<StoreId>, LogError> {
    let mut reader = Reader::new(disk);
    let firsts = files.iter().map(|file| (file, 0));
    let others = files.iter().flat_map(|file| (1..file_blocks(file)).map(move |block| (file, block)));
    for (file, block) in firsts.chain(others) {
        match reader.header(file, block, StoreId([0; 16]))? {
            Ok(header) => return Ok(Some(header.store)),
            Err(Place::Foreign(header) | Place::Misplaced(header)) => return Ok(Some(header.store)),
            Err(_) => {}
        }
    }
    Ok(None)
}

/// Whether the files belong to a store that has only its first segment.
pub(super) fn is_unbegun(disk: &dyn Disk, files: &[SegmentFile]) -> Result<bool, LogError> {
    let [file] = files else { return Ok(false) };
    let mut reader = Reader::new(disk);
    for block in 0..file_blocks(file) {
        let found = reader.blocks(file, block, 1)?;
        if found.bad[0] || !is_zero(found.bytes) {
            return Ok(false);
        }
    }
    Ok(file.number == 1 && LogOptions::is_segment_length(file.bytes))
}

impl<'a> Walk<'a> {
    pub(super) fn new(
        disk: &'a dyn Disk,
        files: &'a [SegmentFile],
        store: StoreId,
        options: &LogOptions,
        cipher: Option<&'a PayloadCipher>,
        observe: Observer<'a>,
    ) -> Result<Walk<'a>, LogError> {
        let is_beginning = files.first().is_none_or(|file| file.number == 1);
        let mut walk = Walk {
            reader: Reader::new(disk),
            files,
            store,
            segment_blocks: options.segment_blocks(),
            cipher,
            observe,
            replay: Replay::default(),
            survey: None,
            cuts: Vec::new(),
            cuts_repeated_in: None,
            findings: Vec::new(),
            lost_batches: 0,
            last: None,
            expected: is_beginning.then_some(1),
            last_crc: is_beginning.then_some(0),
            durable_mark: 0,
            last_segment: None,
            batches: 0,
            records: 0,
            is_encrypted: false,
            has_key: false,
        };
        walk.collect_cuts()?;
        Ok(walk)
    }

    /// Collects the cuts that are named in the first batches of the segments, or, if the first one is damaged, in the following
    /// ones. Refuses the segments of another store.
    fn collect_cuts(&mut self) -> Result<(), LogError> {
        let (mut ours, mut foreign) = (false, None);
        for file in self.files {
            let mut block = 0;
            while block < file_blocks(file) {
                match self.reader.examine(file, block, self.store)? {
                    Place::Batch(batch) => {
                        ours = true;
                        if self.add_cuts(&batch) {
                            break;
                        }
                        block += batch.header.blocks;
                        continue;
                    }
                    Place::Foreign(header) if block == 0 => foreign = foreign.or(Some(header.store)),
                    // A cut is valid even if the batch that names it is at a wrong place.
                    Place::Misplaced(header) => {
                        ours = true;
                        let batch = self.reader.whole(file, block, *header)?;
                        self.add_cuts(&batch);
                    }
                    _ => {}
                }
                block += 1;
            }
        }
        match foreign {
            Some(found) if !ours => Err(LogError::ForeignStore { expected: self.store, found }),
            _ => Ok(()),
        }
    }

    /// Records the cuts that a batch names. Returns whether the batch is intact.
    fn add_cuts(&mut self, batch: &PlacedBatch) -> bool {
        for (row, state) in batch.body.rows.iter().flatten() {
            let from = row.offset as usize;
            let payload = batch.bytes.get(from..from + row.length as usize);
            if row.kind == Kind::Cut
                && *state == RowState::Intact
                && let Some(cut) = payload.and_then(CutRecord::decode)
                && !self.cuts.contains(&cut)
            {
                self.cuts.push(cut);
            }
        }
        batch.body.rows.as_ref().is_some_and(|rows| rows.iter().all(|(_, state)| *state == RowState::Intact))
    }

    fn void_from(&self, segment: u32) -> Option<u32> {
        self.cuts.iter().filter(|cut| cut.segment == segment).map(|cut| cut.block).min()
    }

    pub(super) fn run(mut self) -> Result<Walked, LogError> {
        let (mut position, mut block) = (0, 0);
        if self.files.is_empty() {
            // A store gets its first segment before its note.
            let rot = Verdict::ConfirmedRot(RotReason::SealedSegment);
            self.find((0, 0), rot, Vec::new(), 2, "all segments are missing");
        }
        loop {
            let Some(file) = self.files.get(position).copied() else {
                return self.finish(position, 0, false);
            };
            if self.void_from(file.number).is_some_and(|void| block >= void)
                && position + 1 < self.files.len()
            {
                (position, block) = (position + 1, 0);
                continue;
            }
            if block > 0 && block >= self.declared_blocks(&file) {
                (position, block) = (position + 1, 0);
                continue;
            }
            let step = match self.place(&file, block)? {
                Place::Zero if self.is_sealed_here(position, block)? => Step::Go(position + 1, 0),
                place => self.step((position, block), place)?,
            };
            match step {
                Step::Go(next, at) => (position, block) = (next, at),
                Step::End => return self.finish(position, block, false),
                Step::Cut => {
                    self.save_votes()?;
                    return self.finish(position, block, true);
                }
            }
        }
    }

    /// The content of a block. After the end of a file that is too short, it counts as unreadable.
    fn place(&mut self, file: &SegmentFile, block: u32) -> Result<Place, LogError> {
        if block >= file_blocks(file) {
            return Ok(Place::Unreadable);
        }
        self.reader.examine(file, block, self.store)
    }

    /// The expected length of a segment: as its batches state, otherwise that of the file.
    pub(super) fn declared_blocks(&self, file: &SegmentFile) -> u32 {
        match &self.last {
            Some(last) if last.segment == file.number => last.segment_blocks,
            _ => file_blocks(file),
        }
    }

    /// Whether the zeros here are the unused end of a segment, after which the log continued in the next one.
    fn is_sealed_here(&mut self, position: usize, block: u32) -> Result<bool, LogError> {
        let (Some(file), Some(next)) = (self.files.get(position), self.files.get(position + 1)) else {
            return Ok(false);
        };
        let goes_on = match self.reader.header(next, 0, self.store)? {
            Ok(header) => Some(header.number) == self.expected && Some(header.previous_crc) == self.last_crc,
            Err(_) => false,
        };
        if !goes_on || file_blocks(file) != self.declared_blocks(file) {
            return Ok(false);
        }
        for rest in block..file_blocks(file) {
            let blocks = self.reader.blocks(file, rest, 1)?;
            if blocks.bad[0] || !is_zero(blocks.bytes) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Notes a batch's key. If it is ours, returns the offsets of the entries that have been tampered with, in order. They are lost,
    /// but say nothing about where the log ends.
    fn authenticate(&mut self, batch: &mut PlacedBatch) -> Vec<u32> {
        self.is_encrypted |= batch.key_check().is_some();
        let Some(cipher) = self.cipher.filter(|cipher| batch.key_check() == Some(cipher.check())) else {
            return Vec::new();
        };
        self.has_key = true;
        let tampered = batch.authenticate(cipher);
        if !tampered.is_empty() {
            self.findings.push(Finding {
                segment: batch.header.segment,
                block: batch.header.block,
                batch: batch.header.number,
                verdict: Verdict::RotInWindow,
                records: named(batch),
                lost_batches: 0,
                detail: TAMPERING.to_owned(),
            });
        }
        tampered
    }

    /// Applies a batch. If it is damaged, applies what its table shows.
    fn accept(&mut self, mut batch: PlacedBatch, verdict: Verdict) {
        let (number, expected) = (batch.header.number, self.expected);
        assert!(
            expected.is_none_or(|expected| expected == number),
            "batch {number} in place of {expected:?}"
        );
        let tampered = self.authenticate(&mut batch);
        (self.observe)(&batch.header, &batch.body, verdict);
        match &batch.body.rows {
            Some(rows) => {
                let intact = |kind, state| kind == Kind::Cut && state == RowState::Intact;
                if batch.header.block > 0 && rows.iter().any(|(row, state)| intact(row.kind, *state)) {
                    self.cuts_repeated_in = Some(batch.header.segment);
                }
                self.replay.apply(&batch.header, rows, &batch.bytes, &tampered);
                self.records += rows.len() as u64;
            }
            None => self.lose(1),
        }
        self.batches += 1;
        self.durable_mark = self.durable_mark.max(batch.header.durable_mark);
        self.expected = Some(batch.header.number.saturating_add(1));
        self.last_crc = Some(batch.crc());
        self.last_segment = Some(batch.header.segment);
        self.last = Some(batch.header);
    }

    fn lose(&mut self, batches: u64) {
        self.lost_batches += batches;
        self.replay.lost_batches(batches);
    }

    /// Classifies the content of a place, compared with the batch that should be there.
    fn here(&self, place: &Place) -> Here {
        let batch = match place {
            Place::Batch(batch) => batch,
            Place::Misplaced(_) => return Here::Astray,
            Place::Foreign(_) => return Here::Foreign,
            Place::Unreadable => return Here::Unreadable,
            Place::Zero => return Here::NoHeader { is_unwritten: true },
            Place::Garbage { header_sector_is_zero } => {
                return Here::NoHeader { is_unwritten: *header_sector_is_zero };
            }
        };
        let header = &batch.header;
        match header.number.cmp(&self.expected.unwrap_or(header.number)) {
            Ordering::Greater => Here::Later,
            Ordering::Less => Here::Astray,
            Ordering::Equal if self.last_crc.is_some_and(|crc| crc != header.previous_crc) => Here::Astray,
            Ordering::Equal if batch.body.is_intact() && !batch.has_bad_blocks => Here::Next,
            Ordering::Equal => Here::Damaged {
                has_bad_blocks: batch.has_bad_blocks,
                has_unwritten_sectors: batch.body.has_unwritten_sectors,
                has_table: batch.body.rows.is_some(),
            },
        }
    }

    /// Judges the content of a place by the table, and acts on the verdict.
    fn step(&mut self, here: (usize, u32), place: Place) -> Result<Step, LogError> {
        let mut facts = Facts { here: self.here(&place), ..Facts::default() };
        if facts.here != Here::Next {
            self.survey_from(here)?;
            facts.confirmed = self.confirmed(here);
            if matches!(facts.here, Here::NoHeader { .. }) && facts.confirmed.is_none() {
                facts.behind = self.behind(here);
            }
        }
        let verdict = table::judge(&facts);
        Ok(match place {
            Place::Batch(batch) if verdict == Verdict::Accepted => {
                let after = here.1 + batch.header.blocks;
                self.accept(*batch, verdict);
                Step::Go(here.0, after)
            }
            Place::Batch(batch) if matches!(facts.here, Here::Damaged { .. }) => {
                self.damaged_batch(here, *batch, verdict)
            }
            Place::Batch(batch) if facts.here == Here::Later => {
                let lost = batch.header.number - self.expected.unwrap_or(1);
                self.find(here, verdict, Vec::new(), lost, "batches are missing");
                self.skip_to(&batch.header);
                Step::Go(here.0, here.1)
            }
            _ if verdict.is_rot() => self.lost_here(here, verdict, &place, &facts),
            _ if verdict == Verdict::EndOfLog => {
                if self.batches > 0 || here != (0, 0) {
                    self.find(here, verdict, Vec::new(), 0, "zeros from here on");
                }
                Step::End
            }
            _ => {
                let detail = match verdict {
                    Verdict::NotOurs => "a batch of another store",
                    _ => "the last write was interrupted",
                };
                self.find(here, verdict, Vec::new(), 0, detail);
                Step::Cut
            }
        })
    }

    /// Surveys what follows a place, unless an earlier survey shows it.
    fn survey_from(&mut self, here: (usize, u32)) -> Result<(), LogError> {
        let expected = self.expected.unwrap_or(1);
        if self.survey.as_ref().is_none_or(|survey| !survey.suffices(here, expected)) {
            let cuts = self.cuts.clone();
            let void = move |segment: u32| {
                cuts.iter().filter(|cut| cut.segment == segment).map(|cut| cut.block).min()
            };
            let survey = Survey::take(&mut self.reader, self.files, here, self.store, &void, expected)?;
            self.durable_mark = self.durable_mark.max(survey.durable_mark);
            self.survey = Some(survey);
        }
        if let Some(survey) = &mut self.survey {
            survey.advance(here);
        }
        Ok(())
    }

    /// Saves the votes in the part that is about to be cut off, because they may have been answered. Damage to one unconfirmed
    /// batch would otherwise remove both copies, as the second one is in a good batch after it. Remembering a vote that was never
    /// answered does no harm.
    fn save_votes(&mut self) -> Result<(), LogError> {
        let (Some(survey), Some(last)) = (&self.survey, &self.last) else { return Ok(()) };
        let in_flight = last.number + 1..=last.number.saturating_add(u64::from(last.window_batches));
        let found: Vec<(usize, u32)> = survey
            .headers
            .iter()
            .filter(|(_, _, header)| in_flight.contains(&header.number))
            .map(|(position, block, _)| (*position, *block))
            .collect();
        for (position, block) in found {
            let Some(file) = self.files.get(position) else { continue };
            if let Place::Batch(batch) = self.reader.examine(file, block, self.store)? {
                self.replay.save_votes(batch.body.rows.iter().flatten(), &batch.bytes);
            }
        }
        Ok(())
    }

    fn next_valid(&self, here: (usize, u32), number: u64) -> Option<(usize, u32, BatchHeader)> {
        let survey = self.survey.as_ref()?;
        survey.next_from(here, number).filter(|(position, block, _)| (*position, *block) != here).cloned()
    }

    /// Why the batch that should be here is known to have been durable. None: it is not known.
    fn confirmed(&self, here: (usize, u32)) -> Option<RotReason> {
        let (survey, expected) = (self.survey.as_ref()?, self.expected.unwrap_or(1));
        if expected <= self.durable_mark {
            return Some(RotReason::DurableMark);
        }
        // A segment begins only when everything before it is durable. A batch at block b of a later segment has at most b batches
        // before it in that segment, so the segment begins with this number or a later one.
        let sealed = survey.headers.iter().any(|(position, block, header)| {
            *position > here.0 && header.number.saturating_sub(u64::from(*block)) > expected
        });
        sealed.then_some(RotReason::SealedSegment)
    }

    /// Handles a damaged batch whose header belongs there and has the next number.
    fn damaged_batch(&mut self, here: (usize, u32), batch: PlacedBatch, verdict: Verdict) -> Step {
        let named = named(&batch);
        if !verdict.is_rot() {
            self.find(here, verdict, named, 0, "the last write was interrupted");
            (self.observe)(&batch.header, &batch.body, verdict);
            return Step::Cut;
        }
        let lost = u64::from(batch.body.rows.is_none());
        let detail = match (lost, named.is_empty()) {
            (0, true) => "padding that is not zero",
            (0, false) => "records are damaged",
            _ => "the record table is damaged",
        };
        let after = here.1 + batch.header.blocks;
        self.find(here, verdict, named, 0, detail);
        if let Some(finding) = self.findings.last_mut() {
            finding.lost_batches = lost;
        }
        self.accept(batch, verdict);
        Step::Go(here.0, after)
    }

    /// The batch that should be here is lost. Continues at the next valid batch, or ends the log with an unknown end.
    fn lost_here(&mut self, here: (usize, u32), verdict: Verdict, place: &Place, facts: &Facts) -> Step {
        let expected = self.expected.unwrap_or(1);
        // The batch here has the expected number, but another predecessor.
        let is_double = matches!(place, Place::Batch(batch) if self.expected.is_none_or(|next| next == batch.header.number));
        let stranger = |header: &BatchHeader| {
            format!("batch {} of segment {}, block {}", header.number, header.segment, header.block)
        };
        let detail = match place {
            Place::Batch(batch) => stranger(&batch.header),
            Place::Misplaced(header) | Place::Foreign(header) => stranger(header),
            Place::Unreadable => "the blocks cannot be read".into(),
            Place::Zero | Place::Garbage { .. } if facts.confirmed.is_some() => {
                "no header where one was".into()
            }
            Place::Zero | Place::Garbage { .. } => facts.behind.detail(),
        };
        match self.next_valid(here, expected.saturating_add(u64::from(is_double))) {
            Some((position, block, header)) => {
                // If a batch names another predecessor, the batch that was accepted before does not belong to this history.
                let stranger = self.last_crc.is_some_and(|crc| crc != header.previous_crc);
                let lost = match self.expected.map(|expected| header.number - expected) {
                    Some(0) if stranger => 1,
                    Some(lost) => lost,
                    // Nothing is known about the time before the first batch. At most one batch per block is lost.
                    None if position == here.0 => u64::from(block - here.1).max(1),
                    None => 2,
                };
                self.find(here, verdict, Vec::new(), lost, &detail);
                self.skip_to(&header);
                Step::Go(position, block)
            }
            None => {
                // Everything after this is lost, and may have contained both copies of a vote.
                let lost = self.durable_mark.saturating_sub(expected).saturating_add(1).max(2);
                self.find(here, verdict, Vec::new(), lost, &detail);
                Step::Cut
            }
        }
    }

    /// Counts the batches before one that was found as lost. That one is the next.
    fn skip_to(&mut self, header: &BatchHeader) {
        self.expected = Some(header.number);
        self.last_crc = Some(header.previous_crc);
    }

    pub(super) fn find(
        &mut self,
        here: (usize, u32),
        verdict: Verdict,
        records: Vec<NamedRecord>,
        lost: u64,
        detail: &str,
    ) {
        let segment = self.files.get(here.0).map_or(0, |file| file.number);
        if lost > 0 {
            self.lose(lost);
        }
        self.findings.push(Finding {
            segment,
            block: here.1,
            batch: self.expected.unwrap_or(0),
            verdict,
            records,
            lost_batches: lost,
            detail: detail.to_owned(),
        });
    }
}

fn named(batch: &PlacedBatch) -> Vec<NamedRecord> {
    let rows = batch.body.rows.iter().flatten();
    rows.filter(|(_, state)| *state != RowState::Intact)
        .map(|(row, _)| NamedRecord { group: row.group, kind: row.kind, index: row.index, term: row.term })
        .collect()
}
