//! Carries a plan out for one node: the log behind each checkpoint is downloaded, applied and stored in one pass.
//!
//! Invariant: a directory is finished only if every group has the plan's tally, and every journal the plan's seq and chain hash.

use std::path::Path;

use tercet_backup::{BackupError, ClusterId, EpochName, Point, PointName, Repository};
use tercet_datadir::rebirth::{Birth, BuildError, Builder, Dropped};
use tercet_ledger::epoch::Epoch;
use tercet_proto::topology::Topology;
use tercet_storage::cipher::WrappingKeys;

use super::choose::MEND;
use super::inherit::{self, OldUnits};
use super::plan::{DroppedCluster, Plan};
use super::survey::group_cut;
use crate::common::exit::{Exit, Failure};
use crate::common::output::hex;
use crate::storage::replay::read_ahead;

impl From<BuildError> for Failure {
    fn from(error: BuildError) -> Self {
        match error {
            BuildError::Input(why) => Self::input(why),
            BuildError::Identity(error) => error.into(),
            other => Self::failed(other.to_string()),
        }
    }
}

/// Reads a field of the plan.
pub(super) fn field<T: std::str::FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, Failure> {
    text.parse().map_err(|error| Failure::input(format!("the plan has {text:?}: {error}")))
}

fn dropped(cluster: &DroppedCluster) -> Result<Dropped, Failure> {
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
/// Exit code 5: no point reaches as far as the plan.
pub(super) fn point_for(repository: &Repository, plan: &Plan) -> Result<Point, Failure> {
    let name: PointName = field(&plan.backup.point)?;
    let reaches = |point: &Point| {
        point.groups.len() == plan.groups.len()
            && point.groups.iter().zip(&plan.groups).all(|(held, cut)| held.last.index >= cut.last_index)
    };
    match repository.point(name) {
        Err(BackupError::Damaged(damage)) => {
            repository.newest_good_point(name.epoch)?.0.filter(reaches).ok_or_else(|| {
                Failure::new(
                    Exit::Verification,
                    format!("{damage}, and no other point reaches as far as the plan"),
                )
            })
        }
        point => Ok(point?),
    }
}

/// Builds a node's directory in `dir`, which is encrypted if there are `keys`. It blocks.
///
/// # Errors
/// Exit code 5: an object is damaged, or the records do not give what the plan states.
pub(super) fn build(
    (repository, point): (&Repository, &Point),
    plan: &Plan,
    (node, dir): (&str, &Path),
    (keys, old): (&WrappingKeys, OldUnits),
) -> Result<(), Failure> {
    let cluster_id = field::<ClusterId>(&plan.cluster_id)?.0;
    let birth = Birth { cluster_id, topology: Topology::parse(&plan.topology)?, access: plan.access.clone() };
    let mut builder = Builder::begin(dir, node, birth, keys)?;
    // Damage sets `until`, too, but drops nothing on purpose.
    let is_cut_by_damage = plan.notes.iter().any(|note| note == super::CUT_BY_DAMAGE);
    builder.set_has_target(plan.through.is_some() || plan.until.is_some() && !is_cut_by_damage);
    builder.set_dropped(plan.dropped.iter().map(dropped).collect::<Result<_, _>>()?);
    let mut ranges = Vec::new();
    for cut in &plan.groups {
        let start = plan.checkpoints.iter().find(|start| start.group == cut.group);
        let first = start.map(|start| inherit::begin((repository, point), (cut, start), old, &mut builder));
        ranges.push((cut.group, first.transpose()?.unwrap_or(0)..=cut.last_index));
    }
    for read in read_ahead(repository, point, ranges)? {
        let (group, record) = read.map_err(|failure| match failure.exit {
            Exit::Verification => Failure::new(failure.exit, format!("{}. {MEND}", failure.message)),
            _ => failure,
        })?;
        builder.push(group, record)?;
    }
    let differs = |what: String| {
        Err(Failure::new(Exit::Verification, format!("the backup's records do not give {what}")))
    };
    if let Some(cut) =
        plan.groups.iter().find(|cut| builder.ledger(cut.group).map(group_cut).as_ref() != Some(*cut))
    {
        return differs(format!("the plan's tally for record {} of group {}", cut.last_index, cut.group));
    }
    for journal in &plan.journals {
        let head =
            builder.ledger(journal.group).and_then(|ledger| Some(ledger.journal(&journal.name)?.head()));
        if head.map(|head| (head.seq, hex(&head.chain_hash)))
            != journal.last_seq.zip(journal.chain_hash.clone())
        {
            return differs(format!("the plan's chain hash for journal {}", journal.name));
        }
    }
    Ok(builder.finish().map(drop)?)
}
