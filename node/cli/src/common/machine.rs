//! This machine as the host of whatever reads a backup: its clock, its terminal and its scratch directories.
//!
//! Invariant: a scratch log is encrypted with a key that is never stored.

use std::path::{Path, PathBuf};

use tercet_clearing::{Notice, Progress};
use tercet_datadir::rebirth::BlockingLog;
use tercet_recovery::restore::{Host, RestoreError, ScratchIndex, ScratchLog};
use tercet_storage::cipher::{self, Key};
use tercet_storage::disk::{DiskChoice, open_directory};
use tercet_storage::folder::DirFolder;
use tercet_storage::{ClosedLog, LogOptions, SegmentLog};

use crate::common::output::{notify, progress_bar};
use crate::common::scratch::{ScratchDir, scratch_index};

pub(crate) struct Machine<'a> {
    /// Where scratch directories are made. None: among the system's temporary files.
    pub(crate) scratch: Option<&'a Path>,
    /// The directories in which they must not lie.
    pub(crate) read: &'a [PathBuf],
}

impl<'a> Machine<'a> {
    /// For a command that reads no data directory.
    pub(crate) const fn new(scratch: Option<&'a Path>) -> Self {
        Self { scratch, read: &[] }
    }
}

fn open_log(dir: ScratchDir) -> Result<ScratchLog, Box<dyn std::error::Error + Send + Sync>> {
    let (key, path) = (Key::generate()?, dir.path.join("log"));
    let disk = open_directory(&path, DiskChoice::Portable)?;
    let (log, _) = SegmentLog::open_keyed(disk, LogOptions::default(), Some(&key), &mut |_| Ok(()))?;
    let folder = cipher::folder(DirFolder::new(&dir.path), Some(&key));
    Ok(ScratchLog {
        log: BlockingLog::threaded(log),
        reopen: Box::new(move || ClosedLog::read_dir_keyed(&path, Some(&key), folder)),
        files: Box::new(dir),
    })
}

impl Host for Machine<'_> {
    fn now_us(&self) -> i64 {
        tercet_backup::now_us()
    }

    fn has_threads(&self) -> bool {
        true
    }

    fn scratch_index(&self) -> Result<ScratchIndex, RestoreError> {
        scratch_index(self.scratch, self.read).map_err(|failure| RestoreError::Host(failure.into()))
    }

    fn scratch_log(&self) -> Result<ScratchLog, RestoreError> {
        let dir =
            ScratchDir::new(self.scratch, self.read).map_err(|failure| RestoreError::Host(failure.into()))?;
        open_log(dir).map_err(RestoreError::Copying)
    }

    fn notify(&self, notice: Notice, message: &str) {
        notify(notice, message);
    }

    fn progress(&self, total: u64, unit: &str) -> Progress {
        let bar = progress_bar(total, unit).with_finish(indicatif::ProgressFinish::AndClear);
        Box::new(move |steps| bar.inc(steps))
    }
}
