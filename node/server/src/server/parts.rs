//! Opens the parts of a data directory, and has them checked ([`crate::identity::parts`]).
//!
//! Invariant: if the parts do not belong together, the directory is closed again and no start is counted.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use tercet_proto::topology::{DiskSetting, Topology};
use tercet_storage::SegmentLog;
use tercet_storage::index::{Index, TableOptions};

use super::attach::attach_archive;
use super::{ServerError, given_up, migrate, open_log, shorten};
use crate::clock::now_us;
use crate::identity::Identity;
use crate::identity::format::FormatError;
use crate::identity::parts::{Beside, judge_beside};
use crate::keys::SledKeys;
use crate::ledger::Ledger;
use crate::proof::{ProofFiles, ProofSink as _};
use crate::raft::codec::decode_vote;
use crate::raft::group::{Group, IndexFit};
use crate::replica::Ledgers;
use crate::replica::copy::{self, CopyError};

/// The open parts of a data directory.
pub struct Opened {
    /// The log.
    pub log: SegmentLog,
    /// The index.
    pub index: Arc<Index>,
    /// The states of the undamaged groups, restored from the index.
    pub ledgers: Ledgers,
    /// A description of the disk backend.
    pub disk: String,
}

/// Opens the index, and checks it and the proofs: neither may know of entries that the log lacks. Counts a start if everything
/// matches.
fn open_beside(
    dir: &Path,
    log: &SegmentLog,
    groups: u32,
    identity: &Identity,
    tables: TableOptions,
) -> Result<(Arc<Index>, Ledgers), ServerError> {
    let path = dir.join("index");
    let fail = |source| ServerError::Index { dir: dir.to_path_buf(), source };
    let open = || -> Result<Arc<Index>, ServerError> {
        let index = Index::open_of_keyed(&path, log.store(), identity.key()).map_err(fail)?;
        if let Some(archive) = log.archive() {
            index.attach(archive.folder().clone(), tables);
        }
        Ok(Arc::new(index))
    };
    let mut index = open()?;
    let keys = SledKeys(index.clone());
    if let Some(version) = (0..groups).find_map(|group| Ledger::newer_checkpoint_version(group, &keys)) {
        return Err(FormatError::Newer(format!("its index has format version {version}")).of_dir(dir).into());
    }
    drop(keys);
    futures::executor::block_on(copy::finish(log, &index, identity.node_id())).map_err(
        |error| match error {
            CopyError::Log(source) => ServerError::Log { dir: dir.to_path_buf(), source },
            error => ServerError::Services(format!("data directory {}: {error}", dir.display())),
        },
    )?;
    migrate::finish(dir, &index, groups)?;
    let read = |index: &Arc<Index>| -> BTreeMap<u32, IndexFit> {
        // A damaged group is checked after its repair.
        let whole = (0..groups).filter(|group| !log.is_damaged(*group));
        whole.map(|group| (group, Group::index_fit(group, index, log))).collect()
    };
    let mut fits = read(&index);
    if fits.values().any(|fit| matches!(fit, IndexFit::Unreadable)) {
        tracing::warn!(dir = %path.display(), "the index cannot be read: it is moved aside and rebuilt");
        // The restored states use the index.
        drop((fits, index));
        let aside = dir.join(format!("index.unreadable-{}", now_us()));
        tercet_base::durable::rename(&path, &aside)
            .map_err(|error| ServerError::Services(format!("{}: {error}", path.display())))?;
        index = open()?;
        fits = read(&index);
    }
    let proofs = ProofFiles { dir: dir.to_path_buf(), incarnation: identity.incarnation() };
    for group in 0..groups {
        match proofs.set_other_aside(group) {
            Ok(None) => {}
            Ok(Some(aside)) => {
                tracing::warn!(group, aside = %aside.display(), "a proof of another directory is moved aside");
            }
            Err(error) => tracing::warn!(group, %error, "the proof cannot be read"),
        }
        let state = log.state(group);
        let vote = state.vote.as_ref().and_then(|bytes| decode_vote(bytes).ok());
        let beside = Beside {
            last: state.last.map_or(0, |last| last.index),
            vote_term: vote.map_or(0, |vote| vote.leader_id.term),
            is_damaged: log.is_damaged(group),
            applied: match fits.get(&group) {
                Some(IndexFit::Fits(ledger)) => Some((ledger.applied().map_or(0, |(_, index)| index), true)),
                Some(IndexFit::Ahead(applied)) => Some((*applied, false)),
                Some(IndexFit::Unreadable) | None => None,
            },
            proof: proofs.kept(group),
        };
        judge_beside(group, &beside).map_err(|why| identity.damaged(why))?;
    }
    identity.begin(log.durable_batch())?;
    let restored = |(group, fit)| if let IndexFit::Fits(ledger) = fit { Some((group, ledger)) } else { None };
    Ok((index, fits.into_iter().filter_map(restored).collect()))
}

/// Opens all parts of a data directory.
///
/// # Errors
/// The parts do not belong together, or cannot be opened.
pub fn open_parts(
    dir: &Path,
    disk: DiskSetting,
    topology: &Topology,
    identity: &Identity,
) -> Result<Opened, ServerError> {
    open_parts_with(dir, disk, topology, identity, TableOptions::default())
}

/// Like [`open_parts`], with other limits for the tables.
pub(super) fn open_parts_with(
    dir: &Path,
    disk: DiskSetting,
    topology: &Topology,
    identity: &Identity,
    tables: TableOptions,
) -> Result<Opened, ServerError> {
    let groups = topology.cluster.groups;
    shorten::finish(dir, disk, topology, identity)?;
    let (log, disk) = open_log(dir, disk, topology, identity)?;
    let (index, ledgers) = attach_archive(dir, &log, identity)
        .and_then(|()| open_beside(dir, &log, groups, identity, tables))
        .map_err(|error| given_up(&log, dir, error))?;
    Ok(Opened { log, index, ledgers, disk })
}
