//! One client of the workload: a loop of operations, one at a time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;

use super::common::Common;
use super::{Known, Ledger, Progress, entries};
use crate::history::{Call, Class, HISTORY_FORKED, Hash32, Outcome, Recorder, Sent, is_by_rules};
use crate::scenario::WorkloadPlan;

/// After this many failures in a row a client that stays with one node switches to the next.
const PATIENCE: u32 = 3;
/// The most retries of one append.
const MAX_RETRIES: u32 = 4;
/// The longest pause after a failure.
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// How many entries a client remembers. A read continues after one of them.
const MAX_READ: usize = 60;
/// How many keys a client remembers for conflicts.
const MAX_KNOWN: usize = 100;
/// How many requests in a hundred want refused entries recorded. The others are refused as a whole.
const RECORD_PERCENT: u32 = 80;
/// How many acknowledged requests in a hundred are sent again, as if the answer had been lost.
const REPEAT_PERCENT: u32 = 3;

pub(super) struct WorkloadClient<L> {
    pub(super) number: u32,
    pub(super) journal: String,
    pub(super) plan: WorkloadPlan,
    pub(super) ledger: Arc<L>,
    pub(super) recorder: Recorder,
    pub(super) random: SmallRng,
    pub(super) stop: Arc<AtomicBool>,
    pub(super) progress: Arc<Progress>,
    pub(super) common: Arc<Common>,
}

/// A client's memory between its operations.
#[derive(Default)]
struct Memory {
    keys_made: u64,
    /// Keys that were acknowledged.
    known: Vec<String>,
    /// Entries that the client knows, the newest last.
    seen: VecDeque<Known>,
    failures: u32,
}

impl Memory {
    fn tell(&mut self, seq: u64, chain_hash: Hash32) {
        self.seen.push_back(Known { seq, chain_hash });
        if self.seen.len() > MAX_READ {
            self.seen.pop_front();
        }
    }
}

/// Whether a request is refused for what it asks, and not for the state of the cluster.
fn is_wrong(reason: &str) -> bool {
    let as_a_whole = [Reason::Unbalanced, Reason::ConditionFailed, Reason::AccountRuleInvalid];
    is_by_rules(reason) || as_a_whole.iter().any(|it| it.as_str() == reason)
}

impl<L: Ledger> WorkloadClient<L> {
    pub(super) async fn run(mut self) {
        let mut memory = Memory::default();
        while !self.stop.load(Ordering::Relaxed) {
            if self.draw(self.plan.read_percent) {
                self.read(&mut memory).await;
            } else {
                self.append(&mut memory).await;
            }
            let longest = Duration::from(self.plan.think) * 2;
            tokio::time::sleep(longest.mul_f64(self.random.random())).await;
        }
    }

    fn draw(&mut self, percent: u32) -> bool {
        self.random.random_range(0..100) < percent
    }

    async fn read(&mut self, memory: &mut Memory) {
        let outcome = if self.random.random() {
            let op = self.recorder.invoke(self.number, &self.ledger.via(), Call::ReadHead);
            let outcome = self.ledger.read_head(&self.journal).await;
            self.recorder.returned(op, outcome.clone());
            outcome
        } else {
            let known = match memory.seen.len() {
                0 => Known::default(),
                count => memory.seen[self.random.random_range(0..count)],
            };
            let from = known.seq + 1;
            let op = self.recorder.invoke(self.number, &self.ledger.via(), Call::ReadFrom { from });
            let outcome = self.ledger.read_behind(&self.journal, known).await;
            self.recorder.returned(op, outcome.clone());
            outcome
        };
        self.learn(memory, &outcome).await;
    }

    async fn append(&mut self, memory: &mut Memory) {
        let opens = !self.common.is_open();
        // The first client ends the sessions.
        let end = if self.number == 0 && !opens { self.common.end_of_session() } else { None };
        let (entries, on_refusal) = match end.clone() {
            Some(end) => (vec![end], OnRefusal::RefuseAll),
            None if opens => (entries::opening(), OnRefusal::RefuseAll),
            None => self.choose_entries(memory),
        };
        let named: Result<Vec<Sent>, _> = entries.iter().map(entries::sent).collect();
        let named = match named {
            Ok(named) => named,
            Err(refusal) => {
                tracing::error!(%refusal, "the workload made an entry that is not valid");
                return;
            }
        };
        self.common.note(&entries);
        // These are repeated until they are acknowledged, so they must not wait for a remote site that is lost.
        let class = (end.is_none() && !opens && self.draw(self.plan.geo_percent)).then_some(Class::Geo);
        let durability_class = match class {
            Some(Class::Geo) => v1::DurabilityClass::Geo,
            Some(Class::City) => v1::DurabilityClass::City,
            None => v1::DurabilityClass::Unspecified,
        };
        let request = v1::AppendRequest {
            journal: self.journal.clone(),
            entries,
            durability_class: durability_class.into(),
            on_refusal: on_refusal.into(),
            ..Default::default()
        };
        let records = on_refusal == OnRefusal::Record;
        for _ in 0..=MAX_RETRIES {
            let call = Call::Append { entries: named.clone(), class, records };
            let op = self.recorder.invoke(self.number, &self.ledger.via(), call);
            let outcome = self.ledger.append(&request).await;
            self.recorder.returned(op, outcome.clone());
            if end.is_some() {
                self.common.heard(&outcome);
            } else if opens && matches!(outcome, Outcome::Appended { .. }) {
                self.common.open();
            }
            self.learn(memory, &outcome).await;
            let is_done = match &outcome {
                Outcome::Appended { .. } => end.is_some() || !self.draw(REPEAT_PERCENT),
                Outcome::Refused { reason, .. } => reason == "KEY_CONFLICT" || is_wrong(reason),
                _ => false,
            };
            if is_done || self.stop.load(Ordering::Relaxed) || !self.draw(self.plan.retry_percent) {
                return;
            }
        }
    }

    /// The next entries, and what becomes of the request if one of them is refused.
    fn choose_entries(&mut self, memory: &mut Memory) -> (Vec<v1::Entry>, OnRefusal) {
        let payload_bytes = self.plan.payload_bytes;
        if self.draw(self.plan.conflict_percent)
            && let Some(key) = memory.known.choose(&mut self.random).cloned()
        {
            let entry = entries::entry(key, payload_bytes, &self.common, &mut self.random);
            return (vec![entry], OnRefusal::RefuseAll);
        }
        let on_refusal = if self.draw(RECORD_PERCENT) { OnRefusal::Record } else { OnRefusal::RefuseAll };
        let count = match self.draw(self.plan.batch_percent) {
            true => self.random.random_range(1..=self.plan.batch_entries),
            false => 1,
        };
        let entries = (0..count).map(|_| {
            memory.keys_made += 1;
            let key = format!("c{}-{}", self.number, memory.keys_made);
            entries::entry(key, payload_bytes, &self.common, &mut self.random)
        });
        (entries.collect(), on_refusal)
    }

    /// Remembers the content of an answer; pauses after a failure.
    async fn learn(&mut self, memory: &mut Memory, outcome: &Outcome) {
        match outcome {
            Outcome::Appended { receipts } => {
                self.progress.acknowledged.fetch_add(1, Ordering::Relaxed);
                for receipt in receipts {
                    memory.tell(receipt.seq, receipt.chain_hash);
                    if memory.known.len() < MAX_KNOWN {
                        memory.known.push(receipt.key.clone());
                    }
                }
            }
            Outcome::Head { seq, chain_hash } => memory.tell(*seq, *chain_hash),
            Outcome::Entries { .. } => {}
            Outcome::Refused { reason, .. } if reason == HISTORY_FORKED => memory.seen.clear(),
            // The cluster works: the entry was wrong.
            Outcome::Refused { reason, .. } if is_wrong(reason) => {
                self.progress.unsuccessful.fetch_add(1, Ordering::Relaxed);
            }
            Outcome::Refused { .. } | Outcome::Unknown { .. } => {
                self.progress.unsuccessful.fetch_add(1, Ordering::Relaxed);
                memory.failures += 1;
                if memory.failures >= PATIENCE {
                    memory.failures = 0;
                    self.ledger.move_on();
                }
                tokio::time::sleep(MAX_PAUSE.mul_f64(self.random.random())).await;
                return;
            }
        }
        memory.failures = 0;
    }
}
