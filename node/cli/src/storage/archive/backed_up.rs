//! A backup as a source for `tercet archive repair`: one for each of its epochs.
//!
//! Invariant: what cannot be read is absent to the repair, and a warning says why.

use std::cell::RefCell;
use std::iter::Peekable;
use std::ops::RangeInclusive;
use std::path::Path;

use tercet_backup::{BackupError, ClusterId, Point, Records, Repository, Settings, Store, Unit};
use tercet_clearing::Notice;
use tercet_storage::archive::Cluster;
use tercet_storage::cipher::WrappingKeys;
use tercet_storage::{GroupId, LogRecord};

use crate::common::exit::Failure;
use crate::common::output::notify;

/// The newest point of an epoch.
pub(super) struct BackedUp {
    repository: Repository,
    point: Point,
    /// Where the last read has ended. It holds the object that the next one probably needs.
    cursor: RefCell<Option<(GroupId, Peekable<Records>)>>,
}

/// Whether `--from` names a store, and no data directory.
pub(super) fn is_store(given: &Path) -> bool {
    let is_cluster =
        |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().parse::<ClusterId>().is_ok();
    given.to_string_lossy().contains("://")
        || std::fs::read_dir(given).into_iter().flatten().flatten().any(is_cluster)
}

impl BackedUp {
    /// The epochs of a cluster's backup, newest first.
    pub(super) fn open(
        url: &str,
        settings: &Settings,
        cluster: Cluster,
        keys: &WrappingKeys,
    ) -> Result<Vec<Self>, Failure> {
        let store = Store::open(url, settings)?;
        let own = store.clusters()?.into_iter().find(|id| Cluster::named(&id.0) == cluster);
        let own = own
            .ok_or_else(|| Failure::input(format!("--from: {url} holds no backup of this node's cluster")))?;
        // As for a restore, the intact blocks of a unit with a hole or with damage can be read.
        let (repository, mut epochs) = (Repository::combine(&[store], own, keys)?, Vec::new());
        for epoch in repository.epochs()?.into_iter().rev() {
            let (point, skipped) = repository.newest_good_point(epoch)?;
            skipped.iter().for_each(|damage| notify(Notice::DamageBypassed, &damage.to_string()));
            epochs.extend(point.map(|point| Self {
                repository: repository.clone(),
                point,
                cursor: RefCell::default(),
            }));
        }
        Ok(epochs)
    }

    /// The unit that holds a record.
    pub(super) fn unit_at(&self, group: GroupId, index: u64) -> Option<Unit> {
        self.repository.unit_at(&self.point, group, index).inspect_err(explain).ok().flatten()
    }

    /// Records from the beginning of a range, with about so much payload. None, if it cannot read the first.
    pub(super) fn read(&self, group: GroupId, range: &RangeInclusive<u64>, bytes: usize) -> Vec<LogRecord> {
        let Some(last) = self.point.groups.get(group as usize).map(|of| of.last.index) else {
            return Vec::new();
        };
        let goes_on = |(of, mut records): (GroupId, Peekable<Records>)| {
            let is_next = matches!(records.peek(), Some(Ok(record)) if record.index == *range.start());
            (of == group && is_next).then_some(records)
        };
        let wanted = *range.start()..=last.min(*range.end());
        let cursor = self.cursor.take().and_then(goes_on);
        let mut cursor =
            cursor.unwrap_or_else(|| self.repository.records(&self.point, group, wanted).peekable());
        let (mut records, mut taken) = (Vec::new(), 0);
        while taken <= bytes
            && let Some(Ok(record)) = cursor.next().map(|record| record.inspect_err(explain))
        {
            taken += record.payload.len();
            records.push(record);
        }
        self.cursor.replace(Some((group, cursor)));
        records.retain(|record| range.contains(&record.index));
        records
    }
}

fn explain(error: &BackupError) {
    notify(Notice::DamageBypassed, &format!("the backup cannot be read: {error}"));
}
