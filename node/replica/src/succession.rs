//! Takeovers: how a new epoch of the ledger begins after the loss of a majority (docs/contributors/design-replication.md).
//!
//! | file | purpose |
//! |---|---|
//! | `takeover` | lets the nodes that are left continue: pledge, record, open |
//! | `plan` | asks the other nodes what they hold, and describes a takeover |
//! | `survivors` | decides which nodes a takeover rests on |
//! | `contact` | what the survivors can prove of the time after their last contact |
//! | `fence` | fences the nodes that were left out, and opens the new epoch in the groups |
//! | `unfenced` | takes the record to the nodes that were left out, until all are fenced |
//! | `ends` | brings the ends of fenced nodes' logs into group 0 |
//! | `logs` | reads a node's logs for a takeover, and writes vote and membership to their end |
//!
//! Invariant: everything here works on a replica and its injected dependencies, so a simulation runs the same code.

mod contact;
pub mod ends;
pub mod fence;
pub mod logs;
mod plan;
mod survivors;
pub mod takeover;
pub mod unfenced;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tokio::time::timeout;

use crate::epoch::Standing;
use crate::replica::Replica;

/// Time limit for the answer to a greeting, unless a declared line needs more.
const GREETING_PATIENCE: Duration = Duration::from_millis(800);

/// Answers to greetings, by node.
type Answers = BTreeMap<u64, v1::HelloResponse>;

fn refused(why: impl Into<String>) -> Refusal {
    Refusal::new(Reason::TakeoverRefused, "", why)
}

/// The longest declared round trip.
fn round_trip(node: &Replica) -> Duration {
    Duration::from_secs_f64(node.topology.largest_rtt_ms() / 1e3)
}

/// A greeting with the takeover record that began this node's epoch.
fn greeting(node: &Replica, to: u64) -> v1::HelloRequest {
    v1::HelloRequest {
        header: Some(node.params.peers.header(to, 0)),
        takeover: fence::record_of(node),
        fenced: node.epochs.state().standing == Standing::Fenced,
        end: ends::own(node),
        ..Default::default()
    }
}

/// Greets all other nodes. Answers may be of any epoch.
async fn greet_all(node: &Replica, describe_copy: bool) -> Answers {
    let others = node.topology.nodes.iter().map(|other| other.id).filter(|id| *id != node.id());
    let limit = GREETING_PATIENCE.max(round_trip(node) * 3);
    let asked = others.map(|id| async move {
        let request = v1::HelloRequest { describe_copy, ..greeting(node, id) };
        let answer = timeout(limit, node.params.peers.greet(id, request)).await;
        Some((id, answer.ok()?.ok()?))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// The nodes that [`greet_all`] misses because they run at an older level, with that level.
async fn older_nodes(node: &Replica) -> BTreeMap<u64, u32> {
    let others = node.topology.nodes.iter().map(|other| other.id).filter(|id| *id != node.id());
    let limit = GREETING_PATIENCE.max(round_trip(node) * 3);
    let asked = others
        .map(|id| async move { Some((id, timeout(limit, node.params.peers.older_level(id)).await.ok()??)) });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Greets all other nodes, and processes answers of a later epoch. Returns the answers of this node's own epoch.
pub async fn greet_own(node: &Replica) -> BTreeMap<u64, v1::HelloResponse> {
    let mut answers = greet_all(node, false).await;
    fence::keep_own(node, &mut answers).await;
    answers
}

/// Adds what takeovers and fencing need to the answer to a greeting of any epoch.
#[must_use]
pub fn complete_answer(
    node: &Replica,
    request: &v1::HelloRequest,
    answer: v1::HelloResponse,
) -> v1::HelloResponse {
    let state = node.epochs.state();
    v1::HelloResponse {
        pledged: state.standing == Standing::Pledged,
        fenced: Some(state.standing == Standing::Fenced),
        fenced_by: state.fenced_by().map(|record| record.encode().into()).unwrap_or_default(),
        unfenced: unfenced::to_wire(node),
        copy: request.describe_copy.then(|| plan::describe_copy(node)),
        end: ends::own(node),
        ..answer
    }
}
