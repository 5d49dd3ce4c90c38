//! Makes the files of an offer: the rows and tables of one checkpoint, and the records between the last unit and that checkpoint.
//!
//! Invariant: units, tail and state together are the whole history through one committed entry. The files are not synced, because an
//! offer ends with its process.

use std::io::{self, BufWriter, Write as _};

use tercet_proto::v1;
use tercet_storage::archive::{Archive, ArchiveError, Codec, Start, TermSpan, UnitBuilder, UnitId, UnitInfo};
use tercet_storage::{LogError, SegmentLog};

use super::manifest::{rows_name, tail_name};
use super::rows::RowWriter;
use crate::raft::state_machine::{ExportError, GroupState};

/// How many bytes are read or written at once.
const PORTION_BYTES: usize = 1 << 20;

/// Why no offer was made.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoExport {
    #[error(transparent)]
    State(#[from] ExportError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("its history is not whole at entry {0}")]
    Gap(u64),
}

/// One offer in the making.
pub(super) struct Export<'a> {
    pub(super) log: &'a SegmentLog,
    pub(super) archive: &'a Archive,
    pub(super) group: u32,
    pub(super) id: u64,
    /// Where its files go.
    pub(super) dir: &'a str,
    /// Whether the head of an offloaded unit is enough for the asker.
    pub(super) takes_heads: bool,
}

impl Export<'_> {
    /// Writes the files, and lists them for a node whose own units end before `unarchived`. It blocks. The caller fills in whose
    /// offer it is, and removes the directory.
    pub(super) fn run(&self, state: &GroupState, unarchived: u64) -> Result<v1::CopyOffer, NoExport> {
        let (folder, path) = (self.archive.folder(), format!("{}/{}", self.dir, rows_name(self.id)));
        let mut rows = RowWriter::new(BufWriter::with_capacity(PORTION_BYTES, folder.create(&path)?));
        let exported = state.export(self.dir, &mut |key, value| rows.push(key, value))?;
        let (rows_crc, (term, applied)) = (rows.finish()?, exported.applied);

        let mut units = self.archive.units(self.group);
        units.retain(|unit| unit.last <= applied);
        let archived = units.last().map_or(0, |unit| unit.last + 1);
        let mut spans = self.archive.terms(self.group)?;
        spans.retain(|span| span.first < archived);
        spans.iter_mut().for_each(|span| span.last = span.last.min(archived - 1));
        let tail =
            (archived <= applied).then(|| self.write_tail(units.last(), applied, &mut spans)).transpose()?;
        let mut terms: Vec<_> =
            spans.iter().rev().map(|span| v1::PeerLogId { term: span.term, index: span.last }).collect();
        terms.dedup_by_key(|end| end.term);
        if terms.first() != Some(&v1::PeerLogId { term, index: applied }) {
            return Err(NoExport::Gap(applied));
        }
        terms.reverse();

        let known = units.partition_point(|unit| unit.last < unarchived).saturating_sub(1);
        let listed = |unit: &UnitInfo| {
            let id = unit.id.ok_or(NoExport::Gap(unit.first))?.0.to_vec().into();
            let is_head = unit.is_offloaded && self.takes_heads;
            // The others get an offloaded unit as its store has it.
            let stored = || Some(self.archive.head_file(self.group, unit.first)?.head.unit_bytes());
            let bytes = (unit.is_offloaded && !is_head).then(stored).flatten().unwrap_or(unit.file_bytes);
            Ok(v1::OfferedUnit { first: unit.first, last: unit.last, id, bytes, is_head })
        };
        let tables = exported.tables.iter().map(|table| v1::OfferedTable {
            id: table.id.0.to_be_bytes().to_vec().into(),
            bytes: table.bytes(),
        });
        Ok(v1::CopyOffer {
            id: self.id,
            group: self.group,
            terms,
            units: units[known..].iter().map(listed).collect::<Result<_, NoExport>>()?,
            tail,
            tables: tables.collect(),
            rows_bytes: folder.len(&path)?,
            rows_crc,
            ..Default::default()
        })
    }

    /// Writes the records after `before` through `last`, and adds their terms to `spans`.
    fn write_tail(
        &self,
        before: Option<&UnitInfo>,
        last: u64,
        spans: &mut Vec<TermSpan>,
    ) -> Result<v1::OfferedUnit, NoExport> {
        let (first, group) = (before.map_or(0, |unit| unit.last + 1), self.group);
        let start = Start {
            cluster: self.archive.cluster().ok_or(ArchiveError::Unclaimed)?,
            group,
            first,
            previous: before.map_or(Some(UnitId::NONE), |unit| unit.id).ok_or(NoExport::Gap(first))?,
            origin: self.archive.first_record(group),
        };
        let (folder, path) = (self.archive.folder(), format!("{}/{}", self.dir, tail_name(self.id)));
        let out = BufWriter::with_capacity(PORTION_BYTES, folder.create(&path)?);
        let mut builder = UnitBuilder::new(out, start, Codec::Plain, self.archive.limits().block_bytes)?;
        while builder.next_index() <= last {
            let records = self.log.read(group, builder.next_index()..last + 1, PORTION_BYTES)?;
            if records.is_empty() {
                return Err(NoExport::Gap(builder.next_index()));
            }
            records.iter().try_for_each(|record| builder.push(record))?;
        }
        let (mut out, head) = builder.finish()?;
        out.flush()?;
        spans.extend(head.terms);
        let (id, bytes) = (head.id.0.to_vec().into(), folder.len(&path)?);
        Ok(v1::OfferedUnit { first, last, id, bytes, is_head: false })
    }
}
