//! Writes a unit of the archive in bounded steps: a new one, or one in place of a plain or a damaged one.
//!
//! ```text
//! Writing (records from the old file, or from the caller) -> Synced -> ReadingBack -> rename, sync of the directory -> Ended
//! ```
//!
//! Invariants: the old file stays until the new one is complete; the new one has the id that is known for its place, unless it has
//! a hole; a job that fails or is dropped leaves no file.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::block::Block;
use super::builder::UnitBuilder;
use super::catalog::Unit;
use super::error::{ArchiveError, At as _};
use super::head::{Head, Start};
use super::read_back::ReadBack;
use super::reading::block_at;
use super::source::InFolder;
use super::store::Archive;
use super::types::{Codec, Cuts, Fault, STEP_BYTES, TermSpan, UnitId, UnitInfo, unit_path};
use crate::folder::Writer;
use crate::types::{GroupId, LogRecord};

/// The file is synced whenever this much is new, so that no sync holds up the log's writes for long.
const SYNC_BYTES: u64 = 4 << 20;

/// What a step has led to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// Another step is due.
    Working,
    /// The job cannot go on without the first of these records, and will need the others, too.
    Needs(RangeInclusive<u64>),
    /// The unit is in the archive, durably.
    Done(UnitInfo),
}

enum Stage {
    Writing(Box<UnitBuilder<Box<dyn Writer>>>),
    Synced(Box<Head>),
    ReadingBack(Box<ReadBack>),
    Ended,
}

#[derive(Clone, Copy)]
enum Purpose {
    Append,
    Compress,
    Rebuild { cuts: Cuts, expected: Option<UnitId> },
}

/// The writing of one unit. After an error it is of no use, unless the error is a shortage or [`ArchiveError::Invalid`].
pub struct UnitJob {
    archive: Arc<Archive>,
    purpose: Purpose,
    /// What is known of the unit's place. That of a new unit is a gap.
    place: Unit,
    /// The index with which the unit ends. In a gap it may turn out to be an earlier one.
    last: u64,
    file: InFolder,
    stage: Stage,
    /// The blocks of the old file; `None` = they have not been looked for.
    old_blocks: Option<Arc<[Block]>>,
    /// The index after the records that the old file is known to lack.
    lacks_before: u64,
    is_supplied: bool,
    has_hole: bool,
    synced_bytes: u64,
}

impl Archive {
    /// Begins a group's next unit, which ends with the record `last`.
    pub fn write_next(
        self: &Arc<Self>,
        group: GroupId,
        last: u64,
        codec: Codec,
    ) -> Result<UnitJob, ArchiveError> {
        let first = self.next_index(group);
        if last < first || last == u64::MAX {
            return Err(ArchiveError::Invalid(format!("group {group}: no unit from {first} to {last}")));
        }
        self.begin(Purpose::Append, Unit::gap(group, first, last, None), codec)
    }

    /// Begins to compress a unit. The job needs no records, and fails if the unit is damaged.
    pub fn compress(self: &Arc<Self>, group: GroupId, first: u64) -> Result<UnitJob, ArchiveError> {
        self.begin(Purpose::Compress, self.beginning_at(group, first)?, Codec::Zstd)
    }

    /// Begins to rebuild a unit from its good blocks and the records that the job asks for. Those must be committed ones. `expected`
    /// is used if the archive does not know the unit's id. If it does not know the unit's end either, the job finds it by the
    /// rule, and what is left of the range stays a missing unit.
    pub fn rebuild(
        self: &Arc<Self>,
        group: GroupId,
        first: u64,
        expected: Option<UnitId>,
        cuts: Cuts,
    ) -> Result<UnitJob, ArchiveError> {
        let unit = self.beginning_at(group, first)?;
        let codec = if unit.info.is_compressed { Codec::Zstd } else { Codec::Plain };
        self.begin(Purpose::Rebuild { cuts, expected }, unit, codec)
    }

    fn beginning_at(&self, group: GroupId, first: u64) -> Result<Unit, ArchiveError> {
        let unit = self.catalog(group, |catalog| catalog.at(first).cloned());
        let none = || ArchiveError::Invalid(format!("group {group}: no unit begins with {first}"));
        unit.filter(|unit| unit.info.first == first).ok_or_else(none)
    }

    fn begin(self: &Arc<Self>, purpose: Purpose, place: Unit, codec: Codec) -> Result<UnitJob, ArchiveError> {
        let (cluster, UnitInfo { group, first, last, .. }) = (self.claimed()?, place.info);
        let (previous, origin) =
            self.catalog(group, |catalog| (catalog.id_before(first), catalog.origin.clone()));
        let previous = previous.ok_or(ArchiveError::Unreadable { group, index: first.saturating_sub(1) })?;
        let mut job = UnitJob {
            archive: self.clone(),
            purpose,
            place,
            last,
            file: self.file(self.temporary(group)),
            stage: Stage::Ended,
            old_blocks: matches!(purpose, Purpose::Append).then(|| Arc::from([])),
            lacks_before: first,
            is_supplied: false,
            has_hole: false,
            synced_bytes: 0,
        };
        let (start, path) = (Start { cluster, group, first, previous, origin }, &job.file.path);
        let out = self.folder().create_uncached(path).at(path)?;
        let builder = UnitBuilder::new(out, start, codec, self.limits().block_bytes).at(path)?;
        job.stage = Stage::Writing(Box::new(builder));
        Ok(job)
    }
}

impl UnitJob {
    /// The unit's group.
    pub fn group(&self) -> GroupId {
        self.place.info.group
    }

    /// The records that are not written yet; `None` = all are.
    pub fn unwritten(&self) -> Option<RangeInclusive<u64>> {
        let Stage::Writing(builder) = &self.stage else { return None };
        Some(builder.next_index()..=self.last).filter(|rest| !rest.is_empty())
    }

    /// Does about a megabyte of work.
    pub fn step(&mut self) -> Result<Progress, ArchiveError> {
        let stepped = match (&self.stage, self.unwritten()) {
            (Stage::Writing(_), Some(_)) => self.copy_old(),
            (Stage::Writing(_), None) => self.finish(),
            (Stage::Synced(_) | Stage::ReadingBack(_), _) => self.read_back(),
            (Stage::Ended, _) => Err(ArchiveError::Invalid("the job has ended".to_owned())),
        };
        self.end_on_failure(stepped)
    }

    /// Adds records, the first of which is the next one. Those beyond the unit's end are ignored.
    pub fn supply(&mut self, records: &[LogRecord]) -> Result<(), ArchiveError> {
        self.supply_summed(records, &[])
    }

    /// Like `supply`, with the payloads' CRCs as far as they are known.
    pub(crate) fn supply_summed(&mut self, records: &[LogRecord], crcs: &[u32]) -> Result<(), ArchiveError> {
        self.is_supplied = true;
        let pushed = self.push(records, crcs);
        self.end_on_failure(pushed)
    }

    /// Makes a hole of the next records up to `last`: they are lost on every node. The unit's id and terms must be known.
    pub fn give_up(&mut self, last: u64) -> Result<(), ArchiveError> {
        let rest = self.unwritten().filter(|rest| rest.contains(&last) && !self.place.is_gap());
        let (Some(rest), Stage::Writing(builder)) = (rest, &mut self.stage) else {
            return Err(ArchiveError::Invalid(format!(
                "{}: no hole can end at {last}",
                self.place.info.path()
            )));
        };
        self.has_hole = true;
        let clip = |span: &TermSpan| TermSpan {
            first: span.first.max(*rest.start()),
            last: span.last.min(last),
            ..*span
        };
        let mut spans = self.place.terms.iter().map(clip).filter(|span| span.first <= span.last);
        let pushed = spans.try_for_each(|span| builder.push_hole(span)).at(&self.file.path);
        self.end_on_failure(pushed)
    }

    fn end_on_failure<T>(&mut self, result: Result<T, ArchiveError>) -> Result<T, ArchiveError> {
        if result
            .as_ref()
            .is_err_and(|error| !error.is_shortage() && !matches!(error, ArchiveError::Invalid(_)))
        {
            self.end();
        }
        result
    }

    fn end(&mut self) {
        self.stage = Stage::Ended;
        // What cannot be removed now is removed by the next start.
        let _ = self.file.folder.remove(&self.file.path);
    }

    /// Writing that fails leaves the file in an unknown state, whatever the reason.
    fn push(&mut self, records: &[LogRecord], crcs: &[u32]) -> Result<(), ArchiveError> {
        let Stage::Writing(builder) = &mut self.stage else { return Ok(()) };
        let mut written = Ok(());
        for (number, record) in records.iter().enumerate() {
            let next = builder.next_index();
            if next > self.last || written.is_err() {
                break;
            }
            if record.index != next || !self.place.may_hold(record) {
                let (path, given) = (self.place.info.path(), record.point());
                return Err(ArchiveError::Invalid(format!("{path}: {given} is not its record {next}")));
            }
            let crc = crcs.get(number).copied().unwrap_or_else(|| crc32fast::hash(&record.payload));
            written = builder.push_summed(record, crc);
            if let Purpose::Rebuild { cuts, .. } = self.purpose
                && self.place.is_gap()
                && self.archive.limits().ends_unit(builder.payload_bytes(), cuts.holds_for(record))
            {
                self.last = next;
            }
        }
        if written.is_ok() && builder.written_bytes() >= self.synced_bytes + SYNC_BYTES {
            self.synced_bytes = builder.written_bytes();
            written = builder.out().write_back();
        }
        written.at(&self.file.path).inspect_err(|_| self.end())
    }

    /// Takes the next records from the old file, as far as it has them.
    fn copy_old(&mut self) -> Result<Progress, ArchiveError> {
        let blocks = match &self.old_blocks {
            Some(blocks) => blocks.clone(),
            None => {
                let survey = self.archive.survey_anew(&self.place)?;
                if let (Purpose::Compress, Some(head), None) = (self.purpose, &survey.head, survey.fault)
                    && head.codec == Codec::Zstd
                {
                    self.end();
                    return Ok(Progress::Done(UnitInfo { is_compressed: true, ..self.place.info }));
                }
                let is_other = self.place.fault == Some(Fault::OtherId);
                self.old_blocks.insert(if is_other { Arc::from([]) } else { survey.blocks }).clone()
            }
        };
        let mut bytes = 0;
        while let Some(next) = self.unwritten().map(|rest| *rest.start()).filter(|_| bytes < STEP_BYTES) {
            if next < self.lacks_before {
                return match self.purpose {
                    Purpose::Compress => Err(ArchiveError::Unreadable { group: self.group(), index: next }),
                    _ => Ok(Progress::Needs(next..=self.last.min(self.lacks_before - 1))),
                };
            }
            let Some(block) = block_at(&blocks, next) else {
                self.lacks_before = self.last + 1;
                continue;
            };
            match self.archive.load_block(&self.place, block)? {
                Ok(records) => {
                    self.push(&records[records.partition_point(|record| record.index < next)..], &[])?
                }
                Err((fault, lost)) => {
                    self.lacks_before = block.last + 1;
                    self.archive.report(&self.place, fault, vec![lost]);
                }
            }
            bytes += block.plain_bytes as usize;
        }
        Ok(Progress::Working)
    }

    /// Writes the back head, checks the id, and syncs.
    fn finish(&mut self) -> Result<Progress, ArchiveError> {
        let Stage::Writing(builder) = std::mem::replace(&mut self.stage, Stage::Ended) else {
            return Ok(Progress::Working);
        };
        let UnitInfo { group, first, last, id, payload_bytes, .. } = self.place.info;
        let known = id.filter(|_| last == self.last);
        let finished = match known.filter(|_| self.has_hole) {
            Some(id) => builder.finish_as(id, payload_bytes),
            None => builder.finish(),
        };
        let (mut out, head) = finished.at(&self.file.path)?;
        let told = if let Purpose::Rebuild { expected, .. } = self.purpose { expected } else { None };
        if let Some(expected) = known.or(told).filter(|expected| *expected != head.id) {
            if !self.is_supplied {
                self.archive.report(&self.place, Fault::OtherId, vec![self.place.whole()]);
            }
            return Err(ArchiveError::OtherId {
                path: unit_path(group, first, self.last),
                expected,
                found: head.id,
            });
        }
        out.sync().at(&self.file.path)?;
        self.stage = Stage::Synced(Box::new(head));
        Ok(Progress::Working)
    }

    /// Compares the disk with what was written, and then gives the file its name.
    fn read_back(&mut self) -> Result<Progress, ArchiveError> {
        let InFolder { folder, path } = &self.file;
        if let Stage::Synced(head) = &self.stage {
            let file = folder.read_uncached(path).at(path)?;
            self.stage = Stage::ReadingBack(Box::new(ReadBack::new((**head).clone(), file)));
        }
        let Stage::ReadingBack(mut read_back) = std::mem::replace(&mut self.stage, Stage::Ended) else {
            return Ok(Progress::Working);
        };
        if !read_back.step().map_err(|error| ArchiveError::of_unit(path, &error))? {
            self.stage = Stage::ReadingBack(read_back);
            return Ok(Progress::Working);
        }
        let replaces = (!matches!(self.purpose, Purpose::Append)).then_some(self.place.generation);
        self.archive.install(path, &read_back.head, replaces).map(Progress::Done)
    }
}

impl Drop for UnitJob {
    fn drop(&mut self) {
        self.end();
    }
}
