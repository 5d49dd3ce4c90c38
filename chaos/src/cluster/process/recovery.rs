//! Waits until a cluster has recovered from its faults.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tercet_proto::roles::Standing;
use tercet_proto::v1;

use super::{Node, POLL, ProcessCluster, not_recovered};
use crate::error::ClusterError;

impl ProcessCluster {
    /// Waits until every node answers, knows a leader and has applied everything that any of them had committed when all first
    /// answered.
    ///
    /// # Errors
    /// This does not happen in time, or a process has ended by itself.
    pub async fn recovered(&self, within: Duration) -> Result<(), ClusterError> {
        self.recovered_since(Instant::now(), within).await
    }

    /// Like [`ProcessCluster::recovered`], when part of the time has passed already.
    pub(crate) async fn recovered_since(&self, since: Instant, within: Duration) -> Result<(), ClusterError> {
        let deadline = since + within;
        let mut goals: Option<BTreeMap<u32, u64>> = None;
        loop {
            let statuses = self.statuses().await?;
            let state = match lagging(&self.nodes, &statuses, &mut goals) {
                None => return Ok(()),
                Some(state) => state,
            };
            if Instant::now() >= deadline {
                return Err(not_recovered(within, state));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// What is missing until all nodes have caught up; none if they have.
fn lagging(
    nodes: &[Node],
    statuses: &[Option<v1::NodeStatus>],
    goals: &mut Option<BTreeMap<u32, u64>>,
) -> Option<String> {
    let mut answered = Vec::new();
    let is_fenced = |status: &Option<v1::NodeStatus>| {
        status.as_ref().is_some_and(|it| it.standing() == Some(Standing::Fenced))
    };
    for (node, status) in nodes.iter().zip(statuses) {
        if node.process().left_behind && !is_fenced(status) {
            return Some(format!(
                "node {} was left behind by a takeover and is not fenced",
                node.member.name
            ));
        }
    }
    let gone: Vec<u64> = nodes.iter().filter(|node| !node.takes_part()).map(|node| node.member.id).collect();
    for (node, status) in nodes.iter().zip(statuses).filter(|(node, _)| !gone.contains(&node.member.id)) {
        match status {
            Some(status) => answered.push(status),
            None => return Some(format!("node {} does not answer", node.member.name)),
        }
    }
    let goals = goals.get_or_insert_with(|| {
        let mut goals = BTreeMap::new();
        for group in answered.iter().flat_map(|status| &status.groups) {
            let goal: &mut u64 = goals.entry(group.group).or_default();
            *goal = group.committed_index.max(*goal);
        }
        goals
    });
    for status in answered {
        for (group, goal) in &*goals {
            let Some(state) = status.groups.iter().find(|state| state.group == *group) else {
                return Some(format!("node {} does not run group {group}", status.node));
            };
            if state.leader_id == 0 || gone.contains(&state.leader_id) {
                return Some(format!("node {} knows no leader of group {group}", status.node));
            }
            if state.applied_index < *goal {
                return Some(format!(
                    "node {} has applied {} of {goal} in group {group}",
                    status.node, state.applied_index
                ));
            }
        }
    }
    None
}
