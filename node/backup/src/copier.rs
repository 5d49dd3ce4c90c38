//! Copies records from a cluster into units and tails, and writes lost ones again.
//!
//! Records are always read from the cluster, also when they are in a tail already. So nothing is kept between rounds but a point.
//!
//! Invariants: units end by the nodes' rule, and have their ids; an intact object is never replaced; one object is in memory at a time.

use std::collections::BTreeSet;

use tercet_storage::GroupId;
use tercet_storage::archive::{Cluster, Codec, Cuts, Head, Limits, Start, UnitBuilder, UnitId};
use tercet_storage::cipher::{self, Key};

use crate::check::Tails;
use crate::error::{BackupError, Damage, Result, sift};
use crate::live::{LOST_CRC, Log, View, fingerprint};
use crate::name::Unit;
use crate::point::{GroupPoint, Piece, Point, Tail, add_unit, check_of, merge};
use crate::records::Follow;
use crate::repository::Repository;
use crate::store::Put;

/// What a writer has stored since it began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Written {
    /// The units.
    pub units: u64,
    /// The tails.
    pub tails: u64,
    /// The sizes of both.
    pub bytes: u64,
}

/// Records in the format of a unit.
struct Built {
    plain: Vec<u8>,
    head: Head,
    /// Whether a unit ends with the last one.
    ends_unit: bool,
}

/// The work of one round.
pub(crate) struct Copier<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) key: &'a Key,
    pub(crate) view: &'a View,
    pub(crate) cuts: Cuts,
    pub(crate) log: &'a mut dyn Log,
    pub(crate) written: &'a mut Written,
    /// The lost and damaged objects that were written again.
    pub(crate) repaired: Vec<String>,
    pub(crate) has_stored_holes: bool,
    /// Whether to check before each object that the backup is still there, so that none lands below a mount point.
    pub(crate) needs_existing: bool,
    /// Whether a unit with holes may replace an object that offloading nodes rely on.
    pub(crate) may_give_up_offloaded: bool,
}

impl Copier<'_> {
    /// Brings a group from what an earlier point holds up to what the cluster has applied.
    pub(crate) fn advance(&mut self, group: GroupId, earlier: Option<&Point>) -> Result<GroupPoint> {
        let base = earlier.and_then(|point| point.groups.get(group as usize));
        let (last, tally) = self.log.goal(group, base.map_or(0, |base| base.last.index))?;
        if let Some((point, base)) = earlier.zip(base) {
            if (base.last, base.tally) == (last, tally) {
                return Ok(base.clone());
            }
            // A proposal holds its leader's clock, so it identifies a history. An empty record, as after an election, does not.
            let difference = if base.last_crc == crc32fast::hash(&[]) || base.last == last {
                self.repository.difference(point, group, self.log)?
            } else {
                (!base.is_part_of(self.log, group)?).then_some(base.last.index)
            };
            if let Some(index) = difference {
                return Err(BackupError::Refused(format!(
                    "group {group}: the cluster's record {index} is not the backup's, as after a start from copies of its directories; \
                     keep this backup, and back up to another URL"
                )));
            }
        }
        let (mut unit, mut tails) = base.map(|base| (base.unit, base.tails.clone())).unwrap_or_default();
        let mut units_sum = base.map_or(0, |base| base.units_sum);
        loop {
            let (open, previous) = unit.map_or((0, UnitId::NONE), |unit| (unit.last + 1, unit.id));
            let next = tails.last().map_or(open, |tail| tail.last + 1);
            if next > last.index {
                let last_crc = self.last_crc(group, last.index, unit)?;
                return Ok(GroupPoint { last, tally, unit, tails, last_crc, units_sum });
            }
            let known = self
                .log
                .unit_at(group, open)?
                .filter(|known| known.first == open && known.last <= last.index);
            if let Some(known) = known {
                tails.clear();
                if let Ok(bytes) = sift(self.repository.check_ends(&Piece::Unit(group, known)))? {
                    (unit, units_sum) = (Some(known), add_unit(units_sum, &known, bytes));
                    continue;
                }
            }
            let (kept, level) = merge(&tails);
            tails.truncate(kept);
            let first = tails.last().map_or(open, |tail| tail.last + 1);
            let before = tails.iter().map(|tail| tail.payload_bytes).sum();
            let built = self.build(group, first, last.index, previous, before);
            // The tails of this unit may hold what the nodes have lost, and would be pruned.
            let is_untouched = |known: &Unit| base.is_none_or(|base| base.last.index < known.first);
            if let (Err(BackupError::Source(_)), Some(known)) = (&built, known.filter(is_untouched))
                && let Some(bytes) = self.store_with_holes(group, known)?
            {
                (unit, units_sum) = (Some(known), add_unit(units_sum, &known, bytes));
                continue;
            }
            let Built { plain, head, ends_unit } = built?;
            let built = Unit { first, last: head.last, id: head.id };
            if known.is_some_and(|known| known != built) {
                return Err(BackupError::Source(format!(
                    "group {group}: the records from {first} on do not give the id of the nodes' unit; run `tercet verify`"
                )));
            }
            if !ends_unit {
                let (check, payload_bytes) = (check_of(head.id), head.payload_bytes);
                let tail = Tail { first, last: head.last, check, payload_bytes, level };
                self.store(&Piece::Tail(self.view.epoch, group, tail, previous), plain)?;
                tails.push(tail);
                continue;
            }
            // Otherwise the unit began in a tail, and is read again from its beginning.
            if first == open {
                let bytes = self.store(&Piece::Unit(group, built), plain)?;
                (unit, units_sum) = (Some(built), add_unit(units_sum, &built, bytes));
            }
            tails.clear();
        }
    }

    /// The CRC of a point's last record. In an idle group, that record may lie in a hole of the `newest` unit.
    fn last_crc(&mut self, group: GroupId, index: u64, newest: Option<Unit>) -> Result<u32> {
        match (fingerprint(self.log, group, index), newest) {
            (Err(BackupError::Source(_)), Some(unit))
                if unit.last == index && self.repository.marked_units(group)?.contains(&unit) =>
            {
                Ok(LOST_CRC)
            }
            (found, _) => Ok(found?.1),
        }
    }

    /// Reads records up to `last`, or until a unit ends whose earlier records have `before` bytes of payload.
    fn build(
        &mut self,
        group: GroupId,
        first: u64,
        last: u64,
        previous: UnitId,
        before: u64,
    ) -> Result<Built> {
        let invalid = |error: std::io::Error| BackupError::Source(format!("group {group}: {error}"));
        let limits = Limits { unit_bytes: self.view.unit_bytes, ..Limits::default() };
        let origin = if before == 0 && first > 0 { self.log.read(group, 0, 0)?.pop() } else { None };
        let start = Start { cluster: Cluster::named(&self.view.cluster.0), group, first, previous, origin };
        let mut builder =
            UnitBuilder::new(Vec::new(), start, Codec::Zstd, limits.block_bytes).map_err(invalid)?;
        let mut ends_unit = false;
        while !ends_unit && builder.next_index() <= last {
            for record in self.log.read(group, builder.next_index(), last)? {
                builder.push(&record).map_err(invalid)?;
                ends_unit = limits.ends_unit(before + builder.payload_bytes(), self.cuts.holds_for(&record));
                if ends_unit {
                    break;
                }
            }
        }
        let (plain, head) = builder.finish().map_err(invalid)?;
        Ok(Built { plain, head, ends_unit })
    }

    /// Encrypts an object. Its name is authenticated with the cluster's id before it.
    pub(crate) fn encrypt(&self, path: &str, plain: &[u8]) -> Result<bytes::Bytes> {
        let stored = cipher::encrypt(self.key, path, plain);
        Ok(stored.map_err(|error| BackupError::Store(format!("{path}: {error}")))?.into())
    }

    /// Stores an object, and returns its size. One that is there already is kept, unless it is damaged.
    fn store(&mut self, piece: &Piece, plain: Vec<u8>) -> Result<u64> {
        let (path, backend) = (self.repository.path(piece.name()), &self.repository.store.backend);
        let stored = self.encrypt(&path, &plain)?;
        drop(plain);
        if self.needs_existing {
            self.repository.ensure_key_is_stored(self.key)?;
        }
        let mut bytes = stored.len() as u64;
        if !backend.put(&path, stored.clone(), Put::Create)? {
            match sift(self.repository.fetch_at(&piece.name(), piece.place()))? {
                Ok(found) if piece.has_id(found.head.id) => bytes = found.stored_bytes,
                Ok(_) => {
                    return Err(BackupError::Refused(format!(
                        "{path} holds other records than the cluster: do two clusters with one id write here?"
                    )));
                }
                Err(_) => _ = backend.put(&path, stored, Put::Replace)?,
            }
        }
        self.written.bytes += bytes;
        *if matches!(piece, Piece::Unit(..)) { &mut self.written.units } else { &mut self.written.tails } +=
            1;
        Ok(bytes)
    }

    /// Writes a lost or damaged object again. Returns the damage, with the reason, if the cluster does not give its records.
    pub(crate) fn repair(&mut self, piece: Piece, damage: Damage) -> Result<Option<Damage>> {
        let why = match self.rewrite(piece) {
            Ok(true) => return Ok(None),
            Ok(false) => "the cluster does not have its records".to_owned(),
            Err(BackupError::Source(why)) => format!("the cluster does not give its records: {why}"),
            Err(error) => return Err(error),
        };
        Ok(Some(Damage { why, ..damage }))
    }

    fn rewrite(&mut self, piece: Piece) -> Result<bool> {
        let (piece, previous) = match piece {
            Piece::Tail(.., previous) => (piece, Some(previous)),
            // Where a missing unit begins was only guessed.
            Piece::Unit(group, lost) => {
                let Some(unit) = self.log.unit_at(group, lost.last)?.filter(|unit| unit.id == lost.id) else {
                    return Ok(false);
                };
                let previous = match unit.first.checked_sub(1) {
                    Some(before) => self.log.unit_at(group, before)?.map(|before| before.id),
                    None => Some(UnitId::NONE),
                };
                (Piece::Unit(group, unit), previous)
            }
        };
        let (group, first, last) = piece.place();
        let built = previous.map(|previous| self.build(group, first, last, previous, 0)).transpose();
        if let (Err(BackupError::Source(_)), Piece::Unit(_, unit)) = (&built, piece)
            && (self.may_give_up_offloaded || self.log.offloaded(group).suspects.is_empty())
        {
            let before = self.written.units;
            if self.store_with_holes(group, unit)?.is_some() {
                self.repaired
                    .extend((self.written.units > before).then(|| self.repository.path(piece.name())));
                return Ok(true);
            }
        }
        let Some(built) = built?.filter(|built| piece.has_id(built.head.id)) else { return Ok(false) };
        self.store(&piece, built.plain)?;
        self.repaired.push(self.repository.path(piece.name()));
        Ok(true)
    }

    /// Writes the missing objects of a point again. Returns those that stay missing.
    pub(crate) fn complete(&mut self, point: &Point, follow: Follow) -> Result<Vec<Damage>> {
        self.mend(|repository| repository.missing_pieces(point, follow))
    }

    /// Like [`Self::complete`], for all that [`Repository::check`] finds.
    pub(crate) fn check(&mut self, point: &mut Point, tails: Tails) -> Result<Vec<Damage>> {
        self.mend(|repository| repository.check(point, tails))
    }

    fn mend(
        &mut self,
        mut find: impl FnMut(&Repository) -> Result<Vec<(Piece, Damage)>>,
    ) -> Result<Vec<Damage>> {
        let (mut tried, mut left) = (BTreeSet::new(), Vec::new());
        // A unit that is back names the one before it, which may be missing, too.
        loop {
            let mut found = find(self.repository)?;
            found.retain(|(piece, _)| tried.insert(*piece));
            if found.is_empty() {
                return Ok(left);
            }
            for (piece, damage) in found {
                left.extend(self.repair(piece, damage)?);
            }
        }
    }
}
