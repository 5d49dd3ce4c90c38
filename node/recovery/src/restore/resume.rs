//! Replays a group of a backup from its newest checkpoint that serves, or from its first record.
//!
//! Invariants: a checkpoint that is damaged, or does not lead to the point's tally, is passed over and named; damage in the records after
//! it is never blamed on it; unless it is told to be quick, it reads every object that a restore will read.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use tercet_backup::{Checkpoint, CheckpointName, Point, Repository};
use tercet_ledger::ledger::Ledger;
use tercet_storage::LogRecord;

use super::ahead::ahead;
use super::borrower::Borrower;
use super::error::{Defect, RestoreError};
use super::host::Host;
use super::replay::{Replay, read_ahead};

/// What is done about the objects before a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// No checkpoint is used.
    Replay,
    /// They are read, and must be intact.
    Whole,
    /// They are only listed.
    Quick,
    /// They are read, and the units may have lost records.
    Partial,
}

/// The records that are to be applied.
pub(super) type Records<'a> = dyn Iterator<Item = Result<LogRecord, RestoreError>> + 'a;

/// The checkpoint that a replay has begun with.
pub(super) struct Begun {
    pub(super) checkpoint: Checkpoint,
    /// The records that its units lack, which only [`Reading::Partial`] allows.
    pub(super) lost: Vec<RangeInclusive<u64>>,
}

/// Replays the groups of one point.
pub struct Resumer<'a> {
    pub(super) repository: &'a Repository,
    pub(super) point: &'a Point,
    pub(super) host: &'a dyn Host,
    pub(super) reading: Reading,
    /// Why checkpoints were passed over.
    pub(super) passed: RefCell<BTreeSet<String>>,
}

impl<'a> Resumer<'a> {
    pub fn new(host: &'a dyn Host, repository: &'a Repository, point: &'a Point, reading: Reading) -> Self {
        Self { repository, point, host, reading, passed: RefCell::default() }
    }

    /// Notes damage that concerns only a checkpoint. Any other failure ends the work.
    fn pass_over(&self, name: CheckpointName, error: RestoreError) -> Result<(), RestoreError> {
        if !error.is_damage() {
            return Err(error);
        }
        let note = format!(
            "{}; the checkpoint at record {} of group {} is passed over.",
            error, name.index, name.group
        );
        self.passed.borrow_mut().insert(note);
        Ok(())
    }

    /// Opens the newest checkpoint that lies before the cut, and leaves the older ones in `names`.
    fn choose(
        &self,
        names: &mut Vec<CheckpointName>,
        is_before_cut: &dyn Fn(&Ledger) -> bool,
    ) -> Result<Option<(Borrower<'_>, Checkpoint, Ledger)>, RestoreError> {
        // Those below `before` are known to lie before the cut.
        let (mut before, mut probe, mut borrower) = (0, names.len().saturating_sub(1), None);
        while let Some(name) = names.get(probe).copied() {
            let index = borrower.take().map_or_else(|| Borrower::new(self.host, self.repository), Ok)?;
            match index.open(name) {
                Ok((_, ledger)) if !is_before_cut(&ledger) => names.truncate(probe),
                Ok((checkpoint, ledger)) if probe + 1 == names.len() => {
                    names.pop();
                    return Ok(Some((index, checkpoint, ledger)));
                }
                Ok(_) => before = probe + 1,
                Err(error) => self.pass_over(names.remove(probe), error)?,
            }
            (borrower, probe) =
                (Some(index), usize::midpoint(before, names.len()).min(names.len().saturating_sub(1)));
        }
        Ok(None)
    }

    /// Reads what a restore copies of a checkpoint: its tables, and the records between its units and its end.
    fn read_own(&self, checkpoint: &Checkpoint) -> Result<(), RestoreError> {
        let parts: Vec<_> = checkpoint.parts().collect();
        ahead(self.host, &parts, |part| Ok(self.repository.read_part(part).map(drop)?), |()| Ok(()))?;
        let CheckpointName { group, index, .. } = checkpoint.name;
        let mut records = self.repository.records(self.point, group, checkpoint.unarchived()..=index);
        Ok(records.try_for_each(|record| record.map(drop))?)
    }

    /// Looks at a checkpoint's units, and returns the records that they lack.
    fn read_units(&self, checkpoint: &Checkpoint) -> Result<Vec<RangeInclusive<u64>>, RestoreError> {
        let (repository, group, mut lost) = (self.repository, checkpoint.name.group, Vec::new());
        let numbers: Vec<usize> = (0..checkpoint.units.len()).collect();
        let is_partial = self.reading == Reading::Partial;
        let read = |number: &usize| {
            let (holes, unit) =
                (repository.rescue_unit(checkpoint, *number)?.1.holes(), checkpoint.units[*number]);
            if holes.is_empty() || is_partial {
                return Ok(holes);
            }
            let object = format!("{}/{}", repository.cluster(), unit.name(group));
            Err(Defect::LostBeforeCheckpoint { object, lost: holes }.into())
        };
        ahead(self.host, &numbers, read, |holes| {
            lost.append(holes);
            Ok(())
        })?;
        Ok(lost)
    }

    fn records(
        &self,
        group: u32,
        first: u64,
    ) -> Result<impl Iterator<Item = Result<LogRecord, RestoreError>> + use<'a>, RestoreError> {
        let ranges = self.point.groups.get(group as usize).map(|end| (group, first..=end.last.index));
        Ok(read_ahead(self.host, self.repository, self.point, ranges.into_iter().collect())?
            .map(|read| Ok(read?.1)))
    }

    /// Lets `work` apply a group's records through the point's end, to a state that lies before the cut. It may be called again, with an
    /// older state.
    ///
    /// # Errors
    /// What `work` returns. Or an object is damaged.
    pub(super) fn replay<T>(
        &self,
        group: u32,
        is_before_cut: &dyn Fn(&Ledger) -> bool,
        mut work: impl FnMut(&mut Replay, &mut Records<'_>) -> Result<T, RestoreError>,
    ) -> Result<(T, Option<Begun>), RestoreError> {
        let listed =
            (self.reading != Reading::Replay).then(|| self.repository.checkpoints_before(self.point, group));
        let mut names = listed.transpose()?.unwrap_or_default();
        while let Some((borrower, checkpoint, ledger)) = self.choose(&mut names, is_before_cut)? {
            let name = checkpoint.name;
            // What a listing shows to be missing is judged as without the flag.
            let is_quick = self.reading == Reading::Quick
                && self.repository.missing(self.point)?.is_empty()
                && self.repository.holes(self.point)?.is_empty();
            if !is_quick && let Err(error) = self.read_own(&checkpoint) {
                self.pass_over(name, error)?;
                continue;
            }
            let is_log_at_fault = Cell::new(false);
            let mut records =
                self.records(group, name.index + 1)?.inspect(|record| is_log_at_fault.set(record.is_err()));
            match work(&mut Replay::resume(ledger, &borrower.scratch.index), &mut records) {
                Ok(done) => {
                    let lost = if is_quick { Vec::new() } else { self.read_units(&checkpoint)? };
                    return Ok((done, Some(Begun { checkpoint, lost })));
                }
                Err(error) if is_log_at_fault.get() || error.is_input() => return Err(error),
                Err(error) => self.pass_over(name, borrower.blame(name, &error))?,
            }
        }
        let scratch = self.host.scratch_index()?;
        Ok((work(&mut Replay::new(group, &scratch.index), &mut self.records(group, 0)?)?, None))
    }
}
