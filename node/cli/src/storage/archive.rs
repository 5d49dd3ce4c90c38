//! `tercet archive`: shows and cuts a cluster's archive, and verifies and repairs that of a stopped node.

mod backed_up;
mod cut;
mod directory;
mod repair;
mod show;
mod verify;

use clap::Subcommand;

pub(super) use self::directory::Directory;
pub(super) use self::verify::check_files;
use crate::common::exit::Failure;

/// `tercet archive VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum ArchiveCommand {
    /// Shows the units, the tables and their damage on every node
    Show(show::ShowArgs),
    /// Lets every node move the log up to now into its archive
    Cut(cut::CutArgs),
    /// Reads every unit and table of a data directory, offline and read-only
    Verify(verify::VerifyArgs),
    /// Rebuilds the damaged and missing units of a stopped node from another directory or a backup
    Repair(repair::RepairArgs),
}

/// Runs the verb.
///
/// # Errors
/// Why it has failed, with its exit code.
pub(crate) async fn archive(command: ArchiveCommand) -> Result<(), Failure> {
    match command {
        ArchiveCommand::Show(args) => show::show(args).await,
        ArchiveCommand::Cut(args) => cut::cut(args).await,
        ArchiveCommand::Verify(args) => unlogged(|| verify::verify(&args)),
        ArchiveCommand::Repair(args) => unlogged(|| repair::repair(&args)),
    }
}

/// Storage logs the damage that it finds. These verbs report it themselves, and under `--json` standard error holds only JSON.
pub(super) fn unlogged<T>(work: impl FnOnce() -> T) -> T {
    tracing::dispatcher::with_default(&tracing::Dispatch::none(), work)
}
