//! Compares a file on the disk with the unit that was written into it, in bounded steps.
//!
//! Invariant: every byte is compared, and every compressed block is decoded.

use std::io::Read;

use super::block::Form;
use super::error::UnitError;
use super::head::Head;
use super::types::STEP_BYTES;

pub(super) struct ReadBack {
    pub(super) head: Head,
    file: Box<dyn Read + Send>,
    checked_blocks: usize,
    part: Vec<u8>,
}

impl ReadBack {
    /// `file` is at its beginning.
    pub(super) fn new(head: Head, file: Box<dyn Read + Send>) -> Self {
        Self { head, file, checked_blocks: 0, part: Vec::new() }
    }

    fn read(&mut self, bytes: usize) -> Result<(), UnitError> {
        self.part.resize(bytes, 0);
        Ok(self.file.read_exact(&mut self.part)?)
    }

    fn expect(&mut self, head: &[u8]) -> Result<(), UnitError> {
        self.read(head.len())?;
        if self.part == head { Ok(()) } else { Err(UnitError::Head) }
    }

    /// Returns whether all is compared. After an error it is of no use.
    pub(super) fn step(&mut self) -> Result<bool, UnitError> {
        if self.checked_blocks == 0 {
            self.expect(&self.head.start.front())?;
        }
        let mut bytes = 0;
        while let Some(block) = self.head.blocks.get(self.checked_blocks).copied() {
            if bytes >= STEP_BYTES {
                return Ok(false);
            }
            self.read(block.whole_bytes())?;
            match block.form {
                Form::Zstd => drop(block.records(std::mem::take(&mut self.part))?),
                Form::Plain | Form::Hole => block.check(&self.part)?,
            }
            bytes += block.plain_bytes as usize;
            self.checked_blocks += 1;
        }
        self.expect(&self.head.encode())?;
        if self.file.read(&mut [0])? == 0 { Ok(true) } else { Err(UnitError::Head) }
    }
}
