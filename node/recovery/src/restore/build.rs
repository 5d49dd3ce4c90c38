//! Carries a plan out for one node: the log behind each checkpoint is downloaded, applied and stored in one pass.
//!
//! Invariant: a directory is finished only if every group has the plan's tally, and every journal the plan's seq and chain hash.

use tercet_backup::{BackupError, ClusterId, EpochName, Point, PointName, Repository};
use tercet_base::hex::encode as hex;
use tercet_datadir::rebirth::{Builder, Dropped, Reborn};
use tercet_ledger::epoch::Epoch;

use super::error::{Defect, RestoreError};
use super::host::Host;
use super::inherit::{self, OldUnits};
use super::plan::{CUT_BY_DAMAGE, DroppedCluster, Plan, field};
use super::replay::read_ahead;
use super::survey::group_cut;

fn dropped(cluster: &DroppedCluster) -> Result<Dropped, RestoreError> {
    let epoch = |name: &String| field(name).map(|EpochName { number, id }| Epoch { number, id });
    Ok(Dropped {
        cluster_id: field::<ClusterId>(&cluster.cluster_id)?.0,
        epochs: cluster.epochs.iter().map(epoch).collect::<Result<_, _>>()?,
        has_target: cluster.has_target,
    })
}

/// The point to read: the plan's, or if that is gone, the newest of its epoch. That holds the same records, and more.
///
/// # Errors
/// No point reaches as far as the plan.
pub(super) fn point_for(repository: &Repository, plan: &Plan) -> Result<Point, RestoreError> {
    let name: PointName = field(&plan.backup.point)?;
    let reaches = |point: &Point| {
        point.groups.len() == plan.groups.len()
            && point.groups.iter().zip(&plan.groups).all(|(held, cut)| held.last.index >= cut.last_index)
    };
    match repository.point(name) {
        Err(BackupError::Damaged(damage)) => Ok(repository
            .newest_good_point(name.epoch)?
            .0
            .filter(reaches)
            .ok_or(Defect::PlannedPoint(damage))?),
        point => Ok(point?),
    }
}

/// The time of the newest point, if it holds records that a plan to the end lacks. Such a plan is meant to lose nothing of the backup.
pub fn grown_until(repository: &Repository, plan: &Plan) -> Result<Option<i64>, RestoreError> {
    let epoch = field::<PointName>(&plan.backup.point)?.epoch;
    let has_more = |point: &Point| {
        point.groups.iter().zip(&plan.groups).any(|(held, cut)| held.last.index > cut.last_index)
    };
    let newest = repository.newest_good_point(epoch)?.0;
    Ok(newest.filter(|newest| plan.until.is_none() && has_more(newest)).map(|newest| newest.time_us()))
}

/// Fills and finishes a node, whose builder was begun with [`Plan::birth`]. It blocks.
///
/// # Errors
/// An object is damaged, or the records do not give what the plan states.
pub fn build(
    host: &dyn Host,
    repository: &Repository,
    point: &Point,
    plan: &Plan,
    mut builder: Builder,
    old: OldUnits,
) -> Result<Reborn, RestoreError> {
    // Damage sets `until`, too, but drops nothing on purpose.
    let is_cut_by_damage = plan.notes.iter().any(|note| note == CUT_BY_DAMAGE);
    builder.set_has_target(plan.through.is_some() || plan.until.is_some() && !is_cut_by_damage);
    builder.set_dropped(plan.dropped.iter().map(dropped).collect::<Result<_, _>>()?);
    let mut ranges = Vec::new();
    for cut in &plan.groups {
        let start = plan.checkpoints.iter().find(|start| start.group == cut.group);
        let first = start.map(|start| inherit::begin(host, repository, point, cut, start, old, &mut builder));
        ranges.push((cut.group, first.transpose()?.unwrap_or(0)..=cut.last_index));
    }
    for read in read_ahead(host, repository, point, ranges)? {
        let (group, record) = match read {
            Err(error) if error.is_damage() => return Err(Defect::PlannedRecord(Box::new(error)).into()),
            read => read?,
        };
        builder.push(group, record)?;
    }
    if let Some(cut) =
        plan.groups.iter().find(|cut| builder.ledger(cut.group).map(group_cut).as_ref() != Some(*cut))
    {
        return Err(Defect::PlannedTally { group: cut.group, index: cut.last_index }.into());
    }
    for journal in &plan.journals {
        let head =
            builder.ledger(journal.group).and_then(|ledger| Some(ledger.journal(&journal.name)?.head()));
        if head.map(|head| (head.seq, hex(&head.chain_hash)))
            != journal.last_seq.zip(journal.chain_hash.clone())
        {
            return Err(Defect::PlannedChain(journal.name.clone()).into());
        }
    }
    Ok(builder.finish()?)
}
