//! Installs a copy whose file `READY` is written. It needs no peer, and a start repeats it.
//!
//! ```text
//! vote --> drop what differs --> link the units --> purge to them --> append the tail --> replace the rows --> remove READY
//! ```
//!
//! Every step is durable before the next one, and leaves a state from which the group can replay. So a copy that turns out to be
//! damaged is simply given up. The one exception is an archive that ends after the log: `READY` stays until the log has caught up.
//!
//! Invariants: the group does not run; no entry of the offered history is dropped, because it may have been acknowledged; the vote
//! reaches the term that has committed the history before any entry is dropped, so that no former leader misses what it was told.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use tercet_datadir::incoming::{READY, is_ready};
use tercet_datadir::log::durable;
use tercet_datadir::rows::replace_rows;
use tercet_storage::archive::{Archive, ArchiveError, Cluster, Head, InFolder, UnitError};
use tercet_storage::folder::{Folder, is_shortage};
use tercet_storage::index::Index;
use tercet_storage::{LogError, LogRecord, SegmentLog};

use super::manifest::{BadOffer, File, INCOMING, Kind, Manifest, UNITS, dir_from, dir_of};
use super::policy::{self, Fit, Misfit};
use super::rows;
use crate::blocking::wait_for;
use crate::raft::codec::{decode_vote, encode_vote};
use crate::raft::types::Vote;

/// The payload of the tail that is appended at once.
const PORTION_BYTES: usize = 1 << 20;

/// Why a copy that is ready can be neither installed nor given up now. `READY` stays, and the group must not start.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The log has failed, or has no room.
    #[error("the copy in incoming/ cannot be installed: {0}")]
    Log(#[from] LogError),
    /// The archive cannot be written.
    #[error("the copy in incoming/ cannot be installed: {0}")]
    Archive(ArchiveError),
    /// `READY` cannot be read or removed.
    #[error("{READY}: {0}")]
    Ready(#[from] io::Error),
}

/// Why a copy is of no use.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unusable {
    #[error(transparent)]
    Offer(#[from] BadOffer),
    #[error(transparent)]
    Misfit(#[from] Misfit),
    #[error("the log is damaged, and is repaired first")]
    LogDamaged,
    #[error("the log does not reach entry {0}")]
    Gap(u64),
    #[error("its units lack entry {0}, which this log holds")]
    Hole(u64),
    #[error("its tail: {0}")]
    Tail(#[from] UnitError),
    #[error("its rows: {0}")]
    Rows(#[from] io::Error),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Compares a group's log with an offer. `applied` is how far the group is known to have applied it.
pub(super) fn fit(log: &SegmentLog, manifest: &Manifest, applied: Option<u64>) -> Result<Fit, Unusable> {
    let group = manifest.offer.group;
    if log.is_damaged(group) {
        return Err(Unusable::LogDamaged);
    }
    let state = log.state(group);
    // The log's note of the commit may name an entry that has not arrived.
    let noted = state.committed.filter(|point| log.point(group, point.index) == Some(*point));
    let committed = noted.into_iter().chain(state.purged).map(|point| point.index).chain(applied).max();
    Ok(policy::fit(&manifest.history, (state.last, committed), |index| log.point(group, index))?)
}

/// Makes the files durable, and then writes `READY`.
pub(super) fn write_ready(folder: &dyn Folder, manifest: &Manifest) -> io::Result<()> {
    let group = manifest.offer.group;
    if !manifest.units.is_empty() {
        folder.sync_dir(&format!("{}/{UNITS}", dir_of(group)))?;
    }
    folder.sync_dir(&dir_from(group, manifest.offer.from_node))?;
    folder.replace(READY, &manifest.encode())
}

/// Finishes the copy that an earlier process has left ready, if there is one. Call it before the index is compared with the log.
///
/// # Errors
/// See [`CopyError`].
pub async fn finish(log: &SegmentLog, index: &Index, own: u64) -> Result<(), CopyError> {
    let Some(archive) = log.archive().filter(|archive| is_ready(&**archive.folder())) else { return Ok(()) };
    match complete(log, archive, index, own).await? {
        Ok(()) => tracing::info!("the copy in incoming/ is installed"),
        Err(why) => tracing::warn!(%why, "the copy in incoming/ is given up"),
    }
    Ok(())
}

/// Installs the copy that `READY` describes, or gives it up. Either way its files are gone afterwards.
pub(super) async fn complete(
    log: &SegmentLog,
    archive: &Arc<Archive>,
    index: &Index,
    own: u64,
) -> Result<Result<(), Unusable>, CopyError> {
    let folder = &**archive.folder();
    // An earlier process may have ended before this, and `READY` has to outlast whatever is done for it.
    wait_for(|| folder.sync_dir(INCOMING))?;
    let manifest = match wait_for(|| folder.read(READY)) {
        Err(error) if is_shortage(&error) => return Err(error.into()),
        read => Manifest::decode(&read.unwrap_or_default()),
    };
    let outcome = match &manifest {
        Ok(manifest) => Install { log, archive, manifest, group: manifest.offer.group }.run(index, own).await,
        Err(why) => Err(Unusable::Offer(*why)),
    };
    match outcome {
        // Whether the unit is in the archive may show only after a restart.
        Err(Unusable::Archive(error @ ArchiveError::Io { kind, .. })) if kind != ErrorKind::NotFound => {
            return Err(CopyError::Archive(error));
        }
        Err(Unusable::Log(error)) if error != LogError::DiskFull => return Err(error.into()),
        _ => {}
    }
    // Other groups may be running. An offer that cannot be read is found only at a start.
    let copied = manifest.as_ref().ok().map(|manifest| manifest.offer.group);
    for group in archive.groups().into_iter().filter(|group| copied.is_none_or(|copied| copied == *group)) {
        reach_archive(log, archive, group).await?;
    }
    wait_for(|| {
        folder.remove(READY)?;
        folder.sync_dir(INCOMING)?;
        if let Ok(manifest) = &manifest {
            // What stays is removed later, like the files of any copy that has ended.
            drop(folder.remove(&dir_of(manifest.offer.group)));
        }
        Ok(outcome)
    })
}

/// Lets a log that ends before its archive go on from there.
async fn reach_archive(log: &SegmentLog, archive: &Archive, group: u32) -> Result<(), LogError> {
    let last = log.state(group).last.map(|last| last.index);
    let Some(end) = archive.end(group).filter(|end| last < Some(end.index)) else { return Ok(()) };
    durable(|done| log.purge(group, end, done)).await
}

struct Install<'a> {
    log: &'a SegmentLog,
    archive: &'a Archive,
    manifest: &'a Manifest,
    group: u32,
}

impl Install<'_> {
    async fn run(&self, index: &Index, own: u64) -> Result<(), Unusable> {
        let Self { log, archive, manifest, group } = *self;
        let fit = fit(log, manifest, None)?;
        if fit != Fit::Holds {
            self.raise_vote(own).await?;
        }
        if let Fit::Diverges(kept) = fit {
            durable(|done| log.truncate_after(group, Some(kept), done)).await?;
        }
        let units: Vec<String> = manifest.units.iter().map(|unit| unit.path.clone()).collect();
        wait_for(|| units.iter().try_for_each(|unit| self.ensure_nothing_is_lost(unit)))?;
        wait_for(|| {
            archive.claim(Cluster::named(&manifest.offer.cluster_id))?;
            match archive.adopt(group, &units) {
                // The archiver has just finished the first of them.
                Err(ArchiveError::Changed) => archive.adopt(group, &units),
                adopted => adopted,
            }
        })?;
        reach_archive(log, archive, group).await?;
        if let Some(tail) = &manifest.tail {
            self.append(tail).await?;
        }
        let applied = manifest.applied;
        // An index never covers more than the log has flushed.
        if log.point(group, applied.index) != Some(applied) || !log.is_durable(group, applied) {
            return Err(Unusable::Gap(applied.index));
        }
        if log.state(group).committed.is_none_or(|committed| committed.index < applied.index) {
            log.save_committed(group, applied)?;
        }
        Ok(wait_for(|| {
            let rows = rows::read(&**archive.folder(), &manifest.rows.path, manifest.offer.rows_crc)?;
            replace_rows(index, group, rows, &dir_from(group, manifest.offer.from_node))
        })?)
    }

    /// Refuses a unit with a hole where this log has records: they may be the last ones, and the peers will ask for them.
    fn ensure_nothing_is_lost(&self, unit: &str) -> Result<(), Unusable> {
        let last = self.log.state(self.group).last.map(|last| last.index);
        let file = InFolder { folder: self.archive.folder().clone(), path: unit.to_owned() };
        // `adopt` judges a head that cannot be read.
        let holes = Head::read(&file).map(|head| head.holes()).unwrap_or_default();
        let is_held = |first: &u64| Some(*first) <= last && !self.log.is_archived(self.group, *first);
        holes
            .iter()
            .map(|hole| *hole.start())
            .find(is_held)
            .map_or(Ok(()), |first| Err(Unusable::Hole(first)))
    }

    /// The vote is for this node, which does not stand in that term. So it is no second vote, and yields to that term's leader.
    async fn raise_vote(&self, own: u64) -> Result<(), LogError> {
        let term = self.manifest.offer.vote_term;
        let voted = self.log.state(self.group).vote.and_then(|vote| decode_vote(&vote).ok());
        if voted.is_some_and(|vote| vote.leader_id.term >= term) {
            return Ok(());
        }
        durable(|done| self.log.save_vote(self.group, encode_vote(&Vote::new(term, own)), done)).await
    }

    /// Appends the records of the tail that the log lacks.
    async fn append(&self, tail: &File) -> Result<(), Unusable> {
        let next = self.log.state(self.group).last.map_or(0, |last| last.index + 1);
        if next > self.manifest.applied.index {
            return Ok(());
        }
        let file = InFolder { folder: self.archive.folder().clone(), path: tail.path.clone() };
        let head = wait_for(|| Head::read(&file))?;
        if tail.kind != Kind::Tail(head.id) {
            return Err(UnitError::OtherId.into());
        }
        if head.start.first > next {
            return Err(Unusable::Gap(head.start.first - 1));
        }
        let mut blocks = head.blocks.partition_point(|block| block.last < next)..head.blocks.len();
        while !blocks.is_empty() {
            let portion = wait_for(|| {
                let (mut records, mut bytes): (Vec<LogRecord>, usize) = (Vec::new(), 0);
                while bytes < PORTION_BYTES
                    && let Some(block) = blocks.next()
                {
                    let read = head.read_block(&file, block)?;
                    bytes += read.iter().map(|record| record.payload.len()).sum::<usize>();
                    records.extend(read.into_iter().filter(|record| record.index >= next));
                }
                Ok::<_, UnitError>(records)
            })?;
            durable(|done| self.log.append(self.group, portion, done)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
