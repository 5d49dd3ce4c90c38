//! The load. In a closed loop, each client sends its next request when it has the answer to the last. In an open loop, requests are
//! due at a rate, whatever happened to earlier ones, and a latency begins when its request was due.
//!
//! Invariants: a latency counts if its request was due after the warm-up and before the end, however late its answer came; a failed
//! request counts as failed and never as a latency; a load that the cluster cannot carry ends all the same; every entry has its own key.

mod callers;
mod content;
mod pace;
mod receipts;
mod recorder;
mod requests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use tercet_proto::client::{Appender, Client, ClientError};
use tercet_proto::v1;
use tokio::task::JoinSet;

pub(crate) use receipts::Receipts;
pub(crate) use recorder::{Outcome, Recorder, Second};
pub(crate) use requests::{BUSINESS_DATE, CURRENCY, Load, Work};

use crate::progress;
use callers::{Callers, Trip};
use pace::pace;
use requests::{Request, Requests};

/// The longest latency that a histogram can hold.
const HIGHEST_NS: u64 = 120_000_000_000;
/// Concurrent calls in an open loop without streams; any more wait, and their latency grows.
const OUTSTANDING_MAX: usize = 8_192;
/// Append streams of each connection that the requests of an open loop share, as those of a gateway do. Each has one request under way,
/// and any more wait. A node takes 256 on a connection.
pub(crate) const STREAMS_EACH: usize = 128;
/// How long an open loop may go on after its end, if it has fallen behind.
const DRAIN: Duration = Duration::from_secs(10);
/// Interval between updates of the progress bar.
const TICK: Duration = Duration::from_millis(250);

/// The error of requests that an open loop gives up, because it has fallen too far behind.
pub(crate) const ABANDONED: &str = "no answer long after the end";

/// Requests a second that an open loop can be asked for.
pub(crate) const RATE_MAX: f64 = 10_000_000.0;

/// Converts to whole nanoseconds.
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Creates a histogram of nanoseconds with three digits.
pub(crate) fn new_histogram() -> Result<Histogram<u64>> {
    Histogram::new_with_bounds(1, HIGHEST_NS, 3).context("making a histogram")
}

/// When requests are sent.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Pace {
    /// By concurrent clients, each with one request after the other.
    Closed {
        /// Concurrent clients.
        clients: usize,
    },
    /// At a fixed rate, evenly spaced.
    Open {
        /// Requests a second.
        per_second: f64,
    },
}

/// One case.
#[derive(Debug, Clone)]
pub(crate) struct Case {
    /// When requests are sent.
    pub(crate) pace: Pace,
    /// Entries of each append.
    pub(crate) entries: usize,
    /// The kind of requests.
    pub(crate) work: Work,
    /// The time before the measurement, which is not counted.
    pub(crate) warm_up: Duration,
    /// The measured time.
    pub(crate) measured: Duration,
    /// What its keys are made from, which no other case has, of this run or of another.
    pub(crate) prefix: String,
}

impl Case {
    /// The case in words.
    pub(crate) fn name(&self) -> String {
        let who = match self.pace {
            Pace::Closed { clients: 1 } => "1 client".to_owned(),
            Pace::Closed { clients } => format!("{clients} clients"),
            Pace::Open { per_second } if per_second < 10.0 => {
                format!("{}/s open loop", (per_second * 100.0).round() / 100.0)
            }
            Pace::Open { per_second } => format!("{per_second:.0}/s open loop"),
        };
        let what = match self.entries {
            1 => String::new(),
            entries => format!(", batches of {entries}"),
        };
        let reads = match self.work.read_percent {
            0 => String::new(),
            percent => format!(", {percent} % reads"),
        };
        format!("{who}{what}{reads}")
    }
}

/// The measured window.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    /// The warm-up's end.
    pub(crate) from: Instant,
    /// The end.
    pub(crate) to: Instant,
}

/// Runs a case over `channels`, which the clients share evenly. `recorder` can be watched meanwhile.
pub(crate) async fn run(case: &Case, channels: &[Client], recorder: &Arc<Recorder>) -> Result<()> {
    let channel = |one: &Client| if case.work.combines { one.clone() } else { one.without_combining() };
    let channels: Vec<Client> = channels.iter().map(channel).collect();
    let begin = Instant::now();
    let window = Window { from: begin + case.warm_up, to: begin + case.warm_up + case.measured };
    recorder.start(window);
    match case.pace {
        Pace::Closed { clients } => closed(case, clients, &channels, window, recorder).await,
        Pace::Open { per_second } => open(case, per_second, &channels, window, recorder).await,
    }
}

/// Runs a case and shows its progress on a terminal.
pub(crate) async fn watched(case: &Case, channels: &[Client]) -> Result<Outcome> {
    watched_by(case, channels, &recorder()?).await
}

/// The same with a recorder that can be read meanwhile.
pub(crate) async fn watched_by(
    case: &Case,
    channels: &[Client],
    recorder: &Arc<Recorder>,
) -> Result<Outcome> {
    let total = case.warm_up + case.measured;
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let bar = progress::bar(millis(total), "{msg:50} [{wide_bar}] {elapsed}");
    let begin = Instant::now();
    let mut before = 0;
    let mut tick = tokio::time::interval(TICK);
    let mut work = std::pin::pin!(run(case, channels, recorder));
    loop {
        tokio::select! {
            done = &mut work => {
                bar.finish_and_clear();
                return done.map(|()| recorder.outcome());
            }
            _ = tick.tick() => {
                let answered = recorder.answered_so_far();
                bar.set_message(format!("{}: {} requests/s", case.name(), (answered - before) * 4));
                before = answered;
                bar.set_position(millis(begin.elapsed()));
            }
        }
    }
}

/// A recorder for one case.
pub(crate) fn recorder() -> Result<Arc<Recorder>> {
    Ok(Arc::new(Recorder::new()?))
}

async fn closed(
    case: &Case,
    clients: usize,
    channels: &[Client],
    window: Window,
    recorder: &Arc<Recorder>,
) -> Result<()> {
    let mut running = JoinSet::new();
    for (number, channel) in channels.iter().cycle().take(clients).enumerate() {
        let mut requests = Requests::new(case, number);
        let (channel, recorder) = (channel.clone(), recorder.clone());
        let mut appender = (!case.work.unary).then(|| channel.appender());
        running.spawn(async move {
            loop {
                let begin = Instant::now();
                if begin >= window.to {
                    return;
                }
                let request = requests.next(&recorder);
                let (is_read, entries) = (request.is_read(), request.entries());
                let failure = send(&channel, appender.as_mut(), request, &recorder).await.err();
                let end = Instant::now();
                match failure {
                    Some(error) => recorder.fail(&error),
                    None => recorder.answered(is_read, entries, begin, end),
                }
            }
        });
    }
    while let Some(done) = running.join_next().await {
        done.context("a client of the load")?;
    }
    Ok(())
}

async fn open(
    case: &Case,
    per_second: f64,
    channels: &[Client],
    window: Window,
    recorder: &Arc<Recorder>,
) -> Result<()> {
    let mut due = pace(window.from - case.warm_up, window.to, per_second)?;
    let mut requests = Requests::new(case, 0);
    let count = if case.work.unary { OUTSTANDING_MAX } else { STREAMS_EACH * channels.len() };
    let callers = channels.iter().cycle().take(count);
    let callers = callers.map(|channel| (channel.clone(), (!case.work.unary).then(|| channel.appender())));
    let mut callers = Callers::new(callers.collect());
    let mut running = JoinSet::new();
    let sending = async {
        while let Some(at) = due.recv().await {
            while let Some(done) = running.try_join_next() {
                let caller = callers.back(done.context("a request of the load")?);
                callers.release(caller);
            }
            // In turn, so that all streams are open after the warm-up. Opening hundreds at once when the cluster falls behind would
            // slow it further.
            let (channel, mut appender) = match callers.take() {
                Some(caller) => caller,
                None => {
                    let done = running.join_next().await.context("no channel")?;
                    callers.back(done.context("a request of the load")?)
                }
            };
            let (request, recorder) = (requests.next(recorder), recorder.clone());
            running.spawn(async move {
                let (is_read, entries) = (request.is_read(), request.entries());
                let sent = Instant::now();
                let done = send(&channel, appender.as_mut(), request, &recorder).await;
                let end = Instant::now();
                match done {
                    Ok(()) => recorder.answered(is_read, entries, at, end),
                    Err(error) => recorder.fail(&error),
                }
                ((channel, appender), Trip { waited: sent - at, under_way: end - sent })
            });
        }
        while running.join_next().await.is_some() {}
        anyhow::Ok(())
    };
    let ended = tokio::time::timeout_at((window.to + DRAIN).into(), sending).await;
    if let Some(why) = callers.limit() {
        recorder.limit(why);
    }
    ended.unwrap_or_else(|_| {
        recorder.abandon((due.len() + running.len()) as u64);
        Ok(())
    })
}

async fn send(
    channel: &Client,
    appender: Option<&mut Appender>,
    request: Request,
    recorder: &Recorder,
) -> Result<(), ClientError> {
    match request {
        Request::Append(request) => {
            let answer = match appender {
                Some(appender) => appender.append(request).await?,
                None => channel.append(request).await?,
            };
            if let Some(last) = answer.receipts.last() {
                recorder.acknowledged(last);
            }
            Ok(())
        }
        // Boxed, so that an append does not copy a read's state.
        Request::Read(request) => Box::pin(channel.get_entry(request)).await.map(|_: v1::StoredEntry| ()),
    }
}
