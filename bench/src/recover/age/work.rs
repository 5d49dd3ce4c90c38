//! The kinds of work under which a ledger ages. All of them go to one journal with sessions, whose participants have debit caps.
//!
//! Invariants: no hold is left open; an entry is refused if and only if that was planned, or the run fails.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use jiff::Span;
use jiff::civil::Date;
use serde::Serialize;
use tercet_proto::client::Client;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{self, Cutoff, DaySeal, Entry, Link, Receipt, SessionClose};
use tokio::task::JoinSet;

use crate::clearing::{CAP, declaration, entry, request, transfer};
use crate::load::BUSINESS_DATE;
use crate::setup::{append_waiving, journal};

const JOURNAL: &str = "aging";
const PARTICIPANTS: usize = 100;
const AMOUNT: i64 = 100;

/// A kind of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Work {
    /// Each payment is reserved and then posted
    Holds,
    /// A tenth of the payments is returned, every other one of those in part
    Returns,
    /// A tenth of the payments is refused and recorded
    Refusals,
    /// Each day has a payment of every participant, a cut-off and a seal
    Days,
}

impl Work {
    pub(super) const fn describe(self) -> &'static str {
        match self {
            Self::Holds => "holds and posts",
            Self::Returns => "a tenth returned",
            Self::Refusals => "a tenth refused",
            Self::Days => "sealed days",
        }
    }
}

/// The clients of one kind of work, and how far they are.
pub(super) struct Load {
    work: Work,
    clients: Vec<Client>,
    batch: usize,
    done: usize,
}

impl Load {
    /// Makes the journal and declares its participants.
    pub(super) async fn begin(work: Work, clients: &[Client], batch: usize) -> Result<Self> {
        let client = clients.first().context("no client")?;
        client.create_journal(journal(JOURNAL)).await.context("making the journal")?;
        book(client, (0..PARTICIPANTS).map(declaration).collect(), 0).await?;
        Ok(Self { work, clients: clients.to_vec(), batch, done: 0 })
    }

    /// Goes on until the ledger has so many payments, or sealed days.
    pub(super) async fn grow_to(&mut self, size: u64) -> Result<()> {
        let (work, batch, size) = (self.work, self.batch, usize::try_from(size)?);
        let done = std::mem::replace(&mut self.done, size);
        if work == Work::Days {
            for day in done..size {
                live_day(&self.clients[0], day).await.with_context(|| format!("day {day}"))?;
            }
            return Ok(());
        }
        let mut running = JoinSet::new();
        for (turn, client) in self.clients.iter().cloned().enumerate() {
            let firsts = (done..size).step_by(batch).skip(turn).step_by(self.clients.len());
            running.spawn(async move {
                for first in firsts {
                    pay(&client, work, first..size.min(first.saturating_add(batch))).await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(ended) = running.join_next().await {
            ended??;
        }
        Ok(())
    }
}

/// Appends entries, of which so many must be refused.
async fn book(client: &Client, entries: Vec<Entry>, planned: usize) -> Result<Vec<Receipt>> {
    if entries.is_empty() {
        return Ok(Vec::new());
    }
    let receipts = client.append(request(JOURNAL, entries)).await?.receipts;
    let refused: Vec<_> = receipts.iter().filter_map(|receipt| receipt.refused.as_ref()).collect();
    ensure!(
        refused.len() == planned,
        "{} entries are refused, not {planned}: {:?}",
        refused.len(),
        refused.first()
    );
    Ok(receipts)
}

fn payment(kind: Kind, number: usize, amount: i64) -> Entry {
    let key = format!("{}-{number}", kind.as_str_name());
    Entry { postings: transfer(number, PARTICIPANTS, amount), ..entry(key, kind) }
}

fn linked(entry: Entry, relation: Relation, to: &Receipt) -> Entry {
    let link = Link { relation: relation.into(), key: to.key.clone(), content_hash: to.content_hash.clone() };
    Entry { link: Some(Box::new(link)), ..entry }
}

/// One batch of payments, and what follows them.
async fn pay(client: &Client, work: Work, numbers: Range<usize>) -> Result<()> {
    let is_tenth = |number: &usize| number % 10 == 9;
    let is_refused = |number: &usize| work == Work::Refusals && is_tenth(number);
    let kind = if work == Work::Holds { Kind::Hold } else { Kind::Payment };
    let first = |number| payment(kind, number, if is_refused(&number) { 2 * CAP } else { AMOUNT });
    let receipts =
        book(client, numbers.clone().map(first).collect(), numbers.clone().filter(is_refused).count())
            .await?;
    let second = |(number, receipt): (usize, &Receipt)| match work {
        Work::Holds => Some(linked(payment(Kind::Post, number, AMOUNT), Relation::Posts, receipt)),
        Work::Returns if is_tenth(&number) => {
            let mut back =
                payment(Kind::Reversal, number, if number % 20 == 9 { AMOUNT } else { AMOUNT / 2 });
            for posting in &mut back.postings {
                posting.set_side(if posting.side() == Side::Debit { Side::Credit } else { Side::Debit });
            }
            Some(linked(back, Relation::Returns, receipt))
        }
        _ => None,
    };
    book(client, numbers.zip(&receipts).filter_map(second).collect(), 0).await.map(drop)
}

/// The business date so many days after the first one.
fn date(day: usize) -> Result<String> {
    let first: Date = BUSINESS_DATE.parse()?;
    Ok(first
        .checked_add(Span::new().try_days(i64::try_from(day)?)?)
        .context("the date is too late")?
        .to_string())
}

/// Books a day's payments, cuts it off, freezes it and seals it.
async fn live_day(client: &Client, day: usize) -> Result<()> {
    let (today, next) = (date(day)?, date(day + 1)?);
    let dated = |entry| Entry { business_date: today.clone(), ..entry };
    // The dates may lie in the future, and nobody settles them.
    let control = async |kind: Kind, body| {
        let step =
            dated(Entry { body: Some(body), ..entry(format!("{}-{today}", kind.as_str_name()), kind) });
        append_waiving(client, v1::AppendRequest { on_refusal: 0, ..request(JOURNAL, vec![step]) }).await
    };
    let numbers = day * PARTICIPANTS..(day + 1) * PARTICIPANTS;
    book(client, numbers.map(|number| dated(payment(Kind::Payment, number, AMOUNT))).collect(), 0).await?;
    let cutoff = Cutoff { closing: today.clone(), next, session: 0 };
    control(Kind::Cutoff, Body::Cutoff(Box::new(cutoff))).await?;
    // Each cut-off opens the next date's session, and then the late one.
    let late = SessionClose { number: u32::try_from(2 * day + 3)? };
    control(Kind::Session, Body::Session(Box::new(late))).await?;
    let asked = v1::GetDayRequest { journal: JOURNAL.to_owned(), date: today.clone(), ..Default::default() };
    let frozen = client.day(&asked, &|_| ()).await?.day.context("the answer has no day")?;
    let seal =
        DaySeal { date: frozen.date, day_hash: frozen.day_hash, previous_day_hash: frozen.previous_day_hash };
    control(Kind::DaySeal, Body::DaySeal(Box::new(seal))).await.map(drop)
}
