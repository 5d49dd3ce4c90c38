//! Looks into a directory that an earlier `restore run` has built, before it is confirmed.
//!
//! Invariants: nothing in it is changed; every record of the plan is read, unless the plan calls it lost or it is left in the backup.

use std::error::Error;
use std::path::Path;

use tercet_replica::identity::key;
use tercet_storage::ClosedLog;
use tercet_storage::cipher::{self, Key, WrappingKeys};
use tercet_storage::folder::DirFolder;

use super::plan::Plan;
use crate::common::exit::{Exit, Failure};
use crate::common::output::warn;

/// Checks that the directory has all records of the plan. `may_be_offloaded` says whether old units may lie in the backup instead.
///
/// # Errors
/// Exit code 5 if a record cannot be read, and 2 if one is offloaded and must not be.
pub(super) fn ensure_whole(
    dir: &Path,
    keys: &WrappingKeys,
    plan: &Plan,
    may_be_offloaded: bool,
) -> Result<(), Failure> {
    if keys.is_empty() && !key::is_plain(dir) {
        warn(
            "the directory is encrypted, so its records are not checked without --node-key-file or --node-key-command",
        );
        return Ok(());
    }
    let (key, shown) = (key::unlock(dir, keys)?, dir.display());
    match read_records(dir, key.as_ref(), plan) {
        Ok(Some(group)) if !may_be_offloaded => Err(Failure::input(format!(
            "--data-dir: {shown} has left old units of group {group} in the backup. Repeat --offload, or restore into a new or empty directory"
        ))),
        Ok(_) => Ok(()),
        Err(fault) => Err(Failure::new(
            Exit::Verification,
            format!(
                "{shown} does not hold what the plan restores: {fault}. Restore into a new or empty directory"
            ),
        )),
    }
}

/// Returns a group that has offloaded records, if there is one.
fn read_records(dir: &Path, key: Option<&Key>, plan: &Plan) -> Result<Option<u32>, Box<dyn Error>> {
    let open = || ClosedLog::read_dir_keyed(&dir.join("log"), key, cipher::folder(DirFolder::new(dir), key));
    // The archive logs each hole as an error, and standard error may have to be JSON.
    let log = tracing::dispatcher::with_default(&tracing::Dispatch::none(), open)?.ok_or("it has no log")?;
    let mut offloaded = None;
    for cut in &plan.groups {
        let group = cut.group;
        let starts = plan.checkpoints.iter().filter(|start| start.group == group);
        let lost =
            Vec::from_iter(starts.flat_map(|start| &start.lost_records).map(|[first, last]| *first..=*last));
        for index in (0..=cut.last_index).filter(|index| !lost.iter().any(|hole| hole.contains(index))) {
            if log.archive().is_some_and(|archive| archive.is_offloaded(group, index)) {
                offloaded = Some(group);
            } else if log.read(group, index)?.is_none() {
                return Err(format!("it lacks record {index} of group {group}").into());
            }
        }
    }
    Ok(offloaded)
}
