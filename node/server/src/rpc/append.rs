//! Appends that arrive by gRPC: counts them for the metrics, and reserves memory for their receipts.

use std::sync::Arc;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tercet_service::quota::Held;
use tonic::{Code, Status};

use crate::doors::Connection;
use crate::metrics::CountedAppend;
use crate::node::Node;
use crate::requests::size::receipts_bytes;
use crate::requests::stream::{StreamOrder, Ticket};
use crate::requests::{self, Caller, StreamAnswer};

/// Up to this many entries, the receipts are counted when they are sent. For more, memory is reserved in advance.
const RECEIPTS_LOOSE: usize = 64;

/// Reserves memory for answers. Requests of class `geo` may hold it for long, so they leave half of it to the others.
pub(super) fn reserve_answer_bytes(
    connection: &Connection,
    bytes: usize,
    is_geo: bool,
) -> Result<Held, Refusal> {
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    let held = if is_geo { connection.spare_answer_bytes(bytes) } else { connection.try_answer_bytes(bytes) };
    held.ok_or_else(|| {
        let why =
            "receipts that are not taken leave no room for more; nothing was proposed, try again shortly";
        Refusal::new(Reason::Overloaded, "", why)
    })
}

/// Reserves memory for the receipts of a large request, before anything is proposed.
///
/// # Errors
/// OVERLOADED.
pub(super) fn room_for_receipts(
    connection: Option<&Arc<Connection>>,
    request: &Submission,
    is_geo: bool,
) -> Result<Option<Held>, Refusal> {
    let (Some(connection), true) = (connection, request.entry_count() > RECEIPTS_LOOSE) else {
        return Ok(None);
    };
    reserve_answer_bytes(connection, receipts_bytes(request), is_geo).map(Some)
}

/// Appends a request's entries.
///
/// # Errors
/// The reason for refusing the request, as a status.
pub(super) async fn append_counted(
    node: &Node,
    caller: Caller,
    request: Submission,
) -> Result<v1::AppendResponse, Status> {
    // The node that the client has asked counts it, and not the one that it forwards it to.
    let mut counted = (caller.hops == 0).then(|| CountedAppend::new(&node.metrics));
    let answer = requests::append::append(&node.service, &*node.peers, caller, request).await;
    if let Some(counted) = &mut counted {
        match &answer {
            Ok(response) => counted.acknowledged(response.receipts.len()),
            Err(status) if status.code() == Code::Unknown => {}
            Err(_) => counted.refused(),
        }
    }
    answer
}

/// Carries out a request of a stream. `is_counted`: a client has sent it to this node, and may do so.
///
/// # Errors
/// The reason for refusing the request.
pub(super) async fn answer_counted(
    node: &Node,
    order: &StreamOrder,
    ticket: Ticket,
    is_counted: bool,
) -> StreamAnswer {
    let mut counted = is_counted.then(|| CountedAppend::new(&node.metrics));
    let answer = order.answer(&node.service, &*node.peers, ticket).await;
    if let Some(counted) = &mut counted {
        match &answer {
            Ok(response) => counted.acknowledged(response.receipts.len()),
            Err(refused) if Code::from_i32(refused.code) == Code::Unknown => {}
            Err(_) => counted.refused(),
        }
    }
    answer
}
