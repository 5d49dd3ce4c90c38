//! The members of the group: tells the gate about them, and changes them one node at a time.
//!
//! openraft's `change_membership` goes through a joint configuration, in which a commit needs a majority of the old and of the new
//! voters. It also completes a joint configuration that a lost leader has left behind. The gate counts the newest voters as soon as
//! they are in the log, in addition to the committed ones, so that no acknowledgement ever rests on a node that is leaving.
//!
//! Invariants: one change at a time, even when its caller has gone, and an unfinished one is completed first; a node becomes a voter
//! only when it is caught up; a voter leaves, unless forced, only when the rest of its site holds everything that it may have helped
//! to make `geo`; all state about a removed node is deleted, so that a node that returns under its id starts from nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Precondition};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep, timeout};

use super::{ENTRIES_PER_REQUEST_MAX, Group};
use crate::placement::{Electorate, Lacking, Voter, Weaker, bears_any_zone, keeps_majority, keeps_placement};
use crate::raft::electorate::of_membership;
use crate::raft::proposer::{LEASE_RETRY, lease_expired};
use crate::raft::runtime;
use crate::raft::types::{EntryPayload, Membership, Raft, TypeConfig};

/// How long a change may take before its outcome is unknown.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const BEFORE_THIS: &str = "the change before this one has not been committed in time";

/// A change of one node's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// The node receives the log, but does not vote.
    Add(u64),
    /// The node becomes a voter.
    Promote(u64),
    /// The node leaves the group.
    Remove(u64),
}

/// The members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The nodes that vote.
    pub voters: BTreeSet<u64>,
    /// The nodes that receive the log without a vote.
    pub learners: BTreeSet<u64>,
}

/// The right to change the members, shared by the caller and by the change, which goes on when its caller has gone.
type Turn = Arc<OwnedMutexGuard<()>>;

fn refused(why: impl Into<String>) -> Refusal {
    Refusal::new(Reason::MemberRefused, "node", why)
}

fn unknown(why: &str) -> Refusal {
    let why = format!("{why}; it may have been made or still be: look at the members, then ask again");
    Refusal::new(Reason::OutcomeUnknown, "", why)
}

impl Group {
    /// The members as this node knows them. During a change: the members after it.
    #[must_use]
    pub fn members(&self) -> Members {
        let metrics = self.raft.server_metrics();
        let seen = metrics.borrow_watched();
        let membership = seen.membership_config.membership();
        let voters = membership.get_joint_config().last().cloned().unwrap_or_default();
        let learners = membership.nodes().map(|(id, ())| *id).filter(|id| !voters.contains(id)).collect();
        Members { voters, learners }
    }

    /// The voter sets whose majorities count, as this node knows them.
    #[must_use]
    pub fn electorate(&self) -> Electorate {
        let metrics = self.raft.server_metrics();
        let seen = metrics.borrow_watched();
        of_membership(&seen.membership_config)
    }

    /// Tells the gate when the members change.
    pub(super) fn follow_members(&self, told: &mut Electorate) {
        let now = self.electorate();
        if *told != now {
            self.tell_gate();
            *told = now;
        }
    }

    /// The voters and their locations, one list per half with the newest last. Before the group is formed: the topology's voters.
    #[must_use]
    pub fn voting(&self) -> Vec<Vec<Voter>> {
        let now = self.electorate();
        if now.halves.is_empty() {
            return vec![self.params.voters.clone()];
        }
        now.halves.iter().map(|half| self.places(half)).collect()
    }

    fn places(&self, nodes: &BTreeSet<u64>) -> Vec<Voter> {
        self.seats().places(nodes)
    }

    /// How far each learner's log matches this leader's. Empty on a follower.
    pub(super) fn learners(&self) -> Vec<v1::ReplicaStatus> {
        let learners = self.members().learners;
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        let matched: BTreeMap<u64, u64> = seen
            .replication
            .iter()
            .flatten()
            .filter(|(node, _)| learners.contains(node))
            .map(|(node, matched)| (*node, matched.as_ref().map_or(0, |id| id.index)))
            .collect();
        let heard = |node| {
            let at = seen.heartbeat.as_ref().and_then(|heard| heard.get(node)).and_then(Option::as_ref);
            at.map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX))
        };
        matched
            .iter()
            .map(|(node, matched)| v1::ReplicaStatus {
                node_id: *node,
                matched_index: *matched,
                last_contact_ms: heard(node),
                ..Default::default()
            })
            .collect()
    }

    /// Waits until no other change is being made.
    async fn turn(&self) -> Result<Turn, Refusal> {
        let turn = timeout(CHANGE_TIMEOUT, self.changing.clone().lock_owned()).await;
        turn.map(Arc::new).map_err(|_| unknown(BEFORE_THIS))
    }

    /// Checks that this node still leads: leadership can be lost while a change waits for its turn.
    fn ensure_leading(&self) -> Result<(), Refusal> {
        let moved = || Refusal::new(Reason::NoLeader, "", "leadership has just moved");
        self.is_leader().then_some(()).ok_or_else(moved)
    }

    /// Completes a change that a lost leader left half-way. Until then, the membership that this node knows could still be replaced.
    async fn settled_members(&self, turn: &Turn) -> Result<Members, Refusal> {
        self.ensure_leading()?;
        if self.is_changing() {
            self.commit_members(ChangeMembers::AddVoterIds(BTreeSet::new()), turn).await?;
        }
        Ok(self.members())
    }

    /// Lets learners vote, all from the same moment on. After a takeover the first nodes that return must vote together: with only one of them,
    /// the loss of either voter would stop the group. `force` allows a weaker placement, but never the loss of the quorum.
    ///
    /// # Errors
    /// As [`Group::change_member`].
    pub async fn promote_together(&self, nodes: &BTreeSet<u64>, force: bool) -> Result<Members, Refusal> {
        let turn = self.turn().await?;
        let now = self.settled_members(&turn).await?;
        let Some(changes) = self.promotion(&now, nodes, force)? else { return Ok(now) };
        self.commit_members(changes, &turn).await?;
        Ok(self.members())
    }

    /// The change that lets these nodes vote. None: they do.
    fn promotion(
        &self,
        now: &Members,
        nodes: &BTreeSet<u64>,
        force: bool,
    ) -> Result<Option<ChangeMembers<u64, ()>>, Refusal> {
        let joining: BTreeSet<u64> = nodes.difference(&now.voters).copied().collect();
        let in_contact = self.in_contact();
        if nodes.iter().any(|node| now.voters.contains(node) && !in_contact.contains(node)) {
            return Err(refused(
                "it votes already, and does not answer; if it has lost its disk, replace it first",
            ));
        }
        if joining.is_empty() {
            return Ok(None);
        }
        joining.iter().try_for_each(|node| self.ensure_caught_up(*node))?;
        self.ensure_placement(&now.voters, &now.voters.union(&joining).copied().collect(), &joining, force)?;
        Ok(Some(ChangeMembers::AddVoterIds(joining)))
    }

    /// Changes the members; runs on the leader. `force` allows a weaker placement, but never the loss of the quorum.
    ///
    /// # Errors
    /// MEMBER_REFUSED with the reason; OUTCOME_UNKNOWN when it was not committed in time or leadership was lost meanwhile.
    pub async fn change_member(&self, change: MemberChange, force: bool) -> Result<Members, Refusal> {
        let turn = self.turn().await?;
        let now = self.settled_members(&turn).await?;
        let changes = match change {
            MemberChange::Add(node) if now.voters.contains(&node) => {
                return Err(refused("it is a voter already"));
            }
            MemberChange::Add(node) if now.learners.contains(&node) => return Ok(now),
            MemberChange::Add(node) => ChangeMembers::AddNodes(BTreeMap::from([(node, ())])),
            MemberChange::Promote(node) => match self.promotion(&now, &[node].into(), force)? {
                Some(changes) => changes,
                None => return Ok(now),
            },
            MemberChange::Remove(node) if now.learners.contains(&node) => {
                ChangeMembers::RemoveNodes(BTreeSet::from([node]))
            }
            MemberChange::Remove(node) if !now.voters.contains(&node) => return Ok(now),
            MemberChange::Remove(node) if node == self.params.node_id => {
                return Err(refused("it leads; transfer leadership to another node first"));
            }
            MemberChange::Remove(node) => {
                let next = now.voters.iter().copied().filter(|voter| *voter != node).collect();
                self.ensure_placement(&now.voters, &next, &BTreeSet::new(), force)?;
                self.ensure_held_without(node, force)?;
                ChangeMembers::RemoveVoters(BTreeSet::from([node]))
            }
        };
        self.commit_members(changes, &turn).await?;
        Ok(self.members())
    }

    /// Checks that the other voters in the leaving node's site hold everything of class `geo` that it holds. From here on the gate
    /// no longer counts on that node.
    fn ensure_held_without(&self, node: u64, force: bool) -> Result<(), Refusal> {
        let Err(Lacking { held, needed }) = self.gate.leave(node, force) else { return Ok(()) };
        let why = format!(
            "the other voters in its site hold the log up to {held}, and up to {needed} it may have made entries class geo"
        );
        if !force {
            return Err(refused(format!("{why}; ask again when one has caught up, or force it")));
        }
        tracing::warn!(group = self.params.group, why, "a voter is removed on demand");
        Ok(())
    }

    /// Whether the newest membership is a joint one, or not known to be committed.
    fn is_changing(&self) -> bool {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        let newest = &seen.membership_config;
        newest.membership().get_joint_config().len() > 1 || *newest.log_id() > seen.local_committed
    }

    fn ensure_caught_up(&self, node: u64) -> Result<(), Refusal> {
        let learners = self.learners();
        let Some(learner) = learners.iter().find(|learner| learner.node_id == node) else {
            // A node that no longer leads knows no learners.
            self.ensure_leading()?;
            return Err(refused("it is no member; add it first"));
        };
        let behind = self.last_index().saturating_sub(learner.matched_index);
        if behind > ENTRIES_PER_REQUEST_MAX {
            return Err(refused(format!("it is {behind} entries behind; status shows its progress")));
        }
        let limit = self.params.timing.election_max_ms.saturating_mul(3);
        match learner.last_contact_ms {
            Some(ms) if ms <= limit => Ok(()),
            _ => Err(refused("it does not answer")),
        }
    }

    fn ensure_placement(
        &self,
        now: &BTreeSet<u64>,
        next: &BTreeSet<u64>,
        joining: &BTreeSet<u64>,
        force: bool,
    ) -> Result<(), Refusal> {
        let there = self.in_contact().union(joining).copied().collect();
        let (now, next) = (self.places(now), self.places(next));
        let mut kept = keeps_placement(&now, &next, &there);
        if self.params.is_alone && self.state.ledger().is_alone() {
            kept = kept.and_then(|()| keeps_majority(&now, &next, &there));
        }
        match kept {
            Ok(()) => Ok(()),
            Err(Weaker::Placement(why)) if force => {
                tracing::warn!(group = self.params.group, why, "the placement is weakened on demand");
                Ok(())
            }
            Err(Weaker::Placement(why)) => {
                Err(refused(format!("{why}; it can be forced")).because(Cause::PlacementWeaker))
            }
            Err(Weaker::Quorum(why)) => Err(refused(why)),
        }
    }

    /// Whether the voters in contact can lose any one zone. After a takeover, entries need the zones of their class again from then on.
    #[must_use]
    pub fn bears_any_zone(&self) -> bool {
        let is_settled = !self.is_changing();
        is_settled && bears_any_zone(&self.places(&self.members().voters), &self.in_contact())
    }

    /// The voters that have answered this leader lately, including this node.
    #[must_use]
    pub fn in_contact(&self) -> BTreeSet<u64> {
        let limit = Duration::from_millis(self.params.timing.election_max_ms.saturating_mul(3));
        let replicas = self.gate.replicas().into_iter();
        replicas
            .filter(|(.., contact)| contact.is_some_and(|age| age <= limit))
            .map(|(node, ..)| node)
            .collect()
    }

    async fn commit_members(&self, changes: ChangeMembers<u64, ()>, turn: &Turn) -> Result<(), Refusal> {
        // Runs in its own task, so that the second half of the change follows the first even if the caller hangs up.
        let (raft, gate, turn) = (self.raft.clone(), self.gate.clone(), turn.clone());
        let written = runtime::spawn(async move {
            let written = write_members(raft, changes).await;
            if written.is_err() {
                gate.stay();
            }
            drop(turn);
            written
        });
        let error = match timeout(CHANGE_TIMEOUT, written).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(error))) => error,
            Ok(Err(stopped)) => return Err(unknown(&stopped.to_string())),
            Err(_) => return Err(unknown("the change has not been committed in time")),
        };
        Err(match error {
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
                ChangeMembershipError::InProgress(_) => unknown(BEFORE_THIS),
                // Nothing has been written.
                error => refused(error.to_string()),
            },
            RaftError::APIError(
                ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
            ) => unknown("leadership was lost during the change"),
            error => unknown(&error.to_string()),
        })
    }

    /// The status message for a joint configuration, in which old and new voters both count. It usually lasts for a moment, but can
    /// stay until an operator completes the change.
    pub(super) fn half_way(&self) -> Option<String> {
        let now = self.electorate();
        (now.halves.len() > 1 && !self.is_removed()).then(|| {
            "the members change, and a commit needs a majority of the old and of the new voters; if that stays, the next \
             `tercet member` command finishes it"
                .to_owned()
        })
    }
}

/// Writes a membership change. Retries right after an election, when a leader refuses writes until a quorum has answered, and
/// changes until the membership that it has inherited is committed.
async fn write_members(
    raft: Raft,
    changes: ChangeMembers<u64, ()>,
) -> Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    loop {
        let written = async {
            enter_joint(&raft, &changes).await?;
            raft.change_membership(changes.clone(), false).await
        };
        match written.await {
            Err(RaftError::APIError(error)) if is_passing(&error) && Instant::now() < deadline => {
                sleep(LEASE_RETRY).await;
            }
            done => return done.map(|_| ()),
        }
    }
}

/// Commits the joint configuration of a change of the voters, unless one is in force. openraft would skip it for a single voter, because
/// the majorities overlap. But placement also counts zones and sites, so the old and the new voters must both hold the change.
async fn enter_joint(
    raft: &Raft,
    changes: &ChangeMembers<u64, ()>,
) -> Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>> {
    let stored = raft.server_metrics().borrow_watched().membership_config.clone();
    let [old] = &stored.membership().get_joint_config()[..] else { return Ok(()) };
    let new = match changes {
        ChangeMembers::AddVoterIds(joining) => old | joining,
        ChangeMembers::RemoveVoters(leaving) => old - leaving,
        _ => return Ok(()),
    };
    let nodes: BTreeMap<u64, ()> = stored.membership().nodes().map(|(id, ())| (*id, ())).collect();
    // A change that is not valid is refused by the next step.
    let Some(joint) = (new != *old).then(|| Membership::new(vec![old.clone(), new], nodes).ok()).flatten()
    else {
        return Ok(());
    };
    let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *stored.log_id() };
    raft.append_membership(joint, EntryPayload::Blank, [unchanged]).await.map(drop)
}

/// Whether nothing was written, and the same change may be accepted in a moment.
fn is_passing(error: &ClientWriteError<TypeConfig>) -> bool {
    match error {
        ClientWriteError::ForwardToLeader(forward) => lease_expired(forward),
        ClientWriteError::ChangeMembershipError(error) => {
            matches!(
                error,
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_)
            )
        }
        // The metrics have not shown the newest membership yet.
        ClientWriteError::PreconditionFailed(_) => true,
        _ => false,
    }
}
