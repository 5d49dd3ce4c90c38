//! Whether this group can work, as far as this node knows: it has a leader with a majority, and this node is a member.
//!
//! Invariants: this module sends no messages; this node believes that it was removed only from a membership newer than its own, and
//! only until it hears a leader again; neither result ever affects voting.

use std::sync::PoisonError;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tercet_proto::topology::Timing;
use tercet_proto::v1;
use tokio::time::Instant;

use super::Group;
use crate::placement::Offset;
use crate::raft::types::{LogId, term_of};

/// A leader or a majority is reported as lost after this long at the earliest. Elections and transfers take less on a near line.
const QUORUM_LOST_MIN: Duration = Duration::from_secs(2);

/// A membership without this node: its log position (term, index), and when this node was told of it.
pub(super) type Removal = ((u64, u64), Instant);

fn place(at: Option<&LogId>) -> (u64, u64) {
    at.map_or((0, 0), |at| (term_of(at), at.index))
}

fn contact_lost_after(timing: Timing) -> Duration {
    Duration::from_millis(timing.election_max_ms.saturating_mul(3))
}

/// Between two heartbeats an idle follower counts its own silence, and the leader's when it sent the last one. Each is shorter than an
/// election time-out.
fn quorum_lost_after(timing: Timing) -> Duration {
    QUORUM_LOST_MIN.max(contact_lost_after(timing))
}

impl Group {
    /// How long this node has not known a leader that a majority follows.
    #[must_use]
    pub fn without_quorum(&self) -> Duration {
        if self.is_leader() {
            return self.gate.without_quorum().unwrap_or_default();
        }
        self.contact.without_quorum()
    }

    /// Like [`Group::without_quorum`], but only once it is long enough to be reported.
    #[must_use]
    pub fn quorum_lost(&self) -> Option<Duration> {
        Some(self.without_quorum()).filter(|lost| *lost >= quorum_lost_after(self.params.timing))
    }

    /// A member that has not answered its leader for this long counts as lost.
    #[must_use]
    pub fn contact_lost_after(&self) -> Duration {
        contact_lost_after(self.params.timing)
    }

    /// The other members as this leader knows them, voters and learners, each with the time since its last answer in this term.
    #[must_use]
    pub fn contacts(&self) -> Vec<(u64, Option<Duration>)> {
        let voters = self.gate.replicas().into_iter().map(|(node, _, contact)| (node, contact));
        let learners = self.learners().into_iter();
        let learners =
            learners.map(|learner| (learner.node_id, learner.last_contact_ms.map(Duration::from_millis)));
        voters.chain(learners).filter(|(node, _)| *node != self.params.node_id).collect()
    }

    /// What this leader has measured of a node's clock.
    pub(super) fn clock_of(&self, node: u64) -> Option<v1::ClockOffset> {
        let Offset { ahead_us, error_us } = self.gate.offset_of(node)?;
        Some(v1::ClockOffset { ahead_us, error_us })
    }

    /// The log position of the newest membership that this node knows, and whether `node` belongs to it. None: this node knows no
    /// membership.
    #[must_use]
    pub fn belongs(&self, node: u64) -> Option<((u64, u64), bool)> {
        let metrics = self.raft.server_metrics();
        let seen = metrics.borrow_watched();
        let membership = seen.membership_config.membership();
        membership.nodes().next()?;
        Some((
            place(seen.membership_config.log_id().as_ref()),
            membership.nodes().any(|(id, ())| *id == node),
        ))
    }

    /// Another node reports a membership at log position `at`, and whether this node belongs to it. A removed node needs this
    /// report: the leader stops sending to it, often before it has received its own removal.
    pub fn told_of_membership(&self, at: (u64, u64), belongs: bool) {
        let is_newer = self.belongs(self.params.node_id).is_some_and(|(known, _)| at > known);
        let mut removal = self.removal.lock().unwrap_or_else(PoisonError::into_inner);
        if belongs {
            *removal = removal.filter(|(known, _)| *known > at);
        } else if is_newer && removal.is_none_or(|(known, _)| at > known) {
            *removal = Some((at, Instant::now()));
        }
    }

    /// Whether this node was a member and has been removed, as far as it knows.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        let Some((known, belongs)) = self.belongs(self.params.node_id) else { return false };
        !belongs || self.is_told_of_removal(known)
    }

    /// Whether this node only seems [removed](Group::is_removed): its log is being filled, and has not reached its membership yet.
    #[must_use]
    pub fn is_joining(&self) -> bool {
        let Some((known, false)) = self.belongs(self.params.node_id) else { return false };
        !self.is_copied() && !self.is_told_of_removal(known)
    }

    /// Whether another node has reported a membership after `known` without this node, and no leader was heard since.
    fn is_told_of_removal(&self, known: (u64, u64)) -> bool {
        let removal = *self.removal.lock().unwrap_or_else(PoisonError::into_inner);
        removal.is_some_and(|(at, told)| at > known && self.contact.silence() >= told.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: with round trips above 330 ms a sound but idle cluster was reported as lost before each heartbeat.
    #[test]
    fn two_heartbeats_of_a_far_line_are_no_loss() {
        let after = |heartbeat_ms, election_min_ms, election_max_ms| {
            quorum_lost_after(Timing { heartbeat_ms, election_min_ms, election_max_ms })
        };
        assert_eq!(after(90, 180, 200), Duration::from_secs(2));
        assert!(after(1_200, 2_160, 2_400) > Duration::from_millis(2 * 2_400));
    }
}
