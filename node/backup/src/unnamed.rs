//! Finds tails and units that no point names. They show a round that was interrupted, or a point that is lost.
//!
//! Invariant: it only reads.

use crate::error::{Result, sift};
use crate::name::{EpochName, range};
use crate::point::{GroupPoint, Point};
use crate::repository::Repository;

impl Repository {
    /// The number of records that an epoch's tails of this group hold, with all before them.
    fn tails_end(&self, epoch: EpochName, group: u32) -> Result<u64> {
        let (dir, mut end) = (self.path(format_args!("tails/{epoch}/{group}")), 0);
        self.store
            .backend
            .list(&dir, "", &mut |name, _| end = range(name).map_or(end, |(_, last)| end.max(last + 1)))?;
        Ok(end)
    }

    /// The only epoch, and the number of records that its units of a group hold. `None` if there are several epochs.
    pub(crate) fn units_end(&self, group: u32) -> Result<Option<(EpochName, u64)>> {
        let mut epochs = self.epochs_of("points")?;
        epochs.extend(self.epochs_of("tails")?);
        let Some(only) = epochs.pop_first().filter(|_| epochs.is_empty()) else { return Ok(None) };
        let tails = Vec::from_iter(self.tail_ranges(only, group)?);
        Ok(sift(self.newest_unit(only, group, &tails))?.ok().flatten().map(|unit| (only, unit.last + 1)))
    }

    /// How many records the objects of a point's epoch hold beyond it.
    pub fn records_beyond(&self, point: &Point) -> Result<u64> {
        let beyond = |(group, of): (u32, &GroupPoint)| {
            let in_units = self.units_end(group)?.map_or(0, |(_, end)| end);
            Ok(self.tails_end(point.name.epoch, group)?.max(in_units).saturating_sub(of.last.index + 1))
        };
        point.numbered().map(beyond).sum()
    }

    /// The epochs that have tails and no point, in ascending order.
    pub fn epochs_without_point(&self) -> Result<Vec<EpochName>> {
        let mut found = Vec::new();
        for epoch in self.epochs_of("tails")? {
            if self.newest_name(epoch)?.is_none() && !self.groups_of(&format!("tails/{epoch}"))?.is_empty() {
                found.push(epoch);
            }
        }
        Ok(found)
    }
}
