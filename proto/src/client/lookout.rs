//! Checks for a new leader while a request waits for an answer.
//!
//! If the network silently drops a connection, the node looks slow, and the request would wait until its time-out. The other nodes
//! know better: those that are connected elect a leader and report it. So after a short wait the client asks them for their status.
//! If another node answers that it leads now, the attempt is given up. Statements about a third node are not enough, because that
//! node may be gone already. A slow leader is still the leader, and the client waits for it.
//!
//! Invariants: only one check runs at a time, and all waiting calls share it; a leader counts only if no node knows a higher term.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tonic::Request;

use super::{Client, admin};
use crate::v1;

/// How long an answer may take before the other nodes are asked about the leader.
const PATIENCE: Duration = Duration::from_millis(150);
/// Pause between two checks.
const PAUSE: Duration = Duration::from_millis(40);
/// Time limit for the answers to one check.
const LIMIT: Duration = Duration::from_millis(100);
/// Once a leader of each group has answered, the check waits only this much longer for one of a higher term. Otherwise silent nodes
/// would extend every check to its limit, and a former leader reports that it no longer leads when it is asked.
const LIMIT_AFTER_LEADERS: Duration = Duration::from_millis(10);

/// Term and leader of each group. 0: no node that was asked leads it.
type Leaders = BTreeMap<u32, (u64, u64)>;

/// The result of the last check, and when it ended.
#[derive(Debug, Default)]
pub(super) struct Lookout {
    last: Mutex<Option<(Instant, Leaders)>>,
}

impl Client {
    /// Completes with the new leader's endpoint when the other nodes report that `endpoint` no longer leads.
    pub(super) async fn led_elsewhere(&self, endpoint: &str) -> String {
        if !self.shared.options.follow_leader {
            return std::future::pending().await;
        }
        tokio::time::sleep(PATIENCE).await;
        loop {
            let leaders = self.look(endpoint).await;
            if let Some(leader) =
                elsewhere(&leaders, endpoint, |node| self.shared.router.endpoint_of_node(node))
            {
                return leader;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The leader of each group, according to all nodes except the one at `endpoint`.
    async fn look(&self, endpoint: &str) -> Leaders {
        let mut last = self.shared.lookout.last.lock().await;
        if let Some((at, leaders)) = &*last
            && at.elapsed() < PAUSE
        {
            return leaders.clone();
        }
        let others = self.shared.router.endpoints_but(endpoint);
        let asked = others.iter().map(|other| async move {
            let channel = self.shared.router.channel(other).ok()?;
            let mut client = admin(channel);
            let status = client.get_status(Request::new(v1::GetStatusRequest {}));
            Some(status.await.ok()?.into_inner())
        });
        let leaders = newest(gathered(asked.collect()).await.iter());
        *last = Some((Instant::now(), leaders.clone()));
        leaders
    }
}

/// The endpoint of a leader, if every group is led by another node than the one at `endpoint`. A group without a known leader may still be
/// led there: that node was not asked.
fn elsewhere(
    leaders: &Leaders,
    endpoint: &str,
    endpoint_of: impl Fn(u64) -> Option<String>,
) -> Option<String> {
    let mut found = None;
    for (_, leader) in leaders.values() {
        let leader = endpoint_of(*leader).filter(|leader| leader != endpoint)?;
        found.get_or_insert(leader);
    }
    found
}

/// The answers that arrive in time.
async fn gathered(
    mut asked: FuturesUnordered<impl Future<Output = Option<v1::NodeStatus>>>,
) -> Vec<v1::NodeStatus> {
    let mut answers = Vec::new();
    let mut limit = tokio::time::Instant::now() + LIMIT;
    while let Ok(Some(answer)) = tokio::time::timeout_at(limit, asked.next()).await {
        answers.extend(answer);
        let leaders = newest(answers.iter());
        if !leaders.is_empty() && leaders.values().all(|(_, leader)| *leader != 0) {
            limit = limit.min(tokio::time::Instant::now() + LIMIT_AFTER_LEADERS);
        }
    }
    answers
}

/// For each group, the node that claims to lead, or 0 if there is none in the highest known term.
fn newest<'a>(statuses: impl Iterator<Item = &'a v1::NodeStatus>) -> Leaders {
    let mut leaders = Leaders::new();
    for status in statuses {
        for group in &status.groups {
            let leader = if group.is_leader() { status.node_id } else { 0 };
            let known = leaders.entry(group.group).or_default();
            *known = (*known).max((group.term, leader));
        }
    }
    leaders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_nodes_hold_a_look_up_only_while_nobody_leads() {
        type Asked = futures::future::BoxFuture<'static, Option<v1::NodeStatus>>;
        let answer = |after_ms, node_id, role: &str| -> Asked {
            let group = v1::GroupStatus { role: role.to_owned(), ..Default::default() };
            let status = v1::NodeStatus { node_id, groups: vec![group], ..Default::default() };
            Box::pin(async move {
                tokio::time::sleep(Duration::from_millis(after_ms)).await;
                Some(status)
            })
        };
        let silent = || -> Asked { Box::pin(std::future::pending()) };
        let begin = tokio::time::Instant::now();
        let asked = [answer(30, 2, "follower"), silent(), silent()].into_iter().collect();
        assert_eq!(gathered(asked).await.len(), 1);
        assert_eq!(begin.elapsed().as_millis(), 100);

        let begin = tokio::time::Instant::now();
        let asked = [answer(1, 3, "leader"), answer(5, 4, "leader"), answer(40, 5, "follower"), silent()];
        let heard = gathered(asked.into_iter().collect()).await;
        assert_eq!(heard.iter().map(|status| status.node_id).collect::<Vec<_>>(), [3, 4]);
        assert_eq!(begin.elapsed().as_millis(), 11);
    }

    #[test]
    fn a_leader_counts_that_says_so_itself_in_the_highest_term() {
        let status = |node_id, groups: &[(u32, u64, &str)]| v1::NodeStatus {
            node_id,
            groups: groups
                .iter()
                .map(|&(group, term, role)| v1::GroupStatus {
                    group,
                    term,
                    role: role.to_owned(),
                    leader_id: 1,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let seen = [
            status(1, &[(0, 4, "leader"), (1, 2, "follower"), (2, 7, "leader")]),
            status(2, &[(0, 5, "follower"), (1, 2, "leader"), (2, 8, "candidate")]),
            status(3, &[(0, 5, "leader"), (1, 1, "leader"), (3, 9, "follower")]),
        ];
        let leaders = Leaders::from([(0, (5, 3)), (1, (2, 2)), (2, (8, 0)), (3, (9, 0))]);
        assert_eq!(newest(seen.iter()), leaders);
        assert!(newest(std::iter::empty()).is_empty());
    }

    /// Regression: with two groups, the leader of one was left after 150 ms, because the other group had its leader elsewhere.
    #[test]
    fn a_node_is_left_only_when_every_group_is_led_elsewhere() {
        let endpoint_of = |node| (node != 0).then(|| format!("n{node}"));
        let left = |leaders: &[(u32, (u64, u64))], endpoint| {
            elsewhere(&leaders.iter().copied().collect(), endpoint, endpoint_of)
        };
        // Node 2 leads group 1, and was not asked.
        assert_eq!(left(&[(0, (5, 1)), (1, (5, 0))], "n2"), None);
        assert_eq!(left(&[(0, (5, 1)), (1, (5, 2))], "n2"), None);
        assert_eq!(left(&[(0, (5, 1)), (1, (6, 3))], "n2"), Some("n1".to_owned()));
        assert_eq!(left(&[], "n2"), None);
    }
}
