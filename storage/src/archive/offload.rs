//! Reads a unit back from every store, and then replaces its file by its head.
//!
//! ```text
//! open it in every store -> check each object, all bytes and the id -> write FIRST-LAST.head -> remove FIRST-LAST.unit
//! ```
//!
//! Invariants: only an intact unit is dropped, and only after every store has given all its records from an object of its own; the head
//! is durable before the unit goes, and a start that finds both keeps the unit; the steps that use a store change no file.

use std::sync::{Arc, PoisonError};

use super::catalog::Unit;
use super::check::UnitCheck;
use super::error::{ArchiveError, At as _};
use super::head::Head;
use super::head_file::HeadFile;
use super::store::{Archive, lock};
use super::stores::{Attached, Miss, Object, Window};
use super::types::{UnitInfo, group_dir, unit_path};
use crate::types::GroupId;

/// What one request brings.
const PIECE_BYTES: u64 = 2 << 20;

/// How far a unit is checked in the stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checked {
    /// Another step is due.
    Partly,
    /// Every store has it intact.
    Intact,
    /// A store does not have it, or has no copy of its own.
    Absent,
    /// A store has it damaged. [`Archive::stores`] names it.
    Damaged,
    /// A store is away.
    Away,
}

/// The reading back of one unit. After anything but [`Checked::Partly`] no step follows.
pub struct Offload {
    archive: Arc<Archive>,
    unit: Unit,
    /// One for each store, once all are open.
    objects: Vec<Object>,
    check: Option<Box<(UnitCheck, Window)>>,
    /// Those of the objects that are checked.
    heads: Vec<Head>,
}

impl Archive {
    /// Begins to read a unit back from every store. It may be offloaded already.
    pub fn read_back(self: &Arc<Self>, group: GroupId, first: u64) -> Result<Offload, ArchiveError> {
        let unit = self.catalog(group, |catalog| catalog.at(first).filter(|unit| !unit.is_gap()).cloned());
        let none =
            || ArchiveError::Invalid(format!("group {group}: no store, or no unit with record {first}"));
        let unit = unit.filter(|_| self.has_stores()).ok_or_else(none)?;
        Ok(Offload { archive: self.clone(), unit, objects: Vec::new(), check: None, heads: Vec::new() })
    }

    /// Why units stay although every store has them: stores that are not proved distinct. It makes no request.
    pub fn store_doubts(&self) -> Vec<String> {
        self.attached().iter().filter_map(Attached::doubt).collect()
    }

    /// Makes a head stand for its unit. `replaces` is the generation that must be in its place.
    pub(super) fn install_head(
        &self,
        file: &HeadFile,
        replaces: Option<u64>,
    ) -> Result<UnitInfo, ArchiveError> {
        let mut saved = lock(&self.saved);
        let (head, bytes) = (&file.head, file.encode());
        let unit = Unit { generation: self.next_number(), ..Unit::of_head_file(head, bytes.len() as u64) };
        let UnitInfo { group, first, last, .. } = unit.info;
        let (info, path, whole, folder) =
            (unit.info, unit.info.path(), unit_path(group, first, last), self.folder());
        let (present, fits) = self.catalog(group, |catalog| (catalog.at(first).cloned(), catalog.fits(head)));
        if present.as_ref().map(|unit| unit.generation) != replaces || !fits {
            return Err(ArchiveError::Changed);
        }
        let write = || {
            folder.replace(&path, &bytes).at(&path)?;
            if folder.read(&path).at(&path)? != bytes {
                return Err(ArchiveError::Invalid(format!("{path} is not read back as it was written")));
            }
            let _names = self.names.write().unwrap_or_else(PoisonError::into_inner);
            folder.remove(&whole).at(&whole)?;
            let mut state = self.state();
            state.strays.retain(|stray| *stray != path && *stray != whole);
            state.groups.entry(group).or_default().put(unit, head.start.origin.as_ref());
            Ok(())
        };
        if let Err(error) = write() {
            // A head that stays beside its unit is removed by the next start.
            if folder.len(&whole).is_ok() || present.is_none() {
                let _ = folder.remove(&path);
            }
            return Err(error);
        }
        // If the unit's file comes back after a crash, it is offloaded again.
        let _ = folder.sync_dir(&group_dir(group));
        self.save_terms(group, saved.entry(group).or_default());
        Ok(info)
    }
}

impl Offload {
    /// Opens the objects, or checks about a megabyte. It blocks while a store answers.
    pub fn step(&mut self) -> Checked {
        let archive = self.archive.clone();
        let (stores, info) = (archive.attached(), self.unit.info);
        let is_opening = self.objects.len() < stores.len();
        // Before the objects are read, which spares that work, and after it, because a store may have been exchanged meanwhile.
        let is_at_an_end = self.check.is_none() && [0, stores.len()].contains(&self.heads.len());
        let needs_proof = !is_opening && is_at_an_end && !info.is_offloaded;
        if needs_proof && !stores.iter().all(|store| store.is_distinct(&info)) {
            return Checked::Absent;
        }
        let Some(store) = stores.get(if is_opening { self.objects.len() } else { self.heads.len() }) else {
            return Checked::Intact;
        };
        let stepped = store.ask(|| {
            if is_opening {
                let opened = store.open(&info);
                if matches!(opened, Ok(_) | Err(Miss::Damaged(..))) {
                    store.has(&info);
                }
                self.objects.push(opened?);
            } else if self.check_some()? {
                store.clear(&info);
            }
            Ok(())
        });
        match stepped {
            Ok(()) => Checked::Partly,
            Err(Miss::Away(_)) => Checked::Away,
            Err(Miss::Absent) if !info.is_offloaded => {
                store.wait_for(&info);
                Checked::Absent
            }
            Err(miss) => {
                store.note(&info, &miss);
                Checked::Damaged
            }
        }
    }

    /// Goes on with the next object. True: it is intact.
    fn check_some(&mut self) -> Result<bool, Miss> {
        let Some((check, window)) = self.check.as_deref_mut() else {
            let window = Window::new(self.objects[self.heads.len()].clone(), PIECE_BYTES);
            let check = UnitCheck::new(&window)?;
            self.archive.ensure_stands_for(&self.unit, check.head())?;
            self.check = Some(Box::new((check, window)));
            return Ok(false);
        };
        let is_done = check.step(&*window)?;
        if is_done {
            self.heads.push(check.head().clone());
            self.check = None;
        }
        Ok(is_done)
    }

    /// Replaces the unit's file by its head, after [`Checked::Intact`]. `ended_us` is the time of its last record.
    pub fn finish(self, ended_us: i64) -> Result<UnitInfo, ArchiveError> {
        let Self { archive, unit, heads, .. } = self;
        archive.claimed()?;
        let is_checked =
            heads.len() == archive.attached().len() && heads.iter().all(|head| head.holes().is_empty());
        let is_intact = archive.update(&unit, |unit| unit.fault.is_none()).ok_or(ArchiveError::Changed)?;
        let mut heads = heads.into_iter();
        let Some(head) = heads.next().filter(|_| is_checked && is_intact) else {
            return Err(ArchiveError::Invalid(format!(
                "{} is not known to be intact everywhere",
                unit.info.path()
            )));
        };
        let mut others: Vec<Head> = heads.collect();
        if others.iter().all(|other| *other == head) {
            others.clear();
        }
        archive.install_head(&HeadFile { head, others, ended_us }, Some(unit.generation))
    }
}

#[cfg(test)]
mod tests;
