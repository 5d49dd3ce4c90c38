//! A switch's journal and the entries that the benchmark sends to it.
//!
//! Invariant: a payment's key, references and postings follow from its number, so that every answer can be checked.

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::stream::{self, FuturesUnordered};
use futures::{StreamExt, TryStreamExt};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{self, AccountRule, Amendment, Entry, Receipt};

use crate::bed::Bed;
use crate::clearing::{declaration, entry, transfer};
use crate::setup::journal;

/// The banks that pay each other. One more is declared, and takes no part in the numbered payments.
pub(crate) const BANKS: usize = 500;
const BATCH: usize = 1_000;
const BATCHES_AT_ONCE: usize = 4;

/// A UUID of version 4 that no other number has. Consecutive numbers are far apart, as real UETRs are.
pub(crate) fn uetr(number: usize) -> String {
    let mixed = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    format!("{:08x}-{:04x}-4{:03x}-8000-{number:012x}", mixed >> 32, (mixed >> 16) & 0xffff, mixed & 0xfff)
}

pub(crate) fn postings(number: usize) -> Vec<v1::Posting> {
    transfer(number, BANKS, 100 + (number % 9_973) as i64)
}

/// The PAYMENT or HOLD with this number.
pub(super) fn payment(kind: Kind, number: usize) -> Entry {
    let (uetr, end_to_end_id, transaction_id) = (uetr(number), format!("E{number}"), format!("T{number}"));
    let key = format!("pay-{uetr}");
    let references = Some(v1::References { uetr, end_to_end_id, transaction_id, ..Default::default() });
    Entry { postings: postings(number), references, ..entry(key, kind) }
}

/// A journal with banks and a clearing house.
#[derive(Clone)]
pub(crate) struct Journal {
    pub(super) name: &'static str,
    channels: Vec<Client>,
}

impl Journal {
    pub(crate) async fn create(bed: &Bed, name: &'static str) -> Result<Self> {
        let this = Self { name, channels: bed.channels.clone() };
        this.client(0).create_journal(journal(name)).await.context("creating the journal")?;
        let (account, participant) = ("TERCET".to_owned(), "TERCET".to_owned());
        let house = AccountRule { account, participant, role: Role::Settlement.into(), ..Default::default() };
        let house =
            Entry { body: Some(Body::Account(Box::new(house))), ..entry("house".to_owned(), Kind::Account) };
        this.book(0, (0..=BANKS).map(declaration).chain([house]).collect())
            .await
            .context("declaring the accounts")?;
        Ok(this)
    }

    /// The connection that this caller uses.
    pub(crate) fn client(&self, caller: usize) -> &Client {
        &self.channels[caller % self.channels.len()]
    }

    /// Books all of these entries, or none.
    pub(super) async fn book(&self, caller: usize, entries: Vec<Entry>) -> Result<Vec<Receipt>, ClientError> {
        let (journal, brief_receipts) = (self.name.to_owned(), entries.len() > 1);
        let request = v1::AppendRequest { journal, entries, brief_receipts, ..Default::default() };
        Ok(self.client(caller).append(request).await?.receipts)
    }

    async fn amend(&self, key: &str, amendment: Amendment) -> Result<()> {
        let body = Some(Body::Amendment(Box::new(amendment)));
        self.book(0, vec![Entry { body, ..entry(key.to_owned(), Kind::Amendment) }])
            .await
            .context("amending the journal")?;
        Ok(())
    }

    /// Lets later holds time out. A value that was set before has no effect.
    pub(super) async fn set_timeout(&self, seconds: u32) -> Result<()> {
        let rules = Amendment { hold_timeout_seconds: Some(seconds), ..Default::default() };
        self.amend(&format!("timeout-{seconds}"), rules).await.context("setting the time-out of holds")
    }

    /// Books the payments or holds with these numbers in batches.
    pub(crate) async fn fill(&self, kind: Kind, numbers: Range<usize>) -> Result<()> {
        let batches = numbers.clone().step_by(BATCH).map(|first| {
            let entries = (first..numbers.end.min(first + BATCH)).map(|number| payment(kind, number));
            self.book(first / BATCH, entries.collect())
        });
        let mut answers = stream::iter(batches).buffer_unordered(BATCHES_AT_ONCE);
        while answers.try_next().await.context("filling the journal")?.is_some() {}
        Ok(())
    }

    /// The entries of the payment with this number, found by its UETR.
    pub(super) async fn find(&self, number: usize, follow_holds: bool) -> Result<Vec<v1::StoredEntry>> {
        let (journal, references) = (self.name.to_owned(), vec![uetr(number)]);
        let request = v1::FindEntriesRequest { journal, references, follow_holds, ..Default::default() };
        // Boxed, so that a payment without an enquiry does not copy this call's state.
        Ok(Box::pin(self.client(0).find_entries(&request, &|_| ())).await.context("an enquiry")?.entries)
    }

    /// Runs `work` while single payments, numbered from `first`, are sent at a fixed rate. Also returns their latencies, each counted from
    /// when the payment was due.
    pub(super) async fn beside_payments<T>(
        &self,
        per_second: u32,
        first: usize,
        date: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<(T, Vec<Duration>)> {
        let Some(period) = Duration::from_secs(1).checked_div(per_second) else {
            return Ok((work.await?, Vec::new()));
        };
        let pay = async |number: usize, due: tokio::time::Instant| {
            let entry = Entry { business_date: date.to_owned(), ..payment(Kind::Payment, number) };
            self.book(number, vec![entry]).await.map(|_| due.elapsed()).context("a single payment")
        };
        let (mut work, mut ticks) = (pin!(work), tokio::time::interval(period));
        let (mut running, mut latencies) = (FuturesUnordered::new(), Vec::new());
        let done = loop {
            tokio::select! {
                done = &mut work => break done?,
                due = ticks.tick() => running.push(pay(first + running.len() + latencies.len(), due)),
                Some(latency) = running.next() => latencies.push(latency?),
            }
        };
        latencies.extend(running.try_collect::<Vec<_>>().await?);
        Ok((done, latencies))
    }
}
