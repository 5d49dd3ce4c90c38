//! `tercet archive repair`: rebuilds the damaged and missing units of a stopped node with the records of other directories, or of a backup.
//!
//! Invariants: the other directories are only read; a unit is replaced only by a whole one, which has the id that belongs there or,
//! where that id is lost too, comes from a directory that is shown to hold the same history.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use serde_json::json;
use tercet_backup::Settings;
use tercet_datadir::codec::CUTS;
use tercet_datadir::identity::IdentityError;
use tercet_storage::archive::{Archive, ArchiveError, Cluster, Damage, Limits, Progress, UnitId, UnitInfo};
use tercet_storage::cipher::{Key, WrappingKeys};
use tercet_storage::{ClosedLog, GroupId, LogPoint, LogRecord};

use super::backed_up::{BackedUp, is_store};
use super::directory::{Directory, Finding, named};
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::output::{counted, print, printable};

/// The payload that is handed over at once.
const PORTION_BYTES: usize = 1 << 20;

/// Arguments of `tercet archive repair`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet archive repair --data-dir /var/lib/tercet/c1 --from /mnt/old-disk/a1
  tercet archive repair --data-dir c1 --from c1.epoch-1 --from /mnt/copy-of-c2 --json
  tercet archive repair --data-dir /var/lib/tercet/c1 --from s3://bank/ledger --key-file backup.key

A running node repairs its units from the other nodes by itself. This is for records that no running node can read any more, and for a node
that does not start because its `archive` is gone. Stop the node first. Every unit is checked against its id, and the same command can be run
again. Exit code 5 if no damaged unit could be repaired, and 6 if only some; those that are left are named.")]
pub(crate) struct RepairArgs {
    /// The data directory of the stopped node
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Another data directory of the cluster, a copy of its `archive`, or the URL of its backup; may be given several times
    #[arg(long, value_name = "DIR|URL", required = true)]
    from: Vec<PathBuf>,
    /// Takes the credentials for S3 from the machine's or container's metadata service
    #[arg(long)]
    instance_credentials: bool,
    #[command(flatten)]
    keys: KeyArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Where records are taken from.
enum Source {
    Directory(Box<Other>),
    Backup(Box<BackedUp>),
}

/// Another directory.
struct Other {
    dir: Directory,
    archive: Arc<Archive>,
    /// `None`: it has none, or its node runs.
    log: Option<ClosedLog>,
}

impl Other {
    fn open(given: &Path, cluster: Cluster, keys: &WrappingKeys, own: Option<&Key>) -> Result<Self, Failure> {
        let mut dir = Directory::unlocked(given, keys, own)?;
        // Units never change their records, so those of a running node or of a broken directory can be read, too.
        if let Some(error) = dir.lock().err().filter(IdentityError::is_other_format) {
            return Err(error.into());
        }
        let archive = dir.read_only()?;
        if [dir.cluster(), archive.cluster()].into_iter().flatten().any(|found| found != cluster) {
            return Err(Failure::input(format!("--from: {} belongs to another cluster", given.display())));
        }
        Ok(Self { log: dir.log().ok().flatten(), archive, dir })
    }
}

impl Source {
    fn point(&self, group: GroupId, index: u64) -> Option<LogPoint> {
        match self {
            Self::Directory(other) => {
                other.archive.point(group, index).or_else(|| other.log.as_ref()?.point(group, index))
            }
            Self::Backup(backup) => backup.read(group, &(index..=index), 0).first().map(LogRecord::point),
        }
    }

    /// The first index and the id of the unit that holds a record.
    fn unit_at(&self, group: GroupId, index: u64) -> Option<(u64, UnitId)> {
        match self {
            Self::Directory(other) => {
                other.archive.unit_at(group, index).and_then(|unit| Some((unit.first, unit.id?)))
            }
            Self::Backup(backup) => backup.unit_at(group, index).map(|unit| (unit.first, unit.id)),
        }
    }

    /// Whether it is known to hold the history that a lost unit belongs to. `purged` is a later point of that history.
    fn shares(&self, lost: &UnitInfo, purged: Option<LogPoint>) -> bool {
        let same_id = lost.id.is_some() && self.unit_at(lost.group, lost.last).map(|(_, id)| id) == lost.id;
        let is_of_cluster = match self {
            Self::Directory(other) => other.dir.cluster().or(other.archive.cluster()).is_some(),
            Self::Backup(_) => true,
        };
        same_id
            || (is_of_cluster
                && purged.is_some_and(|purged| self.point(lost.group, purged.index) == Some(purged)))
    }

    /// Some of the records from the beginning of a range. None: it cannot read the first.
    fn read(&self, group: GroupId, range: &RangeInclusive<u64>) -> Vec<LogRecord> {
        match self {
            Self::Directory(other) => {
                let archived = other.archive.read(group, *range.start()..range.end() + 1, PORTION_BYTES);
                archived.unwrap_or_else(|_| {
                    other.log.iter().flat_map(|log| from_log(log, group, range)).collect()
                })
            }
            Self::Backup(backup) => backup.read(group, range, PORTION_BYTES),
        }
    }
}

fn from_log(log: &ClosedLog, group: GroupId, range: &RangeInclusive<u64>) -> Vec<LogRecord> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for record in range.clone().map_while(|index| log.read(group, index).ok()?) {
        bytes += record.payload.len();
        records.push(record);
        if bytes >= PORTION_BYTES {
            break;
        }
    }
    records
}

pub(super) fn repair(args: &RepairArgs) -> Result<(), Failure> {
    let keys = args.keys.load();
    let dir = Directory::stopped(&args.data_dir, &keys)?;
    let (Some(node), Some(mut log)) = (&dir.node, dir.log()?) else {
        return Err(dir.failed("it is no whole data directory: its `NODE` or its `log` is missing"));
    };
    let cluster = dir.cluster().ok_or_else(|| dir.failed("its node has never belonged to a cluster"))?;
    let settings = Settings { instance_credentials: args.instance_credentials, ..Settings::default() };
    let mut sources = Vec::new();
    for given in &args.from {
        if is_store(given) {
            let epochs = BackedUp::open(&given.to_string_lossy(), &settings, cluster, &keys)?;
            sources.extend(epochs.into_iter().map(|epoch| Source::Backup(Box::new(epoch))));
        } else {
            sources.push(Source::Directory(Box::new(Other::open(given, cluster, &keys, dir.key.as_ref())?)));
        }
    }
    let refused = |error: ArchiveError| match error {
        ArchiveError::Foreign { .. } => {
            let advice = "move it into another directory, and name that with --from";
            Failure::new(Exit::Directory, format!("{}: {error}; {advice}", dir.path.display()))
        }
        error => dir.failed(error),
    };
    let archive =
        Archive::open(dir.folder(), Limits::default(), &node.incarnation.to_string()).map_err(refused)?;
    log.attach_own(archive.clone())
        .or_else(|error| if error == ArchiveError::Missing { Ok(()) } else { Err(refused(error)) })?;
    // A directory without units is left as it is.
    if !archive.groups().is_empty() {
        archive.claim(cluster).map_err(refused)?;
    }
    dir.check_units(&archive)?;

    let (mut repaired, mut left, mut from) = (Vec::new(), Vec::new(), (0, 0));
    // A missing range may turn out to be several units, so the list is asked for again and again.
    while let Some(damage) = archive.damage().into_iter().find(|damage| (damage.group, damage.first) >= from)
    {
        from = (damage.group, damage.first + 1);
        match rebuild(&archive, &log, &damage, &sources) {
            Ok(unit) => repaired.push(unit.path()),
            Err(error @ ArchiveError::Io { .. }) => return Err(dir.failed(error)),
            Err(error) => {
                let why = match error {
                    ArchiveError::Unreadable { index, .. } => {
                        format!("no directory holds its history's record {index}")
                    }
                    error => error.to_string(),
                };
                let finding = Finding::from(&damage);
                left.push(Finding { message: format!("{}: {why}", finding.message), ..finding });
            }
        }
    }
    report(args, &repaired, &left)
}

fn rebuild(
    archive: &Arc<Archive>,
    log: &ClosedLog,
    damage: &Damage,
    sources: &[Source],
) -> Result<UnitInfo, ArchiveError> {
    let Damage { group, first, .. } = *damage;
    let unit = archive.unit_at(group, first).ok_or(ArchiveError::Changed)?;
    let has_terms = archive.point(group, first).is_some();
    let purged = log.state(group).purged;
    let trusted: Vec<_> = sources.iter().filter(|source| has_terms || source.shares(&unit, purged)).collect();
    let mut theirs = trusted.iter().filter(|_| !has_terms).filter_map(|source| source.unit_at(group, first));
    let expected = theirs.find(|(theirs, _)| *theirs == first).map(|(_, id)| id);
    let mut job = archive.rebuild(group, first, expected, CUTS)?;
    loop {
        let wanted = match job.step()? {
            Progress::Working => continue,
            Progress::Done(unit) => return Ok(unit),
            Progress::Needs(wanted) => wanted,
        };
        // A directory of another epoch holds other records from some index on.
        let fits =
            |record: &LogRecord| !has_terms || archive.point(group, record.index) == Some(record.point());
        let own = std::iter::once_with(|| from_log(log, group, &wanted));
        let offered = own.chain(trusted.iter().map(|source| source.read(group, &wanted)));
        let mut fitting = offered.map(|records| records.into_iter().take_while(fits).collect::<Vec<_>>());
        let records = fitting.find(|records| !records.is_empty());
        job.supply(&records.ok_or(ArchiveError::Unreadable { group, index: *wanted.start() })?)?;
    }
}

fn report(args: &RepairArgs, repaired: &[String], left: &[Finding]) -> Result<(), Failure> {
    if args.json {
        let damage: Vec<_> = left.iter().map(Finding::to_json).collect();
        print(&json!({ "repaired": repaired, "damage": damage }).to_string())?;
    } else {
        repaired.iter().try_for_each(|file| print(&format!("{file} is repaired")))?;
        left.iter().try_for_each(|finding| print(&printable(&finding.message)))?;
        let still = if left.is_empty() {
            "none is damaged".to_owned()
        } else {
            format!("{} still damaged", left.len())
        };
        print(&format!("{} repaired, {still}", counted(repaired.len() as u64, "unit", "units")))?;
    }
    if left.is_empty() {
        return Ok(());
    }
    let exit = if repaired.is_empty() { Exit::Verification } else { Exit::InPart };
    Err(Failure::new(exit, format!("{}: not repaired: {}", args.data_dir.display(), named(left))))
}
