//! What a backup needs of a running cluster.

use tercet_storage::{GroupId, LogPoint, LogRecord};

use crate::error::{BackupError, Result};
use crate::name::{ClusterId, EpochName, Unit};
use crate::point::GroupPoint;

/// Stands for the CRC of a point's last record if that record is lost.
pub(crate) const LOST_CRC: u32 = 0;

/// A cluster, as it was found when a round began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// Its id.
    pub cluster: ClusterId,
    /// Its name.
    pub cluster_name: String,
    /// The history that is read.
    pub epoch: EpochName,
    /// How many groups it has.
    pub groups: u32,
    /// A unit ends with a cut, or with the record that brings its payloads to this size.
    pub unit_bytes: u64,
    /// When the round began, in microseconds since 1970.
    pub time_us: i64,
    /// Whether every goal holds all that was acknowledged before that time.
    pub is_confirmed: bool,
}

/// What the nodes say of a group's offloaded units.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Offloaded {
    /// The most units that any node has offloaded. Nodes offload their oldest units.
    pub units: u64,
    /// The first index of each unit that a node has found missing or damaged in some store.
    pub suspects: Vec<u64>,
}

/// The applied records of one epoch of one cluster. All calls block.
pub trait Log {
    /// An applied record that is not before `at_least`, and the tally after it.
    fn goal(&mut self, group: GroupId, at_least: u64) -> Result<(LogPoint, u64)>;
    /// The unit that holds a record, if the cluster has written it yet.
    fn unit_at(&mut self, group: GroupId, index: u64) -> Result<Option<Unit>>;
    /// Some records from `first` on, at least one, and none after `last`.
    fn read(&mut self, group: GroupId, first: u64, last: u64) -> Result<Vec<LogRecord>>;
    /// The bytes of a unit of which every node has lost some records. `None`: no node has it so.
    fn unit_with_holes(&mut self, _group: GroupId, _unit: &Unit) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }
    /// The units of which the backups may hold the only copies.
    fn offloaded(&self, _group: GroupId) -> Offloaded {
        Offloaded::default()
    }
}

/// A record's place, and the CRC of its payload.
pub(crate) fn fingerprint(log: &mut dyn Log, group: GroupId, index: u64) -> Result<(LogPoint, u32)> {
    let record = log.read(group, index, index)?.into_iter().find(|record| record.index == index);
    let record = record
        .ok_or_else(|| BackupError::Source(format!("group {group}: no node gave the record {index}")))?;
    Ok((record.point(), crc32fast::hash(&record.payload)))
}

impl GroupPoint {
    /// Whether a log has this point's last record, and so all records before it.
    pub fn is_part_of(&self, log: &mut dyn Log, group: GroupId) -> Result<bool> {
        // The nodes may have regained a record that was lost when the point was written.
        if self.last_crc == LOST_CRC
            && self.tails.is_empty()
            && self.unit.is_some()
            && log.unit_at(group, self.last.index)? == self.unit
        {
            return Ok(true);
        }
        match fingerprint(log, group, self.last.index) {
            // The record may lie in a hole. The id of its unit stands for it.
            Err(BackupError::Source(_))
                if self.tails.is_empty() && log.unit_at(group, self.last.index)? == self.unit =>
            {
                Ok(true)
            }
            found => Ok(found? == (self.last, self.last_crc)),
        }
    }
}
