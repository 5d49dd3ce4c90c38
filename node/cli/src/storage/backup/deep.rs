//! `backup verify --deep`: replays a point from its first record, and compares each checkpoint with the state that the replay has there.
//!
//! Invariants: a checkpoint is trusted only to pass a hole; memory does not grow with the keys.

use std::path::Path;
use std::sync::Arc;

use tercet_backup::{CheckpointName, Point, Repository};
use tercet_datadir::keys::SledKeys;
use tercet_ledger::ledger::Ledger;
use tercet_recovery::restore::RestoreError;
use tercet_recovery::restore::borrower::Borrower;
use tercet_recovery::restore::replay::{Replay, read_ahead};
use tercet_storage::table::TableId;

use crate::common::exit::Failure;
use crate::common::machine::Machine;

/// What a point holds, the cluster's own journals included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Replayed {
    pub(super) entries: u64,
    pub(super) journals: u64,
    /// Those that equal the replay.
    pub(super) checkpoints: u64,
}

/// Compares a checkpoint with the replay that has just reached it. `checked` are the tables that were read whole before.
fn compare(
    borrower: &Borrower<'_>,
    name: CheckpointName,
    replay: &mut Replay,
    checked: &mut Vec<TableId>,
) -> Result<(), RestoreError> {
    let (_, stored) = borrower.open(name)?;
    for table in stored.tables().list().iter().filter(|table| !checked.contains(&table.info().id)) {
        let mut check = table.check();
        while !check.step(u64::MAX).map_err(|error| borrower.blame(name, &error))? {}
    }
    *checked = stored.tables().list().iter().map(|table| table.info().id).collect();
    let replayed = Ledger::restore(name.group, Arc::new(SledKeys(replay.checkpoint()?.clone())));
    let replayed = replayed.and_then(|ledger| ledger.summed_digest());
    let replayed = replayed.map_err(|error| RestoreError::Scratch(error.into()))?;
    if stored.summed_digest().map_err(|error| borrower.blame(name, &error))? != replayed {
        return Err(
            borrower.blame(name, &"its state is not the one that the records give; delete this object")
        );
    }
    Ok(())
}

/// Replays a point into a scratch index below `scratch`, and compares the tallies and the checkpoints. It blocks.
///
/// # Errors
/// Exit code 5: an object is damaged, or a state differs.
pub(super) fn check_point(
    repository: &Repository,
    point: &Point,
    scratch: Option<&Path>,
) -> Result<Replayed, Failure> {
    let host = &Machine::new(scratch);
    let (mut replayed, holes) = (Replayed::default(), repository.holes(point)?);
    for (group, end) in point.numbered() {
        let (own, mut names) =
            (Borrower::new(host, repository)?, repository.checkpoints_before(point, group)?);
        let hole = holes.iter().rfind(|hole| hole.group == group).map(|hole| hole.unit.last);
        let mut replay = match hole.and_then(|hole| names.iter().find(|name| name.index >= hole)) {
            Some(name) => Replay::resume(own.open(*name)?.1, &own.scratch.index),
            None => Replay::new(group, &own.scratch.index),
        };
        let first = replay.ledger().applied().map_or(0, |(_, index)| index + 1);
        names.retain(|name| name.index >= first);
        let other = (!names.is_empty()).then(|| Borrower::new(host, repository)).transpose()?;
        let (mut names, mut checked) = (names.into_iter().peekable(), Vec::new());
        for read in read_ahead(host, repository, point, vec![(group, first..=end.last.index)])? {
            let record = read?.1;
            replay.apply(&record)?;
            while let Some((name, other)) =
                names.next_if(|name| name.index == record.index).zip(other.as_ref())
            {
                match compare(other, name, &mut replay, &mut checked) {
                    Ok(()) => replayed.checkpoints += 1,
                    // It was pruned meanwhile.
                    Err(error)
                        if error.is_damage()
                            && !repository.checkpoints(name.epoch, group)?.contains(&name) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        replay.ensure_at(end)?;
        replayed.entries += replay.ledger().entry_count();
        replayed.journals += replay.ledger().journal_count();
    }
    Ok(replayed)
}
