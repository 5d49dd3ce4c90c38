//! The client of the workload that sends several requests on one stream, without waiting for their answers.
//!
//! Invariant: it repeats no request, so each entry's position in the final log shows the order of its stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tercet_proto::v1;
use tercet_proto::v1::append_request::OnRefusal;

use super::common::Common;
use super::{Ledger, entries};
use crate::history::{Call, Class, Recorder, via_stream};
use crate::scenario::WorkloadPlan;

/// A stream is sent after one of so many pauses, so that this client adds less load than any other.
const PAUSES: u32 = 8;
const REQUESTS_MAX: usize = 8;

pub(super) struct StreamClient<L> {
    pub(super) number: u32,
    pub(super) journal: String,
    pub(super) plan: WorkloadPlan,
    /// The other clients' connections. Each stream takes one of them.
    pub(super) ledgers: Vec<Arc<L>>,
    pub(super) recorder: Recorder,
    pub(super) random: SmallRng,
    pub(super) stop: Arc<AtomicBool>,
    pub(super) common: Arc<Common>,
}

impl<L: Ledger> StreamClient<L> {
    pub(super) async fn run(mut self) {
        let mut streams = 0;
        while !self.stop.load(Ordering::Relaxed) {
            if self.random.random_ratio(1, PAUSES) && self.common.is_open() {
                streams += 1;
                self.send(streams).await;
            }
            let longest = Duration::from(self.plan.think) * 2;
            tokio::time::sleep(longest.mul_f64(self.random.random())).await;
        }
    }

    async fn send(&mut self, stream: u64) {
        let Some(ledger) = self.ledgers.choose(&mut self.random).cloned() else { return };
        let count = self.random.random_range(2..=REQUESTS_MAX);
        let (requests, calls): (Vec<_>, Vec<_>) =
            (0..count).filter_map(|at| self.request(format!("s{stream}-{at}"))).unzip();
        let via = via_stream(&ledger.via(), stream);
        let ops: Vec<u64> =
            calls.into_iter().map(|call| self.recorder.invoke(self.number, &via, call)).collect();
        let (mut ops, recorder) = (ops.into_iter(), &self.recorder);
        let on_outcome = |outcome| {
            if let Some(op) = ops.next() {
                recorder.returned(op, outcome);
            }
        };
        ledger.append_stream(&requests, on_outcome).await;
    }

    /// A request with one entry, which may be about one of the requests before it.
    fn request(&mut self, key: String) -> Option<(v1::AppendRequest, Call)> {
        let entry = entries::entry(key, self.plan.payload_bytes, &self.common, &mut self.random);
        let sent = entries::sent(&entry);
        let sent = sent
            .inspect_err(|refusal| tracing::error!(%refusal, "the workload made an entry that is not valid"));
        let (is_geo, records) =
            (self.random.random_range(0..100) < self.plan.geo_percent, self.random.random());
        let call = Call::Append { entries: vec![sent.ok()?], class: is_geo.then_some(Class::Geo), records };
        let mut request =
            v1::AppendRequest { journal: self.journal.clone(), entries: vec![entry], ..Default::default() };
        self.common.note(&request.entries);
        if is_geo {
            request.set_durability_class(v1::DurabilityClass::Geo);
        }
        if records {
            request.set_on_refusal(OnRefusal::Record);
        }
        Some((request, call))
    }
}
