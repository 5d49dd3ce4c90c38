//! `tercet-bench clearing`: payments of participants with debit caps, beside plain payments in the same run, and a cut-off under load.
//!
//! Invariants: both journals get the same requests from the same clients, one after the other, on the same cluster; a payment that is planned
//! to break its cap must be recorded as refused, and every other one must be booked, or the run fails.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde::Serialize;
use tercet_proto::client::Client;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{self, AccountRule, Cutoff, Entry, LateRule, Limit};
use tokio::task::JoinSet;

use crate::WrongUsage;
use crate::bed::{Bed, BedArgs, note};
use crate::kept::Kept;
use crate::load::{BUSINESS_DATE, CURRENCY};
use crate::progress::say_default_journals;
use crate::settings::Setup;
pub(crate) use crate::setup::entry;
use crate::setup::{declare, journal};

pub(crate) const NEXT_DATE: &str = "2026-01-06";
const PLAIN: &str = "plain";
const CLEARING: &str = "clearing";
/// The debit cap of every participant. No run of planned payments reaches it.
pub(crate) const CAP: i64 = 1 << 50;
/// Bytes of a payment in the log, for the floor.
const ENTRY_BYTES: usize = 100;
/// Appends that begin this long after the cut-off still belong to it.
const AFTER_CUT: Duration = Duration::from_secs(1);

/// Arguments of `tercet-bench clearing`.
#[derive(Debug, Args)]
pub(crate) struct ClearingArgs {
    /// Participants, each with a position that has a debit cap
    #[arg(long, default_value_t = 500, value_name = "N")]
    participants: usize,
    /// Clients, each with one request after the other
    #[arg(long, default_value_t = 8, value_name = "N")]
    clients: usize,
    /// Payments of a request
    #[arg(long, default_value_t = 100, value_name = "N")]
    batch: usize,
    /// How many of 100 payments are beyond the payer's cap
    #[arg(long, default_value_t = 2, value_name = "PERCENT")]
    breaches: usize,
    /// Holds that the cut-off lets expire
    #[arg(long, default_value_t = 20_000, value_name = "N")]
    holds: usize,
    /// Seconds for each journal
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    #[command(flatten)]
    bed: BedArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The figures of a run.
#[derive(Debug, Serialize)]
struct Figures {
    plain_per_second: f64,
    clearing_per_second: f64,
    /// Payments beyond a cap, recorded as refused.
    refused: usize,
    /// Holds that were no longer open after the cut-off.
    expired_holds: usize,
    cutoff_ms: f64,
    /// The slowest append that was under way during the cut-off or began within a second after it.
    stall_at_cutoff_ms: f64,
    /// The slowest append of the clearing journal at any time.
    stall_ms: f64,
    leader_changed: bool,
    #[serde(flatten)]
    setup: Setup,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ratio = self.clearing_per_second / self.plain_per_second;
        writeln!(f, "{}", self.setup)?;
        writeln!(f, "plain payments     {:>9.0} entries/s", self.plain_per_second)?;
        writeln!(f, "clearing           {:>9.0} entries/s, {ratio:.2} of that", self.clearing_per_second)?;
        writeln!(f, "beyond their caps  {:>9} entries, all refused and recorded", self.refused)?;
        writeln!(f, "cut-off            {:>9.1} ms, {} holds expired", self.cutoff_ms, self.expired_holds)?;
        writeln!(
            f,
            "slowest append     {:>9.1} ms around it, {:.1} ms at any time",
            self.stall_at_cutoff_ms, self.stall_ms
        )?;
        write!(f, "leader             {}", if self.leader_changed { "changed" } else { "the same all along" })
    }
}

/// One answered append.
struct Answered {
    begin: Instant,
    end: Instant,
    entries: usize,
    refused: usize,
}

impl ClearingArgs {
    fn check(&self) -> Result<()> {
        if self.participants < 2 || self.clients == 0 || self.batch == 0 || self.breaches > 100 {
            bail!("--participants: at least 2; --clients, --batch: at least 1; --breaches: at most 100");
        }
        if !(self.seconds > 0.0 && self.seconds <= 3_600.0) {
            bail!("--seconds {}: above 0, at most an hour", self.seconds);
        }
        Ok(())
    }
}

/// Runs the benchmark and prints its figures.
pub(crate) fn run(args: &ClearingArgs) -> Result<()> {
    args.check().context(WrongUsage)?;
    say_default_journals();
    let mut figures = None;
    let ended = args.bed.run(args.batch * ENTRY_BYTES, async |bed: &mut Bed| {
        figures = Some(measure(args, bed).await?);
        Ok(())
    });
    Kept::of(figures, ended)?.print_as(args.json)
}

async fn measure(args: &ClearingArgs, bed: &mut Bed) -> Result<Figures> {
    let client = bed.channels.first().context("no channel")?.clone();
    client.create_journal(journal(PLAIN)).await.context("making the plain journal")?;
    declare(&client, PLAIN, (0..args.participants).map(bank)).await?;
    let rules = v1::CreateJournalRequest { late: LateRule::Roll.into(), ..journal(CLEARING) };
    client.create_journal(rules).await.context("making the clearing journal")?;
    note("declaring participants and holding payments");
    fill(&client, (0..args.participants).map(declaration)).await?;
    fill(&client, (0..args.holds).map(|number| hold(number, args.participants))).await?;
    let term = term(bed, &client).await?;
    let half = Duration::from_secs_f64(args.seconds / 2.0);
    note("plain payments");
    let plain = load(args, &bed.channels, PLAIN, 0, half * 2).await?;
    note("clearing");
    let cut = async {
        tokio::time::sleep(half).await;
        let begin = Instant::now();
        client.append(request(CLEARING, vec![cutoff()])).await.context("the cut-off")?;
        anyhow::Ok((begin, Instant::now()))
    };
    let (clearing, cut) =
        tokio::try_join!(load(args, &bed.channels, CLEARING, args.breaches, half * 2), cut)?;
    let is_at_cutoff = |one: &&Answered| one.end >= cut.0 && one.begin <= cut.1 + AFTER_CUT;
    let open_holds = client.holds(CLEARING, None).await.context("listing the open holds")?.len();
    Ok(Figures {
        plain_per_second: per_second(&plain, args.seconds),
        clearing_per_second: per_second(&clearing, args.seconds),
        refused: clearing.iter().map(|one| one.refused).sum(),
        expired_holds: args.holds.saturating_sub(open_holds),
        cutoff_ms: millis(cut.1 - cut.0),
        stall_at_cutoff_ms: slowest(clearing.iter().filter(is_at_cutoff)),
        stall_ms: slowest(clearing.iter()),
        leader_changed: term != self::term(bed, &client).await?,
        setup: Setup { settings: bed.settings.clone(), floor: bed.floors.first().cloned() },
    })
}

/// The last answers arrive after the planned `seconds`, so the time until then counts.
#[expect(clippy::cast_precision_loss, reason = "a figure for people")]
fn per_second(answered: &[Answered], seconds: f64) -> f64 {
    let span = answered.iter().map(|one| one.begin).min().zip(answered.iter().map(|one| one.end).max());
    let seconds = span.map_or(seconds, |(begin, end)| seconds.max((end - begin).as_secs_f64()));
    answered.iter().map(|one| one.entries).sum::<usize>() as f64 / seconds
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn slowest<'a>(answered: impl Iterator<Item = &'a Answered>) -> f64 {
    millis(answered.map(|one| one.end - one.begin).max().unwrap_or_default())
}

/// The highest term of the group that keeps the journals.
async fn term(bed: &Bed, client: &Client) -> Result<u64> {
    let mut highest = 0;
    for (node, address) in &bed.addresses {
        let status = client.status(address).await.with_context(|| node.clone())?;
        highest = status.groups.iter().map(|group| group.term).max().unwrap_or(0).max(highest);
    }
    Ok(highest)
}

/// Sends payments in a closed loop until the time is up.
async fn load(
    args: &ClearingArgs,
    channels: &[Client],
    journal: &'static str,
    breaches: usize,
    time: Duration,
) -> Result<Vec<Answered>> {
    let until = Instant::now() + time;
    let (batch, participants) = (args.batch, args.participants);
    let mut clients = JoinSet::new();
    for (client, channel) in channels.iter().cycle().take(args.clients).cloned().enumerate() {
        clients.spawn(async move {
            let mut answered = Vec::new();
            for first in (0..).step_by(batch) {
                let begin = Instant::now();
                if begin >= until {
                    break;
                }
                let is_beyond = |number: usize| number * breaches / 100 != (number + 1) * breaches / 100;
                let payments = (first..first + batch)
                    .map(|number| payment(client, number, participants, is_beyond(number)));
                let answer = channel.append(request(journal, payments.collect())).await?;
                let refused = answer.receipts.iter().filter(|receipt| receipt.refused.is_some()).count();
                let planned = (first..first + batch).filter(|number| is_beyond(*number)).count();
                ensure!(
                    refused == planned,
                    "{refused} payments were refused, {planned} are beyond their caps"
                );
                answered.push(Answered { begin, end: Instant::now(), entries: batch, refused });
            }
            Ok(answered)
        });
    }
    let mut all = Vec::new();
    while let Some(done) = clients.join_next().await {
        all.extend(done??);
    }
    Ok(all)
}

/// Appends entries to the clearing journal before the measurement.
async fn fill(client: &Client, entries: impl Iterator<Item = Entry>) -> Result<()> {
    let mut entries = entries.peekable();
    while entries.peek().is_some() {
        let batch = entries.by_ref().take(500).collect();
        let answer = client.append(v1::AppendRequest { on_refusal: 0, ..request(CLEARING, batch) }).await;
        answer.context("preparing the clearing journal")?;
    }
    Ok(())
}

pub(crate) fn request(journal: &str, entries: Vec<Entry>) -> v1::AppendRequest {
    let on_refusal = OnRefusal::Record.into();
    v1::AppendRequest { journal: journal.to_owned(), entries, on_refusal, ..Default::default() }
}

pub(crate) fn bank(number: usize) -> String {
    format!("BANK{number:05}")
}

/// A participant's position, with its debit cap.
pub(crate) fn declaration(number: usize) -> Entry {
    let limits = vec![Limit { currency: CURRENCY.to_owned(), floor: Some(-CAP), ceiling: None }];
    let (account, participant) = (bank(number), bank(number));
    let rule =
        AccountRule { account, participant, role: Role::Position.into(), limits, ..Default::default() };
    Entry { body: Some(Body::Account(Box::new(rule))), ..entry(format!("account-{number}"), Kind::Account) }
}

pub(crate) fn transfer(number: usize, participants: usize, amount: i64) -> Vec<v1::Posting> {
    let posting = |account: usize, side: Side| v1::Posting {
        account: bank(account % participants),
        side: side.into(),
        amount,
        currency: CURRENCY.to_owned(),
    };
    // 7,919 is prime: payers and payees are spread.
    let payer = number.wrapping_mul(7_919);
    vec![posting(payer, Side::Debit), posting(payer + 1 + number % (participants - 1), Side::Credit)]
}

fn hold(number: usize, participants: usize) -> Entry {
    let (postings, expires_on) = (transfer(number, participants, 100), BUSINESS_DATE.to_owned());
    Entry { postings, expires_on, ..entry(format!("hold-{number}"), Kind::Hold) }
}

fn payment(client: usize, number: usize, participants: usize, is_beyond: bool) -> Entry {
    let amount = if is_beyond { 2 * CAP } else { 100 };
    let postings = transfer(number + client, participants, amount);
    Entry { postings, ..entry(format!("{client}-{number}"), Kind::Payment) }
}

pub(crate) fn cutoff() -> Entry {
    let (closing, next) = (BUSINESS_DATE.to_owned(), NEXT_DATE.to_owned());
    let body = Some(Body::Cutoff(Box::new(Cutoff { closing, next, session: 0 })));
    Entry { body, ..entry("cutoff".to_owned(), Kind::Cutoff) }
}
