//! Why a backup cannot be read, planned or restored. The caller chooses the advice and the exit code.

use std::ops::RangeInclusive;

use tercet_backup::{BackupError, CheckpointName, ClusterId, Damage, EpochName, PointName, name_records};
use tercet_clearing::text::{printable, utc};
use tercet_datadir::rebirth::BuildError;
use tercet_ledger::ledger::LedgerError;
use tercet_proto::topology::TopologyError;

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Damaged(#[from] Defect),
    #[error(transparent)]
    Unfit(#[from] Unfit),
    #[error(transparent)]
    Topology(#[from] TopologyError),
    #[error(transparent)]
    Build(#[from] BuildError),
    #[error("group {group}: {cause}")]
    Ledger { group: u32, cause: LedgerError },
    #[error("group {group}, record {index}: {cause}")]
    Apply { group: u32, index: u64, cause: Cause },
    #[error("group {0} has no cut")]
    NoCut(u32),
    #[error("the points of epoch {0} have gone")]
    PointsGone(EpochName),
    #[error("the scratch directory: {0}")]
    Scratch(Cause),
    #[error("the scratch index has no tables")]
    NoTables,
    #[error("the copy of the backup: {0}")]
    Copying(Cause),
    #[error("the data directory: {0}")]
    Writing(std::io::Error),
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    #[error("a download has panicked")]
    Panicked,
    /// An error of the caller's own [`super::Host`].
    #[error(transparent)]
    Host(Cause),
}

impl RestoreError {
    /// Whether the backup is at fault. Another checkpoint, point or store may then serve.
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Backup(BackupError::Damaged(_)) | Self::Damaged(_))
    }

    /// Whether what was asked for is at fault.
    pub const fn is_input(&self) -> bool {
        matches!(self, Self::Backup(BackupError::Input(_)) | Self::Unfit(_))
    }
}

/// What a backup lacks, or what in it does not agree.
#[derive(Debug, thiserror::Error)]
pub enum Defect {
    #[error("{cluster}/{name}: {why}")]
    Checkpoint { cluster: ClusterId, name: CheckpointName, why: String },
    #[error(
        "group {group}: the cluster had the tally {stated:016x} after record {index}, and the replay gives {}",
        .replayed.map_or("none".into(), |tally| format!("{tally:016x}"))
    )]
    Tally { group: u32, index: u64, stated: u64, replayed: Option<u64> },
    #[error(
        "{object} is damaged or missing: {} are lost, though a checkpoint has their effects",
        name_records(.lost)
    )]
    LostBeforeCheckpoint { object: String, lost: Vec<RangeInclusive<u64>> },
    /// The plan does not name these records as lost.
    #[error("{object} is damaged or missing: {} are lost", name_records(.lost))]
    UnplannedLoss { object: String, lost: Vec<RangeInclusive<u64>> },
    /// A record before the cut cannot be read. The group is intact for a cut at `until_us`.
    #[error("{cause}")]
    BeforeCut { cause: Box<RestoreError>, group: u32, until_us: i64 },
    /// A record of the plan cannot be read.
    #[error(transparent)]
    PlannedRecord(Box<RestoreError>),
    /// A rebuilt point has a gap, and no loss was accepted.
    #[error("{0}")]
    Gap(String),
    #[error("{damage}. Group {group} has nothing before it, so no moment can be restored")]
    NothingBeforeGap { damage: String, group: u32 },
    #[error("the backup has no complete point")]
    NoPoint,
    /// `newest` is the highest epoch that has a point.
    #[error("epoch {later} has records and no point: that is lost, or was never written")]
    EpochWithoutPoint { later: EpochName, newest: EpochName },
    #[error("the objects of group {group} end in epoch {found}, not in {expected}")]
    OtherEpoch { group: u32, found: u64, expected: EpochName },
    #[error("no object of group {0} is left")]
    GroupMissing(usize),
    #[error("{0}, and no other point reaches as far as the plan")]
    PlannedPoint(Damage),
    #[error("the backup's records do not give the plan's tally for record {index} of group {group}")]
    PlannedTally { group: u32, index: u64 },
    #[error("the backup's records do not give the plan's chain hash for journal {0}")]
    PlannedChain(String),
    #[error("{}", .0.cause)]
    Unplannable(Box<Unplannable>),
}

/// A point that cannot be planned, and what can still be restored.
#[derive(Debug)]
pub struct Unplannable {
    pub cause: RestoreError,
    pub point: PointName,
    /// Whether the point's own object is damaged, and not what it names.
    pub is_point_damaged: bool,
    /// The newest point up to that one whose records can all be read.
    pub newest_whole: Result<Option<PointName>, BackupError>,
}

/// How a request, a new cluster or a plan does not fit the backup.
#[derive(Debug, thiserror::Error)]
pub enum Unfit {
    #[error("the backup has no such epoch; it has {}", listed(.0))]
    UnknownEpoch(Vec<EpochName>),
    #[error(
        "takeovers that did not know of each other have made epochs with one number: choose one of {}",
        listed(.0)
    )]
    AmbiguousEpoch(Vec<EpochName>),
    #[error("the cluster in the backup has had the name {0:?}, too")]
    NameTaken(String),
    #[error(
        "it has groups = {new}, and the cluster in the backup has groups = {original}; they must be equal"
    )]
    Groups { new: u32, original: usize },
    #[error(transparent)]
    Access(AccessNeeded),
    #[error("the backup reaches only to {}, which is before {}", utc(*.reach_us), utc(*.until_us))]
    BeyondBackup { reach_us: i64, until_us: i64 },
    #[error("{until} is before the first entry, which was recorded at {recorded_at}")]
    BeforeFirstEntry { until: String, recorded_at: String, journal: String },
    #[error(
        "{} ends at seq {last} in the backup's point of {}, so it has no seq {seq}",
        printable(.journal),
        utc(*.point_us)
    )]
    UnknownSeq { journal: String, seq: u64, last: u64, point_us: i64 },
    /// `known` are the journals of clients, sorted.
    #[error("the backup has no journal \"{}\"", printable(.journal))]
    UnknownJournal { journal: String, known: Vec<String> },
    #[error("the plan has {text:?}: {why}")]
    PlanField { text: String, why: String },
}

/// Why the new cluster cannot simply have the original's access table.
#[derive(Debug, thiserror::Error)]
pub enum AccessNeeded {
    #[error("this topology needs TLS, and without a table no client certificate may do anything")]
    ForTls,
    #[error("damage hides whether the original's access table was changed after the cut")]
    Hidden,
    #[error("the original's access table was changed after the cut")]
    Changed,
    #[error("this version refuses the original's access table ({0})")]
    Refused(String),
}

fn listed(epochs: &[EpochName]) -> String {
    epochs.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
