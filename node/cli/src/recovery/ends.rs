//! Reads where old directories and the backup end, without replaying them.
//!
//! Invariants: nothing is changed; a directory needs no key for this, but its end may lack digests without one.

use std::path::{Path, PathBuf};

use tercet_backup::{Settings, Store};
use tercet_datadir::ends;
use tercet_datadir::identity::{self, IdentityError, Resting, key};
use tercet_datadir::incoming::READY;
use tercet_datadir::salvage::OldLog;
use tercet_ledger::epoch::{Epoch, Standing};
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_recovery::abandoned::{Abandoned, AtHand, owner_of};
use tercet_recovery::salvage::backup::{self, BackedUp};
use tercet_storage::cipher::{self, WrappingKeys};
use tercet_storage::disk::open_read_only;
use tercet_storage::folder::DirFolder;
use tercet_storage::{ClosedLog, LogError};

use super::folders::{Found, Unread, search};
use crate::common::connect::present_epoch;
use crate::common::exit::Failure;
use crate::common::store_args::blocking;

/// Why an old directory gives no log.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnreadableLog {
    #[error("it holds no log")]
    Missing,
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Log(#[from] LogError),
}

fn old_log(node: &Resting, read: Result<Option<ClosedLog>, LogError>) -> Result<OldLog, UnreadableLog> {
    let log = read?.ok_or(UnreadableLog::Missing)?;
    Ok(OldLog { node_id: node.node_id, name: node.node.clone(), incarnation: node.incarnation, log })
}

/// The segments of a directory's log. They show where it ends, even if its records cannot be read.
pub(super) fn read_segments(dir: &Path, node: &Resting) -> Result<OldLog, UnreadableLog> {
    old_log(node, open_read_only(&dir.join("log")).map_err(LogError::from).and_then(ClosedLog::read_disk))
}

/// A directory's log with its archive, or only its segments if its key is not among these.
pub(super) fn read_log(dir: &Path, node: &Resting, keys: &WrappingKeys) -> Result<OldLog, UnreadableLog> {
    match key::unlock(dir, keys) {
        Ok(key) => {
            let folder = cipher::folder(DirFolder::new(dir), key.as_ref());
            let read = || ClosedLog::read_dir_keyed(&dir.join("log"), key.as_ref(), folder);
            // Salvage names the damage that matters.
            old_log(node, tracing::dispatcher::with_default(&tracing::Dispatch::none(), read))
        }
        Err(error) if matches!(error.locked(), Some(key::Locked::Key(_))) => read_segments(dir, node),
        Err(error) => Err(error.into()),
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
                    let node = Resting::find(&dir).map_err(UnreadableLog::from);
                    node.and_then(|node| read_log(&dir, &node, keys)).err().map(|why| why.to_string())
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

/// The epochs in these stores whose histories are `wanted`.
pub(super) async fn backed_up(
    urls: &[String],
    keys: &WrappingKeys,
    all: &[Abandoned],
    wanted: &dyn Fn(usize) -> bool,
) -> Result<Vec<BackedUp>, Failure> {
    let owners: Vec<usize> = (0..all.len()).filter(|owner| wanted(*owner)).collect();
    if owners.is_empty() {
        return Ok(Vec::new());
    }
    let (urls, keys, all) = (urls.to_vec(), keys.clone(), all.to_vec());
    blocking(move || {
        let stores = urls.iter().map(|url| Store::open(url, &Settings::default()));
        let stores = stores.collect::<Result<Vec<_>, _>>()?;
        Ok(backup::backed_up(&stores, &keys, &all, &|owner| owners.contains(&owner))?)
    })
    .await
}
