//! The drill's own client: it appends a note every few milliseconds, like any client, and remembers what it was told.
//!
//! Invariant: requests do not wait for each other, and go through each node in turn, so the time without an acknowledgement is the
//! cluster's, not this client's. Latency is that of the appends that go straight to the leader: the others may try a dead node first.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::MissedTickBehavior;

use crate::error::Error;
use crate::external::{Latency, Loss};
use crate::plan::Drill;
use crate::report::{Picture, Probed, ms_between};

/// The time between two appends.
const PAUSE: Duration = Duration::from_millis(5);
/// How long a node may take before the append is sent again, to wherever the leader is.
const THROUGH_NODE: Duration = Duration::from_secs(1);
/// At most this many appends wait for their answers.
const OPEN_MAX: usize = 1_000;
/// After so long without an acknowledgement there is a longer pause, so that repetitions do not swamp the nodes that are left.
const STALLED: Duration = Duration::from_secs(2);
const STALLED_PAUSE: Duration = Duration::from_millis(100);
/// How long open appends may take at the end. An external fault may still be there.
const LAST_ANSWERS: Duration = Duration::from_secs(10);
/// Before a takeover, one append of so many has class `geo`.
const GEO_EVERY: u64 = 14;

/// ISO 4217's code for that.
const NO_CURRENCY: &str = "XXX";

/// An append that was acknowledged.
#[derive(Debug, Clone, Copy)]
struct Acknowledged {
    at: Instant,
    number: u64,
    seq: u64,
    /// Whether it has reached class `geo`.
    is_geo: bool,
    /// None: it says nothing of latency.
    took: Option<Duration>,
}

/// What the client was told.
#[derive(Debug, Default)]
pub(crate) struct Told {
    /// In the order of their times.
    acknowledged: Vec<Acknowledged>,
    refused: u64,
    last_error: String,
    /// Whether all appends go straight to the leader.
    keeps_to_leader: bool,
}

/// The running client.
pub(crate) struct Probe {
    client: Client,
    journal: String,
    drill: String,
    /// The journal's group.
    group: u32,
    from_seq: u64,
    told: Arc<Mutex<Told>>,
    stop: watch::Sender<bool>,
    sending: JoinHandle<u64>,
}

/// Whether a journal is no place for a drill's notes.
pub(crate) fn holds_payments(journal: &v1::Journal) -> bool {
    journal.currencies.iter().any(|currency| currency.code != NO_CURRENCY)
}

impl Probe {
    /// Creates the journal if it is missing, and begins to append.
    ///
    /// # Errors
    /// The journal cannot be created, or holds payments.
    pub(crate) async fn start(
        client: &Client,
        nodes: &[v1::NodeInfo],
        plan: &Drill,
        drill: &str,
        business_date: &str,
    ) -> Result<Self, Error> {
        let journal = plan.probe.as_str();
        let found = match client.get_journal(journal, Consistency::Linearizable).await {
            Ok(found) => found,
            Err(_) => create(client, settings(journal, business_date)).await?,
        };
        // The check before the drill has asked any node, which may not have known the journal yet.
        if holds_payments(&found) {
            return Err(Error::ProbeHoldsPayments(journal.to_owned()));
        }
        let date = if found.days() == v1::DaysRule::Sessions { &found.business_date } else { business_date };
        let from_seq = found.head.map_or(0, |head| head.seq) + 1;
        let through: Result<Vec<Client>, ClientError> =
            nodes.iter().map(|node| client.only(&client.endpoint_of(node), THROUGH_NODE)).collect();
        let (told, stop) = (Arc::default(), watch::Sender::new(false));
        let sending = tokio::spawn(send(
            Sender {
                client: client.clone(),
                through: through?,
                journal: journal.into(),
                drill: drill.into(),
                date: date.into(),
                measures_latency: plan.externals().next().is_some(),
                sends_geo: plan.externals().any(|step| step.takeover),
            },
            Arc::clone(&told),
            stop.subscribe(),
        ));
        let (client, journal, drill) = (client.clone(), journal.to_owned(), drill.to_owned());
        Ok(Self { client, journal, drill, group: found.group, from_seq, told, stop, sending })
    }

    /// The group of the journal.
    pub(crate) const fn group(&self) -> u32 {
        self.group
    }

    /// How many appends were acknowledged in each part of a picture that begins shortly before `begun`, and includes `until_ms`.
    pub(crate) fn picture(&self, begun: Instant, until_ms: f64) -> Picture {
        let mut picture = Picture::around(until_ms);
        for one in &locked(&self.told).acknowledged {
            picture.count(ms_between(begun, one.at));
        }
        picture
    }

    /// The latency of the appends that were acknowledged in this time.
    pub(crate) fn latency(&self, time: Range<Instant>) -> Option<Latency> {
        let took_ms = |one: &Acknowledged| Some(ms_between(one.at, one.at + one.took?));
        let told = locked(&self.told);
        Latency::from_samples(
            told.acknowledged.iter().filter(|one| time.contains(&one.at)).filter_map(took_ms).collect(),
        )
    }

    /// Appends only through the client that knows the newest epoch from now on: a city that returns may acknowledge until it is fenced.
    pub(crate) fn keep_to_leader(&self) {
        locked(&self.told).keeps_to_leader = true;
    }

    /// The time since the last acknowledgement, or since `begun` if there was none after it.
    pub(crate) fn waits_since(&self, begun: Instant) -> Duration {
        let last = locked(&self.told).acknowledged.last().map(|one| one.at);
        last.map_or(begun, |last| last.max(begun)).elapsed()
    }

    /// The longest time without an acknowledgement that ended after `from`, with its ends. If it goes on, it ends `now`. None: nothing has
    /// been acknowledged at all.
    pub(crate) fn longest_gap(&self, from: Instant, now: Instant) -> Option<(Instant, Instant)> {
        longest_gap(&locked(&self.told).acknowledged, from, now)
    }

    /// Stops appending, waits for the open answers, and looks for all acknowledged notes in the journal. If nodes were `gone` at some
    /// time and then given up, also returns what that has cost.
    ///
    /// # Errors
    /// The journal cannot be read.
    pub(crate) async fn finish(self, gone: Option<Instant>) -> Result<(Probed, Option<Loss>), Error> {
        self.stop.send_replace(true);
        let sent = self.sending.await?;
        let head = self.client.get_journal(&self.journal, Consistency::Linearizable).await?;
        let to_seq = head.head.map_or(0, |head| head.seq);
        // With its seq: an entry that was lost, and has been salvaged meanwhile, was lost all the same.
        let mut held: BTreeSet<(u64, u64)> = BTreeSet::new();
        if to_seq >= self.from_seq {
            let mut entries = self.client.read(v1::ReadRequest {
                journal: self.journal.clone(),
                from_seq: self.from_seq,
                to_seq,
                consistency: Consistency::Linearizable.into(),
                ..Default::default()
            });
            while let Some(stored) = entries.next().await {
                let stored = stored?;
                let number = stored.entry.and_then(|entry| number_of(&self.drill, &entry.key));
                held.extend(number.map(|number| (stored.seq, number)));
            }
        }
        let told = locked(&self.told);
        let is_missing = |one: &Acknowledged| !held.contains(&(one.seq, one.number));
        let acknowledged = told.acknowledged.len() as u64;
        let probed = Probed {
            journal: self.journal.clone(),
            sent,
            acknowledged,
            refused: told.refused,
            unknown: sent - acknowledged - told.refused,
            missing: told.acknowledged.iter().filter(|one| is_missing(one)).count() as u64,
            last_error: told.last_error.clone(),
        };
        Ok((probed, gone.map(|gone| loss(&told.acknowledged, gone, is_missing))))
    }
}

fn loss(acknowledged: &[Acknowledged], gone: Instant, is_missing: impl Fn(&Acknowledged) -> bool) -> Loss {
    let (before, later) = acknowledged.split_at(acknowledged.partition_point(|one| one.at < gone));
    let of_class = |is_geo| before.iter().filter(move |one| one.is_geo == is_geo);
    let missing = |is_geo| of_class(is_geo).filter(|one| is_missing(one)).count() as u64;
    let window = before.iter().find(|one| is_missing(one)).zip(before.last());
    Loss {
        city_acknowledged: of_class(false).count() as u64,
        city_missing: missing(false),
        geo_acknowledged: of_class(true).count() as u64,
        geo_missing: missing(true),
        // The fault came up to one pause after the last of them.
        window_ms: window.map_or(0.0, |(first, last)| ms_between(first.at, last.at + PAUSE)),
        later_missing: later.iter().filter(|one| is_missing(one)).count() as u64,
    }
}

fn longest_gap(acknowledged: &[Acknowledged], from: Instant, now: Instant) -> Option<(Instant, Instant)> {
    let gaps = acknowledged.windows(2).map(|pair| (pair[0].at, pair[1].at));
    let present = acknowledged.last().map(|last| (last.at, now));
    gaps.chain(present).filter(|(_, end)| *end > from).max_by_key(|(begin, end)| *end - *begin)
}

fn key(drill: &str, number: u64) -> String {
    format!("{drill}/{number}")
}

fn number_of(drill: &str, key: &str) -> Option<u64> {
    key.strip_prefix(drill)?.strip_prefix('/')?.parse().ok()
}

fn settings(journal: &str, business_date: &str) -> v1::CreateJournalRequest {
    v1::CreateJournalRequest {
        name: journal.to_owned(),
        currencies: vec![v1::Currency { code: NO_CURRENCY.into(), digits: Some(0) }],
        default_class: v1::DurabilityClass::City.into(),
        business_date: business_date.to_owned(),
        days: v1::DaysRule::Labels.into(),
        ..Default::default()
    }
}

/// Makes the probe's journal. It has sessions only if the cluster's level knows no new journal without them.
async fn create(client: &Client, request: v1::CreateJournalRequest) -> Result<v1::Journal, ClientError> {
    match client.create_journal(request.clone()).await {
        Err(ClientError::Refused(refusal)) if refusal.reason == Reason::LevelRefused => {
            client
                .create_journal(v1::CreateJournalRequest { days: v1::DaysRule::Sessions.into(), ..request })
                .await
        }
        created => created,
    }
}

struct Sender {
    client: Client,
    /// One for each node.
    through: Vec<Client>,
    journal: String,
    drill: String,
    date: String,
    /// Whether every second append goes straight to the leader.
    measures_latency: bool,
    sends_geo: bool,
}

/// Appends until it is stopped. Returns how many appends were sent.
async fn send(sender: Sender, told: Arc<Mutex<Told>>, mut stop: watch::Receiver<bool>) -> u64 {
    let mut ticks = tokio::time::interval(PAUSE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let (mut open, mut sent) = (JoinSet::new(), 0);
    let mut through = sender.through.iter().cycle();
    let mut last_sent = Instant::now();
    loop {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => break,
            _ = ticks.tick() => {}
        }
        while open.try_join_next().is_some() {}
        let (is_stalled, keeps_to_leader) = {
            let told = locked(&told);
            (told.acknowledged.last().is_some_and(|last| last.at.elapsed() > STALLED), told.keeps_to_leader)
        };
        if open.len() >= OPEN_MAX || is_stalled && last_sent.elapsed() < STALLED_PAUSE {
            continue;
        }
        (sent, last_sent) = (sent + 1, Instant::now());
        let is_timed = sender.measures_latency && sent % 2 == 1;
        let asks_geo = sender.sends_geo && !keeps_to_leader && sent % GEO_EVERY == 0;
        let entry = v1::Entry {
            key: key(&sender.drill, sent),
            kind: v1::entry::Kind::Note.into(),
            business_date: sender.date.clone(),
            ..Default::default()
        };
        let mut request =
            v1::AppendRequest { journal: sender.journal.clone(), entries: vec![entry], ..Default::default() };
        if asks_geo {
            request.set_durability_class(v1::DurabilityClass::Geo);
        }
        let (client, told, number) = (sender.client.clone(), Arc::clone(&told), sent);
        let node = if is_timed || keeps_to_leader { None } else { through.next().cloned() };
        open.spawn(async move {
            let answer = append(node, &client, request).await;
            let mut told = locked(&told);
            let at = Instant::now();
            match answer {
                Ok(answer) => {
                    let receipt = answer.receipts.into_iter().next().unwrap_or_default();
                    let placed = receipt.attestation.unwrap_or_default();
                    let is_geo = asks_geo && !placed.degraded && !placed.alone;
                    let took = is_timed.then(|| at - last_sent);
                    told.acknowledged.push(Acknowledged { at, number, seq: receipt.seq, is_geo, took });
                }
                Err(error) => {
                    told.refused += u64::from(matches!(error, ClientError::Refused(_)));
                    told.last_error = error.to_string();
                }
            }
        });
    }
    // What is left then counts as unknown.
    let _ = tokio::time::timeout(LAST_ANSWERS, async { while open.join_next().await.is_some() {} }).await;
    open.shutdown().await;
    sent
}

/// Tries one node first, if there is one. Repeating is safe: the key is the same.
async fn append(
    first: Option<Client>,
    client: &Client,
    request: v1::AppendRequest,
) -> Result<v1::AppendResponse, ClientError> {
    if let Some(node) = first
        && let Ok(answer) = node.append_once(&request, THROUGH_NODE).await
    {
        return Ok(answer);
    }
    client.append(request).await
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acknowledged(at: Instant, number: u64) -> Acknowledged {
        Acknowledged { at, number, seq: number, is_geo: number == 1, took: None }
    }

    #[test]
    fn a_loss_is_counted_by_class_and_by_the_side_of_the_fault() {
        let begun = Instant::now();
        let at = |ms: u64| begun + Duration::from_millis(ms);
        let all: Vec<_> = (1..).zip([0, 10, 20, 30, 9_000]).map(|(n, ms)| acknowledged(at(ms), n)).collect();
        let lost = |numbers: &[u64]| loss(&all, at(2_000), |one| numbers.contains(&one.number));
        let none = Loss { city_acknowledged: 3, geo_acknowledged: 1, ..Loss::default() };
        assert_eq!(lost(&[]), none);
        assert_eq!(lost(&[3, 4]), Loss { city_missing: 2, window_ms: 15.0, ..none });
        assert_eq!(lost(&[1, 5]), Loss { geo_missing: 1, window_ms: 35.0, later_missing: 1, ..none });
    }

    #[test]
    fn a_gap_belongs_to_a_fault_if_any_of_it_is_in_the_faults_time() {
        let begun = Instant::now();
        let at = |ms: u64| begun + Duration::from_millis(ms);
        let acknowledged: Vec<_> =
            (1..).zip([0, 5, 900, 905, 3_000]).map(|(n, ms)| acknowledged(at(ms), n)).collect();
        let gap = |known: usize, from, now| {
            let (begin, end) = longest_gap(&acknowledged[..known], at(from), at(now))?;
            Some(((begin - begun).as_millis(), (end - begun).as_millis()))
        };
        assert_eq!(gap(4, 10, 906), Some((5, 900)), "it began just before the fault");
        assert_eq!(gap(5, 10, 3_001), Some((905, 3_000)));
        assert_eq!(gap(5, 901, 3_001), Some((905, 3_000)));
        assert_eq!(gap(0, 10, 904), None);
    }

    /// Regression: clients had been waiting for 15 s when a drill was aborted, and its report said that they had waited for 5 ms.
    #[test]
    fn a_wait_that_goes_on_counts() {
        let begun = Instant::now();
        let at = |ms: u64| begun + Duration::from_millis(ms);
        let acknowledged = [acknowledged(at(0), 1), acknowledged(at(5), 2)];
        assert_eq!(longest_gap(&acknowledged, at(3), at(15_005)), Some((at(5), at(15_005))));
    }
}
