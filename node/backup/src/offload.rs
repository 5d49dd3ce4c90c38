//! A backup as the store of a node's offloaded units.
//!
//! Invariants: nothing here writes; a unit is offloaded only to the backup of the node's own cluster, and only one that a restore has left
//! offloaded is looked for in others; an object is missing only while the rest of
//! that backup is there; with a time limit, a call ends in time even if the network or a mounted directory hangs.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use tercet_storage::GroupId;
use tercet_storage::archive::{Cluster, Object, Source, UnitId, UnitInfo, UnitStore, inherited};
use tercet_storage::cipher::WrappingKeys;

use crate::error::{BackupError, Fault};
use crate::name::{ClusterId, Unit};
use crate::repository::{Plain, Repository, lock};
use crate::store::{COLD, Store};

/// What a request may take beyond twice the last one's time, and at most. Two stores that hang fit into the time of a client's request.
const TIMEOUT_MIN: Duration = Duration::from_millis(1_500);
const TIMEOUT_MAX: Duration = Duration::from_secs(20);
/// A request gets one more millisecond for so many bytes.
const BYTES_PER_MS: usize = 256;
/// A probe makes several requests, and no client waits for it. It is given the time of so many bytes. The time of a larger
/// request says little about the next one's.
const PROBE_BYTES: usize = 1 << 20;
/// A proof that two stores are distinct may list the points of both.
const PROOF_BYTES: usize = 16 << 20;
/// The threads that may wait for one store.
const WAITING_MAX: usize = 128;

/// Tells the cluster's id, once it is known.
pub type Whose = Arc<dyn Fn() -> Option<ClusterId> + Send + Sync>;

/// The stores that units are offloaded to, and the keys that open the backups there.
#[derive(Debug, Clone, Default)]
pub struct Backups {
    /// The stores.
    pub stores: Vec<Store>,
    /// Each backup needs one of them.
    pub keys: WrappingKeys,
}

impl Backups {
    /// The stores for a running node: a request that takes long is given up. It makes no request.
    pub fn for_node(&self, whose: &Whose) -> Vec<Arc<dyn UnitStore>> {
        self.unit_stores(whose, true)
    }

    /// The stores for an offline tool, which waits as long as they do. It makes no request.
    pub fn for_tool(&self, cluster: ClusterId) -> Vec<Arc<dyn UnitStore>> {
        self.unit_stores(&(Arc::new(move || Some(cluster)) as Whose), false)
    }

    fn unit_stores(&self, whose: &Whose, is_limited: bool) -> Vec<Arc<dyn UnitStore>> {
        let of = |(number, store): (usize, &Store)| -> Arc<dyn UnitStore> {
            let (store, keys, whose) = (store.clone(), self.keys.clone(), whose.clone());
            let earlier = self.stores[..number].to_vec();
            let backup = Arc::new(Backup {
                store,
                earlier,
                keys,
                whose,
                opened: Mutex::default(),
                original: Mutex::default(),
            });
            Arc::new(Reader { backup, limit: is_limited.then(Arc::default) })
        };
        self.stores.iter().enumerate().map(of).collect()
    }
}

struct Backup {
    store: Store,
    /// The stores that are named before it.
    earlier: Vec<Store>,
    keys: WrappingKeys,
    whose: Whose,
    opened: Mutex<Option<Repository>>,
    /// Another cluster's backup, in which an offloaded unit was found.
    original: Mutex<Option<Repository>>,
}

impl Backup {
    fn repository(&self) -> io::Result<Repository> {
        let opened = || self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        let known = opened().clone();
        if let Some(repository) = known {
            return Ok(repository);
        }
        let cluster =
            (self.whose)().ok_or_else(|| io::Error::other("this node belongs to no cluster yet"))?;
        let repository = Repository::open(&self.store, cluster, &self.keys).map_err(io::Error::other)?;
        Ok(opened().insert(repository).clone())
    }

    fn ensure_present(&self) -> io::Result<()> {
        self.repository()?.ensure_present().map_err(io::Error::other)
    }

    /// Fails unless the backup's keys are still stored. Those in this process would not outlast it.
    fn ensure_keys_are_stored(&self) -> io::Result<()> {
        let repository = self.repository()?;
        let mut stored = repository.wrapped().read().map_err(io::Error::other)?;
        stored.retain(|form| form.is_intact(self.keys.available()));
        if repository.key_ids().iter().all(|id| stored.iter().any(|form| form.key == *id)) {
            return Ok(());
        }
        // Another backup may have been made in its place.
        let anew =
            Repository::open(&self.store, repository.cluster(), &self.keys).map_err(io::Error::other)?;
        *self.opened.lock().unwrap_or_else(PoisonError::into_inner) = Some(anew);
        Ok(())
    }

    fn ensure_distinct(&self, group: GroupId, unit: &Unit) -> io::Result<()> {
        let (repository, own) = (self.repository()?, &self.store);
        let object = repository.path(unit.name(group));
        for other in &self.earlier {
            if !own.is_distinct(other, repository.cluster(), &object).map_err(io::Error::other)? {
                return Err(io::Error::other(format!(
                    "{} and {} may be the same store, because nothing that they hold proves them distinct; name another store, or give a \
                     copy its own `tercet backup run`",
                    other.url(),
                    own.url()
                )));
            }
        }
        Ok(())
    }

    /// Turns "missing" into "away" if the whole backup is gone, and "away" into "damaged" if only this object is cold.
    fn confirmed<T>(&self, result: io::Result<T>) -> io::Result<T> {
        match result {
            Err(error) if error.kind() == ErrorKind::NotFound => self.ensure_present().and(Err(error)),
            Err(error) if error.to_string().contains(COLD) => {
                Err(io::Error::new(ErrorKind::InvalidData, error))
            }
            result => result,
        }
    }

    /// Finds a unit in the backup of the cluster that this one was restored from. Its id stands for the whole history up to it.
    fn open_inherited(&self, group: GroupId, unit: &Unit) -> Option<Plain> {
        let (own, known) = ((self.whose)()?, lock(&self.original).take());
        let others = std::iter::once_with(|| self.store.clusters().unwrap_or_default()).flatten();
        let others = others
            .filter(|other| *other != own)
            .filter_map(|other| Repository::open(&self.store, other, &self.keys).ok());
        let (original, plain) = known
            .into_iter()
            .chain(others)
            .find_map(|other| other.open_unit(group, unit).ok().map(|plain| (other, plain)))?;
        *lock(&self.original) = Some(original);
        Some(plain)
    }

    /// See [`UnitStore::read_damaged`]. A restored cluster's unit may also be in the backup of its original.
    fn read_damaged(&self, group: GroupId, unit: &Unit) -> Result<Vec<Vec<u8>>, BackupError> {
        let own = (self.whose)();
        // A node's credentials need not allow this listing.
        let clusters: BTreeSet<_> =
            self.store.clusters().unwrap_or_default().into_iter().chain(own).collect();
        let mut objects = Vec::new();
        for cluster in clusters {
            let is_own = Some(cluster) == own;
            let repository = match Repository::find(&self.store, cluster, &self.keys) {
                Ok(Some(repository)) => repository,
                Err(error) if is_own || matches!(error, BackupError::Store(_)) => return Err(error),
                // The store may also hold the backups of unrelated clusters, which have other keys.
                Ok(None) | Err(_) => continue,
            };
            if repository.exists(unit.name(group))? {
                objects.push(
                    repository
                        .splice_from(std::slice::from_ref(&self.store), &repository.path(unit.name(group)))?
                        .plain,
                );
            } else if has_held(&repository, group, unit, is_own)? {
                objects.push(Vec::new());
            }
        }
        Ok(objects)
    }

    fn open(&self, group: GroupId, unit: &Unit) -> io::Result<Plain> {
        // A restored cluster's units wait for its first backup.
        if lock(&self.original).is_some() && self.repository().is_err() {
            return Err(ErrorKind::NotFound.into());
        }
        self.confirmed(self.repository()?.open_unit(group, unit).map_err(|error| {
            let kind = match &error {
                BackupError::Damaged(damage) if damage.fault == Fault::Missing => ErrorKind::NotFound,
                BackupError::Damaged(_) => ErrorKind::InvalidData,
                _ => ErrorKind::Other,
            };
            io::Error::new(kind, error)
        }))
    }
}

/// Whether a backup has a point that needs this unit. A backup that is still being filled has not lost what it lacks. That of another
/// cluster may hold another history, so its checkpoint must also name the unit.
fn has_held(repository: &Repository, group: GroupId, unit: &Unit, is_own: bool) -> Result<bool, BackupError> {
    for epoch in repository.epochs()? {
        let Some(point) = repository.newest_good_point(epoch)?.0 else { continue };
        let newest_unit = point.groups.get(group as usize).and_then(|end| end.unit);
        if newest_unit.is_none_or(|newest| newest.last < unit.last) {
            continue;
        }
        if is_own
            || repository
                .newest_checkpoint(epoch, group)?
                .is_some_and(|checkpoint| checkpoint.units.contains(unit))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Gives up requests. The limit follows the store's speed, so one that is only slow can still be read.
#[derive(Default)]
struct Limit {
    /// How long the last small request took that succeeded, in time or not.
    took_ms: AtomicU64,
    /// Each thread that waits holds a clone.
    waiting: Arc<()>,
}

impl Limit {
    fn run<T: Send + 'static>(
        self: &Arc<Self>,
        bytes: usize,
        request: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let usual = TIMEOUT_MIN + 2 * Duration::from_millis(self.took_ms.load(Ordering::Relaxed));
        let timeout = usual.min(TIMEOUT_MAX) + Duration::from_millis((bytes / BYTES_PER_MS) as u64);
        if Arc::strong_count(&self.waiting) > WAITING_MAX {
            return Err(io::Error::other("too many requests wait for it"));
        }
        let (this, waiting, (tell, answer)) = (self.clone(), self.waiting.clone(), mpsc::channel());
        let work = move || {
            let (began, result) = (Instant::now(), request());
            if result.is_ok() && bytes <= PROBE_BYTES {
                let took = u32::try_from(began.elapsed().as_millis()).unwrap_or(u32::MAX);
                this.took_ms.store(took.into(), Ordering::Relaxed);
            }
            // The caller may have given up.
            drop((tell.send(result), waiting));
        };
        std::thread::Builder::new().name("store".to_owned()).spawn(work).map_err(io::Error::other)?;
        let late =
            |_| io::Error::new(ErrorKind::TimedOut, format!("no answer in {:.1} s", timeout.as_secs_f64()));
        answer.recv_timeout(timeout).map_err(late)?
    }
}

#[derive(Clone)]
struct Reader {
    backup: Arc<Backup>,
    limit: Option<Arc<Limit>>,
}

impl Reader {
    fn ask<T: Send + 'static>(
        &self,
        bytes: usize,
        request: impl FnOnce(&Backup) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let backup = self.backup.clone();
        match &self.limit {
            Some(limit) => limit.run(bytes, move || request(&backup)),
            None => request(&backup),
        }
    }
}

impl UnitStore for Reader {
    fn name(&self) -> &str {
        self.backup.store.url()
    }

    fn probe(&self) -> io::Result<()> {
        self.ask(PROBE_BYTES, Backup::ensure_keys_are_stored)
    }

    fn ensure_distinct(&self, group: GroupId, records: RangeInclusive<u64>, id: UnitId) -> io::Result<()> {
        if self.backup.earlier.is_empty() {
            return Ok(());
        }
        let unit = Unit { first: *records.start(), last: *records.end(), id };
        self.ask(PROOF_BYTES, move |backup| backup.ensure_distinct(group, &unit))
    }

    fn has_inherited(&self, group: GroupId, records: RangeInclusive<u64>, id: UnitId) -> bool {
        let unit = Unit { first: *records.start(), last: *records.end(), id };
        self.ask(PROBE_BYTES, move |backup| Ok(backup.open_inherited(group, &unit).is_some()))
            .unwrap_or(false)
    }

    fn read_damaged(&self, unit: &UnitInfo) -> io::Result<Vec<Vec<u8>>> {
        let UnitInfo { group, first, last, id, payload_bytes, .. } = *unit;
        let unit = Unit { first, last, id: id.ok_or(ErrorKind::NotFound)? };
        let bytes = usize::try_from(payload_bytes).map_err(io::Error::other)?.max(PROOF_BYTES);
        self.ask(bytes, move |backup| backup.read_damaged(group, &unit).map_err(io::Error::other))
    }

    fn open_offloaded(&self, group: GroupId, records: RangeInclusive<u64>, id: UnitId) -> io::Result<Object> {
        let unit = Unit { first: *records.start(), last: *records.end(), id };
        let open = move |backup: &Backup| match backup.open(group, &unit) {
            Err(error) if error.kind() == ErrorKind::NotFound || backup.repository().is_err() => {
                let plain = backup.open_inherited(group, &unit).map(|plain| (plain, (backup.whose)()));
                // Without a backup of either cluster, the store is away.
                plain.ok_or_else(|| backup.repository().err().unwrap_or(error))
            }
            opened => Ok((opened?, None)),
        };
        let (plain, heir) = self.ask(0, open)?;
        let object = Arc::new(Opened { reader: self.clone(), plain: Arc::new(plain) });
        heir.map_or(Ok(object.clone()), |heir| inherited(object, Cluster::named(&heir.0)))
    }

    fn open(&self, group: GroupId, records: RangeInclusive<u64>, id: UnitId) -> io::Result<Object> {
        let unit = Unit { first: *records.start(), last: *records.end(), id };
        let plain = Arc::new(self.ask(0, move |backup| backup.open(group, &unit))?);
        Ok(Arc::new(Opened { reader: self.clone(), plain }))
    }
}

struct Opened {
    reader: Reader,
    plain: Arc<Plain>,
}

impl Source for Opened {
    fn size(&self) -> io::Result<u64> {
        self.plain.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let (plain, mut bytes) = (self.plain.clone(), vec![0; into.len()]);
        let read = move |backup: &Backup| backup.confirmed(plain.read_at(offset, &mut bytes)).map(|()| bytes);
        into.copy_from_slice(&self.reader.ask(into.len(), read)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Settings;

    #[test]
    fn a_request_that_hangs_is_given_up() {
        let (release, held) = mpsc::channel::<()>();
        let hung = Arc::<Limit>::default().run(0, move || held.recv().map_err(io::Error::other));
        assert_eq!(hung.unwrap_err().kind(), ErrorKind::TimedOut);
        drop(release);
    }

    /// A missing object starts a repair, and a directory that is not mounted must not.
    #[test]
    fn a_store_without_the_backup_is_away_and_is_not_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("unmounted");
        let stores = vec![Store::open(path.to_str().unwrap(), &Settings::default()).unwrap()];
        let store = Backups { stores, ..Backups::default() }.for_tool(ClusterId([1; 16])).remove(0);
        assert_eq!(
            store.open(0, 0..=9, UnitId::NONE).err().map(|error| error.kind()),
            Some(ErrorKind::Other)
        );
        assert!(store.probe().is_err() && !path.exists());
    }
}
