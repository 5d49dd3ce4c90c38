//! Finds the faults of a point that show without reading its history: objects that are missing or have a wrong size, and damaged tails.
//!
//! Invariants: it only reads; units that give the point's sum cost one listing; a changed byte inside a unit is not found.

use tercet_storage::GroupId;
use tercet_storage::cipher;

use crate::error::{Damage, Result, sift};
use crate::point::{GroupPoint, Piece, Point};
use crate::records::Follow;
use crate::repository::Repository;
use crate::store::side_by_side;

type Faults = Vec<(Piece, Damage)>;

/// How much of each tail is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tails {
    Whole,
    Ends,
}

impl Repository {
    /// Checks that an object begins and ends as it was written, with one or two small requests. Returns its size.
    pub(crate) fn check_ends(&self, piece: &Piece) -> Result<u64> {
        let path = self.path(piece.name());
        let (first, bytes) = self.store.get(&path, Some(cipher::stored_range(0..1)))?;
        let end = cipher::plain_len(bytes);
        if cipher::stored_len(end) != bytes {
            return Err(Damage::corrupt(path, "it has a wrong size").into());
        }
        let (key, range) = (self.key_for(&path, &first)?, cipher::stored_range(end..end + 1));
        let last = if range.start == 0 { first } else { self.store.get(&path, Some(range))?.0 };
        cipher::decrypt_range(&key, &path, end..end, last).map_err(|error| Damage::corrupt(&path, error))?;
        Ok(bytes)
    }

    /// The faults of a group's units, and their sum.
    fn check_units(&self, group: GroupId, of: &GroupPoint) -> Result<(Faults, u64)> {
        let chain = self.chain(group, of.unit, 0, Follow::Names)?;
        if chain.damage.is_empty() && chain.sum == of.units_sum {
            return Ok((Vec::new(), chain.sum));
        }
        let mut chain = self.chain(group, of.unit, 0, Follow::Ids)?;
        let units: Vec<_> = chain.units.iter().map(|unit| Piece::Unit(group, *unit)).collect();
        chain.damage.extend(faults(&units, |unit| self.check_ends(unit))?);
        Ok((chain.damage, chain.sum))
    }

    /// The faults of a point; an object may be named twice. A group whose units have none is given their present sum, because
    /// another version may have written one again.
    pub(crate) fn check(&self, point: &mut Point, tails: Tails) -> Result<Faults> {
        let groups: Vec<_> = point.numbered().collect();
        let of_units = side_by_side(&groups, |(group, of)| self.check_units(*group, of))?;
        let mut found = Vec::new();
        for (of, (faults, sum)) in point.groups.iter_mut().zip(of_units) {
            if faults.is_empty() {
                of.units_sum = sum;
            }
            found.extend(faults);
        }
        // The tails of one group are together no larger than a unit.
        let all: Vec<_> = point.tails().collect();
        for of_group in all.chunk_by(|one, other| one.place().0 == other.place().0) {
            found.extend(faults(of_group, |tail| match tails {
                Tails::Whole => Ok(self.fetch(tail)?.stored_bytes),
                Tails::Ends => self.check_ends(tail),
            })?);
        }
        Ok(found)
    }
}

fn faults(pieces: &[Piece], check: impl Fn(&Piece) -> Result<u64> + Sync) -> Result<Faults> {
    let found = side_by_side(pieces, |piece| Ok(sift(check(piece))?.err().map(|damage| (*piece, damage))))?;
    Ok(found.into_iter().flatten().collect())
}
