//! The interface for a network other than gRPC, which a simulation provides.
//!
//! Invariant: it carries the same wire messages as gRPC, so that a simulation encodes and decodes the same data as production.

use std::time::Duration;

use futures::future::BoxFuture;
use tercet_proto::v1;
use tokio::sync::mpsc;

/// The answers on an append stream, in the order of the requests.
pub type CarriedAnswers = mpsc::UnboundedReceiver<Result<v1::PeerAppendResponse, String>>;

/// A network other than gRPC. Errors are text; a failed message may still have arrived.
pub trait Carrier: Send + Sync {
    /// The header of a message.
    fn header(&self, to_node: u64, group: u32) -> v1::Header;
    /// Sends a request for a vote or a pre-vote.
    fn vote(
        &self,
        to_node: u64,
        request: v1::PeerVoteRequest,
        pre_vote: bool,
    ) -> BoxFuture<'static, Result<v1::PeerVoteResponse, String>>;
    /// Asks a node to take over the leadership.
    fn transfer_leader(
        &self,
        to_node: u64,
        request: v1::PeerTransferRequest,
    ) -> BoxFuture<'static, Result<v1::PeerTransferResponse, String>>;
    /// Greets a node.
    fn hello(
        &self,
        to_node: u64,
        request: v1::HelloRequest,
    ) -> BoxFuture<'static, Result<v1::HelloResponse, String>>;
    /// Greets a node that a takeover has given up, even if the two no longer trust each other.
    fn fence(
        &self,
        to_node: u64,
        request: v1::HelloRequest,
    ) -> BoxFuture<'static, Result<v1::HelloResponse, String>> {
        self.hello(to_node, request)
    }
    /// Asks a node to pledge itself to a takeover, which stops it.
    fn pledge(
        &self,
        to_node: u64,
        request: v1::PledgeRequest,
    ) -> BoxFuture<'static, Result<v1::PledgeResponse, String>>;
    /// Asks a node which nodes it can reach.
    fn in_reach_of(&self, to_node: u64) -> BoxFuture<'static, Result<Vec<u64>, String>>;
    /// Asks for records of a node's log.
    fn fetch_records(
        &self,
        to_node: u64,
        request: v1::FetchRecordsRequest,
    ) -> BoxFuture<'static, Result<v1::FetchRecordsResponse, String>>;
    /// Asks what a replica holds, to compare it.
    fn compare(
        &self,
        to_node: u64,
        request: v1::PeerCompareRequest,
    ) -> BoxFuture<'static, Result<v1::PeerCompareResponse, String>>;
    /// Asks for an offer of a group's files.
    fn offer_copy(
        &self,
        _to_node: u64,
        _request: v1::OfferCopyRequest,
    ) -> BoxFuture<'static, Result<v1::OfferCopyResponse, String>> {
        Box::pin(std::future::ready(Err("this network carries no copies".to_owned())))
    }
    /// Asks for a piece of a file.
    fn fetch_file(
        &self,
        _to_node: u64,
        _request: v1::FetchFileRequest,
    ) -> BoxFuture<'static, Result<v1::FetchFileResponse, String>> {
        Box::pin(std::future::ready(Err("this network carries no copies".to_owned())))
    }
    /// Probes the line to a node.
    fn probe(
        &self,
        _to_node: u64,
        _request: v1::PeerProbeRequest,
    ) -> BoxFuture<'static, Result<v1::PeerProbeResponse, String>> {
        Box::pin(std::future::ready(Err("this network carries no probes".to_owned())))
    }
    /// Opens an append stream.
    fn append_entries(
        &self,
        to_node: u64,
        requests: mpsc::UnboundedReceiver<v1::PeerAppendRequest>,
    ) -> BoxFuture<'static, Result<CarriedAnswers, String>>;
    /// Checks that an answer comes from the node that was asked.
    ///
    /// # Errors
    /// What does not fit.
    fn accept_answer(&self, from_node: u64, header: Option<&v1::Header>) -> Result<(), String>;
    /// How long a request on an append stream may stay unanswered.
    fn silence(&self) -> Duration;
}
