//! The connections to all other nodes, shared by the groups.
//!
//! Invariants: addresses come from the topology, never from the log; small urgent messages never share a connection with traffic
//! that may be large; a node whose certificate the access table denies counts as one that does not answer, and is sent nothing but the record of
//! a takeover that has given it up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tercet_proto::v1;
use tercet_proto::v1::admin_client::AdminClient;
use tercet_proto::v1::ledger_client::LedgerClient;
use tercet_proto::v1::peer_client::PeerClient;
use tokio::sync::watch;
use tonic::transport::Channel;

use super::lane::{Lane, Lanes, Traffic};
use super::line::{Line, Tls};
use super::link::AppendLink;
use super::pieces::MESSAGE_BYTES_MAX;
use super::way::Way;
use crate::access::Table;
use crate::epoch::Relation;
use crate::identity::Identity;
use crate::level;

/// The topology has no such node.
#[derive(Debug, thiserror::Error)]
#[error("node {0} is not in the topology")]
pub struct UnknownPeer(u64);

/// An invalid address.
#[derive(Debug, thiserror::Error)]
#[error("nodes[id = {node}].peer: {why}")]
pub struct BadAddress {
    node: u64,
    why: String,
}

/// All connections of a node.
pub struct Peers {
    identity: Arc<Identity>,
    lanes: BTreeMap<u64, Lanes>,
    lines: BTreeMap<u64, Arc<Line>>,
    silence: Duration,
    takes_part: AtomicBool,
}

impl Peers {
    /// Opens connections to `addresses` (node id to `host:port`), except to nodes that `access` denies. An append stream that is silent for
    /// `silence` is given up. Must be called within the runtime.
    ///
    /// # Errors
    /// An address that is not a valid `host:port`.
    pub fn new(
        identity: Arc<Identity>,
        access: &watch::Sender<Option<Arc<Table>>>,
        addresses: impl IntoIterator<Item = (u64, String)>,
        silence: Duration,
    ) -> Result<Self, BadAddress> {
        let (mut lanes, mut lines) = (BTreeMap::new(), BTreeMap::new());
        for (node, address) in addresses {
            let line = Arc::default();
            let tls =
                identity.certs().map(|certs| Tls { certs: certs.clone(), access: access.subscribe(), node });
            let made = Lanes::new(&address, &line, tls)
                .map_err(|error| BadAddress { node, why: error.to_string() })?;
            lanes.insert(node, made);
            lines.insert(node, line);
        }
        Ok(Self { identity, lanes, lines, silence, takes_part: AtomicBool::new(false) })
    }

    /// The ids of all other nodes.
    pub fn ids(&self) -> impl Iterator<Item = u64> + '_ {
        self.lanes.keys().copied()
    }

    /// The lines to all other nodes. A drill imposes its faults on them.
    #[must_use]
    pub const fn lines(&self) -> &BTreeMap<u64, Arc<Line>> {
        &self.lines
    }

    /// Whether a node is one of the others.
    #[must_use]
    pub fn knows(&self, node: u64) -> bool {
        self.lanes.contains_key(&node)
    }

    /// Whether this node may ask for votes: not before it has confirmed its identity with the other nodes.
    #[must_use]
    pub fn takes_part(&self) -> bool {
        self.takes_part.load(Ordering::Acquire)
    }

    /// Allows this node to ask for votes from now on.
    pub fn take_part(&self) {
        self.takes_part.store(true, Ordering::Release);
    }

    /// See [`Identity::accept_answer`].
    ///
    /// # Errors
    /// What does not fit.
    pub fn accept_answer(&self, node: u64, header: Option<&v1::Header>) -> Result<(), String> {
        self.identity.accept_answer(node, header)
    }

    /// See [`Identity::accept_greeting_back`].
    ///
    /// # Errors
    /// What does not fit.
    pub fn accept_greeting_back(&self, node: u64, header: Option<&v1::Header>) -> Result<(), String> {
        self.identity.accept_greeting_back(node, header)
    }

    /// Checks that an answer comes from the node that was dialled. Its epoch may be any.
    ///
    /// # Errors
    /// What does not fit.
    pub fn comes_from(&self, node: u64, header: Option<&v1::Header>) -> Result<(), String> {
        self.identity.comes_from(node, header.ok_or("the answer has no header")?)
    }

    /// Greets a node.
    ///
    /// # Errors
    /// The node does not answer, or another one does: the reason as text.
    pub async fn hello(&self, node: u64, request: v1::HelloRequest) -> Result<v1::HelloResponse, String> {
        let mut client = self.client(node).map_err(|error| error.to_string())?;
        let answer = client.hello(request).await.map_err(|status| status.to_string())?.into_inner();
        match &answer.header {
            // The answer only tells its sender's epoch, because that is another one than ours.
            Some(header) if self.identity.relation_of(header) != Relation::Same => {
                self.identity.comes_from(node, header)?;
            }
            header => self.accept_greeting_back(node, header.as_ref())?,
        }
        Ok(answer)
    }

    /// The level of a node of this epoch that still runs below [`level::OLDEST`]. It ignores this node's ordinary messages, or this node its
    /// answers, so it would seem lost. None: it is silent, fenced or up to date.
    pub(super) async fn older_level(&self, node: u64) -> Option<u32> {
        let header = v1::Header { protocol_version: level::legacy::FORMED.into(), ..self.header(node, 0) };
        let request = v1::HelloRequest { header: Some(header), ..Default::default() };
        let answer = self.client(node).ok()?.hello(request).await.ok()?.into_inner();
        self.comes_from(node, answer.header.as_ref()).ok()?;
        let is_member = self.identity.relation_of(answer.header.as_ref()?) == Relation::Same
            && answer.fenced != Some(true);
        Some(answer.cluster_level).filter(|stated| is_member && (1..level::OLDEST.into()).contains(stated))
    }

    /// Greets a node that a takeover has given up. It may be denied since, and may trust only the authorities of that time, so this uses
    /// connections of its own, with the present certificates and with those that were kept at the takeover.
    pub(super) async fn fence(
        &self,
        node: u64,
        request: v1::HelloRequest,
    ) -> Result<v1::HelloResponse, String> {
        let Some(present) = self.identity.certs() else { return self.hello(node, request).await };
        let control = self.lane(node, Traffic::Control).map_err(|error| error.to_string())?;
        let line = self.lines.get(&node).cloned().unwrap_or_default();
        let sent = [present.clone()].into_iter().chain(self.identity.former_certs()).map(|certs| {
            let lane = control.secured(line.clone(), Tls { certs, access: watch::channel(None).1, node });
            let request = request.clone();
            async move { lane.client().0.hello(request).await.ok() }
        });
        let answer =
            join_all(sent).await.into_iter().flatten().next().ok_or("it does not answer")?.into_inner();
        self.comes_from(node, answer.header.as_ref())?;
        Ok(answer)
    }

    /// Probes the line to a node. None: it has not answered as that node. The caller sets the time limit.
    pub(crate) async fn probe(&self, node: u64, padding: &'static [u8]) -> Option<v1::PeerProbeResponse> {
        let (mut client, _) = self.lanes.get(&node)?.probes.client();
        let request = v1::PeerProbeRequest { header: Some(self.header(node, 0)), padding: padding.into() };
        let answer = client.probe(request).await.ok()?.into_inner();
        self.comes_from(node, answer.header.as_ref()).ok().map(|()| answer)
    }

    /// Gives up the connection of the probes to a node.
    pub(crate) fn renew_probes(&self, node: u64) {
        if let Some(lanes) = self.lanes.get(&node) {
            lanes.probes.renew(lanes.probes.channel().1);
        }
    }

    /// The header of a message.
    #[must_use]
    pub fn header(&self, to_node: u64, group: u32) -> v1::Header {
        self.identity.header(to_node, group)
    }

    /// The number of this node's epoch.
    #[must_use]
    pub fn epoch_number(&self) -> u64 {
        self.identity.epoch_number()
    }

    fn lane(&self, node: u64, traffic: Traffic) -> Result<&Arc<Lane>, UnknownPeer> {
        self.lanes.get(&node).map(|lanes| lanes.of(traffic)).ok_or(UnknownPeer(node))
    }

    /// A client of a node's Peer service for small messages.
    ///
    /// # Errors
    /// The topology has no such node.
    pub fn client(&self, node: u64) -> Result<PeerClient<Channel>, UnknownPeer> {
        self.lane(node, Traffic::Control).map(|lane| lane.client().0)
    }

    /// A client of a node's Peer service for large requests or answers.
    ///
    /// # Errors
    /// The topology has no such node.
    pub fn bulk_client(&self, node: u64) -> Result<PeerClient<Channel>, UnknownPeer> {
        self.lane(node, Traffic::Calls).map(|lane| lane.client().0)
    }

    /// A client of a node's Ledger service on its peer address, for forwarding.
    ///
    /// # Errors
    /// The topology has no such node.
    pub fn ledger(&self, node: u64) -> Result<LedgerClient<Channel>, UnknownPeer> {
        let (channel, _) = self.lane(node, Traffic::Calls)?.channel();
        Ok(LedgerClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// A client of a node's Admin service on its peer address, for forwarding.
    ///
    /// # Errors
    /// The topology has no such node.
    pub fn admin(&self, node: u64) -> Result<AdminClient<Channel>, UnknownPeer> {
        self.lane(node, Traffic::Calls).map(|lane| AdminClient::new(lane.channel().0))
    }

    /// A new append stream to a node, for log entries or for heartbeats. A node outside the topology gets one that never connects.
    #[must_use]
    pub fn link(&self, node: u64, traffic: Traffic) -> AppendLink {
        let lane = self.lane(node, traffic).cloned().unwrap_or_else(|unknown| {
            tracing::error!(%unknown, "the membership names a node that the topology does not have");
            Arc::new(Lane::nowhere())
        });
        AppendLink::new(Way::Grpc(lane, 0), self.silence)
    }
}
