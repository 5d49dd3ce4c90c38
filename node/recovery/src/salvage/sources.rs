//! The old logs of each abandoned epoch: replays them, and says whether they can lack an acknowledged entry.
//!
//! Invariant: a history counts as wholly read only if every epoch that any of its sources names is wholly read.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use tercet_base::hex::encode as hex;
use tercet_ledger::epoch::{Epoch, Record, Standing, State};
use tercet_ledger::ledger::Ledger;
use tercet_ledger::placement::Voter;
use tercet_proto::v1;
use tercet_replica::succession::salvage::{History, OldLog, histories_from_checkpoints};
use tercet_storage::index::Index;

use crate::abandoned::{Abandoned, owner_of, source_name};
use crate::error::Error;

/// A checkpoint's state, with the index that holds it.
pub type Resumed = (Ledger, Arc<Index>);

/// What a replay needs beside the logs. The indexes must stay usable as long as this exists.
pub trait Sources {
    /// An empty index.
    fn scratch(&self) -> Result<Arc<Index>, Error>;
    /// A checkpoint of the source at this position, if it was taken after a record in `range`.
    fn checkpoint(
        &self,
        source: usize,
        group: u32,
        range: &RangeInclusive<u64>,
    ) -> Result<Option<Resumed>, Error>;
}

/// The log of an old directory, or what a backup holds of one epoch.
pub struct Source {
    /// Its history, as a position among all.
    pub owner: usize,
    pub epoch: Epoch,
    pub log: OldLog,
    pub origin: Origin,
}

#[expect(clippy::large_enum_variant, reason = "there are only a few sources")]
pub enum Origin {
    Directory(Directory),
    Backup(Vec<Gap>),
}

/// What an old data directory says beside its log.
pub struct Directory {
    pub state: State,
    /// Whether it has the name that `tercet rejoin` gives it.
    pub is_set_aside: bool,
}

impl Directory {
    /// Whether its node can never add to it: the node is fenced, or the directory was set aside after one of `takeovers`.
    fn is_final(&self, takeovers: &[Record]) -> bool {
        self.state.standing == Standing::Fenced
            || self.is_set_aside && takeovers.iter().any(|record| record.follows == self.state.epoch)
    }
}

/// Records that the backup cannot give.
#[derive(Clone)]
pub struct Gap {
    pub group: u32,
    pub records: RangeInclusive<u64>,
    pub cause: String,
}

/// All logs of one epoch.
pub(super) struct EpochLogs {
    /// Its history, as a position among all.
    pub(super) owner: usize,
    pub(super) epoch: Epoch,
    logs: Vec<OldLog>,
    /// For each log: its position among the sources, and its origin.
    origins: Vec<(usize, Origin)>,
    /// Where the new history parts from these logs.
    pub(super) seen: Record,
}

/// Sorts the sources by epoch.
pub(super) fn by_epoch(all: &[Abandoned], sources: Vec<Source>) -> Vec<EpochLogs> {
    let mut epochs: Vec<EpochLogs> = Vec::new();
    for (position, Source { owner, epoch, log, origin }) in sources.into_iter().enumerate() {
        let at =
            epochs.iter().position(|one| (one.owner, one.epoch) == (owner, epoch)).unwrap_or_else(|| {
                let seen = all[owner].record.clone();
                epochs.push(EpochLogs { owner, epoch, logs: Vec::new(), origins: Vec::new(), seen });
                epochs.len() - 1
            });
        epochs[at].logs.push(log);
        epochs[at].origins.push((position, origin));
    }
    epochs
}

/// The takeovers of one history's cluster that the cluster or an old directory knows.
pub(super) fn takeovers<'e>(
    all: &[Abandoned],
    owner: usize,
    epochs: impl Iterator<Item = &'e EpochLogs>,
) -> Vec<Record> {
    let named = epochs
        .flat_map(EpochLogs::directories)
        .flat_map(|(_, dir)| dir.state.record.iter().chain(dir.state.fenced_by()))
        .cloned();
    let known = named.chain(all.iter().filter_map(Abandoned::takeover).cloned());
    known.filter(|record| record.cluster_id == all[owner].record.cluster_id).collect()
}

/// An epoch's logs with the ledgers of its groups.
pub struct Replayed<'a> {
    pub(super) source: &'a EpochLogs,
    pub groups: Vec<History<'a>>,
}

impl EpochLogs {
    /// A directory that is not final cannot prove that its node lacked an entry. So it is treated like one that its node no longer uses.
    pub(super) fn distrust_early_copies(&mut self, takeovers: &[Record]) {
        for (log, (_, origin)) in self.logs.iter_mut().zip(&self.origins) {
            if matches!(origin, Origin::Directory(dir) if !dir.is_final(takeovers)) {
                log.incarnation = u64::MAX;
            }
        }
    }

    fn directories(&self) -> impl Iterator<Item = (&OldLog, &Directory)> {
        self.logs.iter().zip(&self.origins).filter_map(|(log, (_, origin))| match origin {
            Origin::Directory(directory) => Some((log, directory)),
            Origin::Backup(_) => None,
        })
    }

    pub(super) fn replay(&self, places: &[Voter], sources: &dyn Sources) -> Result<Replayed<'_>, Error> {
        let failure = RefCell::new(None);
        let checkpoints = |group, range| {
            let first =
                self.origins.iter().find_map(|(at, _)| sources.checkpoint(*at, group, &range).transpose());
            first?.map_err(|error| failure.replace(Some(error))).ok()
        };
        let groups =
            histories_from_checkpoints(&self.seen, &self.logs, places, &sources.scratch()?, &checkpoints)?;
        failure.into_inner().map_or(Ok(Replayed { source: self, groups }), Err)
    }
}

impl Replayed<'_> {
    pub fn logs(&self) -> &[OldLog] {
        &self.source.logs
    }

    /// The damage of the backup that may keep entries off the list.
    pub fn backup_damage(&self) -> Vec<String> {
        let gaps = self.source.origins.iter().flat_map(|(_, origin)| match origin {
            Origin::Backup(gaps) => &gaps[..],
            Origin::Directory(_) => &[],
        });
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
        let EpochLogs { epoch, seen, .. } = self.source;
        let is_final = |log: &OldLog| {
            self.source
                .directories()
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
    let disks = || own().flat_map(|one| one.source.directories());
    let name = |(log, dir): (&OldLog, &Directory)| source_name(&log.name, dir.state.epoch);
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
    let is_unconfirmed =
        |(_, disk): &(&OldLog, &Directory)| !all_are_final && !gaps.is_empty() && !disk.is_final(&known);
    v1::SalvageReport {
        sources: disks().map(name).collect(),
        unconfirmed: disks().filter(is_unconfirmed).map(name).collect(),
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
