//! Changes the part that a node has in every group.

use tercet_ledger::approval::Call;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::change_member_request::Change;

use crate::common::approvals::{call, in_each_group};
use crate::common::exit::Failure;

/// The changes that make a node's part in every group another one, in their order.
///
/// # Errors
/// The cluster cannot be reached.
pub(crate) async fn changes(
    client: &Client,
    node: &str,
    change: Change,
    with: &[String],
    force: bool,
) -> Result<Vec<v1::ChangeMemberRequest>, Failure> {
    let v1::TopologyInfo { groups, nodes, retired_nodes, .. } = client.topology().await?;
    let retired = retired_nodes.iter().filter(|_| change == Change::Remove);
    // A new node may only be in the leader's file so far.
    if change != Change::Add && nodes.iter().chain(retired).all(|known| known.name != node) {
        return Err(Failure::input(format!("the cluster has no node {node:?}; see `tercet status`")));
    }
    // Group 0 adds a new node to the cluster's topology before any other group gets the node.
    let order: Vec<u32> =
        if change == Change::Add { (0..groups).collect() } else { (0..groups).rev().collect() };
    let request = |group| {
        let (node, with) = (node.to_owned(), with.to_vec());
        v1::ChangeMemberRequest { group, node, change: change.into(), force, with }
    };
    Ok(order.into_iter().map(request).collect())
}

/// The same changes, as others have to approve them.
///
/// # Errors
/// None that can be caused from outside.
pub(crate) fn calls(changes: &[v1::ChangeMemberRequest]) -> Result<Vec<Call>, Failure> {
    changes.iter().map(|request| call("ChangeMember", request)).collect()
}

/// Makes the changes, and shows each result; see [`in_each_group`].
///
/// # Errors
/// What the cluster refused, or why it cannot be reached. The groups before that are changed.
pub(crate) async fn change_all(
    client: &Client,
    changes: Vec<v1::ChangeMemberRequest>,
    show: impl Fn(u32, v1::ChangeMemberResponse) -> Result<(), Failure>,
) -> Result<Option<Failure>, Failure> {
    in_each_group(changes.into_iter().map(|request| (request.group, client.change_member(request))), show)
        .await
}
