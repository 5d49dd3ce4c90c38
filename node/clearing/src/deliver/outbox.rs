//! What delivery needs of the place where the banks' files go.

use super::batch::MARK_BYTES;
use super::plan::LastFiles;
use super::progress::{Files, Progress};
use crate::failure::Failure;

/// The beginning of a chain hash.
pub(super) type Mark = [u8; MARK_BYTES];

/// Takes files in two steps, and remembers how far they reach. After a failure it has to be opened again.
pub(super) trait Outbox: Send + Sync {
    fn progress(&self) -> &Progress;

    /// Whether the entry that was delivered at a seq, from 1, had this chain hash.
    fn has_delivered(&self, seq: u64, hash: &[u8]) -> Result<bool, Failure>;

    /// The number of the last plan that it has followed.
    fn last_plan(&self) -> Result<u64, Failure>;

    /// Whether it has followed this very plan.
    fn has_followed(&self, number: u64, mark: Mark) -> Result<bool, Failure>;

    /// Whether it was begun as a copy that no bank collects. Earlier releases have not noted that.
    fn is_copy(&self) -> bool;

    /// Whether an operator has confirmed it as the journal's first outbox. Its first files may have been held back since.
    fn is_first(&self) -> bool;

    fn note_first(&self) -> Result<(), Failure>;

    /// Writes files aside, in place of any that are not committed. Of a bank in `skipped`, it writes only those with higher numbers. Returns
    /// the checksum of all of them.
    fn stage(&mut self, files: &Files, skipped: &LastFiles) -> Result<u32, Failure>;

    /// Counts what was staged last as delivered, as a whole or not at all, and offers it to the banks. `plan` is the number and the mark of
    /// the plan that leads to `progress`. A fault of a bank's folder is no failure.
    fn commit(&mut self, progress: Progress, plan: Option<(u64, Mark)>) -> Result<(), Failure>;

    /// How many files it has put into the banks' folders, and why some banks' files still wait.
    fn outcome(&self) -> (u64, Result<(), Failure>);
}
