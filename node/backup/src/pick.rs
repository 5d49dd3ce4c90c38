//! Reads heads and single records by ranges, so that an old unit costs a few small requests.
//!
//! Invariant: what is returned was authenticated under its object's name, whose head states the expected place and id.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use tercet_storage::archive::{Cluster, Head, UnitError};
use tercet_storage::{GroupId, LogRecord};

use crate::error::{BackupError, Damage, Result, sift};
use crate::name::Unit;
use crate::point::{Piece, Point};
use crate::records::Follow;
use crate::repository::{Plain, Repository};

impl Repository {
    fn unread(&self, piece: &Piece, error: UnitError) -> BackupError {
        match error {
            UnitError::Io(error) if error.kind() == ErrorKind::Other => BackupError::Store(error.to_string()),
            error => Damage::corrupt(self.path(piece.name()), error).into(),
        }
    }

    /// Refuses a head that is not this piece's. It may have holes.
    pub(crate) fn judge_head(
        &self,
        piece: &Piece,
        head: std::result::Result<Head, UnitError>,
    ) -> Result<Head> {
        let head = head.map_err(|error| self.unread(piece, error))?;
        let is_own = head.start.cluster == Cluster::named(&self.cluster().0) && piece.has_id(head.id);
        if !is_own || (head.start.group, head.start.first, head.last) != piece.place() {
            return Err(Damage::corrupt(
                self.path(piece.name()),
                "it holds other records than its name says",
            )
            .into());
        }
        Ok(head)
    }

    pub(crate) fn open_piece(&self, piece: &Piece) -> Result<(Plain, Head)> {
        let plain = self.open_object(self.path(piece.name()))?;
        let head = self.judge_head(piece, Head::read(&plain))?;
        Ok((plain, head))
    }

    /// A unit's head, and the records of its last block. With a hole there, they are none.
    pub fn unit_end(&self, group: GroupId, unit: &Unit) -> Result<(Head, Vec<LogRecord>)> {
        let piece = Piece::Unit(group, *unit);
        let (plain, head) = self.open_piece(&piece)?;
        match head.read_block(&plain, head.blocks.len().saturating_sub(1)) {
            Err(UnitError::Hole { .. }) => Ok((head, Vec::new())),
            records => Ok((head, records.map_err(|error| self.unread(&piece, error))?)),
        }
    }

    /// Passes these records of a point to `each`, in order. Those that are damaged or missing are left out.
    pub fn pick(
        &self,
        point: &Point,
        group: GroupId,
        indexes: &BTreeSet<u64>,
        each: &mut dyn FnMut(LogRecord),
    ) -> Result<()> {
        let (Some(of), Some(oldest)) = (point.groups.get(group as usize), indexes.first()) else {
            return Ok(());
        };
        let units = self.chain(group, of.unit, *oldest, Follow::Names)?.units.into_iter().rev();
        let tails = point.tails().filter(|tail| tail.place().0 == group);
        let holds_any = |first: u64, last: u64| indexes.range(first..=last).next().is_some();
        for piece in units.map(|unit| Piece::Unit(group, unit)).chain(tails) {
            let (_, first, last) = piece.place();
            let opened = holds_any(first, last).then(|| sift(self.open_piece(&piece))).transpose()?;
            let Some(Ok((plain, head))) = opened else { continue };
            for (number, _) in
                head.blocks.iter().enumerate().filter(|(_, block)| holds_any(block.first, block.last))
            {
                let records =
                    sift(head.read_block(&plain, number).map_err(|error| self.unread(&piece, error)))?;
                let wanted =
                    records.unwrap_or_default().into_iter().filter(|record| indexes.contains(&record.index));
                wanted.for_each(&mut *each);
            }
        }
        Ok(())
    }
}
