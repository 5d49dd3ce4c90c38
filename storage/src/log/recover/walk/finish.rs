//! Ends a walk, and builds its result.
//!
//! Invariant: if something is damaged, no file is removed; if only the last write was interrupted, the files after it are.

use super::Walk;
use crate::disk::{DiskError, SegmentFile};
use crate::error::LogError;
use crate::format::{CutRecord, flags};
use crate::log::finding::{RotReason, Verdict};
use crate::log::recover::outcome::{Resume, Walked};
use crate::log::recover::scan::file_blocks;
use crate::log::window::Window;

impl Walk<'_> {
    /// Builds the result.
    pub(super) fn finish(mut self, position: usize, block: u32, is_cut: bool) -> Result<Walked, LogError> {
        self.check_oldest();
        let last_file = self.files.last().map_or(0, |file| file.number);
        let (mut discard, mut spare, mut cut) = (Vec::new(), None, None);
        let mut void = Vec::new();
        let mut kept: Vec<u32> = self.files.iter().map(|file| file.number).collect();
        let after = files_after(self.files, position);
        let resume = match (self.files.get(position), is_cut) {
            (Some(file), false) => {
                match after {
                    [next, rest @ ..]
                        if Some(next.number) == file.number.checked_add(1)
                            && file_blocks(next) == self.segment_blocks =>
                    {
                        spare = Some(next.number);
                        discard.extend(rest.iter().map(|file| file.number));
                    }
                    all => discard.extend(all.iter().map(|file| file.number)),
                }
                if block == 0 && file_blocks(file) != self.segment_blocks {
                    // The segment has not begun, and was created with other settings, so it is created again.
                    Resume::NewSegment { segment: file.number }
                } else {
                    Resume::InPlace {
                        segment: file.number,
                        block,
                        segment_blocks: self.declared_blocks(file),
                    }
                }
            }
            (Some(file), true) => {
                let next = if self.findings.last().is_some_and(|finding| finding.verdict.is_rot()) {
                    // This is damage and not an interruption, so nothing is removed. The later segments stay, and are void.
                    void.extend(after.iter().map(|file| file.number));
                    last_file
                } else {
                    discard.extend(after.iter().map(|file| file.number));
                    file.number
                };
                cut = Some(CutRecord {
                    segment: file.number,
                    block,
                    last_batch: self.expected.unwrap_or(1).saturating_sub(1),
                    last_crc: self.last_crc.unwrap_or(0),
                });
                Resume::NewSegment { segment: next.checked_add(1).ok_or_else(too_many_segments)? }
            }
            (None, _) => {
                Resume::NewSegment { segment: last_file.checked_add(1).ok_or_else(too_many_segments)? }
            }
        };
        kept.retain(|number| !discard.contains(number) && Some(*number) != spare);
        self.cuts.retain(|old| cut.is_none_or(|cut| old.segment < cut.segment));
        self.cuts.extend(cut);
        self.cuts
            .extend(cut.iter().flat_map(|cut| {
                void.iter().map(|segment| CutRecord { segment: *segment, block: 0, ..*cut })
            }));
        let replayed = self.replay.finish();
        let mut sync: Vec<u32> = self.last_segment.into_iter().chain(cut.map(|cut| cut.segment)).collect();
        sync.dedup();
        let last = self.last.as_ref();
        Ok(Walked {
            groups: self.replay.groups,
            quarantined: replayed.quarantined,
            thin_votes: replayed.thin_votes,
            doubt: replayed.doubt,
            unstated: replayed.unstated,
            findings: self.findings,
            lost_batches: self.lost_batches,
            cut,
            cuts: self.cuts,
            cuts_repeated_in: self.cuts_repeated_in,
            resume,
            spare,
            discard,
            kept,
            sync,
            last_number: self.expected.unwrap_or(1).saturating_sub(1),
            last_crc: self.last_crc.unwrap_or(0),
            last_is_idle: last.is_some_and(|last| last.flags & flags::IDLE != 0),
            stated_mark: last.map_or(0, |last| last.durable_mark),
            durable_mark: self.durable_mark,
            window: last.map(|last| Window { batches: last.window_batches, blocks: last.window_blocks }),
            oldest: last.map(|last| last.oldest_segment),
            segments: self.files.len() as u64,
            batches: self.batches,
            records: self.records,
            is_encrypted: self.is_encrypted,
            has_key: self.has_key,
        })
    }

    /// Checks that the segments that the last batch still needed exist.
    fn check_oldest(&mut self) {
        let (Some(last), Some(first)) = (&self.last, self.files.first()) else { return };
        if last.oldest_segment < first.number {
            let detail = format!("segments {} to {} are missing", last.oldest_segment, first.number - 1);
            self.find((0, 0), Verdict::ConfirmedRot(RotReason::SealedSegment), Vec::new(), 0, &detail);
        }
    }
}

/// The error when all segment numbers are used up.
fn too_many_segments() -> DiskError {
    DiskError::Io {
        operation: "number",
        subject: "a new segment".to_owned(),
        errno: None,
        message: "segment numbers are used up".to_owned(),
    }
}

/// The files after a position in the list.
fn files_after(files: &[SegmentFile], position: usize) -> &[SegmentFile] {
    files.get(position + 1..).unwrap_or(&[])
}
