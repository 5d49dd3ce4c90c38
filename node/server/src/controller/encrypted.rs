//! Decides whether an encrypted node with an empty log may take part. Encryption belongs to level 2, and a cluster below it must be able
//! to go back to a version that cannot open such a directory.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tercet_proto::v1;

use crate::level::SETTLEMENT;
use crate::node::Node;

/// So long a cluster may stay below the level, because a new one is raised some moments after it was formed.
const RAISE_TIMEOUT: Duration = Duration::from_secs(15);

/// Why the level keeps the node out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// The cluster exists, and is not raised.
    NotRaised,
    /// The cluster is being formed, and this voter speaks too little.
    OldVoter(u64),
}

/// Pure.
fn obstacle(answers: &BTreeMap<u64, v1::HelloResponse>, voters: &[u64]) -> Option<Obstacle> {
    let level = u32::from(SETTLEMENT);
    if answers.values().any(|answer| answer.cluster_level >= level) {
        return None;
    }
    if answers
        .values()
        .filter_map(|answer| answer.header.as_ref())
        .any(|header| !header.cluster_id.is_empty())
    {
        return Some(Obstacle::NotRaised);
    }
    let is_old = |id: &u64| answers.get(id).is_some_and(|answer| answer.speaks < level);
    voters.iter().copied().find(is_old).map(Obstacle::OldVoter)
}

/// What an admitted node does next.
pub(super) enum Verdict {
    TakePart,
    AskAgain,
    /// It has been stopped.
    Refused,
}

/// Judges the answers that have admitted a node. `since` is kept between the calls.
pub(super) fn judge(
    node: &Node,
    answers: &BTreeMap<u64, v1::HelloResponse>,
    voters: &[u64],
    since: &mut Option<Instant>,
) -> Verdict {
    let why = match obstacle(answers, voters).filter(|_| node.identity.key().is_some()) {
        None => return Verdict::TakePart,
        Some(Obstacle::NotRaised) if since.get_or_insert_with(Instant::now).elapsed() < RAISE_TIMEOUT => {
            return Verdict::AskAgain;
        }
        Some(Obstacle::NotRaised) => "the cluster is at level 1".to_owned(),
        Some(Obstacle::OldVoter(id)) => format!("{} speaks only level 1", node.name_of(id)),
    };
    node.events.refuse_directory(format!(
        "its data directory is encrypted, which needs level {SETTLEMENT}, and {why}: upgrade all nodes, run `tercet level raise`, and \
         start this node again"
    ));
    Verdict::Refused
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encrypted_node_joins_at_level_two_and_forms_with_voters_that_speak_it() {
        // Each answer is a node, the level that it speaks, and that of its cluster; 0: it knows of none.
        let judged = |said: &[(u64, u32, u32)]| {
            let answers = said.iter().map(|&(id, speaks, level)| {
                let cluster_id = if level == 0 { Vec::new() } else { vec![7; 16] }.into();
                let header = Some(v1::Header { cluster_id, ..Default::default() });
                (id, v1::HelloResponse { header, speaks, cluster_level: level.max(1), ..Default::default() })
            });
            obstacle(&answers.collect(), &[1, 2, 3])
        };
        assert_eq!(judged(&[(2, 2, 0), (3, 2, 0), (9, 1, 0)]), None, "only voters form");
        assert_eq!(judged(&[(2, 2, 0), (3, 1, 0)]), Some(Obstacle::OldVoter(3)));
        assert_eq!(judged(&[(2, 2, 1), (3, 2, 0)]), Some(Obstacle::NotRaised));
        assert_eq!(judged(&[(2, 2, 1), (3, 2, 2)]), None, "one of them is behind");
    }
}
