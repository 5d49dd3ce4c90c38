//! Begins a group of a restored node with a checkpoint: its tables and the units before it are copied, and not made again.
//!
//! Invariants: a damaged checkpoint leaves nothing behind, and an older one is tried; no record is lost that the plan does not name.

use std::io::Write as _;

use tercet_backup::{Checkpoint, CheckpointName, Point, Repository};
use tercet_clearing::Notice;
use tercet_datadir::codec::TAG_PROPOSAL;
use tercet_datadir::rebirth::{Bequest, Builder, Heir};
use tercet_ledger::ledger::ProposalView;
use tercet_storage::LogRecord;
use tercet_storage::table::TableId;

use super::ahead::ahead;
use super::error::{Defect, RestoreError};
use super::host::Host;
use super::plan::{GroupCut, Start};

/// Where the units before a checkpoint go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OldUnits {
    Copied,
    /// The node gets their heads, and reads their records from the backup.
    Offloaded,
}

fn copy_tables(
    host: &dyn Host,
    repository: &Repository,
    checkpoint: &Checkpoint,
    heir: &Heir,
) -> Result<(), RestoreError> {
    let progress = host.progress(checkpoint.tables.iter().map(|table| table.bytes >> 20).sum(), "MiB");
    let mut files = checkpoint.tables.iter().map(|table| (table, table.bytes, None));
    let (parts, mut open) =
        (checkpoint.tables.iter().flat_map(|table| checkpoint.parts_of(table)), files.next());
    let read = |part: &_| Ok(repository.read_part(part)?);
    ahead(host, &parts.collect::<Vec<_>>(), read, |bytes| {
        let Some((table, left, file)) = &mut open else { return Ok(()) };
        let create = || heir.create_table(checkpoint.name.group, TableId(table.id));
        let file = file
            .take()
            .map_or_else(create, Ok)
            .map(|made| file.insert(made))
            .map_err(RestoreError::Writing)?;
        file.write_all(bytes).map_err(RestoreError::Writing)?;
        progress(bytes.len() as u64 >> 20);
        *left -= bytes.len() as u64;
        if *left == 0 {
            file.sync().map_err(RestoreError::Writing)?;
            open = files.next();
        }
        Ok(())
    })
}

/// Gives the builder a checkpoint's state.
fn install(
    host: &dyn Host,
    repository: &Repository,
    name: CheckpointName,
    builder: &mut Builder,
) -> Result<Checkpoint, RestoreError> {
    let (checkpoint, heir) = (repository.checkpoint(name)?, builder.heir());
    let rows = repository.read_rows(&checkpoint)?;
    if let Err(error) = copy_tables(host, repository, &checkpoint, &heir) {
        let remove = |table: &tercet_backup::StateFile| heir.remove_table(name.group, TableId(table.id));
        return Err(checkpoint
            .tables
            .iter()
            .try_for_each(remove)
            .map_or_else(RestoreError::Writing, |()| error));
    }
    builder.resume(name.group, &rows)?;
    Ok(checkpoint)
}

/// The leader's time at the last proposal among these records.
fn ended_us(records: &[LogRecord]) -> Option<i64> {
    let proposal = records.iter().rfind(|record| record.tag == TAG_PROPOSAL)?;
    Some(ProposalView::parse(&proposal.payload).ok()?.header().leader_clock_us)
}

fn copy_units(
    host: &dyn Host,
    repository: &Repository,
    checkpoint: &Checkpoint,
    start: &Start,
    old: OldUnits,
    heir: &Heir,
) -> Result<(), RestoreError> {
    let (group, numbers) = (checkpoint.name.group, (0..checkpoint.units.len()).collect::<Vec<_>>());
    let is_planned = |hole: &std::ops::RangeInclusive<u64>| {
        start.lost_records.iter().any(|[first, last]| first <= hole.start() && hole.end() <= last)
    };
    let fetch = |number: &usize| {
        let unit = &checkpoint.units[*number];
        let has_loss = start.lost_records.iter().any(|[first, _]| (unit.first..=unit.last).contains(first));
        // Whatever is unusual about a unit is judged on all its bytes.
        if old == OldUnits::Offloaded
            && !has_loss
            && let Ok((head, records)) = repository.unit_end(group, unit)
            && let Some(ended_us) = ended_us(&records).filter(|_| head.holes().is_empty())
        {
            return Ok(Bequest::Head(Box::new(head), ended_us));
        }
        let (plain, head) = repository.rescue_unit(checkpoint, *number)?;
        if !head.holes().iter().all(is_planned) {
            let object = format!("{}/{}", repository.cluster(), unit.name(group));
            return Err(Defect::UnplannedLoss { object, lost: head.holes() }.into());
        }
        heir.write_unit(plain).map_err(RestoreError::Writing)
    };
    let progress = host.progress(numbers.len() as u64, "units");
    ahead(
        host,
        &numbers,
        |number| fetch(number).map(Some),
        |unit| {
            progress(1);
            unit.take().into_iter().try_for_each(|unit| heir.take(unit)).map_err(RestoreError::Writing)
        },
    )
}

/// Begins a group with the plan's checkpoint, or else with the newest other one before the cut. Returns the first record that the builder
/// still needs.
///
/// # Errors
/// A unit is damaged.
pub(super) fn begin(
    host: &dyn Host,
    repository: &Repository,
    point: &Point,
    cut: &GroupCut,
    start: &Start,
    old: OldUnits,
    builder: &mut Builder,
) -> Result<u64, RestoreError> {
    let mut names = repository.checkpoints_before(point, cut.group)?;
    names.retain(|name| name.index <= cut.last_index);
    names.sort_by_key(|name| name.to_string() == start.checkpoint);
    while let Some(name) = names.pop() {
        match install(host, repository, name, builder) {
            Ok(checkpoint) => {
                copy_units(host, repository, &checkpoint, start, old, &builder.heir())?;
                return Ok(checkpoint.unarchived());
            }
            Err(error) if error.is_damage() => {
                host.notify(Notice::DamageBypassed, &format!("{error}; that checkpoint is passed over"))
            }
            Err(error) => return Err(error),
        }
    }
    host.notify(
        Notice::DamageBypassed,
        &format!("group {} has no checkpoint any more, so its whole log is replayed", cut.group),
    );
    Ok(0)
}
