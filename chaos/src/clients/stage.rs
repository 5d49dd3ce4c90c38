//! What the cases work with: the cluster, the gateway, the adapter, and the history.
//!
//! Invariant: every append that can reach the journal is in the history, with the outcome that the client has reported. The harness's
//! own appends are there as those of another client.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use prost::Message;
use serde_json::Value;
use tercet_proto::limits::NO_FLOOR;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;
use tercet_testbed::proxy::{Endpoint, LinkFault};
use tokio::sync::Mutex;

use super::adapter::{Adapter, Finding, require};
use super::gateway::Gateway;
use super::protocol::{Command, Cursor, Node, Reply, Settings, decode, encode};
use crate::cluster::loop_disk::Cache;
use crate::cluster::process::{ClusterOptions, ProcessCluster};
use crate::history::{Call, Outcome, Recorder};
use crate::results::{ADAPTER_LOG, Results};
use crate::run::RunOptions;
use crate::scenario::ClusterPlan;
use crate::workload::{JOURNAL, appended, create_journal, hash, sent};

/// The business date of the workload's journal.
pub(super) const DATE: &str = "2026-01-05";
/// Limits that no fault of a case exhausts.
pub(super) const PATIENT: Limits =
    Limits { deadline: Duration::from_secs(30), attempt: Duration::from_secs(10) };
/// How long an adapter may take to start and to make a client.
pub(super) const START: Duration = Duration::from_secs(60);
/// How long after its deadline a call may end, on a busy machine.
const SLACK: Duration = Duration::from_secs(5);
/// How long a reader may take beyond its deadline: gRPC's keepalive notices a silent link only after 16 s.
const KEEPALIVE: Duration = Duration::from_secs(20);
/// The numbers of the two clients in the history.
const UNDER_TEST: u32 = 0;
const HARNESS: u32 = 1;

/// The time limits of a client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) deadline: Duration,
    pub(super) attempt: Duration,
}

impl Limits {
    pub(super) const fn of_ms(deadline: u64, attempt: u64) -> Self {
        Self { deadline: Duration::from_millis(deadline), attempt: Duration::from_millis(attempt) }
    }

    pub(super) fn settings(self, nodes: Vec<Node>, certs: Option<PathBuf>) -> Settings {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Settings { nodes, certs, deadline_ms: ms(self.deadline), attempt_timeout_ms: ms(self.attempt) }
    }
}

/// Five nodes with TLS, the journal, and an empty log for the adapter.
pub(super) async fn start_cluster(options: &RunOptions, results: &Results) -> Result<ProcessCluster> {
    let cluster_options = ClusterOptions {
        tercet: options.tercet.clone(),
        launcher: options.launcher.clone(),
        data_dir: options.data.clone(),
        log_dir: results.prepare_nodes()?,
        cache: Cache::None,
        seed: options.seed,
    };
    // An election would turn a refusal that a case expects into an unknown outcome.
    let plan = ClusterPlan { tls: true, is_patient: true, ..ClusterPlan::default() };
    let cluster = ProcessCluster::start(&plan, cluster_options).await.context("starting the cluster")?;
    create_journal(cluster.observer(), JOURNAL).await.context("making the journal")?;
    results.files().create_file(ADAPTER_LOG)?;
    Ok(cluster)
}

/// The entry that declares a participant's position, whose balance may not fall below `floor`.
pub(super) fn position(account: &str, floor: i64) -> v1::Entry {
    let rule = v1::AccountRule {
        account: account.to_owned(),
        participant: account.to_owned(),
        role: Role::Position.into(),
        limits: vec![v1::Limit { currency: "CNY".to_owned(), floor: Some(floor), ceiling: None }],
        ..Default::default()
    };
    v1::Entry {
        key: format!("declare-{account}"),
        kind: Kind::Account.into(),
        business_date: DATE.to_owned(),
        body: Some(Body::Account(Box::new(rule))),
        ..Default::default()
    }
}

/// The entries that declare the accounts which all cases share. They have no floor.
pub(super) fn declarations() -> Vec<v1::Entry> {
    ["招商银行", "AB", "CD", "EF"].map(|account| position(account, NO_FLOOR)).into()
}

pub(super) fn payment(key: String, payer: &str, payee: &str, amount: i64) -> v1::Entry {
    let posting = |account: &str, side: Side| v1::Posting {
        account: account.to_owned(),
        side: side.into(),
        amount,
        currency: "CNY".to_owned(),
    };
    v1::Entry {
        key,
        kind: Kind::Payment.into(),
        business_date: DATE.to_owned(),
        postings: vec![posting(payer, Side::Debit), posting(payee, Side::Credit)],
        ..Default::default()
    }
}

pub(super) fn request(entries: Vec<v1::Entry>) -> v1::AppendRequest {
    v1::AppendRequest { journal: JOURNAL.to_owned(), entries, ..Default::default() }
}

/// A message in a reply. If it is none, that is the adapter's fault.
pub(super) fn replied<M: Message + Default>(value: &Value, name: &str) -> Result<M> {
    decode(value, name).map_err(|error| Finding(format!("the reply holds no {name}: {error}")).into())
}

/// See the module's description.
pub(super) struct Stage<'a> {
    pub(super) cluster: &'a ProcessCluster,
    pub(super) gateway: Gateway,
    pub(super) recorder: Recorder,
    pub(super) options: &'a RunOptions,
    command: &'a [OsString],
    /// With the deadline of its present client.
    adapter: Mutex<(Adapter, Duration)>,
    keys: AtomicU64,
}

impl<'a> Stage<'a> {
    pub(super) async fn start(
        cluster: &'a ProcessCluster,
        recorder: Recorder,
        command: &'a [OsString],
        options: &'a RunOptions,
    ) -> Result<Self> {
        let log = options.out.join(ADAPTER_LOG);
        let adapter = Mutex::new((Adapter::start(command, &log)?, PATIENT.deadline));
        let gateway = Gateway::start(cluster.observer().clone()).await.context("the gateway")?;
        let stage = Self { cluster, gateway, recorder, options, command, adapter, keys: AtomicU64::new(1) };
        stage.book_directly(declarations()).await?;
        let started = stage.warm_up().await;
        started.map_err(|error| anyhow!("the adapter does not start: {error} ({})", log.display()))?;
        Ok(stage)
    }

    /// A first call may take long, while a runtime loads its code. No case pays for that, and no answer is judged yet.
    async fn warm_up(&self) -> Result<()> {
        self.connect(Limits { deadline: START, ..PATIENT }).await?;
        let request = v1::GetJournalRequest { name: JOURNAL.to_owned(), ..Default::default() };
        self.call("GetJournal", &request).await.map(drop)
    }

    /// After a finding, the adapter may still be busy with its last command.
    pub(super) async fn restart_adapter(&self) -> Result<()> {
        self.adapter.lock().await.0 = Adapter::start(self.command, &self.options.out.join(ADAPTER_LOG))?;
        self.warm_up().await
    }

    /// The id of the adapter's process.
    pub(super) async fn adapter_id(&self) -> Result<u32> {
        self.adapter.lock().await.0.id().ok_or_else(|| Finding("the adapter has ended".to_owned()).into())
    }

    /// Undoes every fault, and waits for the cluster.
    pub(super) async fn heal(&self, within: Duration) -> Result<()> {
        self.set_links(None, |_, _| true);
        let members: Vec<_> = self.cluster.members().iter().cloned().collect();
        self.cluster.restart(&members).await?;
        Ok(self.cluster.recovered(within).await?)
    }

    /// Gives the links for which `is_hit(from, to)` holds this fault, or none.
    pub(super) fn set_links(&self, fault: Option<LinkFault>, is_hit: impl Fn(Endpoint, Endpoint) -> bool) {
        for link in self.cluster.network().links().filter(|link| is_hit(link.from(), link.to())) {
            match fault {
                Some(fault) => link.impose(0, fault),
                None => link.lift(0),
            }
        }
    }

    /// A payment under a key that is new.
    pub(super) fn next_payment(&self) -> v1::Entry {
        payment(format!("pay-{}", self.keys.fetch_add(1, Ordering::Relaxed)), "招商银行", "AB", 100)
    }

    /// Asks for a client of these nodes, and returns the reply whatever it is.
    pub(super) async fn try_connect(&self, settings: Settings) -> Result<Reply> {
        let (adapter, deadline) = &mut *self.adapter.lock().await;
        *deadline = Duration::from_millis(settings.deadline_ms);
        adapter.ask(&Command::Connect(settings), START).await
    }

    pub(super) async fn connect_with(&self, settings: Settings) -> Result<()> {
        let reply = self.try_connect(settings).await?;
        require!(matches!(reply, Reply::Ok { .. }), "making a client gave {reply}");
        Ok(())
    }

    /// The nodes, each behind its proxy.
    pub(super) fn nodes(&self) -> Vec<Node> {
        let addresses = self.cluster.client_addresses();
        addresses.map(|(member, address)| Node { id: member.id, endpoint: address.to_owned() }).collect()
    }

    fn settings_for_all(&self, limits: Limits) -> Settings {
        limits.settings(self.nodes(), self.cluster.certs().map(|certs| certs.dir().to_owned()))
    }

    /// Makes a client of all nodes.
    pub(super) async fn connect(&self, limits: Limits) -> Result<()> {
        self.connect_with(self.settings_for_all(limits)).await
    }

    /// Makes a client of all nodes, and returns whether its adapter has this optional command.
    pub(super) async fn offers(&self, op: &str) -> Result<bool> {
        match self.try_connect(self.settings_for_all(PATIENT)).await? {
            Reply::Ok { response } => {
                Ok(response["ops"].as_array().is_some_and(|ops| ops.contains(&op.into())))
            }
            reply => Err(Finding(format!("making a client gave {reply}")).into()),
        }
    }

    /// Makes a client of the gateway alone.
    pub(super) async fn connect_to_gateway(&self, limits: Limits) -> Result<()> {
        let gateway = Node { id: 1, endpoint: self.gateway.address.to_string() };
        self.connect_with(limits.settings(vec![gateway], None)).await
    }

    async fn ask(&self, command: &Command, beyond_deadline: Duration) -> Result<Reply> {
        let (adapter, deadline) = &mut *self.adapter.lock().await;
        adapter.ask(command, *deadline + beyond_deadline).await
    }

    /// Lets the client make a call that the history does not show.
    pub(super) async fn call(&self, method: &str, request: &impl Message) -> Result<Reply> {
        let request = encode(request, &format!("{method}Request"))?;
        self.ask(&Command::Call { method: method.to_owned(), request }, SLACK).await
    }

    fn invoke(&self, client: u32, request: &v1::AppendRequest) -> Result<u64> {
        let entries = request.entries.iter().map(sent).collect::<Result<_, _>>();
        let entries =
            entries.map_err(|refusal| anyhow!("the suite made an entry that is not valid: {refusal}"))?;
        Ok(self.recorder.invoke(client, "leader", Call::Append { entries, class: None, records: false }))
    }

    /// Lets the client append.
    pub(super) async fn append(&self, request: &v1::AppendRequest) -> Result<Reply> {
        let op = self.invoke(UNDER_TEST, request)?;
        let reply = self.call("Append", request).await?;
        self.returned(op, request, &reply)?;
        Ok(reply)
    }

    /// Lets the client make these appends at once, and returns a reply for each.
    pub(super) async fn append_all(
        &self,
        requests: &[v1::AppendRequest],
        callback_ms: Option<u64>,
    ) -> Result<Vec<Reply>> {
        let ops =
            requests.iter().map(|request| self.invoke(UNDER_TEST, request)).collect::<Result<Vec<_>>>()?;
        let encoded =
            requests.iter().map(|request| encode(request, "AppendRequest")).collect::<Result<_>>()?;
        let replies: Vec<Reply> =
            match self.ask(&Command::Appends { requests: encoded, callback_ms }, SLACK).await? {
                Reply::Ok { response } => serde_json::from_value(response["replies"].clone())
                    .map_err(|error| Finding(format!("`appends` gave no list of replies: {error}")))?,
                reply => return Err(Finding(format!("`appends` gave {reply}")).into()),
            };
        require!(
            replies.len() == requests.len(),
            "{} appends gave {} replies",
            requests.len(),
            replies.len()
        );
        for ((op, request), reply) in ops.into_iter().zip(requests).zip(&replies) {
            self.returned(op, request, reply)?;
        }
        Ok(replies)
    }

    fn returned(&self, op: u64, request: &v1::AppendRequest, reply: &Reply) -> Result<()> {
        let refused = |reason: &str| Outcome::Refused { reason: reason.to_owned(), message: String::new() };
        let outcome = match reply {
            Reply::Ok { response } => {
                appended(request, replied::<v1::AppendResponse>(response, "AppendResponse")?.receipts)
            }
            Reply::Refused { reason, .. } => refused(reason),
            Reply::Unreachable { .. } => refused("UNREACHABLE"),
            Reply::Unknown { message } => Outcome::Unknown { message: message.clone() },
            _ => return Err(Finding(format!("an append gave {reply}")).into()),
        };
        self.recorder.returned(op, outcome);
        Ok(())
    }

    /// Lets the client append, and requires a receipt from that one call. `when` says in which situation.
    pub(super) async fn book(&self, entries: Vec<v1::Entry>, when: &str) -> Result<Vec<v1::Receipt>> {
        match self.append(&request(entries)).await? {
            Reply::Ok { response } => {
                Ok(replied::<v1::AppendResponse>(&response, "AppendResponse")?.receipts)
            }
            reply => Err(Finding(format!("{when}, an append gave {reply} instead of its receipt")).into()),
        }
    }

    /// Lets a client with a short deadline repeat a payment until it has the receipt.
    pub(super) async fn pay_eventually(&self, when: &str) -> Result<()> {
        let (request, begun) = (request(vec![self.next_payment()]), Instant::now());
        loop {
            match self.append(&request).await? {
                Reply::Ok { .. } => return Ok(()),
                reply => {
                    require!(begun.elapsed() < PATIENT.deadline, "{when}, an append keeps giving {reply}")
                }
            }
        }
    }

    /// Appends without the client and without the proxies.
    pub(super) async fn book_directly(&self, entries: Vec<v1::Entry>) -> Result<()> {
        let request = request(entries);
        let op = self.invoke(HARNESS, &request)?;
        let response =
            self.cluster.observer().append(request.clone()).await.context("the suite's own append")?;
        self.recorder.returned(op, appended(&request, response.receipts));
        Ok(())
    }

    /// The journal's head, asked directly.
    pub(super) async fn head(&self) -> Result<v1::Head> {
        let journal = self.cluster.observer().get_journal(JOURNAL, v1::Consistency::Linearizable).await?;
        journal.head.context("the journal has no head")
    }

    /// Lets the client open a reader with `Read` or `Tail`.
    pub(super) async fn open(&self, method: &str, request: &impl Message) -> Result<()> {
        let request = encode(request, &format!("{method}Request"))?;
        let reply = self.ask(&Command::Open { method: method.to_owned(), request }, SLACK).await?;
        require!(matches!(reply, Reply::Ok { .. }), "opening a {method} gave {reply}");
        Ok(())
    }

    /// Lets the client read all entries of a span of time.
    pub(super) async fn read_by_time(&self, span: &v1::GetRangeRequest, newest_first: bool) -> Result<Reply> {
        let request = encode(span, "GetRangeRequest")?;
        self.ask(&Command::ReadByTime { request, newest_first }, KEEPALIVE).await
    }

    pub(super) async fn next(&self) -> Result<Reply> {
        self.ask(&Command::Next, KEEPALIVE).await
    }

    /// Requires that the reader's next entry has this seq, and comes with its cursor.
    pub(super) async fn next_entry(&self, seq: u64, when: &str) -> Result<v1::StoredEntry> {
        match self.next().await? {
            Reply::Entry { entry, cursor } => {
                let entry: v1::StoredEntry = replied(&entry, "StoredEntry")?;
                require!(entry.seq == seq, "{when}, a reader gave entry {} instead of {seq}", entry.seq);
                let own = Cursor { seq, chain_hash: hash(&entry.chain_hash) };
                require!(cursor == own, "{when}, entry {seq} came with the cursor {cursor:?}");
                Ok(entry)
            }
            reply => Err(Finding(format!("{when}, a reader gave {reply} instead of entry {seq}")).into()),
        }
    }
}
