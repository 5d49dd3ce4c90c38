//! One cluster's backup, opened with its keys: its epochs, its points, and single objects.
//!
//! Invariants: nothing here writes; bytes are returned only if they were encrypted under their present name, and records only if they
//! have the id that is expected of them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tercet_storage::GroupId;
use tercet_storage::archive::{Cluster, Head, Source, UnitId, verify_unit};
use tercet_storage::cipher::{self, Decrypted, Key, KeyId, WrappingKeys};

use crate::error::{BackupError, Damage, Result, sift};
use crate::keys::{Keys, no_backup};
use crate::name::{ClusterId, EpochName, PointName, Unit, decimal, name_records};
use crate::point::{Piece, Point};
use crate::store::Store;

/// How far back the newest point is looked for before all points are listed: ten minutes, and two days.
const LOOK_BACK_US: [i64; 2] = [600_000_000, 172_800_000_000];

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// This machine's clock, in microseconds since 1970.
pub fn now_us() -> i64 {
    tercet_base::clock::now_us()
}

/// One cluster's backup. All calls block, and clones are cheap.
#[derive(Debug, Clone)]
pub struct Repository {
    pub(crate) store: Store,
    cluster: ClusterId,
    pub(crate) wrappers: WrappingKeys,
    pub(crate) keys: Arc<Mutex<BTreeMap<KeyId, Key>>>,
    /// The stores that are searched for what is damaged. Only a restore has any.
    pub(crate) copies: Arc<[Store]>,
    pub(crate) bypassed: Arc<Mutex<BTreeSet<Damage>>>,
    /// For each unit whose head was read, the id of the unit before it.
    links: Arc<Mutex<HashMap<UnitId, UnitId>>>,
}

/// A unit or tail that was read and checked whole.
pub struct Fetched {
    /// What it states about itself.
    pub head: Head,
    /// Its bytes, in the format of a node's unit.
    pub plain: Vec<u8>,
    /// The size of its object.
    pub stored_bytes: u64,
}

/// An object that is read by ranges. A missing one gives `NotFound`, a damaged one `InvalidData`, and a store that fails `Other`.
pub struct Remote {
    store: Store,
    name: String,
    bytes: u64,
}

/// The plain bytes of an object. Each read is one request.
pub type Plain = Decrypted<Remote>;

impl Source for Remote {
    fn size(&self) -> io::Result<u64> {
        Ok(self.bytes)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let range = offset..offset.saturating_add(into.len() as u64);
        match (!range.is_empty()).then(|| self.store.backend.get(&self.name, Some(range))) {
            None => Ok(()),
            Some(Ok(Some((bytes, _)))) => bytes.read_at(0, into),
            Some(Ok(None)) => {
                Err(io::Error::new(io::ErrorKind::NotFound, Damage::missing(&self.name).to_string()))
            }
            Some(Err(error)) => Err(io::Error::other(error)),
        }
    }
}

impl Repository {
    /// Opens the backup of a cluster. [`BackupError::Input`] if the store has none.
    pub fn open(store: &Store, cluster: ClusterId, wrappers: &WrappingKeys) -> Result<Self> {
        Self::find(store, cluster, wrappers)?.ok_or_else(|| no_backup(store, cluster))
    }

    pub(crate) fn find(store: &Store, cluster: ClusterId, wrappers: &WrappingKeys) -> Result<Option<Self>> {
        Ok(Keys { store, cluster }.open(wrappers)?.map(|keys| Self {
            wrappers: wrappers.clone(),
            keys: Arc::new(Mutex::new(keys)),
            ..Self::without_key(store, cluster)
        }))
    }

    /// A backup of which only the listings can be read. It makes no request.
    pub fn without_key(store: &Store, cluster: ClusterId) -> Self {
        let wrappers = WrappingKeys::default();
        Self {
            store: store.clone(),
            cluster,
            wrappers,
            keys: Arc::default(),
            copies: Arc::default(),
            bypassed: Arc::default(),
            links: Arc::default(),
        }
    }

    /// Whose backup it is.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Its own keys that have been unwrapped.
    pub(crate) fn own_keys(&self) -> Vec<Key> {
        lock(&self.keys).values().cloned().collect()
    }

    /// Their ids.
    pub fn key_ids(&self) -> Vec<KeyId> {
        lock(&self.keys).keys().copied().collect()
    }

    pub(crate) fn wrapped(&self) -> Keys<'_> {
        Keys { store: &self.store, cluster: self.cluster }
    }

    /// The ids of the operator's keys that open all of it.
    pub fn wrapper_ids(&self) -> Result<BTreeSet<KeyId>> {
        Ok(self.judge_keys()?.into_iter().filter_map(|(id, opens)| opens.then_some(id)).collect())
    }

    /// A warning for each given key that does not open it, and so could not restore it alone.
    pub fn unused_keys(&self) -> Result<Vec<String>> {
        let known = self.wrapper_ids()?;
        let unused = self.wrappers.available().iter().map(Key::id).filter(|id| !known.contains(id));
        let advice = "to add it, run `tercet keys rewrap` with a --new-key-file for each key that shall open the backup";
        Ok(unused
            .map(|id| format!("the key {id} does not open the backup of cluster {}; {advice}", self.cluster))
            .collect())
    }

    /// Fails as a store does if the whole backup is gone, as when its directory is not mounted.
    pub fn ensure_present(&self) -> Result<()> {
        if self.store.backend.dirs(&self.path("keys"))?.is_empty() {
            return Err(BackupError::Store(no_backup(&self.store, self.cluster).to_string()));
        }
        Ok(())
    }

    /// An object's name below the store's URL.
    pub(crate) fn path(&self, name: impl std::fmt::Display) -> String {
        format!("{}/{name}", self.cluster)
    }

    pub(crate) fn exists(&self, name: impl std::fmt::Display) -> Result<bool> {
        self.store.backend.exists(&self.path(name))
    }

    /// The key that an object names. Another writer may have added it since the backup was opened.
    pub(crate) fn key_for(&self, path: &str, stored: &[u8]) -> Result<Key> {
        let id = cipher::key_of(stored).map_err(|error| Damage::corrupt(path, error))?;
        if let Some(key) = lock(&self.keys).get(&id) {
            return Ok(key.clone());
        }
        let unknown = || Damage::corrupt(path, format!("it names the key {id}, which this backup lacks"));
        let key = self.wrapped().unlock(&self.wrappers)?.remove(&id).ok_or_else(unknown)??;
        lock(&self.keys).insert(id, key.clone());
        Ok(key)
    }

    /// An object's plain bytes.
    pub(crate) fn read(&self, path: &str) -> Result<Vec<u8>> {
        sift(self.read_first(path))?.or_else(|damage| self.read_around(path, damage))
    }

    fn read_first(&self, path: &str) -> Result<Vec<u8>> {
        let (stored, _) = self.store.get(path, None)?;
        let key = self.key_for(path, &stored)?;
        Ok(cipher::decrypt(&key, path, stored).map_err(|error| Damage::corrupt(path, error))?)
    }

    /// The epochs that have a directory of this kind, which may be empty.
    pub(crate) fn epochs_of(&self, kind: &str) -> Result<BTreeSet<EpochName>> {
        Ok(self.store.backend.dirs(&self.path(kind))?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// The groups that have a directory below this one.
    pub(crate) fn groups_of(&self, dir: &str) -> Result<BTreeSet<GroupId>> {
        let dirs = self.store.backend.dirs(&self.path(dir))?;
        Ok(dirs.iter().filter_map(|name| decimal(name)?.try_into().ok()).collect())
    }

    /// The epochs that have points, in ascending order.
    pub fn epochs(&self) -> Result<Vec<EpochName>> {
        let newest = self.epochs_of("points")?.into_iter().map(|epoch| self.newest_name(epoch));
        newest.filter_map(Result::transpose).map(|name| Ok(name?.epoch)).collect()
    }

    fn each_point(&self, epoch: EpochName, after: &str, mut found: impl FnMut(PointName)) -> Result<()> {
        let dir = self.path(format_args!("points/{epoch}"));
        self.store
            .backend
            .list(&dir, after, &mut |time, _| PointName::of(epoch, time).into_iter().for_each(&mut found))
    }

    /// The points of an epoch, oldest first.
    pub fn points(&self, epoch: EpochName) -> Result<Vec<PointName>> {
        let mut names = Vec::new();
        self.each_point(epoch, "", |name| names.push(name))?;
        names.sort_unstable();
        Ok(names)
    }

    /// The name of an epoch's newest point.
    pub fn newest_name(&self, epoch: EpochName) -> Result<Option<PointName>> {
        let recent = LOOK_BACK_US.map(|span| PointName { epoch, time_us: now_us() - span }.time());
        let mut newest = None;
        for after in recent.iter().map(String::as_str).chain([""]) {
            if newest.is_none() {
                self.each_point(epoch, after, |name| newest = newest.max(Some(name)))?;
            }
        }
        Ok(newest)
    }

    /// Reads a point.
    pub fn point(&self, name: PointName) -> Result<Point> {
        Ok(self.sized_point(name)?.0)
    }

    /// A point, and the size of its object.
    pub(crate) fn sized_point(&self, name: PointName) -> Result<(Point, u64)> {
        let path = self.path(name);
        let plain = self.read(&path)?;
        let other = || BackupError::Input(format!("{path} has a format that this version does not know"));
        Ok((Point::decode(name, &plain).ok_or_else(other)?, cipher::stored_len(plain.len() as u64)))
    }

    /// Reads an epoch's newest point.
    pub fn newest_point(&self, epoch: EpochName) -> Result<Point> {
        let none = || Damage::missing(self.path(format_args!("points/{epoch}")));
        let name = self.newest_name(epoch)?.ok_or_else(none)?;
        match self.point(name) {
            // A newer one has come, and this one was pruned.
            Err(BackupError::Damaged(_)) if self.newest_name(epoch)? > Some(name) => self.newest_point(epoch),
            read => read,
        }
    }

    /// An epoch's newest point that can be read, and the newer ones that cannot.
    pub fn newest_good_point(&self, epoch: EpochName) -> Result<(Option<Point>, Vec<Damage>)> {
        if let Ok(point) = sift(self.newest_point(epoch))? {
            return Ok((Some(point), Vec::new()));
        }
        let mut skipped = Vec::new();
        for name in self.points(epoch)?.into_iter().rev() {
            match sift(self.point(name))? {
                Ok(point) => return Ok((Some(point), skipped)),
                Err(damage) => skipped.push(damage),
            }
        }
        Ok((None, skipped))
    }

    /// The units of a group, of all histories, with the sizes of their objects.
    pub(crate) fn units(&self, group: GroupId) -> Result<BTreeMap<Unit, u64>> {
        let (dir, mut units) = (self.path(format_args!("units/{group}")), BTreeMap::new());
        self.store
            .backend
            .list(&dir, "", &mut |name, bytes| units.extend(Unit::parse(name).map(|unit| (unit, bytes))))?;
        Ok(units)
    }

    /// Reads a unit with one request, and recomputes its id.
    pub fn fetch_unit(&self, group: GroupId, unit: &Unit) -> Result<Fetched> {
        self.fetch(&Piece::Unit(group, *unit))
    }

    pub(crate) fn fetch(&self, piece: &Piece) -> Result<Fetched> {
        let fetched = self.fetch_at(&piece.name(), piece.place())?;
        if !piece.has_id(fetched.head.id) {
            return Err(Damage::corrupt(self.path(piece.name()), "its records have another id").into());
        }
        if let Piece::Unit(_, unit) = piece {
            lock(&self.links).insert(unit.id, fetched.head.start.previous);
        }
        Ok(fetched)
    }

    /// Reads a unit or tail of which only the group and the first and last index are known.
    pub(crate) fn fetch_at(&self, name: &str, place: (GroupId, u64, u64)) -> Result<Fetched> {
        let path = self.path(name);
        let plain = self.read(&path)?;
        let head = verify_unit(&plain).map_err(|error| Damage::corrupt(&path, error))?;
        if !head.holes().is_empty() {
            return Err(Damage::corrupt(path, format!("{} are lost", name_records(&head.holes()))).into());
        }
        let is_own = head.start.cluster == Cluster::named(&self.cluster.0);
        if !is_own || (head.start.group, head.start.first, head.last) != place {
            return Err(Damage::corrupt(path, "it holds other records than its name says").into());
        }
        Ok(Fetched { head, stored_bytes: cipher::stored_len(plain.len() as u64), plain })
    }

    /// Opens a unit for reading by ranges, with one request. Its id is not checked.
    pub fn open_unit(&self, group: GroupId, unit: &Unit) -> Result<Plain> {
        self.open_object(self.path(unit.name(group)))
    }

    pub(crate) fn open_object(&self, name: String) -> Result<Plain> {
        let (block, bytes) = self.store.get(&name, Some(cipher::stored_range(0..1)))?;
        let (key, remote) =
            (self.key_for(&name, &block)?, Remote { store: self.store.clone(), name: name.clone(), bytes });
        Decrypted::new(remote, &key, &name).map_err(|error| BackupError::Store(error.to_string()))
    }

    /// The id of the unit before this one, as its front head states it.
    pub(crate) fn previous(&self, group: GroupId, unit: &Unit) -> Result<UnitId> {
        if let Some(id) = lock(&self.links).get(&unit.id) {
            return Ok(*id);
        }
        match self.previous_in_first(group, unit) {
            Err(BackupError::Damaged(_)) if self.copies.len() > 1 => {
                Ok(self.fetch_unit(group, unit)?.head.start.previous)
            }
            read => read,
        }
    }

    fn previous_in_first(&self, group: GroupId, unit: &Unit) -> Result<UnitId> {
        const FIELD: std::ops::Range<u64> = 40..72;
        let path = self.path(unit.name(group));
        let (block, _) = self.store.get(&path, Some(cipher::stored_range(FIELD)))?;
        let field = cipher::decrypt_range(&self.key_for(&path, &block)?, &path, FIELD, block);
        let id = field.ok().and_then(|field| UnitId::from_slice(&field));
        let id = id.ok_or_else(|| Damage::corrupt(path, "its head cannot be read"))?;
        lock(&self.links).insert(unit.id, id);
        Ok(id)
    }
}
