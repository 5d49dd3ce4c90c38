//! What clearing needs of its surroundings: the cluster's journals, and the program that it runs in.
//!
//! Invariant: every read is linearizable, and a call is repeated until it has a definite answer or its time is up.

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tercet_proto::client::{Client, ClientError, Found, Statement};
use tercet_proto::limits::{MAX_ACCOUNT_PAGE, MAX_BALANCE_PAGE};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::failure::Failure;

/// The answer to a call.
pub type Reply<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

/// The reads that a plan makes. They mean what the RPCs of the same names mean.
pub trait Reads: Send + Sync {
    /// The nodes, and whether their site is alone.
    fn topology(&self) -> Reply<'_, v1::TopologyInfo>;
    /// The access table.
    fn access(&self) -> Reply<'_, v1::AccessTable>;
    /// A journal's settings and head.
    fn get_journal<'a>(&'a self, name: &'a str) -> Reply<'a, v1::Journal>;
    /// One entry.
    fn get_entry(&self, request: v1::GetEntryRequest) -> Reply<'_, v1::StoredEntry>;
    /// A range of entries.
    fn read(&self, request: v1::ReadRequest) -> BoxStream<'_, Result<v1::StoredEntry, ClientError>>;
    /// A session. 0: the open one.
    fn session<'a>(&'a self, journal: &'a str, number: u32) -> Reply<'a, v1::Session>;
    /// A page of the declared accounts.
    fn accounts_page<'a>(
        &'a self,
        request: &'a v1::ListAccountsRequest,
    ) -> Reply<'a, v1::ListAccountsResponse>;
    /// A page of a session's positions.
    fn positions_page<'a>(
        &'a self,
        request: &'a v1::GetPositionsRequest,
    ) -> Reply<'a, v1::GetPositionsResponse>;
    /// A whole statement. `waiting` is called while a day file is being built.
    fn statement<'a>(
        &'a self,
        request: &'a v1::GetStatementRequest,
        waiting: &'a (dyn Fn() + Sync),
    ) -> Reply<'a, Statement>;
    /// A number from which a key is made that no other caller can have used.
    fn nonce(&self) -> u64;
}

/// All calls that clearing makes.
pub trait Journals: Reads {
    /// Makes a journal.
    fn create_journal(&self, request: v1::CreateJournalRequest) -> Reply<'_, v1::Journal>;
    /// The same with [`v1::Journal::delivery`], unless a node is too old for that.
    fn journal_to_deliver<'a>(&'a self, name: &'a str) -> Reply<'a, v1::Journal> {
        self.get_journal(name)
    }
    /// Appends entries.
    fn append(&self, request: v1::AppendRequest) -> Reply<'_, v1::AppendResponse>;
    /// All entries with one of some references.
    fn find_entries<'a>(&'a self, request: &'a v1::FindEntriesRequest) -> Reply<'a, Found>;
}

impl dyn Journals + '_ {
    /// All declared accounts of a journal.
    pub async fn accounts(&self, journal: &str) -> Result<Vec<v1::Account>, ClientError> {
        (self as &dyn Reads).accounts(journal).await
    }

    /// All positions of a closed session, as one page.
    pub async fn positions(
        &self,
        journal: &str,
        session: u32,
    ) -> Result<v1::GetPositionsResponse, ClientError> {
        (self as &dyn Reads).positions(journal, session).await
    }
}

impl dyn Reads + '_ {
    /// All declared accounts of a journal.
    pub async fn accounts(&self, journal: &str) -> Result<Vec<v1::Account>, ClientError> {
        let mut request = v1::ListAccountsRequest {
            journal: journal.to_owned(),
            page_size: MAX_ACCOUNT_PAGE,
            ..Default::default()
        };
        let mut accounts = Vec::new();
        loop {
            let page = self.accounts_page(&request).await?;
            accounts.extend(page.accounts);
            if page.next_page_token.is_empty() {
                return Ok(accounts);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// All positions of a closed session, as one page.
    pub async fn positions(
        &self,
        journal: &str,
        session: u32,
    ) -> Result<v1::GetPositionsResponse, ClientError> {
        let (journal, page_size) = (journal.to_owned(), MAX_BALANCE_PAGE);
        let mut request = v1::GetPositionsRequest { journal, session, page_size, ..Default::default() };
        let mut whole = self.positions_page(&request).await?;
        while !whole.next_page_token.is_empty() {
            request.page_token = whole.next_page_token;
            let page = self.positions_page(&request).await?;
            whole.positions.extend(page.positions);
            whole.next_page_token = page.next_page_token;
        }
        Ok(whole)
    }
}

impl Reads for Client {
    fn topology(&self) -> Reply<'_, v1::TopologyInfo> {
        self.topology().boxed()
    }

    fn access(&self) -> Reply<'_, v1::AccessTable> {
        self.access().boxed()
    }

    fn get_journal<'a>(&'a self, name: &'a str) -> Reply<'a, v1::Journal> {
        self.get_journal(name, v1::Consistency::Linearizable).boxed()
    }

    fn get_entry(&self, request: v1::GetEntryRequest) -> Reply<'_, v1::StoredEntry> {
        self.get_entry(request).boxed()
    }

    fn read(&self, request: v1::ReadRequest) -> BoxStream<'_, Result<v1::StoredEntry, ClientError>> {
        self.read(request)
    }

    fn session<'a>(&'a self, journal: &'a str, number: u32) -> Reply<'a, v1::Session> {
        self.session(journal, number).boxed()
    }

    fn accounts_page<'a>(
        &'a self,
        request: &'a v1::ListAccountsRequest,
    ) -> Reply<'a, v1::ListAccountsResponse> {
        self.accounts_page(request).boxed()
    }

    fn positions_page<'a>(
        &'a self,
        request: &'a v1::GetPositionsRequest,
    ) -> Reply<'a, v1::GetPositionsResponse> {
        self.positions_page(request).boxed()
    }

    fn statement<'a>(
        &'a self,
        request: &'a v1::GetStatementRequest,
        waiting: &'a (dyn Fn() + Sync),
    ) -> Reply<'a, Statement> {
        async move { self.statement(request, &|_| waiting()).await }.boxed()
    }

    fn nonce(&self) -> u64 {
        rand::random()
    }
}

impl Journals for Client {
    fn create_journal(&self, request: v1::CreateJournalRequest) -> Reply<'_, v1::Journal> {
        self.create_journal(request).boxed()
    }

    fn journal_to_deliver<'a>(&'a self, name: &'a str) -> Reply<'a, v1::Journal> {
        self.describe_journal(v1::GetJournalRequest {
            name: name.to_owned(),
            with_delivery: true,
            ..Default::default()
        })
        .boxed()
    }

    fn append(&self, request: v1::AppendRequest) -> Reply<'_, v1::AppendResponse> {
        self.append(request).boxed()
    }

    fn find_entries<'a>(&'a self, request: &'a v1::FindEntriesRequest) -> Reply<'a, Found> {
        async move { self.find_entries(request, &|_| {}).await }.boxed()
    }
}

/// Work that may take long.
#[derive(Debug, Clone, Copy)]
pub enum Work {
    /// Files of so many bytes are read.
    Reading(u64),
    /// A statement waits for day files. Each step is one more attempt.
    WaitingForDayFiles,
    /// The entries up to this seq are delivered.
    Delivering(u64),
}

/// Is told how many more steps of some work are done. The work is over when this is dropped.
pub type Progress = Box<dyn Fn(u64) + Send + Sync>;

/// The program in which clearing runs.
pub trait Host: Send + Sync {
    /// Tells the user something harmless. Whatever may be wrong with money is a doubt instead.
    fn notify(&self, notice: crate::Notice, message: &str);

    /// The message about a risk or a doubt, with what this program's user can do about its cause.
    fn advise(&self, objection: &Refusal) -> String {
        objection.message.clone()
    }

    /// Seconds since 1970. Only warnings, and the time in an answer without any entry, depend on it.
    fn now_s(&self) -> i64;

    /// Shows the progress of some work.
    fn begin(&self, _work: Work) -> Progress {
        Box::new(|_| {})
    }

    /// Runs a job that computes or writes files, beside the caller if it can.
    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

impl dyn Host + '_ {
    /// Starts a job at once. The future gives its result.
    pub fn start<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> BoxFuture<'static, Result<T, Failure>> {
        let (done, result) = futures::channel::oneshot::channel();
        self.spawn(Box::new(move || drop(done.send(job()))));
        result
            .map(|result| result.map_err(|_| Failure::failed("a background job has ended without a result")))
            .boxed()
    }
}

/// The surroundings of one command.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The cluster.
    pub journals: &'a dyn Journals,
    /// The program.
    pub host: &'a dyn Host,
}

/// A host for tests, which ignores warnings.
pub struct Quiet;

impl Host for Quiet {
    fn notify(&self, _: crate::Notice, _: &str) {}

    fn now_s(&self) -> i64 {
        0
    }
}
