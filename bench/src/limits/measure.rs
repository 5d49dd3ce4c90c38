//! One run of a case: the time of its steps, the nodes' memory, and the client that pays beside it.
//!
//! Invariant: the payer has its own thread and connection, so that making and checking large requests does not delay it.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::future::LocalBoxFuture;
use tercet_proto::client::{Client, ClientOptions};
use tercet_proto::v1::Consistency;
use tercet_proto::v1::ledger_client::LedgerClient;
use tokio::sync::oneshot;
use tonic::transport::{Channel, Endpoint};

use super::payments::payment;
use crate::bed::Bed;
use crate::clearing::{bank, request};
use crate::machine::mebibytes;
use crate::setup::{declare, journal};
use crate::strain::{statuses, terms};

/// The payer's journal.
pub(super) const PAYER: &str = "payer";
pub(super) const PAYER_ACCOUNTS: usize = 2;
const PAYER_PAUSE: Duration = Duration::from_millis(20);
/// Time for the first payments of a cluster, whose one-off costs would otherwise fall into the first step.
const WARM_UP: Duration = Duration::from_millis(300);
/// Time limit of a step. A call may take all of it, so that a slow call is measured and not repeated.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);
/// Time without an election before a run. The payer also goes on this long after the last step, which may leave work behind.
const QUIET: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(super) enum Scale {
    Tenth,
    Full,
}

impl Scale {
    pub(super) fn apply(self, limit: usize) -> usize {
        match self {
            Self::Tenth => limit.div_ceil(10),
            Self::Full => limit,
        }
    }
}

pub(super) struct Step {
    pub(super) name: String,
    pub(super) span: Range<Instant>,
    /// CPU time of all nodes.
    pub(super) cpu_ms: f64,
    /// How often the work was done within the span.
    pub(super) passes: f64,
}

/// The figures of one run.
pub(super) struct Figures {
    pub(super) steps: Vec<Step>,
    pub(super) payments: Vec<Range<Instant>>,
    /// The largest rise of any node's memory.
    pub(super) added_mib: f64,
    pub(super) leader_changes: u64,
}

/// The cluster of a run, and the steps so far.
pub(super) struct Run<'a> {
    pub(super) bed: &'a Bed,
    pub(super) client: Client,
    steps: RefCell<Vec<Step>>,
}

impl Run<'_> {
    /// Times `work`. Both sizes of a case must have the same steps.
    pub(super) fn step<'s, T: 's>(
        &'s self,
        name: &str,
        work: impl Future<Output = Result<T>> + 's,
    ) -> LocalBoxFuture<'s, Result<T>> {
        let name = name.to_owned();
        let work = Box::pin(work);
        Box::pin(async move {
            let cpu_before = self.cpu_ms()?;
            let begin = Instant::now();
            let done = tokio::time::timeout(STEP_TIMEOUT, work)
                .await
                .context(name.clone())?
                .context(name.clone())?;
            let step =
                Step { name, span: begin..Instant::now(), cpu_ms: self.cpu_ms()? - cpu_before, passes: 1.0 };
            self.steps.borrow_mut().push(step);
            Ok(done)
        })
    }

    /// Like [`Run::step`], for `work` that makes several equal passes. The report shows their mean.
    pub(super) async fn repeated_step<T>(
        &self,
        name: &str,
        passes: usize,
        work: impl Future<Output = Result<T>>,
    ) -> Result<()> {
        self.step(name, work).await?;
        self.steps.borrow_mut().last_mut().context("no step")?.passes = passes as f64;
        Ok(())
    }

    fn cpu_ms(&self) -> Result<f64> {
        Ok(self
            .bed
            .nodes
            .usage()?
            .iter()
            .map(|(_, usage)| (usage.user_seconds + usage.system_seconds) * 1e3)
            .sum())
    }

    /// Opens a connection to the leader, whose calls are neither repeated nor combined. Each caller has its own loopback address,
    /// because a node gives one address only a share of its limits.
    pub(super) async fn connect(&self, caller: usize) -> Result<LedgerClient<Channel>> {
        let source = Ipv4Addr::new(127, 0, 1, u8::try_from(caller + 1)?);
        let endpoint = Endpoint::from_shared(format!("http://{}", self.bed.addresses[&self.bed.leader]))?;
        Ok(LedgerClient::new(endpoint.local_address(Some(source.into())).connect().await?))
    }
}

/// Runs `work` while one client pays.
pub(super) async fn measure(
    bed: &mut Bed,
    work: impl AsyncFnOnce(&Run<'_>) -> Result<()>,
) -> Result<Figures> {
    let endpoints: Vec<String> = bed.addresses.values().cloned().collect();
    let options =
        ClientOptions { deadline: STEP_TIMEOUT, attempt_timeout: STEP_TIMEOUT, ..Default::default() };
    let client = Client::connect(endpoints.clone(), options)?;
    client.list_journals(Consistency::Linearizable).await.context("waiting for the leaders of all groups")?;
    client.create_journal(journal(PAYER)).await.context("creating the payer's journal")?;
    let head = declare(&client, PAYER, (0..PAYER_ACCOUNTS).map(bank)).await?.unwrap_or_default();
    let terms_before = stable_terms(bed).await?;
    bed.find_leader().await?;
    let before = bed.nodes.usage()?;

    let (running, stop) = oneshot::channel();
    let payer = tokio::task::spawn_blocking(move || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(pay(endpoints, head, running))
    });
    let run = Run { bed, client, steps: RefCell::default() };
    tokio::time::sleep(WARM_UP).await;
    work(&run).await?;
    tokio::time::sleep(QUIET).await;
    drop(stop);
    let payments = payer.await?.context("the payer")?;

    let after = bed.nodes.usage()?;
    let added = before
        .iter()
        .zip(&after)
        .map(|((_, before), (_, after))| after.peak_bytes.saturating_sub(before.resident_bytes));
    let added_mib = mebibytes(added.max().unwrap_or(0));
    let leader_changes = terms(&statuses(bed).await?).saturating_sub(terms_before);
    Ok(Figures { steps: run.steps.into_inner(), payments, added_mib, leader_changes })
}

/// Waits for the end of a new cluster's elections, and returns the sum of its terms.
async fn stable_terms(bed: &Bed) -> Result<u64> {
    for _ in 0..60 {
        let before = terms(&statuses(bed).await?);
        tokio::time::sleep(QUIET).await;
        if terms(&statuses(bed).await?) == before {
            return Ok(before);
        }
    }
    bail!("the idle cluster keeps changing its leaders")
}

/// Makes one payment after the other until the receiver of `running` is dropped. A payment that is unanswered then counts until then.
async fn pay(
    endpoints: Vec<String>,
    head: u64,
    mut running: oneshot::Sender<()>,
) -> Result<Vec<Range<Instant>>> {
    let client = Client::connect(endpoints, ClientOptions { deadline: STEP_TIMEOUT, ..Default::default() })?;
    let mut payments = Vec::new();
    while !running.is_closed() {
        let number = payments.len() + 1;
        let begin = Instant::now();
        tokio::select! {
            answer = client.append(request(PAYER, vec![payment(number, PAYER_ACCOUNTS)])) => {
                let receipt = answer?.receipts.pop().context("no receipt")?;
                ensure!(receipt.seq == head + number as u64 && receipt.refused.is_none(), "payment {number}: {receipt:?}");
            }
            () = running.closed() => {}
        }
        payments.push(begin..Instant::now());
        tokio::time::sleep(PAYER_PAUSE).await;
    }
    Ok(payments)
}
