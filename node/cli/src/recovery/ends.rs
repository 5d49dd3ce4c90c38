//! Reads where old directories and the backup end, without replaying them.
//!
//! Invariants: nothing is changed; a directory needs no key for this, but its end may lack digests without one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tercet_backup::{BackupError, ClusterId, EpochName, Point, Repository, Settings, Store};
use tercet_datadir::ends;
use tercet_datadir::identity::{self, Resting, key};
use tercet_datadir::incoming::READY;
use tercet_datadir::salvage::OldLog;
use tercet_ledger::epoch::{Epoch, Standing};
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_recovery::abandoned::{Abandoned, AtHand, BACKUP, owner_of};
use tercet_storage::cipher::{self, WrappingKeys};
use tercet_storage::disk::open_read_only;
use tercet_storage::folder::DirFolder;
use tercet_storage::{ClosedLog, LogError, LogPoint};

use super::folders::{Found, Unread, search};
use crate::common::connect::present_epoch;
use crate::common::exit::Failure;
use crate::common::output::hex;
use crate::common::store_args::blocking;

fn old_log(node: &Resting, read: Result<Option<ClosedLog>, LogError>) -> Result<OldLog, String> {
    let log = read.map_err(|error| error.to_string())?.ok_or("it holds no log")?;
    Ok(OldLog { node_id: node.node_id, name: node.node.clone(), incarnation: node.incarnation, log })
}

/// The segments of a directory's log. They show where it ends, even if its records cannot be read.
pub(super) fn read_segments(dir: &Path, node: &Resting) -> Result<OldLog, String> {
    old_log(node, open_read_only(&dir.join("log")).map_err(LogError::from).and_then(ClosedLog::read_disk))
}

/// A directory's log with its archive, or only its segments if its key is not among these.
pub(super) fn read_log(dir: &Path, node: &Resting, keys: &WrappingKeys) -> Result<OldLog, String> {
    match key::unlock(dir, keys) {
        Ok(key) => {
            let folder = cipher::folder(DirFolder::new(dir), key.as_ref());
            let read = || ClosedLog::read_dir_keyed(&dir.join("log"), key.as_ref(), folder);
            // Salvage names the damage that matters.
            old_log(node, tracing::dispatcher::with_default(&tracing::Dispatch::none(), read))
        }
        Err(error) if matches!(error.locked(), Some(key::Locked::Key(_))) => read_segments(dir, node),
        Err(error) => Err(error.to_string()),
    }
}

/// Whether nothing in a directory shows that its log is damaged or cut short. Tools copy STORE after the segments.
pub(super) fn is_whole(dir: &Path, node: &Resting, old: &OldLog) -> bool {
    old.is_intact()
        && node.fits_log(old.log.report())
        && dir.join("log/STORE").exists()
        && !dir.join(READY).exists()
}

/// The old directories in a folder, or the folder itself, whose histories are `wanted`.
pub(super) fn directories_in(
    folder: &Path,
    keys: &WrappingKeys,
    all: &[Abandoned],
    wanted: &dyn Fn(usize) -> bool,
) -> Vec<(PathBuf, AtHand)> {
    let look = |dir: PathBuf| {
        // `unread_in` names the directories that are left out here.
        let Ok(node) = Resting::find(&dir) else { return None };
        let epoch = node.epoch.epoch;
        let owner = owner_of(all, &node.cluster_id, epoch).filter(|owner| wanted(*owner))?;
        let cluster_id = all[owner].record.cluster_id;
        let end = match read_log(&dir, &node, keys) {
            Ok(old) if node.epoch.standing == Standing::Fenced => {
                all[owner].as_reported(ends::of_old_log(&old, cluster_id, epoch))
            }
            Ok(old) => ends::of_old_log(&old, cluster_id, epoch),
            Err(_) => {
                v1::OldEnd { node_id: node.node_id, node: node.node, ..ends::in_epoch(cluster_id, epoch) }
            }
        };
        Some((dir, AtHand { owner, end }))
    };
    search(folder).dirs.into_iter().filter_map(look).collect()
}

/// What these folders hold that no salvage can read, although it may have entries that the cluster lacks. A lacking key is not among the
/// reasons. No directory may be open meanwhile.
pub(super) async fn unread_in(
    folders: &[PathBuf],
    keys: &WrappingKeys,
    all: &[Abandoned],
    client: &Client,
) -> Result<Vec<Unread>, Failure> {
    let mut all_unread = Vec::new();
    for Found { dirs, unread } in folders.iter().map(|folder| search(folder)) {
        all_unread.extend(unread);
        for dir in dirs {
            let why = match identity::cluster_and_epoch_of(&dir) {
                Err(error) => Some(error.to_string()),
                Ok((cluster, epoch)) if owner_of(all, &cluster, epoch).is_some() => {
                    let node = Resting::find(&dir).map_err(|error| error.to_string());
                    node.and_then(|node| read_log(&dir, &node, keys)).err()
                }
                Ok((cluster, Epoch { number, .. })) => {
                    let why = format!(
                        "it is of cluster {cluster:?}, epoch {number}, which this cluster has not abandoned"
                    );
                    (present_epoch(client).await? != (cluster, number)).then_some(why)
                }
            };
            all_unread.extend(why.map(|why| Unread::new(&dir, why)));
        }
    }
    Ok(all_unread)
}

/// What the backup holds of one abandoned epoch.
pub(super) struct BackedUp {
    pub(super) repository: Repository,
    pub(super) point: Point,
    pub(super) found: AtHand,
}

/// The epochs in these stores whose histories are `wanted`.
pub(super) async fn backed_up(
    urls: &[String],
    keys: &WrappingKeys,
    all: &[Abandoned],
    wanted: &dyn Fn(usize) -> bool,
) -> Result<Vec<BackedUp>, Failure> {
    let owners: Vec<usize> = (0..all.len()).filter(|owner| wanted(*owner)).collect();
    let clusters: BTreeSet<[u8; 16]> = owners.iter().map(|owner| all[*owner].record.cluster_id).collect();
    let (urls, keys, all) = (urls.to_vec(), keys.clone(), all.to_vec());
    blocking(move || {
        let mut found = Vec::new();
        for cluster in clusters {
            let Some(repository) = open(&urls, &keys, ClusterId(cluster))? else { continue };
            for name in repository.known_epochs()? {
                let epoch = Epoch { number: name.number, id: name.id };
                let Some(owner) =
                    owner_of(&all, &hex(&cluster), epoch).filter(|owner| owners.contains(owner))
                else {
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
    })
    .await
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
fn open(urls: &[String], keys: &WrappingKeys, cluster: ClusterId) -> Result<Option<Repository>, Failure> {
    let mut stores = Vec::new();
    for url in urls {
        let store = Store::open(url, &Settings::default())?;
        // Credentials need not allow this listing.
        let clusters = store.clusters().unwrap_or_default();
        stores.extend((clusters.is_empty() || clusters.contains(&cluster)).then_some(store));
    }
    Ok((!stores.is_empty()).then(|| Repository::combine(&stores, cluster, keys)).transpose()?)
}

/// The epoch's newest point, or one that is rebuilt if the objects reach further: the city may have fallen within a round.
fn last_point(repository: &Repository, epoch: EpochName) -> Result<Point, Failure> {
    let Some(mut point) = repository.newest_good_point(epoch)?.0 else {
        return Ok(repository.rebuild_point(epoch)?);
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
