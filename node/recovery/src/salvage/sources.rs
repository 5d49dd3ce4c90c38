//! The old logs of each abandoned epoch, and their replay.
//!
//! An epoch has one branch, unless machines were put back to snapshots and have acknowledged other entries in it.
//!
//! Invariant: the logs of one branch agree in everything that they know to be committed.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::sync::Arc;

use tercet_datadir::ends::record_at;
use tercet_datadir::salvage::{History, OldLog, histories_from_checkpoints};
use tercet_ledger::epoch::{Epoch, Record, State};
use tercet_ledger::ledger::Ledger;
use tercet_ledger::old_ends::{End as _, shows_record};
use tercet_ledger::placement::Voter;
use tercet_proto::v1;
use tercet_proto::v1::salvage_report::Left;
use tercet_storage::index::Index;

use super::forks::{has_resumed, have_forked};
use super::leave::is_same_decision;
use crate::abandoned::Abandoned;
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
    pub end: v1::OldEnd,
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
    /// Whether nothing in the directory shows that its log is damaged or cut short.
    pub is_whole: bool,
}

/// Records that the backup cannot give.
pub struct Gap {
    pub group: u32,
    pub records: RangeInclusive<u64>,
    pub cause: String,
}

/// The logs of one branch of an epoch.
pub(super) struct Branch {
    /// Its history, as a position among all.
    pub(super) owner: usize,
    pub(super) epoch: Epoch,
    logs: Vec<OldLog>,
    /// The end of each log.
    pub(super) ends: Vec<v1::OldEnd>,
    /// For each log: its position among the sources, and its origin.
    origins: Vec<(usize, Origin)>,
    /// Where the new history parts from these logs.
    pub(super) seen: Record,
    /// Whether it parts from the log that was carried on before that log's last committed record.
    pub(super) parts_early: bool,
    /// Whether its epoch was resumed. Then two records can have the same term and index.
    has_resumed: bool,
}

/// Sorts the sources by epoch and branch.
pub(super) fn by_branch(all: &[Abandoned], sources: Vec<Source>) -> Vec<Branch> {
    let known = |(owner, history): (usize, &Abandoned)| {
        let own = sources.iter().filter(|source| source.owner == owner).map(|source| &source.end);
        history.stored.ends.iter().chain(own).cloned().collect()
    };
    let known: Vec<Vec<v1::OldEnd>> = all.iter().enumerate().map(known).collect();
    let mut branches: Vec<Branch> = Vec::new();
    for (position, Source { owner, end, log, origin }) in sources.into_iter().enumerate() {
        let epoch = end.in_epoch();
        let fits = |branch: &Branch| {
            let mut members = branch.logs.iter().zip(&branch.ends);
            (branch.owner, branch.epoch) == (owner, epoch)
                && !members.any(|member| have_forked([member, (&log, &end)], &known[owner]))
        };
        let at = branches.iter().position(fits).unwrap_or_else(|| {
            let seen = all[owner].record.clone();
            branches.push(Branch {
                owner,
                epoch,
                logs: Vec::new(),
                ends: Vec::new(),
                origins: Vec::new(),
                seen,
                parts_early: false,
                has_resumed: has_resumed(epoch, &known[owner]),
            });
            branches.len() - 1
        });
        branches[at].logs.push(log);
        branches[at].ends.push(end);
        branches[at].origins.push((position, origin));
    }
    branches
}

/// The takeovers of one history's cluster that the cluster or an old directory knows.
pub(super) fn takeovers<'e>(
    all: &[Abandoned],
    owner: usize,
    epochs: impl Iterator<Item = &'e Branch>,
) -> Vec<Record> {
    let named = epochs
        .flat_map(Branch::directories)
        .flat_map(|(_, dir)| dir.state.record.iter().chain(dir.state.fenced_by()))
        .cloned();
    let known = named.chain(all.iter().filter_map(Abandoned::takeover).cloned());
    known.filter(|record| record.cluster_id == all[owner].record.cluster_id).collect()
}

/// A branch's logs with the ledgers of its groups.
pub struct Replayed<'a> {
    pub(super) source: &'a Branch,
    pub groups: Vec<History<'a>>,
}

impl Branch {
    pub(super) fn directories(&self) -> impl Iterator<Item = (&v1::OldEnd, &Directory)> {
        self.ends.iter().zip(&self.origins).filter_map(|(end, (_, origin))| match origin {
            Origin::Directory(directory) => Some((end, directory)),
            Origin::Backup(_) => None,
        })
    }

    /// Whether these logs have the last record of each group of an end. Its place names a record only if its digest is not known, and its
    /// epoch was not resumed.
    pub(super) fn reaches(&self, end: &v1::OldEnd) -> bool {
        let has_last = |(group, last): (u32, &v1::old_end::Record)| {
            let within = self.logs.iter().filter_map(|old| record_at(&old.log, group, last.index));
            let mut found = self.ends.iter().map(|own| own.record(group)).chain(within);
            last.index == 0
                || found.any(|read| if self.has_resumed { read == *last } else { shows_record(&read, last) })
        };
        self.epoch == end.in_epoch() && (0..).zip(&end.groups).all(has_last)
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
}

pub(super) fn records(range: &RangeInclusive<u64>, group: u32) -> String {
    format!("entries {} to {} of group {group}", range.start(), range.end())
}

/// What the replayed logs had recorded of a history before a later disaster.
pub(super) fn lost_records<'r>(
    history: &'r Abandoned,
    replayed: &'r [Replayed<'_>],
) -> impl Iterator<Item = &'r v1::AbandonedHistory> {
    let recorded = replayed.iter().flat_map(|branch| &branch.groups).flat_map(History::abandoned);
    recorded.filter(|lost| lost.id == history.stored.id)
}

/// What people have decided to leave out of a history.
pub(super) fn left_out(history: &Abandoned, replayed: &[Replayed<'_>]) -> Vec<Left> {
    let mut decisions = history.report().left.clone();
    for left in left_in_old_logs(history, replayed) {
        if !decisions.iter().any(|known| is_same_decision(known, &left)) {
            decisions.push(left);
        }
    }
    decisions
}

/// Those decisions that the replayed logs have.
pub(super) fn left_in_old_logs(history: &Abandoned, replayed: &[Replayed<'_>]) -> Vec<Left> {
    let mut decisions = decisions_about(lost_records(history, replayed));
    decisions.extend(inherited_decisions(history, replayed, u64::MAX));
    decisions
}

fn decisions_about<'r>(histories: impl Iterator<Item = &'r v1::AbandonedHistory>) -> Vec<Left> {
    histories.flat_map(|history| &history.salvage).flat_map(|report| report.left.clone()).collect()
}

/// A restore's history includes those that its cluster had abandoned behind the cut, and so the decisions about them. These
/// are about the epochs before `epoch`.
pub(super) fn inherited_decisions(history: &Abandoned, replayed: &[Replayed<'_>], epoch: u64) -> Vec<Left> {
    let own = &history.stored;
    let is_included = |lost: &&v1::AbandonedHistory| {
        own.restore.is_some() && lost.cluster_id == own.cluster_id && (own.epoch..epoch).contains(&lost.epoch)
    };
    let recorded = replayed.iter().flat_map(|branch| &branch.groups).flat_map(History::abandoned);
    decisions_about(recorded.filter(is_included))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tercet_datadir::codec::TAG_PROPOSAL;
    use tercet_datadir::ends::of_old_log;
    use tercet_proto::v1::old_end::Basis;
    use tercet_storage::cipher::Key;
    use tercet_storage::disk::SimDisk;
    use tercet_storage::{ClosedLog, LogOptions, LogRecord, SegmentLog};

    use super::*;

    const CLUSTER: [u8; 16] = [7; 16];

    /// A copy of a node's log whose last record has this payload. Without `is_readable`, only the places of its records are known.
    fn copy(node_id: u64, last: &'static [u8], is_readable: bool) -> Source {
        let (disk, key) = (SimDisk::new(0), Key::generate().expect("a key"));
        let options =
            LogOptions { segment_bytes: 256 << 10, batch_limit_bytes: 64 << 10, ..LogOptions::default() };
        let (log, _) = SegmentLog::open_keyed(Box::new(disk.clone()), options, Some(&key), &mut |_| Ok(()))
            .expect("a log");
        let record = |index| LogRecord { index, term: 1, leader: 1, tag: TAG_PROPOSAL, payload: last.into() };
        let (done, finished) = mpsc::channel();
        log.append(0, vec![record(0), record(1)], Box::new(move |result| drop(done.send(result))))
            .expect("accepted");
        finished.recv().expect("answered").expect("durable");
        log.close();
        let log = ClosedLog::read_disk_keyed(Box::new(disk), is_readable.then_some(&key))
            .expect("read")
            .expect("a log");
        let log = OldLog { node_id, name: format!("n{node_id}"), incarnation: 1, log };
        let origin = Origin::Directory(Directory { state: State::FIRST, is_whole: true });
        Source { owner: 0, end: of_old_log(&log, CLUSTER, Epoch::FIRST), log, origin }
    }

    /// A city that resumes from snapshots can end at the same term and index as it did before.
    #[test]
    fn a_copy_that_cannot_read_its_last_record_reaches_no_end() {
        let fenced = |last| v1::OldEnd { basis: Basis::Fenced.into(), ..copy(1, last, true).end };
        let record = Record {
            cluster_id: CLUSTER,
            follows: Epoch::FIRST,
            made_at_us: 0,
            survivors: Vec::new(),
            lost_zones: Vec::new(),
            left_out: Vec::new(),
            groups: Vec::new(),
            losses: Vec::new(),
            confirmed_by: Vec::new(),
        };
        let once = || vec![fenced(b"first")];
        let twice = || vec![fenced(b"first"), fenced(b"again")];
        // The recorded ends, the sources, and for each branch which of those ends it reaches.
        for (ends, sources, expected) in [
            (once(), vec![copy(1, b"first", false)], vec![vec![false]]),
            (once(), vec![copy(1, b"first", false), copy(2, b"first", true)], vec![vec![true]]),
            (
                twice(),
                vec![copy(1, b"first", false), copy(2, b"again", true)],
                vec![vec![false, false], vec![false, true]],
            ),
            (
                twice(),
                vec![copy(1, b"first", true), copy(2, b"again", true)],
                vec![vec![true, false], vec![false, true]],
            ),
        ] {
            let mut history = Abandoned::untracked(record.clone(), Epoch::FIRST);
            history.stored.ends.clone_from(&ends);
            let reached = |branch: &Branch| Vec::from_iter(ends.iter().map(|end| branch.reaches(end)));
            assert_eq!(Vec::from_iter(by_branch(&[history], sources).iter().map(reached)), expected);
        }
    }
}
