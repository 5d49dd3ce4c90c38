//! `tercet-bench overload`: a fixed rate far above the cluster's capacity, for each size of request, with a single payer beside it.
//!
//! Invariants: each size has a new cluster, whose capacity is measured by the same requests; what was booked is read from the journal; no
//! request is repeated; a missed target fails the run.

mod offer;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, ValueEnum};
use tercet_proto::client::{Client, ClientOptions};
use tercet_proto::limits::MAX_REQUEST_ENTRIES;
use tercet_proto::v1::{Consistency, DurabilityClass};

use self::offer::{Answers, DEADLINE, Offer};
use crate::bed::{Bed, BedArgs, note};
use crate::figures::ratio;
use crate::progress::print_as;
use crate::settings::{Settings, Setup};
use crate::setup::{declare, journal};
use crate::strain::{statuses, terms};
use crate::targets::{Row, Table};
use crate::{WrongUsage, number_in};

const FLOOD: &str = "flood";
const PAYER: &str = "payer";
/// The capacity is measured with so many entries in flight, in at least 4 and at most 512 requests.
const CAPACITY_ENTRIES: usize = 8_000;
/// The single payer's pause after each answer.
const PAYER_PAUSE: Duration = Duration::from_millis(50);
/// How long the cluster may go on booking after the load.
const DRAIN_MAX: Duration = Duration::from_secs(300);

/// Arguments of `tercet-bench overload`.
#[derive(Debug, Args)]
#[command(mut_arg("channels", |channels| channels.default_value("16")))]
pub(crate) struct OverloadArgs {
    /// Entries of a request, of 60 bytes each
    #[arg(long, value_delimiter = ',', default_value = "1,30,300,2000,8000", value_name = "ENTRIES")]
    batch: Vec<usize>,
    /// The offered rate, as a multiple of the capacity
    #[arg(long, default_value_t = 5.0, value_name = "N", value_parser = |text: &str| number_in(text, 0.1..=100.0))]
    times: f64,
    /// Seconds of each overload. The capacity is measured for half as long
    #[arg(long, default_value_t = 20.0, value_parser = |text: &str| number_in(text, 0.1..=3_600.0))]
    seconds: f64,
    /// Seconds of warm-up, which are not counted
    #[arg(long, default_value_t = 2.0, value_name = "SECONDS", value_parser = |text: &str| number_in(text, 0.0..=3_600.0))]
    warmup: f64,
    /// The part of the capacity that the rate of receipts must keep
    #[arg(long, default_value_t = 0.8, value_name = "RATIO", value_parser = |text: &str| number_in(text, 0.0..=1.0))]
    min_rate: f64,
    /// Durability class
    #[arg(long, value_enum, default_value_t = Class::Geo)]
    class: Class,
    /// Send everything to a follower, which forwards it
    #[arg(long)]
    follower: bool,
    #[command(flatten)]
    bed: BedArgs,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Class {
    City,
    Geo,
}

/// Measures every size, and prints the figures with their targets.
pub(crate) fn run(args: &OverloadArgs) -> Result<()> {
    if args.bed.in_process {
        return Err(anyhow!("--in-process: each node needs a process of its own").context(WrongUsage));
    }
    if !args.batch.iter().all(|entries| (1..=MAX_REQUEST_ENTRIES).contains(entries)) {
        return Err(anyhow!("--batch: from 1 to {MAX_REQUEST_ENTRIES}").context(WrongUsage));
    }
    let (mut rows, mut floor) = (Vec::new(), None);
    let measured = args.batch.iter().try_for_each(|entries| {
        args.bed.run(offer::ENTRY_BYTES, async |bed: &mut Bed| {
            floor = bed.floors.first().cloned();
            rows.extend(Box::pin(measure(args, bed, *entries)).await?);
            Ok(())
        })
    });
    let settings = Settings::default()
        .with("times", args.times)
        .with("seconds", args.seconds)
        .with("warmup", args.warmup)
        .with_choice("class", &args.class)
        .with("follower", args.follower);
    let table = Table { rows, setup: Setup { settings: settings.and(args.bed.settings()), floor } };
    if !table.rows.is_empty() {
        print_as(args.json, &table)?;
    }
    measured?;
    table.ensure_met()
}

async fn measure(args: &OverloadArgs, bed: &mut Bed, entries: usize) -> Result<Vec<Row>> {
    let client = bed.channels.first().context("no channel")?.clone();
    let class = match args.class {
        Class::City => DurabilityClass::City,
        Class::Geo => DurabilityClass::Geo,
    };
    for name in [FLOOD, PAYER] {
        let mut request = journal(name);
        request.set_default_class(class);
        client.create_journal(request).await.with_context(|| format!("making the journal {name}"))?;
        declare(&client, name, offer::accounts()).await?;
    }
    let is_asked = |(name, _): &(&String, &String)| (**name == bed.leader) != args.follower;
    let (_, address) = bed.addresses.iter().find(is_asked).context("no node to ask")?;
    let mut offer = Offer::new(&bed.channels, address, FLOOD, entries)?;

    note(&format!("requests of {entries}: the capacity"));
    let (callers, time) = ((CAPACITY_ENTRIES / entries).clamp(4, 512), Duration::from_secs_f64(args.seconds));
    offer.closed(callers, Duration::from_secs_f64(args.warmup)).await?;
    let easy = offer.closed(callers, time / 2).await?;
    ensure!(easy.refused + easy.lost == 0, "requests have failed without overload: {}", easy.first_error);
    ensure!(easy.in_time > 0, "no request was answered in the measured time: give more --seconds");
    let per_second = |requests: u64, seconds: f64| ratio(requests * entries as u64, seconds);
    let capacity = per_second(easy.in_time, args.seconds / 2.0);

    note(&format!("requests of {entries}: {} times {capacity:.0} entries/s", args.times));
    let (head_before, terms_before) = (last_head(&client).await?, terms(&statuses(bed).await?));
    let payer = tokio::task::spawn_blocking(payer(bed, address.clone(), time));
    let flood = offer.open(args.times * ratio(easy.in_time, args.seconds / 2.0), time).await?;
    let payer = payer.await??;
    let booked = last_head(&client).await? - head_before;
    bed.nodes.check()?;
    let elections = terms(&statuses(bed).await?).saturating_sub(terms_before);

    let row = |what: &str, seen: f64| Row::new(format!("{entries} a request: {what}"), seen);
    let offered = per_second(flood.receipts + flood.refused + flood.lost, args.seconds);
    Ok(vec![
        row("capacity, entries/s", capacity),
        row("offered over capacity", offered / capacity),
        row("receipts over capacity", per_second(flood.in_time, args.seconds) / capacity)
            .at_least(args.min_rate),
        row(
            "booked entries with a receipt, %",
            100.0 * per_second(flood.receipts, ratio(booked.max(1), 1.0)),
        )
        .at_least(95.0),
        row("mean time of a refusal, s", flood.refusing.as_secs_f64() / ratio(flood.refused.max(1), 1.0)),
        row("slowest single payment, s", payer.slowest.as_secs_f64()).at_most(1.0),
        row("single payments without a receipt", ratio(payer.refused + payer.lost, 1.0)).at_most(0.0),
        row("elections", ratio(elections, 1.0)).at_most(0.0),
        row("a node's peak memory, MiB", bed.nodes.peak_mebibytes()?),
    ])
}

/// The head of the load's journal, once it stands still. Requests whose callers have gone may be booked long after.
async fn last_head(client: &Client) -> Result<u64> {
    let (began, mut before) = (Instant::now(), None);
    loop {
        let head = client
            .get_journal(FLOOD, Consistency::Linearizable)
            .await
            .map(|journal| journal.head.map_or(0, |head| head.seq));
        match head {
            Ok(head) if before == Some(head) => return Ok(head),
            _ if began.elapsed() >= DRAIN_MAX => {
                return Err(anyhow!("the journal does not come to rest: {head:?}"));
            }
            _ => before = head.ok(),
        }
        tokio::time::sleep(DEADLINE / 5).await;
    }
}

/// Sends one payment after the other, over a connection and on a thread of its own: the load keeps the other thread busy.
fn payer(bed: &Bed, address: String, time: Duration) -> impl FnOnce() -> Result<Answers> + Send + use<> {
    let options = ClientOptions { certs: bed.nodes.certs().cloned(), ..ClientOptions::default() };
    move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let client = Client::connect(vec![address.clone()], options)?;
            Offer::new(&[client], &address, PAYER, 1)?.one_by_one(PAYER_PAUSE, time).await
        })
    }
}
