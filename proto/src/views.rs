//! What the nodes' own views say together. `tercet status` and the console both decide here, so they agree.
//!
//! Invariant: a group's leader is the node that claims to lead in the highest epoch and term.

mod weaknesses;

#[doc(hidden)]
pub use self::weaknesses::{Weakness, WeaknessKind, reaches, weaknesses};
use crate::roles::Standing;
use crate::v1;

/// A node of the topology with its answer.
#[derive(Debug, Clone)]
pub struct NodeView {
    /// The node.
    pub info: v1::NodeInfo,
    /// Its status, or why it is missing.
    pub status: Result<v1::NodeStatus, String>,
}

/// How a node stands in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// It answers.
    Up,
    /// A takeover has gone on without it, and it knows so.
    Fenced,
    /// A takeover has gone on without it, and it may still acknowledge entries.
    NotFenced,
    /// It does not answer, and belongs to no group.
    NoMember,
    /// It does not answer.
    Unreachable,
}

impl NodeState {
    /// The word in `tercet status`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Fenced => "fenced",
            Self::NotFenced => "not fenced",
            Self::NoMember => "no member",
            Self::Unreachable => "unreachable",
        }
    }
}

/// A node's status in one group.
pub fn group_of(view: &NodeView, group: u32) -> Option<&v1::GroupStatus> {
    view.status.as_ref().ok()?.groups.iter().find(|status| status.group == group)
}

/// All groups that the nodes know, and always group 0.
pub fn groups(views: &[NodeView]) -> Vec<u32> {
    let known = views.iter().filter_map(|view| view.status.as_ref().ok()).flat_map(|status| &status.groups);
    let mut groups: Vec<u32> = known.map(|status| status.group).chain([0]).collect();
    groups.sort_unstable();
    groups.dedup();
    groups
}

/// The highest epoch that any node is in.
pub fn newest_epoch(views: &[NodeView]) -> u64 {
    views.iter().filter_map(|view| Some(view.status.as_ref().ok()?.epoch)).max().unwrap_or(0)
}

/// The node that claims to lead in the highest term of the highest epoch.
pub fn leader_of(views: &[NodeView], group: u32) -> Option<(&str, &v1::GroupStatus)> {
    let newest = newest_epoch(views);
    views
        .iter()
        .filter(|view| view.status.as_ref().is_ok_and(|status| status.epoch == newest))
        .filter_map(|view| Some((view.info.name.as_str(), group_of(view, group)?)))
        .filter(|(_, status)| status.is_leader())
        .max_by_key(|(_, status)| status.term)
}

/// The status of the node that leads group 0. It knows of planned operations first.
pub fn steering(views: &[NodeView]) -> Option<&v1::NodeStatus> {
    let (name, _) = leader_of(views, 0)?;
    views.iter().find(|view| view.info.name == name)?.status.as_ref().ok()
}

/// Whether a node belongs to a group according to the group's leader. True without a leader. The topology also has nodes that have
/// left.
pub fn is_member(views: &[NodeView], group: u32, node: u64) -> bool {
    leader_of(views, group).is_none_or(|(_, status)| {
        status.voter_ids.contains(&node) || status.replicas.iter().any(|replica| replica.node_id == node)
    })
}

/// Whether a node belongs to no group any more. Nobody misses it if it does not answer.
pub fn has_left(views: &[NodeView], info: &v1::NodeInfo) -> bool {
    !groups(views).into_iter().any(|group| is_member(views, group, info.id))
}

/// Whether a node holds entries of an epoch that is over, and has not heard so.
fn is_unfenced(views: &[NodeView], status: &v1::NodeStatus) -> bool {
    status.epoch < newest_epoch(views)
        && status.standing() == Some(Standing::Member)
        && status.groups.iter().any(|group| group.last_index > 0)
}

/// The state to show for a node.
pub fn state(views: &[NodeView], view: &NodeView) -> NodeState {
    match &view.status {
        Ok(status) if status.standing() == Some(Standing::Fenced) => NodeState::Fenced,
        Ok(status) if is_unfenced(views, status) => NodeState::NotFenced,
        Ok(_) => NodeState::Up,
        Err(_) if has_left(views, &view.info) => NodeState::NoMember,
        Err(_) => NodeState::Unreachable,
    }
}

/// Everything that an operator should know, each with the node's name.
pub fn warnings(views: &[NodeView]) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut cluster_ids = Vec::new();
    for NodeView { info, status } in views {
        match status {
            Err(_) if has_left(views, info) => {}
            Err(why) => warnings.push(format!("{}: unreachable at {}: {why}", info.name, info.client)),
            Ok(status) => {
                if status.node != info.name {
                    warnings
                        .push(format!("{}: {} is served by node {}", info.name, info.client, status.node));
                }
                if is_unfenced(views, status) {
                    warnings.push(format!(
                        "{}: NOT FENCED: it goes on in epoch {}, and what it acknowledges is missing in epoch {}: stop it",
                        info.name,
                        status.epoch,
                        newest_epoch(views)
                    ));
                }
                warnings.extend(status.warnings.iter().map(|warning| format!("{}: {warning}", info.name)));
                let is_news = |message: &String| !message.is_empty() && !status.warnings.contains(message);
                let messages = status.groups.iter().filter(|group| is_news(&group.message));
                warnings.extend(
                    messages.map(|group| format!("{}: group {}: {}", info.name, group.group, group.message)),
                );
                if !status.cluster_id.is_empty() && !cluster_ids.contains(&status.cluster_id) {
                    cluster_ids.push(status.cluster_id.clone());
                }
            }
        }
    }
    // A node's own warnings name its lost records.
    let unnamed = weaknesses(views).into_iter().filter(|found| found.kind != WeaknessKind::LostRecords);
    warnings.extend(unnamed.map(|found| format!("{}: it {}", found.node, found.message)));
    if cluster_ids.len() > 1 {
        warnings.push(format!(
            "the nodes belong to {} clusters: {}",
            cluster_ids.len(),
            cluster_ids.join(", ")
        ));
    }
    warnings
}

/// The youngest point of a backup that any node knows.
pub fn backup(views: &[NodeView]) -> Option<&v1::BackupStatus> {
    let up = views.iter().filter(|view| state(views, view) == NodeState::Up);
    up.filter_map(|view| view.status.as_ref().ok()?.backup.as_ref()).min_by_key(|backup| backup.age_seconds)
}

/// The alarms of clearing, each once. Those of journals count only from nodes that lead a group, while there are any: others may lag.
#[doc(hidden)]
#[must_use]
pub fn clearing_alarms(views: &[NodeView]) -> Vec<&v1::ClearingAlarm> {
    let leaders: Vec<_> =
        groups(views).into_iter().filter_map(|group| Some(leader_of(views, group)?.0)).collect();
    let mut alarms = Vec::new();
    for view in views.iter().filter(|view| state(views, view) == NodeState::Up) {
        let is_current = leaders.is_empty() || leaders.contains(&view.info.name.as_str());
        let own = view.status.iter().flat_map(|status| &status.clearing_alarms);
        alarms.extend(own.filter(|alarm| is_current || alarm.journal.is_empty()));
    }
    alarms.sort_by_key(|alarm| (&alarm.journal, &alarm.kind));
    alarms.dedup_by_key(|alarm| (&alarm.journal, &alarm.kind));
    alarms
}
