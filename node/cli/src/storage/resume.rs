//! Replays a group of a backup from its newest checkpoint that serves, or from its first record.
//!
//! Invariants: a checkpoint that is damaged, or does not lead to the point's tally, is passed over and named; damage in the records after
//! it is never blamed on it; unless it is told to be quick, it reads every object that a restore will read.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;

use tercet_backup::{BackupError, Checkpoint, CheckpointName, Point, Repository, name_records};
use tercet_ledger::ledger::Ledger;
use tercet_storage::LogRecord;

pub(crate) use crate::common::borrower::Borrower;
use crate::common::exit::{Exit, Failure};
use crate::common::scratch::Scratch;
use crate::storage::ahead::ahead;
use crate::storage::replay::{Replay, read_ahead};

/// What is done about the objects before a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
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
pub(crate) type Records<'a> = dyn Iterator<Item = Result<LogRecord, Failure>> + 'a;

/// The checkpoint that a replay has begun with.
pub(crate) struct Begun {
    pub(crate) checkpoint: Checkpoint,
    /// The records that its units lack, which only [`Reading::Partial`] allows.
    pub(crate) lost: Vec<RangeInclusive<u64>>,
}

/// Replays the groups of one point.
pub(crate) struct Resumer<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) point: &'a Point,
    pub(crate) scratch: Option<&'a Path>,
    pub(crate) reading: Reading,
    /// Why checkpoints were passed over.
    pub(crate) passed: RefCell<BTreeSet<String>>,
}

impl Resumer<'_> {
    /// Notes damage that concerns only a checkpoint. Any other failure ends the work.
    fn pass_over(&self, name: CheckpointName, failure: Failure) -> Result<(), Failure> {
        if failure.exit != Exit::Verification {
            return Err(failure);
        }
        let note = format!(
            "{}; the checkpoint at record {} of group {} is passed over.",
            failure.message, name.index, name.group
        );
        self.passed.borrow_mut().insert(note);
        Ok(())
    }

    /// Opens the newest checkpoint that lies before the cut, and leaves the older ones in `names`.
    fn choose(
        &self,
        names: &mut Vec<CheckpointName>,
        is_before_cut: &dyn Fn(&Ledger) -> bool,
    ) -> Result<Option<(Borrower<'_>, Checkpoint, Ledger)>, Failure> {
        // Those below `before` are known to lie before the cut.
        let (mut before, mut probe, mut borrower) = (0, names.len().saturating_sub(1), None);
        while let Some(name) = names.get(probe).copied() {
            let index = borrower.take().map_or_else(|| Borrower::new(self.repository, self.scratch), Ok)?;
            match index.open(name) {
                Ok((_, ledger)) if !is_before_cut(&ledger) => names.truncate(probe),
                Ok((checkpoint, ledger)) if probe + 1 == names.len() => {
                    names.pop();
                    return Ok(Some((index, checkpoint, ledger)));
                }
                Ok(_) => before = probe + 1,
                Err(failure) => self.pass_over(names.remove(probe), failure)?,
            }
            (borrower, probe) =
                (Some(index), usize::midpoint(before, names.len()).min(names.len().saturating_sub(1)));
        }
        Ok(None)
    }

    /// Reads what a restore copies of a checkpoint: its tables, and the records between its units and its end.
    fn read_own(&self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        let parts: Vec<_> = checkpoint.parts().collect();
        ahead(&parts, |part| Ok(self.repository.read_part(part).map(drop)?), |()| Ok(()))?;
        let CheckpointName { group, index, .. } = checkpoint.name;
        let mut records = self.repository.records(self.point, group, checkpoint.unarchived()..=index);
        Ok(records.try_for_each(|record| record.map(drop))?)
    }

    /// Looks at a checkpoint's units, and returns the records that they lack.
    fn read_units(&self, checkpoint: &Checkpoint) -> Result<Vec<RangeInclusive<u64>>, Failure> {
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
            let why = format!(
                "{object} is damaged or missing: {} are lost, though a checkpoint has their effects",
                name_records(&holes)
            );
            Err(Failure::new(Exit::Verification, why))
        };
        ahead(&numbers, read, |holes| {
            lost.append(holes);
            Ok(())
        })?;
        Ok(lost)
    }

    fn records(
        &self,
        group: u32,
        first: u64,
    ) -> Result<impl Iterator<Item = Result<LogRecord, Failure>> + use<>, Failure> {
        let ranges = self.point.groups.get(group as usize).map(|end| (group, first..=end.last.index));
        Ok(read_ahead(self.repository, self.point, ranges.into_iter().collect())?.map(|read| Ok(read?.1)))
    }

    /// Lets `work` apply a group's records through the point's end, to a state that lies before the cut. It may be called again, with an
    /// older state.
    ///
    /// # Errors
    /// What `work` returns. Exit code 5: an object is damaged.
    pub(crate) fn replay<T>(
        &self,
        group: u32,
        is_before_cut: &dyn Fn(&Ledger) -> bool,
        mut work: impl FnMut(&mut Replay, &mut Records<'_>) -> Result<T, Failure>,
    ) -> Result<(T, Option<Begun>), Failure> {
        let listed =
            (self.reading != Reading::Replay).then(|| self.repository.checkpoints_before(self.point, group));
        let mut names =
            listed.transpose().map_err(|error: BackupError| Failure::from(error))?.unwrap_or_default();
        while let Some((borrower, checkpoint, ledger)) = self.choose(&mut names, is_before_cut)? {
            let name = checkpoint.name;
            // What a listing shows to be missing is judged as without the flag.
            let is_quick = self.reading == Reading::Quick
                && self.repository.missing(self.point)?.is_empty()
                && self.repository.holes(self.point)?.is_empty();
            if !is_quick && let Err(failure) = self.read_own(&checkpoint) {
                self.pass_over(name, failure)?;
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
                Err(failure) if is_log_at_fault.get() || failure.exit == Exit::Input => return Err(failure),
                Err(failure) => self.pass_over(name, borrower.blame(name, &failure.message))?,
            }
        }
        let scratch = Scratch::new(self.scratch, &[])?;
        Ok((work(&mut Replay::new(group, &scratch.index), &mut self.records(group, 0)?)?, None))
    }
}
