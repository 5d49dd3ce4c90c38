//! Carries a stopped cluster of commit 0160162 over to today's format, offline.
//!
//! Segments, votes and memberships have the same bytes in both formats. NODE, the index, four commands, entries and hashes do not.
//! So each group's log is converted entry by entry, and every node gets the whole of it. The nodes rebuild their indexes at their first
//! start. Commit 0160162 stored no topology: the first leader takes it from its file, as the leader of a new cluster does.
//!
//! | file | purpose |
//! |---|---|
//! | `old` | the formats and the rules of commit 0160162 |
//! | `history` | chooses the log of a group that holds everything committed |
//! | `survey` | reads the old directories, and chooses for all groups |
//! | `convert` | converts a group's log, and checks the result with today's ledger |
//! | `writer` | writes the new node directories, and reads them back |
//! | `receipts` | the table from old receipts to new ones |
//! | `target` | the states of the folder NEW |
//!
//! Invariants: nothing in OLD is opened for writing; a node directory appears in NEW only when all are written and verified; a finished
//! NEW is never changed.

mod convert;
mod error;
mod history;
mod old;
mod receipts;
mod report;
mod survey;
mod target;
mod writer;

use std::path::Path;

pub use self::error::MigrateError;
pub use self::receipts::RECEIPTS_FILE;
pub use self::report::{GroupReport, JournalReport, NodeReport, Report};

use self::convert::Converter;
use self::survey::Survey;
use self::target::{State, Target};

/// How a migration has ended well.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// This call has finished it.
    Migrated(Report),
    /// An earlier call had finished it, from the same data. Nothing was changed.
    AlreadyMigrated(Report),
}

/// Migrates the node directories in `old` into `new`. `progress` hears how many of how many log entries are converted.
///
/// # Errors
/// See [`MigrateError`]. After any of them the same call may be made again.
pub fn migrate(old: &Path, new: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<Outcome, MigrateError> {
    let found = old::dirs::find(old)?;
    let read_only = found.dirs.iter().map(|dir| dir.path.as_path()).chain([old]);
    let (target, state) = Target::claim(new, read_only)?;
    let survey = Survey::read(found).inspect_err(|_| target.release())?;
    match state {
        State::Finished(report) => {
            survey.ensure_source_of(&report, new)?;
            Ok(Outcome::AlreadyMigrated(report))
        }
        State::Verified(report) => {
            survey.ensure_source_of(&report, new)?;
            target.publish(&report)?;
            Ok(Outcome::Migrated(report))
        }
        State::Unfinished => {
            target.clear()?;
            // What was written is of no use, and may have filled the disk. The next call clears it if this fails.
            let built = Converter::run(&survey, target.work(), progress);
            let report = built.inspect_err(|_| drop(target.clear()))?;
            target.mark_verified(&report)?;
            target.publish(&report)?;
            Ok(Outcome::Migrated(report))
        }
    }
}
