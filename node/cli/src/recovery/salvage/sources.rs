//! The old logs of each abandoned epoch: replays them, and says whether they can lack an acknowledged entry.
//!
//! Invariant: a history counts as wholly read only if every epoch that any of its sources names is wholly read.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tercet_ledger::epoch::{Epoch, Record};
use tercet_ledger::ledger::Ledger;
use tercet_ledger::placement::Voter;
use tercet_proto::v1;
use tercet_replica::succession::salvage::{History, OldLog, histories_from_checkpoints};
use tercet_storage::index::Index;

use super::backup::Copied;
use super::disks::{Disk, tell_damaged_units};
use crate::common::exit::Failure;
use crate::common::output::{hex, notice, printable};
use crate::common::scratch::{Scratch, ScratchDir};
use crate::recovery::abandoned::{Abandoned, owner_of};

/// Where temporary files go, and the directories in which they must not lie.
pub(super) type ScratchPlace<'a> = (Option<&'a Path>, &'a [PathBuf]);

/// All logs of one epoch.
pub(super) struct EpochLogs {
    /// Its history, as a position among all.
    pub(super) owner: usize,
    pub(super) epoch: Epoch,
    /// Those of `disks` in their order, and then the backup's.
    pub(super) logs: Vec<OldLog>,
    pub(super) disks: Vec<Disk>,
    pub(super) backup: Option<Copied>,
    /// Where the new history parts from these logs.
    pub(super) seen: Record,
    /// The temporary directories of the replay.
    temporary: RefCell<Vec<Box<dyn Any>>>,
}

/// The entry of `epochs` for an epoch of the history `all[owner]`. It is added if it is missing.
pub(super) fn logs_of<'e>(
    epochs: &'e mut Vec<EpochLogs>,
    all: &[Abandoned],
    owner: usize,
    epoch: Epoch,
) -> &'e mut EpochLogs {
    let at = epochs.iter().position(|one| (one.owner, one.epoch) == (owner, epoch)).unwrap_or_else(|| {
        let (seen, temporary) = (all[owner].record.clone(), RefCell::default());
        epochs.push(EpochLogs {
            owner,
            epoch,
            logs: Vec::new(),
            disks: Vec::new(),
            backup: None,
            seen,
            temporary,
        });
        epochs.len() - 1
    });
    &mut epochs[at]
}

/// The takeovers of one history's cluster that the cluster or an old directory knows.
pub(super) fn takeovers<'e>(
    all: &[Abandoned],
    owner: usize,
    epochs: impl Iterator<Item = &'e EpochLogs>,
) -> Vec<Record> {
    let named = epochs.flat_map(|logs| &logs.disks).flat_map(Disk::takeovers).cloned();
    let known = named.chain(all.iter().filter_map(Abandoned::takeover).cloned());
    known.filter(|record| record.cluster_id == all[owner].record.cluster_id).collect()
}

/// An epoch's logs with the ledgers of its groups.
pub(super) struct Replayed<'a> {
    pub(super) source: &'a EpochLogs,
    pub(super) groups: Vec<History<'a>>,
}

impl EpochLogs {
    /// A directory that is not final cannot prove that its node lacked an entry. So it is treated like one that its node no longer uses.
    pub(super) fn distrust_early_copies(&mut self, takeovers: &[Record]) {
        let early = self.logs.iter_mut().zip(&self.disks).filter(|(_, disk)| !disk.is_final(takeovers));
        early.for_each(|(log, _)| log.incarnation = u64::MAX);
    }

    pub(super) fn replay(&self, places: &[Voter], place: ScratchPlace<'_>) -> Result<Replayed<'_>, Failure> {
        let scratch = Scratch::new(place.0, place.1)?;
        let (index, failure) = (scratch.index.clone(), RefCell::new(None));
        self.temporary.borrow_mut().push(Box::new(scratch));
        let checkpoints = |group, range| {
            self.checkpoint(group, &range, place).map_err(|error| failure.replace(Some(error))).ok()?
        };
        let groups = histories_from_checkpoints(&self.seen, &self.logs, places, &index, &checkpoints)?;
        self.logs.iter().for_each(tell_damaged_units);
        failure.into_inner().map_or(Ok(Replayed { source: self, groups }), Err)
    }

    /// The first of the sources' checkpoints that lies behind a hole.
    fn checkpoint(
        &self,
        group: u32,
        range: &RangeInclusive<u64>,
        (parent, read): ScratchPlace<'_>,
    ) -> Result<Option<(Ledger, Arc<Index>)>, Failure> {
        for disk in &self.disks {
            let dir = ScratchDir::new(parent, read)?;
            match disk.checkpoint(group, range, &dir.path) {
                Ok(Some(found)) => {
                    self.temporary.borrow_mut().push(Box::new(dir));
                    return Ok(Some(found));
                }
                Ok(None) => {}
                Err(error) => {
                    notice(&printable(&format!("{}: its checkpoint cannot be used: {error}", disk.name())))
                }
            }
        }
        let Some(backup) = &self.backup else { return Ok(None) };
        Ok(backup.checkpoint(group, range, parent)?.map(|(ledger, scratch)| {
            let index = scratch.index.clone();
            self.temporary.borrow_mut().push(Box::new(scratch));
            (ledger, index)
        }))
    }
}

impl Replayed<'_> {
    /// The damage of the backup that may keep entries off the list.
    pub(super) fn backup_damage(&self) -> Vec<String> {
        let gaps = self.source.backup.iter().flat_map(|backup| &backup.gaps);
        let matters = gaps.filter(|gap| {
            let is_exact = self.groups.iter().any(|group| group.group() == gap.group && group.is_exact());
            !is_exact
                || self
                    .source
                    .seen
                    .groups
                    .get(gap.group as usize)
                    .is_none_or(|start| *gap.records.end() > start.committed)
        });
        matters
            .map(|gap| {
                format!("{}, so {} are not read from the backup", gap.cause, records(&gap.records, gap.group))
            })
            .collect()
    }

    /// Why these logs may lack acknowledged entries.
    fn gaps(&self, history: &Abandoned, known: &[Record], all_are_final: bool) -> BTreeSet<String> {
        let EpochLogs { epoch, logs, disks, seen, .. } = self.source;
        let is_final = |log: &OldLog| {
            logs.iter()
                .zip(disks)
                .any(|(own, disk)| std::ptr::eq(own, log) && (all_are_final || disk.is_final(known)))
        };
        let record = Record { survivors: history.carried_on(*epoch, known), ..seen.clone() };
        let began = known.iter().find(|record| record.epoch() == *epoch);
        let name_of = |id: &u64| {
            self.groups
                .iter()
                .find_map(|group| group.node_name(*id))
                .map_or_else(|| format!("node {id}"), str::to_owned)
        };
        let mut gaps = Vec::new();
        if self.groups.len() < seen.groups.len() {
            gaps.push("no source holds the logs of all groups".to_owned());
        }
        for group in &self.groups {
            gaps.extend(
                group
                    .lost_behind_position()
                    .map(|lost| format!("no source can read {}", records(&lost, group.group()))),
            );
            gaps.extend(group.unread_voters(&record, began, &is_final).map(|unread| {
                match unread.iter().map(name_of).collect::<Vec<_>>() {
                    names if names.is_empty() => {
                        "the sources do not show who its last voters were".to_owned()
                    }
                    names => format!(
                        "{} can have acknowledged more, and no final, intact copy of their disks was read",
                        names.join(", ")
                    ),
                }
            }));
        }
        gaps.into_iter().map(|gap| format!("epoch {}: {gap}", epoch.number)).collect()
    }
}

fn records(range: &RangeInclusive<u64>, group: u32) -> String {
    format!("entries {} to {} of group {group}", range.start(), range.end())
}

/// What was read of the history `all[owner]`, and what may be missing. `all_are_final`: the operator has stated that no node has run since
/// its directory was copied.
pub(super) fn coverage(
    all: &[Abandoned],
    owner: usize,
    replayed: &[Replayed<'_>],
    all_are_final: bool,
) -> v1::SalvageReport {
    let (history, known) = (&all[owner], takeovers(all, owner, replayed.iter().map(|one| one.source)));
    let own = || replayed.iter().filter(|one| one.source.owner == owner);
    let disks = || own().flat_map(|one| &one.source.disks);
    let mut gaps: BTreeSet<String> = own().flat_map(|one| one.gaps(history, &known, all_are_final)).collect();
    let named = known.iter().flat_map(|record| [record.follows, record.epoch()]).chain([history.base]);
    for epoch in named.filter(|epoch| owner_of(all, &hex(&history.record.cluster_id), *epoch) == Some(owner))
    {
        // Without a log, only the first epoch's voters are known: they are those of the topology.
        let carried: BTreeSet<u64> =
            history.carried_on(epoch, &known).iter().map(|survivor| survivor.node).collect();
        let is_carried_on = epoch == Epoch::FIRST
            && history.record.losses.is_empty()
            && carried.len() * 2 > history.stored.voters.len();
        if !is_carried_on && own().all(|one| one.source.epoch != epoch) {
            gaps.insert(format!("epoch {}: none of its data directories was read", epoch.number));
        }
    }
    if gaps.is_empty() && disks().next().is_none() {
        gaps.insert(
            "no data directory was read, and a backup cannot show that nothing came after it".to_owned(),
        );
    }
    let is_unconfirmed = |disk: &&Disk| !all_are_final && !gaps.is_empty() && !disk.is_final(&known);
    v1::SalvageReport {
        sources: disks().map(Disk::name).collect(),
        unconfirmed: disks().filter(is_unconfirmed).map(Disk::name).collect(),
        gaps: gaps.into_iter().collect(),
        ..Default::default()
    }
}

/// What people have decided to leave out of the history `all[owner]`. A later disaster may have lost that record, so the replayed logs
/// are asked, too.
pub(super) fn left_out(
    all: &[Abandoned],
    owner: usize,
    replayed: &[Replayed<'_>],
) -> Vec<v1::salvage_report::Left> {
    let stored = &all[owner].stored;
    let lost = replayed
        .iter()
        .flat_map(|epoch| &epoch.groups)
        .flat_map(History::abandoned)
        .filter(|lost| lost.id == stored.id);
    let mut decisions = Vec::new();
    for left in std::iter::once(stored)
        .chain(lost)
        .flat_map(|history| &history.salvage)
        .flat_map(|report| &report.left)
    {
        if !decisions.contains(left) {
            decisions.push(left.clone());
        }
    }
    decisions
}
