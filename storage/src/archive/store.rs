//! A node's archive: what it knows of its units, and the one way in which a file becomes a unit.
//!
//! Locks, in their order: `saved` (whoever changes files), `names`, `state`, the caches. Only the first two are held while the disk
//! is used, and readers wait for `names` only during a rename.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

use super::block::Block;
use super::cache::Cache;
use super::catalog::{Catalog, Unit};
use super::error::{ArchiveError, At as _};
use super::head::Head;
use super::source::InFolder;
use super::stores::Attached;
use super::terms;
use super::types::{Cluster, Damage, Fault, Limits, TermSpan, Totals, UnitInfo, extend_terms, group_dir};
use crate::folder::Folder;
use crate::types::{GroupId, LogPoint, LogRecord};

const CACHED_HEADS_BYTES: usize = 2 << 20;
const CACHED_BLOCKS_BYTES: usize = 4 << 20;
/// The cache of what was fetched from stores.
const FETCHED_BYTES: usize = 32 << 20;
const FETCHED_ITEMS: usize = 1024;

type DamageHook = Arc<dyn Fn(GroupId) + Send + Sync>;

/// Something that was read of the unit with this generation.
pub(super) type Cached<T> = (u64, Arc<[T]>);

/// How much of a group's catalog its `TERMS` holds. No bytes = the file must be written anew.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Saved {
    pub(super) units: usize,
    pub(super) bytes: u64,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) groups: BTreeMap<GroupId, Catalog>,
    /// What `OWNER` states.
    pub(super) owner: Option<(String, Cluster)>,
    pub(super) strays: BTreeSet<String>,
    /// `OWNER` and `TERMS` files that were found damaged, and are not written again yet.
    pub(super) damaged_notes: BTreeSet<String>,
}

/// The units of all groups of a node.
pub struct Archive {
    folder: Arc<dyn Folder>,
    limits: Limits,
    /// `None` = it is only read.
    pub(super) incarnation: Option<String>,
    pub(super) saved: Mutex<BTreeMap<GroupId, Saved>>,
    /// Held for reading while a unit's file is read, so that file and generation stay together.
    pub(super) names: RwLock<()>,
    state: Mutex<State>,
    pub(super) heads: Mutex<Cache<Cached<Block>>>,
    pub(super) blocks: Mutex<Cache<Cached<LogRecord>>>,
    pub(super) fetched: Mutex<Cache<Cached<LogRecord>>>,
    pub(super) stores: OnceLock<Vec<Attached>>,
    /// The number of the store that has answered last.
    pub(super) answering: AtomicUsize,
    hooks: Mutex<Vec<DamageHook>>,
    numbers: AtomicU64,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn terms_path(group: GroupId) -> String {
    format!("{}/TERMS", group_dir(group))
}

impl Archive {
    pub(super) fn empty(folder: Arc<dyn Folder>, limits: Limits, incarnation: Option<&str>) -> Self {
        Self {
            folder,
            limits,
            incarnation: incarnation.map(str::to_owned),
            saved: Mutex::default(),
            names: RwLock::default(),
            state: Mutex::default(),
            heads: Mutex::new(Cache::new(CACHED_HEADS_BYTES)),
            blocks: Mutex::new(Cache::new(CACHED_BLOCKS_BYTES)),
            fetched: Mutex::new(Cache::with_items(FETCHED_BYTES, FETCHED_ITEMS)),
            stores: OnceLock::new(),
            answering: AtomicUsize::new(0),
            hooks: Mutex::default(),
            numbers: AtomicU64::new(1),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Looks at a group's catalog, which may be empty.
    pub(super) fn catalog<T>(&self, group: GroupId, look: impl FnOnce(&Catalog) -> T) -> T {
        look(self.state().groups.get(&group).unwrap_or(&Catalog::default()))
    }

    /// A number for a generation or a temporary file.
    pub(super) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn file(&self, path: String) -> InFolder {
        InFolder { folder: self.folder.clone(), path }
    }

    pub(super) fn temporary(&self, group: GroupId) -> String {
        format!("{}/{}.tmp", group_dir(group), self.next_number())
    }

    /// The cluster of the units that it writes.
    pub(super) fn claimed(&self) -> Result<Cluster, ArchiveError> {
        self.cluster().filter(|_| self.incarnation.is_some()).ok_or(ArchiveError::Unclaimed)
    }

    /// The data directory.
    pub fn folder(&self) -> &Arc<dyn Folder> {
        &self.folder
    }

    /// The sizes of what it writes.
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// The incarnation that `OWNER` names.
    pub fn owner(&self) -> Option<String> {
        self.state().owner.as_ref().map(|(incarnation, _)| incarnation.clone())
    }

    /// The cluster that `OWNER` names.
    pub fn cluster(&self) -> Option<Cluster> {
        self.state().owner.as_ref().map(|(_, cluster)| *cluster)
    }

    /// The groups that have units.
    pub fn groups(&self) -> Vec<GroupId> {
        let state = self.state();
        state
            .groups
            .iter()
            .filter(|(_, catalog)| !catalog.units.is_empty())
            .map(|(group, _)| *group)
            .collect()
    }

    /// A group's units in order, including damaged and missing ones.
    pub fn units(&self, group: GroupId) -> Vec<UnitInfo> {
        self.catalog(group, |catalog| catalog.units.iter().map(|unit| unit.info).collect())
    }

    /// A group's last unit.
    pub fn newest(&self, group: GroupId) -> Option<UnitInfo> {
        self.catalog(group, |catalog| catalog.units.last().map(|unit| unit.info))
    }

    /// The unit that holds an index.
    pub fn unit_at(&self, group: GroupId, index: u64) -> Option<UnitInfo> {
        self.catalog(group, |catalog| catalog.at(index).map(|unit| unit.info))
    }

    /// The index with which a group's next unit begins.
    pub fn next_index(&self, group: GroupId) -> u64 {
        self.catalog(group, Catalog::next_index)
    }

    /// The last record of a group's last unit. `None` also if its term is lost.
    pub fn end(&self, group: GroupId) -> Option<LogPoint> {
        self.catalog(group, |catalog| catalog.units.last().and_then(|unit| unit.point(unit.info.last)))
    }

    /// How far a log that is purged up to `purged` may be purged further: up to the first unit that is known to be damaged.
    pub fn purgeable(&self, group: GroupId, purged: Option<LogPoint>) -> Option<LogPoint> {
        self.catalog(group, |catalog| {
            let from = catalog.position(purged.map_or(0, |purged| purged.index.saturating_add(1)));
            let unit = catalog.units[from..].iter().take_while(|unit| unit.fault.is_none()).last()?;
            unit.point(unit.info.last)
        })
    }

    /// The point of an archived record. It reads no unit. `None` also if its term is lost.
    pub fn point(&self, group: GroupId, index: u64) -> Option<LogPoint> {
        self.catalog(group, |catalog| catalog.at(index)?.point(index))
    }

    /// A group's record 0, if it is archived. It reads no unit.
    pub fn first_record(&self, group: GroupId) -> Option<LogRecord> {
        self.catalog(group, |catalog| catalog.origin.clone().filter(|_| !catalog.units.is_empty()))
    }

    /// The terms of a group's archived records, in order. It reads no unit, and fails only if a unit and `TERMS` are both lost.
    pub fn terms(&self, group: GroupId) -> Result<Vec<TermSpan>, ArchiveError> {
        self.catalog(group, |catalog| {
            let mut terms = Vec::new();
            for unit in &catalog.units {
                if unit.is_gap() {
                    return Err(ArchiveError::Unreadable { group, index: unit.info.first });
                }
                unit.terms.iter().for_each(|span| extend_terms(&mut terms, *span));
            }
            Ok(terms)
        })
    }

    /// The payloads of the archived records in a range. It reads no unit, so it is exact only for whole units.
    pub fn payload_bytes(&self, group: GroupId, range: Range<u64>) -> u64 {
        self.catalog(group, |catalog| catalog.payload_bytes(&range))
    }

    /// The sums over a group's units.
    pub fn totals(&self, group: GroupId) -> Totals {
        self.catalog(group, |catalog| catalog.totals(&self.limits))
    }

    /// The oldest unit of the first group that has one that waits for compression.
    pub fn next_uncompressed(&self) -> Option<UnitInfo> {
        let state = self.state();
        let mut units = state.groups.values().flat_map(|catalog| &catalog.units);
        units.find(|unit| unit.awaits_compression(&self.limits)).map(|unit| unit.info)
    }

    /// The units that are known to be damaged or missing, or to have a hole, by group and index.
    pub fn damage(&self) -> Vec<Damage> {
        self.state().groups.values().flat_map(|catalog| &catalog.units).filter_map(Unit::damage).collect()
    }

    /// The files that are named like units but are none of this archive. They are never read.
    pub fn strays(&self) -> Vec<String> {
        self.state().strays.iter().cloned().collect()
    }

    /// The files `OWNER` and `TERMS` that are damaged. A node writes them again by itself.
    pub fn damaged_notes(&self) -> Vec<String> {
        self.state().damaged_notes.iter().cloned().collect()
    }

    /// Calls `hook` whenever more damage is found, on the thread that found it. What was known before is not reported. The hook may
    /// use the archive.
    pub fn on_damage(&self, hook: Box<dyn Fn(GroupId) + Send + Sync>) {
        lock(&self.hooks).push(Arc::from(hook));
    }

    /// Changes what is known of a unit, unless its file has been replaced since `seen`.
    pub(super) fn update<T>(&self, seen: &Unit, change: impl FnOnce(&mut Unit) -> T) -> Option<T> {
        let mut state = self.state();
        let unit = state.groups.get_mut(&seen.info.group)?.at_mut(seen.info.first)?;
        (unit.generation == seen.generation).then(|| change(unit))
    }

    /// Notes damage, and tells the hooks. Call it without any lock.
    pub(super) fn report(&self, seen: &Unit, fault: Fault, lost: Vec<RangeInclusive<u64>>) {
        let news = self.update(seen, |unit| unit.mark(fault, lost).then(|| unit.damage()));
        let Some(damage) = news.flatten().flatten() else { return };
        tracing::error!(group = damage.group, %damage, "a unit is damaged");
        let hooks = lock(&self.hooks).clone();
        hooks.iter().for_each(|hook| hook(damage.group));
    }

    /// Makes a synced and checked file the unit that its head describes. `replaces` is the generation that must be in its place.
    pub(super) fn install(
        &self,
        file: &str,
        head: &Head,
        replaces: Option<u64>,
    ) -> Result<UnitInfo, ArchiveError> {
        let mut saved = lock(&self.saved);
        let (group, dir) = (head.start.group, group_dir(head.start.group));
        let unit = Unit { generation: self.next_number(), ..Unit::of(head, self.folder.len(file).at(file)?) };
        let (info, path) = (unit.info, unit.info.path());
        let present = |catalog: &Catalog| catalog.at(info.first).map(|unit| unit.generation);
        if !self.catalog(group, |catalog| present(catalog) == replaces && catalog.fits(head)) {
            return Err(ArchiveError::Changed);
        }
        let head_path = UnitInfo { is_offloaded: true, ..info }.path();
        let has_head = self.is_offloaded(group, info.first) || self.state().strays.contains(&head_path);
        let enter = || {
            let mut state = self.state();
            state.strays.retain(|stray| *stray != path && *stray != head_path);
            state.groups.entry(group).or_default().put(unit, head.start.origin.as_ref());
        };
        if replaces.is_some() {
            let names = self.names.write().unwrap_or_else(PoisonError::into_inner);
            self.folder.rename(file, &path).at(&path)?;
            enter();
            drop(names);
            self.folder.sync_dir(&dir).at(&dir)?;
        } else {
            self.folder.rename(file, &path).at(&path)?;
            if let Err(error) = self.folder.sync_dir(&dir) {
                // If the file stays, the next start finds a whole unit.
                let _ = self.folder.remove(&path);
                return Err(ArchiveError::io(&dir, &error));
            }
            enter();
        }
        if has_head {
            // A head that stays beside its unit is removed by the next start.
            let _ = self.folder.remove(&head_path);
        }
        self.save_terms(group, saved.entry(group).or_default());
        Ok(info)
    }

    /// Brings a group's `TERMS` up to date, as far as its first gap. It is a cache, so a failure only delays that.
    pub(super) fn save_terms(&self, group: GroupId, saved: &mut Saved) {
        let Some(owner) = &self.incarnation else { return };
        let path = terms_path(group);
        if saved.bytes == 0 || !self.folder.len(&path).is_ok_and(|bytes| bytes == saved.bytes) {
            *saved = Saved::default();
        }
        let mut frames = Vec::new();
        let units = self.catalog(group, |catalog| {
            if saved.bytes == 0 {
                terms::put_first(&mut frames, group, owner, catalog.origin.as_ref());
            }
            let new = catalog.units.iter().skip(saved.units).take_while(|unit| !unit.is_gap());
            new.inspect(|unit| terms::put_unit(&mut frames, unit)).count()
        });
        let written = match (saved.bytes, units) {
            (0, 0) => self.folder.remove(&path).map(|()| 0),
            (_, 0) => Ok(0),
            (0, _) => self.folder.replace(&path, &frames).map(|()| frames.len()),
            (keep, _) => self.folder.resume(&path, keep).and_then(|mut file| {
                file.write_all(&frames)?;
                file.sync().map(|()| frames.len())
            }),
        };
        match written {
            Ok(bytes) => {
                *saved = Saved { units: saved.units + units, bytes: saved.bytes + bytes as u64 };
                self.state().damaged_notes.remove(&path);
            }
            Err(error) => {
                tracing::warn!(path, %error, "cannot be written: tried again with the next unit");
                let _ = self.folder.remove(&format!("{path}.tmp"));
            }
        }
    }
}
