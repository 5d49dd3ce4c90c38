//! Verifies, prunes and counts the checkpoints of a backup.
//!
//! Invariants: every point that stays keeps the newest checkpoint before it, and every hole the first behind it; nothing is deleted before
//! the files that take its place have been read; a checkpoint goes before its files; the files of one that is being stored are spared.

use std::collections::{BTreeMap, BTreeSet};

use tercet_storage::GroupId;

use super::{CheckpointName, Part};
use crate::error::{Damage, Result, sift};
use crate::name::{EpochName, decimal};
use crate::repository::Repository;
use crate::store::side_by_side;
use crate::usage::Amount;
use crate::verify::{Kind, Verified};

/// Of a group's checkpoints, in ascending order, those that are not needed for points from `reached` on, nor behind these holes.
fn needless(indexes: &[u64], reached: u64, hole_ends: &[u64]) -> Vec<u64> {
    let older = &indexes[..indexes.partition_point(|index| *index <= reached).saturating_sub(1)];
    let behind_holes: BTreeSet<_> =
        hole_ends.iter().filter_map(|end| indexes.iter().find(|index| *index >= end)).collect();
    older.iter().filter(|index| !behind_holes.contains(index)).copied().collect()
}

impl Repository {
    fn all_checkpoints(&self) -> Result<Vec<CheckpointName>> {
        let mut all = Vec::new();
        for epoch in self.epochs_of("checkpoints")? {
            for group in self.groups_of(&format!("checkpoints/{epoch}"))? {
                all.extend(self.checkpoints(epoch, group)?);
            }
        }
        Ok(all)
    }

    /// The number of checkpoints, and the size of all their files.
    pub fn checkpoint_usage(&self) -> Result<Amount> {
        let mut names = self.all_checkpoints()?;
        let mut amount = Amount { objects: names.len() as u64, bytes: 0 };
        names.dedup_by_key(|name| (name.epoch, name.group));
        for name in names {
            amount.bytes += self.listed_parts(name)?.values().sum::<u64>();
        }
        Ok(amount)
    }

    /// Reads every checkpoint, and each of their files once.
    pub(crate) fn verify_checkpoints(
        &self,
        found: &mut Verified,
        on_progress: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let mut known: BTreeMap<Part, Option<Damage>> = BTreeMap::new();
        for name in self.all_checkpoints()? {
            let checkpoint = sift(self.checkpoint(name))?;
            let parts: Vec<Part> = checkpoint.iter().flat_map(super::Checkpoint::parts).collect();
            let new: Vec<&Part> = parts.iter().filter(|part| !known.contains_key(part)).collect();
            for batch in new.chunks(4) {
                for (part, read) in
                    batch.iter().zip(side_by_side(batch, |part| sift(self.read_part(part).map(drop)))?)
                {
                    if read.is_ok() {
                        found.count(Kind::Checkpoint, Ok(tercet_storage::cipher::stored_len(part.bytes)));
                    }
                    known.insert((*part).clone(), read.err());
                }
                on_progress(found.bytes);
            }
            let of_parts = parts.iter().filter_map(|part| known.get(part)?.clone());
            let damage: Vec<Damage> =
                checkpoint.as_ref().err().cloned().into_iter().chain(of_parts).collect();
            if let Ok(checkpoint) = &checkpoint {
                found.count(
                    Kind::Checkpoint,
                    Ok(tercet_storage::cipher::stored_len(checkpoint.encode().len() as u64)),
                );
            }
            // It may have been pruned meanwhile.
            if !damage.is_empty() && self.exists(name)? {
                damage.into_iter().for_each(|damage| found.note(Kind::Checkpoint, damage));
                found.broken.push(self.path(name));
            }
        }
        Ok(())
    }

    /// The objects of these checkpoints' files.
    fn parts_of_all(&self, names: &[CheckpointName]) -> Result<BTreeSet<Part>> {
        let mut parts = BTreeSet::new();
        names.iter().try_for_each(|name| self.checkpoint(*name).map(|read| parts.extend(read.parts())))?;
        Ok(parts)
    }

    /// Deletes the checkpoints that no point from `reached` on needs, and then the files that none lists. Returns their number and size.
    pub(crate) fn prune_checkpoints(
        &self,
        epoch: EpochName,
        (group, reached): (GroupId, u64),
        is_dry_run: bool,
    ) -> Result<Amount> {
        let names = self.checkpoints(epoch, group)?;
        let Some(newest) = names.last().copied() else { return Ok(Amount::default()) };
        let indexes: Vec<u64> = names.iter().map(|name| name.index).collect();
        let hole_ends: Vec<u64> = self.marked_units(group)?.iter().map(|unit| unit.last).collect();
        let mut doomed = needless(&indexes, reached, &hole_ends);
        // A takeover may have dropped the records of the newest, and goes on from an older one.
        for later in self.epochs()?.into_iter().filter(|other| other.number > epoch.number) {
            if !doomed.is_empty()
                && let (Some(point), _) = self.newest_good_point(later)?
            {
                let inherited =
                    self.checkpoints_before(&point, group)?.into_iter().rfind(|it| it.epoch == epoch);
                doomed.retain(|index| inherited.is_none_or(|it| it.index != *index));
            }
        }
        let (doomed, mut kept): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| doomed.contains(&name.index));
        if let (Some(oldest), Some(heir)) =
            (doomed.first(), kept.iter().find(|name| Some(*name) > doomed.last()))
        {
            let (heir, known) =
                (self.checkpoint(*heir)?, sift(self.parts_of_all(&[*oldest]))?.unwrap_or_default());
            self.ensure_listed(&heir)?;
            heir.parts()
                .filter(|part| !known.contains(part))
                .try_for_each(|part| self.read_part(&part).map(drop))?;
        }
        if !is_dry_run {
            self.store.backend.delete(&doomed.iter().map(|name| self.path(name)).collect::<Vec<_>>())?;
            kept = self.checkpoints(epoch, group)?;
        }
        let named: BTreeSet<String> = self.parts_of_all(&kept)?.into_iter().map(|part| part.name).collect();
        // What is being stored is named after a later index than the newest checkpoint's.
        let is_old = |name: &str| {
            let since = name.rsplit('/').next().and_then(|name| decimal(name.split_once('-')?.0));
            since.is_some_and(|since| since < newest.index)
        };
        let mut unnamed = self.listed_parts(newest)?;
        unnamed.retain(|name, _| is_old(name) && !named.contains(name));
        let paths: Vec<String> = unnamed.keys().filter(|_| !is_dry_run).map(|name| self.path(name)).collect();
        paths.chunks(1_000).try_for_each(|batch| self.store.backend.delete(batch))?;
        Ok(Amount { objects: doomed.len() as u64, bytes: unnamed.values().sum() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_point_and_each_hole_keep_a_checkpoint() {
        for (reached, holes, expected) in [
            (5, &[][..], &[][..]),
            (19, &[], &[]),
            (20, &[], &[10]),
            (99, &[], &[10, 20]),
            (99, &[11], &[10]),
            (99, &[3, 40], &[20]),
        ] {
            assert_eq!(needless(&[10, 20, 30], reached, holes), expected, "{reached}, {holes:?}");
        }
    }
}
