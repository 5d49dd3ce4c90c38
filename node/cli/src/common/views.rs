//! Asks every node for its own view of the cluster.
//!
//! Invariant: each node is asked separately and with a time limit, so a lost node costs a time-out but hides nothing.

use std::time::Duration;

use serde_json::{Value, json};
use tercet_health::{Safety, Verdict, unsalvaged};
use tercet_proto::client::Client;
use tercet_proto::v1;
pub use tercet_proto::views::NodeView;
use tercet_proto::views::steering;
pub(crate) use tercet_proto::views::{groups, has_left, is_member, leader_of};
pub(crate) use tercet_recovery::control::ask_all;

use crate::common::exit::Failure;

/// Only a topology with very long round trips takes this long to tell who is in contact.
const CONFIRM_LIMIT: Duration = Duration::from_secs(30);

/// Asks the cluster for its topology and every node of it for its status.
///
/// # Errors
/// No endpoint answers.
pub async fn gather(client: &Client) -> Result<Vec<NodeView>, Failure> {
    Ok(ask_all(client, client.topology().await?.nodes).await)
}

/// Whether payments are safe, by statuses that are fresh enough for a decision; and the last of these.
pub(crate) async fn confirmed(client: &Client, nodes: &[v1::NodeInfo]) -> (Safety, Vec<NodeView>) {
    let is_safe = |safety: &Safety| safety.verdict() == Verdict::Safe;
    tercet_health::confirm(|| ask_all(client, nodes.to_vec()), is_safe, CONFIRM_LIMIT).await
}

/// The unsalvaged histories, for the JSON of `health` and `status`.
pub(crate) fn unsalvaged_json(views: &[NodeView]) -> Value {
    unsalvaged(views)
        .iter()
        .map(|history| json!({ "id": history.id, "description": history.description }))
        .collect()
}

/// A line of text for each unsalvaged history.
pub(crate) fn unsalvaged_lines(views: &[NodeView]) -> Vec<String> {
    let line = |v1::UnsalvagedHistory { id, description, .. }| {
        format!("NOT SALVAGED: history {id}: {description}; see `tercet recovery status`")
    };
    unsalvaged(views).into_iter().map(line).collect()
}

/// Where operators want leadership to be.
pub(crate) fn preference(views: &[NodeView]) -> v1::LeaderPreference {
    steering(views).and_then(|status| status.leader_preference.clone()).unwrap_or_default()
}

/// Like [`gather`], without the nodes that belong to no group.
///
/// # Errors
/// No endpoint answers.
pub(crate) async fn gather_members(client: &Client) -> Result<Vec<NodeView>, Failure> {
    let views = gather(client).await?;
    Ok(views.iter().filter(|view| !has_left(&views, &view.info)).cloned().collect())
}
