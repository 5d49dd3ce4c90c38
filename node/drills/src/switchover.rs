//! Moves the leadership of every group on purpose.

use std::time::Duration;

use tercet_proto::client::{Client, ClientError};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::views::NodeView;

use crate::checks;

/// How many times a move is tried, and the pause in between. A successor may die, and the others have to notice.
const ATTEMPTS: u32 = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// What an operation is to achieve.
pub struct Goal {
    pub what: String,
    pub preference: v1::LeaderPreference,
    pub evacuated: Option<String>,
}

impl Goal {
    /// Leadership belongs to a zone.
    pub fn switchover(topology: &v1::TopologyInfo, views: &[NodeView], zone: &str) -> Self {
        // The topology's order passes over a zone without voters, and this must be refused.
        let first = if zone == topology.preferred_zone && checks::has_voter(views, zone) {
            String::new()
        } else {
            zone.to_owned()
        };
        let preference = v1::LeaderPreference { first, avoided: String::new() };
        Self { what: format!("switchover to zone {zone}"), preference, evacuated: None }
    }

    fn request(&self, group: u32, check_only: bool) -> v1::TransferLeaderRequest {
        v1::TransferLeaderRequest { group, to: String::new(), by: Some(self.preference.clone()), check_only }
    }
}

/// For each group: who would lead by the goal, or why nobody there can, as `advise` words the refusal.
///
/// # Errors
/// The cluster does not answer.
pub async fn successors(
    client: &Client,
    topology: &v1::TopologyInfo,
    goal: &Goal,
    advise: impl Fn(&Refusal) -> String,
) -> Result<Vec<(u32, Result<String, String>)>, ClientError> {
    let mut successors = Vec::new();
    for group in 0..topology.groups {
        let found = match client.move_leader(goal.request(group, true)).await {
            Ok(would) => Ok(would.leader),
            Err(ClientError::Refused(refusal)) => Err(advise(&refusal)),
            Err(error) => return Err(error),
        };
        successors.push((group, found));
    }
    Ok(successors)
}

/// Moves every group, without changing where leadership belongs. It stays there while an operation is under way.
///
/// # Errors
/// Why the first group was not moved.
pub async fn move_all(
    client: &Client,
    topology: &v1::TopologyInfo,
    goal: &Goal,
) -> Result<Vec<(u32, v1::TransferLeaderResponse)>, ClientError> {
    let mut moved = Vec::new();
    for group in 0..topology.groups {
        moved.push(move_group(client, goal, group).await.map(|to| (group, to)));
    }
    moved.into_iter().collect()
}

async fn move_group(
    client: &Client,
    goal: &Goal,
    group: u32,
) -> Result<v1::TransferLeaderResponse, ClientError> {
    for _ in 1..ATTEMPTS {
        match client.move_leader(goal.request(group, false)).await {
            Err(ClientError::Refused(_)) => tokio::time::sleep(ATTEMPT_PAUSE).await,
            done => return done,
        }
    }
    client.move_leader(goal.request(group, false)).await
}
