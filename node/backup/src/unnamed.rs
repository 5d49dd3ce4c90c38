//! Finds tails that no point names. They show a round that was interrupted, or a point that is lost.
//!
//! Invariant: it only lists names.

use crate::error::Result;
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

    /// How many records the tails of a point's epoch hold beyond it.
    pub fn records_beyond(&self, point: &Point) -> Result<u64> {
        let beyond = |(group, of): (u32, &GroupPoint)| {
            Ok(self.tails_end(point.name.epoch, group)?.saturating_sub(of.last.index + 1))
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
