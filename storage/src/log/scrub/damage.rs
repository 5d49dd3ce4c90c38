//! Determines what the log loses by a damage, and repairs what is possible at once.
//!
//! Invariant: an entry is given up only if its bytes, read from its place, do not match its CRC or fail authentication.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{ScrubFinding, ScrubProgress, Scrubber};
use crate::error::LogError;
use crate::format::{BLOCK_BYTES, Kind, Row, RowState};
use crate::log::finding::{Finding, NamedRecord, RotReason, Verdict};
use crate::log::reading;
use crate::log::recover::scan::PlacedBatch;
use crate::log::shared::{VoteWork, Work};
use crate::types::GroupId;

/// Maximum number of a group's entries that are written again because they would be doubted. If there are more, a later repair may
/// need the peers.
const DOUBTFUL_ENTRIES: usize = 1_024;

/// A damage, and the part of the segment that it makes useless.
pub(super) struct Harm {
    pub(super) finding: Finding,
    /// The damaged records, if the table names them.
    rows: Vec<Row>,
    /// Blocks whose records can no longer be identified.
    pub(super) blocks: Range<u32>,
}

impl Harm {
    /// Describes blocks without an intact table.
    pub(super) fn region(
        segment: u32,
        block: u32,
        blocks: Range<u32>,
        verdict: Verdict,
        detail: &str,
    ) -> Harm {
        let finding = Finding {
            segment,
            block,
            batch: 0,
            verdict,
            records: Vec::new(),
            lost_batches: 0,
            detail: detail.to_owned(),
        };
        Harm { finding, rows: Vec::new(), blocks }
    }

    /// Describes a damaged batch at its stated place.
    pub(super) fn batch(batch: &PlacedBatch) -> Harm {
        let header = &batch.header;
        let verdict = if batch.has_bad_blocks {
            Verdict::Unreadable
        } else {
            Verdict::ConfirmedRot(RotReason::SealedSegment)
        };
        let bad = batch.body.rows.iter().flatten().filter(|(_, state)| *state != RowState::Intact);
        let rows: Vec<Row> = bad.map(|(row, _)| *row).collect();
        let (blocks, detail) = match (&batch.body.rows, rows.is_empty()) {
            (None, _) => (header.block..header.block + header.blocks, "the record table is damaged"),
            (Some(_), false) => (0..0, "records are damaged"),
            (Some(_), true) => (0..0, "padding that is not zero"),
        };
        let mut harm = Harm::region(header.segment, header.block, blocks, verdict, detail);
        harm.finding.batch = header.number;
        harm.finding.lost_batches = u64::from(batch.body.rows.is_none());
        harm.finding.records = rows
            .iter()
            .map(|row| NamedRecord { group: row.group, kind: row.kind, index: row.index, term: row.term })
            .collect();
        harm.rows = rows;
        harm
    }
}

impl Scrubber {
    /// Repairs what is possible, and reports the damage if it is new.
    pub(super) fn report(&mut self, harm: Harm, progress: &mut ScrubProgress) -> Result<(), LogError> {
        let place = (harm.finding.segment, harm.finding.block);
        let is_new = self.known.get(&place) != Some(&harm.finding);
        let entries = match self.harmed_entries(&harm) {
            Some(entries) => entries,
            // The segment was removed during the read.
            None => return Ok(()),
        };
        let mut found = ScrubFinding {
            finding: harm.finding.clone(),
            lost: Vec::new(),
            rewritten: Vec::new(),
            votes: if is_new { self.rewrite_votes(&harm) } else { Vec::new() },
        };
        for (group, index) in entries {
            match reading::read_one(&self.shared, group, index)? {
                Some(record) => {
                    let (crc, form) = (self.shared.stored_crc(group, &record), self.shared.form());
                    let bytes = record.payload.len() + form.extra_bytes();
                    let mut state = self.shared.lock();
                    // Without space, the entry can still be read from memory, and the next round tries again.
                    if state.admits_repair(bytes, &self.shared.options).is_ok() {
                        state.push_repair(group, record, crc, form, None);
                        found.rewritten.push((group, index));
                    }
                }
                None => found.lost.push((group, index)),
            }
        }
        self.shared.kick();
        if is_new || !found.lost.is_empty() || !found.rewritten.is_empty() {
            self.known.insert(place, harm.finding);
            progress.findings.push(found);
        }
        Ok(())
    }

    /// The entries that exist only at the damaged place. `None` = the segment no longer belongs to the log.
    fn harmed_entries(&self, harm: &Harm) -> Option<Vec<(GroupId, u64)>> {
        let segment = harm.finding.segment;
        let state = self.shared.lock();
        if !state.segments.live.contains_key(&segment) {
            return None;
        }
        let mut entries = BTreeSet::new();
        let at = |block: u32| u64::from(block) * BLOCK_BYTES as u64;
        for row in harm.rows.iter().filter(|row| matches!(row.kind, Kind::Entry | Kind::Repair)) {
            let offset = at(harm.finding.block) + u64::from(row.offset);
            let Some(log) = state.groups.get(&row.group) else { continue };
            let is_held = log.slot(row.index).is_some_and(|slot| {
                slot.is_on_disk() && slot.segment == segment && u64::from(slot.offset) == offset
            });
            if is_held {
                entries.insert((row.group, row.index));
            }
        }
        if !harm.blocks.is_empty() {
            let bytes = at(harm.blocks.start)..at(harm.blocks.end);
            for (group, log) in &state.groups {
                let committed = self.committed.get(group).copied();
                let doubtful = log.uncommitted_before((segment, bytes.start), committed);
                entries.extend(doubtful.into_iter().take(DOUBTFUL_ENTRIES).map(|index| (*group, index)));
                entries
                    .extend(log.entries_in(segment, bytes.clone()).into_iter().map(|index| (*group, index)));
            }
        }
        // An earlier round may have repaired them already.
        for work in &state.queue {
            if let Work::Repair { group, entry, .. } = work {
                entries.remove(&(*group, entry.record.index));
            }
        }
        Some(entries.into_iter().collect())
    }

    /// Writes the newest votes again if a copy is damaged, or may be in a part without a table.
    fn rewrite_votes(&self, harm: &Harm) -> Vec<GroupId> {
        let mut state = self.shared.lock();
        let mut votes = Vec::new();
        for (group, log) in &state.groups {
            let is_named = harm
                .rows
                .iter()
                .any(|row| row.kind == Kind::Vote && row.group == *group && row.index == log.vote.sequence);
            if (is_named || !harm.blocks.is_empty())
                && !log.vote_lost
                && let Some(bytes) = log.vote.bytes.clone()
            {
                votes.push(VoteWork { group: *group, sequence: log.vote.sequence, bytes, done: None });
            }
        }
        let groups = votes.iter().map(|vote| vote.group).collect();
        state.votes.extend(votes);
        groups
    }
}
