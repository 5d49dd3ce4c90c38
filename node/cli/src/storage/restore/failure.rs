//! The exit codes of a restore's errors, and the advice that goes with each.

use tercet_datadir::rebirth::BuildError;
use tercet_recovery::restore::{Defect, RestoreError, Unfit, Unplannable};

use crate::common::exit::{Exit, Failure};
use crate::common::output::utc;

/// What to do about a damaged object.
const MEND: &str = "If the cluster still runs, `tercet backup run --repair` writes the object again; otherwise bring it back from a copy if you can";

/// What else a damaged backup allows.
const RESCUE: &str = "Another --from adds a second store of the cluster, and --partial restores without the lost records: all of the state if a \
     checkpoint lies behind them, and otherwise what lies before them";
const REBUILD: &str = "--rebuild makes the point again from the units and tails";

/// So many names of journals are offered for one that is unknown.
const NAMES_SHOWN: usize = 12;

impl From<BuildError> for Failure {
    fn from(error: BuildError) -> Self {
        match error {
            BuildError::Input(why) => Self::input(why),
            BuildError::Identity(error) => error.into(),
            other => Self::failed(other.to_string()),
        }
    }
}

impl From<RestoreError> for Failure {
    fn from(error: RestoreError) -> Self {
        match error {
            RestoreError::Backup(cause) => cause.into(),
            RestoreError::Damaged(defect) => Self::new(Exit::Verification, describe_defect(defect)),
            RestoreError::Unfit(unfit) => Self::input(describe_unfit(&unfit)),
            RestoreError::Topology(cause) => cause.into(),
            RestoreError::Build(cause) => cause.into(),
            RestoreError::Scratch(cause) => {
                Self::failed(format!("the scratch directory (see --scratch): {cause}"))
            }
            RestoreError::Copying(cause) => {
                Self::failed(format!("the copy of the backup (see --scratch): {cause}"))
            }
            RestoreError::Host(cause) => {
                cause.downcast().map_or_else(|cause| Self::failed(cause.to_string()), |own| *own)
            }
            other => Self::failed(other.to_string()),
        }
    }
}

fn describe_defect(defect: Defect) -> String {
    match defect {
        Defect::UnplannedLoss { .. } => {
            format!("{defect}. {MEND}. A new plan with --partial accepts that loss")
        }
        Defect::BeforeCut { cause, group, until_us } => {
            format!("{} (group {group} is intact for --until {})", Failure::from(*cause), utc(until_us))
        }
        Defect::PlannedRecord(_) => format!("{defect}. {MEND}"),
        Defect::Gap(_) => format!("{defect}. {RESCUE}"),
        Defect::NoPoint => format!("{defect}; for a plan, {REBUILD}"),
        Defect::EpochWithoutPoint { newest, .. } => format!(
            "{defect}; {REBUILD}. Or bring it back from a copy, or give up everything since that takeover with --epoch {newest}"
        ),
        Defect::Unplannable(unplannable) => describe_alternatives(*unplannable),
        _ => defect.to_string(),
    }
}

fn describe_alternatives(
    Unplannable { cause, point, is_point_damaged, newest_whole }: Unplannable,
) -> String {
    let older = match newest_whole {
        Ok(Some(whole)) if whole == point => String::new(),
        Ok(Some(whole)) => format!(
            ". {MEND}. The newest point that is whole is of {}; to give up everything after it, plan with --point {whole}",
            utc(whole.time_us)
        ),
        Ok(None) => {
            format!(". {MEND}. No point of epoch {} is whole, so --point does not help", point.epoch.number)
        }
        Err(error) => format!(". {MEND}. The search for a point that is whole has failed: {error}"),
    };
    format!("{}. {}{older}", Failure::from(cause), if is_point_damaged { REBUILD } else { RESCUE })
}

fn describe_unfit(unfit: &Unfit) -> String {
    match unfit {
        Unfit::UnknownEpoch(_) => format!("--epoch: {unfit}"),
        Unfit::AmbiguousEpoch(_) => format!("{unfit} with --epoch"),
        Unfit::NameTaken(_) => format!(
            "--topology: {unfit}. Give the restored one a new name in [cluster], so that nodes and certificates of the two never mix"
        ),
        Unfit::Groups { .. } => format!("--topology: {unfit}"),
        Unfit::Access(_) => format!("{unfit}: name the new cluster's access table with --access FILE"),
        Unfit::BeyondBackup { .. } => format!("--until: {unfit}; without --until all of it is restored"),
        Unfit::BeforeFirstEntry { journal, .. } => {
            format!("--until: {unfit}; --through {journal}:0 restores the cluster without entries")
        }
        Unfit::UnknownSeq { .. } => format!("--through: {unfit}"),
        Unfit::UnknownJournal { known, .. } => {
            let more = if known.len() > NAMES_SHOWN { " and more" } else { "" };
            format!("--through: {unfit}; it has {:?}{more}", &known[..known.len().min(NAMES_SHOWN)])
        }
        Unfit::PlanField { .. } => unfit.to_string(),
    }
}
