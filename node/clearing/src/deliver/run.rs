//! Takes new entries to the banks' folders: each batch is staged, then recorded in the journal, then committed.
//!
//! Invariants: no file appears before its plan is recorded; at most two batches are in memory.

use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use tercet_proto::v1;
use tercet_proto::v1::DurabilityClass;

use super::batch::{Batch, Counts};
use super::gather::Gatherer;
use super::order::Order;
use super::outbox::Outbox;
use super::plan::{LastFiles, Plan, Terms};
use super::plans::{Plans, Recorded};
use super::progress::{Files, Progress};
use super::sort::Sorter;
use crate::context::{Context, Work};
use crate::failure::Failure;
use crate::records::is_delivery_key;

/// The outbox, which is on another thread while it works.
type Lent<T> = BoxFuture<'static, Result<(Box<dyn Outbox>, Result<T, Failure>), Failure>>;

/// A batch that is being staged.
struct Staging {
    checksum: Lent<u32>,
    after: Progress,
    counts: Counts,
}

/// One run of the command.
pub(super) struct Run<'a> {
    pub(super) context: Context<'a>,
    pub(super) order: &'a Order,
    pub(super) journal: &'a v1::Journal,
    pub(super) accounts: &'a [v1::Account],
    pub(super) terms: Terms,
    pub(super) sorter: Sorter<'a>,
    /// None only while it is lent.
    pub(super) outbox: Option<Box<dyn Outbox>>,
    /// None: only the outbox keeps the progress.
    pub(super) plans: Option<&'a Plans<'a>>,
    pub(super) latest: Option<Recorded>,
    pub(super) counts: Counts,
    /// The last entry that has been delivered, or that needs no delivery.
    pub(super) last_seq: u64,
}

fn lost_outbox() -> Failure {
    Failure::failed("a background job has ended without a result")
}

impl Run<'_> {
    pub(super) fn outbox(&self) -> Result<&dyn Outbox, Failure> {
        self.outbox.as_deref().ok_or_else(lost_outbox)
    }

    fn lend<T: Send + 'static>(
        &mut self,
        job: impl FnOnce(&mut dyn Outbox) -> Result<T, Failure> + Send + 'static,
    ) -> Lent<T> {
        let Some(mut outbox) = self.outbox.take() else { return futures::future::err(lost_outbox()).boxed() };
        self.context.host.start(move || {
            let done = job(&mut *outbox);
            (outbox, done)
        })
    }

    async fn take_back<T>(&mut self, lent: Lent<T>) -> Result<T, Failure> {
        let (outbox, done) = lent.await?;
        self.outbox = Some(outbox);
        done
    }

    /// Returns the checksum of all the files.
    pub(super) async fn stage(&mut self, files: Files, skipped: LastFiles) -> Result<u32, Failure> {
        let lent = self.lend(move |outbox| outbox.stage(&files, &skipped));
        self.take_back(lent).await
    }

    pub(super) async fn commit(&mut self, after: Progress, plan: Option<&Recorded>) -> Result<(), Failure> {
        let plan = plan.map(|plan| (plan.number, plan.mark()));
        self.last_seq = after.seq;
        let lent = self.lend(move |outbox| outbox.commit(after, plan));
        self.take_back(lent).await
    }

    /// Records a plan, if the journal keeps the progress. False: another run has come first, or the journal has forked.
    pub(super) async fn record(&mut self, plan: Plan) -> Result<bool, Failure> {
        let Some(plans) = self.plans else { return Ok(true) };
        let Some(recorded) = plans.record(self.latest.as_ref(), plan).await? else { return Ok(false) };
        self.latest = Some(recorded);
        Ok(true)
    }

    fn begin(&mut self, batch: Batch) -> Result<Staging, Failure> {
        let (mut after, counts) = (self.outbox()?.progress().clone(), batch.counts);
        let files = after.advance(batch, self.terms.sender.clone());
        Ok(Staging {
            checksum: self.lend(move |outbox| outbox.stage(&files, &LastFiles::new())),
            after,
            counts,
        })
    }

    /// False: as for [`Run::record`].
    async fn finish(&mut self, staging: Option<Staging>) -> Result<bool, Failure> {
        let Some(Staging { checksum, after, counts }) = staging else { return Ok(true) };
        let checksum = self.take_back(checksum).await?;
        let plan = Plan::of_entries(self.outbox()?.progress(), after.clone(), self.terms.clone(), checksum);
        if !self.record(plan).await? {
            return Ok(false);
        }
        self.commit(after, self.latest.clone().as_ref()).await?;
        self.counts += counts;
        Ok(true)
    }

    /// Delivers the entries after the outbox's. What lies before a failure is delivered. False: as for [`Run::record`].
    pub(super) async fn deliver_new(&mut self) -> Result<bool, Failure> {
        let start = self.outbox()?.progress();
        let class = if self.order.includes_city { DurabilityClass::City } else { DurabilityClass::Geo };
        let request = v1::ReadRequest {
            journal: self.journal.name.clone(),
            from_seq: start.seq + 1,
            after_chain_hash: start.hash_of_end().unwrap_or_default().to_vec().into(),
            durability_class: class.into(),
            ..Default::default()
        };
        self.last_seq = start.seq;
        self.sorter.begin((self.journal, self.accounts), &self.terms, request.from_seq);
        self.sorter.stops_at_several_payees = !self.order.without_originals;
        let shown = self.context.host.begin(Work::Delivering(self.head()));
        shown(self.last_seq);
        let (mut gatherer, mut staging) = (Gatherer::new(self.context, request, &self.sorter), None);
        loop {
            let mut batch = Batch::default();
            let has_more = gatherer.fill(&mut self.sorter, &mut batch).await;
            if !self.finish(staging.take()).await? {
                return Ok(false);
            }
            if let Some((seq, _)) = batch.end {
                shown(seq + 1 - batch.first_seq());
                // Delivery's own records cause no further one. They become part of the next batch.
                if batch.has_news || self.plans.is_none() || matches!(has_more, Ok(true)) {
                    staging = Some(self.begin(batch)?);
                } else {
                    self.last_seq = seq;
                }
            }
            if !matches!(has_more, Ok(true)) {
                return if self.finish(staging).await? { has_more.map(|_| true) } else { Ok(false) };
            }
        }
    }

    pub(super) fn head(&self) -> u64 {
        self.journal.head.as_ref().map_or(0, |head| head.seq)
    }

    /// How many of the entries that the journal had at the start are left, from the first one that is not delivery's own.
    pub(super) async fn waiting(&self) -> Result<u64, Failure> {
        let (from_seq, to_seq) = (self.last_seq + 1, self.head());
        if from_seq <= to_seq {
            let request = v1::ReadRequest {
                journal: self.journal.name.clone(),
                from_seq,
                to_seq,
                ..Default::default()
            };
            let mut entries = self.context.journals.read(request);
            while let Some(stored) = entries.try_next().await? {
                if !stored.entry.is_some_and(|entry| is_delivery_key(&entry.key)) {
                    return Ok(to_seq + 1 - stored.seq);
                }
            }
        }
        Ok(0)
    }
}
