//! Reads offloaded units from their stores.
//!
//! Invariants: no lock is held during a request; a block takes one request, and one more if its object is not open; an object counts
//! as bad only if it failed twice, the second time opened anew and by its own head; a unit counts as damaged only if its object is
//! bad in every store, so a store that is away starts no repair.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::block::Block;
use super::catalog::Unit;
use super::error::ArchiveError;
use super::head::Head;
use super::head_file::HeadFile;
use super::store::{Archive, lock};
use super::stores::{Attached, Miss, Opened, StoreStatus, UnitStore, Window};
use super::types::{Fault, STEP_BYTES, UnitId};
use crate::types::{GroupId, LogRecord};

/// Why no store has given something.
enum Unfetched {
    Away(String),
    /// Every store lacks these records.
    Lost(RangeInclusive<u64>),
}

impl Archive {
    /// Gives it the stores of its offloaded units. Only the first call counts.
    pub fn attach_stores(&self, stores: Vec<Arc<dyn UnitStore>>) {
        self.stores.get_or_init(|| stores.into_iter().map(Attached::new).collect());
    }

    pub(super) fn attached(&self) -> &[Attached] {
        self.stores.get().map_or(&[], Vec::as_slice)
    }

    /// Whether it has any store.
    pub fn has_stores(&self) -> bool {
        !self.attached().is_empty()
    }

    /// Whether any of its stores is not known to be away.
    pub fn reaches_a_store(&self) -> bool {
        self.attached().iter().any(|store| !store.is_away())
    }

    /// What is known of its stores, in their order. It makes no request.
    pub fn stores(&self) -> Vec<StoreStatus> {
        self.attached().iter().map(Attached::status).collect()
    }

    /// Asks the store with this number whether it can be used. One that was away is used again only after this.
    pub fn probe_store(&self, number: usize) {
        let offloaded = |group| self.units(group).into_iter().find(|unit| unit.is_offloaded);
        let offloaded = self.groups().into_iter().find_map(offloaded);
        self.attached().get(number).into_iter().for_each(|store| store.probe(offloaded));
    }

    /// Whether reading this record may need a store.
    pub fn is_offloaded(&self, group: GroupId, index: u64) -> bool {
        self.unit_at(group, index).is_some_and(|unit| unit.is_offloaded)
    }

    /// A group's last offloaded record.
    pub fn last_offloaded(&self, group: GroupId) -> Option<u64> {
        let units =
            |units: &[Unit]| units.iter().rfind(|unit| unit.info.is_offloaded).map(|unit| unit.info.last);
        self.catalog(group, |catalog| units(&catalog.units))
    }

    /// Reads the file that has stayed of the offloaded unit with this index. `None`: it cannot be read, or there is none.
    pub fn head_file(&self, group: GroupId, index: u64) -> Option<HeadFile> {
        let unit = self.unit_at(group, index).filter(|unit| unit.is_offloaded)?;
        HeadFile::read(&self.file(unit.path())).ok().filter(|file| Some(file.head.id) == unit.id)
    }

    /// Refuses the head of an object that cannot stand for the unit.
    pub(super) fn ensure_stands_for(&self, unit: &Unit, head: &Head) -> Result<(), Miss> {
        // A unit that has a hole here is backed up with it.
        let has_new_hole = head.blocks.iter().filter(|block| block.is_hole()).any(|hole| {
            let covers = |lost: &RangeInclusive<u64>| lost.contains(&hole.first) && lost.contains(&hole.last);
            unit.fault != Some(Fault::Hole) || !unit.lost.iter().any(covers)
        });
        let is_other =
            head.last != unit.info.last || Some(head.id) != unit.info.id || head.terms != unit.terms;
        let fault = self.misfit(unit, &head.start).or(is_other.then_some(Fault::OtherId));
        let fault = fault.or(has_new_hole.then_some(Fault::Hole));
        fault.map_or(Ok(()), |fault| Err(Miss::Damaged(format!("it {fault}"), None)))
    }

    /// Opens a unit's object. With `trusts`, the head that has stayed here says where the blocks lie, if it is of such an object.
    pub(super) fn open_in(&self, number: usize, unit: &Unit, trusts: bool) -> Result<Opened, Miss> {
        let (store, id) = (&self.attached()[number], unit.info.id.unwrap_or(UnitId::NONE));
        store.opened().forget(|opened| opened.id == id);
        let object = store.open(&unit.info)?;
        let size = object.size()?;
        let kept = trusts.then(|| self.head_file(unit.info.group, unit.info.first)).flatten();
        let mut likely =
            kept.iter().flat_map(|file| file.heads().nth(number).into_iter().chain(file.heads()));
        let blocks: Arc<[Block]> = match likely.find(|head| head.unit_bytes() == size) {
            Some(head) => head.blocks[..].into(),
            None => {
                let head = Head::read(&*object)?;
                self.ensure_stands_for(unit, &head)?;
                head.blocks.into()
            }
        };
        let opened = Opened { id, object, blocks };
        store.opened().put(opened.clone(), size_of_val(&*opened.blocks));
        Ok(opened)
    }

    fn opened_in(&self, number: usize, unit: &Unit) -> Result<Opened, Miss> {
        let cached = self.attached()[number].opened().find(|opened| Some(opened.id) == unit.info.id);
        cached.map_or_else(|| self.open_in(number, unit, true), Ok)
    }

    /// The records of the block with `wanted.start`, and of some later blocks that `wanted` reaches.
    fn fetch_from(&self, number: usize, unit: &Unit, wanted: &Range<u64>) -> Result<Vec<LogRecord>, Miss> {
        match self.opened_in(number, unit).and_then(|opened| read_blocks(&opened, unit, wanted)) {
            Err(Miss::Absent | Miss::Damaged(..)) => {
                read_blocks(&self.open_in(number, unit, false)?, unit, &(wanted.start..wanted.start))
            }
            read => read,
        }
    }

    /// Asks one store after the other, beginning with the one that has answered last.
    fn fetch_any<T>(&self, unit: &Unit, fetch: impl Fn(usize) -> Result<T, Miss>) -> Result<T, Unfetched> {
        let (stores, first) = (self.attached(), self.answering.load(Ordering::Relaxed));
        let (mut away, mut lost) = (Vec::new(), unit.whole());
        for number in (0..stores.len()).map(|turn| (first + turn) % stores.len()) {
            match stores[number].ask(|| fetch(number)) {
                Ok(fetched) => {
                    self.answering.store(number, Ordering::Relaxed);
                    return Ok(fetched);
                }
                Err(Miss::Away(why)) => away.push(why),
                // No store has promised a unit that is here.
                Err(_) if !unit.info.is_offloaded => {}
                Err(miss) => {
                    let there = stores[number].note(&unit.info, &miss).unwrap_or_else(|| unit.whole());
                    lost = *lost.start().max(there.start())..=*lost.end().min(there.end());
                }
            }
        }
        if stores.is_empty() {
            away.push("no store is given with --offload".to_owned());
        }
        Err(if away.is_empty() { Unfetched::Lost(lost) } else { Unfetched::Away(away.join("; ")) })
    }

    /// The records around an index of an offloaded unit. A reader that goes on where a cached block ends gets the next ones, too.
    pub(super) fn offloaded_around(&self, unit: &Unit, index: u64) -> Result<Arc<[LogRecord]>, ArchiveError> {
        let cached = |index: u64| {
            lock(&self.fetched).find(|(generation, records)| {
                let ends = records.first().zip(records.last());
                *generation == unit.generation
                    && ends.is_some_and(|(first, last)| (first.index..=last.index).contains(&index))
            })
        };
        if let Some((_, records)) = cached(index) {
            return Ok(records);
        }
        let goes_on = index.checked_sub(1).and_then(cached).is_some();
        let (group, wanted) = (unit.info.group, index..if goes_on { u64::MAX } else { index });
        match self.fetch_any(unit, |number| self.fetch_from(number, unit, &wanted)) {
            Ok(records) => {
                let records: Arc<[LogRecord]> = records.into();
                let payloads: usize = records.iter().map(|record| record.payload.len()).sum();
                lock(&self.fetched)
                    .put((unit.generation, records.clone()), size_of_val(&*records) + payloads);
                Ok(records)
            }
            Err(Unfetched::Away(why)) => Err(ArchiveError::Away { group, index, why }),
            Err(Unfetched::Lost(lost)) => {
                self.report(unit, Fault::Stores, vec![lost]);
                Err(ArchiveError::Unreadable { group, index })
            }
        }
    }

    /// For a repair: the first records of a range as a store has them, whatever is known of their unit here. At least one.
    pub fn read_stored(&self, group: GroupId, range: Range<u64>) -> Result<Vec<LogRecord>, ArchiveError> {
        let unit = self.stored_unit(group, range.start)?;
        let fetched = self.fetch_any(&unit, |number| self.fetch_from(number, &unit, &range));
        let mut records = fetched.map_err(|why| why.at(group, range.start))?;
        records.retain(|record| record.index == range.start || range.contains(&record.index));
        Ok(records)
    }

    /// For a copy: the size of a unit in a store, and at most `most` of its bytes from `offset` on.
    pub fn read_object(
        &self,
        (group, first): (GroupId, u64),
        offset: u64,
        most: usize,
    ) -> Result<(u64, Vec<u8>), ArchiveError> {
        let unit = self.stored_unit(group, first)?;
        let read = |opened: Opened| -> Result<(u64, Vec<u8>), Miss> {
            let size = opened.object.size()?;
            let mut piece =
                vec![0; usize::try_from(size.saturating_sub(offset)).map_or(most, |left| left.min(most))];
            if !piece.is_empty() {
                opened.object.read_at(offset, &mut piece)?;
            }
            Ok((size, piece))
        };
        let twice = |number| match self.opened_in(number, &unit).and_then(read) {
            Err(Miss::Absent | Miss::Damaged(..)) => self.open_in(number, &unit, false).and_then(read),
            piece => piece,
        };
        self.fetch_any(&unit, twice).map_err(|why| why.at(group, first))
    }

    pub(super) fn stored_unit(&self, group: GroupId, index: u64) -> Result<Unit, ArchiveError> {
        let unit = self.catalog(group, |catalog| catalog.at(index).filter(|unit| !unit.is_gap()).cloned());
        unit.ok_or(ArchiveError::Unreadable { group, index })
    }

    /// Checks that every store has an offloaded unit, and reads one of its blocks, which `choice` selects. What it finds goes to
    /// [`Archive::stores`], and to [`Archive::damage`] if no store has those records. False: a store is away.
    pub fn sample(&self, group: GroupId, first: u64, choice: u64) -> bool {
        let Some(unit) = self.stored_unit(group, first).ok().filter(|unit| unit.info.is_offloaded) else {
            return true;
        };
        let index = unit.info.first + choice % (unit.info.last - unit.info.first + 1);
        let (mut is_complete, mut everywhere) = (true, self.has_stores().then(|| unit.whole()));
        for (number, store) in self.attached().iter().enumerate() {
            store.opened().forget(|opened| Some(opened.id) == unit.info.id);
            let lost = match store.ask(|| self.fetch_from(number, &unit, &(index..index))) {
                Ok(_) => None,
                Err(miss) => {
                    is_complete &= !matches!(miss, Miss::Away(_));
                    store.note(&unit.info, &miss)
                }
            };
            everywhere = everywhere
                .zip(lost)
                .map(|(one, other)| *one.start().max(other.start())..=*one.end().min(other.end()));
        }
        if let Some(lost) = everywhere {
            self.report(&unit, Fault::Stores, vec![lost]);
        }
        is_complete
    }
}

impl Unfetched {
    fn at(self, group: GroupId, index: u64) -> ArchiveError {
        match self {
            Self::Away(why) => ArchiveError::Away { group, index, why },
            Self::Lost(_) => ArchiveError::Unreadable { group, index },
        }
    }
}

/// Reads the block with `wanted.start` and, in the same request, up to a megabyte of later ones that `wanted` reaches.
fn read_blocks(opened: &Opened, unit: &Unit, wanted: &Range<u64>) -> Result<Vec<LogRecord>, Miss> {
    let blocks = &opened.blocks[opened.blocks.partition_point(|block| block.last < wanted.start)..];
    let mut plain_bytes = 0;
    let within = blocks.iter().take_while(|block| {
        plain_bytes += block.plain_bytes as usize;
        block.first <= wanted.start || (block.first < wanted.end && plain_bytes <= STEP_BYTES)
    });
    let blocks = &blocks[..within.count()];
    let (first, last) = blocks.first().zip(blocks.last()).ok_or(Miss::Absent)?;
    let (window, mut records) = (Window::new(opened.object.clone(), last.end() - first.offset), Vec::new());
    for block in blocks {
        let damaged = |why| Miss::Damaged(why, Some(block.first..=block.last));
        match block.read(&window).map_err(Miss::from) {
            Ok(read) if read.iter().all(|record| unit.may_hold(record)) => records.extend(read),
            Ok(_) => return Err(damaged(format!("it {}", Fault::OtherId))),
            Err(Miss::Damaged(why, _)) => return Err(damaged(why)),
            Err(miss) => return Err(miss),
        }
    }
    Ok(records)
}
