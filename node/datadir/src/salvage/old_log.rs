//! The log of one old disk, with its archive.
//!
//! Invariant: a disk with any damage, a hole or a half-installed copy is read, but proves of no entry that its node lacked it.

use tercet_proto::canonical::sha256;
use tercet_proto::v1::old_end::Record;
use tercet_storage::archive::Damage;
use tercet_storage::{ClosedLog, GroupState, LogPoint, LogRecord};

use crate::incoming;

/// Describes a record so that it can be compared with that of another log.
#[must_use]
pub fn describe(point: LogPoint, read: Option<LogRecord>) -> Record {
    let digest = read.map(|record| sha256(&record.payload)[..8].to_vec()).unwrap_or_default();
    Record { term: point.term, index: point.index, digest: digest.into() }
}

/// The log of one of the lost city's nodes.
pub struct OldLog {
    /// Its owner.
    pub node_id: u64,
    /// The owner's name.
    pub name: String,
    /// The number of the owner's data directory.
    pub incarnation: u64,
    /// Its content.
    pub log: ClosedLog,
}

impl OldLog {
    /// In a copy of a backup, the tag of a record that only keeps the place of a lost one.
    pub const TAG_LOST: u8 = u8::MAX;

    /// The point at an index, if it is certain.
    pub(super) fn point(&self, group: u32, index: u64) -> Option<LogPoint> {
        let is_lost = self.log.archive().is_none() && self.log.tag(group, index) == Some(Self::TAG_LOST);
        self.log.point(group, index).filter(|_| !is_lost)
    }

    /// The last entry of a group whose place is certain.
    #[must_use]
    pub fn last(&self, group: u32) -> Option<LogPoint> {
        let (first, last) = self.log.range(group)?;
        (first..=last).rev().find_map(|index| self.point(group, index))
    }

    /// Up to which index its log is the same as the one that ends last. By Raft's rules, two logs with the same entry are the same
    /// before it. What was committed here is in that log, too, even if it has lost the terms with its archive.
    pub(super) fn same_as(&self, other: &Self, group: u32) -> Option<u64> {
        let ((first, last), (_, other_last)) = (self.log.range(group)?, other.log.range(group)?);
        let point = |disk: &Self, index| disk.point(group, index);
        let same = (first..=last.min(other_last))
            .rev()
            .find(|index| point(self, *index).is_some_and(|own| point(other, *index) == Some(own)));
        let GroupState { committed, purged, .. } = self.log.state(group);
        let committed =
            committed.into_iter().chain(purged).filter(|end| point(self, end.index) == Some(*end));
        let untold = committed
            .map(|end| end.index)
            .filter(|index| *index <= other_last && point(other, *index).is_none());
        untold.chain(same).max()
    }

    /// Whether a copy was being installed, which may have left the log and the archive half changed.
    #[must_use]
    pub fn has_unfinished_copy(&self) -> bool {
        self.log.archive().is_some_and(|archive| incoming::is_ready(&**archive.folder()))
    }

    /// The units that are known to be damaged or missing, or to have a hole. Reading finds more.
    #[must_use]
    pub fn damaged_units(&self) -> Vec<Damage> {
        self.log.archive().map(|archive| archive.damage()).unwrap_or_default()
    }

    /// Whether nothing is known to be lost of its segments. Its archive may be damaged.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        !self.has_unfinished_copy()
            && !self.log.groups().into_iter().chain([0]).any(|group| self.log.may_lack_entries(group))
    }

    /// Whether its node may have held entries of a group that the disk does not show.
    pub(super) fn may_lack_entries(&self, group: u32) -> bool {
        self.log.may_lack_entries(group)
            || self.has_unfinished_copy()
            || self.damaged_units().iter().any(|damage| damage.group == group)
    }
}
