//! Units with records that are lost everywhere. A replay cannot pass them, but a restore can begin with a checkpoint behind them.
//!
//! An object `holes/GROUP/UNIT` says that a unit may have holes, so that nobody has to read all units to find them. Its head tells.
//!
//! Invariants: the mark is stored before such a unit; only a unit that no node has whole is stored with holes; a damaged object is kept
//! under another name before it is replaced by one; a point counts as whole only with a checkpoint behind its last hole.

use tercet_storage::GroupId;
use tercet_storage::archive::{Cluster, Head, Start, TermSpan, UnitId, verify_unit, with_holes};

use crate::checkpoint::Checkpoint;
use crate::copier::Copier;
use crate::error::{BackupError, Damage, Result, sift};
use crate::name::{Unit, name_records};
use crate::point::{Holes, Piece, Point};
use crate::records::Follow;
use crate::repository::{Repository, lock};
use crate::store::Put;

fn mark_of(group: GroupId, unit: &Unit) -> String {
    unit.name(group).replacen("units", "holes", 1)
}

impl Repository {
    /// The units of a group that may have holes, of all histories.
    pub(crate) fn marked_units(&self, group: GroupId) -> Result<Vec<Unit>> {
        let names = self.store.names(&self.path(format_args!("holes/{group}")))?;
        Ok(names.iter().filter_map(|name| Unit::parse(name)).collect())
    }

    /// The holes in a point's units, by group and index. A unit whose head is damaged is left out.
    pub fn holes(&self, point: &Point) -> Result<Vec<Holes>> {
        let mut all = Vec::new();
        for group in self.groups_of("holes")? {
            let (marked, newest) =
                (self.marked_units(group)?, point.groups.get(group as usize).and_then(|of| of.unit));
            let Some(oldest) = marked.iter().map(|unit| unit.first).min() else { continue };
            let units = self.chain(group, newest, oldest, Follow::Names)?.units;
            for unit in units.into_iter().rev().filter(|unit| marked.contains(unit)) {
                let lost = sift(self.open_piece(&Piece::Unit(group, unit)))?.map(|(_, head)| head.holes());
                all.extend(lost.ok().filter(|lost| !lost.is_empty()).map(|lost| Holes { group, unit, lost }));
            }
        }
        Ok(all)
    }

    /// The holes that keep a point from being restored, as damage.
    pub(crate) fn unbridged(&self, point: &Point) -> Result<Vec<Damage>> {
        let mut found = Vec::new();
        for Holes { group, unit, lost } in self.holes(point)? {
            if self.checkpoints_before(point, group)?.last().is_none_or(|name| name.index < unit.last) {
                let why = format!(
                    "{} are lost on every node, and no checkpoint lies behind them",
                    name_records(&lost)
                );
                found.push(Damage::corrupt(self.path(unit.name(group)), why));
            }
        }
        Ok(found)
    }

    /// Reads a unit that may have holes. Its blocks are not decoded: the object is authenticated, and was checked when it was written.
    pub fn copy_unit(&self, group: GroupId, unit: &Unit) -> Result<(Vec<u8>, Head)> {
        let piece = Piece::Unit(group, *unit);
        let plain = self.read(&self.path(piece.name()))?;
        let head = self.judge_head(&piece, Head::read(&plain))?;
        Ok((plain, head))
    }

    /// Like [`Self::copy_unit`], for a checkpoint's unit with this number. Whatever is damaged or missing becomes a hole.
    pub fn rescue_unit(&self, checkpoint: &Checkpoint, number: usize) -> Result<(Vec<u8>, Head)> {
        let (group, unit) = (checkpoint.name.group, checkpoint.units[number]);
        let damage = match sift(self.copy_unit(group, &unit))? {
            Ok(intact) => return Ok(intact),
            Err(damage) => damage,
        };
        let previous = number.checked_sub(1).map_or(UnitId::NONE, |before| checkpoint.units[before].id);
        let (cluster, origin) = (Cluster::named(&self.cluster().0), Some(checkpoint.origin.clone()));
        let start = Start { cluster, group, first: unit.first, previous, origin };
        let within = |span: &TermSpan| TermSpan {
            first: span.first.max(unit.first),
            last: span.last.min(unit.last),
            ..*span
        };
        let terms: Vec<_> =
            checkpoint.terms.iter().map(within).filter(|span| span.first <= span.last).collect();
        let rescued = with_holes(&self.splice(&damage.object)?.plain, start, unit.id, &terms);
        let rescued =
            rescued.ok().filter(|(plain, _)| verify_unit(plain).is_ok()).ok_or_else(|| damage.clone())?;
        if rescued.1.holes().is_empty() {
            lock(&self.bypassed).insert(damage);
        }
        Ok(rescued)
    }
}

impl Copier<'_> {
    /// Stores a unit whose records the cluster does not give, if a node has it with holes. Returns the size of its object.
    pub(crate) fn store_with_holes(&mut self, group: GroupId, unit: Unit) -> Result<Option<u64>> {
        let (repository, piece) = (self.repository, Piece::Unit(group, unit));
        let Some(plain) = self.log.unit_with_holes(group, &unit)? else { return Ok(None) };
        let Ok(head) = sift(repository.judge_head(&piece, verify_unit(&plain)))? else {
            return Err(BackupError::Source(format!(
                "group {group}: a node's unit {}-{} is damaged",
                unit.first, unit.last
            )));
        };
        if head.holes().is_empty() {
            return Ok(None);
        }
        let (backend, path, mark) = (
            &repository.store.backend,
            repository.path(piece.name()),
            repository.path(mark_of(group, &unit)),
        );
        backend.put(&mark, self.encrypt(&mark, &[])?, Put::Create)?;
        let (stored, damaged) = (self.encrypt(&path, &plain)?, sift(repository.store.get(&path, None))?.ok());
        let bytes = stored.len() as u64;
        if let Some((damaged, bytes)) = damaged {
            if sift(repository.copy_unit(group, &unit))?.is_ok() {
                return Ok(Some(bytes));
            }
            // It may have blocks that the nodes have lost.
            backend.put(&format!("{path}.damaged"), damaged, Put::Create)?;
            backend.put(&path, stored, Put::Replace)?;
        } else {
            backend.put(&path, stored, Put::Create)?;
        }
        (self.written.units, self.written.bytes) = (self.written.units + 1, self.written.bytes + bytes);
        self.has_stored_holes = true;
        Ok(Some(bytes))
    }
}
