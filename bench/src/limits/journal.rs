//! A journal whose calls check their answers, and the entries that the cases share.
//!
//! Invariant: every acknowledged posting is added to a checksum, so that millions of balances can be checked without a copy of them.

use std::cell::Cell;
use std::fmt::Debug;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::TryStreamExt;
use tercet_proto::client::Client;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{self, AppendRequest, Consistency, Entry, Receipt};

use super::measure::Run;
pub(super) use super::payments::{AMOUNT, payment};
use crate::clearing::{NEXT_DATE, bank, cutoff, entry};
use crate::load::{BUSINESS_DATE, CURRENCY};
use crate::setup::{append_waiving, declare, journal};

/// Entries of a request that fills a journal.
pub(super) const BATCH: usize = 8_000;
/// Banks of a case that is not about their number.
pub(super) const BANKS: usize = 100;
/// Pause between two questions to a node that is behind.
const POLL: Duration = Duration::from_millis(5);

pub(super) fn check<T: PartialEq + Debug + Copy>(what: &str, found: T, expected: T) -> Result<()> {
    ensure!(found == expected, "{what}: expected {expected:?}, found {found:?}");
    Ok(())
}

pub(super) fn hold(number: usize) -> Entry {
    Entry { kind: Kind::Hold.into(), ..payment(number, BANKS) }
}

/// A payment from the first account to each of the others.
pub(super) fn payout(key: String, accounts: impl Iterator<Item = String>, currency: &str) -> Entry {
    let credit = |account| v1::Posting {
        account,
        side: Side::Credit.into(),
        amount: AMOUNT,
        currency: currency.to_owned(),
    };
    let mut postings: Vec<_> = accounts.map(credit).collect();
    postings[0].set_side(Side::Debit);
    postings[0].amount = postings[1..].iter().map(|posting| posting.amount).sum();
    Entry { postings, ..entry(key, Kind::Payment) }
}

/// The POST of a hold, or its VOID if there are no postings.
pub(super) fn resolution(hold: &Receipt, postings: Vec<v1::Posting>) -> Entry {
    let (kind, relation) =
        if postings.is_empty() { (Kind::Void, Relation::Voids) } else { (Kind::Post, Relation::Posts) };
    let link = v1::Link {
        relation: relation.into(),
        key: hold.key.clone(),
        content_hash: hold.content_hash.clone(),
    };
    Entry { postings, link: Some(Box::new(link)), ..entry(format!("end-{}", hold.seq), kind) }
}

/// A term of the checksum. The terms of an account's postings add up to that of its balance.
fn weighted(account: &str, currency: &str, amount: i64) -> i128 {
    i128::from(BuildHasherDefault::<DefaultHasher>::default().hash_one((account, currency)))
        * i128::from(amount)
}

/// A journal with sessions, and one writer.
pub(super) struct Journal {
    pub(super) name: String,
    client: Client,
    /// The seq of the last acknowledged entry.
    pub(super) head: Cell<u64>,
    /// The first seq behind its rules and declarations.
    pub(super) first: u64,
    checksum: Cell<i128>,
}

impl Journal {
    /// A journal in which the first `banks` banks have accounts.
    pub(super) async fn create(run: &Run<'_>, name: &str, banks: usize) -> Result<Self> {
        Self::with_accounts(run, name, (0..banks).map(bank)).await
    }

    pub(super) async fn with_accounts(
        run: &Run<'_>,
        name: &str,
        accounts: impl Iterator<Item = String>,
    ) -> Result<Self> {
        let made = Box::pin(run.client.create_journal(journal(name))).await.context("creating a journal")?;
        let head =
            declare(&run.client, name, accounts).await?.unwrap_or(made.head.map_or(0, |head| head.seq));
        let client = run.client.clone();
        Ok(Self { name: made.name, client, head: Cell::new(head), first: head + 1, checksum: Cell::new(0) })
    }

    pub(super) fn request(&self, entries: Vec<Entry>) -> AppendRequest {
        AppendRequest { journal: self.name.clone(), entries, ..Default::default() }
    }

    /// Checks the receipts of new entries, and adds their postings to the checksum.
    pub(super) fn record(&self, entries: &[Entry], receipts: &[Receipt]) -> Result<()> {
        check("receipts", receipts.len(), entries.len())?;
        for (entry, receipt) in entries.iter().zip(receipts) {
            let is_new = receipt.seq > self.head.replace(receipt.seq);
            ensure!(is_new && receipt.refused.is_none(), "{} is not booked: {receipt:?}", entry.key);
            for posting in entry.postings.iter().filter(|_| entry.kind() != Kind::Hold) {
                let amount = if posting.side() == Side::Debit { -posting.amount } else { posting.amount };
                self.checksum.update(|sum| sum + weighted(&posting.account, &posting.currency, amount));
            }
        }
        Ok(())
    }

    pub(super) async fn append(&self, request: AppendRequest) -> Result<Vec<Receipt>> {
        let receipts = Box::pin(self.client.append(request.clone())).await?.receipts;
        self.record(&request.entries, &receipts).map(|()| receipts)
    }

    /// Books the entries in requests of `batch`, one after the other.
    pub(super) async fn book(
        &self,
        batch: usize,
        entries: impl IntoIterator<Item = Entry>,
    ) -> Result<Vec<Receipt>> {
        let mut entries = entries.into_iter().peekable();
        let mut receipts = Vec::new();
        while entries.peek().is_some() {
            receipts.extend(self.append(self.request(entries.by_ref().take(batch).collect())).await?);
        }
        Ok(receipts)
    }

    /// Sends booked entries again, and expects their original receipts.
    pub(super) async fn replay(&self, entries: Vec<Entry>, originals: &[Receipt]) -> Result<()> {
        let receipts = Box::pin(self.client.append(self.request(entries))).await?.receipts;
        let replayed = receipts.iter().filter(|receipt| receipt.replayed).map(|receipt| &receipt.chain_hash);
        ensure!(
            replayed.eq(originals.iter().map(|receipt| &receipt.chain_hash)),
            "a replay has other receipts"
        );
        Ok(())
    }

    async fn control(&self, kind: Kind, date: &str, body: Body) -> Result<()> {
        let key = format!("control-{}", self.head.get());
        let entries = vec![Entry { body: Some(body), business_date: date.to_owned(), ..entry(key, kind) }];
        self.record(&entries, &append_waiving(&self.client, self.request(entries.clone())).await?)
    }

    pub(super) async fn amend(&self, amendment: v1::Amendment) -> Result<()> {
        self.control(Kind::Amendment, BUSINESS_DATE, Body::Amendment(Box::new(amendment))).await
    }

    pub(super) async fn close_session(&self, number: u32) -> Result<()> {
        self.control(Kind::Session, BUSINESS_DATE, Body::Session(Box::new(v1::SessionClose { number })))
            .await?;
        check("session closed", self.client.session(&self.name, number).await?.closed, true)
    }

    /// Cuts off the first date, and closes its late session.
    pub(super) async fn cut_day(&self) -> Result<()> {
        self.book(1, [cutoff()]).await?;
        self.close_session(self.client.session(&self.name, 0).await?.number + 1).await
    }

    /// Reads the frozen date with its balances, and seals it.
    pub(super) async fn seal(&self) -> Result<()> {
        let request = v1::GetDayRequest { journal: self.name.clone(), ..Default::default() };
        let answer = Box::pin(self.client.day_with_balances(&request, &|_| ())).await?;
        self.check_sums(answer.balances.iter().map(|row| [&row.account, &row.currency, &row.closing]))?;
        let v1::Day { date, day_hash, previous_day_hash, .. } = answer.day.context("no day")?;
        let seal = Body::DaySeal(Box::new(v1::DaySeal { date, day_hash, previous_day_hash }));
        self.control(Kind::DaySeal, NEXT_DATE, seal).await?;
        let sealed = self.client.day_if_ready(&request).await?.day.context("no day")?;
        check("the seal's seq", sealed.seal_seq, self.head.get())
    }

    /// Waits until a node has computed the sealed date for itself, with the same hash.
    pub(super) async fn until_day_at(&self, node: &Client) -> Result<()> {
        while node.get_journal(&self.name, Consistency::Local).await?.head.context("no head")?.seq
            < self.head.get()
        {
            tokio::time::sleep(POLL).await;
        }
        let consistency = Consistency::Local.into();
        let request = v1::GetDayRequest { journal: self.name.clone(), consistency, ..Default::default() };
        let day = Box::pin(node.day(&request, &|_| ())).await?.day.context("no day")?;
        check("a node's seal", day.seal_seq, self.head.get())
    }

    /// Compares rows of account, currency and balance with the acknowledged postings.
    pub(super) fn check_sums<'r>(&self, rows: impl Iterator<Item = [&'r String; 3]>) -> Result<()> {
        let terms =
            rows.map(|[account, currency, balance]| Ok(weighted(account, currency, balance.parse()?)));
        check("checksum of the balances", terms.sum::<Result<i128>>()?, self.checksum.get())
    }

    pub(super) fn check_balances(&self, rows: &[v1::Balance]) -> Result<()> {
        self.check_sums(rows.iter().map(|row| [&row.account, &row.currency, &row.balance]))
    }

    /// Lists all balances, in pages and as a stream.
    pub(super) async fn balances(&self) -> Result<()> {
        self.check_balances(&self.client.balances(&self.name, None).await?)?;
        self.check_balances(
            &Box::pin(self.client.balances_at_one_seq(&self.name, Consistency::Linearizable)).await?.rows,
        )
    }

    /// The number of open holds, by the amounts that the balances show as held.
    pub(super) async fn open_holds(&self) -> Result<usize> {
        let rows = self.client.balances(&self.name, None).await?;
        let held =
            rows.iter().filter(|row| !row.held_debits.is_empty()).map(|row| row.held_debits.parse::<i64>());
        Ok(usize::try_from(held.sum::<Result<i64, _>>()? / AMOUNT)?)
    }

    pub(super) async fn statement(&self, account: String, lines: usize) -> Result<()> {
        let from_date = BUSINESS_DATE.to_owned();
        let request =
            v1::GetStatementRequest { journal: self.name.clone(), account, from_date, ..Default::default() };
        check("lines", Box::pin(self.client.statement(&request, &|_| ())).await?.lines.len(), lines)
    }

    /// Looks up references, and expects the entries with these receipts.
    pub(super) async fn find(&self, references: Vec<String>, expected: &[Receipt]) -> Result<()> {
        let request = v1::FindEntriesRequest {
            journal: self.name.clone(),
            references,
            follow_holds: true,
            ..Default::default()
        };
        let found = Box::pin(self.client.find_entries(&request, &|_| ())).await?.entries;
        let is_same = found.iter().map(|stored| stored.seq).eq(expected.iter().map(|receipt| receipt.seq));
        ensure!(is_same, "the {} entries found are not the {} expected", found.len(), expected.len());
        Ok(())
    }

    /// Gets a booked entry by its key, and returns its fate if it is a hold.
    pub(super) async fn get(&self, expected: &Entry) -> Result<Option<v1::fate::State>> {
        let by = Some(v1::get_entry_request::By::Key(expected.key.clone()));
        let request = v1::GetEntryRequest { journal: self.name.clone(), by, ..Default::default() };
        let stored = self.client.get_entry(request).await?;
        ensure!(stored.entry.as_ref() == Some(expected), "{} is not what was sent", expected.key);
        Ok(stored.fate.map(|fate| fate.state()))
    }

    /// Reads all that follows the declarations, and expects these entries.
    pub(super) async fn read(&self, mut expected: impl Iterator<Item = Entry>) -> Result<()> {
        let mut entries = self.client.read(v1::ReadRequest {
            journal: self.name.clone(),
            from_seq: self.first,
            ..Default::default()
        });
        while let Some(stored) = entries.try_next().await? {
            ensure!(stored.entry == expected.next(), "entry {} is not what was sent", stored.seq);
        }
        check("entries missing", expected.count(), 0)
    }

    /// Posts once to each of the first `count` accounts, which are at least two.
    pub(super) async fn open_accounts(&self, count: usize) -> Result<()> {
        let entries = count.div_ceil(100);
        let nth = |at: usize| payout(format!("open-{at}"), (at..count).step_by(entries).map(bank), CURRENCY);
        self.book(160, (0..entries).map(nth)).await.map(drop)
    }
}
