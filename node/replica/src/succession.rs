//! Takeovers: how a new epoch of the ledger begins after the loss of the city (docs/design/takeover.md).
//!
//! | file | purpose |
//! |---|---|
//! | `takeover` | lets the remote site continue alone after the city is lost |
//! | `fence` | fences the nodes that were left out, and opens the new epoch in the groups |
//! | `logs` | reads a node's logs for a takeover, and writes vote and membership to their end |
//! | `salvage` | finds the entries that only the lost city's disks hold |
//!
//! Invariant: everything here works on a replica and its injected dependencies, so a simulation runs the same code.

pub mod fence;
pub mod logs;
pub mod salvage;
pub mod takeover;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tercet_proto::v1;
use tokio::time::timeout;

use crate::replica::Replica;

/// Time limit for the answer to a greeting.
const GREETING_PATIENCE: Duration = Duration::from_millis(800);

/// Greets all other nodes with the takeover record that began this node's epoch. Answers may be of any epoch.
async fn greet_all(node: &Replica) -> BTreeMap<u64, v1::HelloResponse> {
    let others = node.topology.nodes.iter().map(|other| other.id).filter(|id| *id != node.id());
    let peers = &node.params.peers;
    let asked = others.map(|id| async move {
        let (header, takeover) = (Some(peers.header(id, 0)), fence::record_of(node));
        let request = v1::HelloRequest { header, takeover, ..Default::default() };
        let answer = timeout(GREETING_PATIENCE, peers.greet(id, request)).await;
        Some((id, answer.ok()?.ok()?))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Greets all other nodes, and processes answers of a later epoch. Returns the answers of this node's own epoch.
pub async fn greet_own(node: &Replica) -> BTreeMap<u64, v1::HelloResponse> {
    let mut answers = greet_all(node).await;
    fence::keep_own(node, &mut answers).await;
    answers
}
