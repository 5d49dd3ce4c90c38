//! Finds the abandoned epochs in a backup, and reads where they end without replaying them.

use std::collections::BTreeSet;

use tercet_backup::{BackupError, ClusterId, EpochName, Point, Repository, Store};
use tercet_base::hex::encode as hex;
use tercet_datadir::ends;
use tercet_ledger::epoch::Epoch;
use tercet_proto::v1;
use tercet_storage::LogPoint;
use tercet_storage::cipher::WrappingKeys;

use crate::abandoned::{Abandoned, AtHand, BACKUP, owner_of};

/// What the backup holds of one abandoned epoch.
pub struct BackedUp {
    pub(super) repository: Repository,
    pub(super) point: Point,
    pub found: AtHand,
}

/// The epochs in these stores whose histories are `wanted`. It blocks.
pub fn backed_up(
    stores: &[Store],
    keys: &WrappingKeys,
    all: &[Abandoned],
    wanted: &dyn Fn(usize) -> bool,
) -> Result<Vec<BackedUp>, BackupError> {
    let owners = (0..all.len()).filter(|owner| wanted(*owner));
    let clusters: BTreeSet<[u8; 16]> = owners.map(|owner| all[owner].record.cluster_id).collect();
    let mut found = Vec::new();
    for cluster in clusters {
        let Some(repository) = open(stores, keys, ClusterId(cluster))? else { continue };
        for name in repository.known_epochs()? {
            let epoch = Epoch { number: name.number, id: name.id };
            let Some(owner) = owner_of(all, &hex(&cluster), epoch).filter(|owner| wanted(*owner)) else {
                continue;
            };
            let point = last_point(&repository, name)?;
            let groups = point.numbered().map(|(group, _)| last_record(&repository, &point, group));
            let end = v1::OldEnd {
                node: BACKUP.to_owned(),
                groups: groups.collect::<Result<_, _>>()?,
                ..ends::in_epoch(cluster, epoch)
            };
            found.push(BackedUp { repository: repository.clone(), point, found: AtHand { owner, end } });
        }
    }
    Ok(found)
}

/// The last record of a group of a point. A damaged one has no digest.
fn last_record(
    repository: &Repository,
    point: &Point,
    group: u32,
) -> Result<v1::old_end::Record, BackupError> {
    let LogPoint { term, index } = point.groups[group as usize].last;
    match repository.records(point, group, index..=index).next() {
        None | Some(Err(BackupError::Damaged(_))) => {
            Ok(v1::old_end::Record { term, index, ..Default::default() })
        }
        Some(read) => read.map(ends::of_record),
    }
}

/// Opens the stores that hold a backup of this cluster as one. None: no store does. It blocks.
///
/// # Errors
/// A store holds no backup at all, or no key opens the cluster's.
fn open(
    stores: &[Store],
    keys: &WrappingKeys,
    cluster: ClusterId,
) -> Result<Option<Repository>, BackupError> {
    // Credentials need not allow this listing.
    let may_hold = |store: &&Store| {
        let clusters = store.clusters().unwrap_or_default();
        clusters.is_empty() || clusters.contains(&cluster)
    };
    let stores: Vec<Store> = stores.iter().filter(may_hold).cloned().collect();
    (!stores.is_empty()).then(|| Repository::combine(&stores, cluster, keys)).transpose()
}

/// The epoch's newest point, or one that is rebuilt if the objects reach further: the city may have fallen within a round.
fn last_point(repository: &Repository, epoch: EpochName) -> Result<Point, BackupError> {
    let Some(mut point) = repository.newest_good_point(epoch)?.0 else {
        return repository.rebuild_point(epoch);
    };
    if repository.records_beyond(&point)? > 0 {
        for (own, rebuilt) in point.groups.iter_mut().zip(repository.rebuild_point(epoch)?.groups) {
            if rebuilt.last.index > own.last.index {
                *own = rebuilt;
            }
        }
    }
    Ok(point)
}
