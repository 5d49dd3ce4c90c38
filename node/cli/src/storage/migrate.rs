//! `tercet migrate`: carries a stopped cluster of commit 0160162 over, offline. [`tercet_migrate`] does the work.

use std::path::{Path, PathBuf};

use clap::Args;
use tercet_clearing::Notice;
use tercet_migrate::{JournalReport, MigrateError, Outcome, RECEIPTS_FILE, Report};

use crate::common::exit::{Exit, Failure};
use crate::common::output::{Column, counted, notify, print, printable, progress_bar, table};
use crate::money::format_count;

/// Arguments of `tercet migrate`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet migrate data/dev data/migrated
  tercet migrate /mnt/old /mnt/new --json

Stop all nodes first, and put their data directories into OLD, under any names; a majority of the voters is needed. OLD is never changed.
NEW gets a directory for each node, named after it, and receipts.csv, the table from each old receipt to its new one. Start every node on
its new directory with the topology file that it had. After an interruption, run the same command again.

Exit code 5 means that the old data contradict each other, 78 that the directories belong to different clusters or may lack acknowledged
entries.")]
pub(crate) struct MigrateArgs {
    /// The folder with the data directories that commit 0160162 wrote
    #[arg(value_name = "OLD")]
    old: PathBuf,
    /// An empty or a new folder
    #[arg(value_name = "NEW")]
    new: PathBuf,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Migrates, or finds that it is done.
///
/// # Errors
/// Exit code 2 if OLD or NEW is not what the command takes, 1 if a node runs or a file fails, 5 and 78 as the help says.
pub(crate) fn migrate(args: &MigrateArgs) -> Result<(), Failure> {
    let bar = progress_bar(0, "log entries");
    let outcome = tercet_migrate::migrate(&args.old, &args.new, &mut |done, total| {
        bar.set_length(total);
        bar.set_position(done);
    });
    bar.finish_and_clear();
    let (report, is_repeated) = match outcome? {
        Outcome::Migrated(report) => (report, false),
        Outcome::AlreadyMigrated(report) => (report, true),
    };
    warnings(&report).for_each(|warning| notify(Notice::MigrationSource, &printable(&warning)));
    if !args.json {
        return print(&describe(&report, is_repeated, &args.new));
    }
    let mut value = serde_json::to_value(&report).map_err(|error| Failure::failed(error.to_string()))?;
    value["already_migrated"] = is_repeated.into();
    value["receipts"] = args.new.join(RECEIPTS_FILE).to_string_lossy().into();
    print(&value.to_string())
}

impl From<MigrateError> for Failure {
    fn from(error: MigrateError) -> Self {
        let exit = match error {
            MigrateError::Arguments(_) => Exit::Input,
            MigrateError::Incomplete(_) => Exit::Directory,
            MigrateError::Verification(_) => Exit::Verification,
            _ => Exit::Failed,
        };
        Self::new(exit, error.to_string())
    }
}

fn warnings(report: &Report) -> impl Iterator<Item = String> {
    let missing = report.missing_members.iter().map(|id| {
        format!("the member with id {id} has no directory: start it without one, and it copies everything from the others")
    });
    let unconfirmed = report.groups.iter().filter(|group| group.unconfirmed > 0).map(|group| {
        let entries = counted(group.unconfirmed, "log entry", "log entries");
        format!(
            "group {}: no node knew the last {entries} to be committed; a leader would have kept that end, and so it is kept",
            group.group
        )
    });
    report.warnings.iter().cloned().chain(missing).chain(unconfirmed)
}

fn describe(report: &Report, is_repeated: bool, new: &Path) -> String {
    let columns = [
        Column::Text("journal"),
        Column::Number("group"),
        Column::Number("entries"),
        Column::Number("balances"),
        Column::Text("old chain"),
    ];
    let row = |journal: &JournalReport| {
        let chain = match journal.checkpoint_seq {
            Some(seq) => format!("recomputed, and as checkpointed through seq {seq}"),
            None => "recomputed; no old checkpoint has it".to_owned(),
        };
        let (entries, balances) = (format_count(journal.entries), format_count(journal.balances));
        vec![journal.name.clone(), journal.group.to_string(), entries, balances, chain]
    };
    let journals: Vec<Vec<String>> = report.journals.iter().map(row).collect();
    let nodes = report.nodes.iter().map(|node| {
        let dir = new.join(&node.name);
        let gone = if dir.exists() { "" } else { " (no longer there)" };
        vec![node.name.clone(), node.old_dir.clone(), format!("{}{gone}", dir.display())]
    });
    let nodes = table(&["node", "from", "data directory"].map(Column::Text), &nodes.collect::<Vec<_>>());
    let done = if is_repeated { "is migrated already, and nothing was changed" } else { "is migrated" };
    format!(
        "{}\n\n{nodes}\n\ncluster {} {done}: {} in {}, level {}\nold and new receipts: {}",
        table(&columns, &journals),
        printable(&report.cluster),
        counted(report.journals.iter().map(|journal| journal.entries).sum(), "entry", "entries"),
        counted(report.journals.len() as u64, "journal", "journals"),
        report.level,
        new.join(RECEIPTS_FILE).display(),
    )
}
