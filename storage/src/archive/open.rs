//! Opens an archive: finds its owner and its units, and compares them with the log's purge points.
//!
//! Invariants: nothing is written before the archive is known to be this node's; a head is read only for the newest unit and for
//! those that `TERMS` does not list; every purged record belongs to a unit, if only to a missing one.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

use super::catalog::{Catalog, Unit};
use super::error::{ArchiveError, At as _};
use super::head::Head;
use super::head_file::HeadFile;
use super::store::{Archive, Saved, lock, terms_path};
use super::terms;
use super::types::{Cluster, DIR, Limits, file_name, group_dir, parse_file_name};
use crate::folder::{Folder, is_shortage};
use crate::types::{GroupId, LogPoint};

const OWNER: &str = "archive/OWNER";
/// A longer `OWNER` or `TERMS` is not read.
const NOTE_LIMIT_BYTES: u64 = 1 << 30;

impl Archive {
    /// Opens the archive of the node with this incarnation, and removes temporary files. Without a directory `archive` it is empty,
    /// and writes nothing.
    pub fn open(
        folder: Arc<dyn Folder>,
        limits: Limits,
        incarnation: &str,
    ) -> Result<Arc<Self>, ArchiveError> {
        let archive = Self::empty(folder, limits, Some(incarnation));
        let temporaries = archive.load()?;
        let folder = archive.folder();
        let (heads, temporaries): (Vec<_>, Vec<_>) =
            temporaries.iter().partition(|path| path.ends_with(".head"));
        temporaries.iter().try_for_each(|path| folder.remove(path).at(path))?;
        for (group, saved) in lock(&archive.saved).iter_mut() {
            // The last process may have ended between a rename and its sync, and the log may be purged on the strength of that unit.
            let dir = group_dir(*group);
            folder.sync_dir(&dir).at(&dir)?;
            archive.save_terms(*group, saved);
        }
        // Their units are durable by now.
        heads.iter().try_for_each(|path| folder.remove(path).at(path))?;
        Ok(Arc::new(archive))
    }

    /// Opens the archive of any node, and never changes it.
    pub fn read_only(folder: Arc<dyn Folder>) -> Result<Arc<Self>, ArchiveError> {
        let archive = Self::empty(folder, Limits::default(), None);
        archive.load()?;
        Ok(Arc::new(archive))
    }

    /// Lets it write units of this cluster. The first call writes `OWNER`.
    pub fn claim(&self, cluster: Cluster) -> Result<(), ArchiveError> {
        let incarnation = self.incarnation.as_ref().ok_or(ArchiveError::Unclaimed)?;
        if self.cluster().is_none() {
            let _writing = lock(&self.saved);
            if self.cluster().is_none() {
                self.folder()
                    .replace(OWNER, terms::encode_owner(incarnation, cluster).as_bytes())
                    .at(OWNER)?;
                let mut state = self.state();
                state.owner = Some((incarnation.clone(), cluster));
                state.damaged_notes.remove(OWNER);
            }
        }
        match self.cluster().filter(|found| *found != cluster) {
            Some(found) => Err(foreign(format!("cluster {cluster}"), format!("cluster {found}"))),
            None => Ok(()),
        }
    }

    /// Reads a small file. One that cannot be read is as good as empty.
    fn read_note(&self, path: &str) -> Result<Option<Vec<u8>>, ArchiveError> {
        let folder = self.folder();
        let read = |bytes| if bytes <= NOTE_LIMIT_BYTES { folder.read(path) } else { Ok(Vec::new()) };
        match folder.len(path).and_then(read) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) if is_shortage(&error) || error.kind() == ErrorKind::PermissionDenied => {
                Err(ArchiveError::io(path, &error))
            }
            Err(_) => Ok(Some(Vec::new())),
        }
    }

    /// Finds the owner and the units. Returns the files to remove: temporary ones, and heads beside their units.
    fn load(&self) -> Result<Vec<String>, ArchiveError> {
        let note = self.read_note(OWNER)?;
        let owner = note.as_deref().and_then(terms::decode_owner);
        if let (Some(own), Some((found, _))) = (&self.incarnation, &owner)
            && own != found
        {
            return Err(foreign(format!("incarnation {own}"), format!("incarnation {found}")));
        }
        self.state().owner = owner;
        let mut temporaries = Vec::new();
        for listed in self.folder().list(DIR).at(DIR)? {
            let group = listed.name.parse().ok().filter(|group: &GroupId| group.to_string() == listed.name);
            match group {
                Some(group) => self.load_group(group, &mut temporaries)?,
                None if listed.name.ends_with(".tmp") => temporaries.push(format!("{DIR}/{}", listed.name)),
                None => {}
            }
        }
        let has_units = !self.groups().is_empty();
        if self.cluster().is_none() && (note.is_some() || has_units) {
            // Without OWNER, only a TERMS shows whose units these are.
            let is_shown = lock(&self.saved).values().any(|saved| saved.bytes > 0);
            if let Some(own) = self.incarnation.as_ref().filter(|_| has_units && !is_shown) {
                let found = format!("an unknown node ({OWNER} is missing or damaged)");
                return Err(foreign(format!("incarnation {own}"), found));
            }
            self.state().damaged_notes.insert(OWNER.to_owned());
        }
        Ok(temporaries)
    }

    fn load_group(&self, group: GroupId, temporaries: &mut Vec<String>) -> Result<(), ArchiveError> {
        let dir = group_dir(group);
        let mut files = BTreeMap::new();
        for listed in self.folder().list(&dir).at(&dir)? {
            match (parse_file_name(&listed.name), listed.bytes) {
                // A head is listed before its unit, which takes its place.
                (Some((range, is_head)), Some(bytes)) => {
                    let head = files.insert(range, (bytes, is_head));
                    temporaries.extend(head.map(|_| format!("{dir}/{}", file_name(range.0, range.1, true))));
                }
                _ if listed.name.ends_with(".tmp") => temporaries.push(format!("{dir}/{}", listed.name)),
                _ => {}
            }
        }
        let note = self.read_note(&terms_path(group))?;
        let owner = self.incarnation.clone().or_else(|| self.owner());
        let (mut catalog, good_bytes) =
            terms::decode(note.as_deref().unwrap_or(&[]), group, owner.as_deref());
        if note.is_some_and(|note| good_bytes == 0 || good_bytes < note.len()) {
            self.state().damaged_notes.insert(terms_path(group));
        }
        lock(&self.saved).insert(group, Saved { units: catalog.units.len(), bytes: good_bytes as u64 });
        for unit in &mut catalog.units {
            match files.remove(&(unit.info.first, unit.info.last)) {
                Some((bytes, true)) => unit.found_head(bytes),
                Some((bytes, false)) => unit.found(bytes),
                None => {}
            }
        }
        for ((first, last), (bytes, is_head)) in files {
            if !self.take_unlisted(&mut catalog, group, (first, last), (bytes, is_head))? {
                self.state().strays.insert(format!("{dir}/{}", file_name(first, last, is_head)));
            }
        }
        catalog.units.iter_mut().for_each(|unit| unit.generation = self.next_number());
        let newest = catalog.units.last().cloned();
        self.state().groups.insert(group, catalog);
        newest.map_or(Ok(()), |unit| self.look_at(&unit))?;
        self.look_at_gaps(group)
    }

    /// Enters a file that `TERMS` does not list, if its head continues the catalog, at once or after a gap.
    fn take_unlisted(
        &self,
        catalog: &mut Catalog,
        group: GroupId,
        (first, last): (u64, u64),
        (bytes, is_head): (u64, bool),
    ) -> Result<bool, ArchiveError> {
        let file = self.file(format!("{}/{}", group_dir(group), file_name(first, last, is_head)));
        let read = if is_head { HeadFile::read(&file).map(|kept| kept.head) } else { Head::read(&file) };
        let next = catalog.next_index();
        let head = match read {
            Ok(head) => head,
            Err(error) if error.is_shortage() => return Err(ArchiveError::of_unit(&file.path, &error)),
            Err(_) => return Ok(false),
        };
        let is_own = head.start.group == group && self.cluster().is_none_or(|own| own == head.start.cluster);
        let follows = first > next || (first == next && catalog.fits(&head));
        if !is_own || !follows || (head.start.first, head.last) != (first, last) {
            return Ok(false);
        }
        if first > next {
            catalog.units.push(Unit::gap(group, next, first - 1, Some(head.start.previous)));
        }
        let unit = if is_head { Unit::of_head_file(&head, bytes) } else { Unit::of(&head, bytes) };
        catalog.put(unit, head.start.origin.as_ref());
        Ok(true)
    }

    /// Reads a unit's heads, and notes what is wrong with them.
    fn look_at(&self, unit: &Unit) -> Result<(), ArchiveError> {
        let survey = self.survey(unit)?;
        self.note(unit, &survey);
        Ok(())
    }

    /// A stray file with the range of a gap is that unit, damaged.
    fn look_at_gaps(&self, group: GroupId) -> Result<(), ArchiveError> {
        let gaps: Vec<Unit> = self
            .catalog(group, |catalog| catalog.units.iter().filter(|unit| unit.is_gap()).cloned().collect());
        for gap in gaps {
            if self.state().strays.remove(&gap.info.path()) {
                let bytes = self.folder().len(&gap.info.path()).unwrap_or(0);
                self.update(&gap, |unit| unit.found(bytes));
                self.look_at(&gap)?;
            }
        }
        Ok(())
    }

    /// Compares it with a log, whose groups are purged up to these points. Purged records without a unit count as a missing unit.
    /// A missing unit whose records the log still holds is forgotten with all later ones, and will be written again.
    pub(crate) fn cover(&self, purged: &BTreeMap<GroupId, LogPoint>) -> Result<(), ArchiveError> {
        let is_absent = self.cluster().is_none() && self.groups().is_empty();
        for group in self.groups() {
            self.forget_unpurged_losses(group, purged.get(&group).map_or(0, |purged| purged.index + 1));
        }
        for (group, purged) in purged {
            let next = self.next_index(*group);
            if purged.index >= next {
                let gap =
                    Unit { generation: self.next_number(), ..Unit::gap(*group, next, purged.index, None) };
                self.state().groups.entry(*group).or_default().units.push(gap);
                self.look_at_gaps(*group)?;
            } else if let Some(found) = self.point(*group, purged.index).filter(|found| found != purged) {
                let history = |point| format!("a history with the record {point} in group {group}");
                return Err(foreign(history(*purged), history(found)));
            }
        }
        if is_absent && !purged.is_empty() { Err(ArchiveError::Missing) } else { Ok(()) }
    }

    fn forget_unpurged_losses(&self, group: GroupId, unpurged: u64) {
        let mut saved = lock(&self.saved);
        {
            let mut guard = self.state();
            let state = &mut *guard;
            let Some(catalog) = state.groups.get_mut(&group) else { return };
            // A gap that the purge point lies in ends elsewhere than the later units suggest, if those are not this node's own.
            let is_lost = |unit: &Unit| {
                unit.info.last >= unpurged
                    && (unit.is_gap() || (unit.info.first >= unpurged && unit.info.file_bytes == 0))
            };
            let Some(from) = catalog.units.iter().position(is_lost) else { return };
            let dropped = catalog.units.drain(from..).filter(|unit| unit.info.file_bytes > 0);
            state.strays.extend(dropped.map(|unit| unit.info.path()));
        }
        let saved = saved.entry(group).or_default();
        *saved = Saved::default();
        self.save_terms(group, saved);
    }
}

fn foreign(expected: String, found: String) -> ArchiveError {
    ArchiveError::Foreign { expected, found }
}
