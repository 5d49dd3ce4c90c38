//! Compares this replica's content with the other replicas, and refuses leaders that contradict it.
//!
//! Raft never truncates a committed entry. But if two halves of a group have each counted the same node id towards their majority
//! and committed different entries, it would: a leader with a later term makes the followers of the other half drop entries that
//! they have acknowledged and applied, and no error would show it. So this node does not follow such a leader, whatever its term.
//! The comparison of the replicas then decides which nodes have to stop.
//!
//! Invariants: an applied entry is never replaced by another one; a message that is merely late is left to Raft to refuse.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_storage::LogPoint;
use tercet_storage::archive::UnitInfo;
use tokio::time::Instant;

use super::Group;
use crate::placement::{Agreement, Held};
use crate::raft::codec::{decode_vote, to_point};
use crate::raft::types::{Entry, LogId, Vote, term_of};

/// How long the result of a comparison is reported. The comparison runs every second.
const AGREE_FOR: Duration = Duration::from_millis(2_500);

/// The result of comparing this replica with the others.
#[derive(Default)]
pub(super) struct Compared {
    inner: Mutex<Inner>,
    /// Read by every request, without the lock.
    is_disputed: AtomicBool,
    /// Read for every message of a leader, without the lock.
    is_contradicted: AtomicBool,
}

#[derive(Default)]
struct Inner {
    /// The voters that held the same content at the last comparison, and when that was.
    agree: Option<(Instant, BTreeSet<u64>)>,
    agreement: Agreement,
    /// The term and the id of the leader whose log contradicts an applied entry.
    contradicted_by: Option<(u64, u64)>,
    /// The nodes whose units have other ids than this node's.
    other_units: BTreeSet<u64>,
}

impl Compared {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Group {
    /// What this replica held after it had applied the entry at `upto`, or at its newest applied entry if that is earlier. None:
    /// nothing is applied here, or the entry's term is lost.
    #[must_use]
    pub fn held(&self, upto: u64) -> Option<Held> {
        let ledger = self.state.ledger();
        let (term, applied) = ledger.applied()?;
        let index = upto.min(applied);
        let term = match index == applied {
            true => term,
            false => self.params.log.point(self.params.group, index)?.term,
        };
        Some(Held { index, term, tally: ledger.tally_at(index) })
    }

    /// The last of this replica's units.
    pub(crate) fn newest_unit(&self) -> Option<UnitInfo> {
        self.params.log.archive()?.newest(self.params.group)
    }

    /// The voters that held the same content as this replica at the last comparison. Empty if that is too long ago.
    #[must_use]
    pub fn agree(&self) -> BTreeSet<u64> {
        let inner = self.compared.lock();
        let lately = inner.agree.as_ref().filter(|(asked, _)| asked.elapsed() < AGREE_FOR);
        lately.map(|(_, agree)| agree.clone()).unwrap_or_default()
    }

    /// Records the result of a comparison.
    pub fn asked(&self, agree: BTreeSet<u64>) {
        self.compared.lock().agree = Some((Instant::now(), agree));
    }

    /// How this replica compares with the others. Only certain results count.
    #[must_use]
    pub fn agreement(&self) -> Agreement {
        self.compared.lock().agreement.clone()
    }

    /// The nodes whose units had other ids than this node's, when they were compared last.
    #[must_use]
    pub fn other_units(&self) -> BTreeSet<u64> {
        self.compared.lock().other_units.clone()
    }

    /// Records whether a node's units differ. Returns whether that is news.
    pub(crate) fn compared_units(&self, node: u64, differ: bool) -> bool {
        let nodes = &mut self.compared.lock().other_units;
        if differ { nodes.insert(node) } else { nodes.remove(&node) }
    }

    /// Records a certain result.
    pub fn settle(&self, agreement: Agreement) {
        let is_disputed = matches!(agreement, Agreement::Disputed(_) | Agreement::Outvoted(_));
        self.compared.lock().agreement = agreement;
        self.compared.is_disputed.store(is_disputed, Ordering::Release);
    }

    /// Checks that this replica's content may be shown to readers and extended.
    ///
    /// # Errors
    /// REPLICAS_DIFFER: replicas hold different entries, and a majority does not hold those of this node.
    pub fn ensure_undisputed(&self) -> Result<(), Refusal> {
        if !self.compared.is_disputed.load(Ordering::Acquire) {
            return Ok(());
        }
        let group = self.params.group;
        let why = format!(
            "replicas of group {group} hold different entries, and those of this node are not a majority's"
        );
        Err(Refusal::new(Reason::ReplicasDiffer, "", why))
    }

    /// The reason for not following a leader: its log differs from an entry that was applied here. None: this node may follow the
    /// leader, or Raft refuses it for its term.
    pub(super) fn contradiction(
        &self,
        vote: &Vote,
        prev: Option<&LogId>,
        entries: &[Entry],
    ) -> Option<String> {
        let leader = (vote.leader_id.term, vote.leader_id.voted_for);
        let ids = prev.into_iter().chain(entries.iter().map(|entry| &entry.log_id));
        let differing = ids.map_while(|id| Some((id, self.point(id.index)?)));
        let found = differing.into_iter().find(|(id, own)| to_point(id) != *own);
        // A heartbeat may contain no entry at all.
        let Some((id, own)) = found else { return self.contradicted(vote) };
        if !self.is_applied(own) || leader.0 < self.voted_term() {
            return None;
        }
        if self.compared.lock().contradicted_by.replace(leader) != Some(leader) {
            tracing::error!(
                group = self.params.group,
                leader = leader.1,
                index = own.index,
                applied_of_term = own.term,
                leads_with_term = term_of(id),
                "a leader has another entry than the one that was applied here: it is not followed"
            );
        }
        self.compared.is_contradicted.store(true, Ordering::Release);
        self.contradicted(vote)
    }

    /// Like `contradiction`, for a leader that has already contradicted an applied entry.
    pub(super) fn contradicted(&self, vote: &Vote) -> Option<String> {
        if !self.compared.is_contradicted.load(Ordering::Acquire) {
            return None;
        }
        let (term, leader) = self.compared.lock().contradicted_by?;
        ((term, leader) == (vote.leader_id.term, vote.leader_id.voted_for)).then(|| {
            format!("{} has applied entries that the log of node {leader} contradicts", self.params.name)
        })
    }

    fn point(&self, index: u64) -> Option<LogPoint> {
        self.params.log.point(self.params.group, index)
    }

    /// Whether the entry is applied here, or was before a restart.
    fn is_applied(&self, own: LogPoint) -> bool {
        if own.index <= *self.state.applied().borrow()
            || self.params.log.is_archived(self.params.group, own.index)
        {
            return true;
        }
        let committed = self.params.log.state(self.params.group).committed;
        committed.is_some_and(|committed| {
            committed.index >= own.index && self.point(committed.index) == Some(committed)
        })
    }

    fn voted_term(&self) -> u64 {
        let vote = self.params.log.state(self.params.group).vote;
        vote.and_then(|bytes| decode_vote(&bytes).ok()).map_or(0, |vote| vote.leader_id.term)
    }
}
