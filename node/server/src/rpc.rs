//! The gRPC services. This module also converts refusals into statuses, and determines who calls.
//!
//! Invariants: a status always carries google.rpc.ErrorInfo; every answer of the Ledger service names the leader and the epoch in
//! its metadata; no module below this one knows tonic (except the Raft network).

pub mod admin;
mod answers;
mod append;
mod append_many;
mod append_stream;
mod approve;
mod attempts;
mod audit;
mod backup;
pub mod bodies;
mod bulk;
mod deadline;
mod dialled;
mod entries;
mod guard;
mod handlers;
mod health;
mod in_work;
pub mod ledger;
mod named;
mod patient;
pub mod peer;
mod record;
mod reflection;
mod refusals;
pub mod serve;
mod stopping;

pub(crate) use self::guard::{ensure_scraper, observes};

use std::cmp::Ordering;

use tercet_proto::canonical::AUTHOR_BYTES_MAX;
use tercet_proto::client::{EPOCH_METADATA, LEADER_ID_METADATA, LEADER_METADATA};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::is_unspecified;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};

use self::bodies::Visitor;
pub(crate) use self::health::is_serving;
use crate::node::Node;
use crate::raft::group::Group;
use crate::requests::asker::Asker;
use crate::requests::forward::{AUTHOR, HOPS};
use crate::requests::{self, Caller};

fn number_in(metadata: &MetadataMap, key: &str) -> Option<u64> {
    metadata.get(key).and_then(|value| value.to_str().ok()?.parse().ok())
}

/// The caller of a request. `from_peer`: it came in on the peer address. Only then its hop count is trusted.
///
/// # Errors
/// EPOCH_AHEAD; FENCED if a node of a former epoch has forwarded it.
fn caller_of<T>(node: &Node, request: &Request<T>, from_peer: bool) -> Result<Caller, Status> {
    judge_epoch(node, number_in(request.metadata(), EPOCH_METADATA), from_peer).map_err(refuse)?;
    let hops = number_in(request.metadata(), HOPS).map_or(1, |hops| u32::try_from(hops).unwrap_or(u32::MAX));
    if !from_peer {
        return Ok(Caller {
            hops: 0,
            author: Visitor::of(request).and_then(|connection| connection.author()),
        });
    }
    let author = request.metadata().get(AUTHOR).and_then(|value| value.to_str().ok());
    let author = author.filter(|author| !author.is_empty() && author.len() <= AUTHOR_BYTES_MAX);
    Ok(Caller { hops, author: author.map(Into::into) })
}

/// Refuses a caller that has seen a later epoch than this node's: this node's data may be outdated.
fn judge_epoch(node: &Node, seen: Option<u64>, from_peer: bool) -> Result<(), Refusal> {
    let (name, own) = (&node.name, node.identity.epoch_number());
    let (reason, why) = match seen.unwrap_or(own).cmp(&own) {
        Ordering::Greater => {
            let is_restored = node.group_zero().is_ok_and(|zero| zero.state().ledger().reborn_at().is_some());
            let other = ", or this client has used the cluster that this one was restored from: then start the client anew";
            let other = if is_restored { other } else { "" };
            (
                Reason::EpochAhead,
                format!("{name} is in epoch {own}, and a takeover has begun a later one{other}"),
            )
        }
        Ordering::Less if from_peer => {
            (Reason::Fenced, format!("the node that has passed this on is not in epoch {own} as {name} is"))
        }
        Ordering::Less | Ordering::Equal => return Ok(()),
    };
    Err(Refusal::new(reason, "", why))
}

/// The caller of a read request; see [`caller_of`].
fn asker_of<T>(node: &Node, request: &Request<T>, from_peer: bool) -> Result<Asker, Status> {
    let connection = Visitor::of(request).map(|connection| connection.clone() as _);
    Ok(Asker { caller: caller_of(node, request, from_peer)?, connection })
}

fn leader_metadata(metadata: &mut MetadataMap, node: &Node, group: &Group) {
    metadata.insert(EPOCH_METADATA, MetadataValue::from(node.identity.epoch_number()));
    let Some(leader) = group.leader() else { return };
    metadata.insert(LEADER_ID_METADATA, MetadataValue::from(leader));
    let address = node.topology.node_by_id(leader).map(|entry| entry.client.as_str());
    let address = address.filter(|address| !address.is_empty() && !is_unspecified(address));
    if let Some(Ok(address)) = address.map(str::parse) {
        metadata.insert(LEADER_METADATA, address);
    }
}

/// Adds the leader and the epoch to an answer's metadata.
pub fn answer<T>(node: &Node, group: &Group, result: Result<T, Status>) -> Result<Response<T>, Status> {
    match result {
        Ok(message) => {
            let mut response = Response::new(message);
            leader_metadata(response.metadata_mut(), node, group);
            Ok(response)
        }
        Err(mut status) => {
            leader_metadata(status.metadata_mut(), node, group);
            Err(status)
        }
    }
}

/// Converts a refusal into a status.
#[must_use]
pub fn refuse(refusal: Refusal) -> Status {
    requests::refuse(refusal)
}
