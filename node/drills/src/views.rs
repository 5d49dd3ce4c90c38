//! What the members of the cluster say of it, before and during a drill or a move of leadership.

use std::time::Duration;

use tercet_health::{Safety, Verdict};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1;
use tercet_proto::views::{NodeView, has_left, steering};
use tercet_recovery::control::ask_all;

/// Only a topology with very long round trips takes this long to tell who is in contact.
const CONFIRM_LIMIT: Duration = Duration::from_secs(30);

/// Whether payments are safe, by statuses that are fresh enough for a decision; and the last of these.
pub async fn confirmed(client: &Client, nodes: &[v1::NodeInfo]) -> (Safety, Vec<NodeView>) {
    let is_safe = |safety: &Safety| safety.verdict() == Verdict::Safe;
    tercet_health::confirm(|| ask_all(client, nodes.to_vec()), is_safe, CONFIRM_LIMIT).await
}

/// Where operators want leadership to be.
pub fn preference(views: &[NodeView]) -> v1::LeaderPreference {
    steering(views).and_then(|status| status.leader_preference.clone()).unwrap_or_default()
}

/// Asks every node that belongs to a group for its status.
///
/// # Errors
/// No endpoint answers.
pub async fn gather_members(client: &Client) -> Result<Vec<NodeView>, ClientError> {
    let views = ask_all(client, client.topology().await?.nodes).await;
    Ok(views.iter().filter(|view| !has_left(&views, &view.info)).cloned().collect())
}
