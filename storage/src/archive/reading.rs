//! Reads records from units, through the caches, and notices damage on the way.
//!
//! Invariants: a file is used only if a head shows that it is the unit that belongs there; something counts as damaged only if it
//! failed twice, the second time from the disk and with the heads read anew; a shortage of descriptors is no damage.

use std::ops::{Range, RangeInclusive};
use std::sync::{Arc, PoisonError};

use super::block::Block;
use super::catalog::Unit;
use super::error::{ArchiveError, UnitError};
use super::head::{Head, Start};
use super::head_file::HeadFile;
use super::source::Source as _;
use super::store::{Archive, lock};
use super::types::{Codec, Fault};
use crate::types::{GroupId, LogRecord};

/// What the heads of a unit's file show.
pub(super) struct Survey {
    /// The back head, if it is intact and the right one.
    pub(super) head: Option<Head>,
    /// The blocks that can be found, from the first one on.
    pub(super) blocks: Arc<[Block]>,
    pub(super) fault: Option<Fault>,
    pub(super) lost: Vec<RangeInclusive<u64>>,
    pub(super) file_bytes: u64,
}

/// The records of a block, or why and which records cannot be read.
pub(super) type Loaded = Result<Vec<LogRecord>, (Fault, RangeInclusive<u64>)>;

impl Archive {
    /// What is wrong with a head that begins like this in the place of `unit`.
    pub(super) fn misfit(&self, unit: &Unit, start: &Start) -> Option<Fault> {
        let previous = self.catalog(unit.info.group, |catalog| catalog.id_before(unit.info.first));
        if start.group != unit.info.group || self.cluster().is_some_and(|own| own != start.cluster) {
            Some(Fault::Foreign)
        } else if start.first != unit.info.first || previous.is_some_and(|id| id != start.previous) {
            Some(Fault::OtherId)
        } else {
            None
        }
    }

    /// Reads a unit's heads. The only error is a shortage.
    pub(super) fn survey(&self, unit: &Unit) -> Result<Survey, ArchiveError> {
        let file = self.file(unit.info.path());
        let mut survey =
            Survey { head: None, blocks: Arc::new([]), fault: None, lost: Vec::new(), file_bytes: 0 };
        // An error is a fault, unless it is a shortage.
        let fault_of = |error: UnitError| match error.fault() {
            _ if error.is_shortage() => Err(ArchiveError::of_unit(&file.path, &error)),
            Fault::Missing => Ok(Fault::Missing),
            _ => Ok(Fault::Head),
        };
        survey.file_bytes = file.size().unwrap_or(0);
        if unit.info.is_offloaded {
            survey.fault = match HeadFile::read(&file) {
                Ok(kept) => self.ensure_stands_for(unit, &kept.head).err().map(|_| Fault::OtherId),
                Err(error) => Some(fault_of(error)?),
            };
            survey.lost.extend(survey.fault.map(|_| unit.whole()));
            return Ok(survey);
        }
        survey.fault = match Head::read(&file) {
            Ok(head) => {
                let is_other = head.last != unit.info.last || unit.info.id.is_some_and(|id| id != head.id);
                let misfit = self.misfit(unit, &head.start).or(is_other.then_some(Fault::OtherId));
                if misfit.is_some() {
                    misfit
                } else {
                    let front = head.check_front(&file).err().map(fault_of).transpose()?;
                    (survey.blocks, survey.lost) = (head.blocks[..].into(), head.holes());
                    survey.head = Some(head);
                    front.or((!survey.lost.is_empty()).then_some(Fault::Hole))
                }
            }
            Err(error) => {
                let fault = fault_of(error)?;
                let walked = Start::read(&file).and_then(|start| match self.misfit(unit, &start) {
                    Some(misfit) => Ok((misfit, Vec::new())),
                    None => Ok((fault, start.walk(&file, unit.info.last)?)),
                });
                let (fault, blocks) =
                    walked.or_else(|error| fault_of(error).map(|fault| (fault, Vec::new())))?;
                survey.blocks = blocks.into();
                Some(fault)
            }
        };
        let unfound = survey.blocks.last().map_or(unit.info.first, |block| block.last + 1);
        if unfound <= unit.info.last {
            survey.lost.push(unfound..=unit.info.last);
        }
        Ok(survey)
    }

    /// Takes over what a survey has found. Call it without any lock.
    pub(super) fn note(&self, unit: &Unit, survey: &Survey) {
        self.update(unit, |unit| {
            unit.info.file_bytes = survey.file_bytes;
            if let Some(head) = &survey.head {
                unit.info.is_compressed = head.codec == Codec::Zstd;
            }
        });
        if let Some(fault) = survey.fault {
            self.report(unit, fault, survey.lost.clone());
        }
    }

    /// Reads a unit's file, unless the archive has replaced it since `unit` was seen.
    pub(super) fn while_unchanged<T>(
        &self,
        unit: &Unit,
        read: impl FnOnce() -> Result<T, ArchiveError>,
    ) -> Result<T, ArchiveError> {
        let _names = self.names.read().unwrap_or_else(PoisonError::into_inner);
        self.update(unit, |_| ()).ok_or(ArchiveError::Changed)?;
        read()
    }

    /// Surveys a unit as it is on the disk now, and notes the result.
    pub(super) fn survey_anew(&self, unit: &Unit) -> Result<Survey, ArchiveError> {
        let survey = self.while_unchanged(unit, || {
            self.folder().drop_cached(&unit.info.path());
            self.survey(unit)
        })?;
        self.keep_blocks(unit, &survey.blocks);
        self.note(unit, &survey);
        Ok(survey)
    }

    fn keep_blocks(&self, unit: &Unit, blocks: &Arc<[Block]>) {
        let mut heads = lock(&self.heads);
        heads.forget(|(generation, _)| *generation == unit.generation);
        heads.put((unit.generation, blocks.clone()), size_of_val(&**blocks));
    }

    /// Reads one block of a unit, and reports nothing.
    pub(super) fn load_block(&self, unit: &Unit, block: &Block) -> Result<Loaded, ArchiveError> {
        let file = self.file(unit.info.path());
        self.while_unchanged(unit, || match block.read(&file) {
            Ok(records) if records.iter().all(|record| unit.may_hold(record)) => Ok(Ok(records)),
            Ok(_) => Ok(Err((Fault::Block, block.first..=block.last))),
            Err(error) if error.is_shortage() => Err(ArchiveError::of_unit(&file.path, &error)),
            Err(error) => Ok(Err((error.fault(), block.first..=block.last))),
        })
    }

    /// Reads the block that holds an index.
    fn load_at(&self, unit: &Unit, index: u64) -> Result<Option<Vec<LogRecord>>, ArchiveError> {
        let cached = lock(&self.heads).find(|(generation, _)| *generation == unit.generation);
        let blocks = match cached {
            Some((_, blocks)) => Some(blocks),
            None => {
                let survey = self.while_unchanged(unit, || self.survey(unit))?;
                let is_known = survey.fault <= unit.fault;
                is_known.then_some(survey.blocks).inspect(|blocks| self.keep_blocks(unit, blocks))
            }
        };
        if let Some(block) = blocks.as_deref().and_then(|blocks| block_at(blocks, index))
            && let Ok(records) = self.load_block(unit, block)?
        {
            return Ok(Some(records));
        }
        // The file may have been exchanged for another node's, whose blocks lie elsewhere.
        let survey = self.survey_anew(unit)?;
        let Some(block) = block_at(&survey.blocks, index) else { return Ok(None) };
        Ok(self.load_block(unit, block)?.map_err(|(fault, lost)| self.report(unit, fault, vec![lost])).ok())
    }

    /// The records of the block that holds an index.
    fn records_around(&self, group: GroupId, index: u64) -> Result<Arc<[LogRecord]>, ArchiveError> {
        let unreadable = || ArchiveError::Unreadable { group, index };
        loop {
            let unit = self.catalog(group, |catalog| catalog.at(index).cloned()).ok_or_else(unreadable)?;
            if unit.lost.iter().any(|lost| lost.contains(&index)) {
                return Err(unreadable());
            }
            if unit.info.is_offloaded {
                return self.offloaded_around(&unit, index);
            }
            let cached = lock(&self.blocks).find(|(generation, records)| {
                let ends = records.first().zip(records.last());
                *generation == unit.generation
                    && ends.is_some_and(|(first, last)| (first.index..=last.index).contains(&index))
            });
            if let Some((_, records)) = cached {
                return Ok(records);
            }
            let records: Arc<[LogRecord]> = match self.load_at(&unit, index) {
                Err(ArchiveError::Changed) => continue,
                loaded => loaded?.ok_or_else(unreadable)?.into(),
            };
            let bytes =
                size_of_val(&*records) + records.iter().map(|record| record.payload.len()).sum::<usize>();
            lock(&self.blocks).put((unit.generation, records.clone()), bytes);
            return Ok(records);
        }
    }

    /// Reads the archived records of a range, in order. Returns at least one if the range is not empty, and stops after `max_bytes`
    /// of payload or before a record that cannot be read. For an offloaded record it may wait for a store.
    pub fn read(
        &self,
        group: GroupId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<LogRecord>, ArchiveError> {
        let (mut found, mut bytes, mut next) = (Vec::new(), 0_usize, range.start);
        while next < range.end && (found.is_empty() || bytes < max_bytes) {
            let block = match self.records_around(group, next) {
                Err(ArchiveError::Unreadable { .. } | ArchiveError::Away { .. }) if !found.is_empty() => {
                    break;
                }
                block => block?,
            };
            let from = block.partition_point(|record| record.index < next);
            for record in block[from..].iter().take_while(|record| record.index < range.end) {
                bytes = bytes.saturating_add(record.payload.len());
                if bytes > max_bytes && !found.is_empty() {
                    return Ok(found);
                }
                found.push(record.clone());
                next = record.index + 1;
            }
        }
        Ok(found)
    }
}

/// The block that holds an index of the unit.
pub(super) fn block_at(blocks: &[Block], index: u64) -> Option<&Block> {
    blocks.get(blocks.partition_point(|block| block.last < index))
}
