//! Two machines deliver at once, each into its own outbox. An outbox is lost at any moment, and in some runs the city is, too.
//!
//! Their operator follows the manual: after a loss it asks the banks for their last files, and it confirms the seq that a refusal names.

use std::time::Duration;

use futures::future::try_join_all;
use tercet_clearing::deliver::{self, Order};
use tercet_clearing::once;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::connection::{DELIVERER, WRITER};
use super::opening::{blocked, entry};
use super::{House, JOURNAL};
use crate::sim::cluster::Unmet;
use crate::sim::geo::TakeoverPlan;
use crate::sim::takeover;

/// What a machine's operator has to keep in mind.
#[derive(Default)]
pub(super) struct Machine {
    number: usize,
    /// Whether its outbox was lost, with files that the banks may lack.
    must_ask: bool,
    includes_city: bool,
    void_from: Option<u64>,
}

impl Machine {
    pub(super) fn pair() -> [Self; 2] {
        [0, 1].map(|number| Self { number, ..Self::default() })
    }
}

impl House<'_> {
    fn outbox_of(&self, machine: &Machine) -> std::path::PathBuf {
        self.path(&format!("outbox-{}", machine.number))
    }

    /// Runs the command once. Returns whether everything is delivered.
    async fn deliver(&self, machine: &mut Machine, asks: bool) -> Result<bool, Unmet> {
        let order = Order {
            journal: JOURNAL.into(),
            out: self.outbox_of(machine),
            without_originals: true,
            begins: true,
            includes_city: machine.includes_city,
            void_from: machine.void_from,
            last_files: if asks { self.banks.borrow_mut().last_files() } else { Default::default() },
            lock_timeout: Duration::from_secs(1),
            ..Default::default()
        };
        let delivered = match self
            .command(DELIVERER, async |context| deliver::deliver(context, &order).await)
            .await
        {
            Ok(delivered) => delivered,
            Err(failure) => {
                let seq =
                    failure.refusal.as_ref().and_then(|refusal| refusal.metadata.get("seq")?.parse().ok());
                // Only a lost history gives a reason to take anything back.
                machine.void_from = seq.filter(|_| machine.includes_city && seq != order.void_from);
                machine.void_from.ok_or(failure).map_err(blocked("a delivery"))?;
                self.count("deliveries taken back");
                return Ok(false);
            }
        };
        machine.must_ask &= !(asks && delivered.ended.is_ok());
        Ok(delivered.ended.is_ok())
    }

    fn collect(&self, machine: &Machine) -> Result<(), Unmet> {
        self.banks.borrow_mut().collect(&self.outbox_of(machine))
    }

    fn lose_outbox(&self, machine: &mut Machine) {
        drop(std::fs::remove_dir_all(self.outbox_of(machine)));
        machine.must_ask = true;
        self.count("outboxes lost");
    }

    /// Returns only with a violation.
    pub(super) async fn keep_delivering(&self, machine: &mut Machine) -> Result<(), Unmet> {
        loop {
            self.pause(3_000).await;
            let (asks, is_doomed) = (machine.must_ask && self.draw(2) == 0, self.draw(4) == 0);
            tokio::select! {
                biased;
                () = self.pause(400), if is_doomed => {}
                ran = Box::pin(self.deliver(machine, asks)) => drop(ran?),
            }
            // The banks may have come before the loss.
            if self.draw(3) > 0 {
                self.collect(machine)?;
            }
            if is_doomed {
                self.lose_outbox(machine);
            }
        }
    }

    /// The city is lost while its machine delivers, perhaps what the remote site has not recorded. Returns the machine that goes on.
    pub(super) async fn lose_city(
        &self,
        plan: &TakeoverPlan,
        [mut city, mut standby]: [Machine; 2],
    ) -> Result<Machine, Unmet> {
        self.lift_freezes().await?;
        // With later payments, a file number that is used again has other content.
        let (before, after) = self.script.last_payments.split_at(self.script.last_payments.len().div_ceil(2));
        try_join_all(before.iter().map(|payment| self.send(payment))).await?;
        let [paid, unpaid, fresh] = ["T-paid", "T-unpaid", "T-fresh"]
            .map(|id| self.script.draw_payment(&mut self.rng.borrow_mut(), id.into()));
        let inherited = try_join_all([&paid, &unpaid].map(|payment| self.reserve(payment))).await?;
        let barrier = self.command(WRITER, async |context| {
            Ok(once::append_as(
                context.journals,
                JOURNAL,
                entry("barrier".into(), Kind::Note),
                v1::DurabilityClass::Geo,
            )
            .await?)
        });
        barrier.await.map_err(blocked("an entry of class geo"))?;
        if self.draw(2) == 0 {
            self.lose_outbox(&mut standby);
        }
        self.collect(&standby)?;
        city.includes_city = self.draw(2) == 0;
        let last_run = async {
            // If the remote site lags, this POST is acknowledged and then lost.
            self.post(&paid, &inherited[0]).await?;
            self.pause(300).await;
            // Whatever it says is lost with its machine.
            drop(self.deliver(&mut city, false).await);
            std::future::pending::<Result<(), Unmet>>().await
        };
        for node in takeover::sites(self.cluster).0.into_iter().filter_map(|id| self.cluster.node(id)) {
            node.skew(self.draw_clock_error());
        }
        tokio::select! {
            biased;
            taken = Box::pin(takeover::take_over(self.cluster, plan, || {})) => drop(taken?),
            failed = Box::pin(last_run) => failed?,
        }
        self.count("takeovers");
        let (_, fresh) = futures::try_join!(
            try_join_all(after.iter().map(|payment| self.send(payment))),
            Box::pin(self.abandon(&fresh))
        )?;
        self.script
            .last_payments
            .iter()
            .try_for_each(|payment| self.banks.borrow().check_accepted(payment))?;
        // Once a new hold has timed out, the inherited ones are overdue by every clock.
        self.wait_for_ends(&[fresh]).await?;
        self.post(&paid, &inherited[0]).await?;
        self.finish_recovery(&inherited).await?;
        self.holds.borrow_mut().extend(inherited);
        if self.draw(3) > 0 {
            self.collect(&city)?;
        }
        self.lose_outbox(&mut city);
        Ok(Machine { must_ask: true, includes_city: true, ..if self.draw(2) == 0 { city } else { standby } })
    }

    /// Without a loss since the banks were last asked, a plain run has to do.
    pub(super) async fn deliver_the_rest(&self, machine: &mut Machine) -> Result<(), Unmet> {
        self.collect(machine)?;
        let asks = machine.must_ask;
        while !self.deliver(machine, asks).await? {
            self.pause(500).await;
        }
        self.collect(machine)
    }
}
