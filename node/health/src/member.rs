//! Whether a member counts: it answers its leader, takes entries, and has caught up.
//!
//! Invariant: a node's own status can only count against it, because what the leader has not heard places no entry.

use std::collections::BTreeMap;

use tercet_proto::reason::Reason;
use tercet_proto::roles::GroupRole;
use tercet_proto::v1;
use tercet_proto::views::{self, NodeState, NodeView};

/// Silence counts from this length on at the earliest, so that a busy machine is no lost one.
const CONTACT_TIMEOUT_MS_MIN: u64 = 1_200;
/// Without an earlier look, a member has caught up if one request can bring it the rest. A promotion demands the same.
const RECORDS_PER_REQUEST: u64 = 256;

/// How a member stands, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It holds what was committed a moment ago, and takes more.
    CaughtUp,
    /// It lacks so many committed records, or has not applied them.
    Behind(u64),
    /// Its disk is full or stalled, or its replica is stopped or disputed.
    TakesNoEntries,
    /// It does not answer its leader.
    Silent,
}

/// A voter or learner of a group that has a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its node id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Its zone.
    pub zone: String,
    /// Whether it is among the old or the new voters.
    pub votes: bool,
    /// How it stands.
    pub state: State,
}

/// What an earlier look has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Earlier {
    /// By group: a member has caught up if it holds this index.
    committed: BTreeMap<u32, u64>,
    /// A member that has been silent for longer may have gone since.
    age_ms: u64,
}

impl Earlier {
    /// Remembers how far each group has committed.
    #[must_use]
    pub fn of(views: &[NodeView]) -> Self {
        let committed = |group| {
            let up = views.iter().filter(|view| views::state(views, view) == NodeState::Up);
            let known = up.filter_map(|view| views::group_of(view, group));
            Some((group, known.map(|status| status.committed_index).max()?))
        };
        Self { committed: views::groups(views).into_iter().filter_map(committed).collect(), age_ms: u64::MAX }
    }

    /// Also demands of each member an answer to its leader since that look, which was so long ago.
    #[must_use]
    pub fn aged(self, age_ms: u64) -> Self {
        Self { age_ms, ..self }
    }
}

/// After how long without an answer a member, or a majority, counts as lost.
#[must_use]
pub fn contact_timeout_ms(group: &v1::GroupStatus) -> u64 {
    group.contact_timeout_ms.max(CONTACT_TIMEOUT_MS_MIN)
}

/// Whether a node's disk is full or stalled. Only a warning tells of the former.
pub(crate) fn has_no_room(node: &v1::NodeStatus) -> bool {
    let full = format!("({})", Reason::DiskFull.as_str());
    node.disk_stalled_ms > 0 || node.warnings.iter().any(|warning| warning.contains(&full))
}

/// Whether no majority holds a node's entries of a group. Only a warning tells of it.
pub(crate) fn is_disputed(node: &v1::NodeStatus, group: u32) -> bool {
    let about = format!("group {group}: other entries");
    node.warnings.iter().any(|warning| warning.starts_with(&about) && warning.contains("nothing is served"))
}

/// How a node stands in a group by its own status, if it has to have applied the log through `goal`.
#[must_use]
pub fn own_state(node: &v1::NodeStatus, group: &v1::GroupStatus, goal: u64) -> State {
    let is_stopped = group.role().is_some_and(GroupRole::is_halted);
    if is_stopped || has_no_room(node) || is_disputed(node, group.group) {
        State::TakesNoEntries
    } else if group.copy.is_some() || group.applied_index < goal {
        State::Behind(goal.saturating_sub(group.applied_index))
    } else {
        State::CaughtUp
    }
}

impl Member {
    /// Judges a member by what its leader knows, and by its own status if it has answered.
    pub(crate) fn of(
        views: &[NodeView],
        leader: &v1::GroupStatus,
        replica: &v1::ReplicaStatus,
        earlier: Option<&Earlier>,
    ) -> Self {
        let committed = leader.committed_index;
        let goal =
            earlier.and_then(|earlier| earlier.committed.get(&leader.group)).map(|goal| committed.min(*goal));
        let is_recent =
            |ms| ms < contact_timeout_ms(leader) && earlier.is_none_or(|earlier| ms <= earlier.age_ms);
        let heard = if !replica.last_contact_ms.is_some_and(is_recent) {
            State::Silent
        } else if !replica.takes_no_entries.is_empty() {
            State::TakesNoEntries
        } else if replica.matched_index < goal.unwrap_or(committed.saturating_sub(RECORDS_PER_REQUEST)) {
            State::Behind(committed - replica.matched_index)
        } else {
            State::CaughtUp
        };
        let view = views.iter().find(|view| view.info.id == replica.node_id);
        // The two statuses are of different moments, so only an earlier index can be demanded of both.
        let own = view.and_then(|view| {
            Some(own_state(
                view.status.as_ref().ok()?,
                views::group_of(view, leader.group)?,
                goal.unwrap_or(0),
            ))
        });
        let (name, zone) =
            view.map_or((&replica.node, &replica.zone), |view| (&view.info.name, &view.info.zone));
        Self {
            id: replica.node_id,
            name: name.clone(),
            zone: zone.clone(),
            votes: leader.voter_ids.contains(&replica.node_id),
            state: own.map_or(heard, |own| own.max(heard)),
        }
    }
}
