//! Checks a directory that an earlier `restore run` has built, before it is confirmed. Its node may have run since.
//!
//! Invariants: nothing in the directory is changed; every record is read, unless the plan calls it lost or it is left in the backup;
//! a directory that cannot be checked is not confirmed.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use tercet_datadir::identity::parts::FoundLog;
use tercet_datadir::identity::{check_node_file, key};
use tercet_datadir::keys::{open_stored, read_index};
use tercet_datadir::{rows, topology_file};
use tercet_proto::topology::Topology;
use tercet_recovery::restore::plan::{GroupCut, Plan};
use tercet_storage::ClosedLog;
use tercet_storage::archive::{self, Fault};
use tercet_storage::cipher::WrappingKeys;
use tercet_storage::index::Index;

use crate::common::exit::{Exit, Failure};
use crate::common::output::printable;
use crate::common::scratch::ScratchDir;
use crate::storage::archive::{Directory, check_files, unlogged};

/// Number of records that a restore appends to each group at least: the new voters, and the rebirth.
const APPENDED_RECORDS: u64 = 2;

type Defect = Box<dyn Error>;

/// What a directory is checked against, and with.
pub(super) struct Recheck<'a> {
    pub(super) plan: &'a Plan,
    pub(super) topology: &'a Topology,
    pub(super) node_keys: &'a WrappingKeys,
    /// Whether old units may be in the backup instead of the directory.
    pub(super) may_be_offloaded: bool,
    /// Where the index is copied to, because opening it writes to it.
    pub(super) scratch: Option<&'a Path>,
}

impl Recheck<'_> {
    /// Checks the directory's log, archive, index and tables, and the files that name its node and cluster.
    ///
    /// # Errors
    /// Exit code 5 if a part is damaged or missing, 2 if units are offloaded and must not be, and 78 without the directory's key.
    pub(super) fn ensure_whole(&self, path: &Path) -> Result<(), Failure> {
        if self.node_keys.is_empty() && !key::is_plain(path) {
            let why = "is encrypted, and cannot be checked without --node-key-file or --node-key-command";
            return Err(Failure::new(Exit::Directory, format!("{} {why}", path.display())));
        }
        unlogged(|| self.check(&Directory::stopped(path, self.node_keys)?))
    }

    fn check(&self, dir: &Directory) -> Result<(), Failure> {
        let shown = dir.path.display();
        let not_whole = |defect: Defect| {
            let why = format!(
                "{shown} does not hold what the plan restores: {defect}. Restore into a new or empty directory; if the node has run \
                 since, let it repair itself or use `tercet member replace`"
            );
            Failure::new(Exit::Verification, printable(&why))
        };
        let log = self.check_log(dir).map_err(not_whole)?;
        topology_file::check_stored(&dir.path, &self.plan.cluster_id)
            .map_err(|error| not_whole(error.into()))?;

        let scratch = ScratchDir::new(self.scratch, std::slice::from_ref(&dir.path))?;
        let index = read_index(
            &dir.path,
            dir.key.as_ref(),
            log.report().store,
            self.topology.cluster.groups,
            &scratch.path,
        )
        .map_err(|error| {
            Failure::failed(format!("checking a copy of the index of {shown} (see --scratch): {error}"))
        })?
        .ok_or_else(|| not_whole("its index is missing, damaged or another directory's".into()))?;
        // Holes were compared with the plan when the records were read.
        let findings = check_files(dir, Some(&scratch.path))?.findings;
        if let Some(finding) = findings.into_iter().find(|finding| finding.fault != Fault::Hole.name()) {
            return Err(not_whole(finding.message.into()));
        }
        self.plan.groups.iter().try_for_each(|cut| check_state(&index, &log, cut)).map_err(not_whole)?;

        let is_offloaded = |cut: &&GroupCut| {
            log.archive().is_some_and(|archive| archive.last_offloaded(cut.group).is_some())
        };
        match self.plan.groups.iter().find(is_offloaded) {
            Some(GroupCut { group, .. }) if !self.may_be_offloaded => Err(Failure::input(format!(
                "--data-dir: {shown} has left old units of group {group} in the backup. Repeat --offload, or restore into a new or empty directory"
            ))),
            _ => Ok(()),
        }
    }

    fn check_log(&self, dir: &Directory) -> Result<ClosedLog, Defect> {
        let log = ClosedLog::read_dir_keyed(&dir.path.join("log"), dir.key.as_ref(), dir.folder())?
            .ok_or("it has no log")?;
        check_node_file(&dir.path, self.topology, FoundLog::of(log.report()))?;
        if let Some(rot) = log.report().findings.iter().find(|finding| finding.verdict.is_rot()) {
            return Err(format!("its log is damaged: {rot}").into());
        }
        self.plan.groups.iter().try_for_each(|cut| self.read_records(&log, cut))?;
        for group in log.archive().iter().flat_map(|archive| archive.groups()) {
            let terms = format!("{}/{group}/TERMS", archive::DIR);
            if !dir.path.join(&terms).try_exists()? {
                return Err(format!("{terms} is missing").into());
            }
        }
        Ok(log)
    }

    fn read_records(&self, log: &ClosedLog, cut: &GroupCut) -> Result<(), Defect> {
        let group = cut.group;
        let start = self.plan.checkpoints.iter().find(|start| start.group == group);
        let lost = start.map_or(&[][..], |start| &start.lost_records);
        let log_end = log.state(group).last.map_or(0, |last| last.index);
        for index in 0..=log_end.max(cut.last_index + APPENDED_RECORDS) {
            let is_lost = lost.iter().any(|[first, last]| (*first..=*last).contains(&index));
            let is_offloaded = log.archive().is_some_and(|archive| archive.is_offloaded(group, index));
            if !is_lost && !is_offloaded && log.read(group, index)?.is_none() {
                return Err(format!("it lacks record {index} of group {group}").into());
            }
        }
        Ok(())
    }
}

/// Loads a group's state as a start does, and checks that it covers the whole restore and belongs to this log.
fn check_state(index: &Arc<Index>, log: &ClosedLog, cut: &GroupCut) -> Result<(), Defect> {
    let group = cut.group;
    let ledger = open_stored(index, group)?;
    if let Some(why) = ledger.tables().lost() {
        return Err(why.into());
    }
    let (term, applied) = ledger
        .applied()
        .filter(|(_, applied)| *applied >= cut.last_index + APPENDED_RECORDS)
        .ok_or_else(|| format!("its index lacks the restored state of group {group}"))?;
    let (_, voters_index) = rows::checkpointed_voters(index, group).at;
    if voters_index <= cut.last_index {
        return Err(format!("its index lacks the new voters of group {group}").into());
    }
    if log.point(group, applied).is_none_or(|point| point.term != term) {
        return Err(
            format!("its index has applied record {applied} of group {group}, which its log lacks").into()
        );
    }
    Ok(())
}
