//! Chooses the log of a group that holds everything that was committed. Pure.
//!
//! It is the log of a node that the given nodes could elect (Raft, 5.4.1): by the last membership in that log, a majority of the voters is
//! known to have logs that end no later, by term and then index. Its end may hold entries whose clients never got an answer. They are
//! kept, as they would be by that leader: a directory may be older than it seems, so their absence from others proves too little.
//!
//! A damaged log may be chosen if other logs have its lost entries: two logs with the same entry are the same before it (Raft, 5.3).
//!
//! Invariants: a log votes only if its end is certain; what any log marks as committed is in the chosen one.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use tercet_ledger::placement::Electorate;
use tercet_storage::LogPoint;

/// One directory's log of one group.
pub(crate) trait GroupLog {
    /// The directory's owner.
    fn node_id(&self) -> u64;
    /// Whether it holds everything that its node has acknowledged, apart from damaged payloads.
    fn may_vote(&self) -> bool;
    /// The index behind its last entry.
    fn end(&self) -> u64;
    /// None: there is no such entry, or its term is lost.
    fn point(&self, index: u64) -> Option<LogPoint>;
    /// None: there is no such entry, or it is damaged.
    fn content(&self, index: u64) -> Option<Content>;
    /// The newest entry that it knows to be committed.
    fn committed(&self) -> Option<LogPoint>;

    /// The last entry whose term is known.
    fn last(&self) -> Option<LogPoint> {
        (0..self.end()).rev().find_map(|index| self.point(index))
    }
}

/// What the choice needs to know of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Content {
    Membership(Members),
    Other,
}

/// The members of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Members {
    pub(crate) electorate: Electorate,
    /// Voters and learners.
    pub(crate) nodes: BTreeSet<u64>,
}

/// A whole log, put together from those that agree with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct History {
    pub(crate) last: LogPoint,
    pub(crate) members: Members,
    /// For each given log, how many entries it shares with this one.
    pub(crate) shared: Vec<u64>,
}

/// Why no log is known to hold everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Gap {
    /// No log has an entry.
    Empty,
    /// No log has this entry undamaged.
    Lost { index: u64 },
    /// Too few voters are known to hold no more.
    NoMajority { voters: BTreeSet<u64>, counted: BTreeSet<u64> },
    /// The log at this position knows of a committed entry that the best one lacks.
    Committed { log: usize, point: LogPoint },
}

impl History {
    /// The history that ends as `head` does.
    fn ending_as<L: GroupLog>(head: &L, logs: &[L]) -> Result<Self, Gap> {
        let last = head.last().ok_or(Gap::Empty)?;
        let shared = |log: &L| {
            let is_common =
                |index: &u64| log.point(*index).is_some_and(|own| head.point(*index) == Some(own));
            (0..log.end().min(last.index + 1)).rev().find(is_common).map_or(0, |index| index + 1)
        };
        let mut history =
            Self { last, members: Members::default(), shared: logs.iter().map(shared).collect() };
        for index in 0..=last.index {
            let content = history.holders(logs, index).find_map(|log| log.content(index));
            if let Content::Membership(members) = content.ok_or(Gap::Lost { index })? {
                history.members = members;
            }
        }
        Ok(history)
    }

    /// The logs whose entry at this index is the history's, unless it is damaged.
    pub(crate) fn holders<'l, L>(&self, logs: &'l [L], index: u64) -> impl Iterator<Item = &'l L> {
        logs.iter().zip(&self.shared).filter(move |(_, shared)| index < **shared).map(|(log, _)| log)
    }

    pub(crate) fn contains<L: GroupLog>(&self, logs: &[L], point: LogPoint) -> bool {
        self.holders(logs, point.index).any(|log| log.point(point.index) == Some(point))
    }

    fn ensure_complete<L: GroupLog>(self, logs: &[L]) -> Result<Self, Gap> {
        ensure_majority(&self.members.electorate, logs, Some(self.last))?;
        for (log, committed) in logs.iter().map(GroupLog::committed).enumerate() {
            if let Some(point) = committed.filter(|point| !self.contains(logs, *point)) {
                return Err(Gap::Committed { log, point });
            }
        }
        Ok(self)
    }
}

/// Checks that a majority of the voters is known to hold nothing beyond `last`.
pub(crate) fn ensure_majority<L: GroupLog>(
    electorate: &Electorate,
    logs: &[L],
    last: Option<LogPoint>,
) -> Result<(), Gap> {
    let voters = electorate.everybody();
    let is_ahead = |node| logs.iter().any(|log| log.node_id() == node && log.may_vote() && log.last() > last);
    let voting = logs.iter().filter(|log| log.may_vote()).map(GroupLog::node_id);
    let counted: BTreeSet<u64> = voting.filter(|node| voters.contains(node) && !is_ahead(*node)).collect();
    if electorate.majority(|node| counted.contains(&node)) {
        Ok(())
    } else {
        Err(Gap::NoMajority { voters, counted })
    }
}

/// The histories that the logs end in, the most up to date first.
pub(crate) fn candidates<L: GroupLog>(logs: &[L]) -> impl Iterator<Item = Result<History, Gap>> {
    let mut heads: Vec<_> = logs.iter().filter_map(|log| Some((log.last()?, log))).collect();
    heads.sort_by_key(|(last, _)| std::cmp::Reverse(*last));
    heads.into_iter().map(|(_, head)| History::ending_as(head, logs))
}

/// Chooses as the module's description says. The error is about the most up-to-date log.
pub(crate) fn choose<L: GroupLog>(logs: &[L]) -> Result<History, Gap> {
    let mut first_gap = None;
    for candidate in candidates(logs) {
        match candidate.and_then(|history| history.ensure_complete(logs)) {
            Ok(history) => return Ok(history),
            Err(gap) => first_gap = first_gap.or(Some(gap)),
        }
    }
    Err(first_gap.unwrap_or(Gap::Empty))
}
