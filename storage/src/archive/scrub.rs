//! Checks a unit of the archive from the disk, in bounded steps, and notes all of its damage.
//!
//! Invariant: a unit stops counting as damaged only after every byte of it, and its id, were found right.

use std::sync::Arc;

use super::catalog::Unit;
use super::check::Sum;
use super::error::ArchiveError;
use super::reading::Survey;
use super::store::Archive;
use super::types::{Fault, STEP_BYTES};
use crate::types::GroupId;

/// What one step has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scrubbed {
    /// The bytes that it has read.
    pub bytes: u64,
    /// Whether the check is complete.
    pub is_done: bool,
}

/// The check of one unit. What it finds goes to [`Archive::damage`].
pub struct UnitScrub {
    archive: Arc<Archive>,
    group: GroupId,
    first: u64,
    pass: Option<Pass>,
}

struct Pass {
    unit: Unit,
    survey: Survey,
    checked_blocks: usize,
    /// `None` once something cannot be read.
    sum: Option<Sum>,
}

impl Archive {
    /// Begins to check the unit that holds the index `first`. If there is none, there is nothing to do.
    pub fn check(self: &Arc<Self>, group: GroupId, first: u64) -> UnitScrub {
        UnitScrub { archive: self.clone(), group, first, pass: None }
    }
}

impl UnitScrub {
    /// Checks about a megabyte. The only error is a shortage, after which the step can be repeated.
    pub fn step(&mut self) -> Result<Scrubbed, ArchiveError> {
        match self.advance() {
            // The new file was read back a moment ago.
            Err(ArchiveError::Changed) => Ok(Scrubbed { bytes: 0, is_done: true }),
            stepped => stepped,
        }
    }

    fn advance(&mut self) -> Result<Scrubbed, ArchiveError> {
        let archive = &self.archive;
        let pass = match &mut self.pass {
            Some(pass) => pass,
            None => {
                let unit = archive.catalog(self.group, |catalog| catalog.at(self.first).cloned());
                let Some(unit) = unit else { return Ok(Scrubbed { bytes: 0, is_done: true }) };
                let survey = archive.survey_anew(&unit)?;
                let sum = survey.head.as_ref().map(|head| Sum::after(head.start.previous));
                self.pass.insert(Pass { unit, survey, checked_blocks: 0, sum })
            }
        };
        let (mut bytes, mut plain_bytes) = (0, 0);
        while let Some(block) = pass.survey.blocks.get(pass.checked_blocks) {
            if plain_bytes >= STEP_BYTES {
                return Ok(Scrubbed { bytes, is_done: false });
            }
            match archive.load_block(&pass.unit, block)? {
                Ok(records) => pass.sum.iter_mut().for_each(|sum| sum.add(&records)),
                Err((fault, lost)) => {
                    pass.sum = None;
                    archive.report(&pass.unit, fault, vec![lost]);
                }
            }
            bytes += block.end() - block.offset;
            plain_bytes += block.plain_bytes as usize;
            pass.checked_blocks += 1;
        }
        // Of an offloaded unit only the head was read, which says nothing about its stores.
        let is_head = pass.unit.info.is_offloaded && pass.unit.fault != Some(Fault::Stores);
        match pass.sum.take().zip(pass.survey.head.as_ref()) {
            Some((sum, head)) if !sum.fits(head) => {
                archive.report(&pass.unit, Fault::OtherId, vec![pass.unit.whole()])
            }
            read if (read.is_some() || is_head) && pass.survey.fault.is_none() && !pass.unit.is_gap() => {
                // Damage that a reader has found since the pass began stays.
                archive.update(&pass.unit, |unit| {
                    if (unit.fault, &unit.lost) == (pass.unit.fault, &pass.unit.lost) {
                        (unit.fault, unit.lost) = (None, Vec::new());
                    }
                });
            }
            _ => {}
        }
        Ok(Scrubbed { bytes, is_done: true })
    }
}
