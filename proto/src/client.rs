//! The Rust client: follows the leader, repeats a request until its outcome is known, and hides leader changes from its caller.
//!
//! Invariants:
//! - A request is repeated unchanged, with the same keys, so repeating is always safe (G3).
//! - [`ClientError::Refused`] means that the request has had no effect and will have none. If the outcome cannot be known, the
//!   error is [`ClientError::Unknown`], never "failed" (G12). An attempt with a lost answer is not forgotten: a refusal of a later
//!   attempt settles it only if the first one would have been refused for the same reason.
//! - A definite refusal is not repeated, except for reasons that mean "later" (NO_LEADER, OVERLOADED ...).
//! - A stream of entries has no gap and no repetition, however often it had to be reopened, and never switches to another history:
//!   after a takeover it may end with HISTORY_FORKED.
//! - After a takeover of a lost city, answers from its nodes do not count while these have not heard of the takeover.
//! - A cluster below level 5 gets no call of the service `Ledger`: the client refuses these as LEVEL_REFUSED.
//!
//! Where requests go: to the leader if an answer has named one (`tercet-leader-id`, `tercet-leader`), otherwise to the endpoints in
//! turn. A failed endpoint is not used for half a second. So a dead leader that followers still name costs one attempt, and not
//! every second one: the followers forward. While an answer is late, the client asks the other nodes who leads. So it leaves a
//! leader behind a silent network as soon as there is another one.

mod appender;
mod archive;
mod attempt;
mod backoff;
mod backup;
mod combine;
mod days;
mod error;
mod level;
mod listing;
mod lookout;
mod operator;
mod options;
mod outcome;
mod pages;
mod ranges;
mod receipts;
mod router;
mod run;
mod stream;
mod wire;

use std::ops::ControlFlow;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;

pub use appender::Appender;
pub use attempt::never_sent;
pub use days::{Found, Progress, Statement};
pub use error::ClientError;
pub use listing::Listing;
pub use options::ClientOptions;
pub use pages::Beginning;
pub use stream::{EntryChunks, EntryStream};

use crate::limits::{MAX_JOURNAL_PAGE, MAX_MESSAGE_BYTES};
use crate::v1;
use crate::v1::admin_client::AdminClient;
use crate::v1::ledger_client::LedgerClient;
use combine::Lanes;
use level::LevelGuard;
use lookout::Lookout;
use router::{Prefer, Router};
use run::Call;

/// Response metadata: the node id of the leader of the request's group.
pub const LEADER_ID_METADATA: &str = "tercet-leader-id";
/// Response metadata: the client address of that leader, `host:port`.
pub const LEADER_METADATA: &str = "tercet-leader";
/// Metadata of requests and responses: the highest epoch that the caller has seen, and the node's epoch.
pub const EPOCH_METADATA: &str = "tercet-epoch";
/// Request metadata: the nonce of the approval that allows an operator's call.
pub const APPROVAL_METADATA: &str = "tercet-approval";
/// Request metadata: a random text for one use of that approval. A call that is repeated with it gets its first answer.
pub const APPROVAL_USE_METADATA: &str = "tercet-approval-use";

/// A handle to a cluster. Clones share connections and the known leaders. Needs a tokio runtime.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
    /// The nonce of the approval that its calls name, and the number of this use.
    approval: Option<(MetadataValue<Ascii>, u64)>,
    /// Whether its small appends may travel together with others.
    combines: bool,
}

#[derive(Debug)]
struct Shared {
    options: ClientOptions,
    router: Router,
    lookout: Lookout,
    lanes: Lanes,
    level: LevelGuard,
    /// Every open stream of an appender holds a clone.
    streams: Arc<()>,
    /// The highest epoch in any answer. An answer of an earlier epoch does not come from the cluster that continues.
    epoch: AtomicU64,
    on_retry: OnceLock<OnRetry>,
    resent_writes: AtomicU64,
}

/// Is told that a call will be tried again: for how long it has failed, when it will be given up, and the last failure.
type OnRetry = fn(Duration, Duration, &str);

impl Client {
    /// Makes a client of the cluster with these endpoints (`host:port` or `http://host:port`). Opens no connection yet: the first
    /// call shows whether an endpoint can be reached.
    pub fn connect(endpoints: Vec<String>, options: ClientOptions) -> Result<Self, ClientError> {
        let router = Router::new(endpoints, &options)?;
        let (lookout, epoch) = (Lookout::default(), AtomicU64::new(0));
        let (lanes, streams, on_retry) = (Lanes::default(), Arc::new(()), OnceLock::new());
        let (level, resent_writes) = (LevelGuard::default(), AtomicU64::new(0));
        let shared =
            Shared { options, router, lookout, lanes, level, streams, epoch, on_retry, resent_writes };
        Ok(Self { shared: Arc::new(shared), approval: None, combines: true })
    }

    /// Names the function that is told of the retries of this client and its clones. The first one stays.
    #[doc(hidden)]
    #[must_use]
    pub fn on_retry(self, tell: OnRetry) -> Self {
        self.shared.on_retry.get_or_init(|| tell);
        self
    }

    /// How often this client and its clones have sent a write again after an attempt with an unknown outcome.
    #[doc(hidden)]
    pub fn resent_writes(&self) -> u64 {
        self.shared.resent_writes.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Hands in what people have approved. Returns a client for the approved calls; `nonce` is the approval's.
    pub async fn approved(&self, approval: v1::Approval, nonce: &str) -> Result<Self, ClientError> {
        let request = v1::UseApprovalRequest { approval: Some(approval) };
        self.run(Call::write(None), request, |channel, request| async move {
            admin(channel).use_approval(request).await
        })
        .await?;
        Ok(Self { approval: nonce.parse().ok().zip(Some(rand::random())), ..self.clone() })
    }

    /// Lets the node at `endpoint` use its certificate files as they are now.
    pub async fn reload_certificates(&self, endpoint: &str) -> Result<v1::Certificate, ClientError> {
        let request = v1::ReloadCertificatesRequest {};
        let limit = self.shared.options.attempt_timeout;
        let send = |channel, request| async move { admin(channel).reload_certificates(request).await };
        self.run_at(Call::write(None), endpoint, request, limit, send).await
    }

    /// Creates a journal. Returns the existing one if it has the same settings.
    pub async fn create_journal(
        &self,
        request: v1::CreateJournalRequest,
    ) -> Result<v1::Journal, ClientError> {
        let call = Call::write(None).of_ledger();
        self.run(
            call,
            request,
            |channel, request| async move { ledger(channel).create_journal(request).await },
        )
        .await
    }

    /// One journal and its head.
    pub async fn get_journal(
        &self,
        name: &str,
        consistency: v1::Consistency,
    ) -> Result<v1::Journal, ClientError> {
        self.describe_journal(v1::GetJournalRequest {
            name: name.to_owned(),
            consistency: consistency.into(),
            with_delivery: false,
        })
        .await
    }

    /// Like [`Client::get_journal`], for any request.
    ///
    /// # Errors
    /// As [`Client::get_journal`].
    #[doc(hidden)]
    pub async fn describe_journal(&self, request: v1::GetJournalRequest) -> Result<v1::Journal, ClientError> {
        let name = request.name.clone();
        let call = Call::read(Some(&name), Prefer::for_consistency(request.consistency()));
        self.run(call, request, |channel, request| async move { ledger(channel).get_journal(request).await })
            .await
    }

    /// All journals, sorted by name.
    pub async fn list_journals(&self, consistency: v1::Consistency) -> Result<Vec<v1::Journal>, ClientError> {
        let mut journals = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = v1::ListJournalsRequest {
                page_size: MAX_JOURNAL_PAGE,
                page_token,
                consistency: consistency.into(),
                group: None,
            };
            let call = Call::read(None, Prefer::for_consistency(consistency)).of_ledger();
            let page =
                self.run(call, request, |channel, request| async move {
                    ledger(channel).list_journals(request).await
                })
                .await?;
            journals.extend(page.journals);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(journals);
            }
        }
    }

    /// Appends, repeating the same request until its outcome is known or the deadline has passed.
    ///
    /// Small requests that wait for the same journal at the same time travel in one message, each with its own outcome. A lone request
    /// waits for nothing. [`Client::without_combining`] switches this off.
    pub async fn append(&self, request: v1::AppendRequest) -> Result<v1::AppendResponse, ClientError> {
        match self.append_combined(request).await {
            ControlFlow::Break(appended) => Ok(appended),
            ControlFlow::Continue(alone) => self.append_alone(alone, appender::append_by_call).await,
        }
    }

    /// Makes one attempt at one endpoint, for workloads that track every attempt.
    ///
    /// [`ClientError::Refused`] and [`ClientError::Unreachable`] (nothing was sent) are definite; any other error is
    /// [`ClientError::Unknown`].
    pub async fn append_once(
        &self,
        request: &v1::AppendRequest,
        timeout: Duration,
    ) -> Result<v1::AppendResponse, ClientError> {
        let call = Call::write(Some(&request.journal));
        let (asked, journal) = (&receipts::Asked::of(request), &request.journal);
        let send =
            |channel, request| async move { asked.check(journal, ledger(channel).append(request).await?) };
        self.run_once(call, request.clone(), timeout, send).await
    }

    /// Returns one entry by sequence number or key.
    pub async fn get_entry(&self, request: v1::GetEntryRequest) -> Result<v1::StoredEntry, ClientError> {
        let journal = request.journal.clone();
        let call = Call::read(Some(&journal), Prefer::for_consistency(request.consistency()));
        self.run(call, request, |channel, request| async move { ledger(channel).get_entry(request).await })
            .await
    }

    /// Reads the entries of a range, in order. Continues at another node if one fails. Ends with an error only after a definite
    /// refusal, or if no node has answered for the whole deadline.
    pub fn read(&self, request: v1::ReadRequest) -> EntryStream {
        stream::one_by_one(self.read_chunks(request))
    }

    /// [`Client::read`] for those who read much.
    #[doc(hidden)]
    pub fn read_chunks(&self, request: v1::ReadRequest) -> EntryChunks {
        stream::read(self.clone(), request)
    }

    /// Like [`Client::read`], followed by new entries as they are appended, until the stream is dropped.
    ///
    /// With class `geo` in the request, both show only what every site holds.
    pub fn tail(&self, request: v1::TailRequest) -> EntryStream {
        stream::one_by_one(self.tail_chunks(request))
    }

    /// [`Client::tail`] for those who read much.
    #[doc(hidden)]
    pub fn tail_chunks(&self, request: v1::TailRequest) -> EntryChunks {
        stream::tail(self.clone(), request)
    }

    /// The newest seq of a journal that is known to be in every site: where a read of class `geo` ends now.
    #[doc(hidden)]
    pub async fn safe_head(&self, journal: &str) -> Result<u64, ClientError> {
        stream::safe_head(self.clone(), journal).await
    }

    /// All balances of a journal, or of one account. More than 10,000 need several calls, between which the journal may grow;
    /// [`Client::balance_listing`] shows to which entry each page belongs.
    pub async fn balances(
        &self,
        journal: &str,
        account: Option<&str>,
    ) -> Result<Vec<v1::Balance>, ClientError> {
        Ok(self.balance_listing(journal, account).await?.rows)
    }

    /// One page of balances, with the sequence number of the entry that it belongs to.
    pub async fn balances_page(
        &self,
        request: v1::GetBalancesRequest,
    ) -> Result<v1::GetBalancesResponse, ClientError> {
        let journal = request.journal.clone();
        let call = Call::read(Some(&journal), Prefer::for_consistency(request.consistency()));
        self.run(call, request, |channel, request| async move { ledger(channel).get_balances(request).await })
            .await
    }

    /// A declared account, with its limits and balances.
    pub async fn account(&self, journal: &str, account: &str) -> Result<v1::Account, ClientError> {
        let request = v1::GetAccountRequest {
            journal: journal.to_owned(),
            account: account.to_owned(),
            consistency: 0,
        };
        self.get_account(request).await
    }

    /// A declared account, with the consistency that the request asks for.
    pub async fn get_account(&self, request: v1::GetAccountRequest) -> Result<v1::Account, ClientError> {
        let call = Call::read(Some(&request.journal), Prefer::for_consistency(request.consistency()));
        self.run(call, request.clone(), |channel, request| async move {
            ledger(channel).get_account(request).await
        })
        .await
    }

    /// All declared accounts of a journal, or of one participant, sorted by name.
    pub async fn accounts(
        &self,
        journal: &str,
        participant: Option<&str>,
    ) -> Result<Vec<v1::Account>, ClientError> {
        Ok(self.account_listing(journal, participant).await?.rows)
    }

    /// All holds of a journal, or on one account, of which something is left.
    pub async fn holds(&self, journal: &str, account: Option<&str>) -> Result<Vec<v1::Hold>, ClientError> {
        Ok(self.hold_listing(journal, account).await?.rows)
    }

    /// A session of a journal. 0: the open one.
    pub async fn session(&self, journal: &str, number: u32) -> Result<v1::Session, ClientError> {
        let request = v1::GetSessionRequest { journal: journal.to_owned(), number, consistency: 0 };
        let call = Call::read(Some(journal), Prefer::for_consistency(v1::Consistency::Linearizable));
        self.run(call, request, |channel, request| async move { ledger(channel).get_session(request).await })
            .await
    }

    /// The positions of a session, by participant. 0: the open one, which may change between pages.
    pub async fn positions(
        &self,
        journal: &str,
        session: u32,
    ) -> Result<(v1::Session, Vec<v1::Position>), ClientError> {
        let (session, listing) = self.position_listing(journal, session).await?;
        Ok((session, listing.rows))
    }

    /// A client with the same options that uses only this endpoint. No other node answers its requests, which are given up after
    /// `deadline`.
    ///
    /// # Errors
    /// The endpoint is malformed.
    pub fn only(&self, endpoint: &str, deadline: Duration) -> Result<Self, ClientError> {
        let options = ClientOptions { follow_leader: false, deadline, ..self.shared.options.clone() };
        Ok(Self { combines: self.combines, ..Self::connect(vec![endpoint.to_owned()], options)? })
    }

    /// This client's connection to an endpoint, for calls that it does not make itself.
    #[doc(hidden)]
    pub fn channel(&self, endpoint: &str) -> Result<Channel, ClientError> {
        self.shared.router.channel(&router::Scheme::of(&self.shared.options).check(endpoint)?)
    }

    /// A client of one endpoint that makes a single attempt for each call.
    #[doc(hidden)]
    pub fn without_retries(&self, endpoint: &str) -> Result<Self, ClientError> {
        let mut options = ClientOptions { follow_leader: false, ..self.shared.options.clone() };
        // A call gives up if its next pause would pass the deadline. Jitter shortens a pause by at most half.
        options.deadline = options.attempt_timeout;
        options.backoff_min = 2 * options.deadline;
        options.backoff_max = options.backoff_min;
        Self::connect(vec![endpoint.to_owned()], options)
    }

    /// The endpoint that this client uses for a node: its mapped address, otherwise the client address in the topology.
    pub fn endpoint_of(&self, node: &v1::NodeInfo) -> String {
        let scheme = router::Scheme::of(&self.shared.options);
        match self.shared.options.address_map.get(&node.id) {
            Some(mapped) => scheme.normalise(mapped),
            None => scheme.normalise(&node.client),
        }
    }

    /// The endpoint that probably leads a journal's group, if an answer has named one.
    pub fn leader_endpoint(&self, journal: &str) -> Option<String> {
        self.shared.router.leader(Some(journal))
    }
}

fn ledger(channel: Channel) -> LedgerClient<Channel> {
    LedgerClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

fn admin(channel: Channel) -> AdminClient<Channel> {
    AdminClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}
