//! Decides whether `backup run` may begin a new backup.
//!
//! Invariant: without `--begin`, none begins in a store that the cluster knows, none with only some keys of the original's backup,
//! and no restored cluster's first one in an empty store.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tercet_backup::cluster::Live;
use tercet_backup::{BackupError, Store, StoreRequest, View, is_same_url};
use tercet_recovery::restore::lineage::{origin_of, predecessor};
use tercet_storage::cipher::{Key, KeyId, WrappingKeys};

/// A directory's path without links, as far as it exists. Any other URL stays as it is.
fn resolved(url: &str) -> String {
    let path = Path::new(url);
    let through = |above: &Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    let found: Option<PathBuf> = path.ancestors().filter(|above| above.is_absolute()).find_map(through);
    found.map_or_else(|| url.to_owned(), |found| found.to_string_lossy().into_owned())
}

/// Whether a node was told of a point in this store.
pub(super) fn is_known(store: &Store, view: &View, live: &Live<'_>) -> Result<bool, BackupError> {
    let real = resolved(store.url());
    for url in BTreeSet::from([store.url(), real.as_str()]) {
        let answers = live.ask_of_store(view, url, 0, StoreRequest::Ask);
        // A node's status names its youngest store, which its writer may have reached through another link.
        let told = answers.iter().flat_map(|(member, known)| known.iter().chain(&member.status.backup));
        if told.into_iter().any(|known| is_same_url(&resolved(&known.url), &real)) {
            return Ok(true);
        }
        if !answers.is_empty() && answers.iter().all(|(_, known)| known.is_none()) {
            return Err(BackupError::Source("no node has said whether it knows this store".into()));
        }
    }
    Ok(false)
}

/// The keys of a former backup that seem forgotten. Whoever brings a new key has chosen the keys anew.
fn forgotten(former: &BTreeSet<KeyId>, given: &BTreeSet<KeyId>) -> Vec<String> {
    former.difference(given).filter(|_| given.is_subset(former)).map(ToString::to_string).collect()
}

/// Refuses a restored cluster's first backup in an empty store, which may be the original's without its disk.
pub(super) fn ensure_not_unmounted(
    store: &Store,
    view: &View,
    live: &mut Live<'_>,
) -> Result<(), BackupError> {
    let is_first = live.ask_of_store(view, store.url(), 0, StoreRequest::Ask).is_empty();
    // A writer's credentials need not allow this listing.
    if !is_first || !store.clusters().is_ok_and(|all| all.is_empty()) || live.has_holes(Some(0)) {
        return Ok(());
    }
    if origin_of(live)?.is_none_or(|origin| origin == view.cluster) {
        return Ok(());
    }
    Err(BackupError::Refused(format!(
        "this cluster was restored, and {} is empty. Is its disk mounted? To back up to a new store, give --begin, and every key that \
         shall open it",
        store.url()
    )))
}

/// Refuses to begin a restored cluster's backup with only some of the keys that open the original's.
pub(super) fn ensure_no_key_is_forgotten(
    (store, keys): (&Store, &WrappingKeys),
    view: &View,
    live: &mut Live<'_>,
) -> Result<(), BackupError> {
    let former = match predecessor(store, keys, view.cluster, live) {
        Err(BackupError::Source(_)) if live.has_holes(Some(0)) => None,
        former => former?,
    };
    // A key that cannot be read keeps a backup from beginning, and is reported then.
    let (Some(former), Ok(given)) = (former, keys.all()) else { return Ok(()) };
    let forgotten = forgotten(&former.wrapper_ids()?, &given.iter().map(Key::id).collect());
    if forgotten.is_empty() {
        return Ok(());
    }
    Err(BackupError::Refused(format!(
        "this restored cluster begins a new backup, which only the given keys will open. These open the backup of cluster {}, and are \
         not given: {}. Name each as another --key-file, or leave them out with --begin",
        former.cluster(),
        forgotten.join(", ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_seems_forgotten_unless_a_new_one_is_given() {
        let ids = |ids: &[u8]| ids.iter().map(|id| KeyId([*id; 8])).collect();
        for (given, count) in [(&[1][..], 2), (&[1, 2], 1), (&[1, 2, 3], 0), (&[1, 4], 0), (&[4], 0)] {
            assert_eq!(forgotten(&ids(&[1, 2, 3]), &ids(given)).len(), count, "{given:?}");
        }
    }
}
