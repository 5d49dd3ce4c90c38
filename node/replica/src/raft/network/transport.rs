//! Delivers messages to the other nodes: over gRPC in production, or through a simulated network.
//!
//! Invariants: both ways carry the same wire messages, so that a simulation encodes and decodes the same data as production; the
//! choice costs gRPC one branch, but no allocation and no dynamic call.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tercet_proto::v1;
use tokio::time::timeout;

use super::carrier::Carrier;
use super::lane::Traffic;
use super::link::AppendLink;
use super::peers::Peers;
use super::pieces::{Gathering, Piece};
use super::way::Way;

/// A node's connection to all others.
#[derive(Clone)]
pub enum Transport {
    /// Production.
    Grpc(Arc<Peers>),
    /// A simulation.
    Carried(Arc<dyn Carrier>),
}

fn words(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl Transport {
    /// The header of a message to another node.
    pub fn header(&self, to_node: u64, group: u32) -> v1::Header {
        match self {
            Self::Grpc(peers) => peers.header(to_node, group),
            Self::Carried(carrier) => carrier.header(to_node, group),
        }
    }

    /// Checks that an answer comes from the node that was asked, and from the process that speaks for it.
    pub(super) fn accept_answer(&self, from_node: u64, header: Option<&v1::Header>) -> Result<(), String> {
        match self {
            Self::Grpc(peers) => peers.accept_answer(from_node, header),
            Self::Carried(carrier) => carrier.accept_answer(from_node, header),
        }
    }

    pub(super) async fn vote(
        &self,
        to_node: u64,
        request: v1::PeerVoteRequest,
        pre_vote: bool,
    ) -> Result<v1::PeerVoteResponse, String> {
        let peers = match self {
            Self::Grpc(peers) => peers,
            Self::Carried(carrier) => return carrier.vote(to_node, request, pre_vote).await,
        };
        if !peers.takes_part() {
            return Err("this node does not take part yet".into());
        }
        let mut client = peers.client(to_node).map_err(words)?;
        let answer = if pre_vote { client.pre_vote(request).await } else { client.vote(request).await };
        let answer = answer.map(tonic::Response::into_inner).map_err(words)?;
        peers.accept_answer(to_node, answer.header.as_ref())?;
        Ok(answer)
    }

    pub(super) async fn transfer_leader(
        &self,
        to_node: u64,
        request: v1::PeerTransferRequest,
    ) -> Result<v1::PeerTransferResponse, String> {
        let peers = match self {
            Self::Grpc(peers) => peers,
            Self::Carried(carrier) => return carrier.transfer_leader(to_node, request).await,
        };
        let mut client = peers.client(to_node).map_err(words)?;
        let answer = client.transfer_leader(request).await.map(tonic::Response::into_inner).map_err(words)?;
        peers.accept_answer(to_node, answer.header.as_ref())?;
        Ok(answer)
    }

    /// Greets a node, which may be of another epoch. The caller sets the time limit.
    pub async fn greet(&self, to_node: u64, request: v1::HelloRequest) -> Result<v1::HelloResponse, String> {
        match self {
            Self::Grpc(peers) => peers.hello(to_node, request).await,
            Self::Carried(carrier) => carrier.hello(to_node, request).await,
        }
    }

    /// Greets a node that a takeover has given up, even if the two no longer trust each other. The caller sets the time limit.
    pub(crate) async fn fence(
        &self,
        to_node: u64,
        request: v1::HelloRequest,
    ) -> Result<v1::HelloResponse, String> {
        match self {
            Self::Grpc(peers) => peers.fence(to_node, request).await,
            Self::Carried(carrier) => carrier.fence(to_node, request).await,
        }
    }

    /// The level of a node that runs at a lower one than this version does. The caller sets the time limit.
    pub(crate) async fn older_level(&self, to_node: u64) -> Option<u32> {
        match self {
            Self::Grpc(peers) => peers.older_level(to_node).await,
            Self::Carried(_) => None,
        }
    }

    /// Whether a node answers. The caller sets the time limit.
    pub(in crate::raft) async fn answers(&self, to_node: u64) -> bool {
        let request = v1::HelloRequest { header: Some(self.header(to_node, 0)), ..Default::default() };
        self.greet(to_node, request).await.is_ok()
    }

    /// Probes the line to a node. None: it has not answered as that node. The caller sets the time limit.
    pub(crate) async fn probe(&self, to_node: u64, padding: &'static [u8]) -> Option<v1::PeerProbeResponse> {
        match self {
            Self::Grpc(peers) => peers.probe(to_node, padding).await,
            Self::Carried(carrier) => {
                let request =
                    v1::PeerProbeRequest { header: Some(self.header(to_node, 0)), padding: padding.into() };
                carrier.probe(to_node, request).await.ok()
            }
        }
    }

    /// Gives up the connection of the probes to a node.
    pub(crate) fn renew_probes(&self, to_node: u64) {
        if let Self::Grpc(peers) = self {
            peers.renew_probes(to_node);
        }
    }

    /// Asks a node to pledge itself to a takeover, which stops it. The caller sets the time limit.
    pub async fn pledge(
        &self,
        to_node: u64,
        request: v1::PledgeRequest,
    ) -> Result<v1::PledgeResponse, String> {
        let peers = match self {
            Self::Grpc(peers) => peers,
            Self::Carried(carrier) => return carrier.pledge(to_node, request).await,
        };
        let mut client = peers.client(to_node).map_err(words)?;
        let answer = client.pledge(request).await.map_err(|status| status.message().to_owned())?.into_inner();
        // The node may be in the next epoch already.
        peers.comes_from(to_node, answer.header.as_ref())?;
        Ok(answer)
    }

    /// Asks a node which nodes it can reach now, itself included. The caller sets the time limit.
    pub async fn in_reach_of(&self, to_node: u64) -> Result<Vec<u64>, String> {
        match self {
            Self::Grpc(peers) => {
                let header = Some(peers.header(to_node, 0));
                let request = v1::HelloRequest { header, look_around: true, ..Default::default() };
                peers.hello(to_node, request).await.map(|answer| answer.in_reach)
            }
            Self::Carried(carrier) => carrier.in_reach_of(to_node).await,
        }
    }

    /// Asks for records of a node's log. The answer may be large: each piece of it may take `patience`.
    pub async fn fetch_records(
        &self,
        to_node: u64,
        request: v1::FetchRecordsRequest,
        patience: Duration,
    ) -> Result<v1::FetchRecordsResponse, String> {
        let late = |_| "no answer in time".to_owned();
        let peers = match self {
            Self::Grpc(peers) => peers,
            Self::Carried(carrier) => {
                return timeout(patience, carrier.fetch_records(to_node, request)).await.map_err(late)?;
            }
        };
        let mut client = peers.bulk_client(to_node).map_err(words)?;
        let asked = timeout(patience, client.fetch_records(request)).await.map_err(late)?;
        let mut pieces = asked.map_err(words)?.into_inner();
        let mut gathering = Gathering::default();
        loop {
            let piece = timeout(patience, pieces.message()).await.map_err(late)?.map_err(words)?;
            let v1::PeerPiece { bytes, from, of } = piece.ok_or("the answer has no end")?;
            if let Some(whole) = gathering.add(&Piece { bytes, from, of })? {
                let answer = v1::FetchRecordsResponse::decode(whole).map_err(words)?;
                peers.accept_greeting_back(to_node, answer.header.as_ref())?;
                return Ok(answer);
            }
        }
    }

    /// Asks what a replica holds, to compare it.
    pub async fn compare(
        &self,
        to_node: u64,
        request: v1::PeerCompareRequest,
    ) -> Result<v1::PeerCompareResponse, String> {
        let peers = match self {
            Self::Grpc(peers) => peers,
            Self::Carried(carrier) => return carrier.compare(to_node, request).await,
        };
        if !peers.takes_part() {
            return Err("this node does not take part yet".into());
        }
        let mut client = peers.client(to_node).map_err(words)?;
        let answer = client.compare(request).await.map(tonic::Response::into_inner).map_err(words)?;
        peers.accept_greeting_back(to_node, answer.header.as_ref())?;
        Ok(answer)
    }

    /// Asks for an offer of a group's files. The caller sets the time limit.
    pub(crate) async fn offer_copy(
        &self,
        to_node: u64,
        request: v1::OfferCopyRequest,
    ) -> Result<v1::OfferCopyResponse, String> {
        let peers = match self {
            Self::Grpc(peers) => peers,
            Self::Carried(carrier) => return carrier.offer_copy(to_node, request).await,
        };
        let mut client = peers.bulk_client(to_node).map_err(words)?;
        let answer =
            client.offer_copy(request).await.map_err(|status| status.message().to_owned())?.into_inner();
        peers.accept_greeting_back(to_node, answer.header.as_ref())?;
        Ok(answer)
    }

    /// Asks for a piece of a file. The caller sets the time limit.
    pub(crate) async fn fetch_file(
        &self,
        to_node: u64,
        request: v1::FetchFileRequest,
    ) -> Result<v1::FetchFileResponse, String> {
        let peers = match self {
            Self::Grpc(peers) => peers,
            Self::Carried(carrier) => return carrier.fetch_file(to_node, request).await,
        };
        let mut client = peers.bulk_client(to_node).map_err(words)?;
        let answer =
            client.fetch_file(request).await.map_err(|status| status.message().to_owned())?.into_inner();
        peers.accept_greeting_back(to_node, answer.header.as_ref())?;
        Ok(answer)
    }

    /// A new append stream to a node, for log entries or for heartbeats.
    pub(super) fn link(&self, to_node: u64, traffic: Traffic) -> AppendLink {
        match self {
            Self::Grpc(peers) => peers.link(to_node, traffic),
            Self::Carried(carrier) => {
                AppendLink::new(Way::Carried(carrier.clone(), to_node), carrier.silence())
            }
        }
    }
}
