//! Deletes old points, and then the tails that no point names.
//!
//! A writer stores its tails before its point, but they end after those of its previous point. So no clock is needed to spare them: a
//! tail is deleted only if every point that is left reaches its end.
//!
//! Invariants: units, keys and each epoch's newest point stay; points go first, oldest first, so an interrupted prune leaves whole
//! points; nothing of an epoch is deleted before the objects that take its place have been read.

use std::collections::{BTreeMap, BTreeSet};

use tercet_storage::GroupId;

use crate::error::{Damage, Result, sift};
use crate::name::{EpochName, PointName, range};
use crate::point::{Piece, Point};
use crate::records::Follow;
use crate::repository::Repository;
use crate::store::side_by_side;
use crate::usage::Amount;

/// What a prune has deleted, or would delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pruned {
    /// The points.
    pub points: u64,
    /// The tails.
    pub tails: u64,
    /// The sizes of those tails.
    pub tail_bytes: u64,
    /// The points that are left.
    pub kept_points: u64,
    /// For each epoch that was left alone, an object of its newest point that is missing or damaged.
    pub damage: Vec<Damage>,
}

impl Repository {
    /// Deletes the points from before this time, except each epoch's newest, and then their tails.
    pub fn prune(&self, before_us: i64, is_dry_run: bool) -> Result<Pruned> {
        Ok(self.prune_before(before_us, i64::MAX, is_dry_run)?.0)
    }

    /// Like [`Self::prune`], for the points that are older than `keep_us` both by this clock and by the time of the newest point. It also
    /// returns the checkpoints that it has deleted.
    pub fn prune_keeping(&self, keep_us: i64, now_us: i64, is_dry_run: bool) -> Result<(Pruned, Amount)> {
        let newest = self.epochs()?.pop().map(|epoch| self.newest_good_point(epoch)).transpose()?;
        let newest_us = newest.and_then(|(point, _)| point).map(|point| point.time_us());
        let now_us = newest_us.map_or(now_us, |newest_us| newest_us.min(now_us));
        let before_us = if keep_us == 0 { i64::MAX } else { now_us.saturating_sub(keep_us) };
        self.prune_before(before_us, now_us, is_dry_run)
    }

    /// How many of an epoch's first points are old. One that is misdated or damaged is as old as the next that tells its time.
    fn count_old(&self, names: &[PointName], before_us: i64, now_us: i64) -> Result<usize> {
        // No point is younger than its name.
        let mut old = names.partition_point(|name| name.time_us < before_us);
        for (at, name) in names.iter().enumerate().skip(old) {
            match sift(self.point(*name))? {
                Ok(point) if point.time_us() < before_us => old = at + 1,
                Ok(point) if !point.is_dated_after(now_us) => break,
                _ => {}
            }
        }
        Ok(old)
    }

    fn prune_before(&self, before_us: i64, now_us: i64, is_dry_run: bool) -> Result<(Pruned, Amount)> {
        let (mut pruned, mut checkpoints) = (Pruned::default(), Amount::default());
        for epoch in self.epochs_of("points")? {
            let mut names = self.points(epoch)?;
            let Some((newest, older)) = names.split_last() else { continue };
            let old = &older[..self.count_old(older, before_us, now_us)?];
            if let Err(damage) = sift(self.check_replacements(*newest, old.first()))? {
                pruned.kept_points += names.len() as u64;
                pruned.damage.push(damage);
                continue;
            }
            let count = old.len();
            if is_dry_run {
                names.drain(..count);
            } else {
                for batch in old.chunks(1_000) {
                    self.store
                        .backend
                        .delete(&batch.iter().map(|name| self.path(name)).collect::<Vec<_>>())?;
                }
                // A writer that still saw its previous point has stored its new one before this listing.
                names = self.points(epoch)?;
            }
            pruned.points += count as u64;
            pruned.kept_points += names.len() as u64;
            for reached in self.prune_tails(epoch, &names, is_dry_run, &mut pruned)? {
                match sift(self.prune_checkpoints(epoch, reached, is_dry_run))? {
                    Ok(Amount { objects, bytes }) => {
                        checkpoints = Amount {
                            objects: checkpoints.objects + objects,
                            bytes: checkpoints.bytes + bytes,
                        };
                    }
                    Err(damage) => pruned.damage.push(damage),
                }
            }
        }
        Ok((pruned, checkpoints))
    }

    /// Checks that the newest point is complete, and reads those of its objects that the oldest point does not have.
    fn check_replacements(&self, newest: PointName, oldest: Option<&PointName>) -> Result<()> {
        let newest = self.point(newest)?;
        if let Some(damage) = self.missing(&newest)?.pop().or(self.unbridged(&newest)?.pop()) {
            return Err(damage.into());
        }
        let Some(oldest) = oldest else { return Ok(()) };
        let oldest = sift(self.point(*oldest))?.ok();
        for (group, of) in newest.numbered() {
            let known = oldest.as_ref().and_then(|oldest| oldest.groups.get(group as usize)?.unit);
            let marked = self.marked_units(group)?;
            for unit in self.chain(group, of.unit, known.map_or(0, |unit| unit.last + 1), Follow::Ids)?.units
            {
                self.check_unit(group, &unit, &marked)?;
            }
        }
        let known: BTreeSet<_> = oldest.iter().flat_map(Point::tails).collect();
        newest.tails().filter(|tail| !known.contains(tail)).try_for_each(|tail| self.fetch(&tail).map(drop))
    }

    /// Returns for each group the last record that all kept points reach.
    fn prune_tails(
        &self,
        epoch: EpochName,
        kept: &[PointName],
        is_dry_run: bool,
        pruned: &mut Pruned,
    ) -> Result<BTreeMap<GroupId, u64>> {
        let (mut reached, mut named) = (BTreeMap::<GroupId, u64>::new(), BTreeSet::new());
        for batch in kept.chunks(64) {
            for point in side_by_side(batch, |name| sift(self.point(*name)))?.into_iter().flatten() {
                for (group, of) in point.numbered() {
                    let least = reached.entry(group).or_insert(of.last.index);
                    *least = of.last.index.min(*least);
                }
                let places = point.tails().map(|tail| Piece::place(&tail));
                named.extend(places.filter(|(group, _, last)| Some(last) <= reached.get(group)));
            }
        }
        for (&group, &reached) in &reached {
            let dir = self.path(format_args!("tails/{epoch}/{group}"));
            // A tail may be the last copy of what a unit has lost.
            let holed = self.marked_units(group)?;
            let is_needless = |(first, last)| {
                last <= reached
                    && !named.contains(&(group, first, last))
                    && !holed.iter().any(|unit| first <= unit.last && unit.first <= last)
            };
            self.store.batches(&dir, |batch| {
                let needless = batch.iter().filter(|(name, _)| range(name).is_some_and(is_needless));
                let (names, sizes): (Vec<_>, Vec<u64>) =
                    needless.map(|(name, bytes)| (format!("{dir}/{name}"), *bytes)).unzip();
                pruned.tails += names.len() as u64;
                pruned.tail_bytes += sizes.iter().sum::<u64>();
                if is_dry_run { Ok(()) } else { self.store.backend.delete(&names) }
            })?;
        }
        Ok(reached)
    }
}
