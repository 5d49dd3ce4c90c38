//! The Peer service: answers Raft's messages and other requests from the other nodes.
//!
//! Invariants: the header of every message is checked; a node that may not take part yet answers only Hello and Found.
//!
//! | file | purpose |
//! |---|---|
//! | `appends` | the streams of append requests |
//! | `found` | the call of `tercet init` |
//! | `parcels` | messages in pieces: forwarded appends, records for repair |

mod appends;
mod found;
mod parcels;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tonic::{Request, Response, Status, Streaming};

use self::appends::Appends;
use self::parcels::Forwarded;
use super::bodies::Visitor;
use super::{approve, guard, refuse};
use crate::controller::alone::{self, advice};
use crate::controller::encryption_alarm;
use crate::epoch::{Record, Relation};
use crate::identity::judge_term;
use crate::identity::processes::Process;
use crate::node::Node;
use crate::placement::{GoneBack, LogEnd, Remembered};
use crate::raft::electorate;
use crate::raft::group::Group;
use crate::replica::{compare, copy, probes, repair};
use crate::succession::{complete_answer, fence, takeover};

/// The service.
pub struct PeerService {
    node: Arc<Node>,
    /// The node that a request's connection belongs to, by its certificate. None without TLS, or outside of a request.
    sender: Option<u64>,
}

impl PeerService {
    /// The Peer service of `node`.
    #[must_use]
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, sender: None }
    }

    /// The service for one request.
    fn of<T>(&self, request: &Request<T>) -> Self {
        let connection = Visitor::of(request);
        let sender = match connection.and_then(|connection| connection.caller()) {
            Some(Who::Node(id)) => Some(*id),
            // The port lets only nodes in.
            Some(_) | None => None,
        };
        Self { node: self.node.clone(), sender }
    }

    /// Checks that a message comes from the node that it says. Without TLS, the message's word is all that there is.
    fn is_of_sender(&self, header: Option<&v1::Header>) -> Result<(), Status> {
        match (self.sender, header) {
            (Some(sender), Some(header)) if header.from_node != sender => {
                let why =
                    format!("the certificate is node {sender}'s, the message says node {}", header.from_node);
                self.node.audit.refused(&Who::Node(sender), &format!("speak as node {}", header.from_node));
                Err(refuse(Refusal::new(Reason::PeerIdentity, "header.from_node", why)))
            }
            _ => Ok(()),
        }
    }

    fn accept(&self, header: Option<&v1::Header>) -> Result<(), Status> {
        self.knows(header)?;
        self.node.identity.accept(header).map_err(|why| {
            fence::refused(&self.node, header);
            wrong_header(why)
        })
    }

    /// Like `accept`, but the sender need not take part yet.
    fn accept_greeting(&self, header: Option<&v1::Header>) -> Result<(), Status> {
        self.knows(header)?;
        self.node.identity.accept_greeting(header).map_err(wrong_header)
    }

    /// Checks that the sender is a node of the topology.
    fn knows(&self, header: Option<&v1::Header>) -> Result<(), Status> {
        self.is_of_sender(header)?;
        match header {
            Some(header) if self.is_stranger(header.from_node) => {
                Err(wrong_header(format!("node {} is not in the topology", header.from_node)))
            }
            _ => Ok(()),
        }
    }

    fn is_stranger(&self, node: u64) -> bool {
        !self.node.peers.knows(node) && node != self.node.identity.node_id()
    }

    /// Answers a node that this node's topology does not have. A joining node is at first only in its own file. It gets the
    /// cluster's topology and nothing else, and is not counted anywhere.
    fn tell_stranger(&self, request: &v1::HelloRequest) -> Result<v1::HelloResponse, Status> {
        let header =
            request.header.as_ref().ok_or_else(|| wrong_header("the message has no header".into()))?;
        self.node.identity.judge_greeting(header).map_err(wrong_header)?;
        let mut answer =
            v1::HelloResponse { header: self.header(Some(header)), stranger: true, ..Default::default() };
        self.node.topology.answer_with(request, &mut answer);
        Ok(answer)
    }

    /// Like [`fence::tell_other_epoch`], but checks the greeting first. Its sender may be denied, or no longer in the topology.
    fn tell_other_epoch(
        &self,
        request: &v1::HelloRequest,
        is_denied: bool,
    ) -> Result<Option<v1::HelloResponse>, Status> {
        let Some(header) = &request.header else { return Ok(None) };
        if self.node.identity.relation_of(header) == Relation::Same {
            return Ok(None);
        }
        self.node.identity.judge_other_epoch(header).map_err(wrong_header)?;
        let told = if is_denied {
            fence::tell_denied(&self.node, request)
        } else {
            fence::tell_other_epoch(&self.node, request)
        };
        let Some(told) = told else { return Ok(None) };
        let mut answer = v1::HelloResponse { header: self.header(Some(header)), ..told };
        if !is_denied && self.is_stranger(header.from_node) {
            // A new node begins in the first epoch, and needs the topology.
            answer.stranger = true;
            self.node.topology.answer_with(request, &mut answer);
        }
        Ok(Some(answer))
    }

    /// Returns what this node remembers of the sender's data directory, and checks it against where the sender's logs end.
    fn remembered(&self, request: &v1::HelloRequest) -> Vec<v1::PeerRemembered> {
        let Some(header) = &request.header else { return Vec::new() };
        let (from, incarnation) = (header.from_node, header.incarnation);
        let process = Process::of(header);
        let is_news = self.node.identity.processes().is_beginning(from, process);
        let of_end = |end: &v1::PeerLogEnd| {
            let group = self.node.groups.get(end.group).ok()?;
            let known = group.gate().remembered(from, incarnation)?;
            let said = LogEnd { vote_term: end.vote_term, last: end.last_index };
            match known.contradicted_by(said) {
                _ if !is_news => {}
                Some(_) => {
                    let back = GoneBack { incarnation, nonce: process.nonce, had: known.index };
                    group.gate().gone_back(from, back);
                }
                None => group.gate().came_back(from),
            }
            let Remembered { term, index, vote_term, .. } = known;
            Some(v1::PeerRemembered { group: end.group, term, index, vote_term })
        };
        request.logs.iter().filter_map(of_end).collect()
    }

    /// The group of a message, if this node may answer it.
    fn group(&self, header: Option<&v1::Header>) -> Result<Arc<Group>, Status> {
        self.accept(header)?;
        self.admitted_group(header)
    }

    fn admitted_group(&self, header: Option<&v1::Header>) -> Result<Arc<Group>, Status> {
        if !*self.node.admitted.borrow() {
            return Err(refuse(Refusal::new(Reason::Recovering, "", "this node does not take part yet")));
        }
        let number = header.map_or(0, |header| header.group);
        self.node.group(number).map_err(refuse)
    }

    /// The group of an append request, or of a piece of one.
    fn group_of(&self, request: &v1::PeerAppendRequest) -> Result<Arc<Group>, Status> {
        let group = self.group(request.header.as_ref())?;
        Self::judge_term(&group, request.vote.as_ref())?;
        Ok(group)
    }

    /// Whether a node belongs to the groups that run here.
    fn belongs(&self, node: u64) -> Vec<v1::PeerBelongs> {
        let running = self.node.groups.running().into_iter();
        let said = running.filter_map(|group| Some((group.id(), group.belongs(node)?)));
        said.map(|(group, ((term, index), belongs))| v1::PeerBelongs {
            group,
            at: Some(v1::PeerLogId { term, index }),
            belongs,
        })
        .collect()
    }

    /// The nodes that answer this one. Only one check runs at a time, and requests that have waited for it share its result: a
    /// small request causes four calls.
    async fn look_around(&self) -> Vec<u64> {
        let asked = std::time::Instant::now();
        let mut seen = self.node.doors.seen.lock().await;
        match &*seen {
            Some((began, nodes)) if *began >= asked => nodes.clone(),
            _ => {
                let began = std::time::Instant::now();
                let nodes = crate::controller::in_reach(&self.node).await;
                *seen = Some((began, nodes.clone()));
                nodes
            }
        }
    }

    /// Checks that a repair request comes from a node of this cluster, with the registered data directory, because the answer
    /// contains entries that are not placed yet. If the registry cannot be read (this node's group 0 is damaged, too), the topology
    /// is enough. Otherwise a power cut at all nodes could block every repair.
    fn ensure_member(&self, header: Option<&v1::Header>) -> Result<(), Status> {
        let header = header.cloned().unwrap_or_default();
        let known = self.node.topology.node_by_id(header.from_node).is_some();
        let registered = self.node.group_zero().ok().and_then(|zero| {
            let ledger = zero.state().ledger();
            ledger.registered_incarnation(header.from_node).filter(|_| !self.node.is_original(&ledger))
        });
        if known && registered.is_none_or(|registered| registered == header.incarnation) {
            return Ok(());
        }
        let why = format!("node {} with this directory is none of this cluster's", header.from_node);
        Err(refuse(Refusal::new(Reason::WrongCluster, "header", why)))
    }

    /// Accepts a request for records or files, and returns the answer's header. A node that asks for them may not take part yet.
    fn accept_member(&self, header: Option<&v1::Header>) -> Result<Option<v1::Header>, Status> {
        self.accept_greeting(header)?;
        self.ensure_member(header)?;
        Ok(self.header(header))
    }

    fn header(&self, to: Option<&v1::Header>) -> Option<v1::Header> {
        to.map(|header| self.node.identity.answer_header(header.from_node, header.group))
    }

    /// Checks that a term is plausible: one near the maximum would end all elections.
    fn judge_term(group: &Group, vote: Option<&v1::PeerVote>) -> Result<(), Status> {
        judge_term(group.term(), vote.map_or(0, |vote| vote.term))
            .map_err(|why| refuse(Refusal::new(Reason::WrongCluster, "vote.term", why)))
    }
}

fn wrong_header(why: String) -> Status {
    refuse(Refusal::new(Reason::WrongCluster, "header", why))
}

/// Answers an append request, and notices when this node has lost entries that it had acknowledged to that leader.
async fn appended(node: Arc<Node>, group: Arc<Group>, request: Box<v1::PeerAppendRequest>) -> AppendAnswer {
    use v1::peer_append_response::Result as Answer;
    let header =
        request.header.as_ref().map(|header| node.identity.answer_header(header.from_node, header.group));
    let counted =
        (request.acknowledged_incarnation == node.identity.incarnation()).then_some(request.acknowledged);
    let mut answer = group.handle_append(request).await.map_err(internal)?;
    if let (Some(Answer::Conflict(at)), Some(counted)) = (&answer.result, counted)
        && at.index <= counted
    {
        node.fail(format!(
            "node {}: its data directory was put back to an earlier state: it acknowledged entry {counted} of group {}, and does not hold \
             entry {}; {}",
            node.name,
            group.id(),
            at.index,
            advice(&node)
        ));
    }
    answer.header = header;
    Ok(answer)
}

impl PeerService {
    async fn voted(
        &self,
        request: v1::PeerVoteRequest,
        pre_vote: bool,
    ) -> Result<Response<v1::PeerVoteResponse>, Status> {
        let group = self.group(request.header.as_ref())?;
        Self::judge_term(&group, request.vote.as_ref())?;
        let header = self.header(request.header.as_ref());
        let term = request.vote.as_ref().map_or(0, |vote| vote.term);
        if pre_vote && group.hears_of_election(term) {
            let by = self.node.name_of(request.header.as_ref().map_or(0, |header| header.from_node));
            self.node.event(group.id(), "election", format!("{by} asks for votes in term {term}"));
        }
        let answer = group.handle_vote(request, pre_vote).await.map_err(internal)?;
        Ok(Response::new(v1::PeerVoteResponse { header, ..answer }))
    }
}

fn internal(why: impl std::fmt::Display) -> Status {
    refuse(Refusal::new(Reason::Internal, "", why.to_string()))
}

type AppendAnswer = Result<v1::PeerAppendResponse, Status>;

pub(super) type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The methods of the service, which `handlers.rs` connects to the generated trait.
impl PeerService {
    pub(super) async fn hello(
        &self,
        request: Request<v1::HelloRequest>,
    ) -> Result<Response<v1::HelloResponse>, Status> {
        let denial = Visitor::of(&request).and_then(|connection| guard::refused_node(&self.node, connection));
        let (this, request) = (self.of(&request), request.into_inner());
        this.is_of_sender(request.header.as_ref())?;
        if let Some(answer) = this.tell_other_epoch(&request, denial.is_some())? {
            return Ok(Response::new(answer));
        }
        if let Some(denial) = denial {
            return Err(refuse(denial));
        }
        if request.header.as_ref().is_some_and(|header| this.is_stranger(header.from_node)) {
            return this.tell_stranger(&request).map(Response::new);
        }
        let asker = request.header.as_ref().map(Process::of).unwrap_or_default();
        this.accept_greeting(request.header.as_ref())?;
        let from = request.header.as_ref().map_or(0, |header| header.from_node);
        let other = this.node.identity.processes().other_than(from, asker);
        let zero = this.node.group_zero().ok();
        let lease = this.node.identity.processes().lease();
        let leader =
            zero.as_ref().filter(|zero| zero.out_of_contact() <= lease).and_then(|zero| zero.leader());
        let (registered, applied_index) = zero.as_ref().map_or((None, 0), |zero| {
            let ledger = zero.state().ledger();
            (ledger.registered(from), ledger.applied().map_or(0, |(_, index)| index))
        });
        // While the log is being copied, its registrations and memberships are long over.
        let is_copied = applied_index >= this.node.epochs.keeper.floor(0);
        let (registered, applied_index) = if is_copied { (registered, applied_index) } else { (None, 0) };
        let members = if is_copied { electorate::to_wire(&this.node.electorate(0)) } else { None };
        // A quarantined group has records, so the node is not new.
        let running = this.node.groups.running();
        let mut fresh = this.node.founding.is_allowed() && running.len() == this.node.groups.count() as usize;
        for group in running {
            fresh &= !group.is_initialized().await;
        }
        let mut answer = v1::HelloResponse {
            header: this.header(request.header.as_ref()),
            fresh,
            registered_incarnation: registered.map_or(0, |known| known.incarnation),
            registered: registered.map(|known| alone::to_wire(alone::registered(known), Duration::ZERO)),
            other: other.map(|(process, silent)| alone::to_wire(process, silent)),
            leader: leader.unwrap_or(0),
            remembered: this.remembered(&request),
            in_reach: if request.look_around { this.look_around().await } else { Vec::new() },
            members,
            applied_index,
            last_index: this.node.log().state(0).last.map_or(0, |last| last.index),
            belongs: this.belongs(from),
            recovering: !is_copied,
            wants_encryption: encryption_alarm::wanted(&this.node),
            expects_encryption: is_copied && encryption_alarm::is_expected(&this.node),
            speaks: crate::level::SPOKEN.into(),
            ..Default::default()
        };
        this.node.topology.answer_with(&request, &mut answer);
        Ok(Response::new(complete_answer(&this.node, &request, answer)))
    }

    pub(super) async fn append_entries(
        &self,
        request: Request<Streaming<v1::PeerAppendRequest>>,
    ) -> Result<Response<Answers<v1::PeerAppendResponse>>, Status> {
        let appends = Appends::new(self.of(&request), request);
        Ok(Response::new(Box::pin(appends.answers())))
    }

    pub(super) async fn vote(
        &self,
        request: Request<v1::PeerVoteRequest>,
    ) -> Result<Response<v1::PeerVoteResponse>, Status> {
        let (this, request) = (self.of(&request), request.into_inner());
        this.voted(request, false).await
    }

    pub(super) async fn pre_vote(
        &self,
        request: Request<v1::PeerVoteRequest>,
    ) -> Result<Response<v1::PeerVoteResponse>, Status> {
        let (this, request) = (self.of(&request), request.into_inner());
        this.voted(request, true).await
    }

    pub(super) async fn transfer_leader(
        &self,
        request: Request<v1::PeerTransferRequest>,
    ) -> Result<Response<v1::PeerTransferResponse>, Status> {
        let (this, request) = (self.of(&request), request.into_inner());
        let group = this.group(request.header.as_ref())?;
        let header = this.header(request.header.as_ref());
        Self::judge_term(&group, request.from_leader.as_ref())?;
        let refused = group.handle_transfer(request).await.map_err(internal)?;
        Ok(Response::new(v1::PeerTransferResponse { header, refused }))
    }

    pub(super) async fn fetch_records(
        &self,
        request: Request<v1::FetchRecordsRequest>,
    ) -> Result<Response<Answers<v1::PeerPiece>>, Status> {
        let (this, request) = (self.of(&request), request.into_inner());
        let (replica, header) = (this.node.replica.clone(), this.accept_member(request.header.as_ref())?);
        // On a blocking thread, because it may read the disk.
        let answered = tokio::task::spawn_blocking(move || repair::answer(&replica, &request));
        let answer = answered.await.map_err(internal)?.map_err(refuse)?;
        let pieces = parcels::pieces(&v1::FetchRecordsResponse { header, ..answer })?;
        Ok(Response::new(pieces))
    }

    pub(super) async fn forward(
        &self,
        request: Request<Streaming<v1::PeerForwardRequest>>,
    ) -> Result<Response<Answers<v1::PeerForwardResponse>>, Status> {
        let forwarded = Forwarded::new(self.of(&request), request)?;
        Ok(Response::new(Box::pin(forwarded.answers())))
    }

    pub(super) async fn pledge(
        &self,
        request: Request<v1::PledgeRequest>,
    ) -> Result<Response<v1::PledgeResponse>, Status> {
        let (this, request) = (self.of(&request), request.into_inner());
        // The asking node may be in the next epoch already, and then says so.
        this.knows(request.header.as_ref())?;
        let header =
            request.header.clone().ok_or_else(|| wrong_header("the message has no header".into()))?;
        this.node.identity.judge_greeting(&header).map_err(wrong_header)?;
        let answered =
            |answer| Ok(Response::new(v1::PledgeResponse { header: this.header(Some(&header)), ..answer }));
        // `pledged` says what is wrong with a record that cannot be read.
        if let Ok(chosen) = Record::decode(&request.chosen)
            && let Err(refusal) = approve::ensure_pledge(&this.node, &chosen)
        {
            return answered(v1::PledgeResponse { refused: refusal.to_string(), ..Default::default() });
        }
        let (node, from) = (this.node.replica.clone(), header.from_node);
        // Runs in its own task: if the caller gives up, the pledge must be completed.
        let answer = tokio::spawn(async move { takeover::pledged(&node, &request, from).await });
        answered(answer.await.map_err(internal)?)
    }

    pub(super) async fn compare(
        &self,
        request: Request<v1::PeerCompareRequest>,
    ) -> Result<Response<v1::PeerCompareResponse>, Status> {
        let (this, request) = (self.of(&request), request.into_inner());
        // If two processes run as one node, the one whose messages are refused must get this answer, too.
        this.accept_greeting(request.header.as_ref())?;
        let group = this.admitted_group(request.header.as_ref())?;
        let header = this.header(request.header.as_ref());
        Ok(Response::new(v1::PeerCompareResponse { header, ..compare::answer(&group, &request) }))
    }

    pub(super) async fn probe(
        &self,
        request: Request<v1::PeerProbeRequest>,
    ) -> Result<Response<v1::PeerProbeResponse>, Status> {
        let (this, header) = (self.of(&request), request.get_ref().header.as_ref());
        this.accept_greeting(header)?;
        Ok(Response::new(v1::PeerProbeResponse { header: this.header(header), ..probes::answer(&this.node) }))
    }

    pub(super) async fn offer_copy(
        &self,
        request: Request<v1::OfferCopyRequest>,
    ) -> Result<Response<v1::OfferCopyResponse>, Status> {
        let (this, request) = (self.of(&request), request.into_inner());
        let header = this.accept_member(request.header.as_ref())?;
        let answer = copy::offer(&this.node.replica, &request).await.map_err(refuse)?;
        Ok(Response::new(v1::OfferCopyResponse { header, ..answer }))
    }

    pub(super) async fn fetch_file(
        &self,
        request: Request<v1::FetchFileRequest>,
    ) -> Result<Response<v1::FetchFileResponse>, Status> {
        let (this, request) = (self.of(&request), request.into_inner());
        let header = this.accept_member(request.header.as_ref())?;
        let answer = copy::fetch_file(&this.node.replica, &request).await.map_err(refuse)?;
        Ok(Response::new(v1::FetchFileResponse { header, ..answer }))
    }
}
