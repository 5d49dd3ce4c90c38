//! Reads offloaded units back. The backups may hold their only copies, and a listing does not show a changed byte.
//!
//! Invariants: a unit that a node calls damaged is read in the next round; of the others, a bounded random sample is read each hour;
//! damage is reported in every round until it is repaired.

use std::collections::BTreeSet;

use rand::seq::SliceRandom as _;
use tercet_storage::GroupId;

use crate::copier::Copier;
use crate::error::{Damage, Result, sift};
use crate::point::{Piece, Point};
use crate::records::Follow;

/// Size of a sample, for all groups together. Each group's last unit may exceed it.
const SAMPLE_BYTES: u64 = 128 << 20;
const SAMPLE_EVERY_US: u64 = 3_600_000_000;

/// What a writer remembers between rounds. A unit is identified by its group and its first index.
#[derive(Default)]
pub(crate) struct Scrubber {
    sampled_us: Option<i64>,
    /// Suspects that were intact in this store, and are not read again before the next sample.
    cleared: BTreeSet<(GroupId, u64)>,
    damaged: BTreeSet<(GroupId, u64)>,
}

impl Scrubber {
    /// Reads the units that are due, and repairs them from the cluster. Returns the damage that remains.
    pub(crate) fn run(&mut self, copier: &mut Copier<'_>, point: &Point) -> Result<Vec<Damage>> {
        let now_us = copier.view.time_us;
        let is_due = self.sampled_us.is_none_or(|at_us| at_us.abs_diff(now_us) >= SAMPLE_EVERY_US);
        if is_due {
            self.cleared.clear();
        }
        let mut damage = Vec::new();
        for (group, _) in point.numbered() {
            let sample_bytes = if is_due { SAMPLE_BYTES / point.groups.len() as u64 } else { 0 };
            damage.extend(self.read_group(copier, point, group, sample_bytes)?);
        }
        if is_due {
            self.sampled_us = Some(now_us);
        }
        Ok(damage)
    }

    fn read_group(
        &mut self,
        copier: &mut Copier<'_>,
        point: &Point,
        group: GroupId,
        mut sample_bytes: u64,
    ) -> Result<Vec<Damage>> {
        let (repository, offloaded) = (copier.repository, copier.log.offloaded(group));
        let mut suspects: BTreeSet<_> = offloaded.suspects.iter().map(|first| (group, *first)).collect();
        suspects.retain(|suspect| !self.cleared.contains(suspect));
        suspects.extend(self.damaged.range((group, 0)..=(group, u64::MAX)));
        if suspects.is_empty() && (offloaded.units == 0 || sample_bytes == 0) {
            return Ok(Vec::new());
        }
        let chain = repository.chain(group, point.groups[group as usize].unit, 0, Follow::Names)?;
        let mut units: Vec<_> = (0..).zip(chain.units.into_iter().rev()).collect();
        units.shuffle(&mut rand::rng());
        let (marked, mut remaining) = (repository.marked_units(group)?, Vec::new());
        for (number, unit) in units {
            let key = (group, unit.first);
            let is_sampled = number < offloaded.units && sample_bytes > 0;
            if !is_sampled && !suspects.contains(&key) {
                continue;
            }
            let damage = match sift(repository.check_unit(group, &unit, &marked))? {
                Ok(bytes) => {
                    sample_bytes = sample_bytes.saturating_sub(bytes);
                    None
                }
                Err(damage) => copier.repair(Piece::Unit(group, unit), damage)?,
            };
            if let Some(damage) = damage {
                self.damaged.insert(key);
                remaining.push(damage);
            } else {
                self.damaged.remove(&key);
                self.cleared.extend(suspects.get(&key));
            }
        }
        Ok(remaining)
    }
}
