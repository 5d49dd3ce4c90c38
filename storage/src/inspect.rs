//! Lists the content of a log without opening it: offline, read-only, and tolerant of any damage.
//!
//! Takes the `log` directory of a node. Invariant: nothing in it is changed, and the verdicts are those of recovery, because
//! recovery's own code makes them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use crate::cipher::Key;
use crate::disk::{Disk, open_read_only};
use crate::error::LogError;
use crate::format::{AUTH_TAG_BYTES, BLOCK_BYTES, BatchHeader, Kind, Row, RowState, flags};
use crate::log::LogOptions;
use crate::log::finding::{Finding, Verdict};
use crate::log::payloads::{EntryId, PayloadCipher};
use crate::log::recover::{self, RecoveryReport};
use crate::types::{GroupId, GroupState, StoreId};

/// The content of a log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InspectReport {
    /// The store's id; `None` = there is no store.
    pub store: Option<StoreId>,
    /// The segment files.
    pub segments: Vec<SegmentInfo>,
    /// The batches, in the order of their places.
    pub batches: Vec<BatchInfo>,
    /// Everything that recovery would not accept as it is.
    pub findings: Vec<Finding>,
    /// Everything else that recovery would report; `None` = there is no store.
    pub recovery: Option<RecoveryReport>,
    /// The groups and their state.
    pub groups: Vec<(GroupId, GroupState)>,
}

/// A segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentInfo {
    /// Its number.
    pub number: u32,
    /// Its length.
    pub bytes: u64,
    /// The number of batches in it.
    pub batches: u64,
    /// The bytes used by them.
    pub used_bytes: u64,
}

/// A batch whose header can be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchInfo {
    /// The header, field by field.
    pub header: BatchHeader,
    /// Recovery's verdict.
    pub verdict: Verdict,
    /// Its records; `None` = its record table is damaged.
    pub records: Option<Vec<RecordInfo>>,
}

/// A record of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordInfo {
    /// The row of the record table.
    pub row: Row,
    /// Whether the payload is undamaged.
    pub is_intact: bool,
}

/// Lists the content of a log directory.
pub fn inspect(dir: &Path) -> Result<InspectReport, LogError> {
    let disk = open_read_only(dir)?;
    inspect_disk(&*disk)
}

/// Lists the content of a disk.
pub fn inspect_disk(disk: &dyn Disk) -> Result<InspectReport, LogError> {
    let mut batches = Vec::new();
    let report = inspect_each(disk, &mut |batch| batches.push(batch))?;
    Ok(InspectReport { batches, ..report })
}

/// Like [`inspect_disk`], but gives each batch to `see` as soon as it is read, and leaves them out of the report: a log can hold many
/// millions.
pub fn inspect_each(disk: &dyn Disk, see: &mut dyn FnMut(BatchInfo)) -> Result<InspectReport, LogError> {
    inspect_each_keyed(disk, None, see)
}

/// Like [`inspect_each`]. With the key of an encrypted log, it also finds entries that have been tampered with.
pub fn inspect_each_keyed(
    disk: &dyn Disk,
    key: Option<&Key>,
    see: &mut dyn FnMut(BatchInfo),
) -> Result<InspectReport, LogError> {
    let files = disk.segments()?;
    let options = LogOptions::for_reading(&files);
    // The number of batches and of their blocks, by segment.
    let mut used: BTreeMap<u32, (u64, u64)> = BTreeMap::new();
    let found = recover::read(disk, &options, key, &mut |header, body, verdict| {
        let (batches, blocks) = used.entry(header.segment).or_default();
        *batches += 1;
        *blocks += u64::from(header.blocks);
        let records = body.rows.as_ref().map(|rows| {
            rows.iter()
                .map(|(row, state)| RecordInfo { row: *row, is_intact: *state == RowState::Intact })
                .collect()
        });
        see(BatchInfo { header: header.clone(), verdict, records });
    })?;
    let segments = files
        .iter()
        .map(|file| {
            let (batches, blocks) = used.get(&file.number).copied().unwrap_or_default();
            let used_bytes = blocks * BLOCK_BYTES as u64;
            SegmentInfo { number: file.number, bytes: file.bytes, batches, used_bytes }
        })
        .collect();
    let (store, recovery, groups) = match &found {
        Some((store, walked)) => {
            let groups = walked.groups.iter().map(|(group, log)| (*group, log.state())).collect();
            (Some(*store), Some(walked.report(*store)), groups)
        }
        None => (None, None, Vec::new()),
    };
    let findings = recovery.as_ref().map(|report| report.findings.clone()).unwrap_or_default();
    Ok(InspectReport { store, segments, batches: Vec::new(), findings, recovery, groups })
}

/// The plain payload of a record of an encrypted batch. `None` = it fails authentication, or the key is not the log's.
pub fn decrypt_payload(key: &Key, header: &BatchHeader, row: &Row, mut stored: Vec<u8>) -> Option<Vec<u8>> {
    if row.kind.has_entry() {
        PayloadCipher::new(key, header.store).decrypt(EntryId::of(row), &mut stored).then_some(())?;
        stored.truncate(stored.len() - AUTH_TAG_BYTES);
    }
    Some(stored)
}

impl fmt::Display for SegmentInfo {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "segment {}: {} batches, {} of {} bytes used",
            self.number, self.batches, self.used_bytes, self.bytes
        )
    }
}

impl fmt::Display for BatchInfo {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = &self.header;
        let kind = match header.flags {
            bits if bits & flags::FIRST != 0 => "first",
            bits if bits & flags::IDLE != 0 => "idle",
            _ => "batch",
        };
        write!(
            out,
            "{kind} {}: segment {}, block {}, {} blocks, {} records, {} payload bytes, durable mark {}: {}",
            header.number,
            header.segment,
            header.block,
            header.blocks,
            header.records,
            header.payload_bytes,
            header.durable_mark,
            self.verdict
        )
    }
}

impl fmt::Display for RecordInfo {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = &self.row;
        write!(out, "{} of group {}", row.kind.name(), row.group)?;
        match row.kind {
            Kind::Entry | Kind::Repair => {
                write!(
                    out,
                    ", index {}, term {}, leader {}, tag {}",
                    row.index, row.term, row.leader, row.tag
                )?;
            }
            Kind::Vote => write!(out, ", number {}, copy {}", row.index, row.tag)?,
            Kind::Truncate if row.tag == 0 => write!(out, ", keeps nothing")?,
            Kind::Truncate => write!(out, ", keeps up to index {}, term {}", row.index, row.term)?,
            Kind::Purge | Kind::Committed => write!(out, ", up to index {}, term {}", row.index, row.term)?,
            Kind::Cut => write!(out, " after batch {}", row.index)?,
            Kind::Doubt => write!(out, ", {} lost batches may have named other groups", row.index)?,
            Kind::Checkpoint => {}
        }
        write!(out, ", {} bytes", row.length)?;
        if !self.is_intact {
            write!(out, ", DAMAGED")?;
        }
        Ok(())
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "segment {}, block {}: {}", self.segment, self.block, self.verdict)?;
        write!(out, " (batch {}: {}", self.batch, self.detail)?;
        if self.lost_batches > 0 {
            write!(out, "; {} batches lost without a trace of their records", self.lost_batches)?;
        }
        write!(out, ")")?;
        for record in &self.records {
            let kind = record.kind.name();
            write!(
                out,
                "\n  {kind} of group {}, index {}, term {}",
                record.group, record.index, record.term
            )?;
        }
        Ok(())
    }
}
