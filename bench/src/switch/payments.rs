//! The parts `payments` and `security`: callers in a closed loop, and the leader's CPU time for each of their payments.
//!
//! Invariants: only a payment that is booked counts; the rate and the CPU time cover the same window; no hold is open when a turn begins.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::fate::State;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::{Entry, Link, Receipt};

use super::audit::{self, Holds};
use super::journal::{Journal, payment, postings};
use super::{Clusters, SwitchArgs, alternating};
use crate::bed::{Bed, Tls, note};
use crate::clearing::entry;
use crate::compare::turn::{Loop, closed_loop};
use crate::progress::say;
use crate::report::median;
use crate::strain::{statuses, terms};
use crate::targets::Row;

/// As long as the default warm-up, so that holds time out during the whole measured window.
const TIMEOUT_SECONDS: u32 = 2;
/// Of each 100 payments, this one is left to time out, and this one is asked about.
const ABANDONED: usize = 1;
const ENQUIRED: usize = 0;

/// What the callers were told.
#[derive(Default)]
struct Tally {
    /// The numbers of the payments that are booked.
    paid: Vec<usize>,
    abandoned: usize,
    /// Holds that timed out before their POST arrived.
    late: usize,
    enquiry_ms: Vec<f64>,
}

/// The callers of one journal.
struct Callers {
    journal: Journal,
    /// The first entry of each payment: a HOLD, or the whole PAYMENT.
    kind: Kind,
    next: AtomicUsize,
    tally: Mutex<Tally>,
}

/// The figures of one turn. CPU times are the leader's, for one payment; they are NaN if there was an election.
#[derive(Clone, Copy)]
struct Turn {
    per_second: f64,
    p50_ms: f64,
    cpu_us: f64,
    apply_cpu_us: f64,
}

impl Callers {
    async fn begin(bed: &Bed, kind: Kind) -> Result<Arc<Self>> {
        let journal = Journal::create(bed, if kind == Kind::Hold { "switch" } else { "one-entry" }).await?;
        journal.set_timeout(TIMEOUT_SECONDS).await?;
        Ok(Arc::new(Self { journal, kind, next: AtomicUsize::new(0), tally: Mutex::default() }))
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn pay(self: Arc<Self>, caller: usize) -> Result<()> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let receipt =
            self.journal.book(caller, vec![payment(self.kind, number)]).await?.pop().context("no receipt")?;
        match self.kind {
            Kind::Hold if number % 100 == ABANDONED => self.tally().abandoned += 1,
            Kind::Hold => self.post(caller, number, receipt).await?,
            _ => self.tally().paid.push(number),
        }
        Ok(())
    }

    async fn post(&self, caller: usize, number: usize, hold: Receipt) -> Result<()> {
        let key = format!("{}-post", hold.key);
        let link = Link { relation: Relation::Posts.into(), key: hold.key, content_hash: hold.content_hash };
        let post = Entry { postings: postings(number), link: Some(Box::new(link)), ..entry(key, Kind::Post) };
        let post_seq = match self.journal.book(caller, vec![post]).await {
            // The audit checks that the hold did not time out early.
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::HoldResolved => {
                self.tally().late += 1;
                return Ok(());
            }
            answer => answer?.first().context("no receipt")?.seq,
        };
        self.tally().paid.push(number);
        if number % 100 == ENQUIRED {
            let begin = Instant::now();
            let found = self.journal.find(number, true).await?;
            self.tally().enquiry_ms.push(begin.elapsed().as_secs_f64() * 1e3);
            let seen =
                found.iter().map(|one| (one.seq, one.fate.as_ref().map(|fate| (fate.state(), fate.by_seq))));
            let expected = [(hold.seq, Some((State::Posted, post_seq))), (post_seq, None)];
            ensure!(
                seen.eq(expected),
                "an enquiry should show the hold {} and its POST {post_seq}: {found:?}",
                hold.seq
            );
        }
        Ok(())
    }

    async fn turn(self: &Arc<Self>, args: &SwitchArgs, bed: &mut Bed) -> Result<Turn> {
        bed.find_leader().await?;
        let bed = &*bed;
        let terms_before = terms(&statuses(bed).await?);
        let [warm_up, measured] = [args.warmup, args.seconds].map(Duration::from_secs_f64);
        let begin = tokio::time::Instant::now();
        let sample = async |after: Duration| {
            tokio::time::sleep_until(begin + after).await;
            let (paid, seconds) = (self.tally().paid.len() as f64, begin.elapsed().as_secs_f64());
            let [cpu_us, apply_cpu_us] = bed.nodes.cpu_us(&bed.leader).await?;
            anyhow::Ok([paid, seconds, cpu_us, apply_cpu_us])
        };
        let this = self.clone();
        let load = Loop { clients: args.callers, payload_bytes: 0, warm_up, measured };
        let load = closed_loop(load, move |caller, _| this.clone().pay(caller));
        let (load, first, last) =
            tokio::try_join!(load, Box::pin(sample(warm_up)), Box::pin(sample(warm_up + measured)))?;
        let [paid, seconds, cpu_us, apply_cpu_us] = [0, 1, 2, 3].map(|at| last[at] - first[at]);
        ensure!(
            paid > 0.0 && load.latency.count > 0,
            "no payment was made in the measured time: give more --seconds"
        );
        note(&format!("{}: {:.0} payments/s", self.journal.name, paid / seconds));
        let had_election = terms(&statuses(bed).await?) != terms_before;
        if had_election {
            say("warning: a turn had an election, so the leader's CPU time in it is left out");
        }
        audit::until_holds_end(&self.journal, Duration::from_secs(TIMEOUT_SECONDS.into())).await?;
        let [cpu_us, apply_cpu_us] =
            [cpu_us, apply_cpu_us].map(|us| if had_election { f64::NAN } else { us / paid });
        Ok(Turn { per_second: paid / seconds, p50_ms: load.latency.p50_us / 1e3, cpu_us, apply_cpu_us })
    }

    /// Checks the journal against the tally. Returns the figures of the enquiries and time-outs, if the callers make any.
    async fn check(&self) -> Result<Vec<Row>> {
        let Tally { paid, abandoned, late, enquiry_ms } = std::mem::take(&mut *self.tally());
        audit::balances(&self.journal, paid.into_iter()).await?;
        if self.kind != Kind::Hold {
            return Ok(Vec::new());
        }
        let holds = Holds::check(&self.journal, abandoned + late).await?;
        Ok(vec![
            Row::new("enquiries", enquiry_ms.len() as f64),
            Row::new("p50 latency of an enquiry, ms", median(enquiry_ms)),
            Row::new("holds left to time out", abandoned as f64),
            Row::new("holds that timed out before their POST", late as f64),
            Row::new("longest delay of a time-out, s", holds.longest_delay()),
        ])
    }
}

fn median_of_known(values: impl Iterator<Item = f64>) -> f64 {
    median(values.filter(|value| value.is_finite()).collect())
}

/// The median of the rounds' ratios.
fn ratio(turns: &[Turn], baseline: &[Turn], of: fn(&Turn) -> f64) -> f64 {
    median_of_known(turns.iter().zip(baseline).map(|(turn, baseline)| of(turn) / of(baseline)))
}

/// Measures the switch's workload in turns with one-entry payments. Those have a journal of their own, so that they pay for no index.
pub(super) async fn against_one_entry(args: &SwitchArgs, bed: &mut Bed) -> Result<Vec<Row>> {
    let callers = [Callers::begin(bed, Kind::Payment).await?, Callers::begin(bed, Kind::Hold).await?];
    let mut turns: [Vec<Turn>; 2] = Default::default();
    for side in alternating(2, args.rounds) {
        turns[side].push(callers[side].turn(args, bed).await?);
    }
    let mut rows = Vec::new();
    for (callers, turns) in callers.iter().zip(&turns) {
        let row = |what: &str, of: fn(&Turn) -> f64| {
            Row::new(format!("{}: {what}", callers.journal.name), median_of_known(turns.iter().map(of)))
        };
        rows.extend([
            row("payments/s", |turn| turn.per_second),
            row("p50 latency, ms", |turn| turn.p50_ms),
            row("leader's CPU per payment, us", |turn| turn.cpu_us),
            row("of that on one core (applying), us", |turn| turn.apply_cpu_us),
        ]);
        rows.extend(callers.check().await?);
    }
    rows.push(
        Row::new("throughput, switch / one-entry", ratio(&turns[1], &turns[0], |turn| turn.per_second))
            .at_least(0.35),
    );
    Ok(rows)
}

/// Measures the switch's workload with each setting in turn, each time on a new cluster.
pub(super) fn cost_of_security(clusters: &mut Clusters<'_>) -> Result<Vec<Row>> {
    let settings =
        [("plain", Tls::Off, false), ("TLS", Tls::On, false), ("TLS and encryption", Tls::On, true)];
    let args = clusters.args;
    let mut turns: [Vec<Turn>; 3] = Default::default();
    for side in alternating(settings.len(), args.rounds) {
        let (_, tls, is_encrypted) = settings[side];
        turns[side].push(clusters.run_with(&args.bed.with_tls(tls), is_encrypted, async |bed| {
            let callers = Callers::begin(bed, Kind::Hold).await?;
            let turn = callers.turn(args, bed).await?;
            callers.check().await.map(|_| turn)
        })?);
    }
    let plain = &turns[0];
    let mut rows =
        vec![Row::new("plain: payments/s", median_of_known(plain.iter().map(|turn| turn.per_second)))];
    for ((name, ..), turns) in settings.iter().zip(&turns).skip(1) {
        rows.push(Row::new(
            format!("throughput, {name} / plain"),
            ratio(turns, plain, |turn| turn.per_second),
        ));
        rows.push(Row::new(
            format!("leader's CPU per payment, {name} / plain"),
            ratio(turns, plain, |turn| turn.cpu_us),
        ));
    }
    Ok(rows)
}
