//! openraft's network over gRPC. Each peer gets four connections, and each group one append stream and one heartbeat stream per
//! peer.
//!
//! Invariants: pre-vote, leader transfer and the append stream are all implemented (openraft's defaults grant, refuse and
//! serialise); answers are returned in the order of the requests; the gate sees every acknowledgement together with the term in
//! which it was given.
//!
//! | file | about |
//! |---|---|
//! | `exchange` | one session of append requests to a follower |
//! | `seeding` | limits the leader's effort for a node without a vote |
//! | `hold` | delays commit notices, so that they travel with the next entries |
//! | `backlog` | the entries of a session that are not sent yet: leaves out what the follower holds, and reads archived ones |
//! | `link`, `pace`, `pieces` | a stream of requests, paced to the line and cut into pieces on a slow one |
//! | `upload` | large appends of clients that are forwarded to the leader |
//! | `line` | a line to a peer, on which a drill can impose a fault |
//! | `lane`, `peers`, `way`, `carrier`, `transport` | connections, over gRPC or carried by a simulation |

mod backlog;
pub mod carrier;
mod exchange;
mod hold;
pub mod lane;
pub mod line;
pub mod link;
mod pace;
pub mod peers;
pub mod pieces;
pub(crate) mod resent;
mod seeding;
pub mod transport;
pub mod upload;
pub mod way;

use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::stream::BoxStream;
use openraft::base::BoxFuture;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftMetrics, RaftNetworkFactory};
use tercet_proto::v1;
use tercet_storage::SegmentLog;
use tokio::time::Instant;

use self::backlog::VotersEnds;
use self::exchange::exchange;
pub use self::exchange::payload_bytes;
use self::lane::Traffic;
use self::link::{AppendLink, LinkError};
use self::transport::Transport;
use super::burden::{Burden, withholds_heartbeats};
use super::codec::{entry_to_wire, log_id_from_wire, log_id_to_wire, vote_from_wire, vote_to_wire};
use super::copy_advice::copy_below;
use super::deferred::is_deferred;
use super::gate::Gate;
use super::log_store::LogStore;
use super::runtime::watch;
use super::snapshot::{Snapshot, SnapshotData};
use super::types::{LogId, TypeConfig, Vote};
use tercet_datadir::codec::CodecError;

/// Time limit of a call that the peer answers only after it has flushed its log: a vote, or a transfer of leadership. It is longer than
/// the flushes of a vote take on a disk that is not stalled. Nothing waits for this limit, because the next election starts regardless.
const FLUSHING_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A pre-vote stores nothing. It may take this many election time-outs, which only a line that could not keep a lease exceeds.
const PRE_VOTE_TIMEOUTS: u32 = 3;

type AppendResults<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Raft's own metrics, once it runs.
pub(super) type Metrics = Arc<OnceLock<watch::Receiver<RaftMetrics<TypeConfig>>>>;

/// Makes the networks of one group.
#[derive(Clone)]
pub struct NetworkFactory {
    peers: Transport,
    group: u32,
    gate: Arc<Gate>,
    log: SegmentLog,
    /// Reads the payloads of deferred entries.
    store: LogStore,
    metrics: Metrics,
    burden: Arc<Burden>,
    /// None: heartbeats are never withheld.
    lease: Option<Duration>,
    voters_ends: Arc<VotersEnds>,
}

impl NetworkFactory {
    /// Makes the networks of `group` to the nodes in `peers`. `log` is the group's log.
    #[must_use]
    pub fn new(peers: Transport, group: u32, gate: Arc<Gate>, log: SegmentLog) -> Self {
        let (metrics, burden, voters_ends) = Default::default();
        let store = LogStore::new(log.clone(), group, Arc::new(|_| ()));
        Self { peers, group, gate, log, store, metrics, burden, lease: None, voters_ends }
    }

    /// Lets a leader fall silent that has not heard a majority for `lease`, or for as much longer as `burden` allows.
    pub(super) fn checking_quorum(self, lease: Duration, burden: Arc<Burden>) -> Self {
        Self { lease: Some(lease), burden, ..self }
    }

    /// The place for Raft's metrics. Fill it before the node can be elected.
    pub(super) fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, (): &()) -> Network {
        self.network(target, Traffic::Entries)
    }

    /// Heartbeats have a stream of their own: behind entries they would arrive too late on a slow line.
    async fn new_heartbeat_client(&mut self, target: u64, (): &()) -> Network {
        self.network(target, Traffic::Control)
    }
}

impl NetworkFactory {
    fn network(&self, target: u64, traffic: Traffic) -> Network {
        Network {
            link: self.peers.link(target, traffic),
            traffic,
            peers: self.peers.clone(),
            target,
            group: self.group,
            gate: self.gate.clone(),
            log: self.log.clone(),
            store: self.store.clone(),
            metrics: self.metrics.clone(),
            burden: self.burden.clone(),
            lease: self.lease,
            voters_ends: self.voters_ends.clone(),
            term: 0,
        }
    }
}

/// One group's connection to one peer.
pub struct Network {
    peers: Transport,
    link: AppendLink,
    /// Log entries, or heartbeats.
    traffic: Traffic,
    target: u64,
    group: u32,
    gate: Arc<Gate>,
    log: SegmentLog,
    store: LogStore,
    metrics: Metrics,
    burden: Arc<Burden>,
    lease: Option<Duration>,
    voters_ends: Arc<VotersEnds>,
    /// The leader's term, the same in all its requests; 0 before the first one.
    term: u64,
}

fn unreachable(why: impl std::fmt::Display) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(why.to_string()))
}

fn broken(why: impl std::fmt::Display) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(why.to_string()))
}

fn link_error(error: LinkError) -> RPCError<TypeConfig> {
    match error {
        LinkError::Unreachable(why) => unreachable(why),
        LinkError::Broken(why) => broken(why),
    }
}

fn codec_error(error: CodecError) -> RPCError<TypeConfig> {
    unreachable(error)
}

impl Network {
    fn append_message(
        &self,
        rpc: AppendEntriesRequest<TypeConfig>,
    ) -> Result<v1::PeerAppendRequest, RPCError<TypeConfig>> {
        assert!(
            !rpc.entries.iter().any(is_deferred),
            "group {}: an entry is sent without its payload",
            self.group
        );
        self.burden.note(rpc.entries.iter().map(payload_bytes));
        let committed = self.committed(&rpc)?;
        let entries: Result<Vec<_>, _> = rpc.entries.into_iter().map(entry_to_wire).collect();
        let placed = self.gate.placed();
        let without_quorum = self.gate.without_quorum().unwrap_or_default();
        let (acknowledged_incarnation, acknowledged) =
            self.gate.acknowledged_by(rpc.vote.leader_id.term, self.target);
        Ok(v1::PeerAppendRequest {
            header: Some(self.peers.header(self.target, self.group)),
            vote: Some(vote_to_wire(&rpc.vote)),
            prev: log_id_to_wire(rpc.prev_log_id.as_ref()),
            entries: entries.map_err(codec_error)?,
            committed: log_id_to_wire(committed.as_ref()),
            city_watermark: placed.known.city,
            geo_watermark: placed.known.geo,
            alone_watermark: placed.alone(),
            proof: self.proof(),
            answer_when_applied: false,
            without_quorum_ms: u64::try_from(without_quorum.as_millis()).unwrap_or(u64::MAX),
            acknowledged,
            acknowledged_incarnation,
            copy_below: self.copy_below(rpc.prev_log_id, committed),
            ..Default::default()
        })
    }

    /// What a request states as committed. Raft states only what this process has committed as a leader, so a new leader states nothing,
    /// or too little. But an empty log takes its floor from a request without `prev`. So that one states all that is known here.
    ///
    /// The commit that this node has heard or stored may lag. Every membership but the newest is committed all the same, because the next
    /// is proposed only then. That lifts the floor above each membership in which the receiver's id belonged to another directory.
    ///
    /// Fails if this node has gone on to a later term: what a later leader has committed need not be in the log that the request is from.
    fn committed(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<Option<LogId>, RPCError<TypeConfig>> {
        let is_first = rpc.prev_log_id.is_none() && self.traffic == Traffic::Entries;
        let Some(metrics) = self.metrics.get().filter(|_| is_first) else { return Ok(rpc.leader_commit) };
        let known = metrics.borrow();
        if known.current_term > rpc.vote.leader_id.term {
            return Err(unreachable("the term of this request is over"));
        }
        Ok(rpc.leader_commit.max(known.local_committed).max(*known.committed_membership_config.log_id()))
    }

    /// Whether this leader keeps silent, because no majority answers it.
    fn withholds_heartbeats(&self) -> bool {
        let lost = self.gate.without_quorum().zip(self.lease);
        lost.is_some_and(|(lost, lease)| withholds_heartbeats(lost, lease, self.burden.extension()))
    }

    /// The advice to copy, for a request that begins among the archived entries. Others pay next to nothing for it.
    fn copy_below(&self, prev: Option<LogId>, committed: Option<LogId>) -> u64 {
        let next = prev.map_or(0, |prev| prev.index + 1);
        let archive =
            self.log.archive().filter(|archive| prev < committed && next < archive.next_index(self.group));
        archive.map_or(0, |archive| copy_below(archive, self.group))
    }

    /// What a node in another site needs to prove this leader's state after the loss of this site.
    fn proof(&self) -> Option<v1::PeerProof> {
        let part = self.gate.proof_for(self.target)?;
        Some(v1::PeerProof {
            quorum_us: part.quorum_us,
            echoed_index: part.echoed.0,
            echoed_us: part.echoed.1,
            geo_acked: part.geo_acked,
            adaptive: part.adaptive,
            degrade_after_ms: part.degrade_after_ms,
            degraded_since: part.degraded_since.unwrap_or(0),
        })
    }

    async fn ask_vote(
        &self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = v1::PeerVoteRequest {
            header: Some(self.peers.header(self.target, self.group)),
            vote: Some(vote_to_wire(&rpc.vote)),
            last: log_id_to_wire(rpc.last_log_id.as_ref()),
            leadership_transfer: rpc.leadership_transfer_from.is_some(),
        };
        let limit = if pre_vote {
            option.hard_ttl() * PRE_VOTE_TIMEOUTS
        } else {
            option.hard_ttl().max(FLUSHING_CALL_TIMEOUT)
        };
        let (began, asked) = (Instant::now(), self.peers.vote(self.target, request, pre_vote));
        let answer = tokio::time::timeout(limit, asked)
            .await
            .map_err(|_| unreachable("vote request timed out"))?
            .map_err(unreachable)?;
        let vote = vote_from_wire(answer.vote).map_err(codec_error)?;
        let last = log_id_from_wire(answer.last);
        if answer.granted && !pre_vote {
            let term = rpc.vote.leader_id.term;
            self.gate.vote_took(term, expected_vote_time(began.elapsed(), self.log.flush_time()));
            self.voters_ends.note(self.target, term, last);
            if let Some(header) = &answer.header {
                self.gate.voted_for_this(self.target, header.incarnation, term);
            }
        }
        Ok(VoteResponse::new(vote, last, answer.granted))
    }
}

/// How long a voter is expected to need for its next vote. One measured vote can be quick by chance, and the next one queues behind entries
/// and other groups. So this node's own flushes set a minimum, as far as they are those of a slow disk and not of a stalled one.
fn expected_vote_time(measured: Duration, own_flush: Duration) -> Duration {
    const FLUSHES: u32 = 3;
    const FLUSH_MAX: Duration = Duration::from_secs(1);
    measured.max(own_flush.min(FLUSH_MAX) * FLUSHES)
}

impl openraft::network::NetBackoff<TypeConfig> for Network {
    fn backoff(&self) -> Option<openraft::network::Backoff> {
        None
    }
}

impl openraft::network::NetStreamAppend<TypeConfig> for Network {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RPCError<TypeConfig>>>
    where
        S: futures::Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let results = exchange(self, input, option.hard_ttl());
        Box::pin(async move { Ok(results) })
    }
}

impl openraft::network::NetVote<TypeConfig> for Network {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(rpc, option, false).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_vote(rpc, option, true).await
    }
}

impl openraft::network::NetSnapshot<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    /// A snapshot would leave a gap in the receiver's archive. A node that is far behind copies files instead.
    async fn full_snapshot(
        &mut self,
        _vote: Vote,
        _snapshot: Snapshot,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Err(StreamingError::Unreachable(Unreachable::from_string("nodes send no snapshots")))
    }
}

impl openraft::network::NetTransferLeader<TypeConfig> for Network {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<Result<(), TransferLeaderError<TypeConfig>>, RPCError<TypeConfig>> {
        let request = v1::PeerTransferRequest {
            header: Some(self.peers.header(self.target, self.group)),
            from_leader: Some(vote_to_wire(req.from_leader())),
            to_node: *req.to_node_id(),
            last: log_id_to_wire(req.last_log_id()),
        };
        let asked = self.peers.transfer_leader(self.target, request);
        let answer = tokio::time::timeout(option.hard_ttl().max(FLUSHING_CALL_TIMEOUT), asked)
            .await
            .map_err(|_| unreachable("leader transfer timed out"))?
            .map_err(unreachable)?;
        if answer.refused.is_empty() {
            return Ok(Ok(()));
        }
        tracing::info!(target = self.target, why = answer.refused, "leader transfer refused");
        Ok(Err(TransferLeaderError::LogNotFlushed { expected: req.last_log_id().copied(), actual: None }))
    }
}
