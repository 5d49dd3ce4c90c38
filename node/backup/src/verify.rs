//! Reads every object of a backup, and checks that every point has its objects.
//!
//! Invariants: it only reads; what a prune deletes meanwhile is no finding; of each point only the name stays in memory, and nothing of
//! a tail that is intact.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use tercet_storage::archive::verify_unit;
use tercet_storage::{GroupId, cipher};

use crate::error::{Damage, Fault, Result, sift};
use crate::name::{EpochName, PointName, Unit, range, tail_name};
use crate::point::{Holes, Piece, Point};
use crate::records::Follow;
use crate::repository::Repository;
use crate::store::side_by_side;

/// Larger objects are read one at a time.
const SMALL_BYTES: u64 = 1 << 20;

/// What a damaged object is.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Key,
    Point,
    /// A tail that no point names.
    Unused,
    Records(Piece),
    /// A checkpoint, or an object of its files.
    Checkpoint,
    /// A unit with holes that no checkpoint lies behind.
    Unbridged,
}

/// What a verification has found.
#[derive(Debug, Default)]
pub struct Verified {
    /// The objects that were read and are intact.
    pub objects: u64,
    /// Their sizes.
    pub bytes: u64,
    /// The newest point of each epoch that can be read, in ascending order.
    pub newest: Vec<Point>,
    /// The records beyond the newest point of all. A round is under way or was interrupted, or its point is lost.
    pub unnamed_records: u64,
    /// The records that are lost on every node, and that those points lack.
    pub holes: Vec<Holes>,
    /// The objects of the checkpoints that cannot be restored from.
    pub(crate) broken: Vec<String>,
    pub(crate) findings: BTreeMap<String, (Kind, Damage)>,
}

impl Verified {
    /// The objects that are missing or damaged, in the order of their names.
    pub fn damage(&self) -> Vec<Damage> {
        self.findings.values().map(|(_, damage)| damage.clone()).collect()
    }

    pub(crate) fn note(&mut self, kind: Kind, damage: Damage) {
        self.findings.entry(damage.object.clone()).or_insert((kind, damage)).0 = kind;
    }

    /// Takes the size of an object that was listed, or its damage. It may have been pruned since.
    pub(crate) fn count(&mut self, kind: Kind, read: std::result::Result<u64, Damage>) {
        match read {
            Ok(bytes) => (self.objects, self.bytes) = (self.objects + 1, self.bytes + bytes),
            Err(damage) if damage.fault == Fault::Missing && !matches!(kind, Kind::Records(_)) => {}
            Err(damage) => self.note(kind, damage),
        }
    }
}

impl Repository {
    /// Checks everything. `on_progress` hears the bytes that were read so far.
    pub fn verify(&self, on_progress: &mut dyn FnMut(u64)) -> Result<Verified> {
        let mut found = Verified::default();
        let forms = self.wrapped().read()?;
        self.wrapped()
            .damage(&forms, self.wrappers.available())
            .into_iter()
            .for_each(|damage| found.note(Kind::Key, damage));
        for form in forms {
            if !found.findings.contains_key(&self.wrapped().name(form.key, form.wrapper)) {
                found.count(Kind::Key, Ok(form.bytes.len() as u64));
            }
        }
        let mut ends = BTreeMap::new();
        for group in self.groups_of("units")? {
            if let Some((epoch, end)) = self.units_end(group)? {
                ends.insert((epoch, group), end);
            }
            let marked = self.marked_units(group)?;
            self.check_all(&format!("units/{group}"), &mut found, on_progress, &|name| {
                let unit = Unit::parse(name)?;
                Some((Kind::Records(Piece::Unit(group, unit)), self.check_unit(group, &unit, &marked)))
            })?;
        }
        for epoch in self.epochs_of("tails")? {
            for group in self.groups_of(&format!("tails/{epoch}"))? {
                let end = AtomicU64::new(ends.get(&(epoch, group)).copied().unwrap_or(0));
                let check = |name: &str| {
                    let (first, last) = range(name)?;
                    end.fetch_max(last + 1, Ordering::Relaxed);
                    Some((Kind::Unused, self.check_tail(epoch, group, (first, last))))
                };
                self.check_all(&format!("tails/{epoch}/{group}"), &mut found, on_progress, &check)?;
                ends.extend(Some(((epoch, group), end.into_inner())).filter(|(_, end)| *end > 0));
            }
        }
        let (mut lost, mut given_up_us) = (Vec::new(), BTreeSet::new());
        for epoch in self.epochs_of("points")? {
            self.check_points(epoch, &mut found, &mut lost, &mut given_up_us)?;
        }
        for name in lost.into_iter().filter(|name| !given_up_us.contains(&name.time_us)) {
            found.note(Kind::Point, Damage::missing(self.path(name)));
        }
        self.verify_checkpoints(&mut found, on_progress)?;
        for point in found.newest.clone() {
            self.unbridged(&point)?.into_iter().for_each(|damage| found.note(Kind::Unbridged, damage));
            let new: Vec<_> =
                self.holes(&point)?.into_iter().filter(|it| !found.holes.contains(it)).collect();
            found.holes.extend(new);
        }
        // A restore takes the highest epoch that has a point.
        let newest = found.newest.last().cloned();
        for ((epoch, group), end) in ends {
            let Some(point) = newest.as_ref().filter(|point| point.name.epoch.number <= epoch.number) else {
                continue;
            };
            if point.name.epoch == epoch {
                let reached = point.groups.get(group as usize).map_or(0, |of| of.last.index + 1);
                found.unnamed_records += end.saturating_sub(reached);
            } else if self.newest_name(epoch)?.is_none() {
                let why =
                    "this epoch has tails and no point, so a restore would take an earlier one".to_owned();
                found.note(
                    Kind::Point,
                    Damage { why, ..Damage::missing(self.path(format_args!("points/{epoch}"))) },
                );
            }
        }
        if found.newest.is_empty() && found.findings.is_empty() {
            let why = "no point is complete, so nothing can be restored".to_owned();
            found.note(Kind::Point, Damage { why, ..Damage::missing(self.path("points")) });
        }
        Ok(found)
    }

    /// Reads a whole unit, and returns its size. One of the `marked` may have holes.
    pub(crate) fn check_unit(&self, group: GroupId, unit: &Unit, marked: &[Unit]) -> Result<u64> {
        if !marked.contains(unit) {
            return Ok(self.fetch_unit(group, unit)?.stored_bytes);
        }
        let (plain, _) = self.copy_unit(group, unit)?;
        self.judge_head(&Piece::Unit(group, *unit), verify_unit(&plain))?;
        Ok(cipher::stored_len(plain.len() as u64))
    }

    fn check_tail(&self, epoch: EpochName, group: GroupId, (first, last): (u64, u64)) -> Result<u64> {
        Ok(self.fetch_at(&tail_name(epoch, group, first, last), (group, first, last))?.stored_bytes)
    }

    /// Reads the objects of a directory. `check` gives an object's size, or nothing for a name that is none of ours.
    fn check_all(
        &self,
        dir: &str,
        found: &mut Verified,
        on_progress: &mut dyn FnMut(u64),
        check: &(impl Fn(&str) -> Option<(Kind, Result<u64>)> + Sync),
    ) -> Result<()> {
        self.store.batches(&self.path(dir), |batch| {
            for objects in batch.chunk_by(|one, other| one.1.max(other.1) <= SMALL_BYTES) {
                let each = |(name, _): &(String, u64)| {
                    check(name).map(|(kind, read)| Ok((kind, sift(read)?))).transpose()
                };
                for (kind, read) in side_by_side(objects, each)?.into_iter().flatten() {
                    found.count(kind, read);
                }
                on_progress(found.bytes);
            }
            Ok(())
        })
    }

    /// Reads an epoch's points, and adds to `lost` those that a later one names although an earlier one is still there.
    fn check_points(
        &self,
        epoch: EpochName,
        found: &mut Verified,
        lost: &mut Vec<PointName>,
        given_up_us: &mut BTreeSet<i64>,
    ) -> Result<()> {
        let (names, mut newest) = (self.points(epoch)?, None::<Point>);
        for batch in names.chunks(64) {
            let mut new_tails = Vec::new();
            for read in side_by_side(batch, |name| sift(self.sized_point(*name)))? {
                found.count(Kind::Point, read.as_ref().map(|(_, bytes)| *bytes).map_err(Clone::clone));
                let Ok((point, _)) = read else { continue };
                if let Some(previous) = point.previous_us.map(|time_us| PointName { epoch, time_us })
                    && let Err(after @ 1..) = names.binary_search(&previous)
                    && !self.exists(previous)?
                    && self.exists(names[after - 1])?
                {
                    lost.push(previous);
                }
                given_up_us.extend(&point.given_up_us);
                let known: BTreeSet<_> = newest.iter().flat_map(Point::tails).collect();
                new_tails.extend(
                    point.tails().filter(|tail| !known.contains(tail)).map(|tail| (point.name, tail)),
                );
                newest = Some(point);
            }
            let is_lost =
                |(point, tail): &(PointName, Piece)| Ok(!self.exists(tail.name())? && self.exists(point)?);
            for ((_, tail), is_lost) in new_tails.iter().zip(side_by_side(&new_tails, is_lost)?) {
                let path = self.path(tail.name());
                if is_lost || found.findings.contains_key(&path) {
                    found.note(Kind::Records(*tail), Damage::missing(path));
                }
            }
        }
        // All points that were listed may have been pruned since.
        let Some(mut point) =
            newest.map_or_else(|| Ok(self.newest_good_point(epoch)?.0), |point| Result::Ok(Some(point)))?
        else {
            return Ok(());
        };
        loop {
            let missing = self.missing_pieces(&point, Follow::Ids)?;
            if missing.is_empty() || self.exists(point.name)? {
                missing.into_iter().for_each(|(piece, damage)| found.note(Kind::Records(piece), damage));
                found.newest.push(point);
                return Ok(());
            }
            point = self.newest_point(epoch)?;
        }
    }
}
