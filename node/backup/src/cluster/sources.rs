//! Decides from the nodes' statuses which of them a group is read from, and how far a point must reach.
//!
//! A leader's log holds every entry that was acknowledged in its term or before. An entry of a later term needs a majority in that term.
//! So if a majority of the voters has no later term, the leader's last index covers everything that was acknowledged before they were asked.

use std::cmp::Reverse;

use tercet_proto::roles::Standing;
use tercet_proto::v1;

/// From this silence on, a node may be cut off.
const CUT_OFF_MS: u64 = 2_000;
/// A node that is more records behind is asked last.
const LAG_RECORDS: u64 = 1_000;

/// A node that has answered.
#[derive(Debug, Clone)]
pub struct Answer {
    pub(super) endpoint: String,
    /// Whether the operator has named it.
    pub(super) is_named: bool,
    /// What it has said.
    pub status: v1::NodeStatus,
}

/// How a group is read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sources {
    /// The endpoints, best first: followers spare the leader.
    pub(super) endpoints: Vec<String>,
    /// No acknowledged entry comes after this index. `None`: that cannot be told.
    pub(super) reach: Option<u64>,
}

/// The members of the newest epoch that any node knows, in the cluster of the first node that knows its own.
pub(super) fn members(answers: &[Answer]) -> Vec<&Answer> {
    let cluster = answers.iter().map(|answer| &answer.status.cluster_id).find(|id| !id.is_empty());
    let own = || answers.iter().filter(move |answer| Some(&answer.status.cluster_id) == cluster);
    let epoch = own().map(|answer| answer.status.epoch).max();
    let mut members: Vec<_> = own()
        .filter(|answer| {
            Some(answer.status.epoch) == epoch && answer.status.standing() == Some(Standing::Member)
        })
        .collect();
    // A node may have answered at two addresses.
    members.sort_by_key(|answer| (answer.status.node_id, !answer.is_named));
    members.dedup_by_key(|answer| answer.status.node_id);
    members
}

pub(super) fn sources(members: &[&Answer], group: u32) -> Sources {
    let mut replicas: Vec<(&Answer, &v1::GroupStatus)> = members
        .iter()
        .filter_map(|answer| Some((*answer, answer.status.groups.iter().find(|of| of.group == group)?)))
        .collect();
    let leads = |of: &v1::GroupStatus| of.is_leader();
    let leader = replicas.iter().map(|(_, of)| *of).filter(|of| leads(of)).max_by_key(|of| of.term);
    let reach = leader.and_then(|leader| {
        let follows = |(answer, of): &&(&Answer, &v1::GroupStatus)| {
            leader.voter_ids.contains(&answer.status.node_id) && of.term <= leader.term
        };
        let has_majority = 2 * replicas.iter().filter(follows).count() > leader.voter_ids.len();
        has_majority.then_some(leader.last_index)
    });
    let most = replicas.iter().map(|(_, of)| of.applied_index).max().unwrap_or(0);
    replicas.sort_by_key(|(answer, of)| {
        // Without a leader nothing more arrives, so only the node that has most will do.
        let allowed = if reach.is_some() { LAG_RECORDS } else { 0 };
        let is_cut_off = reach.is_some() && of.without_quorum_ms >= CUT_OFF_MS;
        let lags = most - of.applied_index > allowed || is_cut_off || of.copy.is_some();
        (lags, leads(of), !answer.is_named, Reverse(of.applied_index))
    });
    Sources { endpoints: replicas.iter().map(|(answer, _)| answer.endpoint.clone()).collect(), reach }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its number, epoch, standing, role, term and applied index.
    type Node = (u64, u64, &'static str, &'static str, u64, u64);

    fn answer(&(node_id, epoch, standing, role, term, applied_index): &Node) -> Answer {
        let group = v1::GroupStatus {
            role: role.into(),
            term,
            applied_index,
            last_index: applied_index + 1,
            voter_ids: if epoch == 1 { vec![1, 2, 3] } else { vec![3] },
            ..Default::default()
        };
        let (cluster_id, standing, groups) = ("c".into(), standing.into(), vec![group]);
        let status = v1::NodeStatus { node_id, epoch, standing, cluster_id, groups, ..Default::default() };
        Answer { endpoint: node_id.to_string(), is_named: false, status }
    }

    #[test]
    fn a_point_is_confirmed_only_by_a_leader_with_a_majority_and_is_read_from_a_follower() {
        let leader: Node = (1, 1, "member", "leader", 5, 9_000);
        let follower = |node, term, applied| (node, 1, "member", "follower", term, applied);
        for (case, nodes, order, reach) in [
            ("all is well", vec![leader, follower(2, 5, 8_990), follower(3, 5, 8_999)], "321", Some(9_001)),
            ("one lags", vec![leader, follower(2, 5, 10), follower(3, 5, 8_999)], "312", Some(9_001)),
            ("one answers twice", vec![leader, leader], "1", None),
            ("a learner is no voter", vec![leader, follower(4, 5, 9_000)], "41", None),
            ("the leader is deposed", vec![leader, follower(2, 6, 9_500)], "21", None),
            ("no leader", vec![follower(2, 5, 7), follower(3, 5, 8)], "32", None),
            (
                "the old city goes on",
                vec![leader, follower(2, 5, 9_000), (3, 2, "member", "leader", 9, 7)],
                "3",
                Some(8),
            ),
            ("a takeover is under way", vec![leader, (3, 2, "adopting", "stopped", 5, 7)], "", None),
            ("fenced", vec![(1, 1, "fenced", "fenced", 5, 7)], "", None),
        ] {
            let answers: Vec<_> = nodes.iter().map(answer).collect();
            let found = sources(&members(&answers), 0);
            assert_eq!((found.endpoints.concat().as_str(), found.reach), (order, reach), "{case}");
        }
    }
}
