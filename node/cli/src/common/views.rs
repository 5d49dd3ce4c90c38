//! Asks every node for its own view of the cluster.
//!
//! Invariant: each node is asked separately and with a time limit, so a lost node costs a time-out but hides nothing.

use serde_json::{Value, json};
use tercet_health::unsalvaged;
use tercet_proto::client::Client;
use tercet_proto::v1;
pub use tercet_proto::views::NodeView;
pub(crate) use tercet_proto::views::{groups, has_left, is_member, leader_of};
pub(crate) use tercet_recovery::control::ask_all;

use crate::common::exit::Failure;

/// Asks the cluster for its topology and every node of it for its status.
///
/// # Errors
/// No endpoint answers.
pub async fn gather(client: &Client) -> Result<Vec<NodeView>, Failure> {
    Ok(ask_all(client, client.topology().await?.nodes).await)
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
