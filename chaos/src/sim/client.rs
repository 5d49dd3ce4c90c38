//! Connects clients to simulated nodes, and nodes to each other for clients' requests: `tercet_service::requests` without gRPC.
//!
//! Invariants: a request runs in the scope of the node that has it, so it dies with that node; an answer to a single append is given only
//! after the witness has checked the disks. The receipts of streams are left to the checker.

mod receipts;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use prost::Message;
use tercet_proto::canonical::sha256;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1;
use tercet_replica::raft::group::Group;
use tercet_replica::replica::Replica;
use tercet_service::requests::answer::answer;
use tercet_service::requests::append::{append, append_bundle, create_journal};
use tercet_service::requests::asker::Asker;
use tercet_service::requests::many::Many;
use tercet_service::requests::permission::ensure_within_role;
use tercet_service::requests::question::{self, Asks, Question};
use tercet_service::requests::route::{Effect, REQUEST_TIMEOUT};
use tercet_service::requests::service::Service;
use tercet_service::requests::stream::StreamOrder;
use tercet_service::requests::turn::{geo_group, in_turn};
use tercet_service::requests::{
    Caller, Forward, ForwardBundle, Forwarded, StreamAnswer, Unanswered, balances, days, entries, read,
};
use tercet_service::turns::{self, Place};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::receipts::show;
use super::net::{CLIENTS, Net};
use crate::history::{EntrySeen, Hash32, Outcome};
use crate::sim::invariants::Witness;
use crate::workload::{self, Known, Ledger, hash, head_seen, journal as journal_request};

/// The network's error when a node does not run.
const REFUSED: &str = "connection refused";
/// How long a tail waits for entries.
const TAIL_WINDOW: Duration = Duration::from_millis(400);

/// A client's request.
#[derive(Clone)]
enum Wanted {
    Append(v1::AppendRequest),
    Head(String),
    Behind(String, Known),
}

/// Numbers and names of the nodes that clients may ask. Once a core is healed, only its nodes are in the list. So the liveness
/// check measures the cluster, and not how long clients try nodes that are still cut off.
pub type Contacts = Arc<Mutex<Vec<(u64, String)>>>;

/// One client's connection to the cluster.
pub struct SimLedger {
    /// The network.
    pub net: Net,
    /// The witness that checks the answers.
    pub witness: Arc<Witness>,
    /// The nodes that may be asked.
    pub nodes: Contacts,
    /// The position of the node that is asked now.
    pub current: AtomicUsize,
    /// How long a client waits.
    pub patience: Duration,
}

impl SimLedger {
    /// One attempt to append. A definite refusal also comes as it is, with its metadata.
    pub(super) async fn append_in_full(&self, request: &v1::AppendRequest) -> (Outcome, Option<Refusal>) {
        self.ask(Wanted::Append(request.clone())).await
    }

    async fn ask(&self, wanted: Wanted) -> (Outcome, Option<Refusal>) {
        let writes = matches!(wanted, Wanted::Append(_));
        let (node, _) = self.node();
        let (net, witness) = (self.net.clone(), self.witness.clone());
        let asked = self.net.ask_service(CLIENTS, node, "client's request", move |service| {
            serve(Desk::new(service, &net, &witness, 0), wanted.clone())
        });
        let mut in_full = None;
        let outcome = match timeout(self.patience, asked).await {
            Ok(Ok(Ok(outcome))) => outcome,
            Ok(Ok(Err(refusal))) if refusal.reason == Reason::OutcomeUnknown => unknown(refusal.to_string()),
            Ok(Ok(Err(refusal))) => {
                let refusal = in_full.insert(refusal);
                refused(refusal.reason, refusal.to_string())
            }
            Ok(Err(why)) if why == REFUSED || !writes => refused(Reason::NoLeader, why),
            Ok(Err(why)) => unknown(why),
            Err(_) => unknown("no answer in time"),
        };
        self.net.trace().event(format_args!("a client hears {}", heard(&outcome)));
        (outcome, in_full)
    }

    /// Asks for a new journal. False: it is not certain that there is one.
    pub async fn create_journal(&self, name: &str, class: v1::DurabilityClass) -> bool {
        let (node, _) = self.node();
        let (net, witness) = (self.net.clone(), self.witness.clone());
        let request = journal_request(name, class);
        let asked = self.net.ask_service(CLIENTS, node, "client's request", move |service| {
            made(Desk::new(service, &net, &witness, 0), request.clone())
        });
        let made = timeout(self.patience, asked).await;
        self.net.trace().event(format_args!("a client asks for the journal {name}: {made:?}"));
        matches!(made, Ok(Ok(Ok(_))))
    }

    /// Reads all balances from the next node in turn; returns them with its name. None: the node refused, or did not answer.
    pub async fn read_balances(
        &self,
        journal: &str,
        consistency: v1::Consistency,
    ) -> Option<(String, v1::GetBalancesResponse)> {
        self.current.fetch_add(1, Ordering::Relaxed);
        let (node, name) = self.node();
        let (net, witness) = (self.net.clone(), self.witness.clone());
        let request = v1::GetBalancesRequest {
            journal: journal.to_owned(),
            consistency: consistency.into(),
            ..Default::default()
        };
        let asked = self.net.ask_service(CLIENTS, node, "client's request", move |service| {
            balance_page(Desk::new(service, &net, &witness, 0), request.clone())
        });
        let shown = timeout(self.patience, asked).await.ok()?.ok()?.ok()?;
        self.net.trace().event(format_args!("{name} shows {consistency:?} balances: {shown:?}"));
        Some((name, shown))
    }

    /// One attempt of a read whose answer is one message.
    pub(super) async fn read<Q: Asks>(&self, request: &Q) -> Result<Q::Answer, Refusal> {
        let answer = Q::answer(self.call(&request.question(), answered).await?);
        answer.ok_or_else(|| Refusal::new(Reason::Internal, "", "the answer to another question"))
    }

    /// One attempt of an append.
    pub(super) async fn append_once(
        &self,
        request: &v1::AppendRequest,
    ) -> Result<v1::AppendResponse, Refusal> {
        self.call(request, appended).await
    }

    /// Sends independent appends in one message. No answers: the message or its answer was lost.
    pub(super) async fn many(&self, requests: Vec<v1::AppendRequest>) -> Vec<StreamAnswer> {
        self.call(&requests, appended_many).await.unwrap_or_default()
    }

    /// One attempt of a read. Returns the number of its entries.
    pub(super) async fn count_read(&self, request: &v1::ReadRequest) -> Result<u64, Refusal> {
        self.call(request, counted).await
    }

    /// One attempt to read a frozen date.
    pub(super) async fn read_day(&self, request: &v1::GetDayRequest) -> Result<v1::GetDayResponse, Refusal> {
        self.call(request, day).await
    }

    /// The first entries of a tail. None come if it has none within [`TAIL_WINDOW`].
    pub(super) async fn tail(&self, request: &v1::TailRequest) -> Result<Vec<v1::StoredEntry>, Refusal> {
        self.call(request, tailed).await
    }

    /// One attempt of some work at the node that is asked now.
    pub(super) async fn call<M: Clone + Send + 'static, T: Send + 'static>(
        &self,
        request: &M,
        work: fn(Desk, M) -> Answer<T>,
    ) -> Result<T, Refusal> {
        let (net, witness, request) = (self.net.clone(), self.witness.clone(), request.clone());
        let asked = self.net.ask_service(CLIENTS, self.node().0, "client's request", move |service| {
            work(Desk::new(service, &net, &witness, 0), request.clone())
        });
        let answer = timeout(self.patience, asked).await.unwrap_or_else(|_| Err("no answer in time".into()));
        let answer = answer.unwrap_or_else(|why| Err(Refusal::new(Reason::NoLeader, "", why)));
        if let Err(refusal) = &answer {
            self.net.trace().event(format_args!("a read is refused: {refusal}"));
        }
        answer
    }

    fn node(&self) -> (u64, String) {
        let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let at = self.current.load(Ordering::Relaxed) % nodes.len().max(1);
        nodes.get(at).cloned().unwrap_or((CLIENTS, String::new()))
    }
}

impl Ledger for SimLedger {
    async fn append(&self, request: &v1::AppendRequest) -> Outcome {
        self.append_in_full(request).await.0
    }

    async fn append_stream(
        &self,
        requests: &[v1::AppendRequest],
        mut on_outcome: impl FnMut(Outcome) + Send,
    ) {
        let (net, witness, sent) = (self.net.clone(), self.witness.clone(), requests.to_vec());
        let asked = self.net.ask_service(CLIENTS, self.node().0, "client's request", move |service| {
            streamed(Desk::new(service, &net, &witness, 0), sent.clone())
        });
        // Long enough to hear what the node does behind an unknown outcome.
        let answers = timeout(REQUEST_TIMEOUT + self.patience, asked).await;
        for (at, request) in requests.iter().enumerate() {
            let outcome = match &answers {
                Ok(Ok(answers)) => match &answers[at] {
                    Ok(response) => workload::appended(request, response.receipts.clone()),
                    Err(said) => match Reason::parse(&said.reason) {
                        Some(Reason::OutcomeUnknown) | None => unknown(&said.message),
                        Some(reason) => refused(reason, &said.message),
                    },
                },
                Ok(Err(why)) if why == REFUSED => refused(Reason::NoLeader, why),
                Ok(Err(why)) => unknown(why),
                Err(_) => unknown("no answer in time"),
            };
            self.net.trace().event(format_args!("a stream hears {}", heard(&outcome)));
            on_outcome(outcome);
        }
    }

    async fn read_head(&self, journal: &str) -> Outcome {
        self.ask(Wanted::Head(journal.to_owned())).await.0
    }

    async fn read_behind(&self, journal: &str, known: Known) -> Outcome {
        self.ask(Wanted::Behind(journal.to_owned(), known)).await.0
    }

    fn via(&self) -> String {
        self.node().1
    }

    fn move_on(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }
}

/// An answer in one line, for the trace; different answers have different lines.
fn heard(outcome: &Outcome) -> String {
    let Outcome::Entries { head, entries } = outcome else { return format!("{outcome:?}") };
    let bytes: Vec<u8> =
        entries.iter().flat_map(|seen| seen.seq.to_le_bytes().into_iter().chain(seen.entry_hash.0)).collect();
    format!("{} entries up to {head}: {:?}", entries.len(), Hash32(sha256(&bytes)))
}

fn refused(reason: Reason, message: impl Into<String>) -> Outcome {
    Outcome::Refused { reason: reason.as_str().to_owned(), message: message.into() }
}

fn unknown(message: impl Into<String>) -> Outcome {
    Outcome::Unknown { message: message.into() }
}

/// One request at one node.
pub(super) struct Desk {
    pub(super) replica: Arc<Replica>,
    service: Arc<Service>,
    caller: Caller,
    pub(super) way: Way,
}

/// Forwards one request from this node to others.
pub(super) struct Way {
    node: u64,
    net: Net,
    witness: Arc<Witness>,
    /// Another node has answered, so the answer is not this node's.
    is_answered: AtomicBool,
}

impl Desk {
    pub(super) fn new(service: Arc<Service>, net: &Net, witness: &Arc<Witness>, hops: u32) -> Self {
        let way = Way::new(service.id(), net, witness);
        Self { replica: service.replica.clone(), service, caller: Caller { hops, author: None }, way }
    }

    /// Waits for the turn of a client's append, as the gRPC service does.
    async fn turn_of(&self, request: &v1::AppendRequest) -> Result<Option<Place>, Refusal> {
        let Some(turns) = self.way.net.turns(self.way.node).filter(|_| self.caller.hops == 0) else {
            return Ok(None);
        };
        let (bytes, patience) = (request.encoded_len(), None);
        turns.take(turns::Message { connection: 0, bytes, patience, is_call: true }).await.map(Some)
    }

    pub(super) fn asker(&self) -> Asker {
        Asker { caller: self.caller.clone(), connection: None }
    }
}

pub(super) type Answer<T> = BoxFuture<'static, Result<T, Refusal>>;

/// Handles a client's request as the gRPC service does.
fn serve(desk: Desk, wanted: Wanted) -> Answer<Outcome> {
    async move {
        match wanted {
            Wanted::Append(request) => {
                let response = appended(desk, request.clone()).await?;
                Ok(workload::appended(&request, response.receipts))
            }
            Wanted::Head(name) => {
                let request = v1::GetJournalRequest { name, ..Default::default() };
                Ok(head_seen(journal(desk, request).await?))
            }
            Wanted::Behind(journal, known) => {
                let (from_seq, after_chain_hash) = (known.seq + 1, known.after_chain_hash());
                let request = v1::ReadRequest { journal, from_seq, after_chain_hash, ..Default::default() };
                let mut feed = entries::read(&desk.replica, &desk.way, desk.asker(), &request).await?;
                let (mut head, mut seen) = (known.seq, Vec::new());
                while let Some(message) = feed.next().await {
                    let (message, _room) = message?;
                    head = message.head_seq;
                    let entry =
                        |one: &v1::StoredEntry| EntrySeen { seq: one.seq, entry_hash: hash(&one.entry_hash) };
                    seen.extend(message.entries.iter().map(entry));
                }
                Ok(Outcome::Entries { head, entries: seen })
            }
        }
    }
    .boxed()
}

/// Decodes a request as the gRPC service does.
fn over_the_wire(request: &v1::AppendRequest) -> Result<Submission, Refusal> {
    Ok(Submission::decode(request.encode_to_vec().into())?)
}

/// Appends, and lets the witness check before the appending node answers.
fn appended(desk: Desk, request: v1::AppendRequest) -> Answer<v1::AppendResponse> {
    async move {
        let (begun, groups) = (Instant::now(), desk.replica.groups.running());
        let (turn, geo) = (
            desk.turn_of(&request).await?,
            geo_group(&desk.replica, &request.journal, request.durability_class()),
        );
        let appending = pin!(append(&desk.service, &desk.way, desk.caller, over_the_wire(&request)?));
        let response = in_turn(turn, geo.as_deref(), false, appending).await?;
        let holds = |group: &&Arc<Group>| group.state().ledger().journal(&request.journal).is_some();
        if let (Some(group), false) =
            (groups.iter().find(holds), desk.way.is_answered.load(Ordering::Relaxed))
        {
            show(&desk.way.witness, group, (&request, &response), begun);
        }
        Ok(response)
    }
    .boxed()
}

/// The same for a caller who is known by a certificate. The node that takes the request checks the caller's role.
pub(super) fn appended_by(
    mut desk: Desk,
    (author, request): (Option<Arc<str>>, v1::AppendRequest),
) -> Answer<v1::AppendResponse> {
    desk.caller.author = author;
    async move {
        if desk.caller.hops == 0 {
            ensure_within_role(&desk.replica, desk.caller.author(), &over_the_wire(&request)?)?;
        }
        appended(desk, request).await
    }
    .boxed()
}

/// Handles a stream of appends as the gRPC service does. Its requests arrive in pairs, two milliseconds apart.
fn streamed(desk: Desk, requests: Vec<v1::AppendRequest>) -> BoxFuture<'static, Vec<StreamAnswer>> {
    async move {
        let order = StreamOrder::new(desk.caller.clone(), false);
        let (desk, order, mut answers) = (&desk, &order, Vec::new());
        let (first, mut before) = tokio::sync::oneshot::channel();
        drop(first);
        for (at, request) in requests.into_iter().enumerate() {
            let (submitted, next) = tokio::sync::oneshot::channel::<()>();
            let before = std::mem::replace(&mut before, next);
            answers.push(async move {
                // Closed when the request before has its ticket.
                let _closed = before.await;
                if at % 2 == 1 {
                    sleep(Duration::from_millis(2)).await;
                }
                let ticket = order.submit(&desk.service, over_the_wire(&request));
                drop(submitted);
                order.answer(&desk.service, &desk.way, ticket).await
            });
        }
        join_all(answers).await
    }
    .boxed()
}

fn appended_many(desk: Desk, requests: Vec<v1::AppendRequest>) -> Answer<Vec<StreamAnswer>> {
    async move {
        let mut many = Many::new(&desk.service, &desk.caller, requests.len());
        requests.iter().for_each(|request| many.push(over_the_wire(request)));
        Ok(many.append(&desk.way, false).await)
    }
    .boxed()
}

fn counted(desk: Desk, request: v1::ReadRequest) -> Answer<u64> {
    async move {
        let (mut feed, mut count) =
            (entries::read(&desk.replica, &desk.way, desk.asker(), &request).await?, 0);
        while let Some(message) = feed.next().await {
            count += message?.0.entries.len() as u64;
        }
        Ok(count)
    }
    .boxed()
}

fn bundled(desk: Desk, bundle: v1::PeerBundle) -> Answer<v1::PeerBundleAnswer> {
    async move { Ok(append_bundle(&desk.service, &desk.way, &desk.caller, bundle).await) }.boxed()
}

/// The other methods of the gRPC service. They are functions, because a forwarded request calls them again.
pub(super) fn made(desk: Desk, request: v1::CreateJournalRequest) -> Answer<v1::Journal> {
    async move { create_journal(&desk.service, &desk.way, desk.caller, request).await }.boxed()
}

fn journal(desk: Desk, request: v1::GetJournalRequest) -> Answer<v1::Journal> {
    async move { read::get_journal(&desk.replica, &desk.way, &desk.asker(), &request).await }.boxed()
}

pub(super) fn answered(desk: Desk, question: Question) -> Answer<question::Answer> {
    async move { answer(&question, &desk.replica, &desk.way, &desk.asker()).await }.boxed()
}

fn balance_page(desk: Desk, request: v1::GetBalancesRequest) -> Answer<v1::GetBalancesResponse> {
    async move { Ok(balances::get_balances(&desk.replica, &desk.way, &desk.asker(), &request).await?.0) }
        .boxed()
}

fn day(desk: Desk, request: v1::GetDayRequest) -> Answer<v1::GetDayResponse> {
    async move { Ok(days::get_day(&desk.replica, &desk.way, &desk.asker(), &request).await?.0) }.boxed()
}

fn tailed(desk: Desk, request: v1::TailRequest) -> Answer<Vec<v1::StoredEntry>> {
    async move {
        let (_running, stopping) = watch::channel(false);
        let mut feed = entries::tail(&desk.replica, &desk.way, desk.asker(), &request, stopping).await?;
        while let Ok(Some(message)) = timeout(TAIL_WINDOW, feed.next()).await {
            let (message, _room) = message?;
            if !message.entries.is_empty() {
                return Ok(message.entries);
            }
        }
        Ok(Vec::new())
    }
    .boxed()
}

impl Way {
    pub(super) fn new(node: u64, net: &Net, witness: &Arc<Witness>) -> Self {
        Self { node, net: net.clone(), witness: witness.clone(), is_answered: AtomicBool::new(false) }
    }

    /// Forwards a request to another node.
    async fn ask<M: Clone + Send + 'static, T: Send + 'static>(
        &self,
        to: u64,
        hops: u32,
        request: &M,
        work: fn(Desk, M) -> Answer<T>,
    ) -> Forwarded<T, Refusal> {
        let (net, witness, request) = (self.net.clone(), self.witness.clone(), request.clone());
        let sent = self.net.ask_service(self.node, to, "forwarded request", move |service| {
            work(Desk::new(service, &net, &witness, hops + 1), request.clone())
        });
        match sent.await {
            Ok(Ok(answer)) => {
                self.is_answered.store(true, Ordering::Relaxed);
                Ok(answer)
            }
            Ok(Err(refusal)) => Err(Unanswered::Refused(refusal)),
            Err(why) => Err(Unanswered::Lost { never_sent: why == REFUSED, why }),
        }
    }
}

impl Forward for Way {
    type Refused = Refusal;

    async fn append(
        &self,
        to: u64,
        caller: &Caller,
        request: &Submission,
        _effect: Effect,
    ) -> Forwarded<v1::AppendResponse, Refusal> {
        self.ask(to, caller.hops, &(caller.author.clone(), request.message().into_owned()), appended_by).await
    }

    async fn create_journal(
        &self,
        to: u64,
        hops: u32,
        request: &v1::CreateJournalRequest,
    ) -> Forwarded<v1::Journal, Refusal> {
        self.ask(to, hops, request, made).await
    }

    async fn ask(&self, to: u64, hops: u32, question: Question) -> Forwarded<question::Answer, Refusal> {
        self.ask(to, hops, &question, answered).await
    }
}

impl ForwardBundle for Way {
    async fn append_bundle(
        &self,
        to: u64,
        caller: &Caller,
        bundle: v1::PeerBundle,
        _effect: Effect,
    ) -> Forwarded<v1::PeerBundleAnswer, Refusal> {
        self.ask(to, caller.hops, &bundle, bundled).await
    }

    fn message(refusal: Refusal) -> v1::Refusal {
        refusal.into_message()
    }
}
