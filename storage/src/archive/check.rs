//! Checks every byte of a unit, and its id, in bounded steps.
//!
//! Invariant: only a hole excuses a unit from having the id that it states.

use super::block::Block;
use super::error::UnitError;
use super::head::Head;
use super::source::Source;
use super::types::{IdHasher, STEP_BYTES, UnitId, term_at};
use crate::types::LogRecord;

/// A check of one unit that ends at the first fault. Holes pass.
pub struct UnitCheck {
    head: Head,
    checked_blocks: usize,
    sum: Sum,
}

impl UnitCheck {
    /// Reads both heads.
    pub fn new(source: &(impl Source + ?Sized)) -> Result<Self, UnitError> {
        let head = Head::read(source)?;
        head.check_front(source)?;
        Ok(Self { checked_blocks: 0, sum: Sum::after(head.start.previous), head })
    }

    /// What the unit states.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Checks about a megabyte. Returns whether all is checked.
    pub fn step(&mut self, source: &(impl Source + ?Sized)) -> Result<bool, UnitError> {
        let mut bytes = 0;
        while let Some(block) = self.head.blocks.get(self.checked_blocks) {
            if bytes >= STEP_BYTES {
                return Ok(false);
            }
            match block.read(source) {
                Ok(records) => {
                    let is_stated =
                        |record: &LogRecord| term_at(&self.head.terms, record.index) == Some(record.term);
                    if !records.iter().all(is_stated) {
                        return Err(UnitError::OtherId);
                    }
                    self.sum.add(&records);
                }
                Err(UnitError::Hole { .. }) => {}
                Err(error) => return Err(error),
            }
            bytes += block.plain_bytes as usize;
            self.checked_blocks += 1;
        }
        if self.sum.fits(&self.head) { Ok(true) } else { Err(UnitError::OtherId) }
    }
}

/// Checks a whole unit at once.
pub fn verify_unit(source: &(impl Source + ?Sized)) -> Result<Head, UnitError> {
    let mut check = UnitCheck::new(source)?;
    while !check.step(source)? {}
    Ok(check.head)
}

/// What the records of a unit add up to.
pub(super) struct Sum {
    hasher: IdHasher,
    payload_bytes: u64,
}

impl Sum {
    pub(super) fn after(previous: UnitId) -> Self {
        Self { hasher: IdHasher::after(previous), payload_bytes: 0 }
    }

    pub(super) fn add(&mut self, records: &[LogRecord]) {
        for record in records {
            self.hasher.add(record, crc32fast::hash(&record.payload));
            self.payload_bytes += record.payload.len() as u64;
        }
    }

    /// Whether it is what the head states, after all blocks were added.
    pub(super) fn fits(&self, head: &Head) -> bool {
        head.blocks.iter().any(Block::is_hole)
            || (self.hasher.id() == head.id && self.payload_bytes == head.payload_bytes)
    }
}
