//! What reading a backup needs of the program that it runs in.

use std::any::Any;
use std::sync::Arc;

use tercet_clearing::{Notice, Progress};
use tercet_datadir::rebirth::BlockingLog;
use tercet_storage::disk::SimDisk;
use tercet_storage::index::Index;
use tercet_storage::{ClosedLog, LogError, LogOptions, SegmentLog};

use super::error::RestoreError;

/// Temporary files. Dropping this removes them.
pub type TemporaryFiles = Box<dyn Any + Send>;

/// An empty index with tables, so that the memory of a ledger does not grow with its history.
pub struct ScratchIndex {
    pub index: Arc<Index>,
    /// Last, so that the index is closed first.
    pub files: TemporaryFiles,
}

/// An empty log.
pub struct ScratchLog {
    pub log: BlockingLog,
    /// Opens it for reading, once it is closed.
    pub reopen: Box<dyn FnOnce() -> Result<Option<ClosedLog>, LogError>>,
    pub files: TemporaryFiles,
}

pub trait Host {
    /// Microseconds since 1970.
    fn now_us(&self) -> i64;
    /// Whether threads may fetch objects ahead of their use.
    fn has_threads(&self) -> bool;
    fn scratch_index(&self) -> Result<ScratchIndex, RestoreError>;
    fn scratch_log(&self) -> Result<ScratchLog, RestoreError>;
    /// Tells the user something harmless.
    fn notify(&self, notice: Notice, message: &str);
    /// Shows the progress of work on so many of `unit`.
    fn progress(&self, total: u64, unit: &str) -> Progress;
}

/// A host without files, threads or a user, for simulations and tests.
pub struct InMemory {
    pub now_us: i64,
    /// For scratch logs.
    pub log_options: LogOptions,
}

impl Host for InMemory {
    fn now_us(&self) -> i64 {
        self.now_us
    }

    fn has_threads(&self) -> bool {
        false
    }

    fn scratch_index(&self) -> Result<ScratchIndex, RestoreError> {
        Ok(ScratchIndex { index: Arc::new(Index::in_memory()), files: Box::new(()) })
    }

    fn scratch_log(&self) -> Result<ScratchLog, RestoreError> {
        let disk = SimDisk::new(0);
        let (log, driver, _) = SegmentLog::open_stepped(Box::new(disk.clone()), self.log_options.clone())
            .map_err(|error| RestoreError::Copying(error.into()))?;
        Ok(ScratchLog {
            log: BlockingLog::stepped(log, driver),
            reopen: Box::new(move || ClosedLog::read_disk(Box::new(disk))),
            files: Box::new(()),
        })
    }

    fn notify(&self, _: Notice, _: &str) {}

    fn progress(&self, _: u64, _: &str) -> Progress {
        Box::new(|_| {})
    }
}
