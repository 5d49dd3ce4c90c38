//! Merges waiting commands into one proposal, and hands their outcomes to the gate.
//!
//! Invariants: no command waits while the leader is idle; the bytes of a proposal are bounded; only a few proposals are in flight,
//! so that proposals grow while the leader is busy; a request that was not proposed gets a definite answer, and a proposed one is
//! answered by the gate or as unknown; commands that are proposed together stand in one proposal, in their order, and in their term.
//! A request that has to wait for the check of names holds up those behind it, so none overtakes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryFutureExt};
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader, RaftError};
use openraft::impls::ProgressResponder;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_storage::SegmentLog;
use tokio::sync::{mpsc, oneshot};

use super::gate::Gate;
use super::params::GroupParams;
use super::runtime::watch;
use super::screen::Screen;
use super::state_machine::GroupState;
use super::times::Times;
use super::types::{Applied, CommittedLeaderId, Proposal, Raft, TypeConfig, term_of};
use crate::ledger::{Outcome, PreparedCommand, ProposalBuilder, ProposalHeader, Screened};
use crate::placement::{Class, Release};
use crate::room::DiskRoom;

/// A proposal is closed when it has reached this size.
const PROPOSAL_BYTES_MAX: usize = 1 << 20;
/// Proposals in flight: one is flushed and replicated, the next one is on its way there, the others queue in the log.
const PROPOSALS_IN_FLIGHT_MAX: usize = 4;
/// Retry delay right after an election: the new leader refuses writes until a quorum has answered.
pub(super) const LEASE_RETRY: Duration = Duration::from_millis(2);
const LEASE_RETRIES_MAX: u32 = 1_000;

/// How a request ended.
#[derive(Debug)]
pub enum Proposed {
    /// Applied and placed.
    Done {
        /// The result of applying it.
        outcome: Outcome,
        /// The nodes that hold it.
        attestation: Arc<v1::Attestation>,
    },
    /// Not proposed: this node does not lead. The id is that of the probable leader.
    NotLeader(Option<u64>),
    /// Not proposed: when the command's turn came, this node's disk had no room left, or one of its names looked like another.
    Refused(Refusal),
    /// Proposed, but this node does not know whether it took effect.
    Unknown(String),
}

struct Request {
    command: Arc<PreparedCommand>,
    reply: oneshot::Sender<Proposed>,
    /// Boxed, because most requests come alone.
    together: Option<Box<Together>>,
}

/// The requests that must follow one in its proposal, and the only term in which that may be written.
struct Together {
    term: u64,
    following: Vec<Request>,
}

impl Request {
    fn new(command: Arc<PreparedCommand>) -> (Self, impl Future<Output = Proposed> + Send + use<>) {
        let (reply, answer) = oneshot::channel();
        let stopped = |_| Proposed::Unknown("the node is stopping".into());
        (Self { command, reply, together: None }, answer.unwrap_or_else(stopped))
    }

    /// This request, and those that must follow it.
    fn and_following(mut self) -> impl Iterator<Item = Self> {
        let following = self.together.take().map(|together| together.following);
        std::iter::once(self).chain(following.unwrap_or_default())
    }

    /// Whether its client has gone. Nothing counts such a request any more, so they would pile up before those that are awaited.
    fn is_abandoned(&self) -> bool {
        let mut all = std::iter::once(self).chain(self.together.iter().flat_map(|it| &it.following));
        all.all(|request| request.reply.is_closed() && request.command.is_clients())
    }

    fn answer_not_leader(self) {
        // The client may have gone.
        self.and_following().for_each(|request| drop(request.reply.send(Proposed::NotLeader(None))));
    }
}

/// A handle to a group's proposer.
#[derive(Clone)]
pub struct Proposer {
    requests: mpsc::UnboundedSender<Request>,
    load: Arc<Load>,
    pub(super) times: Arc<Times>,
}

/// The proposer's current load.
#[derive(Default)]
struct Load {
    /// Proposals that are not applied yet.
    in_flight: AtomicUsize,
    /// How many callers have paused the proposer.
    pauses: AtomicUsize,
    /// How many requests have been put into the queue.
    queued: AtomicU64,
    /// How many of those are applied, or will never be proposed.
    passed: watch::Sender<u64>,
}

impl Load {
    fn pass(&self, count: u64) {
        self.passed.send_if_modified(|passed| std::mem::replace(passed, count.max(*passed)) < count);
    }
}

/// Pauses the proposer until it is dropped. Requests are answered as by a node that does not lead.
pub struct Pause(Arc<Load>);

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A proposal that is not applied yet.
struct InFlight(Arc<Load>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Proposer {
    /// The proposer of a group, and its task, which ends with the last handle.
    pub fn new(
        params: &GroupParams,
        raft: Raft,
        state: Arc<GroupState>,
        gate: Arc<Gate>,
        times: Arc<Times>,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let has_odd_names = Arc::new(AtomicBool::new(true));
        Self::with_hint(params, (raft, state), (gate, times), has_odd_names)
    }

    /// Like [`Proposer::new`]. While `has_odd_names` says that the ledger has none, plain names are not checked.
    pub(super) fn with_hint(
        params: &GroupParams,
        (raft, state): (Raft, Arc<GroupState>),
        (gate, times): (Arc<Gate>, Arc<Times>),
        has_odd_names: Arc<AtomicBool>,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let screen = Screen::new(raft.clone(), state.clone(), has_odd_names);
        let (requests, queue) = mpsc::unbounded_channel();
        let node_id = params.node_id;
        let (log, room) = (params.log.clone(), params.room.clone());
        let load = Arc::<Load>::default();
        let task = Task {
            node_id,
            raft,
            state,
            gate,
            times: times.clone(),
            log,
            room,
            load: load.clone(),
            screen,
            proposals: 0,
            taken: 0,
            waiting: None,
        };
        (Self { requests, load, times }, task.run(queue))
    }

    /// Stops proposing until the returned guard is dropped.
    #[must_use]
    pub fn pause(&self) -> Pause {
        self.load.pauses.fetch_add(1, Ordering::AcqRel);
        Pause(self.load.clone())
    }

    /// Proposals that are not applied yet.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.load.in_flight.load(Ordering::Acquire)
    }

    /// Proposes a command and waits for its outcome. Admission bounds the number of callers that wait here.
    pub async fn propose(&self, command: Arc<PreparedCommand>) -> Proposed {
        let (request, answer) = Request::new(command);
        if !self.enqueue(request) {
            return Proposed::NotLeader(None);
        }
        answer.await
    }

    /// False: the proposer has ended.
    fn enqueue(&self, request: Request) -> bool {
        self.load.queued.fetch_add(1, Ordering::AcqRel);
        self.requests.send(request).is_ok()
    }

    /// Waits until the requests that are queued now are applied, placed or not.
    pub(super) async fn until_queue_applied(&self) {
        let queued = self.load.queued.load(Ordering::Acquire);
        // This handle owns the sender.
        drop(self.load.passed.subscribe().wait_for(|passed| *passed >= queued).await);
    }

    /// Proposes a cut, and returns its index when it is applied. It has no commands, so it need not wait in line.
    pub(super) async fn cut(&self, raft: &Raft, leader: u64, gate: &Gate) -> Result<u64, Refusal> {
        self.load.in_flight.fetch_add(1, Ordering::AcqRel);
        let _in_flight = InFlight(self.load.clone());
        let written = if self.load.pauses.load(Ordering::Acquire) > 0 {
            Err(NotDone::NotLeader(None))
        } else {
            let cut = ProposalBuilder::new(header(leader, gate, &self.times)).finish();
            write(raft, Proposal(cut), None, &self.times).await
        };
        written.map(|(_, index, _)| index).map_err(|not_done| match not_done {
            NotDone::NotLeader(_) => Refusal::new(Reason::NoLeader, "", "this node does not lead the group"),
            NotDone::Unknown(why) => Refusal::new(Reason::OutcomeUnknown, "", why),
        })
    }

    /// Proposes commands in one proposal, which is written in `term` or never. Returns the outcome of each, or none if nothing is proposed.
    pub(super) fn propose_together(
        &self,
        term: u64,
        commands: Vec<Arc<PreparedCommand>>,
    ) -> Vec<impl Future<Output = Proposed> + Send + use<>> {
        let (mut following, answers): (Vec<_>, Vec<_>) = commands.into_iter().map(Request::new).unzip();
        if following.is_empty() {
            return Vec::new();
        }
        let first = following.remove(0);
        let together = Some(Box::new(Together { term, following }));
        if self.enqueue(Request { together, ..first }) { answers } else { Vec::new() }
    }
}

struct Task {
    node_id: u64,
    raft: Raft,
    state: Arc<GroupState>,
    gate: Arc<Gate>,
    times: Arc<Times>,
    load: Arc<Load>,
    log: SegmentLog,
    room: Arc<DiskRoom>,
    screen: Screen,
    /// How many proposals it has begun.
    proposals: u64,
    /// How many requests it has taken from the queue.
    taken: u64,
    /// The request that goes on when nothing is in flight.
    waiting: Option<Request>,
}

impl Task {
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Request>) {
        let mut in_flight = FuturesUnordered::new();
        loop {
            if in_flight.is_empty() {
                self.load.pass(self.taken);
            }
            let first = match self.waiting.take() {
                Some(waiting) => {
                    while let Some(done) = in_flight.next().await {
                        self.screen.on_done(done);
                    }
                    if !self.screen.caught_up().await {
                        waiting.answer_not_leader();
                        continue;
                    }
                    waiting
                }
                None => tokio::select! {
                    biased;
                    Some(done) = in_flight.next(), if !in_flight.is_empty() => {
                        self.screen.on_done(done);
                        continue;
                    }
                    first = queue.recv(), if in_flight.len() < PROPOSALS_IN_FLIGHT_MAX => {
                        let Some(first) = first else { break };
                        self.taken += 1;
                        first
                    }
                },
            };
            if self.load.pauses.load(Ordering::Acquire) > 0 {
                first.answer_not_leader();
                continue;
            }
            in_flight.push(self.send(first, &mut queue));
        }
        while in_flight.next().await.is_some() {}
    }

    /// Merges the waiting requests into a proposal now; the returned future proposes it, and gives its number.
    fn send(
        &mut self,
        first: Request,
        queue: &mut mpsc::UnboundedReceiver<Request>,
    ) -> impl Future<Output = u64> + Send + use<> {
        self.proposals += 1;
        let number = self.proposals;
        let mut builder = ProposalBuilder::new(header(self.node_id, &self.gate, &self.times));
        let of_regime = self.times.of_regime();
        of_regime.iter().for_each(|command| builder.push_prepared(command));
        let own_commands = of_regime.iter().count();
        let (mut requests, mut bytes) = (Vec::new(), 0);
        let mut next = Some(first);
        // More requests may wait than fit into the last free space. The cluster's own records use the space that clients leave.
        let refusal = self.room.ensure(&self.log).err();
        let mut only_term = None;
        'merge: while let Some(request) = next {
            let term = request.together.as_ref().map(|together| together.term);
            only_term = only_term.or(term);
            if term.is_some() && term != only_term {
                request.answer_not_leader();
            } else if !request.is_abandoned() {
                let mut together = request.and_following();
                while let Some(request) = together.next() {
                    let screened = match &refusal {
                        Some(why) if request.command.is_clients() => Screened::Refuse(why.clone()),
                        _ => self.screen.check(number, &request.command),
                    };
                    match screened {
                        Screened::Pass => {
                            bytes += request.command.len_bytes();
                            requests.push(request);
                        }
                        // The client may have gone.
                        Screened::Refuse(why) => drop(request.reply.send(Proposed::Refused(why))),
                        // They cannot go into a later proposal. Their sender proposes them again when it has the answers of the others.
                        Screened::Wait if term.is_some() => {
                            request.answer_not_leader();
                            together.by_ref().for_each(Request::answer_not_leader);
                        }
                        Screened::Wait => {
                            self.waiting = Some(request);
                            break 'merge;
                        }
                    }
                }
            }
            next =
                if builder.len_bytes() + bytes < PROPOSAL_BYTES_MAX { queue.try_recv().ok() } else { None };
            self.taken += u64::from(next.is_some());
        }
        builder.reserve(bytes);
        requests.iter().for_each(|request| builder.push_prepared(&request.command));
        let proposal = Proposal(builder.finish());
        let is_geo = requests.iter().any(|request| self.state.class_of(&request.command) == Class::Geo);
        // Announced before it is proposed, so that the remote site gets the entry without delay.
        let geo_under_way = is_geo.then(|| self.gate.geo_under_way());
        let (raft, state, gate) = (self.raft.clone(), self.state.clone(), self.gate.clone());
        let times = self.times.clone();
        self.load.in_flight.fetch_add(1, Ordering::AcqRel);
        let in_flight = InFlight(self.load.clone());
        let taken = self.taken;
        async move {
            let in_flight = in_flight;
            if requests.is_empty() {
                return number;
            }
            let answer_all = |requests: Vec<Request>, with: &dyn Fn() -> Proposed| {
                // The client may have gone.
                requests.into_iter().for_each(|request| drop(request.reply.send(with())));
            };
            match write(&raft, proposal, only_term, &times).await {
                Ok((term, index, mut applied)) => {
                    // Otherwise a client would get the answer to another one's request.
                    let (made, asked) = (applied.outcomes.len(), own_commands + requests.len());
                    assert!(made == asked, "entry {index} has {made} outcomes for {asked} commands");
                    applied.outcomes.drain(..own_commands);
                    hand_over(&state, &gate, (term, index), applied, requests);
                }
                Err(NotDone::NotLeader(leader)) => answer_all(requests, &|| Proposed::NotLeader(leader)),
                Err(NotDone::Unknown(why)) => answer_all(requests, &|| Proposed::Unknown(why.clone())),
            }
            drop(geo_under_way);
            in_flight.0.pass(taken);
            number
        }
    }
}

fn header(leader: u64, gate: &Gate, times: &Times) -> ProposalHeader {
    let placed = gate.placed().known;
    ProposalHeader {
        leader,
        leader_clock_us: times.recorded_at_us(),
        city_watermark: placed.city,
        geo_watermark: placed.geo,
    }
}

enum NotDone {
    NotLeader(Option<u64>),
    Unknown(String),
}

/// Writes one proposal and waits until it is applied. With `only_term`, it is not written in any other term.
async fn write(
    raft: &Raft,
    mut proposal: Proposal,
    only_term: Option<u64>,
    times: &Times,
) -> Result<(u64, u64, Applied), NotDone> {
    for _ in 0..LEASE_RETRIES_MAX {
        let (responder, answer) = ProgressResponder::<TypeConfig, _>::complete_only();
        let sent = match only_term.map(CommittedLeaderId::new) {
            Some(leader) => raft.write(proposal.clone()).with_leader(leader).responder(responder).await,
            None => raft.client_write_ff(proposal.clone(), Some(responder)).await,
        };
        if sent.is_err() {
            return Err(NotDone::NotLeader(None));
        }
        match answer.await {
            Ok(Ok(done)) => return Ok((term_of(&done.log_id), done.log_id.index, done.data)),
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) if lease_expired(&forward) => {
                tokio::time::sleep(LEASE_RETRY).await;
                // The first answers of a majority show a new leader the other clocks, so the time to record may have changed.
                proposal = Proposal(ProposalBuilder::with_clock(&proposal.0, times.recorded_at_us()));
            }
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                return Err(NotDone::NotLeader(forward.leader_id));
            }
            Ok(Err(error)) => return Err(NotDone::Unknown(error.to_string())),
            // openraft drops an unused responder when it stops.
            Err(_) => return Err(NotDone::Unknown("Raft stopped under the proposal".into())),
        }
    }
    Err(NotDone::NotLeader(None))
}

pub(super) fn lease_expired(forward: &ForwardToLeader<TypeConfig>) -> bool {
    forward.reason == ForwardReason::LeaseExpired
}

/// Hands each request's outcome to the gate, under the class that its journal and the request demand.
fn hand_over(
    state: &GroupState,
    gate: &Gate,
    (term, index): (u64, u64),
    applied: Applied,
    requests: Vec<Request>,
) {
    let (mut city, mut geo) = (Vec::new(), Vec::new());
    for (outcome, request) in applied.outcomes.into_iter().zip(requests) {
        // An amendment may have raised the journal's class since the request was proposed.
        let booked_as = if let Outcome::Appended { class, .. } = outcome { class } else { Class::City };
        match state.class_of(&request.command).max(booked_as) {
            Class::City => city.push((outcome, request.reply)),
            Class::Geo => geo.push((outcome, request.reply)),
        }
    }
    for (class, pairs) in [(Class::City, city), (Class::Geo, geo)] {
        if !pairs.is_empty() {
            gate.hold(term, index, class, Box::new(move |release| answer(pairs, &release)));
        }
    }
}

fn answer(pairs: Vec<(Outcome, oneshot::Sender<Proposed>)>, release: &Release) {
    for (outcome, reply) in pairs {
        let proposed = match release {
            Release::Placed(attestation) => Proposed::Done { outcome, attestation: attestation.clone() },
            Release::Demoted => {
                Proposed::Unknown("leadership was lost before the entry was known to be placed".into())
            }
        };
        // The client may have gone. It finds the entry again by its key.
        drop(reply.send(proposed));
    }
}

/// Whether a read-index error names another leader, and which.
pub(super) fn forward_of<E>(error: &RaftError<TypeConfig, E>) -> Option<u64>
where
    E: openraft::TryAsRef<ForwardToLeader<TypeConfig>>,
{
    match error {
        RaftError::APIError(api) => api.try_as_ref().and_then(|forward| forward.leader_id),
        RaftError::Fatal(_) => None,
    }
}
