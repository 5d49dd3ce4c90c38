//! `tercet backup`: writes, lists, verifies and prunes backups. The objects themselves are the work of `tercet_backup`.

mod begin;
mod checkpoints;
mod compare;
mod deep;
mod forget;
mod list;
mod nodes;
mod prune;
mod run;
mod verify;
mod words;

use clap::Subcommand;

pub(crate) use self::words::span;
use crate::common::exit::Failure;
use crate::common::store_args::blocking;

/// `tercet backup VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Copies the cluster's log, encrypted, to a directory or an S3-compatible store
    Run(run::RunArgs),
    /// Shows the clusters, epochs and restore points of a backup
    List(list::ListArgs),
    /// Reads every object of a backup, and names those that are missing or damaged
    Verify(verify::VerifyArgs),
    /// Deletes old restore points, and the log data that only they need
    Prune(prune::PruneArgs),
    /// Tells the nodes that a store is given up or was replaced, which ends their warnings about it
    Forget(forget::ForgetArgs),
}

/// Runs the verb.
///
/// # Errors
/// Why it has failed, with its exit code.
pub(crate) async fn backup(command: BackupCommand) -> Result<(), Failure> {
    match command {
        BackupCommand::Run(args) => run::run(args).await,
        BackupCommand::List(args) => blocking(move || list::list(&args)).await,
        BackupCommand::Verify(args) => blocking(move || verify::verify(&args)).await,
        BackupCommand::Prune(args) => blocking(move || prune::prune(&args)).await,
        BackupCommand::Forget(args) => blocking(move || forget::forget(&args)).await,
    }
}
