//! What `archive verify` and `archive repair` share: a directory with an archive, and the check of all its units.
//!
//! Invariant: no node can start from a data directory while it is open here.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::{Value, json};
use tercet_datadir::data_dir::unhex;
use tercet_datadir::identity::format::{self, FormatError};
use tercet_datadir::identity::{IdentityError, Resting, key};
use tercet_storage::archive::{self, Archive, Cluster, Damage};
use tercet_storage::cipher::{self, Key, WrappingKeys};
use tercet_storage::folder::{DirFolder, Folder};
use tercet_storage::{ClosedLog, LogError};

use crate::common::exit::Failure;
use crate::common::output::progress_bar;

/// A node's data directory, or any other that holds an `archive`.
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    /// `None`: it is no data directory, and only its archive is read.
    pub(super) node: Option<Resting>,
    /// `None`: it is not encrypted.
    pub(crate) key: Option<Key>,
}

impl Directory {
    /// Takes the directory, or the `archive` in it, and locks nothing. `known` opens an archive that was copied without its file `KEY`.
    pub(super) fn unlocked(given: &Path, keys: &WrappingKeys, known: Option<&Key>) -> Result<Self, Failure> {
        let holder = given.parent().filter(|_| given.ends_with(archive::DIR) && !given.join("NODE").exists());
        let path = holder.map_or(given, |dir| if dir.as_os_str().is_empty() { Path::new(".") } else { dir });
        std::fs::read_dir(given).map_err(|error| Failure::failed(format!("{}: {error}", given.display())))?;
        if !path.join("NODE").exists() && !path.join(archive::DIR).is_dir() {
            let why = "is no data directory: it holds neither `NODE` nor `archive`";
            return Err(Failure::failed(format!("{} {why}", given.display())));
        }
        format::check(path)?;
        let key = key::unlock(path, keys).or_else(|error| match (error.locked(), known) {
            (Some(key::Locked::Lost(id)), Some(known)) if known.id() == *id => Ok(Some(known.clone())),
            _ => Err(error),
        })?;
        Ok(Self { path: path.to_owned(), node: None, key })
    }

    /// Locks it, if it is a data directory.
    pub(super) fn lock(&mut self) -> Result<(), IdentityError> {
        if self.path.join("NODE").exists() {
            self.node = Some(Resting::find(&self.path)?);
        }
        Ok(())
    }

    /// Takes a directory that no node uses.
    pub(crate) fn stopped(given: &Path, keys: &WrappingKeys) -> Result<Self, Failure> {
        let mut dir = Self::unlocked(given, keys, None)?;
        match dir.lock() {
            Ok(()) => Ok(dir),
            Err(error @ IdentityError::InUse { .. }) => {
                let advice = "stop its node first; a running node checks and repairs its files by itself";
                Err(Failure::failed(format!("{error}; {advice}")))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn failed(&self, why: impl Display) -> Failure {
        Failure::failed(format!("{}: {why}", self.path.display()))
    }

    /// The cluster that its file `NODE` names.
    pub(super) fn cluster(&self) -> Option<Cluster> {
        let id = unhex(&self.node.as_ref()?.cluster_id).filter(|id| !id.is_empty())?;
        Some(Cluster::named(&id))
    }

    /// Its log, without an archive. `None`: it has none, or it is no locked data directory.
    pub(super) fn log(&self) -> Result<Option<ClosedLog>, Failure> {
        let dir = self.path.join("log");
        if self.node.is_none() || !dir.exists() {
            return Ok(None);
        }
        let disk = tercet_storage::disk::open_read_only(&dir).map_err(|error| self.failed(error))?;
        ClosedLog::read_disk_keyed(disk, self.key.as_ref()).map_err(|error| match error {
            LogError::NewerFormat { .. } => FormatError::Newer(error.to_string()).of_dir(&self.path).into(),
            error => self.failed(error),
        })
    }

    pub(crate) fn folder(&self) -> Arc<dyn Folder> {
        cipher::folder(DirFolder::new(&self.path), self.key.as_ref())
    }

    pub(super) fn read_only(&self) -> Result<Arc<Archive>, Failure> {
        Archive::read_only(self.folder()).map_err(|error| self.failed(error))
    }

    /// Reads every unit, so that the archive knows all its damage.
    pub(super) fn check_units(&self, archive: &Arc<Archive>) -> Result<(), Failure> {
        let units: Vec<_> = archive.groups().into_iter().flat_map(|group| archive.units(group)).collect();
        let bar = progress_bar(units.len() as u64, "units");
        for unit in units {
            let mut scrub = archive.check(unit.group, unit.first);
            while !scrub.step().map_err(|error| self.failed(error))?.is_done {}
            bar.inc(1);
        }
        bar.finish_and_clear();
        Ok(())
    }
}

/// A file that is not as it should be.
pub(crate) struct Finding {
    pub(super) file: String,
    pub(crate) fault: &'static str,
    /// It names the file.
    pub(crate) message: String,
}

impl Finding {
    pub(super) fn new(file: &str, fault: &'static str, what: impl Display) -> Self {
        Self { file: file.to_owned(), fault, message: format!("{file} {what}") }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({ "file": self.file, "fault": self.fault, "message": self.message })
    }
}

impl From<&Damage> for Finding {
    fn from(damage: &Damage) -> Self {
        Self { file: damage.path(), fault: damage.fault.name(), message: damage.to_string() }
    }
}

/// The first few files, for the message with which a verb ends.
pub(super) fn named(findings: &[Finding]) -> String {
    const NAMED: usize = 5;
    let files: Vec<_> = findings.iter().take(NAMED).map(|finding| finding.file.as_str()).collect();
    let more = findings.len().checked_sub(NAMED).filter(|more| *more > 0);
    files.join(", ") + &more.map(|more| format!(" and {more} more")).unwrap_or_default()
}
