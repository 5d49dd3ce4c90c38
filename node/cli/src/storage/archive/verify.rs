//! `tercet archive verify`: reads every unit and table of a directory, and names the damaged files.
//!
//! Invariants: nothing in the directory is changed; one damaged file does not hide another.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use tercet_base::durable::{Access, make_dirs};
use tercet_clearing::Notice;
use tercet_datadir::keys::{TablesChecked, check_tables};
use tercet_storage::ClosedLog;
use tercet_storage::archive::{Archive, ArchiveError};

use super::directory::{Directory, Finding, named};
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::output::{counted, notify, print, printable};

/// Arguments of `tercet archive verify`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet archive verify /var/lib/tercet/a1
  tercet archive verify /var/lib/tercet/a1 --json | jq -r '.damage[].file'

Takes the data directory of a stopped node, or a copy of one. Checks every checksum, the id of every unit, that the units reach from the first
record to the log, and every table that the index lists. Of a directory that holds only `archive`, it checks the units that are there.
Exit code 5 if a file is damaged, missing or another cluster's; each is named. Exit code 1 while a node uses the directory, and 78
if it is encrypted and no given key opens it.")]
pub(crate) struct VerifyArgs {
    /// The node's data directory
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Where a copy of the index is kept meanwhile [default: the system's temporary files]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// The result of [`check_files`].
pub(crate) struct CheckedFiles {
    archive: Arc<Archive>,
    tables: TablesChecked,
    pub(crate) findings: Vec<Finding>,
}

/// Reads every unit and table of a directory. The index is copied into a new folder in `scratch`.
pub(crate) fn check_files(dir: &Directory, scratch: Option<&Path>) -> Result<CheckedFiles, Failure> {
    let archive = dir.read_only()?;
    let mut findings = owner_findings(dir, &archive);
    let mut tables = TablesChecked::default();
    if dir.node.is_some() {
        match dir.log()? {
            Some(mut log) => {
                match log.attach_own(archive.clone()) {
                    // Its units are named as missing.
                    Ok(()) | Err(ArchiveError::Missing) => {}
                    Err(error) => findings.push(Finding::new(
                        "archive",
                        "foreign",
                        format!("does not fit the log: {error}"),
                    )),
                }
                findings.extend(log_findings(&log));
            }
            None => findings.push(Finding::new("log", "missing", "is missing")),
        }
        tables = checked_tables(dir, scratch)?;
    } else if dir.path.join("log").exists() {
        findings.push(Finding::new("NODE", "missing", "is missing"));
    } else {
        notify(
            Notice::OutOfScope,
            "this is no whole data directory: its tables, and whether its newest units are there, are not checked",
        );
    }
    dir.check_units(&archive)?;
    findings.extend(archive.damage().iter().map(Finding::from));
    findings.extend(
        archive.strays().iter().map(|file| Finding::new(file, "stray", "is no unit of this archive")),
    );
    let note = |file: &String| Finding::new(file, "note", "is damaged or missing; the node writes it again");
    findings.extend(archive.damaged_notes().iter().map(note));
    if dir.key.as_ref().is_some_and(|key| key.tamperings() > 0) {
        notify(
            Notice::Tampering,
            "some of the damage is tampering: a checksum is right, but the authentication tag is wrong",
        );
    }
    findings.extend(tables.faults.iter().map(|message| table_finding(message)));
    Ok(CheckedFiles { archive, tables, findings })
}

pub(super) fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let dir = Directory::stopped(&args.dir, &args.keys.load())?;
    let CheckedFiles { archive, tables, findings } = check_files(&dir, args.scratch.as_deref())?;
    let totals: Vec<_> = archive.groups().into_iter().map(|group| archive.totals(group)).collect();
    let units: u64 = totals.iter().map(|totals| totals.units).sum();
    let unit_bytes: u64 = totals.iter().map(|totals| totals.file_bytes).sum();
    let offloaded: u64 = totals.iter().map(|totals| totals.offloaded_units).sum();
    if offloaded > 0 {
        let units = counted(offloaded, "unit is", "units are");
        notify(
            Notice::OutOfScope,
            &format!(
                "{units} offloaded, and only heads are checked here; `tercet backup verify` checks the records"
            ),
        );
    }
    let records: u64 = totals.iter().map(|totals| totals.records).fold(0, u64::saturating_add);
    if args.json {
        let damage: Vec<_> = findings.iter().map(Finding::to_json).collect();
        let report = json!({
            "ok": findings.is_empty(), "units": units, "unit_bytes": unit_bytes, "archived_records": records,
            "offloaded_units": offloaded, "tables": tables.tables, "table_bytes": tables.bytes, "damage": damage,
        });
        print(&report.to_string())?;
    } else {
        findings.iter().try_for_each(|finding| print(&printable(&finding.message)))?;
        print(&format!(
            "{} with {} ({}) and {} ({}): {}",
            counted(units, "unit", "units"),
            counted(records, "record", "records"),
            HumanBytes(unit_bytes),
            counted(tables.tables, "table", "tables"),
            HumanBytes(tables.bytes),
            if findings.is_empty() {
                "all intact".to_owned()
            } else {
                counted(findings.len() as u64, "fault", "faults")
            },
        ))?;
    }
    if findings.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Verification,
        printable(&format!("{}: not intact: {}", dir.path.display(), named(&findings))),
    ))
}

/// An archive that the directory's node would refuse.
fn owner_findings(dir: &Directory, archive: &Archive) -> Vec<Finding> {
    let (Some(node), Some(owner)) = (&dir.node, archive.owner()) else { return Vec::new() };
    let whose = if dir.cluster().is_some_and(|own| archive.cluster() != Some(own)) {
        "another cluster".to_owned()
    } else if owner != node.incarnation.to_string() {
        format!("incarnation {owner}, and node {} is incarnation {}", node.node, node.incarnation)
    } else {
        return Vec::new();
    };
    vec![Finding::new("archive/OWNER", "foreign", format!("names {whose}"))]
}

fn log_findings(log: &ClosedLog) -> impl Iterator<Item = Finding> {
    let lost = |group| format!("has lost records or votes of group {group}; `tercet inspect` lists them");
    log.report().quarantined.iter().map(move |(group, _)| Finding::new("log", "log", lost(group)))
}

fn table_finding(message: &str) -> Finding {
    let file = message.split([' ', ':']).find(|word| word.starts_with("tables/")).unwrap_or("index");
    Finding { file: file.to_owned(), fault: "table", message: message.to_owned() }
}

fn checked_tables(dir: &Directory, parent: Option<&Path>) -> Result<TablesChecked, Failure> {
    let data_dir = &dir.path;
    let parent = parent.map_or_else(std::env::temp_dir, Path::to_path_buf);
    let real = |path: &Path| {
        path.canonicalize().map_err(|error| Failure::failed(format!("{}: {error}", path.display())))
    };
    if real(&parent)?.starts_with(real(data_dir)?.join("index")) {
        return Err(Failure::input(format!(
            "--scratch: {} lies in the index that is copied",
            parent.display()
        )));
    }
    let scratch = parent.join(format!("tercet-verify-{:016x}", rand::random::<u64>()));
    // Only its owner may read it: the index shows every account.
    let checked =
        make_dirs(&scratch, Access::Own).and_then(|()| check_tables(data_dir, dir.key.as_ref(), &scratch));
    // What is left over among temporary files harms nobody.
    drop(std::fs::remove_dir_all(&scratch));
    checked.map_err(|error| {
        Failure::failed(format!(
            "checking the tables with a copy of the index in {}: {error}",
            scratch.display()
        ))
    })
}
