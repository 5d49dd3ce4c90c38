//! The plans in a journal: NOTEs under numbered keys.
//!
//! Invariants: their numbers have no gap; a plan is booked only if the journal still has the plan before it, and the entry at which it ends.
//! So no takeover or restore leaves a plan without its entries.

use tercet_proto::client::ClientError;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::DurabilityClass;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;

use super::batch::MARK_BYTES;
use super::plan::Plan;
use crate::context::Journals;
use crate::failure::{Failure, FailureKind};
use crate::geo;
use crate::once::{self, is_refused_as};
use crate::records::{OFFERED, delivery_key};
use crate::text::{hex, printable};

/// A plan that the journal has.
#[derive(Debug, Clone)]
pub(super) struct Recorded {
    /// From 1.
    pub(super) number: u64,
    pub(super) plan: Plan,
    pub(super) stored: v1::StoredEntry,
}

impl Recorded {
    /// What tells it from a plan with its number in another history.
    pub(super) fn mark(&self) -> [u8; MARK_BYTES] {
        self.stored.chain_hash.first_chunk().copied().unwrap_or_default()
    }
}

pub(super) struct Plans<'a> {
    pub(super) client: &'a dyn Journals,
    pub(super) journal: &'a v1::Journal,
    pub(super) facts: v1::journal::Delivery,
    /// Whether files may appear before every site has their plan.
    pub(super) is_city: bool,
}

fn kept(stored: &v1::StoredEntry) -> v1::Condition {
    let key = stored.entry.as_ref().map(|entry| entry.key.clone()).unwrap_or_default();
    let kept = v1::condition::EntryKept { key, seq: stored.seq, content_hash: stored.content_hash.clone() };
    v1::Condition { kind: Some(v1::condition::Kind::EntryKept(kept)) }
}

fn waits_for_site() -> Failure {
    let why = "the progress of delivery is not in every site yet, so its files are held back; if a site is lost, --class city delivers what \
               another takeover may give up";
    Failure::new(FailureKind::InPart, why)
}

impl Plans<'_> {
    async fn has(&self, number: u64, end: &str) -> Result<bool, ClientError> {
        once::is_taken(self.client, &self.journal.name, &delivery_key(number, end)).await
    }

    async fn note(&self, number: u64, end: &str) -> Result<v1::StoredEntry, ClientError> {
        once::get(self.client, &self.journal.name, By::Key(delivery_key(number, end))).await
    }

    /// The newest plan. `likely` is a number that it may have, or 0.
    pub(super) async fn latest(&self, likely: u64) -> Result<Option<Recorded>, Failure> {
        let mut known = if likely > 0 && self.has(likely, "").await? { likely } else { 0 };
        let mut step = 1;
        while self.has(known + step, "").await? {
            (known, step) = (known + step, step * 2);
        }
        while step > 1 {
            step /= 2;
            known += if self.has(known + step, "").await? { step } else { 0 };
        }
        if known == 0 { Ok(None) } else { self.get(known).await.map(Some) }
    }

    pub(super) async fn get(&self, number: u64) -> Result<Recorded, Failure> {
        let payload = |stored: &v1::StoredEntry| {
            stored.entry.as_ref().map(|entry| entry.payload.clone()).unwrap_or_default()
        };
        let (stored, mut parts) = (self.note(number, "").await?, Vec::new());
        for part in 1..=Plan::parts(&payload(&stored)) {
            parts.push(payload(&self.note(number, &format!("-part-{part}")).await?));
        }
        match Plan::decode(&payload(&stored), &parts) {
            Ok(plan) if stored.refused.is_none() => Ok(Recorded { number, plan, stored }),
            decoded => {
                let why = decoded.err().unwrap_or_else(|| "it was refused".to_owned());
                let (seq, key, author) = (stored.seq, delivery_key(number, ""), printable(&stored.author));
                let why = format!(
                    "seq {seq} (key {key}, author {author:?}) is no plan of a delivery: {why}. --local delivers without the journal's plans"
                );
                Err(Failure::new(FailureKind::Verification, why))
            }
        }
    }

    /// Whether a takeover or a restore may have lost plans that followed this one, and whose files the banks have. In a journal of class
    /// city, the first plan with `--class city` may be among them, and in any journal if the city has gone on alone.
    pub(super) fn may_lack_plans_after(&self, latest: &Recorded) -> bool {
        let is_city = latest.plan.is_city || self.journal.default_class() == DurabilityClass::City;
        self.facts.restored_seq.is_some_and(|kept| latest.stored.seq <= kept)
            || is_city && latest.plan.epoch != self.facts.epoch
            || latest.plan.epoch < self.facts.lossy_epoch
    }

    async fn class(&self) -> Result<DurabilityClass, ClientError> {
        if self.is_city { Ok(DurabilityClass::City) } else { geo::strongest_class(self.client).await }
    }

    /// Appends NOTEs under the open business date, and returns the receipt of the last.
    async fn append(
        &self,
        notes: Vec<(String, Vec<u8>)>,
        conditions: &[v1::Condition],
        class: DurabilityClass,
    ) -> Result<Option<v1::Receipt>, ClientError> {
        let mut business_date = self.journal.business_date.clone();
        loop {
            let note = |(key, payload): (String, Vec<u8>)| v1::Entry {
                key,
                kind: Kind::Note.into(),
                business_date: business_date.clone(),
                payload: payload.into(),
                ..Default::default()
            };
            let request = geo::request(
                &self.journal.name,
                notes.iter().cloned().map(note).collect(),
                conditions.to_vec(),
                class,
            );
            match self.client.append(request).await {
                Err(error) if is_refused_as(&error, Reason::BusinessDateClosed) => {
                    let open = self.client.get_journal(&self.journal.name).await?.business_date;
                    business_date = Some(open).filter(|open| *open > business_date).ok_or(error)?;
                }
                answer => return answer.map(|mut answer| answer.receipts.pop()),
            }
        }
    }

    fn ensure_placed(&self, answer: Result<Option<v1::Receipt>, ClientError>) -> Result<(), Failure> {
        let is_degraded =
            |receipt: &v1::Receipt| receipt.attestation.as_ref().is_some_and(|it| it.degraded && !it.alone);
        match answer {
            Ok(Some(receipt)) if self.is_city || !is_degraded(&receipt) => Ok(()),
            Ok(_) => Err(waits_for_site()),
            Err(error) if self.is_city => Err(error.into()),
            Err(error) if is_refused_as(&error, Reason::PlacementUnreachable) => Err(waits_for_site()),
            Err(error @ ClientError::Unknown { .. }) => {
                let mut failure = waits_for_site();
                failure.message.push_str(&format!(" ({error})"));
                Err(failure)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Books the plan that follows `latest`. None: the journal has another one there, or has lost what this one rests on.
    pub(super) async fn record(
        &self,
        latest: Option<&Recorded>,
        mut plan: Plan,
    ) -> Result<Option<Recorded>, Failure> {
        (plan.is_city, plan.epoch) = (self.is_city, self.facts.epoch);
        let mut conditions = Vec::from_iter(latest.map(|latest| kept(&latest.stored)));
        if plan.after.seq > 0 {
            match once::get(self.client, &self.journal.name, By::Seq(plan.after.seq)).await {
                Ok(end) if hex(&end.chain_hash) == plan.after.chain_hash => conditions.push(kept(&end)),
                Err(error) if !is_refused_as(&error, Reason::EntryNotFound) => return Err(error.into()),
                _ => return Ok(None),
            }
        }
        let number = latest.map_or(0, |latest| latest.number) + 1;
        let (head, parts) = plan.encode().map_err(|error| Failure::failed(error.to_string()))?;
        let parts =
            (1..).zip(parts).map(|(part, payload)| (delivery_key(number, &format!("-part-{part}")), payload));
        let notes = parts.chain([(delivery_key(number, ""), head)]).collect();
        match self.append(notes, &conditions, self.class().await?).await {
            Err(error) if once::is_key_used(&error) || is_refused_as(&error, Reason::ConditionFailed) => {
                return Ok(None);
            }
            answer => self.ensure_placed(answer)?,
        }
        // A takeover may have come since the receipt.
        Ok(Some(self.get(number).await?).filter(|recorded| recorded.plan == plan))
    }

    /// Waits until a plan that another run has booked is as safe as one of this run. All earlier ones are then, too.
    pub(super) async fn await_placed(&self, recorded: &Recorded) -> Result<(), Failure> {
        let class = self.class().await?;
        if class == DurabilityClass::City {
            return Ok(());
        }
        // It is a replay. The condition keeps it from being booked in a history that has lost it.
        let request = geo::request(
            &self.journal.name,
            Vec::from_iter(recorded.stored.entry.clone()),
            vec![kept(&recorded.stored)],
            class,
        );
        self.ensure_placed(self.client.append(request).await.map(|mut answer| answer.receipts.pop()))
    }

    /// The newest plan up to which all files have reached the banks' folders of some outbox, or which disowns the earlier ones. 0: none.
    pub(super) async fn last_offered(&self, latest: u64) -> Result<u64, Failure> {
        for number in (1..=latest).rev() {
            if self.has(number, OFFERED).await? || self.get(number).await?.plan.is_adopted {
                return Ok(number);
            }
        }
        Ok(0)
    }

    /// Records that for a plan. If a takeover loses this, a new outbox only writes more files again.
    pub(super) async fn record_offered(&self, plan: &Recorded) -> Result<(), ClientError> {
        if self.has(plan.number, OFFERED).await? {
            return Ok(());
        }
        let note = (delivery_key(plan.number, OFFERED), Vec::new());
        match self.append(vec![note], &[kept(&plan.stored)], DurabilityClass::City).await {
            Err(error) if !once::is_key_used(&error) => Err(error),
            _ => Ok(()),
        }
    }
}
