//! A client that finds out whether payments go on. It has journals of its own, so the checker's histories do not depend on it.
//!
//! Invariant: it uses the requests of any other client, and only a receipt counts as progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use tercet_clearing::Journals as _;
use tercet_proto::limits::NO_FLOOR;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tokio::time::{Instant, sleep_until};

use super::client::SimLedger;
use super::cluster::{Cluster, Unmet};
use super::house::connection::{Connection, OPERATORS};
use super::house::opening::{declare, rule};
use super::plan::GROUPS_MAX;
use crate::workload;

/// Its journals, each in the group with its number.
const JOURNALS: [&str; GROUPS_MAX as usize] = ["probe", "probe1"];
/// The pause between two attempts. An attempt does not wait for the one before.
const PAUSE: Duration = Duration::from_millis(150);
/// Longer than a node works on any request here.
const PATIENCE: Duration = Duration::from_secs(30);

pub(super) struct Prober {
    pub(super) cluster: Arc<Cluster>,
    keys: AtomicU64,
}

impl Prober {
    /// Creates its journals and their accounts.
    pub(super) async fn new(cluster: &Arc<Cluster>) -> Result<Self, Unmet> {
        for group in cluster.common.groups() {
            cluster.make_journal(Self::journal(group), v1::DurabilityClass::City).await?;
            let limits = vec![v1::Limit { currency: "CNY".into(), floor: Some(NO_FLOOR), ceiling: None }];
            let unlimited = |name| {
                declare(v1::AccountRule { limits: limits.clone(), ..rule(name, name, Role::Position) })
            };
            let (journal, entries) = (Self::journal(group).into(), ["payer", "payee"].map(unlimited).into());
            let request = v1::AppendRequest { journal, entries, ..Default::default() };
            let declared = Connection::new(cluster, OPERATORS[0], 0).append(request).await;
            declared.map_err(|error| format!("no account is declared without any fault: {error}"))?;
        }
        Ok(Self { cluster: cluster.clone(), keys: AtomicU64::new(0) })
    }

    pub(super) const fn journal(group: u32) -> &'static str {
        JOURNALS[group as usize]
    }

    /// A connection to one node.
    pub(super) fn at(&self, node: u64) -> SimLedger {
        self.cluster.ledger_at(node, PATIENCE)
    }

    /// A request with this many new payments to a group's journal.
    pub(super) fn payments(&self, group: u32, count: usize, payload_bytes: usize) -> v1::AppendRequest {
        let settings = workload::journal(Self::journal(group), v1::DurabilityClass::City);
        let posting = |account: &str, side: v1::posting::Side| v1::Posting {
            account: account.to_owned(),
            side: side.into(),
            amount: 1,
            currency: settings.currencies[0].code.clone(),
        };
        let payment = |_| v1::Entry {
            key: format!("probe-{}", self.keys.fetch_add(1, Ordering::Relaxed)),
            kind: v1::entry::Kind::Payment.into(),
            business_date: settings.business_date.clone(),
            postings: vec![
                posting("payer", v1::posting::Side::Debit),
                posting("payee", v1::posting::Side::Credit),
            ],
            payload: vec![7; payload_bytes].into(),
            ..Default::default()
        };
        let entries = (0..count).map(payment).collect();
        v1::AppendRequest { journal: settings.name.clone(), entries, ..Default::default() }
    }

    /// Sends a request to a node once. Returns its last receipt.
    pub(super) async fn send(&self, node: u64, request: v1::AppendRequest) -> Result<v1::Receipt, Refusal> {
        Ok(self.at(node).append_once(&request).await?.receipts.pop().unwrap_or_default())
    }

    /// Sends new payments to these nodes in turn until one has a receipt, which it returns.
    pub(super) async fn pay(
        &self,
        (group, class): (u32, v1::DurabilityClass),
        nodes: &[u64],
        within: Duration,
    ) -> Result<v1::Receipt, Unmet> {
        let (deadline, mut attempts) = (Instant::now() + within, FuturesUnordered::new());
        let mut last = "no answer".to_owned();
        for node in nodes.iter().cycle() {
            let request = v1::AppendRequest { durability_class: class.into(), ..self.payments(group, 1, 0) };
            attempts.push(self.send(*node, request));
            let next = deadline.min(Instant::now() + PAUSE);
            loop {
                tokio::select! {
                    biased;
                    Some(answer) = attempts.next() => match answer {
                        Ok(receipt) => return Ok(receipt),
                        Err(refusal) => last = refusal.to_string(),
                    },
                    () = sleep_until(next) => break,
                }
            }
            if next == deadline {
                break;
            }
        }
        Err(format!("in {within:?} the nodes {nodes:?} acknowledge no payment in group {group}: {last}"))
    }

    /// Demands a payment of class `city` in every group.
    pub(super) async fn pay_everywhere(&self, nodes: &[u64], within: Duration) -> Result<(), Unmet> {
        let groups = self.cluster.common.groups();
        try_join_all(groups.map(|group| self.pay((group, v1::DurabilityClass::City), nodes, within)))
            .await
            .map(drop)
    }

    /// Keeps sending payments to these nodes while `work` runs, so that the logs differ when something is lost.
    pub(super) async fn under_load<T>(&self, nodes: &[u64], work: impl Future<Output = T>) -> T {
        let load = async {
            loop {
                drop(self.pay_everywhere(nodes, PATIENCE).await);
                tokio::time::sleep(PAUSE / 5).await;
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = load => never,
        }
    }
}
