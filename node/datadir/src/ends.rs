//! Finds where the logs of an old data directory end, and describes records so that two logs can be compared.
//!
//! Invariant: the end of a damaged log is only a lower bound.

use tercet_proto::topology::MAX_GROUPS;
use tercet_proto::v1;
use tercet_proto::v1::old_end::Record;
use tercet_storage::{ClosedLog, LogPoint, LogRecord};

use crate::epoch::Epoch;
use crate::salvage::{OldLog, describe};

/// The record at an index of a closed log. Its digest is empty if it is encrypted or damaged. None: the log does not hold it.
#[must_use]
pub fn record_at(log: &ClosedLog, group: u32, index: u64) -> Option<Record> {
    let point = log.point(group, index)?;
    match log.read(group, index).unwrap_or_default() {
        Some(record) if record.tag == OldLog::TAG_LOST => None,
        read => Some(describe(point, read)),
    }
}

/// A record that was read, as it is compared with that of another log.
#[must_use]
pub fn of_record(record: LogRecord) -> Record {
    describe(record.point(), Some(record))
}

/// The end of an old log, as far as it is seen.
#[must_use]
pub fn of_old_log(old: &OldLog, cluster_id: [u8; 16], epoch: Epoch) -> v1::OldEnd {
    let last = |group| {
        let purged = old.log.state(group).purged;
        let in_segments = old.last(group).filter(|last| Some(*last) > purged);
        let record = in_segments.and_then(|last| record_at(&old.log, group, last.index));
        let archived =
            |point: LogPoint| describe(point, old.log.read(group, point.index).unwrap_or_default());
        record.or_else(|| purged.map(archived)).unwrap_or_default()
    };
    let count = old.log.groups().last().map_or(0, |group| group.saturating_add(1));
    v1::OldEnd {
        node_id: old.node_id,
        node: old.name.clone(),
        incarnation: old.incarnation,
        groups: (0..count.min(MAX_GROUPS)).map(last).collect(),
        ..in_epoch(cluster_id, epoch)
    }
}

/// An end that names only its cluster and epoch.
#[must_use]
pub fn in_epoch(cluster_id: [u8; 16], epoch: Epoch) -> v1::OldEnd {
    v1::OldEnd {
        cluster_id: cluster_id.to_vec().into(),
        epoch: epoch.number,
        epoch_id: epoch.id.to_vec().into(),
        ..Default::default()
    }
}
