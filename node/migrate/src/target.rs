//! The folder NEW, and its way from empty to finished.
//!
//! | state | NEW holds | next step |
//! |---|---|---|
//! | unfinished | the work directory, without a report | everything in it is removed and written again |
//! | verified | the work directory with the report; perhaps some node directories | the others move out, then the report |
//! | finished | the report | an empty work directory that is left is removed |
//!
//! No node starts in a folder that has a work directory, so a missing node directory is never taken for a new node's.
//!
//! Invariants: each step is durable before the next; only the work directory's content is ever removed; one process at a time works on
//! a folder.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use tercet_base::durable::{self, Owner};
use tercet_datadir::identity::format::UNFINISHED_MIGRATION;
use tercet_storage::files;

use crate::error::{AtPath as _, MigrateError};
use crate::receipts::RECEIPTS_FILE;
use crate::report::Report;

const REPORT_FILE: &str = "migration.json";
/// What an empty file system has at its root.
const LOST_AND_FOUND: &str = "lost+found";

/// See the module's description.
#[derive(Debug)]
pub(crate) enum State {
    Unfinished,
    Verified(Report),
    Finished(Report),
}

/// The locked folder.
#[derive(Debug)]
pub(crate) struct Target {
    dir: PathBuf,
    work: PathBuf,
    /// The directories that this process has created, the innermost first.
    created: Vec<PathBuf>,
    _lock: File,
}

impl Target {
    /// Locks the folder, and marks it as unfinished if it is empty or missing. It must lie apart from all of `read_only`.
    pub(crate) fn claim<'p>(
        new: &Path,
        read_only: impl Iterator<Item = &'p Path>,
    ) -> Result<(Self, State), MigrateError> {
        let wrong = |why: String| MigrateError::Arguments(format!("{}: {why}", new.display()));
        let dir = resolve(new).at(new)?;
        for old in read_only {
            let resolved = old.canonicalize().at(old)?;
            if dir.starts_with(&resolved) || resolved.starts_with(&dir) {
                let old = old.display();
                return Err(wrong(format!("it must lie apart from {old}, which is never changed")));
            }
        }
        if dir.exists() && !dir.is_dir() {
            return Err(wrong("it is no folder".to_owned()));
        }
        let created = dir.ancestors().take_while(|path| !path.exists()).map(Path::to_path_buf).collect();
        files::make_dir(&dir).at(new)?;
        let lock = File::open(&dir).at(new)?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) => {
                let advice = "another process is using it, such as another `tercet migrate`";
                return Err(MigrateError::InUse { dir: new.to_path_buf(), advice });
            }
            locked => locked.at(new)?,
        }
        let mut target = Self { work: dir.join(UNFINISHED_MIGRATION), dir, created, _lock: lock };
        if let Some(report) = read_report(&target.dir)? {
            target.remove_work()?;
            return Ok((target, State::Finished(report)));
        }
        if let Some(report) = read_report(&target.work)? {
            return Ok((target, State::Verified(report)));
        }
        for entry in std::fs::read_dir(&target.dir).at(new)? {
            let entry = entry.at(new)?;
            let name = entry.file_name();
            // A link in the work directory's place would lead to files that are not this command's.
            let is_work = name == UNFINISHED_MIGRATION && entry.file_type().at(new)?.is_dir();
            if !is_work && name != LOST_AND_FOUND {
                return Err(wrong(format!(
                    "it is not empty (it holds {name:?}): name an empty or a new folder"
                )));
            }
        }
        target.create_work()?;
        Ok((target, State::Unfinished))
    }

    fn create_work(&mut self) -> Result<(), MigrateError> {
        if !self.work.exists() {
            files::make_dir(&self.work).at(&self.work)?;
            self.created.insert(0, self.work.clone());
        }
        Ok(())
    }

    /// Where the node directories and the table are written.
    pub(crate) fn work(&self) -> &Path {
        &self.work
    }

    /// Takes back what [`Target::claim`] has created, when OLD is refused before anything is written.
    pub(crate) fn release(&self) {
        // An empty directory that stays does no harm.
        drop(self.created.iter().try_for_each(std::fs::remove_dir));
    }

    /// Empties the work directory of an unfinished folder.
    pub(crate) fn clear(&self) -> Result<(), MigrateError> {
        for entry in std::fs::read_dir(&self.work).at(&self.work)? {
            let path = entry.at(&self.work)?.path();
            if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) }
                .at(&path)?;
        }
        Ok(())
    }

    /// From here on the content of the work directory is final.
    pub(crate) fn mark_verified(&self, report: &Report) -> Result<(), MigrateError> {
        let path = self.work.join(REPORT_FILE);
        let text = serde_json::to_string_pretty(report).at(&path)? + "\n";
        // The log and the index make files of their own, which have not been given to the folder's owner yet.
        durable::sync_tree(&self.work, Owner::of_tree(&self.dir)).at(&self.work)?;
        files::replace(&path, &path.with_extension("new"), text.as_bytes()).at(&path)
    }

    /// Moves out of the work directory what is still in it.
    pub(crate) fn publish(&self, report: &Report) -> Result<(), MigrateError> {
        let nodes = report.nodes.iter().map(|node| node.name.as_str());
        for name in nodes.chain([RECEIPTS_FILE, REPORT_FILE]) {
            let (from, to) = (self.work.join(name), self.dir.join(name));
            match (from.exists(), to.exists()) {
                (true, false) => durable::rename(&from, &to).at(&to)?,
                (false, true) => {}
                (true, true) => return Err("it is in the way, and not this migration's").at(&to),
                (false, false) => return Err("it is lost: migrate into an empty folder").at(&from),
            }
            sync(&self.dir)?;
        }
        self.remove_work()
    }

    fn remove_work(&self) -> Result<(), MigrateError> {
        if !self.work.exists() {
            return Ok(());
        }
        std::fs::remove_dir(&self.work).at(&self.work)?;
        sync(&self.dir)
    }
}

fn sync(dir: &Path) -> Result<(), MigrateError> {
    durable::sync_dir(dir).at(dir)
}

fn read_report(dir: &Path) -> Result<Option<Report>, MigrateError> {
    let path = dir.join(REPORT_FILE);
    match files::read(&path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        read => serde_json::from_slice(&read.at(&path)?).map(Some).map_err(|error| {
            let path = path.display();
            MigrateError::Arguments(format!(
                "{path} is no report of a migration ({error}): name an empty folder"
            ))
        }),
    }
}

/// The absolute path without links of something that need not exist.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(path)?.components() {
        if component == Component::ParentDir {
            resolved.pop();
            continue;
        }
        resolved.push(component);
        if resolved.symlink_metadata().is_ok() {
            resolved = resolved.canonicalize()?;
        }
    }
    Ok(resolved)
}
