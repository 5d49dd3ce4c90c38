//! The stores that hold offloaded units, and what the archive knows of each: whether it answers, and which of its objects are bad.
//!
//! Invariants: only a store that has answered can lack an object; a store that has failed is not asked again before a probe has
//! succeeded, so a reader waits for a store that hangs at most once.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::block::Block;
use super::cache::Cache;
use super::error::UnitError;
use super::source::Source;
use super::types::{UnitId, UnitInfo};
use crate::types::GroupId;

const OPENED_BYTES: usize = 2 << 20;

/// A unit in a store, as plain bytes.
pub type Object = Arc<dyn Source + Send + Sync>;

/// A place that holds units, such as a backup. It is only read. Each call blocks, and must end within a bounded time.
///
/// The kind of an error, also of an [`Object`], says what is wrong: [`ErrorKind::NotFound`], that the store is there and lacks the
/// unit; [`ErrorKind::InvalidData`] and [`ErrorKind::UnexpectedEof`], that the object is damaged; any other, that the store is away.
pub trait UnitStore: Send + Sync {
    /// What operators call it.
    fn name(&self) -> &str;
    /// Succeeds if the store can be used.
    fn probe(&self) -> io::Result<()>;
    /// Finds a unit, with one request. Each read of it takes one more, and its size none.
    fn open(&self, group: GroupId, records: RangeInclusive<u64>, id: UnitId) -> io::Result<Object>;
    /// Like [`UnitStore::open`], for a unit that is offloaded. A restored cluster may have left it in the backup of its original.
    fn open_offloaded(&self, group: GroupId, records: RangeInclusive<u64>, id: UnitId) -> io::Result<Object> {
        self.open(group, records, id)
    }
    /// Whether it can be used for a restored cluster that has no backup there yet, because its original's has this unit.
    fn has_inherited(&self, _group: GroupId, _records: RangeInclusive<u64>, _id: UnitId) -> bool {
        false
    }
    /// Succeeds if its object of this unit is proved to be another than that of each store before it.
    fn ensure_distinct(&self, _group: GroupId, _records: RangeInclusive<u64>, _id: UnitId) -> io::Result<()> {
        Ok(())
    }
    /// Reads each of its objects of a unit whole, with zeros in place of damaged bytes. An object that it has held and lost is empty,
    /// and there is none if it has never held the unit. It fails if an object may be intact, but cannot be read now.
    fn read_damaged(&self, _unit: &UnitInfo) -> io::Result<Vec<Vec<u8>>> {
        Err(ErrorKind::Unsupported.into())
    }
}

/// An object that is missing or damaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadObject {
    /// Its group.
    pub group: GroupId,
    /// The index of its unit's first record.
    pub first: u64,
    /// For people. It names the unit.
    pub message: String,
}

/// What is known of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreStatus {
    /// Its name.
    pub name: String,
    /// Why it cannot be used.
    pub away: Option<String>,
    /// Its bad objects, by group and index.
    pub bad: Vec<BadObject>,
    /// The objects that were opened and the ranges that were read.
    pub reads: u64,
    /// A unit that was to be offloaded, and that the store does not have yet.
    pub waits_for: Option<String>,
}

/// Why a store has not given records.
#[derive(Debug)]
pub(super) enum Miss {
    Away(String),
    Absent,
    /// With the records that it concerns, unless they are all.
    Damaged(String, Option<RangeInclusive<u64>>),
}

impl From<io::Error> for Miss {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound => Self::Absent,
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => Self::Damaged(error.to_string(), None),
            _ => Self::Away(error.to_string()),
        }
    }
}

impl From<UnitError> for Miss {
    fn from(error: UnitError) -> Self {
        match error {
            UnitError::Io(error) => error.into(),
            error => Self::Damaged(error.to_string(), None),
        }
    }
}

/// An object, and where its blocks lie.
#[derive(Clone)]
pub(super) struct Opened {
    pub(super) id: UnitId,
    pub(super) object: Object,
    pub(super) blocks: Arc<[Block]>,
}

#[derive(Default)]
struct Known {
    away: Option<String>,
    bad: BTreeMap<(GroupId, u64), BadObject>,
    waits_for: BTreeMap<GroupId, UnitInfo>,
    /// Why it does not count as a copy of its own.
    doubts: BTreeMap<GroupId, String>,
}

/// A store of an archive. Its locks are never held during a request.
pub(super) struct Attached {
    store: Arc<dyn UnitStore>,
    reads: Arc<AtomicU64>,
    known: Mutex<Known>,
    opened: Mutex<Cache<Opened>>,
}

impl Attached {
    pub(super) fn new(store: Arc<dyn UnitStore>) -> Self {
        let opened = Mutex::new(Cache::new(OPENED_BYTES));
        Self { store, reads: Arc::default(), known: Mutex::default(), opened }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn opened(&self) -> MutexGuard<'_, Cache<Opened>> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn name(&self) -> &str {
        self.store.name()
    }

    pub(super) fn is_away(&self) -> bool {
        self.known().away.is_some()
    }

    pub(super) fn status(&self) -> StoreStatus {
        let known = self.known();
        StoreStatus {
            name: self.name().to_owned(),
            away: known.away.clone(),
            bad: known.bad.values().cloned().collect(),
            reads: self.reads.load(Ordering::Relaxed),
            waits_for: known.waits_for.values().next().map(describe),
        }
    }

    /// `offloaded` is some unit that is offloaded.
    pub(super) fn probe(&self, offloaded: Option<UnitInfo>) {
        let is_inherited = |unit: UnitInfo| {
            unit.id.is_some_and(|id| self.store.has_inherited(unit.group, unit.first..=unit.last, id))
        };
        let failed = self.store.probe().err().filter(|_| !offloaded.is_some_and(is_inherited));
        let away = failed.map(|error| error.to_string());
        self.known().away = away;
    }

    /// Does requests, unless the store is away, and notes if it turns out to be.
    pub(super) fn ask<T>(&self, requests: impl FnOnce() -> Result<T, Miss>) -> Result<T, Miss> {
        let named = |why: &str| Miss::Away(format!("{}: {why}", self.name()));
        if let Some(why) = &self.known().away {
            return Err(named(why));
        }
        match requests() {
            Err(Miss::Away(why)) => Err(named(self.known().away.insert(why))),
            answer => answer,
        }
    }

    pub(super) fn open(&self, unit: &UnitInfo) -> Result<Object, Miss> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let (records, id) = (unit.first..=unit.last, unit.id.ok_or(Miss::Absent)?);
        let open = if unit.is_offloaded { UnitStore::open_offloaded } else { UnitStore::open };
        let object = open(&*self.store, unit.group, records, id)?;
        Ok(Arc::new(Counted { object, reads: self.reads.clone() }))
    }

    /// See [`UnitStore::read_damaged`]. A failure may concern only this object, so the store stays in use.
    pub(super) fn read_damaged(&self, unit: &UnitInfo) -> io::Result<Vec<Vec<u8>>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.store.read_damaged(unit)
    }

    /// Whether it counts as one more copy of a unit. One that does not can still be read.
    pub(super) fn is_distinct(&self, unit: &UnitInfo) -> bool {
        let id = unit.id.unwrap_or(UnitId::NONE);
        let proof = self.store.ensure_distinct(unit.group, unit.first..=unit.last, id);
        match &proof {
            Ok(()) => self.known().doubts.remove(&unit.group),
            Err(why) => self.known().doubts.insert(unit.group, why.to_string()),
        };
        proof.is_ok()
    }

    pub(super) fn doubt(&self) -> Option<String> {
        self.known().doubts.values().next().cloned()
    }

    /// Notes a bad object. Returns the records that it lacks; `None`: the store is away.
    pub(super) fn note(&self, unit: &UnitInfo, miss: &Miss) -> Option<RangeInclusive<u64>> {
        let (what, lost) = match miss {
            Miss::Away(_) => return None,
            Miss::Absent => ("is missing".to_owned(), None),
            Miss::Damaged(why, lost) => (format!("is damaged ({why})"), lost.clone()),
        };
        let UnitInfo { group, first, last, .. } = *unit;
        let message = format!("{} {what}", describe(unit));
        self.known().bad.insert((group, first), BadObject { group, first, message });
        Some(lost.unwrap_or(first..=last))
    }

    /// Notes that the store does not have a unit yet.
    pub(super) fn wait_for(&self, unit: &UnitInfo) {
        self.known().waits_for.entry(unit.group).or_insert(*unit);
    }

    /// Notes that the store has a unit, whatever it is like.
    pub(super) fn has(&self, unit: &UnitInfo) {
        self.known().waits_for.retain(|group, awaited| (*group, awaited.first) != (unit.group, unit.first));
    }

    /// Notes that all of a unit's object was found right.
    pub(super) fn clear(&self, unit: &UnitInfo) {
        self.known().bad.remove(&(unit.group, unit.first));
    }
}

fn describe(unit: &UnitInfo) -> String {
    format!("the unit {}-{} of group {}", unit.first, unit.last, unit.group)
}

struct Counted {
    object: Object,
    reads: Arc<AtomicU64>,
}

impl Source for Counted {
    fn size(&self) -> io::Result<u64> {
        self.object.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.object.read_at(offset, into)
    }
}

/// Reads an object in pieces of at least a size, so that consecutive blocks share a request.
pub(super) struct Window {
    object: Object,
    piece_bytes: u64,
    /// The last piece, with its offset.
    piece: RefCell<(u64, Vec<u8>)>,
}

impl Window {
    pub(super) fn new(object: Object, piece_bytes: u64) -> Self {
        Self { object, piece_bytes, piece: RefCell::default() }
    }
}

impl Source for Window {
    fn size(&self) -> io::Result<u64> {
        self.object.size()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let (begins, piece) = &mut *self.piece.borrow_mut();
        if offset.checked_sub(*begins).is_some_and(|within| piece.read_at(within, into).is_ok()) {
            return Ok(());
        }
        let ahead = self.size()?.saturating_sub(offset).min(self.piece_bytes);
        let mut next = vec![0; into.len().max(usize::try_from(ahead).unwrap_or(0))];
        self.object.read_at(offset, &mut next)?;
        (*begins, *piece) = (offset, next);
        piece.read_at(0, into)
    }
}
