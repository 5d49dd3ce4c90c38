//! The sources that a salvage has opened. Gives their checkpoints, and keeps the temporary files until the salvage ends.

use std::any::Any;
use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tercet_recovery::error::Error;
use tercet_recovery::restore::ScratchIndex;
use tercet_recovery::salvage::backup::Copied;
use tercet_recovery::salvage::{Resumed, Sources};
use tercet_storage::index::Index;

use super::disks::Disk;
use crate::common::exit::Failure;
use crate::common::machine::Machine;
use crate::common::output::{notice, printable};
use crate::common::scratch::{ScratchDir, scratch_index};

/// Sources are numbered through the disks, and then through the backups.
pub(super) struct Opened<'a> {
    pub(super) disks: Vec<Disk>,
    pub(super) backups: Vec<Copied>,
    /// The directories whose logs could not be read, each with its history.
    pub(super) unreadable: Vec<(usize, String)>,
    /// Where temporary files go, and the directories in which they must not lie.
    parent: Option<&'a Path>,
    read: Vec<PathBuf>,
    temporary: RefCell<Vec<Box<dyn Any>>>,
}

impl<'a> Opened<'a> {
    pub(super) fn new(parent: Option<&'a Path>, read: Vec<PathBuf>) -> Self {
        Self {
            disks: Vec::new(),
            backups: Vec::new(),
            unreadable: Vec::new(),
            parent,
            read,
            temporary: RefCell::default(),
        }
    }

    fn keep(&self, scratch: ScratchIndex) -> Arc<Index> {
        let index = scratch.index.clone();
        self.temporary.borrow_mut().push(Box::new(scratch));
        index
    }
}

impl Sources for Opened<'_> {
    fn scratch(&self) -> Result<Arc<Index>, Error> {
        Ok(self.keep(scratch_index(self.parent, &self.read).map_err(Error::other)?))
    }

    fn checkpoint(
        &self,
        source: usize,
        group: u32,
        range: &RangeInclusive<u64>,
    ) -> Result<Option<Resumed>, Error> {
        let Some(disk) = self.disks.get(source) else {
            let damaged = |error| notice(&printable(&Failure::from(error).message));
            let backup = &self.backups[source - self.disks.len()];
            let found =
                backup.checkpoint(&Machine::new(self.parent), group, range, &damaged).map_err(Failure::from);
            return Ok(found.map_err(Error::other)?.map(|(ledger, scratch)| (ledger, self.keep(scratch))));
        };
        let dir = ScratchDir::new(self.parent, &self.read).map_err(Error::other)?;
        let found = disk.checkpoint(group, range, &dir.path).unwrap_or_else(|error| {
            notice(&printable(&format!("{}: its checkpoint cannot be used: {error}", disk.name())));
            None
        });
        if found.is_some() {
            self.temporary.borrow_mut().push(Box::new(dir));
        }
        Ok(found)
    }
}
