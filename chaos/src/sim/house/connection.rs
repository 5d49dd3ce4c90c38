//! Runs a command against the simulated cluster, kills it at some call, and repeats it as its user would.
//!
//! Invariant: a command is killed before a call, during it, or after its answer. A request that is on its way still arrives.

mod control;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt, future};
use tercet_clearing::Reads;
use tercet_clearing::{Context, Failure, FailureKind, Host, Journals, Reply};
use tercet_proto::client::{ClientError, Found, Statement};
use tercet_proto::reason::{Outcome, Reason, Retry};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_service::requests::find;
use tercet_service::requests::question::Asks;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::House;
use crate::sim::client::{Answer, Desk, SimLedger, appended_by, made};
use crate::sim::cluster::Cluster;
use crate::sim::local::{first_topology, read_all, topology_at, whole_statement};
use crate::sim::node::SimNode;
use crate::workload::Ledger;

pub(in crate::sim) const OPERATORS: [&str; 2] = ["human/op1", "human/op2"];
pub(super) const WRITER: &str = "svc/gateway";
pub(super) const DELIVERER: &str = "svc/deliverer";
pub(in crate::sim) const ACCESS: &str = "\
[[grants]]
who = 'human/op*'
roles = ['reader', 'writer', 'clearing-operator']
journals = ['*']
[[grants]]
who = 'human/op*'
roles = ['operator']
[[grants]]
who = 'human/sec*'
roles = ['security-admin']
[[grants]]
who = 'svc/gateway'
roles = ['reader', 'writer']
journals = ['*']
[[grants]]
who = 'svc/deliverer'
roles = ['deliverer']
journals = ['*']
";

const PATIENCE: Duration = Duration::from_secs(1);
/// How often a call is tried.
const ATTEMPTS: u32 = 12;
/// How often a user runs a command.
const RUNS: u32 = 30;
/// How many of those runs may be killed.
const MORTAL_RUNS: u32 = 3;

/// One run of a command.
pub(in crate::sim) struct Connection {
    ledger: SimLedger,
    nodes: Vec<Arc<SimNode>>,
    author: Arc<str>,
    topology: v1::TopologyInfo,
    /// Three for each call that the command survives, and the moment of its death in the next. Below 0 it is not killed.
    life: AtomicI64,
    killed: Notify,
    nonce: AtomicU64,
}

impl House<'_> {
    /// Runs a command until it has succeeded, or has failed in a way that no repetition changes.
    pub(super) async fn command<T>(
        &self,
        author: &str,
        work: impl AsyncFn(Context<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut last = Failure::failed("it was killed");
        for run in 0..RUNS {
            let connection = self.connect(author, run < MORTAL_RUNS && self.draw(2) == 0);
            let context = Context { journals: &connection, host: &connection };
            tokio::select! {
                biased;
                () = connection.killed.notified() => self.count("kills"),
                ended = Box::pin(work(context)) => match ended {
                    Err(failure) if may_pass(&failure) => last = failure,
                    ended => return ended,
                },
            }
            self.pause(30).await;
        }
        Err(last)
    }

    fn connect(&self, author: &str, is_mortal: bool) -> Connection {
        // Short commands make few calls, and long ones many.
        let life = self.draw(3 << self.draw(7)).cast_signed();
        let connection =
            Connection::new(self.cluster, author, u32::try_from(self.draw(5)).unwrap_or_default());
        Connection {
            life: AtomicI64::new(if is_mortal { life } else { -1 }),
            nonce: AtomicU64::new(self.draw(u64::MAX / 2)),
            ..connection
        }
    }
}

fn may_pass(failure: &Failure) -> bool {
    matches!(failure.kind, FailureKind::Failed | FailureKind::Unknown | FailureKind::InPart)
        || failure.refusal.as_ref().is_some_and(|refusal| refusal.reason.retry() == Retry::SameRequest)
}

impl Connection {
    /// One that is never killed. `client` chooses the node that it asks first.
    pub(in crate::sim) fn new(cluster: &Cluster, author: &str, client: u32) -> Self {
        let common = &cluster.common;
        Self {
            ledger: cluster.ledger(client, PATIENCE),
            nodes: common.voters.iter().filter_map(|id| cluster.node(*id).cloned()).collect(),
            author: author.into(),
            topology: first_topology(common),
            life: AtomicI64::new(-1),
            killed: Notify::new(),
            nonce: AtomicU64::new(0),
        }
    }

    /// How many calls have begun, if it is never killed.
    #[cfg(test)]
    pub(super) fn calls(&self) -> i64 {
        (-1 - self.life.load(Ordering::Relaxed)) / 3
    }

    /// Ends when the command is killed, after `life` thirds of a call.
    pub(in crate::sim) async fn die_after(&self, life: u64) {
        self.life.store(life.cast_signed(), Ordering::Relaxed);
        self.killed.notified().await;
    }

    /// Repeats a call as the client does, unless the command dies in it.
    async fn call<T, F>(&self, writes: bool, attempt: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        match self.life.fetch_sub(3, Ordering::Relaxed) {
            0 => {}
            1 => drop(timeout(Duration::from_millis(1), attempt()).await),
            2 => drop(attempt().await),
            _ => return self.repeat(writes, attempt).await,
        }
        self.killed.notify_one();
        future::pending().await
    }

    async fn repeat<T, F>(&self, writes: bool, attempt: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let refusal = match attempt().await {
                Ok(answer) => return Ok(answer),
                Err(refusal) => refusal,
            };
            let may_pass = refusal.reason.retry() == Retry::SameRequest;
            if may_pass && attempts < ATTEMPTS {
                self.ledger.move_on();
                sleep(Duration::from_millis(100)).await;
                continue;
            }
            // Here a lost answer looks like NO_LEADER.
            let refusal = if writes && attempts > 1 { refusal.after_unknown_attempt() } else { refusal };
            return Err(match refusal.reason.outcome() {
                Outcome::Definite => ClientError::Refused(refusal),
                Outcome::Unknown => ClientError::Unknown { message: refusal.message, attempts },
            });
        }
    }

    fn ask<'a, Q: Asks + Send + 'a>(&'a self, request: Q) -> Reply<'a, Q::Answer> {
        async move { self.call(false, || self.ledger.read(&request)).await }.boxed()
    }

    fn run<M, T>(&self, writes: bool, request: M, work: fn(Desk, M) -> Answer<T>) -> Reply<'_, T>
    where
        M: Clone + Send + Sync + 'static,
        T: Send + 'static,
    {
        async move { self.call(writes, || self.ledger.call(&request, work)).await }.boxed()
    }
}

fn find_all(desk: Desk, request: v1::FindEntriesRequest) -> Answer<Found> {
    async move {
        let mut steps = find::find_entries(&desk.replica, &desk.way, desk.asker(), &request).await?;
        let mut whole = Found::default();
        while let Some(step) = steps.next().await {
            let (part, _room) = step?;
            whole.period = part.period.unwrap_or(whole.period);
            whole.entries.extend(part.entries);
        }
        Ok(whole)
    }
    .boxed()
}

impl Reads for Connection {
    fn topology(&self) -> Reply<'_, v1::TopologyInfo> {
        let first = self.topology.clone();
        future::ok(match self.leader(0).and_then(|node| node.desk()) {
            Some((_, replica)) => topology_at(&replica, first),
            None => first,
        })
        .boxed()
    }

    fn access(&self) -> Reply<'_, v1::AccessTable> {
        let table = self.recorded_access().unwrap_or_else(|| v1::AccessTable {
            version: 1,
            toml: ACCESS.into(),
            ..Default::default()
        });
        let denied = || {
            ClientError::Refused(Refusal::new(Reason::PermissionDenied, "", "only operators see the table"))
        };
        future::ready(OPERATORS.contains(&&*self.author).then_some(table).ok_or_else(denied)).boxed()
    }

    fn get_journal<'a>(&'a self, name: &'a str) -> Reply<'a, v1::Journal> {
        self.ask(v1::GetJournalRequest { name: name.to_owned(), ..Default::default() })
    }

    fn get_entry(&self, request: v1::GetEntryRequest) -> Reply<'_, v1::StoredEntry> {
        self.ask(request)
    }

    fn read(&self, request: v1::ReadRequest) -> BoxStream<'_, Result<v1::StoredEntry, ClientError>> {
        self.run(false, request, read_all)
            .map_ok(|all| stream::iter(all).map(Ok))
            .try_flatten_stream()
            .boxed()
    }

    fn session<'a>(&'a self, journal: &'a str, number: u32) -> Reply<'a, v1::Session> {
        self.ask(v1::GetSessionRequest { journal: journal.to_owned(), number, ..Default::default() })
    }

    fn accounts_page<'a>(
        &'a self,
        request: &'a v1::ListAccountsRequest,
    ) -> Reply<'a, v1::ListAccountsResponse> {
        self.ask(request.clone())
    }

    fn positions_page<'a>(
        &'a self,
        request: &'a v1::GetPositionsRequest,
    ) -> Reply<'a, v1::GetPositionsResponse> {
        self.ask(request.clone())
    }

    fn statement<'a>(
        &'a self,
        request: &'a v1::GetStatementRequest,
        _: &'a (dyn Fn() + Sync),
    ) -> Reply<'a, Statement> {
        self.run(false, request.clone(), whole_statement)
    }

    fn nonce(&self) -> u64 {
        self.nonce.fetch_add(1, Ordering::Relaxed)
    }
}

impl Journals for Connection {
    fn create_journal(&self, request: v1::CreateJournalRequest) -> Reply<'_, v1::Journal> {
        self.run(true, request, made)
    }

    fn journal_to_deliver<'a>(&'a self, name: &'a str) -> Reply<'a, v1::Journal> {
        self.ask(v1::GetJournalRequest { name: name.to_owned(), with_delivery: true, ..Default::default() })
    }

    fn append(&self, request: v1::AppendRequest) -> Reply<'_, v1::AppendResponse> {
        self.run(true, (Some(self.author.clone()), request), appended_by)
    }

    fn find_entries<'a>(&'a self, request: &'a v1::FindEntriesRequest) -> Reply<'a, Found> {
        self.run(false, request.clone(), find_all)
    }
}

impl Host for Connection {
    /// The oracle judges what happens to the money, whatever was said about it.
    fn notify(&self, _: tercet_clearing::Notice, _: &str) {}

    fn now_s(&self) -> i64 {
        self.ledger.net.trace().now_s()
    }
}
